/* Redlock's rules for replies that are late, lost, reordered or in disagreement. See nodes.h. */
#include "backend/redlock/quorum.h"
#include "lib/redis_format.h"
#include "nodes.h"
#include "unit/failing.h"
#include "unit/unit.h"

#define ME "00112233445566778899aabbccddeeff"
#define OTHER "ffeeddccbbaa99887766554433221100"
#define STRAGGLER_MS (PAWLI_STRAGGLER_NS / MS)
#define POLL_MS 50
#define WAIT_MS 20000
#define GIVE_UP_MS 30000

#define CASE(name) static void name(void **state __attribute__((unused)))
#define assert_pending(text) assert_string_equal(pending(), text)
#define assert_copies(nodes) assert_string_equal(nodes_with("k"), nodes)

struct renewal {
    struct pawli_renewal base;
    int result;
    int64_t sent_ns, ttl_ms;
};

static redisReply *other_record; /* from DUMP */

static const char *nodes_with(const char *key)
{
    static char nodes[4];
    size_t n = 0;

    for (char node = 'a'; node <= 'c'; node++)
        if (server_int(server(node), "EXISTS %s", key) == 1)
            nodes[n++] = node;
    nodes[n] = '\0';
    return nodes;
}

static void fail_with(const char *nodes, int error)
{
    inject(nodes, (struct pawli_reply){ .code = error });
}

/* Gives the lock to another owner. */
static void occupy(const char *nodes)
{
    for (; *nodes != '\0'; nodes++)
        server_do(server(*nodes), "RESTORE k %d %b", LEASE_MS, other_record->str,
                  (size_t)other_record->len);
}

static void set_counter(char node, uint64_t token)
{
    const struct pawli_key *key = oldest(node)->key;

    server_do(server(node), "SET %b %llu", key->counter, (size_t)key->counter_len,
              (unsigned long long)token);
}

static void reopen(const char *nodes, int recovery_period_s, char paused)
{
    close_store(NULL);
    client.paused = paused;
    open_store(nodes, recovery_period_s);
}

static bool is_idle(void)
{
    return pawli_redlock_backend.is_idle(client.store);
}

static struct lock *start(struct lock *lock)
{
    assert_int_equal(pawli_redlock_acquire(client.store, lock->hold), 0);
    return lock;
}

static struct lock *acquire(int64_t wait_ms)
{
    return start(new_lock("k", ME, wait_ms));
}

static struct lock *hold(void)
{
    struct lock *lock = acquire(0);

    deliver_all();
    assert_int_equal(lock->acquired, 0);
    return lock;
}

static void cancel(struct lock *lock)
{
    pawli_redlock_cancel(client.store, lock->hold, PAWL_ECANCELED);
    advance_ms(0);
}

static void release(struct lock *lock)
{
    assert_true(lock->is_held);
    lock->is_held = false;
    pawli_redlock_release(client.store, lock->hold, 0, pawli_boot_ns() + GIVE_UP_MS * MS);
}

static void detach(struct lock *lock)
{
    lock->is_held = false;
    pawli_redlock_detach(client.store, lock->hold);
}

static void on_renewed(struct pawli_renewal *base, int result, int64_t sent_ns, int64_t ttl_ms,
                       const char *detail)
{
    struct renewal *renewal = PAWLI_CONTAINER(base, struct renewal, base);

    (void)detail;
    assert_int_equal(renewal->result, NO_RESULT);
    *renewal = (struct renewal){ .result = result, .sent_ns = sent_ns, .ttl_ms = ttl_ms };
}

static struct renewal *renew(struct lock *lock)
{
    static struct renewal renewal;

    renewal =
        (struct renewal){ .base = { .hold = lock->hold, .lease_ms = LEASE_MS, .done = on_renewed },
                          .result = NO_RESULT };
    assert_int_equal(pawli_redlock_renew(client.store, &renewal.base), 0);
    return &renewal;
}

/* Completes an attempt, and waits for the next one of a caller that polls. */
static void poll_again(void)
{
    deliver_all();
    advance_ms(POLL_MS);
}

/* Completes an attempt, and returns the time until the acquire has started the next one or ended.
 */
static int64_t await_retry_ms(const struct lock *lock)
{
    int64_t delay_ms = 0;

    deliver_all();
    for (; lock->acquired == NO_RESULT && strcmp(pending(), "||") == 0; delay_ms++)
        advance_ms(1);
    return delay_ms;
}

/* ---- Grants ---- */

CASE(grant_is_the_least_that_its_majority_confirmed)
{
    static const struct pawli_reply votes[] = {
        { .token = 7, .ttl_ms = 5000, .count = 2, .hard_deadline_ms = 8000 },
        { .token = 7, .ttl_ms = 6000, .count = 3, .hard_deadline_ms = 9000 },
        { .token = 7, .ttl_ms = 7000, .count = 4 },
    };

    reopen("abcde", 0, 0);
    for (size_t i = 0; i < N_OF(votes); i++) {
        int64_t sent_ns = pawli_boot_ns();
        struct lock *lock = acquire(0);

        inject("d", (struct pawli_reply){ .token = 8, .ttl_ms = 1000 });
        inject("e", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 7 });
        inject("a", votes[i]);
        inject("b", votes[(i + 1) % 3]);
        inject("c", votes[(i + 2) % 3]);
        assert_int_equal(lock->grant.sent_ns, sent_ns);
        assert_int_equal(lock->grant.ttl_ms, 5000);
        assert_int_equal(lock->grant.hold_count, 2);
        assert_int_equal(lock->grant.hard_deadline_ms, 8000);
    }
}

CASE(late_majority_is_refused)
{
    struct lock *lock = new_lock("k", ME, 0);

    lock->hold->lease_ms = 1000;
    lock->hold->max_lifetime_ms = 2000;
    start(lock);
    assert_int_equal(oldest('a')->hold.max_lifetime_ms, 2000);
    deliver("a");
    advance_ms(1000);
    deliver("b");
    assert_int_equal(lock->acquired, NO_RESULT);
    assert_pending("release|release|acquire release");
}

CASE(majority_after_a_freeze_is_refused)
{
    struct lock *lock = acquire(0);

    client.frozen_ns = LEASE_MS * MS;
    deliver_all();
    assert_int_equal(lock->acquired, NO_RESULT);
    assert_copies("");
    advance_ms(1000);
    deliver_all();
    assert_int_equal(lock->acquired, 0);
}

