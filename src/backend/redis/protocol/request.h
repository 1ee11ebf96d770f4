/* The interface between the Redis lock protocol and a node: requests, replies and events. */
#ifndef PAWLI_REDIS_PROTOCOL_REQUEST_H
#define PAWLI_REDIS_PROTOCOL_REQUEST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "util/random.h"

/* Each comment gives "arguments -> reply codes (reply members)". Any request can also fail with an
 * error. operations.c has the script and the wire format of each operation. */
enum pawli_op {
    /* hold, acquire -> 0 (token, count, ttl_ms, hard_deadline_ms), PAWL_EBUSY or PAWLI_QUEUED
     * (ttl_ms, ticket, is_first), PAWL_ENOTHELD if the id has a tombstone */
    PAWLI_OP_ACQUIRE,
    PAWLI_OP_RENEW,     /* renew -> 0 */
    PAWLI_OP_HEARTBEAT, /* heartbeat -> 0 (ttl_ms, is_first) */
    PAWLI_OP_RELEASE,   /* hold, release -> 0, PAWL_STILL_HELD or PAWL_ENOTHELD (count) */
    PAWLI_OP_EXTEND,    /* as RENEW, with a lower priority */
    PAWLI_OP_INSPECT,   /* -> 0 (info), PAWL_ENOTLOCKED */
    PAWLI_OP_FORCE,     /* force -> 0, PAWL_ENOTLOCKED, PAWL_ENOTHELD */
    PAWLI_OP_RECLAIM,   /* hold, reclaim -> 0 (ttl_ms), PAWL_ENOTHELD, PAWL_ELOST_REVOKED */
    PAWLI_OP_INIT,      /* init -> 0 */
    /* hold, vote -> 0 as ACQUIRE, PAWL_EBUSY or PAWLI_STALE_TOKEN (token), PAWL_ENOTHELD,
     * PAWL_ELOST_REVOKED */
    PAWLI_OP_VOTE,
    PAWLI_OP_REFRESH, /* refresh -> 0; the key is the recovery marker */
    PAWLI_OP_COMMAND  /* command -> 0 (raw) */
};
#define PAWLI_OPS (PAWLI_OP_COMMAND + 1)

/* What a hold's entry in the wait queue adds to it. The whole entry identifies the waiter, so it
 * must be the same in every request with one hold id. Times are server times. */
struct pawli_waiter_args {
    const char *subscriber; /* NULL: the hold does not wait */
    int64_t deadline_us;    /* 0: no wait timeout */
    int64_t requested_ms;
};

/* The hold that a request creates, prolongs or releases. */
struct pawli_hold_args {
    const char *owner;
    const char *id;          /* 32 hex digits; a secret */
    const char *holder_info; /* see pawli_holder_info() */
    enum pawl_mode mode;
    int limit; /* of a semaphore; otherwise 0 */
    int64_t lease_ms;
    int64_t max_lifetime_ms; /* counted from the grant; 0: unlimited */
    uint64_t token;
    struct pawli_waiter_args waiter;
    /* "<hold id>:<mode>:<handles> " for each hold of the lease. RECLAIM restores these holds, and
     * a renewal stores their numbers of handles. May be NULL. */
    const char *holds;
};

/* A release also cancels a wait. */
struct pawli_release_args {
    int64_t min_hold_ms; /* keep the lock this long after the grant */
    bool tombstone;      /* reject an acquire with this hold id that is still in flight */
    /* With `plain`, the node first sends HDEL and EXISTS. If these do not finish the release, it
     * clears `plain` and sends the script. It sets `removed` if HDEL has released the hold: the
     * script then only serves the queue. */
    bool plain;
    bool removed;
};

