/* The state that the parts of the Redis lock protocol share, and how they reach a server. */
#ifndef PAWLI_REDIS_LOCK_STORE_H
#define PAWLI_REDIS_LOCK_STORE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/backend.h"
#include "backend/redis/lock/acquire_fsm.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "core/backoff.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define PAWLI_OPEN_BATCHES 16
#define PAWLI_USUAL_GRANT_INTERVALS 256

struct pawli_redis_store {
    struct pawli_store base;
    const struct pawli_store_env *env;
    struct pawli_loop *loop;
    struct pawli_topology *topology;
    bool closing; /* requests are failing for good: do not use a node */
    bool warned_of_failover;
    size_t n_requests; /* submitted and not done */
    uint64_t jitter_seed;
    bool warned_token_ahead;
    int64_t unusable_ns; /* since when the topology as a whole reports an error; or 0 */
    struct pawli_recovery recovery;
    int64_t recovery_end_ns;     /* of the last recovery period that was logged */
    struct pawli_list acquiring; /* holds */
    struct pawli_list releasing; /* holds */
    struct pawli_map releases;   /* the same holds, by name and owner */
    uint64_t n_releases;         /* started so far */
    struct pawli_map waiters;    /* holds that have a queue entry, by id */
    struct pawli_map queues;     /* this client's waiters for each lock, by key */
    struct pawli_renewal_batch *batches[PAWLI_OPEN_BATCHES]; /* not submitted yet, or NULL */
    /* pawli_redis_wake_waiters(). store.c calls it through this pointer, because acquire.c calls
     * store.c, and files must not form a cycle. */
    void (*wake_waiters)(struct pawli_redis_store *store, const struct pawli_request *req);
    /* See poll_pace.h. Indexed by hash slot, so locks can share an entry. */
    int64_t usual_grant_intervals_ns[PAWLI_USUAL_GRANT_INTERVALS];
    /* The highest fencing token seen in each slot. Requests carry it as a minimum, so that tokens
     * keep increasing after the server loses its data. */
    uint64_t highest_tokens[PAWLI_SLOTS];
};

/* A hold has one request in flight at a time, so a cancel cannot overtake its acquire. */
struct pawli_redis_hold {
    struct pawli_hold base;
    struct pawli_redis_store *store;
    struct pawli_key *key;
    unsigned refs;          /* the hold finishes with the last one */
    struct pawli_list link; /* in store->acquiring or store->releasing */
    struct pawli_timer timer;
    struct pawli_request req;
    uint64_t token;

    /* Renew and reclaim. */
    int stored_count; /* base.count as the server has it; 0: unknown */
    bool ended;       /* released or lost */
    int64_t granted_ns;
    int64_t lifetime_ms; /* counted from granted_ns; 0: unlimited */

    /* Acquire. */
    struct pawli_wait fsm;
    char *detail;            /* of the last failed request */
    const char *busy_detail; /* of the last attempt that found the lock busy */
    bool sent_unsubscribed;
    uint64_t
        n_earlier_releases; /* store->n_releases when the acquire, or later the release, began */
    struct pawli_waiter_args waiter; /* has a subscriber while the hold has a queue entry */
    uint64_t ticket;
    struct pawli_map_node waiter_node;
    struct pawli_wait_queue *queue; /* NULL unless it is queued */
    struct pawli_list queue_link;
    bool is_next; /* the next heartbeat names it as the successor */

    /* Release. */
    bool plain;     /* the record is probably plain, and nobody waits: try HDEL */
    bool tombstone; /* an acquire got no reply and may still arrive */
    bool canceled;  /* it was never reported as granted */
    int64_t give_up_ns;
    bool in_release_map; /* in store->releases */
    struct pawli_map_node release_node;
    struct pawli_list blocked_acquires; /* requests of acquires that wait for this release */
    struct pawli_backoff backoff;
    struct pawli_redis_hold *parent; /* set if this only removes an id that the parent gave up */
};

static inline struct pawli_redis_store *pawli_redis_store_of(const struct pawli_store *store)
{
    return (struct pawli_redis_store *)store;
}

static inline struct pawli_redis_hold *pawli_redis_hold_of(struct pawli_hold *hold)
{
    return (struct pawli_redis_hold *)hold;
}

