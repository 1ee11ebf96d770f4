/* The interface between the engine and a lock store.
 *
 * The engine owns handles, renewal scheduling, the maximum hold time and user callbacks. A backend
 * owns everything that depends on the store: connections, how to wait, retries and cleanup.
 *
 * Every backend must follow two rules:
 * 1. No request may move a lock's expiry earlier than a deadline that a live handle may have been
 *    given, even if the request is delayed, duplicated or reordered.
 * 2. A grant that may have been announced is never retracted.
 *
 * Functions run on the event loop unless marked otherwise. A function that starts an operation
 * either returns an error, or returns 0 and completes the operation later, exactly once. Callbacks
 * may call the backend again. A `detail` argument explains an error, may be NULL, and is valid only
 * during the callback. Times that end in _ns are on the boot clock.
 *
 * Nothing here refers to the engine, so one backend can be built from stores of another. */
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
#include "core/lock_name.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/random.h"

/* First member of a backend's per-client state. Constant after open. */
struct pawli_store {
    const struct pawli_backend *backend;
    unsigned capabilities;    /* PAWL_CAP_*; the engine rejects calls that need a missing one */
    size_t hold_size;         /* of the backend's struct that begins with struct pawli_hold */
    int64_t max_lease_ms;     /* set by recovery_period; the engine requests no more. 0: no limit */
    bool has_costly_renewals; /* the engine delays renewals longer, so that more form one batch */
    bool reorders_acquires;   /* those that are in flight together can join a queue in any order */
};

/* What the engine provides to a store. Valid until close returns. */
struct pawli_store_env {
    struct pawli_loop *loop;
    const struct pawl_client_options *options; /* command_timeout_ms can change on the loop */
    struct pawli_credentials *credentials;
    const char *holder_info; /* identifies this process to operators; see pawli_holder_info() */
    const char *fixed_holder_info;
    /* Call pawli_freeze_sample() before sending a request that can grant or renew a lock. */
    struct pawli_freeze *freeze;
    int64_t search_ms; /* how long a try looks for a usable server */

    /* The store became usable (0), or a connection or an attempt at one has failed. With 0, failed
     * renewals are retried. */
    void (*state)(void *arg, int result, const char *detail);
    /* A server has replied to one step of a login. The search for that server began at began_ns.
     * The engine may postpone the deadlines of pending acquires, so a store that calls this must
     * not keep copies of them. */
    void (*login_progress)(void *arg, int64_t began_ns);
    /* Renews all leases at once, after a failover or a step of the store's clock. If they may have
     * ended early, `doubt` is a static text with the reason, and they report PAWL_EUNCONFIRMED
     * until they are renewed. It is NULL if a recovery period protects their deadlines. */
    void (*revalidate)(void *arg, const char *doubt, int64_t clock_step_ms);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *arg;
};

/* The local deadline is sent_ns + min(ttl_ms, lease_ms) - drift margin. A store that can only vouch
 * for a time before the request subtracts the difference from ttl_ms. So does a renewal. */
struct pawli_grant {
    uint64_t token;           /* holds with the same name, owner and token share one lease */
    int hold_count;           /* 0: unknown */
    int64_t sent_ns;          /* when the request that proves the grant was sent */
    int64_t ttl_ms;           /* the store keeps the lock for at least this long after sent_ns */
    int64_t lease_ms;         /* effective lease, if the store rounded or capped it; otherwise 0 */
    int64_t hard_deadline_ms; /* inherited from an outer hold, counted from sent_ns; 0: none */
};

/* One acquisition of one lock. The caller allocates hold_size zeroed bytes with this struct first,
 * so that cancel and release need no memory. The life of a hold is one of:
 *
 *     acquire -> acquired(no grant)                   -> finished
 *     acquire -> acquired(grant) -> release or detach -> finished
 *     release_detached                                -> finished
 */