CASE(stale_token_is_retried_at_once_and_further_ahead)
{
    struct lock *lock = acquire(0);

    for (uint64_t lead = 4; lead < 1000000; lead *= 4) {
        uint64_t counter = oldest('a')->hold.token + 1000000000;

        set_counter('a', counter);
        set_counter('b', counter - 1);
        deliver("abcc");
        assert_int_equal(oldest('a')->hold.token, counter + (lead < 65536 ? lead : 65536));
    }
    set_counter('a', oldest('a')->hold.token);
    set_counter('b', oldest('b')->hold.token);
    deliver("ab");
    assert_pending("acquire|acquire|acquire release acquire");
    set_counter('a', oldest('a')->hold.token);
    fail_with("b", PAWL_ECONNECT);
    deliver_all();
    assert_true(lock->is_held && !lock->waited);
}

CASE(token_follows_the_median_of_a_majority_of_clocks)
{
    /* The clocks of the nodes (0: unknown), and the token, in seconds. */
    static const int64_t rows[][4] = { { 0, 9, 0, 0 }, { 9, 1, 2, 2 }, { 3, 9, 1, 3 },
                                       { 1, 4, 9, 4 }, { 5, 0, 1, 5 }, { 1, 1, 1, 5 } };
    struct pawli_quorum *quorum = pawli_quorum_of(client.store);

    for (size_t row = 0; row < N_OF(rows); row++) {
        for (size_t i = 0; i < 3; i++)
            pawli_voter_node(&quorum->voters[i])->clock =
                (struct pawli_server_clock){ .known = rows[row][i] != 0,
                                             .high_us =
                                                 rows[row][i] * 1000000 - pawli_boot_ns() / 1000 };
        assert_int_equal(pawli_quorum_next_token(quorum, 1) / 1000000, rows[row][3]);
    }
}

/* ---- Attempts without a grant ---- */

CASE(try_ends_at_a_busy_majority)
{
    struct lock *lock = acquire(0);

    run_on("ab", "SET k foreign");
    deliver("ab");
    assert_true(lock->acquired == PAWL_EBUSY && lock->waited);
    assert_pending("||acquire release");
    deliver_all();
    assert_true(lock->finished && lock->released == NO_RESULT);
}

CASE(try_repeats_a_split_vote_with_new_ids)
{
    struct lock *lock = acquire(0);
    char id[PAWLI_ID_LEN + 1] = "";

    occupy("a");
    for (int i = 0; i < 9; i++) {
        assert_pending("acquire|acquire|acquire");
        assert_string_not_equal(oldest('a')->hold.id, id);
        memcpy(id, oldest('a')->hold.id, PAWLI_ID_LEN);
        fail_with("c", PAWL_ECONNECT);
        assert_in_range(await_retry_ms(lock), 0, POLL_MS);
    }
    assert_int_equal(lock->acquired, PAWL_EBUSY);
    assert_int_equal(client.n_sent[PAWLI_OP_ACQUIRE], 0);
}

/* Splits the first vote of ten acquires, and returns the longest delay before a second attempt.
 * Nodes a and b reply after @round_trip_ms. Node c fails at once, or is silent. */
static int64_t longest_retry_delay_ms(int64_t wait_ms, int64_t round_trip_ms, bool is_c_silent)
{
    int64_t longest_ms = 0;

    for (int i = 0; i < 10; i++) {
        struct lock *lock = acquire(wait_ms);
        int64_t delay_ms;

        lock->owner_token = 1; /* keeps a waiter out of the gate's queue */
        if (!is_c_silent)
            fail_with("c", PAWL_ECONNECT);
        advance_ms(round_trip_ms);
        inject("a", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 7 });
        inject("b", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 8 });
        if (is_c_silent)
            advance_ms(STRAGGLER_MS / 4);
        delay_ms = await_retry_ms(lock);
        assert_int_equal(lock->acquired, NO_RESULT);
        longest_ms = MAX(longest_ms, delay_ms);
        cancel(lock);
        deliver_all();
    }
    return longest_ms;
}

CASE(try_spreads_its_retries_over_several_round_trips_up_to_a_limit)
{
    assert_in_range(longest_retry_delay_ms(0, 40, false), 80, 160);
    assert_in_range(longest_retry_delay_ms(0, 2000, false), 250, 500);
}

CASE(wait_that_has_timed_out_spreads_its_retries_like_a_try)
{
    assert_in_range(longest_retry_delay_ms(10, 40, false), 80, 160);
}

CASE(split_vote_is_retried_at_once_by_a_waiter_or_on_near_nodes)
{
    assert_int_equal(longest_retry_delay_ms(WAIT_MS, 40, false), 1);
    assert_int_equal(longest_retry_delay_ms(0, 0, false), 1);
    assert_int_equal(longest_retry_delay_ms(0, 0, true), 1);
}

CASE(each_attempt_waits_longer_for_the_deciding_node)
{
    struct lock *lock = acquire(0);

    occupy("a");
    deliver("ab");
    advance_ms(STRAGGLER_MS / 4);
    assert_pending("|release|acquire release");
    poll_again();
    deliver("ab");
    advance_ms(STRAGGLER_MS / 3);
    deliver("c");
    assert_int_equal(lock->acquired, 0);
}

CASE(failed_node_does_not_shorten_the_wait_for_a_slow_one)
{
    struct lock *lock = acquire(0);

    fail_with("a", PAWL_ECONNECT);
    deliver("b");
    advance_ms(2000);
    deliver("c");
    assert_int_equal(lock->acquired, 0);
}

CASE(temporary_error_is_reported_unless_another_blocks_the_majority)
{
    /* The errors of the nodes, and the one to report. */
    static const int rows[][4] = {
        { PAWL_EWRONGTYPE, PAWL_ECONNECT, 0, PAWL_ECONNECT },
        { PAWL_ECONNECT, PAWL_ENOTREADY, PAWL_EWRONGTYPE, PAWL_ENOTREADY },
        { PAWL_ENOTREADY, PAWL_EINDETERMINATE, PAWL_ECONNECT, PAWL_EINDETERMINATE },
        { PAWL_ECONNECT, PAWL_EWRONGTYPE, PAWL_EWRONGTYPE, PAWL_EWRONGTYPE },
        { PAWL_EWRONGTYPE, PAWL_EWRONGTYPE, PAWL_ECONNECT, PAWL_EWRONGTYPE },
        { PAWL_EWRONGTYPE, PAWL_EINVAL, 0, PAWL_EWRONGTYPE },
    };

    for (size_t row = 0; row < N_OF(rows); row++) {
        struct pawli_tally tally = { 0 };

        for (size_t i = 0; i < 3; i++)
            assert_false(pawli_tally_add(&tally, &pawli_quorum_of(client.store)->voters[i],
                                         rows[row][i], 0, NULL));
        assert_int_equal(tally.error, rows[row][3]);
    }
}

