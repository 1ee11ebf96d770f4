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

/* Once a majority has replied, the other nodes get this long, in case their replies matter. */
#define PAWLI_STRAGGLER_NS (100 * PAWLI_NS_PER_MS)

/* One independent server, reached through a standalone Redis store. */
struct pawli_voter {
    struct pawli_quorum *quorum;
    struct pawli_store_env env;
    struct pawli_redis_store *store;
    const char *rejected; /* why the server must not be in the URL, or NULL */
    bool failing;         /* its last reply to an acquire was an error */
    int64_t lag_ns;       /* these two: see pawli_voter_record_vote() */
    int64_t voted_ns;
    size_t n_ballot_requests; /* writes and releases in flight */
    bool probing;
    struct pawli_request probe;
};

struct pawli_quorum {
    struct pawli_store base;
    const struct pawli_store_env *env;
    struct pawli_loop *loop;
    size_t n_voters;
    size_t majority; /* of the configured nodes, reachable or not */
    struct pawli_voter voters[PAWLI_QUORUM_MAX];

    int status; /* as the backend's status function returns it */
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_timer startup_timer;
    size_t n_unreported_releases; /* releases that have no result yet */
    bool closing;
    struct pawli_key *probe_key;

    uint64_t last_token;         /* the highest that this client has proposed or seen */
    struct pawli_list acquiring; /* holds */
    struct pawli_list ballots;
    struct pawli_map granted;   /* ballots, by token */
    struct pawli_map releasing; /* ballots whose release has no result yet, by name and owner */
};

/* Replies agree if they have the same code and value. */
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

/* Records that a node has replied to an acquire that was sent at sent_ns. majority_ns is when a
 * majority had replied to it, or 0 if that has not happened yet. */
void pawli_voter_record_vote(struct pawli_voter *voter, int64_t sent_ns, int64_t majority_ns);
/* Whether the node keeps replying later than a majority does, or has stopped replying. */
bool pawli_voter_lags(const struct pawli_voter *voter);

/* Counts a node's reply, at most once per node. Returns true if a majority has now given this
 * reply. Errors, and all replies of a rejected node, never form a majority. */
bool pawli_tally_add(struct pawli_tally *tally, const struct pawli_voter *voter, int code,
                     uint64_t value, const char *detail);
/* Returns the number of replies with this code. */
size_t pawli_tally_count(const struct pawli_tally *tally, int code);
/* Returns the most frequent reply with this code, which has no votes if there was none. */
struct pawli_outcome pawli_tally_most_common(const struct pawli_tally *tally, int code);

/* True if the other nodes are too few for a majority. */
static inline bool pawli_quorum_blocked_by(const struct pawli_quorum *quorum, size_t n_nodes)
{
    return quorum->n_voters - n_nodes < quorum->majority;
}

/* Returns a new token: the median of the nodes' clocks in microseconds, or the last token if that
 * is higher, plus increment. Returns 0 until a majority of the clocks is known. */
uint64_t pawli_quorum_next_token(struct pawli_quorum *quorum, uint64_t increment);

/* Returns the name of a lock's gate (see hold.c), or NULL if there is no memory. */
struct pawli_name *pawli_gate_name(const struct pawli_name *lock_name);

/* hold.c: see struct pawli_backend. */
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

/* admin.c: see struct pawli_backend. */
int pawli_redlock_query(struct pawli_store *store, struct pawli_query *query);
int pawli_redlock_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redlock_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redlock_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

#endif
