/* Decides from the sentinels' votes which server a client may use, and for how long no other server
 * has been in use. These functions do no I/O and read no clock. sentinel.c polls the sentinels and
 * acts on the results. tests/unit/test_sentinel_rules.c has tables of example cases.
 *
 * A vote is a sentinel's reply to one poll, in which it names a primary. The client "follows" the
 * primary that it currently uses. The epoch is Sentinel's configuration epoch, which each failover
 * raises. A recovery is the time in which a new primary grants no locks: see docs/protocol.md.
 *
 * 1. Majority. An old primary can stay writable long after a failover, and a sentinel can be out of
 *    date. So the client trusts a primary only for PAWLI_VOTE_VALID_NS after a majority has named
 *    it. Any two majorities share a sentinel, so all clients leave the old primary within that time
 *    after the first client has used the new one.
 * 2. Process. The client connects to the address that a majority names. But an address can pass to
 *    a new process without a failover, while the old process keeps serving its connections. So the
 *    client trusts only the process whose run id a majority names.
 * 3. Promoted replica. After a failover, a sentinel knows no run id for up to 10 s. Such an "early
 *    vote" without a run id counts for one process only: the replica that the failover has
 *    promoted.
 * 4. Age. The time since another server could last grant a lock counts toward a recovery. A process
 *    may have run for a long time before it took over the address, so neither its uptime nor the
 *    age of the address proves that time. The only proof is the time in which the sentinels have
 *    named no other process. */
#ifndef PAWLI_REDIS_TOPOLOGY_SENTINEL_RULES_H
#define PAWLI_REDIS_TOPOLOGY_SENTINEL_RULES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/format.h"
#include "backend/url.h"
#include "net/endpoint.h"
#include "platform/platform.h"
#include "util/instant.h"

#define PAWLI_SENTINELS_MAX (PAWLI_URL_ENDPOINTS_MAX + 16)
/* For how long a sentinel's reply confirms the primary, counted from when the poll was sent. */
#define PAWLI_VOTE_VALID_NS (PAWLI_FAILOVER_MARGIN_MS * PAWLI_NS_PER_MS)

/* One sentinel's view of the primary, from its reply to one poll. */
struct pawli_vote {
    /* The sentinel's id, so that it counts once even with two addresses. */
    char id[PAWLI_RUN_ID_SIZE];
    struct pawli_endpoint primary; /* the primary's address; the port is 0 before the first reply */
    int64_t epoch;
    char run_id[PAWLI_RUN_ID_SIZE]; /* the primary's run id; "" if the sentinel does not know it */
    int64_t address_age_ms;         /* the sentinel has named this address for at least this long */
    int64_t process_age_ms;         /* the sentinel has named this run id for at least this long */
    bool is_first_run_id; /* the sentinel has named no other run id since it chose this address */
    struct pawli_instant sent;
    /* How many sentinels this one knows, including itself and dead ones. */
    int64_t n_sentinels;
    int64_t down_after_ms;
};

/* A sentinel, as reached at one address. A sentinel with two addresses has two voters, but its vote
 * counts only once. */
struct pawli_voter {
    int status; /* 0 if the last poll succeeded, PAWLI_CONNECTING at first, else an error */
    struct pawli_vote vote; /* the sentinel's most recent reply */
};

struct pawli_election {
    /* The known sentinels and their latest votes. The caller keeps them up to date. */
    struct pawli_voter voters[PAWLI_SENTINELS_MAX];
    size_t n_voters;
    /* Number of sentinels in the URL; they precede the discovered ones in voters. */
    size_t n_listed;