CASE(waiter_retries_only_temporary_errors)
{
    struct lock *lock = acquire(WAIT_MS);

    fail_with("ab", PAWL_ENOTREADY);
    deliver_all();
    advance_ms(1000);
    fail_with("ab", PAWL_EWRONGTYPE);
    assert_int_equal(lock->acquired, PAWL_EWRONGTYPE);
}

CASE(try_and_short_wait_search_for_servers_for_a_limited_time)
{
    for (int i = 0; i < 4; i++) {
        struct lock *lock = new_lock("k", ME, i % 2);
        int last_error = i < 2 ? PAWL_ECONNECT : PAWL_ENOTREADY;

        lock->hold->search_until_ns = pawli_boot_ns() + (i < 2 ? 500 : 2000) * MS;
        start(lock);
        deliver("c");
        fail_with("ab", PAWL_ECONNECT);
        deliver_all();
        advance_ms(1000);
        deliver("c");
        fail_with("ab", last_error);
        assert_int_equal(lock->acquired, last_error);
        deliver_all();
    }
}

CASE(timeout_reports_busy_only_if_a_majority_still_replies)
{
    /* The nodes that reply to the last attempt, and the round trip of the first. */
    static const struct {
        const char *nodes;
        int round_trip_ms, result;
    } rows[] = { { "a", 0, PAWL_EINDETERMINATE },
                 { "ac", 0, PAWL_EBUSY },
                 { "a", 400, PAWL_EBUSY } };
    struct lock *lock;

    occupy("ab");
    for (size_t i = 0; i < N_OF(rows); i++) {
        lock = acquire(1000);
        advance_ms(rows[i].round_trip_ms);
        deliver("cabc");
        advance_ms(990 - rows[i].round_trip_ms);
        deliver(rows[i].nodes);
        advance_ms(10);
        assert_int_equal(lock->acquired, rows[i].result);
        deliver_all();
    }
    lock = acquire(0);
    advance_ms(TRY_MS);
    assert_int_equal(lock->acquired, PAWL_EINDETERMINATE);
}

/* ---- Renew and restore ---- */

CASE(bare_majority_is_repaired)
{
    static const char *const orders[] = { "cab", "abc" };

    for (size_t i = 0; i < N_OF(orders); i++) {
        run_on("abc", "DEL k");
        occupy("c");
        acquire(0);
        deliver(orders[i]);
        run_on("c", "DEL k");
        advance_ms(STRAGGLER_MS);
        assert_int_equal(oldest('a')->hold.lease_ms, 0);
        deliver_all();
        assert_copies("abc");
        advance_ms(STRAGGLER_MS);
        assert_pending("||");
    }
}

/* Returns how often the client looks for a missing node until it stops. */
static int count_repairs(int n_max)
{
    int n = 0;

    for (; n < n_max; n++) {
        advance_ms(STRAGGLER_MS);
        if (strcmp(pending(), "||") == 0)
            break;
        deliver_all();
    }
    return n;
}

CASE(repair_is_repeated_until_a_competitor_has_released_its_vote)
{
    occupy("c");
    hold();
    assert_int_equal(count_repairs(3), 3);
    run_on("c", "DEL k");
    assert_int_equal(count_repairs(100), 1);
    assert_copies("abc");
}

CASE(repair_gives_up_on_a_vote_that_is_never_released)
{
    occupy("c");
    hold();
    assert_int_equal(count_repairs(100), 9);
}

CASE(late_vote_that_disagrees_about_the_token_is_repaired)
{
    struct lock *lock = acquire(0);

    set_counter('c', oldest('c')->hold.token);
    deliver("abc");
    advance_ms(STRAGGLER_MS);
    deliver_all();
    assert_copies("abc");
    run_on("c", "DEL k");
    hold();
    advance_ms(STRAGGLER_MS);
    deliver_all();
    assert_int_equal(stored_token(server('c'), "k"), lock->grant.token);
}

CASE(repair_is_not_attempted_without_a_chance)
{
    struct lock *lock = hold();

    acquire(0);
    deliver("ab");
    fail_with("c", PAWL_ECONNECT);
    run_on("c", "SET k foreign");
    renew(lock);
    deliver("abcc");
    lock = acquire(0);
    deliver("ab");
    detach(lock);
    deliver("c");
    advance_ms(1000);
    assert_pending("||");
}

CASE(minority_does_not_restore_a_lost_lock)
{
    struct renewal *renewal = renew(hold());

    run_on("bc", "DEL k");
    deliver("ab");
    assert_int_equal(renewal->result, NO_RESULT);
    deliver_all();
    assert_int_equal(renewal->result, PAWL_ELOST_TAKEN);
    assert_copies("a");
}

CASE(released_hold_is_not_restored)
{
    struct lock *lock = hold();

    run_on("c", "DEL k");
    renew(lock);
    release(lock);
    deliver("abc");
    assert_pending("release|release|release");
}

CASE(renewal_and_restore_last_only_as_long_as_the_majority)
{
    struct lock *lock = hold();
    int64_t sent_ns = pawli_boot_ns();
    struct renewal *renewal = renew(lock);

    assert_int_equal(oldest('a')->hold.lease_ms, LEASE_MS);
    assert_non_null(strstr(oldest('a')->hold.holds, lock->hold->id));
    run_on("c", "DEL k");
    deliver("c");
    inject("a", (struct pawli_reply){ .ttl_ms = 5000, .hard_deadline_ms = 6000 });
    deliver("b");
    assert_true(renewal->result == 0 && renewal->sent_ns == sent_ns && renewal->ttl_ms == 5000);
    assert_pending("||restore");
    assert_int_equal(oldest('c')->hold.lease_ms, 5000);
    assert_int_equal(oldest('c')->hold.max_lifetime_ms, 6000);
    assert_in_range(oldest('c')->deadline_ns, sent_ns, sent_ns + 5000 * MS);

    fail_with("c", PAWL_ECONNECT);
    renew(lock);
    inject("a", (struct pawli_reply){ .ttl_ms = 0 });
    deliver("bc");
    assert_pending("||");
}

