/* Tables of cases for the rules on the votes of Redis Sentinel.
 *
 * The times follow from three constants: a vote is valid for 2 s, a sentinel sends INFO every 10 s,
 * and the age of its connection may be wrong by 2 s. */
#include "unit/unit.h"

#include <pawl.h>

#include "backend/redis/topology/sentinel_rules.h"

enum { A = 6379, B = 6380 }; /* the ports of two addresses */

/* What one address of a sentinel has replied. "p" and "q" are server processes. */
struct reply {
    const char *sentinel; /* its id; NULL if there has been no reply */
    uint16_t port;
    int64_t epoch;
    const char *run_id;
    int64_t role_reported_ms;
    int64_t info_refresh_ms;
    int64_t sent_ago_ms;
    int64_t n_sentinels;
    uint16_t switched_to; /* the port in the second reply of the poll, if it differs */
    bool has_failed;      /* since this reply */
};

#define VOTE(sentinel_, port_, epoch_, run_id_)                                                    \
    .sentinel = (sentinel_), .port = (port_), .epoch = (epoch_), .run_id = (run_id_)
#define AGES(role_ms, info_ms) .role_reported_ms = (role_ms), .info_refresh_ms = (info_ms)
/* Two of the three sentinels give the same reply. */
#define MAJORITY(port, epoch, run_id, ...)                                                         \
    .replies = { { VOTE("s1", port, epoch, run_id), __VA_ARGS__ },                                 \
                 { VOTE("s2", port, epoch, run_id), __VA_ARGS__ } }
#define LINK(age_s) "id=7 name=sentinel-0a1b2c3d-cmd age=" #age_s " idle=0\n"

/* Time passes, the sentinels reply, and the client may connect to the primary. */
struct round {
    int64_t after_ms;
    int64_t frozen_ms; /* passes only on the wall clock */
    struct reply replies[3];
    const struct pawli_preflight *server;
    const char *clients; /* that server's CLIENT LIST */
};

#define NONE "none"

/* The conclusions from the last round. */
struct outcome {
    uint16_t port;      /* that a majority names, or 0 */
    const char *run_id; /* that may be used, or NONE */
    int64_t age_ms;
};

struct row {
    const char *name;
    struct outcome expected;
    struct round rounds[3];
};

static const struct pawli_preflight promoted = { .run_id = "p", .was_promoted = true };
static const struct pawli_preflight never_a_replica = { .run_id = "p" };
static const struct pawli_preflight primary_of_epoch_1 = {
    .run_id = "p", .was_promoted = true, .wrote_marker = true, .marker_epoch = 1
};

static struct pawli_instant later(struct pawli_instant instant, int64_t ms)
{
    return (struct pawli_instant){ instant.boot_ns + ms * MS, instant.real_ns + ms * MS };
}

static void receive(struct pawli_voter *voter, const struct reply *reply, struct pawli_instant now)
{
    struct pawli_endpoint primary = { .host = "db", .port = reply->port };
    struct pawli_vote *vote = &voter->vote;

    voter->status = reply->has_failed ? PAWL_ECONNECT : 0;
    *vote = (struct pawli_vote){ .primary = primary,
                                 .epoch = reply->epoch,
                                 .sent = later(now, -reply->sent_ago_ms),
                                 .n_sentinels = reply->n_sentinels };
    (void)snprintf(vote->id, sizeof vote->id, "%s", reply->sentinel);
    (void)snprintf(vote->run_id, sizeof vote->run_id, "%s", reply->run_id);
    pawli_vote_set_ages(vote, reply->role_reported_ms, reply->info_refresh_ms);
    if (reply->switched_to != 0)
        primary.port = reply->switched_to;
    pawli_vote_set_address(vote, &primary);
}

static struct outcome play(struct pawli_election *election, const struct round *round,
                           struct pawli_instant now)
{
    const struct pawli_vote *address;

    for (size_t i = 0; i < N_OF(round->replies); i++) {
        if (round->replies[i].sentinel != NULL)
            receive(&election->voters[i], &round->replies[i], now);
    }
    address = pawli_election_find_address(election, pawli_election_majority(election, now), now);
    if (address == NULL)
        return (struct outcome){ 0, NONE, 0 };
    (void)pawli_election_follow_address(election, address);
    if (round->server != NULL)
        (void)pawli_election_offer_promoted_replica(election, round->server, now);
    if (pawli_election_follow_process(election, now) == PAWLI_NO_PROCESS)
        return (struct outcome){ election->primary.port, NONE, 0 };
    if (round->clients != NULL)
        pawli_election_apply_connection_ages(election, round->clients, now);
    return (struct outcome){ election->primary.port, election->run_id,
                             pawli_election_age_ms(election, now) };
}

