/* See sentinel_rules.h for the four rules. */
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
/* A sentinel reconnects within a second, and CLIENT LIST rounds the age of a connection. */
#define LINK_SLACK_MS 2000

enum subject { ADDRESS, PROCESS };

/* The sentinels that agree with a vote. The ages are the lowest of theirs. */
struct tally {
    size_t n_voters;
    int64_t address_age_ms;
    int64_t process_age_ms;
};

/* ---- Reading a vote ---- */

void pawli_vote_set_ages(struct pawli_vote *vote, int64_t role_reported_ms, int64_t info_refresh_ms)
{
    /* A sentinel resets this time, and forgets the run id, when it switches to another address. */
    vote->address_age_ms = MIN(MAX(role_reported_ms, 0), INT32_MAX);
    /* It has named this run id at least since its last INFO. If that was its first INFO after the
     * switch, or came before the switch, it has named no other. */
    vote->process_age_ms = MIN(MAX(info_refresh_ms, 0), vote->address_age_ms);
    vote->is_first_run_id =
        info_refresh_ms >= 0 && role_reported_ms - info_refresh_ms < INFO_PERIOD_MS;
}

/* During a failover, SENTINEL MASTER still describes the old primary. Its run id and its ages say
 * nothing about the new address. */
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

/* The sentinels can choose the same server again after another one was the primary. Nothing from
 * its earlier tenure may count, so the same address in a new epoch is another primary. */
static bool is_followed(const struct pawli_election *election, const struct pawli_vote *vote)
{
    return vote->epoch == election->epoch &&
           pawli_endpoint_equal(&vote->primary, &election->primary);
}

/* Returns the run id for which a vote counts, or "". */
static const char *named_process(const struct pawli_election *election,
                                 const struct pawli_vote *vote)
{
    return vote->run_id[0] == '\0' && is_followed(election, vote) ? election->promoted_run_id
                                                                  : vote->run_id;
}

/* Whether no other process can have had the early votes. In epoch 0, there has been no failover. */
static bool had_early_votes(const struct pawli_election *election, const char *run_id)
{
    return election->epoch == 0 || strcmp(run_id, election->promoted_run_id) == 0;
}

/* Returns for how long a sentinel's votes have counted for no other process. */
static int64_t named_for_ms(const struct pawli_election *election, const struct pawli_vote *vote)
{
    return vote->is_first_run_id && had_early_votes(election, named_process(election, vote))
               ? vote->address_age_ms
               : vote->process_age_ms;
}

/* ---- Counting votes ---- */

size_t pawli_election_size(const struct pawli_election *election, struct pawli_instant now)
{
    size_t total = election->n_listed;

    for (size_t i = 0; i < election->n_voters; i++) {
        const struct pawli_voter *voter = &election->voters[i];

        /* The vote of a sentinel that has just failed is still valid. If its count of the sentinels
         * were dropped sooner, that one vote could be a majority. */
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

/* Counts the sentinels that have agreed with @vote in a poll that was sent no earlier. */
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

/* Returns the latest valid vote with which @quorum sentinels agree, or NULL. */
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

/* Returns the vote with which a majority names a process at the followed address, or NULL. */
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

/* ---- The age of the process that is followed ---- */

/* Records that no other process has been named for @age_ms. model: trust/age */
static void record_age(struct pawli_election *election, int64_t age_ms, struct pawli_instant now)
{
    election->named_since_ns =
        MIN(election->named_since_ns, now.boot_ns - age_ms * PAWLI_NS_PER_MS);
}

/* Returns the age of the youngest connection of a sentinel, or -1 if there are fewer than
 * @n_needed. An older one may be from the time when the server was a replica. */
static int64_t youngest_link_ms(const char *clients, size_t n_needed)
{
    int64_t youngest_s = INT32_MAX;
    size_t n_links = 0;

    while ((clients = strstr(clients, " name=sentinel-")) != NULL &&
           (clients = strstr(clients, " age=")) != NULL) {
        int64_t age_s = strtoll(clients + strlen(" age="), NULL, 10);

        youngest_s = MIN(youngest_s, MAX(age_s, 0));
        n_links++;
    }
    return n_links >= n_needed ? youngest_s * 1000 : -1;
}

void pawli_election_apply_links(struct pawli_election *election, const char *clients,
                                struct pawli_instant now)
{
    int64_t link_ms = youngest_link_ms(clients, pawli_election_majority(election, now));

    if (link_ms < 0)
        return;
    /* If the sentinels connected when they began to name the address, they have named no other run
     * id. Otherwise their votes may have counted for another process until their next INFO. */
    if (link_ms + LINK_SLACK_MS >= election->address_age_ms &&
        had_early_votes(election, election->run_id))
        record_age(election, election->address_age_ms, now);
    else
        record_age(election, MAX(link_ms - INFO_PERIOD_MS - LINK_SLACK_MS, 0), now);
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

/* A failover promotes one replica. A process that takes over its address afterwards was never a
 * replica, even if it has loaded the same data. A former primary that takes it over has written the
 * recovery marker in an earlier epoch. model: trust/successor */
bool pawli_election_offer_promoted_replica(struct pawli_election *election,
                                           const struct pawli_preflight *server,
                                           struct pawli_instant now)
{
    const struct pawli_vote *vote;

    if (election->epoch == 0 || !server->was_promoted ||
        (server->wrote_marker && server->marker_epoch != election->epoch))
        return false;
    /* SENTINEL RESET also makes a sentinel forget the run id. That must not bring back a successor
     * that another process has replaced. */
    if (election->has_process && strcmp(election->run_id, server->run_id) != 0)
        return false;
    memcpy(election->promoted_run_id, server->run_id, sizeof election->promoted_run_id);
    vote = find_process(election, now);
    return vote != NULL && strcmp(named_process(election, vote), server->run_id) == 0;
}

/* In a gap between two confirmations, the sentinels may have named another process. */
static bool follows_a_gap(const struct pawli_election *election, struct pawli_instant now)
{
    return !election->has_process ||
           pawli_between_ns(election->confirmed, now) >= PAWLI_VOTE_VALID_NS;
}

/* model: failover/poll, trust/poll */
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
    /* Another process has replaced the successor, so early votes must no longer count for it. */
    if (strcmp(election->run_id, election->promoted_run_id) != 0)
        election->promoted_run_id[0] = '\0';
    return is_new ? PAWLI_NEW_PROCESS : PAWLI_SAME_PROCESS;
}