CASE(restore_waits_for_a_resent_acquire)
{
    struct lock *lock = acquire(0);

    deliver("ab");
    renew(lock);
    requeue('c');
    deliver("abc");
    assert_pending("||acquire");
}

CASE(renewal_reports_a_loss_only_if_no_majority_is_possible)
{
    struct lock *lock = hold();
    struct renewal *renewal = renew(lock);

    run_on("a", "DEL k");
    deliver("ab");
    fail_with("c", PAWL_ECONNECT);
    assert_int_equal(renewal->result, PAWL_ECONNECT);
    renewal = renew(lock);
    deliver("a");
    fail_with("b", PAWL_ELOST_REVOKED);
    assert_int_equal(renewal->result, PAWL_ELOST_REVOKED);
}

CASE(release_that_overtakes_a_renewal_is_not_a_loss)
{
    struct lock *lock = hold();
    struct renewal *renewal = renew(lock);

    release(lock);
    deliver("ab");
    assert_int_equal(renewal->result, 0);
    deliver_all();
    lock = hold();
    renewal = renew(lock);
    release(lock);
    requeue('a');
    requeue('b');
    deliver("abcc");
    assert_false(lock->finished);
    deliver("ab");
    assert_int_equal(renewal->result, PAWL_ENOTREADY);
}

/* ---- Release ---- */

CASE(release_reports_at_a_majority_and_retries_the_rest_until_the_lease_ends)
{
    struct lock *lock = hold();
    int n_retries = 0, last_ms = 0;

    release(lock);
    deliver("a");
    advance_ms(STRAGGLER_MS);
    assert_true(lock->released == NO_RESULT && !is_idle());
    deliver("b");
    assert_true(lock->released == 0 && !lock->finished && is_idle());
    advance_ms(2 * STRAGGLER_MS);
    assert_true(lock->finished);
    for (int ms = 0; ms < GIVE_UP_MS + 5000; ms += STRAGGLER_MS) {
        if (strcmp(pending(), "||release") == 0) {
            assert_true(ms < GIVE_UP_MS - 2 * STRAGGLER_MS && ms - last_ms <= 2100);
            last_ms = ms;
            fail_with("c", PAWL_ECONNECT);
            n_retries++;
        }
        advance_ms(STRAGGLER_MS);
    }
    assert_in_range(n_retries, 20, 30);
    assert_int_equal(lock->release_error, 0);
}

CASE(release_without_a_majority_gives_up)
{
    struct lock *lock = hold();

    release(lock);
    fail_with("ab", PAWL_ECONNECT);
    deliver("c");
    assert_int_equal(lock->release_error, PAWL_ECONNECT);
    advance_ms(GIVE_UP_MS);
    assert_false(lock->finished);
    fail_with("ab", PAWL_ECONNECT);
    assert_true(lock->finished && lock->released == NO_RESULT && is_idle());
}

CASE(release_without_agreement_waits_briefly_for_the_last_node)
{
    for (int fails = 0; fails < 2; fails++) {
        struct lock *lock = acquire(0);

        fail_with("a", PAWL_ECONNECT);
        deliver("bc");
        release(lock);
        deliver("b");
        assert_int_equal(lock->released, NO_RESULT);
        if (fails)
            fail_with("c", PAWL_ECONNECT);
        else
            advance_ms(STRAGGLER_MS);
        assert_int_equal(lock->released, 0);
        deliver_all();
    }
}

CASE(release_reports_a_hold_that_a_majority_lacks)
{
    struct lock *lock = hold();

    run_on("a", "DEL k");
    release(lock);
    deliver("a");
    fail_with("b", PAWL_EWRONGTYPE);
    assert_int_equal(lock->released, PAWL_ENOTHELD);
}

CASE(release_of_a_detached_hold_reports_the_holds_that_are_left)
{
    struct lock *first = hold(), *copy = new_lock("k", ME, 0);

    detach(first);
    hold();
    hold();
    memcpy(copy->hold->id, first->hold->id, PAWLI_ID_LEN);
    assert_int_equal(pawli_redlock_release_detached(client.store, copy->hold), 0);
    deliver("ab");
    assert_true(copy->released == PAWL_STILL_HELD && copy->n_left == 2);
}

CASE(acquire_without_a_reply_gets_a_tombstone)
{
    struct lock *lock = acquire(0);

    fail_with("a", PAWL_EINDETERMINATE);
    fail_with("c", PAWL_ELOST_REVOKED);
    cancel(lock);
    assert_pending("tombstone|acquire release|release");
    fail_with("b", PAWL_EINDETERMINATE);
    deliver("abc");
    assert_pending("|tombstone|");
    fail_with("b", PAWL_ECONNECT);
    advance_ms(STRAGGLER_MS);
    deliver_all();
    assert_true(has_tombstone(server('a'), "k") && has_tombstone(server('b'), "k"));
}

CASE(acquire_that_is_resent_after_its_release_is_released_again)
{
    struct lock *lock = new_lock("k", ME, 0);

    lock->hold->min_hold_ms = LEASE_MS; /* applies only to a grant */
    cancel(start(lock));
    requeue('c');
    deliver("aabbcc");
    assert_pending("||release");
    deliver("c");
    assert_copies("");
    assert_true(pawli_list_empty(&pawli_quorum_of(client.store)->ballots));
}

CASE(unsent_acquire_is_withdrawn)
{
    struct lock *lock = acquire(0);

    assert_false(is_idle());
    client.can_withdraw = true;
    cancel(lock);
    assert_pending("||");
    assert_true(lock->finished && is_idle());
    release(hold());
    deliver_all();
    renew(hold());
    assert_false(is_idle());
}

CASE(sibling_inherits_the_nodes_of_a_released_hold)
{
    struct lock *outer = acquire(0), *inner;

    fail_with("a", PAWL_ECONNECT);
    deliver("bc");
    inner = acquire(0);
    inject("a", (struct pawli_reply){ .token = outer->grant.token, .ttl_ms = LEASE_MS });
    deliver("b");
    fail_with("c", PAWL_ECONNECT);
    release(outer);
    assert_pending("|replace|replace");
    deliver("bc");
    assert_true(outer->released == PAWL_STILL_HELD && outer->n_left == 1);
    assert_copies("bc");
    release(inner);
    deliver("abc");
    assert_copies("");
}

