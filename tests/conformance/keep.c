/* pawl_lock_keep(): a lock whose work has ended outlasts its maximum hold time until somebody
 * waits for it. */
#include <stdatomic.h>
#include <stdio.h>

#include "fixture.h"

#define MAX_HOLD_MS SHORT_LEASE_MS
/* Beyond the maximum hold time and the grace period, after which the store would drop the lock. */
#define OVERDUE_MS (MAX_HOLD_MS + SHORT_LEASE_MS / 3 + 500)

static struct pawl_lock_options bounded(void)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));

    options.max_hold_ms = MAX_HOLD_MS;
    return options;
}

static struct pawl_lock *acquire_and_keep(struct pawl_lock_options options)
{
    struct pawl_lock *lock = acquire(client_a, options);

    EXPECT(pawl_lock_keep(lock), PAWL_OK);
    return lock;
}

static atomic_int n_max_hold_lines;

static void count_lines(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                        const char *line)
{
    (void)arg;
    (void)level;
    (void)line;
    n_max_hold_lines += kind == PAWL_LOG_KIND_MAX_HOLD_NEAR || kind == PAWL_LOG_KIND_MAX_HOLD_LOST;
}

TEST(kept_lock_outlasts_the_maximum_hold_until_somebody_waits)
{
    struct pawl_client_options logged = { PAWL_SIZE, .log = count_lines };
    struct pawl_lock_options impatient = options_for(NULL);
    struct events events;

    pawl_client_close(client_a);
    EXPECT(pawl_client_open(store_url, &logged, &client_a), PAWL_OK);
    struct pawl_lock *lock = acquire_and_keep(with_events(bounded(), &events));

    /* A waiter that has left before the maximum hold time does not count. */
    impatient.wait_ms = 20;
    struct pawl_lock *other = NULL;
    EXPECT(pawl_lock_acquire(client_b, name, &impatient, &other), PAWL_EBUSY);
    ALWAYS(OVERDUE_MS, pawl_lock_check(lock) == PAWL_OK);
    struct pawl_lock_info *info = inspect();

    assert_int_equal(info->holders[0]->hard_deadline_ms, 0);
    pawl_lock_info_free(info);
    assert_int_equal(pawl_lock_max_hold_remaining_ms(lock), PAWL_UNLIMITED);
    assert_int_equal(n_max_hold_lines, 0);
    assert_string_equal(events.order, "");
    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_MAX_HOLD);
    assert_string_equal(events.order, "EL");
}

TEST(kept_lock_has_its_whole_maximum_hold_although_somebody_waits)
{
    struct events events;
    int64_t start_ms = now_ms();
    struct pawl_lock *lock = acquire_and_keep(with_events(bounded(), &events));

    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_MAX_HOLD);
    assert_true(now_ms() - start_ms >= MAX_HOLD_MS);
}

TEST(kept_lock_ends_after_a_try_of_another_client)
{
    struct events events;
    struct pawl_lock *lock = acquire_and_keep(with_events(bounded(), &events));

    /* Tries before the maximum hold time do not count, even once the lifetime is lifted. */
    ALWAYS(MAX_HOLD_MS / 2, try_acquire(client_b, options_for(NULL)) == PAWL_EBUSY);
    ALWAYS(OVERDUE_MS - MAX_HOLD_MS / 2, pawl_lock_check(lock) == PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    expect_loss(lock, &events, PAWL_ELOST_MAX_HOLD);
    EXPECT(release(lock), PAWL_ELOST_MAX_HOLD);
    EVENTUALLY(TIMEOUT_MS, try_acquire(client_b, options_for(NULL)) == PAWL_OK);
}

TEST(kept_multi_key_lock_is_renewed_despite_no_renew_until_its_client_tries_a_name)
{
    char second[sizeof name + 8];
    const char *names[] = { name, second };
    struct events events;
    struct pawl_lock_options options = with_events(without_renewal(bounded()), &events);
    struct pawl_lock *lock;

    (void)snprintf(second, sizeof second, "%s:second", name);
    EXPECT(pawl_lock_acquire_many(client_a, names, 2, &options, &lock), PAWL_OK);
    EXPECT(pawl_lock_keep(lock), PAWL_OK);
    EXPECT(pawl_lock_keep(lock), PAWL_OK);
    ALWAYS(OVERDUE_MS, pawl_lock_check(lock) == PAWL_OK);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    expect_loss(lock, &events, PAWL_ELOST_MAX_HOLD);
    EXPECT(pawl_lock_release(lock), PAWL_ELOST_MAX_HOLD);
    EXPECT(pawl_lock_keep(lock), PAWL_ENOTHELD);
    pawl_lock_free(lock);
}

TEST(kept_lock_can_be_reentered_after_the_maximum_hold_and_a_hung_reentry_is_bounded)
{
    struct events events;
    struct pawl_lock *outer = acquire_and_keep(bounded());

    ALWAYS(OVERDUE_MS, release(acquire(client_a, bounded())) == PAWL_STILL_HELD);
    /* Unlike those above, this re-entry goes to the store. */
    struct pawl_lock *kept = acquire_and_keep(without_renewal(bounded()));

    EXPECT(pawl_lock_check(kept), PAWL_OK);
    int64_t start_ms = now_ms();
    struct pawl_lock *hung = acquire(client_a, with_events(bounded(), &events));

    assert_int_equal(pawl_lock_token(hung), pawl_lock_token(outer));
    expect_loss(hung, &events, PAWL_ELOST_MAX_HOLD);
    assert_true(now_ms() - start_ms >= MAX_HOLD_MS);
    EXPECT(release(hung), PAWL_ELOST_MAX_HOLD);
    EXPECT(release(kept), PAWL_ELOST_MAX_HOLD);
    EXPECT(release(outer), PAWL_ELOST_MAX_HOLD);
}

TEST(kept_reentry_does_not_suspend_the_maximum_hold_of_a_working_holder)
{
    struct events events;
    struct pawl_lock *outer = acquire(client_a, with_events(bounded(), &events));
    struct pawl_lock *inner = acquire_and_keep(bounded());

    expect_loss(outer, &events, PAWL_ELOST_MAX_HOLD);
    EXPECT(release(inner), PAWL_ELOST_MAX_HOLD);
    EXPECT(release(outer), PAWL_ELOST_MAX_HOLD);
}

TEST(kept_lock_regains_the_lease_that_a_short_maximum_hold_took)
{
    struct pawl_lock_options options = options_for(owner);

    REQUIRE(PAWL_CAP_EXTEND);
    options.max_hold_ms = MAX_HOLD_MS;
    struct pawl_lock *outer = acquire(client_a, options);
    struct pawl_lock *inner = acquire_and_keep(options);

    EXPECT(pawl_lock_keep(outer), PAWL_OK);
    EXPECT(release(outer), PAWL_STILL_HELD);
    EVENTUALLY(TIMEOUT_MS, pawl_lock_remaining_ms(inner) > OVERDUE_MS);
    EXPECT(release(inner), PAWL_OK);
    assert_false(is_locked());
}