    /* The primary that the client currently uses. These members start as zero, and only the
     * functions below change them. */
    struct pawli_endpoint primary;
    int64_t epoch;
    /* The run id of the replica that was promoted in this epoch, or "" if the client has not found
     * it. Votes without a run id count for this process. */
    char promoted_run_id[PAWLI_RUN_ID_SIZE];
    char run_id[PAWLI_RUN_ID_SIZE]; /* the run id that a majority of sentinels has named last */
    /* True once a majority of sentinels has agreed on which server process (run_id) is the primary.
     * A new address or epoch clears it, because run_id and `confirmed` then describe the previous
     * primary. */
    bool has_process;
    /* The send time of the oldest poll in the last majority that named run_id. The client trusts
     * the primary for PAWLI_VOTE_VALID_NS after this time. */
    struct pawli_instant confirmed;
    /* For how long every sentinel of the last majority had named the primary's address. No more
     * than this time can count toward the server's recovery period. */
    int64_t address_age_ms;
    int64_t named_since_ns; /* since this time, no majority has named a process other than run_id */
};

/* ---- Reading a vote ---- */

/* Sets for how long the sentinel has named the address and the run id in @vote. The arguments are
 * the fields role-reported-time and info-refresh of SENTINEL MASTER, or -1 if a field is
 * missing. */
void pawli_vote_set_ages(struct pawli_vote *vote, int64_t role_reported_ms,
                         int64_t info_refresh_ms);
/* Sets the primary's address in @vote from the reply to GET-MASTER-ADDR-BY-NAME. Call it after the
 * reply to SENTINEL MASTER has been stored in @vote. */
void pawli_vote_set_address(struct pawli_vote *vote, const struct pawli_endpoint *primary);

/* ---- Counting votes ---- */

/* Returns the total number of sentinels, from which the majority is computed. It is the number in
 * the URL, or the highest number that a sentinel reports if that is larger. */
size_t pawli_election_size(const struct pawli_election *election, struct pawli_instant now);
size_t pawli_election_majority(const struct pawli_election *election, struct pawli_instant now);
/* Returns the newest unexpired vote for an address and epoch on which at least @quorum sentinels
 * agree, or NULL if there is none. */
const struct pawli_vote *pawli_election_find_address(const struct pawli_election *election,
                                                     size_t quorum, struct pawli_instant now);
/* Counts the sentinels whose latest vote, even if it has expired, names the address and the epoch
 * that the client currently uses. */
size_t pawli_election_count_supporters(const struct pawli_election *election);

/* ---- Following the primary ---- */

/* Makes the address and the epoch in @vote the ones that the client uses. Returns true if either
 * has changed. */
bool pawli_election_follow_address(struct pawli_election *election, const struct pawli_vote *vote);
/* Checks whether @server, which the client has reached at the primary's address, is the replica
 * that the last failover promoted. If so, the votes of sentinels that know no run id yet count for
 * it. Returns true if that is the case and a majority then names @server. */
bool pawli_election_offer_promoted_replica(struct pawli_election *election,
                                           const struct pawli_preflight *server,
                                           struct pawli_instant now);

enum pawli_named_process { PAWLI_NO_PROCESS, PAWLI_SAME_PROCESS, PAWLI_NEW_PROCESS };

/* Looks for a run id that a majority of sentinels names at the current primary's address, and
 * returns whether there is none, the same as before, or a new one. If there is one, the client may
 * use the process election->run_id for PAWLI_VOTE_VALID_NS after election->confirmed. */
enum pawli_named_process pawli_election_follow_process(struct pawli_election *election,
                                                       struct pawli_instant now);

/* ---- For how long the current process has been the primary ---- */

/* Uses the age of the sentinels' connections to prove that the current process has been the primary
 * for longer than their votes show. This can raise pawli_election_age_ms(). @clients is the
 * primary's reply to CLIENT LIST. */
void pawli_election_apply_connection_ages(struct pawli_election *election, const char *clients,
                                          struct pawli_instant now);
/* Returns for how long no majority of sentinels has named a primary other than the current process.
 * This time counts toward the server's recovery period. */
int64_t pawli_election_age_ms(const struct pawli_election *election, struct pawli_instant now);

#endif