CASE(last_sibling_stores_the_minimum_hold)
{
    struct lock *locks[] = { hold(), hold(), hold() };

    for (size_t i = 0; i < N_OF(locks); i++) {
        cancel(acquire(0));
        deliver_all();
        locks[i]->hold->min_hold_ms = LEASE_MS;
        release(locks[i]);
        deliver_all();
        assert_int_equal(locks[i]->n_left, 2 - i);
    }
    assert_copies("abc");
}

CASE(node_with_another_hold_does_not_confirm_a_minimum_hold)
{
    struct lock *lock = hold();

    lock->hold->min_hold_ms = LEASE_MS;
    release(lock);
    deliver("a");
    inject("b", (struct pawli_reply){ .code = PAWL_STILL_HELD, .count = 1 });
    advance_ms(STRAGGLER_MS);
    assert_int_equal(lock->released, PAWL_STILL_HELD);
}

CASE(replace_is_followed_by_a_release_if_the_hold_may_remain)
{
    struct lock *inner;

    hold();
    run_on("a", "DEL k");
    inner = acquire(0);
    deliver("abc"); /* a grants another token */
    release(inner);
    deliver("abc");
    assert_pending("release||");
    deliver("a");

    run_on("abc", "DEL k");
    hold();
    inner = acquire(0);
    fail_with("a", PAWL_EINDETERMINATE);
    deliver("bc");
    release(inner);
    inject("a", (struct pawli_reply){ .count = 1 });
    assert_pending("tombstone|replace|replace");
}

CASE(release_of_a_lost_hold_still_counts_its_sibling)
{
    for (int i = 0; i < 2; i++) {
        struct lock *inner;

        hold();
        inner = acquire(0);
        fail_with(i == 0 ? "a" : "", PAWL_ECONNECT);
        deliver_all();
        run_on("abc", "DEL k");
        release(inner);
        deliver_all();
        assert_true(inner->released == PAWL_ENOTHELD && inner->n_left == 1);
    }
}

CASE(equal_token_alone_does_not_make_a_sibling)
{
    struct lock *locks[] = { new_lock("k", ME, 0), new_lock("k", OTHER, 0), new_lock("j", ME, 0),
                             new_lock("kk", ME, 0) };

    for (size_t i = 0; i < N_OF(locks); i++) {
        start(locks[i]);
        inject("abc", (struct pawli_reply){ .token = 7, .ttl_ms = LEASE_MS });
    }
    release(locks[0]);
    assert_pending("release|release|release");
}

CASE(acquire_waits_only_for_earlier_releases_of_its_owner)
{
    struct lock *first = hold(), *second = hold();

    release(first);
    acquire(0);
    advance_ms(POLL_MS);
    assert_pending("replace|replace|replace");
    release(second);
    deliver("abc");
    advance_ms(POLL_MS);
    assert_pending("release acquire|release acquire|release acquire");
}

/* ---- The gate ---- */

static const char *gate_key(void)
{
    static char text[64];
    struct pawli_name *name, *gate;

    assert_int_equal(pawli_name_new(NULL, "k", 1, &name), 0);
    gate = pawli_gate_name(name);
    memcpy(text, gate->text, gate->len + 1);
    pawli_name_unref(gate);
    pawli_name_unref(name);
    return text;
}

static void run_on_gates(const char *format)
{
    for (char node = 'a'; node <= 'c'; node++)
        server_do(server(node), format, gate_key());
}

/* Returns the node with a waiter in the gate's queue, or "". */
static const char *queue_node(void)
{
    static const char *const nodes[] = { "a", "b", "c" };

    for (size_t i = 0; i < N_OF(nodes); i++)
        if (!pawli_list_empty(&pawli_quorum_of(client.store)->voters[i].store->acquiring))
            return nodes[i];
    return "";
}

static struct lock *queue_at_gate(int64_t wait_ms)
{
    struct lock *lock = acquire(wait_ms);

    run_on_gates("SET %s foreign");
    deliver_all();
    assert_string_not_equal(queue_node(), "");
    return lock;
}

CASE(first_waiter_polls_and_keeps_the_gate_until_its_release)
{
    struct lock *lock = acquire(WAIT_MS);

    occupy("abc");
    assert_pending("yield|yield|yield");
    deliver("abcc");
    assert_pending("acquire|acquire|acquire");
    for (int ms = 0; ms < 1300; ms += POLL_MS) {
        poll_again();
        assert_pending("contend|contend|contend");
    }
    assert_int_equal(client.n_sent[PAWLI_OP_ACQUIRE], 1);
    assert_int_equal(client.n_sent[PAWLI_OP_RENEW], 2);
    run_on("abc", "DEL k");
    deliver_all();
    assert_int_equal(client.n_sent[PAWLI_OP_RELEASE], 0);
    release(lock);
    assert_int_equal(client.n_sent[PAWLI_OP_RELEASE], 1);
}

/* The nodes of a lock, starting with the one that is preferred for its gate. */
static const char *gate_order(const struct lock *lock)
{
    static const char *const orders[] = { "abc", "bca", "cab" };

    return orders[lock->hold->name->hash % 3];
}

CASE(gate_has_one_renewal_in_flight)
{
    struct lock *lock = acquire(WAIT_MS);

    occupy("abc");
    client.delays_gate = true;
    deliver("abcc");
    for (int i = 0; i < 3; i++) {
        advance_ms(500);
        deliver(gate_order(lock) + 1);
    }
    assert_non_null(strstr(pending(), "gate"));
    assert_null(strstr(strstr(pending(), "gate") + 1, "gate"));
}

CASE(gate_needs_a_connected_node)
{
    acquire(WAIT_MS);
    occupy("a");
    deliver("ab");
    stop_nodes("abc");
    advance_ms(STRAGGLER_MS);
    assert_int_equal(client.n_sent[PAWLI_OP_ACQUIRE], 0);
}

CASE(cancel_and_detach_pass_the_gate_on)
{
    struct lock *lock = acquire(WAIT_MS);

    occupy("abc");
    deliver_all();
    cancel(lock);
    assert_string_equal(nodes_with(gate_key()), "");
    lock = acquire(WAIT_MS);
    poll_again();
    run_on("abc", "DEL k");
    deliver_all();
    detach(lock);
    advance_ms(0);
    assert_string_equal(nodes_with(gate_key()), "");
}

CASE(stuck_gate_only_delays_a_waiter)
{
    struct lock *lock;

    occupy("abc");
    lock = queue_at_gate(WAIT_MS);
    advance_ms(900);
    assert_pending("||");
    advance_ms(100);
    assert_pending("yield|yield|yield");
    deliver_all();
    assert_int_equal(client.n_sent[PAWLI_OP_RELEASE], 0);
    run_on("abc", "DEL k");
    advance_ms(1000);
    deliver_all();
    assert_int_equal(lock->acquired, 0);
    assert_string_equal(queue_node(), "");
}

