/* The interface between the engine and a lock store.
 *
 * The engine owns handles, renewal scheduling, the maximum hold time and user callbacks. A backend
 * owns everything that depends on the store: connections, how to wait, retries and cleanup.
 *
 * A holder trusts its lock until a local deadline, without asking the store. Every backend must
 * therefore follow two rules:
 * 1. No request may move a lock's expiry earlier than a deadline that a live handle may have been
 *    given, even if the request is delayed, duplicated or reordered.
 * 2. Once a client may have been told of a grant, that grant is never taken back.
 *
 * Functions run on the event loop unless marked otherwise. A function that starts an operation
 * either returns an error, or returns 0 and completes the operation later, exactly once. Callbacks
 * may call the backend again. A `detail` argument explains an error, may be NULL, and is valid only
 * during the callback. Times that end in _ns are on the boot clock.
 *
 * This interface uses no types of the engine, so one backend can be built on top of another, as
 * Redlock is on several Redis stores. */
#ifndef PAWLI_BACKEND_BACKEND_H
#define PAWLI_BACKEND_BACKEND_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/credentials.h"
#include "backend/freeze.h"
#include "backend/url.h"
#include "backend/lifetime.h"
#include "core/lock_name.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/random.h"

/* The properties of an open store. It is the first member of each backend's own struct, and is
 * constant after open. */
struct pawli_store {
    const struct pawli_backend *backend;
    /* PAWL_CAP_* bits; the engine rejects calls that need a missing one. */
    unsigned capabilities;
    size_t hold_size;     /* size of the backend's struct that begins with struct pawli_hold */
    int64_t max_lease_ms; /* the longest lease allowed, from recovery_period; 0: no limit */
    /* If not 0, the store may evict the lease of a crashed holder after this time. The engine then
     * stores a longer minimum hold at once, even if the lease would cover it. */
    int64_t crash_cover_ms;
    /* If set, the engine delays renewals longer, to form larger batches. */
    bool has_costly_renewals;
    bool reorders_acquires; /* concurrent acquires may join the wait queue out of order */
    bool blocks_loop;       /* requests do disk I/O on the event loop */
};

/* What the engine provides to a store. Valid until close returns. */
struct pawli_store_env {
    struct pawli_loop *loop;
    /* The client's options. Do not cache command_timeout_ms: the engine adapts it to the held
     * leases. */
    const struct pawl_client_options *options;
    const int64_t *silence_limit_ms; /* optional; read it with pawli_silence_limit_ms() */
    struct pawli_credentials *credentials;
    const char *holder_info; /* identifies this process to operators; see pawli_holder_info() */
    const char *fixed_holder_info;
    /* Detects freezes of the virtual machine. Call pawli_freeze_sample() on it before sending a
     * request that can grant or renew a lock, so that a freeze after the request is noticed. */
    struct pawli_freeze *freeze;
    int64_t search_ms; /* how long an acquire with PAWL_NO_WAIT looks for a usable server */

    /* The backend calls this with 0 when the store becomes usable, and with an error when a
     * connection is lost or cannot be made. After 0, the engine retries failed renewals at once. */
    void (*state)(void *arg, int result, const char *detail);
    /* The backend calls this when a server has replied to one step of a login. began_ns is when it
     * began to look for that server. The engine may then postpone the deadlines of pending
     * acquires, so a backend that calls this must not keep copies of those deadlines. */
    void (*login_progress)(void *arg, int64_t began_ns);
    /* The backend calls this after a failover or a jump of the store's clock, to have all leases
     * renewed at once. If the locks may have ended early, `doubt` is a static text with the reason,
     * and locks with automatic renewal report PAWL_EUNCONFIRMED until they are renewed. `doubt` is
     * NULL if recovery_period protects the locks until their deadlines. clock_step_ms is how far
     * the store's clock has moved forward, or 0. */
    void (*revalidate)(void *arg, const char *doubt, int64_t clock_step_ms);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    /* Logs a warning of the kind PAWL_LOG_KIND_PRIVATE_FOLDER. */
    void (*log_private_folder)(void *arg, const char *line);
    void *arg;
};

/* What a backend reports about a successful acquire. The holder trusts the lock until sent_ns +
 * min(ttl_ms, lease_ms) - drift margin. If the store's TTL may have started before the request was
 * sent, the backend must subtract that difference from ttl_ms, here and in renewals. */
struct pawli_grant {
    /* The fencing token. Acquires with the same name, owner and token share one lease. */
    uint64_t token;
    int hold_count;   /* the owner's re-entry count, including this acquire; 0: unknown */
    int64_t sent_ns;  /* when the request that obtained or confirmed the grant was sent */
    int64_t ttl_ms;   /* the store keeps the lock for at least this long after sent_ns */
    int64_t lease_ms; /* effective lease, if the store rounded or capped it; otherwise 0 */
    /* For a re-entry: the time from sent_ns until the maximum lifetime of the owner's first acquire
     * ends. 0 if there is no such limit. */
    int64_t hard_deadline_ms;
};

