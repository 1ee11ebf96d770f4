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

/* One public call in progress: see engine/operation.h. */
struct pawli_operation {
    atomic_uint refs;
    struct pawl_client *client;
    struct pawli_task start;
    struct pawli_task cancel;                    /* optional: the caller canceled or timed out */
    int (*request)(struct pawli_operation *op);  /* set by pawli_operation_new() only */
    void (*cleanup)(struct pawli_operation *op); /* optional: the last reference is gone */
    void *arg;                                   /* for request or for cb */
    atomic_bool done;
    int result;
    char *detail; /* explains an error; may be NULL */

    /* Blocking calls. */
    bool blocking;
    _Atomic int64_t deadline_ns; /* may be postponed while the caller waits */
    int timeout_result;
    struct pawli_cond finished; /* used with the mutex of the completion queue */

    /* Asynchronous calls. */
    void (*deliver)(struct pawli_operation *op); /* calls cb; NULL: no completion */
    union {
        pawl_acquire_cb acquire;
        pawl_done_cb done;
        pawl_inspect_cb inspect;
    } cb;
    struct pawli_list link; /* in the completion queue */
    uint64_t id;            /* for pawl_cancel(); 0: none */
    struct pawli_map_node by_id;
};

struct pawli_completions {
    struct pawli_mutex mutex;
    struct pawli_list ready;
    struct pawli_wakeup pending; /* readable while completions wait for a dispatch */
    bool signaled;
    struct pawli_cond wakeup;
    atomic_uint n_waiting;
    bool woken;             /* by pawl_client_wake(), until a wait has ended */
    struct pawli_map by_id; /* pending operations that can be canceled */
    uint64_t last_id;
};

/* Which timeouts the application has not set. The engine adapts those. */
struct pawli_default_timeouts {
    bool command_timeout;
    bool release_timeout;
};

struct pawl_client {
    atomic_uint refs;
    unsigned generation;             /* see pawli_fork_watch() */
    struct pawl_client_options opts; /* owns its strings */
    char holder_info[128];
    char fixed_holder_info[128 + sizeof PAWLI_FIXED_LEASE];
    int64_t reply_timeout_ms; /* from the URL, or 0 */
    struct pawli_default_timeouts is_default;
    bool uses_tls;
    bool is_local; /* the store is on this host */
    const struct pawli_backend *backend;
    /* Copies of the store's constants. Other threads read them, also after close has freed the
     * store. */
    unsigned capabilities;
    size_t hold_size;
    int64_t max_lease_ms;

    atomic_bool warned_lease_cap;
    _Atomic int64_t round_trip_ms; /* see struct pawli_store_stats */
    struct pawli_store_env env;
    struct pawli_loop *loop;
    struct pawli_runner runner;
    struct pawli_completions completions;
    struct pawli_callback_thread event_thread; /* started by the first lock with a callback */
    struct pawli_logger logger;
    struct pawli_stats stats;
    atomic_bool closed;             /* pawl_client_close() was called */
    atomic_bool ended;              /* the engine thread has exited */
    struct pawli_mutex ended_mutex; /* protects the loop after that */
    struct pawli_operation close_op;
    bool detach_at_close; /* close_op leaves the held locks in the store */

    /* Loop only. */
    struct pawli_store *store;
    struct pawl_client_options store_opts; /* see adapt_command_timeout() in lease.c */
    int64_t opened_ns;                     /* these three: see record_start_error() in client.c */
    int64_t first_error_ns;
    bool may_be_slow;
    struct pawli_timer close_timer; /* ends close_op early if the store is down */
    bool draining;                  /* close_op waits for active_parts to become empty */
    bool stopped;                   /* the store is closed and must not be called */
    struct pawli_credentials credentials;
    struct pawli_freeze freeze;
    int64_t next_iteration_ns; /* these two: see pawli_client_record_iteration() */
    int64_t awake_since_ns;
    struct pawli_list active_parts; /* parts whose hold is deferred, or unfinished in the backend */
    struct pawli_map local_queues;  /* by name; see engine/admission.h */
    struct pawli_list leases;       /* leases that have not ended */
    struct pawli_map lease_table;   /* the same, by name and owner */
    struct pawli_list renewals_due;
    struct pawli_list ready_calls;
    uint64_t jitter_seed;
};

/* Creates a client that has a copy of the options and an event loop, but no store and no threads.
 * Returns 0, or PAWL_ENOMEM or PAWL_ESYSTEM and sets the error detail. */
int pawli_client_new(const struct pawl_client_options *opts, struct pawl_client **ret_client);
struct pawl_client *pawli_client_ref(struct pawl_client *client);
void pawli_client_unref(struct pawl_client *client);

/* Returns 0, PAWL_EINVAL, PAWL_EFORKED or PAWL_ECLOSED. Sets the error detail. */
int pawli_client_check(const struct pawl_client *client);
/* Returns 0 if the store has the capability, or PAWL_ENOTSUP with the feature in the detail. */
int pawli_client_require(const struct pawl_client *client, unsigned capability,
                         const char *feature);

/* How long a single request may take to find a usable server. */
int64_t pawli_client_search_ms(const struct pawl_client *client);
/* That time, and then the time for the reply. */
int64_t pawli_client_request_ms(const struct pawl_client *client);
/* The deadline of such a request that starts now. */
int64_t pawli_client_request_deadline_ns(const struct pawl_client *client);

/* Records an iteration of the loop. Returns when the process last resumed from a pause. A timer
 * that fires over 1 s late counts as a pause. */
int64_t pawli_client_record_iteration(struct pawl_client *client);

/* The outage of the servers that this lock needs, if there is one. Loop only. */
struct pawli_outage pawli_client_outage(struct pawl_client *client, const struct pawli_name *name);

/* Runs a task on the loop. It always runs, but may find the client stopped. */
void pawli_client_post(struct pawl_client *client, struct pawli_task *task);

#endif