CASE(waiter_contends_as_soon_as_it_gets_the_gate)
{
    struct lock *lock;

    occupy("abc");
    lock = queue_at_gate(WAIT_MS);
    run_on_gates("DEL %s");
    advance_ms(900);
    assert_pending("contend|contend|contend");
    cancel(lock);
    deliver_all();

    queue_at_gate(WAIT_MS); /* an attempt in flight goes on */
    advance_ms(1000);
    run_on_gates("DEL %s");
    advance_ms(900);
    assert_pending("yield|yield|yield");
}

CASE(wait_timeout_does_not_cut_off_the_attempt_after_a_handoff)
{
    struct lock *lock;

    occupy("abc");
    lock = queue_at_gate(2000);
    run_on("abc", "DEL k");
    run_on_gates("DEL %s");
    advance_ms(2100);
    deliver_all();
    assert_int_equal(lock->acquired, 0);
}

CASE(waiter_leaves_the_gate_of_a_failing_node)
{
    const char *first;

    occupy("abc");
    queue_at_gate(WAIT_MS);
    first = queue_node();
    advance_ms(1000);
    fail_with(first, PAWL_ENOTREADY);
    deliver_all();
    assert_true(*queue_node() != '\0' && queue_node() != first);
}

/* Runs the next attempt of a queued waiter. Its first-choice node votes later than the others. */
static void poll_with_delays(const struct lock *lock, int64_t majority_ms, int64_t extra_ms)
{
    advance_ms(1000);
    advance_ms(majority_ms);
    deliver(gate_order(lock) + 1);
    advance_ms(extra_ms);
    deliver_all();
}

CASE(waiter_leaves_the_queue_of_a_node_that_keeps_lagging)
{
    struct lock *lock;
    const char *first;

    occupy("abc");
    lock = queue_at_gate(LEASE_MS);
    first = queue_node();
    for (int i = 0; i < 5; i++)
        poll_with_delays(lock, 400, 100); /* all nodes are slow */
    for (int i = 0; i < 3; i++)
        poll_with_delays(lock, 0, 50);
    assert_string_equal(queue_node(), first);
    for (int i = 0; i < 5; i++)
        poll_with_delays(lock, 0, 50);
    assert_true(*queue_node() != '\0' && queue_node() != first);

    for (int i = 0; i < 3; i++)
        poll_with_delays(lock, 0, 0);
    cancel(lock);
    queue_at_gate(WAIT_MS);
    assert_string_equal(queue_node(), first);
}

CASE(waiter_polls_without_a_gate_that_fails_or_that_its_owner_may_hold)
{
    occupy("abc");
    run_on_gates("LPUSH %s item");
    for (int i = 0; i < 2; i++) {
        struct lock *lock = acquire(WAIT_MS);

        lock->owner_token = i == 0;
        poll_again();
        poll_again();
        assert_pending("contend|contend|contend");
        assert_int_equal(client.n_sent[PAWLI_OP_ACQUIRE], i);
        cancel(lock);
        deliver_all();
    }
}

CASE(waiter_that_has_only_yielded_ends_as_a_try)
{
    struct lock *lock;

    run_on("abc", "SET k foreign"); /* the same reply as to a yield: busy, without a token */
    lock = queue_at_gate(2000);
    advance_ms(1000);
    assert_pending("yield|yield|yield");
    deliver_all();
    advance_ms(500);
    assert_pending("acquire|acquire|acquire");
    cancel(lock);
    deliver_all();

    lock = queue_at_gate(100);
    advance_ms(100);
    assert_pending("acquire|acquire|acquire");
    inject("a", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 7 });
    fail_with("b", PAWLI_STALE_TOKEN);
    deliver("c");
    assert_pending("||"); /* it backs off after a split vote */
    advance_ms(POLL_MS);
    deliver_all();
    assert_int_equal(lock->acquired, PAWL_EBUSY);

    acquire(100);
    advance_ms(200);
    poll_again();
    assert_pending("acquire|acquire|acquire");
    assert_string_equal(queue_node(), "");
}

CASE(queued_waiter_still_yields_in_its_last_attempt)
{
    struct lock *lock;

    occupy("abc");
    lock = queue_at_gate(1000);
    advance_ms(500);
    assert_pending("yield|yield|yield");
    deliver_all();
    advance_ms(500);
    assert_int_equal(lock->acquired, PAWL_EBUSY);
}

CASE(timeout_between_attempts_reports_an_outage)
{
    struct lock *lock = acquire(400);

    run_on_gates("SET %s foreign");
    stop_nodes(gate_order(lock) + 1);
    inject("abc", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 7 });
    advance_ms(400);
    assert_int_equal(lock->acquired, PAWL_ECONNECT);
}

/* ---- The nodes ---- */

CASE(startup_waits_briefly_for_the_last_node)
{
    assert_int_equal(client.state, 0);
    reopen("abc", 0, 'c');
    assert_false(is_idle());
    acquire(0);
    advance_ms(STRAGGLER_MS / 2);
    assert_pending("||");
    advance_ms(STRAGGLER_MS / 2);
    assert_pending("acquire|acquire|acquire");
    reopen("abc", 0, 'c'); /* closed while it waits */
}

CASE(startup_needs_a_majority)
{
    struct lock *lock;

    reopen("abc", 0, 'c');
    stop_nodes("a");
    lock = acquire(STRAGGLER_MS);
    lock->hold->attempt_until_ns = lock->hold->deadline_ns;
    advance_ms(8 * STRAGGLER_MS);
    assert_int_equal(client.state, NO_RESULT);
    assert_int_equal(lock->acquired, PAWL_ECONNECT);
}

static struct pawli_node *node_of(char node)
{
    return pawli_voter_node(&pawli_quorum_of(client.store)->voters[node - 'a']);
}

/* Reports a handshake that has found this run id. */
static void identify(char node, const char *run_id)
{
    const struct pawli_store_env *env = &pawli_quorum_of(client.store)->voters[node - 'a'].env;

    memmove(node_of(node)->server.run_id, run_id, strlen(run_id) + 1);
    env->state(env->arg, 0, "");
}

