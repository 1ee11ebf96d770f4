/* Counts the sentinels' votes for a primary. sentinel_rules.h explains the four rules. */
#include "backend/redis/topology/sentinel_rules.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redis/node/preflight.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/instant.h"
#include "util/invariant.h"

/* A sentinel learns the primary's run id from INFO, which it sends at this interval. Neither a new
 * connection nor a failover makes it send one sooner. Source: sentinel.c of Redis 7. */
#define INFO_PERIOD_MS 10000
/* The tolerance for the age of a sentinel's connection to the primary. A sentinel takes up to a
 * second to reconnect, and CLIENT LIST rounds the age to whole seconds. */
#define CONNECTION_AGE_SLACK_MS 2000

enum subject { ADDRESS, PROCESS };

/* The sentinels that name the same primary as a given vote. */
struct tally {
    size_t n_voters;
    int64_t address_age_ms; /* for how long all of them have named the primary's address */
    int64_t process_age_ms; /* for how long all of them have named the primary's run id */
};

/* ---- Reading a vote ---- */

void pawli_vote_set_ages(struct pawli_vote *vote, int64_t role_reported_ms, int64_t info_refresh_ms)
{
    /* A sentinel resets role-reported-time, and forgets the run id, when it switches to another
     * address. So it has named the current address for at least that time. */
    vote->address_age_ms = MIN(MAX(role_reported_ms, 0), INT32_MAX);
    /* The sentinel has named this run id at least since it last read INFO from the primary. If that
     * was its first INFO after it switched to this address, or came before the switch, it cannot
     * have named any other run id at this address. */
    vote->process_age_ms = MIN(MAX(info_refresh_ms, 0), vote->address_age_ms);
    vote->is_first_run_id =
        info_refresh_ms >= 0 && role_reported_ms - info_refresh_ms < INFO_PERIOD_MS;
}

/* If the address differs from the one in SENTINEL MASTER, a failover is in progress and that
 * command has described the old primary. The run id and the ages from it are then discarded,
 * because they say nothing about the new address. */
void pawli_vote_set_address(struct pawli_vote *vote, const struct pawli_endpoint *primary)
{
    if (pawli_endpoint_equal(primary, &vote->primary))
        return;
    vote->primary = *primary;
    vote->run_id[0] = '\0';
    vote->address_age_ms = 0;
    vote->process_age_ms = 0;
}

static bool is_valid(const struct pawli_vote *vote, struct pawli_instant now)
{
    return vote->primary.port != 0 && pawli_between_ns(vote->sent, now) < PAWLI_VOTE_VALID_NS;
}

/* Returns true if @vote names the address and the epoch that the client currently uses. The same
 * address in a new epoch counts as a different primary, because another server may have been the
 * primary and granted locks in between. */
static bool is_followed(const struct pawli_election *election, const struct pawli_vote *vote)
{
    return vote->epoch == election->epoch &&
           pawli_endpoint_equal(&vote->primary, &election->primary);
}

/* Returns the run id for which @vote counts, or "" if there is none. A vote without a run id, as
 * just after a failover, counts for the promoted replica. */
static const char *named_process(const struct pawli_election *election,
                                 const struct pawli_vote *vote)
{
    return vote->run_id[0] == '\0' && is_followed(election, vote) ? election->promoted_run_id
                                                                  : vote->run_id;
}

/* Returns true if the votes without a run id, which sentinels give just after a failover, cannot
 * have counted for a process other than @run_id. That holds if @run_id is the promoted replica, or
 * if there has been no failover (epoch 0). */
static bool got_all_votes_without_run_id(const struct pawli_election *election, const char *run_id)
{
    return election->epoch == 0 || strcmp(run_id, election->promoted_run_id) == 0;
}

/* Returns for how long the sentinel that gave @vote is known to have supported no other server
 * process than it does now. */
static int64_t named_for_ms(const struct pawli_election *election, const struct pawli_vote *vote)
{
    return vote->is_first_run_id &&
                   got_all_votes_without_run_id(election, named_process(election, vote))
               ? vote->address_age_ms
               : vote->process_age_ms;
}

/* ---- Counting votes ---- */

size_t pawli_election_size(const struct pawli_election *election, struct pawli_instant now)
{
    size_t total = election->n_listed;

    for (size_t i = 0; i < election->n_voters; i++) {
        const struct pawli_voter *voter = &election->voters[i];

        /* Use the total that a sentinel has reported for as long as its last vote is valid, even if
         * its connection has just failed. Otherwise the total could shrink until that one vote is a
         * majority. */
        if ((voter->status == 0 || is_valid(&voter->vote, now)) &&
            voter->vote.n_sentinels > (int64_t)total)
            total = (size_t)voter->vote.n_sentinels;
    }
    return total;
}

