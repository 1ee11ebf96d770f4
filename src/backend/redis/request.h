/* What a lock store must offer to the engine: one table of functions, requests in, answers out.
 * Says nothing of Redis; the engine knows nothing else. */
#ifndef PAWLI_BACKEND_REDIS_REQUEST_H
#define PAWLI_BACKEND_REDIS_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/redis/conn/pipeline.h"
#include "backend/redis/lock/keys.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/random.h"

enum pawli_op {
    PAWLI_OP_ACQUIRE, /* key owner hold_id lease_ms max_lifetime_ms floor who; to queue: subscriber
                         entry ticket; flags (PAWLI_BARGE) */
    PAWLI_OP_RENEW,   /* renewals n_renewals */
    PAWLI_OP_HEARTBEAT, /* key floor subscriber checks n_checks: waiters of this client in the queue
                         */
    PAWLI_OP_RELEASE,   /* key owner hold_id tombstone floor subscriber */
    PAWLI_OP_CANCEL,    /* as RELEASE, for a wait that ended, with its entry if it was queued */
    PAWLI_OP_EXTEND,    /* key owner hold_id token lease_ms */
    PAWLI_OP_COMMAND,   /* argc argv argv_len: a plain Redis command */
    PAWLI_OP_INSPECT,   /* key */
    PAWLI_OP_FORCE,     /* key token (0: any) flags (PAWL_FORCE_...) */
    PAWLI_OP_CLAIM,     /* key (a claim key) owner token */
    PAWLI_OP_SET_IF     /* key (a claim key), owner token value value_len */
};

/* One lock of a RENEW batch. */
struct pawli_renew_item {
    const struct pawli_key *key;
    const char *owner;
    uint64_t token;
    int64_t lease_ms;
    void *arg; /* the engine's */
    /* answer: code 0 (renewed, ttl_ms), PAWL_LOST_TAKEN, PAWL_LOST_REVOKED */
    int code;
    int64_t ttl_ms;
};

/* One waiter of a CHECK. */
struct pawli_check {
    char hold_id[PAWLI_ID_LEN + 1];
    const char *owner;
    const char *entry;
    size_t entry_len;
    int64_t lease_ms;
    void *arg; /* the engine's */
    /* answer: PAWLI_QUEUED, 0 (granted, now with the whole lease: token), FREE (neither) */
    int code;
    uint64_t token;
};

/* The flag of an ACQUIRE that may take a lock found free before those who wait for it. */
#define PAWLI_BARGE 1u

/* Codes in answers. ACQUIRE: 0 (token, count, ttl_ms, end_ms), BUSY (ttl_ms, and the ticket for
 * when it queues later), PAWLI_QUEUED (ttl_ms, ticket), EQUEUEFULL, EDEADLINE, EWRONGTYPE,
 * NOT_OWNER (a tombstone refused it), failures. CHECK: 0 (ttl_ms of the lock, -2: free; head: the
 * next turn is ours). RELEASE, CANCEL: 0 (free), STILL_HELD (count), NOT_OWNER, failures. EXTEND: 0
 * (ttl_ms), NOT_OWNER, LOST_REVOKED. INSPECT: 0 (info), FREE.
 * FORCE: 0, FREE, NOT_OWNER. CLAIM, SET_IF: 0, STALE. */
struct pawli_reply {
    int code;
    const char *detail; /* what stood behind a failure, for people, until done returns; or NULL */
    int64_t ttl_ms;
    int64_t end_ms; /* to the latest end of a lock that was granted before; 0: not told */
    uint64_t token;
    int count;
    uint64_t ticket;
    bool head;
    const char *server_error;     /* the raw error text, or NULL; valid until done returns */
    const struct redisReply *raw; /* COMMAND: the reply, even an error; valid until done returns */
    /* The lock passed on to another waiter of this client: its hold id, "" if not, and token. */
    char granted_id[PAWLI_ID_LEN + 1];
    uint64_t granted_token;
    struct pawl_lock_info *info; /* one allocation, texts included; given */
};

/* Owned by the engine, which keeps it and all that it points to until @done has run. */
struct pawli_request {
    /* filled in by the engine */
    enum pawli_op op;
    unsigned flags;
    bool tombstone;
    const struct pawli_key *key;
    const char *owner;   /* text */
    const char *hold_id; /* 32 hex digits; a secret */
    const char *who;     /* "host pid start boot" for operators */
    int64_t lease_ms;
    int64_t max_lifetime_ms; /* maximum hold from the grant; 0: none */
    uint64_t token;
    uint64_t floor;
    const char *old_hold_id; /* EXTEND: an exported hold id that hold_id replaces, or NULL */
    int mode;                /* enum pawl_mode */
    int limit;               /* of a semaphore; otherwise 0 */
    const void *value;
    size_t value_len;
    const char *subscriber; /* NULL: none */
    const char *entry;      /* what stands in the queue; NULL: nothing does */
    size_t entry_len;
    uint64_t ticket; /* a place to be taken again; 0: a new one */
    struct pawli_renew_item *renewals;
    size_t n_renewals;
    struct pawli_check *checks;
    size_t n_checks;
    size_t argc;
    const char *const *argv;
    const size_t *argv_len; /* NULL: the arguments are C strings */
    /* Exactly once per submitted request, unless it was withdrawn; never from inside submit. The
     * request may be submitted again from here. */
    void (*done)(struct pawli_request *req);

    /* filled in by the backend before done */
    int64_t sent_ns;   /* of the last attempt, before its bytes entered any buffer of ours */
    int64_t server_us; /* server time in the answer; 0: none */
    struct pawli_reply answer;

    /* the backend's own */
    struct pawli_pipeline_call call;
    unsigned resent;
};

struct pawli_node;

/* What a node tells the engine; all on the loop. */
struct pawli_node_events {
    /* The store became usable (code 0), or stopped being so (why). @detail is for people. */
    void (*state)(void *arg, int code, const char *detail);
    /* Server time against BOOTTIME moved by more than the margin allows: hold nothing for sure. */
    void (*clock_jump)(void *arg, int64_t by_ms);
    /* Messages can be received now, or not any more. */
    void (*subscriber)(void *arg, bool up);
    /* The lock was handed to the waiter with this hold id. */
    void (*granted)(void *arg, const char *hold_id, uint64_t token);
    /* The lock of this name in the store may be free: a waiter should ask at once. */
    void (*freed)(void *arg, const char *name, size_t name_len);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *arg;
};

/* Counters that the node keeps; read on the loop. */
struct pawli_node_stats {
    uint64_t connects;
    uint64_t commands;
};

#endif
