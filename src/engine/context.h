/* The state of a client that all engine modules share. */
#ifndef PAWLI_ENGINE_CONTEXT_H
#define PAWLI_ENGINE_CONTEXT_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/freeze.h"
#include "core/lock_name.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/loop_runner.h"
#include "runtime/stats.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* One call of the public API that is in progress, blocking or asynchronous. engine/operation.h has
 * its functions. */
struct pawli_operation {
    atomic_uint refs;
    struct pawl_client *client;
    struct pawli_task start;
    /* Optional. Runs on the loop after the caller has canceled the call or timed out. */
    struct pawli_task cancel;
    /* Starts the work on the loop. Set only if pawli_operation_new() allocated the operation. */
    int (*request)(struct pawli_operation *op);
    void (*cleanup)(struct pawli_operation *op); /* optional; runs when the last reference ends */
    void *arg;                                   /* user data for `request` or `cb` */
    atomic_bool done;
    int result;
    char *detail; /* explains an error; may be NULL */

    /* These members are used only by blocking calls. */
    bool blocking;
    _Atomic int64_t deadline_ns; /* when the call times out; the loop may postpone it */
    int timeout_result;
    struct pawli_cond finished; /* wakes the blocked caller; used with completions.mutex */

    /* These members are used only by asynchronous calls. */
    void (*deliver)(struct pawli_operation *op); /* passes the result to cb; NULL without a cb */
    union {
        pawl_acquire_cb acquire;
        pawl_done_cb done;
        pawl_inspect_cb inspect;
    } cb;
    struct pawl_lock *lock; /* the reference of an extend or a confirmation to its handle */
    struct pawl_transaction *transaction; /* the reference of a transaction's call */
    struct pawli_list link; /* in completions.ready, while the callback waits to be run */
    uint64_t id;            /* for pawl_cancel(); 0: none */
    struct pawli_map_node by_id;
    struct {
        void (*deliver)(struct pawli_operation *op); /* the call's own; NULL if it is not eager */
        int64_t began_ns;
        int64_t finished_ns;
        bool is_lone; /* it began soon after the last call had ended, and no other was pending */
        /* The caller waits to run the callback itself. Guarded by completions.mutex. */
        bool is_awaited;
    } eager;
};

/* The recent asynchronous calls of a client with PAWL_EAGER. See engine/eager.c. These figures only
 * steer a choice between two correct ways, so a race between threads does no harm. */
struct pawli_eager {
    bool is_on;
    atomic_uint n_pending; /* calls whose callback has not returned */
    atomic_uint n_quick;   /* successive lone calls that took less than the budget */
    _Atomic int64_t last_ended_ns;
    _Atomic int64_t turn_ends_ns; /* when a result must go through the queue again */
};

/* The finished asynchronous calls whose callbacks wait for pawl_client_dispatch(). */
struct pawli_completions {
    struct pawli_mutex mutex;
    struct pawli_list ready;
    struct pawli_wakeup pending; /* pawl_client_fd(): readable while callbacks are ready to run */
    bool signaled;
    struct pawli_cond wakeup;
    atomic_uint n_waiting;
    bool woken;             /* set by pawl_client_wake(); cleared when a dispatch ends its wait */
    struct pawli_map by_id; /* pending operations that can be canceled */
    uint64_t last_id;
};

/* Which timeouts the application has left at their defaults. The engine may shorten a default
 * timeout, for short leases or during an outage. */
struct pawli_default_timeouts {
    bool command_timeout;
    bool release_timeout;
};

struct pawl_client {
    atomic_uint refs;
    unsigned generation;             /* detects use in a forked child; see pawli_fork_watch() */
    struct pawl_client_options opts; /* the client's own copy, including the strings */
    char holder_info[128];
    char fixed_holder_info[128 + sizeof PAWLI_FIXED_LEASE];
    int64_t reply_timeout_ms; /* the URL's reply_timeout: how long a try waits for a reply, or 0 */
    struct pawli_default_timeouts is_default;
    bool uses_tls;
    bool is_local; /* the store is on this host */
    const struct pawli_backend *backend;
    /* Copies of constants in struct pawli_store. Application threads read the copies, because
     * pawl_client_close() may already have freed the store. */
    unsigned capabilities;
    size_t hold_size;
    int64_t max_lease_ms;