size_t pawli_election_majority(const struct pawli_election *election, struct pawli_instant now)
{
    return pawli_election_size(election, now) / 2 + 1;
}

static bool agrees(const struct pawli_election *election, const struct pawli_vote *other,
                   const struct pawli_vote *vote, enum subject subject)
{
    const char *run_id = named_process(election, vote);

    if (other->epoch != vote->epoch || !pawli_endpoint_equal(&other->primary, &vote->primary))
        return false;
    return subject == ADDRESS ||
           (run_id[0] != '\0' && strcmp(named_process(election, other), run_id) == 0);
}

/* Counts the different sentinels that agree with @vote. Only polls that were sent at or after
 * @vote's poll count, so that all counted votes are valid for at least as long as @vote. */
static struct tally count_votes(const struct pawli_election *election,
                                const struct pawli_vote *vote, enum subject subject)
{
    struct tally tally = { 0, vote->address_age_ms, named_for_ms(election, vote) };
    const char *voters[PAWLI_SENTINELS_MAX];

    for (size_t i = 0; i < election->n_voters; i++) {
        const struct pawli_vote *other = &election->voters[i].vote;
        bool counts =
            other->sent.boot_ns >= vote->sent.boot_ns && agrees(election, other, vote, subject);

        for (size_t j = 0; counts && j < tally.n_voters; j++)
            counts = strcmp(voters[j], other->id) != 0;
        if (!counts)
            continue;
        voters[tally.n_voters++] = other->id;
        tally.address_age_ms = MIN(tally.address_age_ms, other->address_age_ms);
        tally.process_age_ms = MIN(tally.process_age_ms, named_for_ms(election, other));
    }
    return tally;
}

/* Returns the newest unexpired vote with which at least @quorum sentinels agree, or NULL. @subject
 * says whether they must agree only on the address and epoch, or also on the run id. */
static const struct pawli_vote *latest_vote(const struct pawli_election *election, size_t quorum,
                                            enum subject subject, struct pawli_instant now)
{
    const struct pawli_vote *latest = NULL;

    for (size_t i = 0; i < election->n_voters; i++) {
        const struct pawli_vote *vote = &election->voters[i].vote;

        if (is_valid(vote, now) && (latest == NULL || vote->sent.boot_ns > latest->sent.boot_ns) &&
            count_votes(election, vote, subject).n_voters >= quorum)
            latest = vote;
    }
    return latest;
}

const struct pawli_vote *pawli_election_find_address(const struct pawli_election *election,
                                                     size_t quorum, struct pawli_instant now)
{
    return latest_vote(election, quorum, ADDRESS, now);
}

/* Returns a vote for the run id that a majority of sentinels names, provided that it is for the
 * address and the epoch that the client uses. Otherwise returns NULL. */
static const struct pawli_vote *find_process(const struct pawli_election *election,
                                             struct pawli_instant now)
{
    const struct pawli_vote *vote =
        latest_vote(election, pawli_election_majority(election, now), PROCESS, now);

    return vote != NULL && is_followed(election, vote) ? vote : NULL;
}

size_t pawli_election_count_supporters(const struct pawli_election *election)
{
    struct pawli_vote followed = { .primary = election->primary, .epoch = election->epoch };

    return followed.primary.port != 0 ? count_votes(election, &followed, ADDRESS).n_voters : 0;
}

/* ---- For how long the current process has been the primary ---- */

/* Records that the sentinels have named no other server process in the last @age_ms. A longer time
 * that is already known is kept.
 * model: trust/age */
static void record_age(struct pawli_election *election, int64_t age_ms, struct pawli_instant now)
{
    election->named_since_ns =
        MIN(election->named_since_ns, now.boot_ns - age_ms * PAWLI_NS_PER_MS);
}

/* Returns the age of the newest sentinel connection in @clients, a reply to CLIENT LIST, or -1 if
 * there are fewer than @n_needed such connections. Only the newest counts, because an older one may
 * date from when the server was still a replica. */
static int64_t newest_connection_age_ms(const char *clients, size_t n_needed)
{
    int64_t youngest_s = INT32_MAX;
    size_t n_connections = 0;

    while ((clients = strstr(clients, " name=sentinel-")) != NULL &&
           (clients = strstr(clients, " age=")) != NULL) {
        int64_t age_s = strtoll(clients + strlen(" age="), NULL, 10);

        youngest_s = MIN(youngest_s, MAX(age_s, 0));
        n_connections++;
    }
    return n_connections >= n_needed ? youngest_s * 1000 : -1;
}