/* A hold: one acquire of one lock, from its request to its release. The engine allocates hold_size
 * zeroed bytes that begin with this struct. The rest is the backend's state, so that cancel and
 * release need not allocate. A hold goes through one of these sequences of calls:
 *
 *     acquire -> acquired(no grant)                   -> finished
 *     acquire -> acquired(grant) -> release or detach -> finished
 *     release_detached                                -> finished
 */
struct pawli_hold {
    const struct pawli_hold_events *events;
    struct pawli_name *name;
    const char *owner;
    /* A random secret that identifies this acquire in the store, which makes its requests safe to
     * repeat. The backend may replace it before the grant. */
    char id[PAWLI_ID_LEN + 1];
    bool try_once;  /* report PAWL_EBUSY instead of waiting */
    unsigned flags; /* from struct pawl_lock_options, such as PAWL_NO_RENEW */
    enum pawl_mode mode;
    int limit;        /* the number of permits, if the mode is PAWL_MODE_SEMAPHORE */
    int64_t lease_ms; /* the requested lease, before any rounding by the store */
    /* The lock stays taken this long after the grant, even if it is released or its lease ends. The
     * store learns of this time only from a renewal, an extend or the release, so that a grant that
     * nobody has used never starts it. A release with a shorter time takes it back. */
    int64_t min_hold_ms;
    /* The store should drop the lock this long after the grant; 0: never. Enforcing it is optional:
     * the engine releases the hold before that. */
    int64_t max_lifetime_ms;
    /* Set before detach: when the lease ends at the latest, or 0 if the lock is lost. */
    int64_t detached_until_ns;
    /* Set before detach if the application wants the lock to outlive this process, unlike one that
     * is only left to expire when the client closes. */
    bool outlives_client;
    int64_t started_ns;
    /* When the wait timeout expires, or PAWLI_NEVER. With try_once it equals attempt_until_ns.
     * pawli_wait_deadline_ns() combines the two into the time by which to report the result. */
    int64_t deadline_ns;
    /* Time limit for one full attempt, even if the wait timeout is shorter. */
    int64_t attempt_until_ns;
    int64_t search_until_ns; /* until when an attempt keeps looking for a usable server */
    /* How many handles share this hold through local re-entries; 1 at the grant. If the number has
     * changed, the next renewal writes it to the store. The stored number is only for display, so
     * no decision of a backend may depend on it. */
    int count;
    /* Set by the backend before it reports a loss, if the store keeps the lock busy until this hold
     * is released. The holder may still be working, so the release waits for the application. */
    bool blocks_after_loss;
    struct pawli_list link; /* in pawli_renewal.holds; managed by the caller of the backend */
};

/* Returns after how long without a reply the shortest lease needs a new connection, if the old one
 * has died. This can be less than the command timeout, for which longer leases may still wait. */
static inline int64_t pawli_silence_limit_ms(const struct pawli_store_env *env)
{
    int64_t limit_ms = env->silence_limit_ms != NULL ? *env->silence_limit_ms : 0;
    int64_t timeout_ms = env->options->command_timeout_ms;

    return limit_ms > 0 && limit_ms < timeout_ms ? limit_ms : timeout_ms;
}

/* Returns the description of this process that the store keeps with a lock, for operators. With
 * PAWL_NO_RENEW, the text also says that no renewals are to be expected. */
static inline const char *pawli_holder_info(const struct pawli_store_env *env,
                                            const struct pawli_hold *hold)
{
    return (hold->flags & PAWL_NO_RENEW) != 0 ? env->fixed_holder_info : env->holder_info;
}

/* The callbacks through which a backend reports the progress of an acquire and its release. With
 * the Redis backend, owner_token, postpone and remaining_ns may be NULL, and release_failed and
 * released may both be NULL. */