static const struct pawli_instant start = { 1000000 * MS, 5000000 * MS };

/* The URL lists three sentinels. Each round after the first has an after_ms. */
static void check_rows(const struct row *rows, size_t n_rows)
{
    for (const struct row *row = rows; row < rows + n_rows; row++) {
        struct pawli_election election = { .n_voters = 3, .n_listed = 3 };
        struct pawli_instant now = start;
        struct outcome got = play(&election, &row->rounds[0], now);

        for (size_t i = 1; i < N_OF(row->rounds) && row->rounds[i].after_ms != 0; i++) {
            now = later(now, row->rounds[i].after_ms);
            now.real_ns += row->rounds[i].frozen_ms * MS;
            got = play(&election, &row->rounds[i], now);
        }
        if (got.port != row->expected.port || strcmp(got.run_id, row->expected.run_id) != 0 ||
            got.age_ms != row->expected.age_ms)
            fail_msg("%s: got port %u, process \"%s\" and an age of %lld ms", row->name, got.port,
                     got.run_id, (long long)got.age_ms);
    }
}

static void address_needs_a_recent_majority(void **state)
{
    static const struct row rows[] = {
        { "two of three", { A, "p", 0 }, { { MAJORITY(A, 1, "p", AGES(0, 0)) } } },
        { "one of three", { 0, NONE, 0 }, { { .replies = { { VOTE("s1", A, 1, "p") } } } } },
        { "a stale sentinel is outvoted",
          { B, "q", 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") },
                           { VOTE("s2", B, 2, "q") },
                           { VOTE("s3", B, 2, "q") } } } } },
        { "different addresses",
          { 0, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s2", B, 1, "p") } } } } },
        { "different epochs",
          { 0, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s2", A, 3, "p") } } } } },
        { "one sentinel at two addresses",
          { 0, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s1", A, 1, "p") } } } } },
        { "two of four", { 0, NONE, 0 }, { { MAJORITY(A, 1, "p", .n_sentinels = 4) } } },
        { "two of four that have just failed",
          { 0, NONE, 0 },
          { { MAJORITY(A, 1, "p", .n_sentinels = 4, .has_failed = true) } } },
        { "a slow sentinel knows of five",
          { 0, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") },
                           { VOTE("s2", A, 1, "p") },
                           { VOTE("s3", A, 1, "p"), .n_sentinels = 5, .sent_ago_ms = 2000 } } } } },
        { "a dead sentinel knew of five",
          { A, "p", 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") },
                           { VOTE("s2", A, 1, "p") },
                           { VOTE("s3", A, 1, "p"), .n_sentinels = 5, .sent_ago_ms = 2000,
                             .has_failed = true } } } } },
        { "votes that are just valid",
          { A, "p", 0 },
          { { MAJORITY(A, 1, "p", .sent_ago_ms = 1999) } } },
        { "expired votes", { 0, NONE, 0 }, { { MAJORITY(A, 1, "p", .sent_ago_ms = 2000) } } },
        { "one of two votes has expired",
          { 0, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") },
                           { VOTE("s2", A, 1, "p"), .sent_ago_ms = 2000 } } } } },
        { "votes from before a freeze",
          { 0, NONE, 0 },
          { { MAJORITY(A, 1, "p", AGES(0, 0)) }, { .after_ms = 1, .frozen_ms = 60000 } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void process_needs_a_majority_for_its_run_id(void **state)
{
    static const struct row rows[] = {
        { "different run ids",
          { A, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s2", A, 1, "q") } } } } },
        { "one sentinel knows no run id",
          { A, NONE, 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s2", A, 1, "") } } } } },
        { "the sentinels forget the run id",
          { A, NONE, 0 },
          { { MAJORITY(A, 1, "p", AGES(0, 0)) },
            { .after_ms = 500, MAJORITY(A, 1, "", AGES(500, 500)) } } },
        { "the run id is that of the old address",
          { B, NONE, 0 },
          { { MAJORITY(A, 1, "q", .switched_to = B) } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void early_votes_count_only_for_the_successor(void **state)
{
    static const struct row rows[] = {
        { "the promoted replica",
          { A, "p", 0 },
          { { MAJORITY(A, 1, "", AGES(0, 0)), .server = &promoted } } },
        { "one early vote and one run id",
          { A, "p", 0 },
          { { .replies = { { VOTE("s1", A, 1, "p") }, { VOTE("s2", A, 1, "") } },
              .server = &promoted } } },
        { "another client has used it",
          { A, "p", 0 },
          { { MAJORITY(A, 1, "", AGES(0, 0)), .server = &primary_of_epoch_1 } } },
        { "a former primary",
          { A, NONE, 0 },
          { { MAJORITY(A, 2, "", AGES(0, 0)), .server = &primary_of_epoch_1 } } },
        { "a new process",
          { A, NONE, 0 },
          { { MAJORITY(A, 1, "", AGES(0, 0)), .server = &never_a_replica } } },
        { "no failover",
          { A, NONE, 0 },
          { { MAJORITY(A, 0, "", AGES(0, 0)), .server = &promoted } } },
        { "the sentinels name another process",
          { A, "q", 0 },
          { { MAJORITY(A, 1, "q", AGES(0, 0)), .server = &promoted } } },
        { "the client has used the old primary",
          { B, "p", 0 },
          { { MAJORITY(A, 0, "q", AGES(0, 0)) },
            { .after_ms = 500, MAJORITY(B, 1, "", AGES(0, 0)), .server = &promoted } } },
        { "the successor of an earlier failover",
          { A, NONE, 0 },
          { { MAJORITY(A, 1, "", AGES(0, 0)), .server = &promoted },
            { .after_ms = 500, MAJORITY(A, 3, "", AGES(0, 0)) } } },
        { "a replaced successor after SENTINEL RESET",
          { A, NONE, 0 },
          { { MAJORITY(A, 1, "", AGES(0, 0)), .server = &promoted },
            { .after_ms = 500, MAJORITY(A, 1, "q", AGES(0, 0)) },
            { .after_ms = 500, MAJORITY(A, 1, "", AGES(0, 0)), .server = &promoted } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void age_is_what_all_voters_prove(void **state)
{
    static const struct row rows[] = {
        { "since the last INFO", { A, "p", 3000 }, { { MAJORITY(A, 0, "p", AGES(60000, 3000)) } } },
        { "the first INFO, and no failover",
          { A, "p", 12999 },
          { { MAJORITY(A, 0, "p", AGES(12999, 3000)) } } },
        { "possibly the second INFO",
          { A, "p", 3000 },
          { { MAJORITY(A, 0, "p", AGES(13000, 3000)) } } },
        { "an unknown time of INFO", { A, "p", 0 }, { { MAJORITY(A, 0, "p", AGES(8000, -1)) } } },
        { "an unknown age of the address",
          { A, "p", 0 },
          { { MAJORITY(A, 0, "p", AGES(-1, 3000)) } } },
        { "the successor counts from the failover",
          { A, "p", 8000 },
          { { MAJORITY(A, 1, "p", AGES(8000, 3000)), .server = &promoted } } },
        { "another process does not",
          { A, "p", 3000 },
          { { MAJORITY(A, 1, "p", AGES(8000, 3000)), .server = &never_a_replica } } },
        { "the ages are those of the old address",
          { B, "p", 0 },
          { { MAJORITY(A, 1, "q", AGES(8000, 3000), .switched_to = B), .server = &promoted } } },
        { "the most recent INFO",
          { A, "p", 1000 },
          { { .replies = { { VOTE("s1", A, 0, "p"), AGES(60000, 3000) },
                           { VOTE("s2", A, 0, "p"), AGES(60000, 1000) } } } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void age_grows_only_while_one_process_stays_confirmed(void **state)
{
    const struct round first = { MAJORITY(A, 1, "p", AGES(60000, 9000)) };
    const struct row rows[] = {
        { "no gap",
          { A, "p", 10999 },
          { first, { .after_ms = 1999, MAJORITY(A, 1, "p", AGES(62000, 100)) } } },
        { "a gap",
          { A, "p", 100 },
          { first, { .after_ms = 2000, MAJORITY(A, 1, "p", AGES(62000, 100)) } } },
        { "a freeze",
          { A, "p", 100 },
          { first,
            { .after_ms = 500, .frozen_ms = 60000, MAJORITY(A, 1, "p", AGES(120500, 100)) } } },
        { "another process",
          { A, "q", 100 },
          { first, { .after_ms = 500, MAJORITY(A, 1, "q", AGES(60500, 100)) } } },
        { "another epoch",
          { A, "p", 100 },
          { first, { .after_ms = 500, MAJORITY(A, 3, "p", AGES(60500, 100)) } } },
        { "one voter has just switched to the address",
          { A, "p", 200 },
          { first,
            { .after_ms = 500,
              .replies = { { VOTE("s1", A, 1, "p"), AGES(60500, 100) },
                           { VOTE("s2", A, 1, "p"), AGES(200, 100) } } } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void connections_of_a_majority_raise_the_age(void **state)
{
    static const struct row rows[] = {
        { "as old as the address",
          { A, "p", 60000 },
          { { MAJORITY(A, 0, "p", AGES(60000, 3000)), .clients = LINK(58) LINK(58) } } },
        { "one is younger",
          { A, "p", 45000 },
          { { MAJORITY(A, 0, "p", AGES(60000, 3000)), .clients = LINK(57) LINK(60) } } },
        { "too young to prove more",
          { A, "p", 3000 },
          { { MAJORITY(A, 0, "p", AGES(60000, 3000)), .clients = LINK(5) LINK(5) } } },
        { "a minority and an application",
          { A, "p", 3000 },
          { { MAJORITY(A, 0, "p", AGES(60000, 3000)),
              .clients = LINK(60) "id=8 name=shop age=60\n" } } },
        { "the successor",
          { A, "p", 60000 },
          { { MAJORITY(A, 1, "p", AGES(60000, 3000)), .server = &promoted,
              .clients = LINK(60) LINK(60) } } },
        { "another process after a failover",
          { A, "p", 48000 },
          { { MAJORITY(A, 1, "p", AGES(60000, 3000)), .clients = LINK(60) LINK(60) } } },
        { "older than the address",
          { A, "p", 60000 },
          { { MAJORITY(A, 1, "p", AGES(60000, 3000)), .clients = LINK(900) LINK(900) } } },
    };

    (void)state;
    check_rows(rows, N_OF(rows));
}

static void trust_starts_at_the_first_poll_of_the_latest_majority(void **state)
{
    static const struct round round = { .replies = {
                                            { VOTE("s1", A, 1, "p"), .sent_ago_ms = 900 },
                                            { VOTE("s2", A, 1, "p"), .sent_ago_ms = 500 },
                                            { VOTE("s3", A, 1, "p"), .sent_ago_ms = 100 } } };
    struct pawli_election election = { .n_voters = 3, .n_listed = 3 };

    (void)state;
    assert_string_equal(play(&election, &round, start).run_id, "p");
    assert_int_equal(pawli_between_ns(election.confirmed, start), 500 * MS);
}

static void process_at_another_address_is_not_confirmed(void **state)
{
    static const struct round at_a = { MAJORITY(A, 1, "p", AGES(0, 0)) };
    static const struct round at_b = { MAJORITY(B, 1, "q", AGES(0, 0)) };
    struct pawli_election election = { .n_voters = 3, .n_listed = 3 };

    (void)state;
    assert_string_equal(play(&election, &at_a, start).run_id, "p");
    receive(&election.voters[0], &at_b.replies[0], start);
    receive(&election.voters[1], &at_b.replies[1], start);
    assert_int_equal(pawli_election_follow_process(&election, start), PAWLI_NO_PROCESS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(address_needs_a_recent_majority),
        cmocka_unit_test(process_needs_a_majority_for_its_run_id),
        cmocka_unit_test(early_votes_count_only_for_the_successor),
        cmocka_unit_test(age_is_what_all_voters_prove),
        cmocka_unit_test(age_grows_only_while_one_process_stays_confirmed),
        cmocka_unit_test(connections_of_a_majority_raise_the_age),
        cmocka_unit_test(trust_starts_at_the_first_poll_of_the_latest_majority),
        cmocka_unit_test(process_at_another_address_is_not_confirmed),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