void pawli_election_apply_connection_ages(struct pawli_election *election, const char *clients,
                                          struct pawli_instant now)
{
    int64_t connected_ms =
        newest_connection_age_ms(clients, pawli_election_majority(election, now));

    if (connected_ms < 0)
        return; /* too few sentinel connections for a majority */
    /* address_age_ms is for how long the sentinels have named the primary's address. If they have
     * been connected to this process for all that time, they have named no other run id there. The
     * whole time then counts, unless the votes that had no run id yet, just after a failover, may
     * have counted for another process.
     *
     * Otherwise the sentinels may have kept naming another process until their first INFO on these
     * connections, so only the connections' age minus one INFO period counts. */
    if (connected_ms + CONNECTION_AGE_SLACK_MS >= election->address_age_ms &&
        got_all_votes_without_run_id(election, election->run_id))
        record_age(election, election->address_age_ms, now);
    else
        record_age(election, MAX(connected_ms - INFO_PERIOD_MS - CONNECTION_AGE_SLACK_MS, 0), now);
}

int64_t pawli_election_age_ms(const struct pawli_election *election, struct pawli_instant now)
{
    int64_t named_ms = (now.boot_ns - election->named_since_ns) / PAWLI_NS_PER_MS;

    return election->has_process ? MIN(election->address_age_ms, named_ms) : 0;
}

/* ---- Following the primary ---- */

bool pawli_election_follow_address(struct pawli_election *election, const struct pawli_vote *vote)
{
    PAWL_ASSERT(vote->primary.port != 0);
    if (is_followed(election, vote))
        return false;
    election->primary = vote->primary;
    election->epoch = vote->epoch;
    election->promoted_run_id[0] = '\0';
    election->has_process = false;
    return true;
}

/* A failover promotes exactly one replica, which must be told from other processes that take over
 * its address later. A newly started process has never been a replica, even if it has loaded the
 * same data. A former primary has written the recovery marker in an earlier epoch. Both are
 * rejected.
 * model: trust/successor */
bool pawli_election_offer_promoted_replica(struct pawli_election *election,
                                           const struct pawli_preflight *server,
                                           struct pawli_instant now)
{
    const struct pawli_vote *vote;

    if (election->epoch == 0 || !server->was_promoted ||
        (server->wrote_marker && server->marker_epoch != election->epoch))
        return false;
    /* Reject @server if a majority has already named another process in this epoch. SENTINEL RESET
     * also leads to votes without a run id, and these must not bring back a promoted replica that
     * has since been replaced. */
    if (election->has_process && strcmp(election->run_id, server->run_id) != 0)
        return false;
    memcpy(election->promoted_run_id, server->run_id, sizeof election->promoted_run_id);
    vote = find_process(election, now);
    return vote != NULL && strcmp(named_process(election, vote), server->run_id) == 0;
}

/* Returns true if the primary has no earlier confirmation by a majority, or if that has expired. In
 * such a gap, the sentinels may have named another process without this client noticing. */
static bool follows_a_gap(const struct pawli_election *election, struct pawli_instant now)
{
    return !election->has_process ||
           pawli_between_ns(election->confirmed, now) >= PAWLI_VOTE_VALID_NS;
}

/* The time for which the process has been the primary starts again at 0 if its run id has changed,
 * or if the last confirmation had expired. model: failover/poll, trust/poll */
enum pawli_named_process pawli_election_follow_process(struct pawli_election *election,
                                                       struct pawli_instant now)
{
    const struct pawli_vote *vote = find_process(election, now);
    struct tally tally;
    bool is_new;

    if (vote == NULL)
        return PAWLI_NO_PROCESS;
    tally = count_votes(election, vote, PROCESS);
    is_new = strcmp(election->run_id, named_process(election, vote)) != 0;
    if (is_new || follows_a_gap(election, now))
        election->named_since_ns = now.boot_ns;
    record_age(election, tally.process_age_ms, now);
    election->address_age_ms = tally.address_age_ms;

    memcpy(election->run_id, named_process(election, vote), sizeof election->run_id);
    election->has_process = true;
    election->confirmed = vote->sent;
    /* If a majority names a process other than the promoted replica, that replica has been
     * replaced. Votes without a run id must then no longer count for it. */
    if (strcmp(election->run_id, election->promoted_run_id) != 0)
        election->promoted_run_id[0] = '\0';
    return is_new ? PAWLI_NEW_PROCESS : PAWLI_SAME_PROCESS;
}