struct pawli_hold_events {
    /* The acquire has found the lock busy, and waits. May be called more than once. */
    void (*waiting)(struct pawli_hold *hold);
    /* Returns the token with which the same owner already holds the lock in this client, or 0. */
    uint64_t (*owner_token)(struct pawli_hold *hold);
    /* The store grants nothing for the next wait_ms, and even a try-lock waits for that. Raises the
     * hold's attempt_until_ns if it leaves no time for a request afterwards, unless
     * search_until_ns has passed. */
    void (*postpone)(struct pawli_hold *hold, int64_t wait_ms);
    /* Returns for how long the store must still keep a hold that it has granted with this token, as
     * last confirmed. Not positive if the lease has ended. */
    int64_t (*remaining_ns)(struct pawli_hold *hold, uint64_t token);
    /* Result of acquire. grant is set if result is 0. */
    void (*acquired)(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                     const char *detail);
    /* The held lock was lost, with this PAWL_ELOST_* reason. Only a backend that watches its locks
     * calls this. Other backends report a loss as the result of a renewal. */
    void (*lost)(struct pawli_hold *hold, int reason);
    /* One release attempt failed. */
    void (*release_failed)(struct pawli_hold *hold, int error, const char *detail);
    /* The store has replied to the release. The result is 0, PAWL_STILL_HELD, or PAWL_ENOTHELD if
     * the store found nothing to release. 0 also confirms hold->min_hold_ms. PAWL_EUNCONFIRMED
     * means that the store could not apply that time, but granted the lock to nobody else.
     * hold_count is the owner's remaining re-entry count. Not called if the backend gives up. */
    void (*released)(struct pawli_hold *hold, int result, int hold_count);
    /* The backend no longer uses the hold, which may now be freed. May be called from inside the
     * backend's cancel, release and detach. */
    void (*finished)(struct pawli_hold *hold);
};

/* A request to the backend to renew or extend one lease. */
struct pawli_renewal {
    /* Identifies the lock and its owner: one of the granted acquires that share the lease. It may
     * be released during the renewal, but stays allocated until `done` is called. */
    struct pawli_hold *hold;
    /* All of the owner's current acquires of this lock, for a backend that writes them back after a
     * failover has lost them. Such a write must reach the store before valid_until_ns. The list can
     * change between loop iterations. */
    const struct pawli_list *holds;
    int64_t valid_until_ns;
    uint64_t token;
    int64_t lease_ms; /* the requested lease; an extend may overwrite it with the granted one */
    enum pawli_lifetime_change lifetime_change; /* to apply before renewing the lock */
    /* Reports the result: 0, PAWL_ELOST_*, or an error. The backend need not retry a failed
     * renewal, because the engine does. */
    void (*done)(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                 const char *detail);
    struct pawli_list link; /* for the backend's use */
    int64_t started_ns;     /* for the backend's use */
    bool is_extend;         /* for the backend's use */
};

/* The kinds of struct pawli_query. A query that implements a public function returns that
 * function's result codes. */
enum pawli_query_kind {
    PAWLI_QUERY_INSPECT, /* implements pawl_inspect(); uses `name` */
    /* A cheap query for a lock's holders, on behalf of the acquires that wait inside the client.
     * Uses `name` and `needs_reply`. The backend may count waiters as holders, and may complete the
     * query inside the call. It need only set n_holders and, with PAWL_CAP_SHARED_OWNER, the first
     * PAWLI_OWNER_PREFIX_LEN bytes of the listed owners. */
    PAWLI_QUERY_HOLDERS,
    PAWLI_QUERY_REVOKE /* implements pawl_force_release(); uses `name`, `token` and `flags` */
};

#define PAWLI_OWNER_PREFIX_LEN 16

/* A single request that inspects or revokes a lock, which this client need not hold. */
struct pawli_query {
    enum pawli_query_kind kind;
    struct pawli_name *name;
    uint64_t token;
    unsigned flags;
    /* Contact the store even if the holders are cached, to prove that the store is reachable. */
    bool needs_reply;
    /* A scan has just found no waiters, so an inspection may skip an expensive search for them. */
    bool expects_no_waiters;
    struct pawl_lock_info *info; /* the result of an inspection; the caller frees it */
    /* Set with PAWL_ENOTREADY if the refusal normally ends within seconds: when to try again. */
    int64_t retry_ms;
    void (*done)(struct pawli_query *query, int result, const char *detail);
};

/* Why a store cannot reach a usable server, and since when. */
struct pawli_outage {
    int error;        /* 0: there is no outage, or the first connection attempt is still running */
    int64_t since_ns; /* when the connection was lost, or a request was sent that got no reply */
    const char *detail; /* valid until the loop runs again */
};

struct pawli_store_stats {
    uint64_t connects;
    uint64_t commands;
    /* The duration of the last request, if one attempt to acquire needs several requests on this
     * store, and otherwise 0. The engine uses it to give a slow store more time. */
    int64_t round_trip_ns;
};

struct pawli_backend {
    const char *name;

