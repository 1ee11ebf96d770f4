/* What a lock store must offer to the engine: one table of functions, requests in, answers out.
 * Says nothing of Redis; the engine knows nothing else. */
#ifndef PAWLI_BACKEND_REDIS_REQUEST_H
#define PAWLI_BACKEND_REDIS_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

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
    struct pawli_list link;
    uint64_t frame_end; /* stream offset after its last byte */
    int64_t deadline_ns;
    int stage;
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

struct pawli_node_ops {
    const char *const *schemes; /* URL schemes it serves, NULL-terminated */

    /* Implements pawl_url_redact(). Leaves @buf unchanged on failure. */
    int (*redact_url)(const char *url, char *buf, size_t size);

    /* Parse the URL and make a node; does not touch the network. @opts has been checked and
     * stays valid as long as the node. @detail names value and rule on failure: PAWL_EURL,
     * PAWL_EINVAL, PAWL_ESECRET, PAWL_ENOMEM. */
    int (*open)(const char *url, const struct pawl_client_options *opts, struct pawli_loop *loop,
                const struct pawli_node_events *events, char *detail, size_t detail_len,
                struct pawli_node **ret_node);

    /* Begin to connect; from then on the node reconnects by itself. On the loop. */
    void (*start)(struct pawli_node *node);

    /* Send @req, or keep it while a connection attempt is under way (at most connect_timeout_ms),
     * or answer with the reason why the store cannot be used. On the loop. Several submits of one
     * turn go out in one write. */
    void (*submit)(struct pawli_node *node, struct pawli_request *req);

    /* Write out what was submitted in this turn of the loop. */
    void (*flush)(struct pawli_node *node);

    /* Sleep for the answer to what was written out, and use it: a shorter way than through the loop
     * for who waits for this one answer and knows of nothing else to do. Returns after some
     * milliseconds at the latest, with or without an answer. */
    void (*await)(struct pawli_node *node);

    /* Forget a request that was not sent yet: true, and done will not be called. False: it is on
     * its way and will be answered. */
    bool (*withdraw)(struct pawli_node *node, struct pawli_request *req);

    /* Where the store tells the waiters of this client of their grants; the same as long as the
     * node lives. NULL while it cannot: the first call begins to set it up, and the subscriber
     * event says when it is ready. Begins with '~' where the store cannot tell anybody: then
     * waiters ask. */
    const char *(*subscriber)(struct pawli_node *node);

    /* Waiters for @key begin, or cease, to stand in the queue: listen to what other kinds of
     * clients say of it, told by the freed event. Begins anew with each subscriber event. */
    void (*listen)(struct pawli_node *node, const struct pawli_key *key, bool on);

    /* What the store's clock shows at @at_ns on BOOTTIME, in us, rather more than less; 0: not
     * known yet. */
    int64_t (*server_us)(const struct pawli_node *node, int64_t at_ns);

    /* Does the store take only locks of one slot in a RENEW, as a node of a cluster does? */
    bool (*one_slot)(const struct pawli_node *node);

    /* 0 if usable, PAWL_BUSY while the first attempt is under way, else why not; @detail as with
     * pawl_error_detail(). */
    int (*status)(const struct pawli_node *node, char *detail, size_t detail_len);

    /* What is wrong with the connection, for people; "" if nothing. */
    const char *(*detail)(const struct pawli_node *node);

    void (*stats)(const struct pawli_node *node, struct pawli_node_stats *ret_stats);

    /* Close the connections at once; outstanding requests are answered ECLOSED (never sent) or
     * EINDETERMINATE. Then free. On the loop. */
    void (*close)(struct pawli_node *node);
};

extern const struct pawli_node_ops pawli_backend_redis;

#endif