CASE(unidentified_node_has_no_vote)
{
    struct lock *lock;

    identify('a', "");
    identify('a', "");
    assert_int_equal(client.n_sent[PAWLI_OP_RENEW], 1); /* one probe at a time */
    lock = acquire(0);
    deliver("ab");
    assert_int_equal(lock->acquired, NO_RESULT);
    deliver("c");
    assert_int_equal(lock->acquired, 0);
}

CASE(duplicate_node_stops_the_client_although_a_majority_is_left)
{
    struct lock *lock;

    identify('a', node_of('b')->server.run_id);
    lock = acquire(WAIT_MS);
    advance_ms(0);
    assert_int_equal(lock->acquired, PAWL_EURL);
}

CASE(nothing_is_proposed_until_a_majority_has_connected)
{
    stop_nodes("ab");
    node_of('a')->clock.known = node_of('b')->clock.known = false;
    acquire(WAIT_MS);
    advance_ms(1000);
    assert_pending("||");
    start_nodes("a");
    assert_pending("yield|yield|yield");
}

CASE(outage_begins_when_the_majority_is_lost)
{
    struct pawli_outage outage;
    struct lock *lock;
    int64_t lost_ns;

    release(hold());
    stop_nodes("b");
    advance_ms(1000);
    assert_int_equal(pawli_redlock_backend.outage(client.store, NULL).error, 0);
    lost_ns = pawli_boot_ns();
    for (int i = 0; i < 2; i++) {
        stop_nodes(i == 0 ? "a" : "c");
        client.state = NO_RESULT;
        advance_ms(1000);
        assert_int_equal(client.state, PAWL_ECONNECT); /* after every failed attempt */
        outage = pawli_redlock_backend.outage(client.store, NULL);
        assert_int_equal(outage.error, PAWL_ECONNECT);
        assert_in_range(outage.since_ns, lost_ns, lost_ns + 500 * MS);
    }
    lock = acquire(0); /* does not wait for the release */
    advance_ms(0);
    deliver_all();
    assert_int_equal(lock->acquired, PAWL_ECONNECT);
    start_nodes("ab");
    assert_int_equal(client.state, 0);
}

CASE(reconnect_restores_holds_and_leaves_attempts_alone)
{
    hold();
    acquire(WAIT_MS);
    stop_nodes("bc");
    start_nodes("c");
    assert_pending("yield renew|yield renew|yield renew");
}

CASE(restart_begins_the_recovery_period_without_an_acquire)
{
    reopen("abc", 30, 0);
    assert_int_equal(client.store->max_lease_ms, 30000);
    assert_false(has_recovery_marker(server('a')));
    for (int i = 0; i < 2; i++) {
        stop_nodes("a");
        start_nodes("a");
        assert_true(has_recovery_marker(server('a')));
        assert_true(pawli_quorum_of(client.store)->voters[0].failing); /* so it gets no gate */
    }
}

CASE(clock_step_of_a_node_revalidates_the_leases)
{
    node_of('a')->clock.high_us -= 3600 * MS;
    hold();
    assert_true(client.n_revalidations > 0);
}

/* ---- Queries ---- */

static struct pawli_query query;
static int query_result;

static void on_query_done(struct pawli_query *done, int result, const char *detail)
{
    (void)detail;
    assert_int_equal(query_result, NO_RESULT);
    query_result = result;
    if (done->info != NULL)
        done->token = done->info->holders[0]->token;
    pawl_lock_info_free(done->info);
}

static void start_query(const struct lock *lock, enum pawli_query_kind kind, uint64_t token)
{
    query = (struct pawli_query){
        .kind = kind, .name = lock->hold->name, .token = token, .done = on_query_done
    };
    query_result = NO_RESULT;
    if (pawli_redlock_query(client.store, &query) < 0)
        query_result = PAWL_ENOMEM;
}

CASE(lock_counts_as_held_if_silent_nodes_could_complete_its_majority)
{
    struct lock *lock = hold();

    run_on("ab", "DEL k");
    start_query(lock, PAWLI_QUERY_HOLDERS, 0);
    deliver("cab");
    assert_int_equal(query_result, PAWL_ENOTLOCKED);
    start_query(lock, PAWLI_QUERY_HOLDERS, 0);
    fail_with("b", PAWL_ECONNECT);
    deliver("ac");
    assert_int_equal(query_result, 0);
    start_query(lock, PAWLI_QUERY_REVOKE, 1);
    fail_with("b", PAWL_ECONNECT);
    deliver("ac");
    assert_int_equal(query_result, PAWL_ENOTHELD);
    start_query(lock, PAWLI_QUERY_REVOKE, 0);
    fail_with("ab", PAWL_ECONNECT);
    deliver("c");
    assert_int_equal(query_result, PAWL_ECONNECT);
}

CASE(query_reports_what_the_majority_has)
{
    struct lock *lock;

    occupy("a");
    lock = hold();
    start_query(lock, PAWLI_QUERY_INSPECT, 0);
    fail_with("b", PAWL_ENOPERM); /* the gate is retried without the queues of other prefixes */
    deliver("acbbc");
    deliver("a");
    assert_int_equal(query.token, lock->grant.token);
    start_query(lock, PAWLI_QUERY_INSPECT, 0);
    deliver("abc"); /* only the requests for the gate */
    advance_ms(STRAGGLER_MS);
    run_on("a", "DEL k");
    run_on("bc", "HSET f owner 1");
    run_on("bc", "PEXPIRE f 600000");
    run_on("bc", "RENAME f k");
    deliver("abc");
    assert_true(query.info != NULL && query.token == 0);
}

CASE(query_waits_only_briefly_for_a_minority)
{
    struct lock *lock = hold();

    start_query(lock, PAWLI_QUERY_REVOKE, 0);
    deliver("b");
    advance_ms(STRAGGLER_MS);
    assert_int_equal(query_result, NO_RESULT);
    deliver("c");
    advance_ms(STRAGGLER_MS);
    assert_int_equal(query_result, 0);
}

/* ---- Local failures ---- */

CASE(hold_id_is_not_reused_without_random_numbers)
{
    static const enum failing_random refusals[] = { RANDOM_REFUSED, RANDOM_REFUSED };
    struct lock *lock = acquire(WAIT_MS);

    occupy("abc");
    failing_random_set(refusals, 2);
    poll_again();
    assert_int_equal(client.n_sent[PAWLI_OP_ACQUIRE], 0);
    assert_int_equal(lock->acquired, PAWL_ESYSTEM);
}