    /* Creates a store without network I/O, on the caller's thread. Sets the error detail, except
     * for PAWL_ENOMEM. Takes its own parameters from url, which is valid only during the call. */
    int (*open)(struct pawli_url *url, const struct pawli_store_env *env,
                struct pawli_store **ret_store);
    /* Optional. Starts connecting. From then on the store reconnects by itself. The engine delays
     * this call while it fetches the first password, so acquire and other operations can be called
     * before start. */
    void (*start)(struct pawli_store *store);
    /* Optional. Sends the requests that the backend has batched. Called at the end of every loop
     * iteration. */
    void (*flush)(struct pawli_store *store);
    /* Returns true if the backend expects no reply or notification. The engine may then leave its
     * sockets unpolled for up to 50 ms. */
    bool (*is_idle)(const struct pawli_store *store);
    /* 0 if usable, PAWLI_CONNECTING during the first connection attempt, otherwise the error.
     * *ret_detail explains it and is valid until the loop runs again. */
    int (*status)(const struct pawli_store *store, const char **ret_detail);
    /* Returns whether, why and since when the servers for the lock @name are unreachable. During a
     * long outage the engine fails a try without calling acquire. The backend must therefore keep
     * reconnecting by itself, at least every 2 s, or it would never notice that the outage is
     * over. */
    struct pawli_outage (*outage)(struct pawli_store *store, const struct pawli_name *name);
    /* Optional. Returns whether the store is sharded, so that some lock names can be unreachable
     * while others work. */
    bool (*has_shards)(struct pawli_store *store);
    struct pawli_store_stats (*stats)(const struct pawli_store *store);
    /* Fails all operations, finishes all holds and frees the store, without waiting. Every granted
     * hold has been passed to release or detach before. */
    void (*close)(struct pawli_store *store);

    /* Starts acquiring a lock. The backend waits in the queue, retries errors, resolves requests
     * that got no reply, and times out. If this client has already begun to release the owner's
     * last hold on the lock, the acquire must get a new grant and not re-enter the old one. */
    int (*acquire)(struct pawli_store *store, struct pawli_hold *hold);
    /* Ends a pending acquire with @result and cleans up, which includes releasing a grant that
     * arrives later. The `acquired` callback may run inside the call. Called at most once per
     * hold. */
    void (*cancel)(struct pawli_store *store, struct pawli_hold *hold, int result);
    /* Forgets a held lock without releasing it in the store. Every backend must implement this,
     * even without PAWL_CAP_DETACH, because closing a client uses it. */
    void (*detach)(struct pawli_store *store, struct pawli_hold *hold);
    /* Releases a granted hold in the store. It is also called to clean up after a loss, with the
     * reason in @lost, which is otherwise 0. The backend retries, and decides when to give up. The
     * lease ends by @expiry_ns at the latest, so if the store expires locks by itself, retrying can
     * stop then. */
    void (*release)(struct pawli_store *store, struct pawli_hold *hold, int lost,
                    int64_t expiry_ns);
    /* Implements pawl_release_detached(), if the store has PAWL_CAP_DETACH. It works like release,
     * but the hold may come from another client, and errors are not retried. Only the hold's
     * events, name, owner, id and min_hold_ms are set. */
    int (*release_detached)(struct pawli_store *store, struct pawli_hold *hold);

    /* Starts renewing a lease. A lease has at most one renewal in flight. The engine passes all due
     * renewals right before it calls flush, so the backend can send them as one batch. */
    int (*renew)(struct pawli_store *store, struct pawli_renewal *renewal);
    /* Implements pawl_lock_extend(), if the store has PAWL_CAP_EXTEND. It works like renew, but for
     * one hold, and a lease may have several extends in flight. */
    int (*extend)(struct pawli_store *store, struct pawli_renewal *renewal);
    int (*query)(struct pawli_store *store, struct pawli_query *query);

    /* Finds lock names for pawl_list(). list, diagnose and init block, and run on the application's
     * thread instead of the event loop: see backend/admin.h. */
    int (*list)(struct pawli_admin *admin, struct pawli_scan *scan);
    /* Implements PAWL_LIST_TRACES, and blocks like list. NULL if a released lock leaves nothing. */
    int (*find_traces)(struct pawli_admin *admin, struct pawli_scan *scan);
    /* Implements pawl_diagnose(). Reports an unreachable server as a finding, and fails only if no
     * server could be checked. */
    int (*diagnose)(struct pawli_admin *admin, struct pawli_report *report);
    /* Implements pawl_store_init(). It must be safe to repeat, and must never lower the fencing
     * tokens. */
    int (*init)(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);
};

/* The backends, which docs/backends/ describes. A build can omit etcd, ZooKeeper and PostgreSQL. */
extern const struct pawli_backend pawli_redis_backend, pawli_redlock_backend, pawli_file_backend,
    pawli_memory_backend, pawli_etcd_backend, pawli_zookeeper_backend, pawli_postgresql_backend;

/* Returns the backend for the URL's scheme, or NULL if this build lacks it. */
const struct pawli_backend *pawli_backend_for(const struct pawli_url *url);

#endif