struct pawli_hold {
    const struct pawli_hold_events *events;
    struct pawli_name *name;
    const char *owner;
    char id[PAWLI_ID_LEN + 1]; /* random and secret; the backend may replace it before the grant */
    bool try_once;             /* report PAWL_EBUSY instead of waiting */
    unsigned flags;            /* lock flags of pawl.h */
    enum pawl_mode mode;
    int limit;        /* of a semaphore */
    int64_t lease_ms; /* as requested */
    int64_t min_hold_ms;
    /* The store should drop the lock this long after the grant; 0: never. Enforcing it is optional:
     * the engine releases the hold before that. */
    int64_t max_lifetime_ms;
    int64_t started_ns;
    /* pawli_wait_deadline_ns() combines these two into the time by which to report the result. */
    int64_t deadline_ns; /* the wait timeout, or PAWLI_NEVER. With try_once: attempt_until_ns */
    int64_t attempt_until_ns; /* when a try would give up */
    int64_t search_until_ns;  /* a try looks for a usable server until then */
    /* The handles that rely on this hold; 1 at the grant. If it has changed, a renewal of the lease
     * writes it to the store. It is only for display: no rule may depend on it. */
    int count;
    struct pawli_list link; /* the caller's: in pawli_renewal.holds */
};

/* What a store records about the process of a hold. It tells operators if no renewal is due. */
static inline const char *pawli_holder_info(const struct pawli_store_env *env,
                                            const struct pawli_hold *hold)
{
    return (hold->flags & PAWL_NO_RENEW) != 0 ? env->fixed_holder_info : env->holder_info;
}

/* The Redis backend accepts NULL for owner_token, and for release_failed together with released. */
struct pawli_hold_events {
    /* The acquire found the lock busy. May repeat. */
    void (*waiting)(struct pawli_hold *hold);
    /* Returns the token with which the same owner already holds the lock in this client, or 0. */
    uint64_t (*owner_token)(struct pawli_hold *hold);
    /* Result of acquire. grant is set if result is 0. */
    void (*acquired)(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                     const char *detail);
    /* For a store that watches its locks: the lease ended with this PAWL_ELOST_* reason. */
    void (*lost)(struct pawli_hold *hold, int reason);
    /* One release attempt failed. */
    void (*release_failed)(struct pawli_hold *hold, int error, const char *detail);
    /* The store replied to the release: 0, PAWL_STILL_HELD, or PAWL_ENOTHELD if it did not know
     * the hold. hold_count is what the owner has left. Not called if the backend gives up. */
    void (*released)(struct pawli_hold *hold, int result, int hold_count);
    /* Cleanup is over and the hold may be freed. May run inside cancel, release and detach. */
    void (*finished)(struct pawli_hold *hold);
};

/* Renews or extends one lease. */
struct pawli_renewal {
    /* A granted hold of the lease. It may be released meanwhile, but stays allocated until done. */
    struct pawli_hold *hold;
    /* All current holds of the lease, for a backend that reclaims them after a failover. The list
     * can change between turns of the loop. A reclaim must arrive before valid_until_ns. */
    const struct pawli_list *holds;
    int64_t valid_until_ns;
    uint64_t token;
    int64_t lease_ms; /* extend may overwrite it with the effective lease */
    /* result: 0, PAWL_ELOST_*, or an error. The engine retries a failed renewal. */
    void (*done)(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                 const char *detail);
    struct pawli_list link; /* for the backend's use */
    int64_t started_ns;     /* for the backend's use */
    bool is_extend;         /* for the backend's use */
};

/* Each kind has the results of the public function named here. */
enum pawli_query_kind {
    PAWLI_QUERY_INSPECT, /* pawl_inspect: name */
    /* A cheap inspection for admission control: name, needs_reply. It may count waiters as holders,
     * and complete inside the call. It need only set n_holders and, with PAWL_CAP_SHARED_OWNER, the
     * first PAWLI_OWNER_PREFIX_LEN bytes of the listed owners. */
    PAWLI_QUERY_HOLDERS,
    PAWLI_QUERY_REVOKE /* pawl_force_release: name, token, flags */
};

#define PAWLI_OWNER_PREFIX_LEN 16

/* A one-shot request that needs no hold. */
struct pawli_query {
    enum pawli_query_kind kind;
    struct pawli_name *name;
    uint64_t token;
    unsigned flags;
    bool needs_reply;            /* send a request even if the holders are known */
    struct pawl_lock_info *info; /* from inspect (backend/admin.h); the caller frees it */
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
    int64_t round_trip_ns; /* of the last request, if a try takes several; otherwise 0 */
};