/* Waits for a lock, and gets a bare majority. */
static void acquire_on_second_attempt(struct lock *lock)
{
    start(lock);
    advance_ms(0);
    inject("ab", (struct pawli_reply){ .code = PAWL_EBUSY, .token = 6 });
    fail_with("cc", PAWL_ENOTHELD);
    advance_ms(1000);
    if (lock->acquired == PAWL_ENOMEM)
        return;
    fail_with("c", PAWL_EBUSY);
    inject("ab", (struct pawli_reply){ .token = 7, .ttl_ms = LEASE_MS });
}

CASE(failed_allocation_is_reported_or_retried)
{
    for (int n = 0; n < 24; n++) {
        struct lock *lock = new_lock("k", ME, WAIT_MS), *detached = new_lock("j", ME, 0);

        failing_alloc_after(n);
        acquire_on_second_attempt(lock);
        advance_ms(2 * STRAGGLER_MS);
        if (lock->acquired != PAWL_ENOMEM) {
            assert_pending("renew|renew|renew");
            release(lock);
        }
        detached->finished =
            pawli_redlock_release_detached(client.store, detached->hold) == PAWL_ENOMEM;
        start_query(lock, PAWLI_QUERY_INSPECT, 0);
        failing_alloc_after(-1);
        reopen("abc", 0, 0);
    }
}

static int open_three_nodes(void **state)
{
    (void)state;
    open_store("abc", 0);
    return 0;
}

static int dump_other_record(void **state)
{
    open_store("abc", 0);
    start(new_lock("k", OTHER, 0));
    deliver_all();
    other_record = server_command(server('a'), "DUMP k");
    return close_store(state);
}

static int free_other_record(void **state)
{
    (void)state;
    freeReplyObject(other_record);
    return 0;
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, open_three_nodes, close_store)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(grant_is_the_least_that_its_majority_confirmed),
        TEST(late_majority_is_refused),
        TEST(majority_after_a_freeze_is_refused),
        TEST(stale_token_is_retried_at_once_and_further_ahead),
        TEST(token_follows_the_median_of_a_majority_of_clocks),
        TEST(try_ends_at_a_busy_majority),
        TEST(try_repeats_a_split_vote_with_new_ids),
        TEST(try_spreads_its_retries_over_several_round_trips_up_to_a_limit),
        TEST(wait_that_has_timed_out_spreads_its_retries_like_a_try),
        TEST(split_vote_is_retried_at_once_by_a_waiter_or_on_near_nodes),
        TEST(each_attempt_waits_longer_for_the_deciding_node),
        TEST(failed_node_does_not_shorten_the_wait_for_a_slow_one),
        TEST(temporary_error_is_reported_unless_another_blocks_the_majority),
        TEST(waiter_retries_only_temporary_errors),
        TEST(try_and_short_wait_search_for_servers_for_a_limited_time),
        TEST(timeout_reports_busy_only_if_a_majority_still_replies),
        TEST(bare_majority_is_repaired),
        TEST(repair_is_repeated_until_a_competitor_has_released_its_vote),
        TEST(repair_gives_up_on_a_vote_that_is_never_released),
        TEST(late_vote_that_disagrees_about_the_token_is_repaired),
        TEST(repair_is_not_attempted_without_a_chance),
        TEST(minority_does_not_restore_a_lost_lock),
        TEST(released_hold_is_not_restored),
        TEST(renewal_and_restore_last_only_as_long_as_the_majority),
        TEST(restore_waits_for_a_resent_acquire),
        TEST(renewal_reports_a_loss_only_if_no_majority_is_possible),
        TEST(release_that_overtakes_a_renewal_is_not_a_loss),
        TEST(release_reports_at_a_majority_and_retries_the_rest_until_the_lease_ends),
        TEST(release_without_a_majority_gives_up),
        TEST(release_without_agreement_waits_briefly_for_the_last_node),
        TEST(release_reports_a_hold_that_a_majority_lacks),
        TEST(release_of_a_detached_hold_reports_the_holds_that_are_left),
        TEST(acquire_without_a_reply_gets_a_tombstone),
        TEST(acquire_that_is_resent_after_its_release_is_released_again),
        TEST(unsent_acquire_is_withdrawn),
        TEST(sibling_inherits_the_nodes_of_a_released_hold),
        TEST(last_sibling_stores_the_minimum_hold),
        TEST(node_with_another_hold_does_not_confirm_a_minimum_hold),
        TEST(replace_is_followed_by_a_release_if_the_hold_may_remain),
        TEST(release_of_a_lost_hold_still_counts_its_sibling),
        TEST(equal_token_alone_does_not_make_a_sibling),
        TEST(acquire_waits_only_for_earlier_releases_of_its_owner),
        TEST(first_waiter_polls_and_keeps_the_gate_until_its_release),
        TEST(gate_has_one_renewal_in_flight),
        TEST(gate_needs_a_connected_node),
        TEST(cancel_and_detach_pass_the_gate_on),
        TEST(stuck_gate_only_delays_a_waiter),
        TEST(waiter_contends_as_soon_as_it_gets_the_gate),
        TEST(wait_timeout_does_not_cut_off_the_attempt_after_a_handoff),
        TEST(waiter_leaves_the_gate_of_a_failing_node),
        TEST(waiter_leaves_the_queue_of_a_node_that_keeps_lagging),
        TEST(waiter_polls_without_a_gate_that_fails_or_that_its_owner_may_hold),
        TEST(waiter_that_has_only_yielded_ends_as_a_try),
        TEST(queued_waiter_still_yields_in_its_last_attempt),
        TEST(timeout_between_attempts_reports_an_outage),
        TEST(startup_waits_briefly_for_the_last_node),
        TEST(startup_needs_a_majority),
        TEST(unidentified_node_has_no_vote),
        TEST(duplicate_node_stops_the_client_although_a_majority_is_left),
        TEST(nothing_is_proposed_until_a_majority_has_connected),
        TEST(outage_begins_when_the_majority_is_lost),
        TEST(reconnect_restores_holds_and_leaves_attempts_alone),
        TEST(restart_begins_the_recovery_period_without_an_acquire),
        TEST(clock_step_of_a_node_revalidates_the_leases),
        TEST(lock_counts_as_held_if_silent_nodes_could_complete_its_majority),
        TEST(query_reports_what_the_majority_has),
        TEST(query_waits_only_briefly_for_a_minority),
        TEST(hold_id_is_not_reused_without_random_numbers),
        TEST(failed_allocation_is_reported_or_retried),
    };

    return cmocka_run_group_tests(tests, dump_other_record, free_other_record);
}