    atomic_bool warned_lease_cap;
    /* The store's latest round trip, used to give requests to a slow store more time. 0 if the
     * backend does not report it. */
    _Atomic int64_t round_trip_ms;
    struct pawli_store_env env;
    struct pawli_loop *loop;
    struct pawli_runner runner;
    struct pawli_completions completions;
    struct pawli_eager eager;
    struct pawli_callback_thread event_thread; /* started by the first lock with a callback */
    struct pawli_logger logger;
    struct pawli_stats stats;
    atomic_bool closed; /* pawl_client_close() was called */
    atomic_bool ended;  /* the engine thread has exited */
    /* After the engine thread has exited, a thread that posts a task, as in pawl_lock_free(), runs
     * the loop itself under this mutex. */
    struct pawli_mutex ended_mutex;
    struct pawli_operation close_op;
    bool detach_at_close; /* closing leaves held locks to expire instead of releasing them */

    /* Only the thread that runs the event loop may use the remaining members. */
    struct pawli_store *store;
    /* The backend's copy of the options. adapt_command_timeout() in lease.c lowers its command
     * timeout while the client holds only short leases. */
    struct pawl_client_options store_opts;
    /* See pawli_silence_limit_ms(). It is 0 unless shortest_lease, which decides it, is set. */
    int64_t silence_limit_ms;
    const struct pawli_lease *shortest_lease;
    /* When the client was opened, when connecting first failed, and whether those times suggest a
     * slow store rather than a dead one. See record_start_error() in client.c. */
    int64_t opened_ns;
    int64_t first_error_ns;
    bool may_be_slow;
    struct pawli_timer close_timer; /* stops the close from waiting for a store that is down */
    /* The client is closing, and waits for its releases to finish. */
    bool draining;
    bool stopped; /* the store is closed and must not be called */
    struct pawli_credentials credentials;
    struct pawli_freeze freeze;
    /* When the loop should run next, and when the process last resumed from a pause. An iteration
     * that comes much too late reveals a pause. See pawli_client_record_iteration(). */
    int64_t next_iteration_ns;
    int64_t awake_since_ns;
    /* Every part (one name of a handle) that waits inside the client, or that the backend is
     * acquiring, holding or releasing. Closing the client ends them all. */
    struct pawli_list active_parts;
    struct pawli_map local_queues; /* the waiters for each lock name; see engine/admission.h */
    struct pawli_list leases;      /* leases that have not ended */
    struct pawli_map lease_table;  /* the entries of `leases`, indexed by name and owner */
    /* The pending acquires that may enter a kept lock, by name; see engine/turn.h. */
    struct pawli_map turns;
    struct pawli_list transaction_waits; /* see begin_wait() in engine/transaction.c */
    struct pawli_list renewals_due;
    struct pawli_list contentions; /* the locks that are polled for waiters; see contention.h */
    int64_t n_contentions;
    struct pawli_list ready_calls;
    uint64_t jitter_seed;
};

/* Creates a client that has a copy of the options and an event loop, but no store and no threads.
 * Returns 0, or PAWL_ENOMEM or PAWL_ESYSTEM and sets the error detail. */
int pawli_client_new(const struct pawl_client_options *opts, struct pawl_client **ret_client);
struct pawl_client *pawli_client_ref(struct pawl_client *client);
void pawli_client_unref(struct pawl_client *client);

/* Checks that a public call may use @client. Returns 0, or PAWL_EINVAL (it is NULL), PAWL_EFORKED
 * or PAWL_ECLOSED and sets the error detail. */
int pawli_client_check(const struct pawl_client *client);
/* Returns 0 if the store has the capability, or PAWL_ENOTSUP with the feature in the detail. */
int pawli_client_require(const struct pawl_client *client, unsigned capability,
                         const char *feature);

/* Returns how long a try or another single request may look for a usable server: 4 s by default. */
int64_t pawli_client_search_ms(const struct pawl_client *client);
/* Returns the total time limit of a try or another single request: the time to find a server, plus
 * the time for its reply. It is 8.5 s by default. */
int64_t pawli_client_request_ms(const struct pawl_client *client);
/* Returns the deadline for a single request that starts now: pawli_client_request_ms() from now. */
int64_t pawli_client_request_deadline_ns(const struct pawl_client *client);

/* Records an iteration of the loop. Returns when the process last resumed from a pause. A timer
 * that fires over 1 s late counts as a pause. */
int64_t pawli_client_record_iteration(struct pawl_client *client);

/* Returns whether, why and since when the servers for the lock @name are unreachable. Call it on
 * the event loop. */
struct pawli_outage pawli_client_outage(struct pawl_client *client, const struct pawli_name *name);

/* Queues a task for the event loop, from any thread. The task runs even if the client has been
 * closed, so it must check client->stopped before it uses the store. */
void pawli_client_post(struct pawl_client *client, struct pawli_task *task);

#endif
