/* What the files of the Redlock backend share: the nodes, and how their replies are counted. */
#ifndef PAWLI_REDLOCK_QUORUM_H
#define PAWLI_REDLOCK_QUORUM_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define PAWLI_QUORUM_MAX PAWLI_URL_ENDPOINTS_MAX

/* Once a majority has replied, how long to wait for the remaining nodes if their replies could
 * still change the result. An acquire starts with a quarter of this time, and waits longer after
 * each attempt in which that was not enough. */
#define PAWLI_STRAGGLER_NS (100 * PAWLI_NS_PER_MS)

/* One independent server, reached through a standalone Redis store. */
struct pawli_voter {
    struct pawli_quorum *quorum;
    struct pawli_store_env env;
    struct pawli_redis_store *store;
    /* Why this server's votes do not count, for example because it is the same server as another
     * node. NULL if they count. */
    const char *rejected;
    bool failing; /* the last acquire, restore or probe on this node failed */
    /* The accumulated time by which this node's replies came later than the majority's. Each
     * punctual reply reduces it. */
    int64_t lag_ns;
    /* When this node last replied to an acquire. */
    int64_t voted_ns;
    size_t n_ballot_requests; /* writes and releases in flight */
    bool probing;             /* `probe` is in flight: see send_recovery_probe() */
    struct pawli_request probe;
};

struct pawli_quorum {
    struct pawli_store base;
    const struct pawli_store_env *env;
    struct pawli_loop *loop;
    size_t n_voters;
    size_t majority; /* more than half of all nodes, reachable or not */
    struct pawli_voter voters[PAWLI_QUORUM_MAX];

    int status; /* 0 if usable, PAWLI_CONNECTING, or an error */
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_timer startup_timer;
    size_t n_unreported_releases; /* releases that have no result yet */
    bool closing;
    struct pawli_key *probe_key;

    uint64_t last_token;         /* the highest token that this client has proposed or seen */
    struct pawli_list acquiring; /* the holds whose acquire is in progress */
    struct pawli_list ballots;
    struct pawli_map granted;   /* the ballots that hold a lock, by token */
    struct pawli_map releasing; /* ballots whose release has no result yet, by name and owner */
};

/* One distinct reply, and the number of nodes that gave it. Two replies are the same if their code
 * and their value, such as a token, are equal. */
struct pawli_outcome {
    int code;
    uint64_t value;
    size_t votes;
};

/* The replies to one request that was sent to all nodes. Starts as zero. */
struct pawli_tally {
    size_t n_replies; /* including errors */
    size_t n_errors;
    size_t n_outcomes;
    struct pawli_outcome outcomes[PAWLI_QUORUM_MAX];
    int error;                       /* what to report if there is no majority; 0 without errors */
    char detail[PAWLI_REDIS_DETAIL]; /* explains error */
};

static inline struct pawli_quorum *pawli_quorum_of(const struct pawli_store *store)
{
    return (struct pawli_quorum *)store;
}

static inline struct pawli_node *pawli_voter_node(const struct pawli_voter *voter)
{
    return voter->store->topology->ops->primary(voter->store->topology, 0);
}

/* Updates a node's lag after it has replied to an acquire that was sent at @sent_ns. @majority_ns
 * is when a majority had replied to that acquire, or 0 if that has not happened yet. */
void pawli_voter_record_vote(struct pawli_voter *voter, int64_t sent_ns, int64_t majority_ns);
/* Whether the node keeps replying later than a majority does, or has stopped replying. */
bool pawli_voter_lags(const struct pawli_voter *voter);

/* Returns the value under which a tally counts a holder: a hash of @token and @owner, or just the
 * token if @owner is NULL. Competitors that have seen the same highest token propose the same next
 * one. Counted by token alone, their shares of a split vote would look like one holder with a
 * majority, and all of them would give up a lock that nobody holds. */
uint64_t pawli_tally_holder(uint64_t token, const char *owner);
/* Adds a node's reply to the tally. Call it at most once per node. Returns true if this reply
 * completes a majority of equal replies. Errors never form a majority, and any reply of a node with
 * voter->rejected counts as an error. */
bool pawli_tally_add(struct pawli_tally *tally, const struct pawli_voter *voter, int code,
                     uint64_t value, const char *detail);
/* Returns the number of replies with this code. */
size_t pawli_tally_count(const struct pawli_tally *tally, int code);
/* Returns the most frequent reply with this code. Its `votes` is 0 if no node sent the code. */
struct pawli_outcome pawli_tally_most_common(const struct pawli_tally *tally, int code);

/* Returns whether a majority is impossible without @n_nodes of the nodes. */
static inline bool pawli_quorum_blocked_by(const struct pawli_quorum *quorum, size_t n_nodes)
{
    return quorum->n_voters - n_nodes < quorum->majority;
}

/* Returns a new token: the median of the nodes' clocks in microseconds, or the last token if that
 * is higher, plus increment. Returns 0 until a majority of the clocks is known. */
uint64_t pawli_quorum_next_token(struct pawli_quorum *quorum, uint64_t increment);

/* Returns the name of a lock's gate: the helper lock on one node for which its waiters queue (see
 * hold.c). Returns NULL if out of memory. */
struct pawli_name *pawli_gate_name(const struct pawli_name *lock_name);

/* ---- hold.c. Functions without a comment implement struct pawli_backend. ---- */
extern const size_t pawli_redlock_hold_size;
int pawli_redlock_acquire(struct pawli_store *store, struct pawli_hold *base);
void pawli_redlock_cancel(struct pawli_store *store, struct pawli_hold *base, int result);
void pawli_redlock_detach(struct pawli_store *store, struct pawli_hold *base);
void pawli_redlock_release(struct pawli_store *store, struct pawli_hold *base, int lost,
                           int64_t expiry_ns);
int pawli_redlock_release_detached(struct pawli_store *store, struct pawli_hold *base);
int pawli_redlock_renew(struct pawli_store *store, struct pawli_renewal *renewal);
int pawli_redlock_extend(struct pawli_store *store, struct pawli_renewal *renewal);
/* Retries the acquires that are between attempts, after the store's status has changed. */
void pawli_redlock_acquires_resume(struct pawli_quorum *quorum);
/* Fails all acquires. Call it before closing the nodes. */
void pawli_redlock_acquires_close(struct pawli_quorum *quorum);

/* ---- admin.c. These functions implement struct pawli_backend. ---- */
int pawli_redlock_query(struct pawli_store *store, struct pawli_query *query);
int pawli_redlock_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redlock_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redlock_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