/* One lock of a RENEW batch. */
struct pawli_renew_item {
    const struct pawli_key *key;
    const char *id;
    const char *owner;
    uint64_t token;
    int64_t lease_ms;
    bool within_lifetime; /* the lease ends before the maximum lifetime, even after a delay */
    char *holds;          /* as in pawli_hold_args */
    void *arg;            /* for the caller */
    /* Result: 0 (with ttl_ms), PAWL_ELOST_TAKEN or PAWL_ELOST_REVOKED. */
    int code;
    int64_t ttl_ms;
};

/* One waiter of a HEARTBEAT. */
struct pawli_heartbeat_item {
    char hold_id[PAWLI_ID_LEN + 1]; /* for hold.id, because a waiter can change its id */
    struct pawli_hold_args hold;
    void *arg; /* for the caller */
    /* Result: PAWLI_QUEUED, 0 (granted, with token and ttl_ms) or PAWL_ENOTLOCKED. */
    int code;
    uint64_t token;
    int64_t ttl_ms;
};

/* The URL parameter recovery_period. See lua/lib/recovery.lua. */
struct pawli_recovery {
    int64_t period_ms;  /* 0: disabled */
    bool follows_store; /* the URL has no period, so the store's applies, and no lease is capped */
    char marker[PAWL_NAME_MAX];
};

/* A tenure is a server's time as the primary. This is what a topology knows about it. */
struct pawli_tenure {
    int64_t epoch;         /* of the sentinels' configuration, or -1 */
    int64_t age_ms;        /* no other server has been in use for at least so long */
    int64_t margin_ms;     /* how long clients may use an old primary after another has left it */
    int64_t down_after_ms; /* of the sentinels */
    /* In a cluster, the first two parts of a location in lua/lib/marker.lua. Otherwise "". */
    char marker_tags[(PAWLI_MARKER_COPIES + 2) * sizeof "ffff"];
    int64_t until_ns; /* after this time, the node requests and accepts no grants or renewals */
    int64_t until_real_ns;          /* the same on the wall clock, unless until_ns is PAWLI_NEVER */
    char run_id[PAWLI_RUN_ID_SIZE]; /* nor does it from another process than this; "": any */
    int error;                      /* the result and the message for those cases */
    char detail[PAWLI_REDIS_DETAIL];
};

/* What a script reports to a waiter, in a reply or in a Pub/Sub message. */
struct pawli_notification {
    char hold_id[PAWLI_ID_LEN + 1];
    uint64_t token;      /* of a handoff; 0: the waiter is next, and should send a heartbeat */
    bool has_full_lease; /* otherwise the grant is provisional */
};

/* Where the first waiter of a client that polls stands in the queue. */
struct pawli_position {
    bool is_known;
    int64_t n_ahead; /* the waiters before it, and one more if the lock is held */
    int64_t held_ms; /* for how long the holder has had the lock; 0 if unknown */
};

struct pawli_reply {
    int code;
    const char *detail;      /* explains an error, or NULL; valid until done returns */
    const char *busy_detail; /* static; NULL unless a key that is not a pawl lock is in the way */
    int64_t ttl_ms;
    int64_t hard_deadline_ms; /* time left of an earlier grant; 0: not reported */
    uint64_t token;
    int count;
    int64_t recovery_ms; /* with ENOTREADY: the rest of a recovery period, or 0 */
    uint64_t ticket;
    bool is_first;        /* the first waiter belongs to this client */
    bool is_unsubscribed; /* HEARTBEAT: the server does not see this client's subscription */
    struct pawli_position position;
    const char *server_error;     /* the raw error text, or NULL; valid until done returns */
    const struct redisReply *raw; /* COMMAND: the reply, even an error; valid until done returns */
    struct pawli_notification handoff; /* to another waiter of this client, unless the token is 0 */
    struct pawl_lock_info *info;       /* the caller frees it */
};

/* What a cluster's redirects have done to a request. */
struct pawli_routing {
    bool asking;        /* send ASKING first */
    bool lock_key_only; /* RELEASE: leave the wait queue alone */
    unsigned hops;
    int64_t retry_until_ns; /* 0 before the first retry */
};