static inline struct pawli_node *pawli_redis_node_of(const struct pawli_redis_hold *hold)
{
    return hold->store->topology->ops->node_for_key(hold->store->topology, hold->key);
}

/* For maps of holds by name and owner. */
uint64_t pawli_redis_owner_hash(const struct pawli_hold *hold);
bool pawli_redis_same_owner(const struct pawli_hold *a, const struct pawli_hold *b);

/* Submits a request to the node for req->key. req->done must call
 * pawli_redis_request_done(), which also delivers a handoff that the reply announces. */
void pawli_redis_send(struct pawli_redis_store *store, struct pawli_request *req);
void pawli_redis_request_done(struct pawli_redis_store *store, const struct pawli_request *req);

/* Prepares a hold with one reference. Returns 0 or PAWL_ENOMEM. */
int pawli_redis_hold_init(struct pawli_redis_store *store, struct pawli_redis_hold *hold);
void pawli_redis_hold_unref(struct pawli_redis_hold *hold);
struct pawli_hold_args pawli_redis_hold_args(const struct pawli_redis_hold *hold);
/* A request with everything that identifies the hold. */
struct pawli_request pawli_redis_hold_request(const struct pawli_redis_hold *hold, enum pawli_op op,
                                              void (*done)(struct pawli_request *req));
/* Records the token and passes the grant to the engine. */
void pawli_redis_hold_granted(struct pawli_redis_hold *hold, const struct pawli_grant *grant);

/* Raises @highest to @token. Ignores the token and returns false if it is more than a day ahead of
 * both that and the local wall clock: one wrong server clock must not raise all counters for good.
 */
bool pawli_token_observe(uint64_t *highest, uint64_t token, int64_t now_us);

/* ---- acquire.c. Functions without a comment implement struct pawli_backend. ---- */

int pawli_redis_acquire(struct pawli_store *store, struct pawli_hold *base);
void pawli_redis_cancel(struct pawli_store *store, struct pawli_hold *base, int result);
/* Passes a notification to its waiter. sent_ns belongs to the request whose reply had it, and is 0
 * for a Pub/Sub message. */
void pawli_redis_notify(struct pawli_redis_store *store,
                        const struct pawli_notification *notification, int64_t sent_ns);
/* Notifies the waiters of this client that a completed request may have admitted. */
void pawli_redis_wake_waiters(struct pawli_redis_store *store, const struct pawli_request *req);
/* A node (PAWLI_WAIT_SERVER_UP) or its subscriber (PAWLI_WAIT_SUBSCRIBED) has connected. */
void pawli_redis_acquires_resume(struct pawli_redis_store *store, enum pawli_wait_event_kind kind);
/* Ends all acquires, after the nodes were closed. */
void pawli_redis_acquires_drop(struct pawli_redis_store *store);

/* ---- release.c ---- */

void pawli_redis_release(struct pawli_store *store, struct pawli_hold *base, int lost,
                         int64_t expiry_ns);
int pawli_redis_release_detached(struct pawli_store *store, struct pawli_hold *base);
/* Like pawli_redis_send() for the acquire in hold->req, but only after the releases with the same
 * name and owner that began before the acquire. If one of those fails, so does the request. */
void pawli_redis_send_after_releases(struct pawli_redis_hold *hold);
/* Cancels the hold's current id and queue entry in the background, so that the hold can take a new
 * id. Without memory this does nothing, and a grant to the old id expires by itself. */
void pawli_redis_tombstone_id(struct pawli_redis_hold *hold);
/* Retries now, without waiting for the backoff. */
void pawli_redis_releases_retry(struct pawli_redis_store *store);
/* Gives up on all releases, after the nodes were closed. */
void pawli_redis_releases_drop(struct pawli_redis_store *store);

/* ---- renew.c ---- */

int pawli_redis_renew(struct pawli_store *base, struct pawli_renewal *renewal);
int pawli_redis_extend(struct pawli_store *base, struct pawli_renewal *renewal);
/* Submits the batches that pawli_redis_renew() has been filling. */
void pawli_redis_renewals_flush(struct pawli_redis_store *store);

#endif