struct pawli_backend {
    const char *name;

    /* Creates a store without network I/O, on the caller's thread. Sets the error detail, except
     * for PAWL_ENOMEM. Takes its own parameters from url, which is valid only during the call. */
    int (*open)(struct pawli_url *url, const struct pawli_store_env *env,
                struct pawli_store **ret_store);
    /* Optional. Starts connecting. From then on the store reconnects by itself. While the first
     * password is being fetched, operations can precede this call. */
    void (*start)(struct pawli_store *store);
    /* Optional. Called at the end of every turn of the loop: send what was batched. */
    void (*flush)(struct pawli_store *store);
    /* True if no input is expected, so that the sockets may go unwatched for up to 50 ms. */
    bool (*is_idle)(const struct pawli_store *store);
    /* 0 if usable, PAWLI_CONNECTING during the first connection attempt, otherwise the error.
     * *ret_detail explains it and is valid until the loop runs again. */
    int (*status)(const struct pawli_store *store, const char **ret_detail);
    /* Like status, for the servers that this lock needs. During a long outage the engine fails a
     * try without calling acquire, so the store must keep reconnecting by itself, at least every 2
     * s. */
    struct pawli_outage (*outage)(struct pawli_store *store, const struct pawli_name *name);
    /* Optional. Whether some names can be unavailable while others are served. */
    bool (*has_shards)(struct pawli_store *store);
    struct pawli_store_stats (*stats)(const struct pawli_store *store);
    /* Fails all operations, finishes all holds and frees the store, without waiting. Every granted
     * hold has been passed to release or detach before. */
    void (*close)(struct pawli_store *store);

    /* Waits for the lock: queues, retries, resolves unknown outcomes and times out. It never
     * re-enters a grant whose last hold this client has already passed to release. */
    int (*acquire)(struct pawli_store *store, struct pawli_hold *hold);
    /* Ends a pending acquire with this result and cleans up, including a late grant. acquired may
     * run inside the call. Called at most once per hold. */
    void (*cancel)(struct pawli_store *store, struct pawli_hold *hold, int result);
    /* Forgets a granted hold and leaves it in the store. Required: close uses it too. */
    void (*detach)(struct pawli_store *store, struct pawli_hold *hold);
    /* Removes a granted hold. Also called after every loss, with the reason in lost (otherwise 0).
     * The backend retries and decides when it may stop. All leases that were requested end by
     * expiry_ns, so a store whose locks expire by themselves can stop then. */
    void (*release)(struct pawli_store *store, struct pawli_hold *hold, int lost,
                    int64_t expiry_ns);
    /* With PAWL_CAP_DETACH. Like release, for a hold that any client has detached, and without
     * retries after an error. Only events, name, owner, id and min_hold_ms are set. */
    int (*release_detached)(struct pawli_store *store, struct pawli_hold *hold);

    /* A lease has at most one renewal in flight. All due renewals come right before flush. */
    int (*renew)(struct pawli_store *store, struct pawli_renewal *renewal);
    /* With PAWL_CAP_EXTEND. Like renew, but on behalf of one hold, and several may be in flight. */
    int (*extend)(struct pawli_store *store, struct pawli_renewal *renewal);
    int (*query)(struct pawli_store *store, struct pawli_query *query);

    /* Blocking, on the caller's thread: see backend/admin.h. */
    int (*list)(struct pawli_admin *admin, struct pawli_scan *scan);
    /* Reports an unreachable server as a finding. Fails only if no server could be checked. */
    int (*diagnose)(struct pawli_admin *admin, struct pawli_report *report);
    /* See pawl_store_init(). Idempotent, and never lowers tokens. */
    int (*init)(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);
};

/* See docs/backends/. etcd, ZooKeeper and PostgreSQL are optional parts of the build. */
extern const struct pawli_backend pawli_redis_backend, pawli_redlock_backend, pawli_file_backend,
    pawli_memory_backend, pawli_etcd_backend, pawli_zookeeper_backend, pawli_postgresql_backend;

/* Returns the backend for the URL's scheme, or NULL if this build lacks it. */
const struct pawli_backend *pawli_backend_for(const struct pawli_url *url);

#endif