#define PAWLI_SUCCESSORS_MAX 8

/* The caller keeps it, and everything it points to, until done has run. */
struct pawli_request {
    /* Set by the caller. */
    enum pawli_op op;
    bool skip_recovery;          /* the lock has no queue and is never reclaimed */
    bool own_prefix_only;        /* INSPECT: do not look for the queues of longer prefixes */
    bool holders_only;           /* INSPECT: for PAWLI_QUERY_HOLDERS */
    const struct pawli_key *key; /* selects the node; NULL for COMMAND */
    const char *subscriber;      /* this client's name in wait queues, or NULL */
    int64_t deadline_ns;         /* the server grants nothing after this local time; 0: none */
    /* The hold ids of the waiters that may be handed the full lease, separated by spaces. A RELEASE
     * can name several, and a HEARTBEAT one. */
    char successor_ids[PAWLI_SUCCESSORS_MAX * (PAWLI_ID_LEN + 1)];
    struct pawli_hold_args hold;
    union {
        struct pawli_release_args release;
        struct {
            uint64_t ticket; /* queue position to resume; 0: join at the end */
            bool alone;      /* do not batch it: another lock may have aborted the last attempt */
        } acquire;
        struct {
            struct pawli_renew_item *items;
            size_t n;
        } renew;
        struct {
            struct pawli_heartbeat_item *items;
            size_t n;
        } heartbeat;
        struct {
            uint64_t token; /* 0: any */
            unsigned flags; /* PAWL_FORCE_* */
        } force;
        struct {
            int64_t age_ms; /* time since the grant */
        } reclaim;
        struct {
            uint64_t token_offset;
            unsigned flags; /* PAWL_INIT_* */
        } init;
        struct {
            unsigned action;        /* PAWLI_VOTE_* */
            const char *sibling_id; /* the hold id that replaces this one, or NULL */
        } vote;
        struct {
            bool uses_locks;
        } refresh;
        struct {
            const char *const *argv;
            size_t argc;
        } command;
    };
    /* Exactly once per submitted request, unless it was withdrawn; never from inside submit. The
     * request may be submitted again from here. */
    void (*done)(struct pawli_request *req);

    /* Set by pawli_redis_send(). */
    uint64_t min_token;
    const struct pawli_recovery *recovery; /* NULL: disabled */

    /* Set by the node before done. */
    int64_t sent_ns;   /* taken before the last attempt was written to a buffer */
    int64_t server_us; /* server time in the reply, or 0 */
    struct pawli_reply reply;

    /* Private to the node and the topology. */
    struct pawli_routing routing;
    struct pawli_pipeline_call call;
    unsigned resent;
    bool awaits_replicas;
    int64_t replication_offset; /* that the replicas must reach; INT64_MAX until it is known */
};

/* An ACL such as "~order:* ~pawl:*" denies the queues of other prefixes, and with them the whole
 * inspection. Returns whether to send the request again, now without those queues. */
static inline bool pawli_narrow_inspection(struct pawli_request *req)
{
    if (req->op != PAWLI_OP_INSPECT || req->reply.code != PAWL_ENOPERM || req->own_prefix_only)
        return false;
    req->own_prefix_only = true;
    return true;
}

/* Callbacks of a node. They run on the loop. */
struct pawli_node_events {
    /* The node became usable (0) or unusable (an error). */
    void (*state)(void *arg, int code, const char *detail);
    /* The server's clock stepped, so leases may end earlier than expected. */
    void (*clock_jump)(void *arg, int64_t by_ms);
    /* Another server process may have taken over. Its clock is ahead by clock_lead_ms, or 0. */
    void (*failover)(void *arg, int64_t clock_lead_ms);
    /* The subscriber connected or disconnected. */
    void (*subscriber)(void *arg, bool up);
    void (*notified)(void *arg, const struct pawli_notification *notification);
    void *arg;
};

#endif
