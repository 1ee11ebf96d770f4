/* The maximum hold time: the holder gets EXPIRING, and loses the lock after the grace period. */
#include <stdatomic.h>
#include <string.h>

#include "fixture.h"

/* The grace period is a third of the lease. */
static struct pawl_lock_options bounded(int64_t lease_ms, int64_t max_hold_ms)
{
    struct pawl_lock_options options = options_for(owner);

    options.lease_ms = lease_ms;
    options.max_hold_ms = max_hold_ms;
    return options;
}

TEST(maximum_hold_ends_a_hung_task)
{
    enum { MAX_HOLD_MS = SHORT_LEASE_MS + 500 };
    struct events events;
    int64_t start_ms = now_ms();
    struct pawl_lock *lock =
        acquire(client_a, with_events(bounded(SHORT_LEASE_MS, MAX_HOLD_MS), &events));

    assert_in_range(pawl_lock_max_hold_remaining_ms(lock), 1, MAX_HOLD_MS);
    EVENTUALLY(TIMEOUT_MS, fd_readable(pawl_lock_fd(lock)));
    assert_true(now_ms() - start_ms >= MAX_HOLD_MS - 10);
    assert_int_equal(pawl_lock_max_hold_remaining_ms(lock), 0);
    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_MAX_HOLD);
    assert_string_equal(events.order, "EL");
    assert_int_equal(stats_of(client_a).lost_max_hold, 1);
}

static atomic_int n_warnings, n_losses;

static void count_lines(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                        const char *line)
{
    bool complete = strstr(line, name) != NULL && strstr(line, "hold time of 3 s") != NULL;

    (void)arg;
    n_warnings += complete && kind == PAWL_LOG_KIND_MAX_HOLD_NEAR && level == PAWL_LOG_WARN;
    n_losses += complete && kind == PAWL_LOG_KIND_MAX_HOLD_LOST && level == PAWL_LOG_ERROR;
}

TEST(maximum_hold_is_announced_once_and_both_lines_name_the_limit)
{
    struct pawl_client_options options = { PAWL_SIZE, .log = count_lines };

    pawl_client_close(client_a);
    EXPECT(pawl_client_open(store_url, &options, &client_a), PAWL_OK);
    struct pawl_lock *outer = acquire(client_a, bounded(SHORT_LEASE_MS, 3000));
    struct pawl_lock *inner = acquire(client_a, bounded(SHORT_LEASE_MS, 60000));

    assert_int_equal(pawl_lock_max_hold_ms(inner), 3000);
    EVENTUALLY(TIMEOUT_MS, n_warnings == 1);
    assert_in_range(pawl_lock_max_hold_remaining_ms(outer), 1, 1000);
    EVENTUALLY(TIMEOUT_MS, n_losses == 1);
    assert_int_equal(n_warnings, 1);
    pawl_lock_free(inner);
    pawl_lock_free(outer);
}

TEST(release_during_the_grace_period_succeeds)
{
    struct events events;
    struct pawl_lock *lock = acquire(client_a, with_events(bounded(4000, 4000), &events));

    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_EXPIRING) == 1);
    EXPECT(events.last[PAWL_EVENT_EXPIRING], PAWL_EXPIRING);
    EXPECT(pawl_lock_check(lock), PAWL_EXPIRING);
    if (supports(PAWL_CAP_EXTEND))
        EXPECT(pawl_lock_extend(lock, 3000), PAWL_EXPIRING);
    EXPECT(pawl_lock_release(lock), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
    ALWAYS(300, events_count(&events, PAWL_EVENT_LOST) == 0);
    pawl_lock_free(lock);
}

/* EXPIRING and LOST coincide. A thread woken by the first must see the final result. */
TEST(maximum_hold_without_grace_is_lost_at_once)
{
    /* Falls between two renewals: a pending one would change the reason. */
    struct pawl_lock_options options = bounded(SHORT_LEASE_MS, SHORT_LEASE_MS + 350);

    options.grace_ms = PAWL_NO_GRACE;
    struct pawl_lock *lock = acquire(client_a, options);
    int fd = pawl_lock_fd(lock);
    EVENTUALLY(TIMEOUT_MS, fd_readable(fd));
    EXPECT(release(lock), PAWL_ELOST_MAX_HOLD);
}

TEST(maximum_hold_is_finite_by_default)
{
    enum { DAY_MS = 86400000 };
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_lock_info *info = inspect();

    assert_in_range(pawl_lock_max_hold_remaining_ms(lock), DAY_MS - TIMEOUT_MS, DAY_MS);
    assert_in_range(info->holders[0]->hard_deadline_ms - info->holders[0]->since_ms, DAY_MS,
                    DAY_MS + 6000);
    pawl_lock_info_free(info);
    EXPECT(release(lock), PAWL_OK);

    lock = acquire(client_a, bounded(SHORT_LEASE_MS, PAWL_UNLIMITED));
    info = inspect();
    assert_int_equal(pawl_lock_max_hold_remaining_ms(lock), PAWL_UNLIMITED);
    assert_int_equal(info->holders[0]->hard_deadline_ms, 0);
    pawl_lock_info_free(info);
    EXPECT(release(lock), PAWL_OK);
}

TEST(reentry_and_extend_do_not_move_the_maximum_hold)
{
    enum { MAX_HOLD_MS = 4000, END_MS = MAX_HOLD_MS + MAX_HOLD_MS / 3 + 100, COUNT = 4 };
    struct pawl_client *other = supports(PAWL_CAP_SHARED_OWNER) ? client_b : client_a;
    struct events events[COUNT];
    struct pawl_lock *locks[COUNT];
    struct pawl_lock_options same_grace = options_for(owner);

    /* Another client subtracts its own grace period from the time that is left. */
    same_grace.grace_ms = MAX_HOLD_MS / 3;
    locks[0] = acquire(client_a, with_events(bounded(MAX_HOLD_MS, MAX_HOLD_MS), &events[0]));
    locks[1] = acquire(client_a, with_events(options_for(owner), &events[1]));
    locks[2] = acquire(other, with_events(same_grace, &events[2]));
    if (supports(PAWL_CAP_EXTEND))
        EXPECT(pawl_lock_extend(locks[0], 20000), PAWL_OK);
    for (int i = 0; i < 3; i++) {
        assert_in_range(pawl_lock_max_hold_remaining_ms(locks[i]), 1, END_MS);
        assert_in_range(pawl_lock_remaining_ms(locks[i]), 1, END_MS);
    }
    EVENTUALLY(TIMEOUT_MS, events_count(&events[0], PAWL_EVENT_EXPIRING) == 1);
    locks[3] = acquire(client_a, with_events(options_for(owner), &events[3]));
    EXPECT(pawl_lock_check(locks[3]), PAWL_EXPIRING);
    for (int i = 0; i < COUNT; i++) {
        expect_loss(locks[i], &events[i], PAWL_ELOST_MAX_HOLD);
        assert_string_equal(events[i].order, "EL");
        EXPECT(release(locks[i]), PAWL_ELOST_MAX_HOLD);
    }
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}
