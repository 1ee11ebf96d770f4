/* Decides from the sentinels' votes which server a client may use, and for how long no other server
 * has been in use. These functions do no I/O and read no clock. sentinel.c polls the sentinels and
 * acts on the results. tests/unit/test_sentinel_rules.c has the tables of cases.
 *
 * The epoch is Sentinel's configuration epoch, which each failover raises. A recovery is the time
 * in which a new primary grants no locks: see docs/protocol.md.
 *
 * 1. Majority. An old primary can stay writable long after a failover, and a sentinel can be stale.
 *    So the client trusts a primary only for PAWLI_VOTE_VALID_NS after a majority has named it. Any
 *    two majorities share a sentinel, so all clients leave the old primary within that time after
 *    the first one has used the new primary.
 * 2. Process. The client connects to the address that a majority names. But an address can pass to
 *    a new process without a failover, while the old process keeps serving its connections. So the
 *    client trusts only the process whose run id a majority names.
 * 3. Successor. After a failover, a sentinel knows no run id for up to 10 s. Such an early vote
 *    counts for the successor: the one process that the failover has promoted.
 * 4. Age. Time since the last possible grant on another server counts toward a recovery. A process
 *    may have run for long before it took over the address, so neither its uptime nor the age of
 *    the address proves that time. Only the time in which no other process was named does. */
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
/* How long a vote counts after its poll was sent. */
#define PAWLI_VOTE_VALID_NS (PAWLI_FAILOVER_MARGIN_MS * PAWLI_NS_PER_MS)

/* A sentinel's reply to one poll. */
struct pawli_vote {
    char id[PAWLI_RUN_ID_SIZE];    /* of the sentinel, which may have several addresses */
    struct pawli_endpoint primary; /* the port is 0 if there has been no reply */
    int64_t epoch;
    char run_id[PAWLI_RUN_ID_SIZE]; /* of the primary; "" if the sentinel does not know it */
    int64_t address_age_ms;         /* it has named this address for at least so long */
    int64_t process_age_ms;         /* it has named this run id for at least so long */
    bool is_first_run_id;           /* it has named no other run id at this address */
    struct pawli_instant sent;
    int64_t n_sentinels;
    int64_t down_after_ms;
};

/* One address of a sentinel. */
struct pawli_voter {
    int status; /* 0 if the last poll succeeded, PAWLI_CONNECTING at first, else an error */
    struct pawli_vote vote; /* the latest */
};

struct pawli_election {
    /* Kept up to date by the caller. */
    struct pawli_voter voters[PAWLI_SENTINELS_MAX];
    size_t n_voters;
    size_t n_listed; /* the voters from the URL come first, and the discovered ones follow */

    /* What the client follows. Zero at first, and changed only by the functions below. */
    struct pawli_endpoint primary;
    int64_t epoch;
    char promoted_run_id[PAWLI_RUN_ID_SIZE]; /* in this epoch; "" if it has not been found */
    char run_id[PAWLI_RUN_ID_SIZE];          /* that a majority has named last */
    bool has_process;                        /* that was at this address and in this epoch */
    struct pawli_instant confirmed;          /* when the first poll of that majority was sent */
    int64_t address_age_ms;                  /* according to that majority */
    int64_t named_since_ns;                  /* no majority has named another process since then */
};

/* ---- Reading a vote ---- */

/* Sets the ages from the fields role-reported-time and info-refresh of SENTINEL MASTER. A missing
 * field is -1. */
void pawli_vote_set_ages(struct pawli_vote *vote, int64_t role_reported_ms,
                         int64_t info_refresh_ms);
/* Applies the reply to GET-MASTER-ADDR-BY-NAME, which comes after that to SENTINEL MASTER. */
void pawli_vote_set_address(struct pawli_vote *vote, const struct pawli_endpoint *primary);

/* ---- Counting votes ---- */

/* Returns the number of sentinels that exist, according to the URL and to the sentinels. */
size_t pawli_election_size(const struct pawli_election *election, struct pawli_instant now);
size_t pawli_election_majority(const struct pawli_election *election, struct pawli_instant now);
/* Returns the latest valid vote with whose address and epoch @quorum sentinels agree, or NULL. */
const struct pawli_vote *pawli_election_find_address(const struct pawli_election *election,
                                                     size_t quorum, struct pawli_instant now);
/* Counts the sentinels whose latest vote, however old, is for the address that is followed. */
size_t pawli_election_count_supporters(const struct pawli_election *election);

/* ---- Following the primary ---- */

/* Follows the address and the epoch of @vote. Returns whether either has changed. */
bool pawli_election_follow_address(struct pawli_election *election, const struct pawli_vote *vote);
/* Lets early votes count for @server, which the client has reached at the address that it follows,
 * if that is the successor. Returns whether a majority then names @server. */
bool pawli_election_offer_promoted_replica(struct pawli_election *election,
                                           const struct pawli_preflight *server,
                                           struct pawli_instant now);

enum pawli_named_process { PAWLI_NO_PROCESS, PAWLI_SAME_PROCESS, PAWLI_NEW_PROCESS };

/* Follows the process that a majority names at the address that is followed. If there is one, the
 * client may use run_id for PAWLI_VOTE_VALID_NS after the instant in `confirmed`. */
enum pawli_named_process pawli_election_follow_process(struct pawli_election *election,
                                                       struct pawli_instant now);

/* ---- The age of the process that is followed ---- */

/* Raises the age by what the sentinels' connections prove. @clients is the reply of that process to
 * CLIENT LIST. */
void pawli_election_apply_links(struct pawli_election *election, const char *clients,
                                struct pawli_instant now);
/* Returns for how long no majority has named another process. */
int64_t pawli_election_age_ms(const struct pawli_election *election, struct pawli_instant now);

#endif
