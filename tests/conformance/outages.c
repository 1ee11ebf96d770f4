/* A store that stops replying, and later continues with its data. */
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "fixture.h"

/* Gives client_a the default timeouts, which an outage of a few seconds exceeds. */
static void use_default_timeouts(void)
{
    pawl_client_close(client_a);
    EXPECT(pawl_client_open(store_url, NULL, &client_a), PAWL_OK);
    EXPECT(pawl_client_ready(client_a, TIMEOUT_MS), PAWL_OK);
}

/* A leaked grant or queue entry would keep its 30 s lease, so this acquire would time out. */
static void expect_nothing_leaked(void)
{
    pawl_lock_free(acquire(client_b, options_for(NULL)));
}

TEST(outage_during_a_wait_is_reported_as_an_error_not_as_busy)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct pawl_lock_options options = options_for(NULL);
    struct waiter waiter;

    use_default_timeouts();
    options.wait_ms = 2500;
    waiter_start(&waiter, client_a, options);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).waits == 1);
    pause_store();
    expect_store_error(waiter_result(&waiter));
    expect_store_error(try_acquire(client_a, options));
    resume_store();
    pawl_lock_free(lock);
    expect_nothing_leaked();
}

TEST(outage_shorter_than_a_try_does_not_fail_a_short_wait)
{
    struct pawl_lock_options options = options_for(NULL);
    struct waiter granted, canceled = { 0 };
    char other_name[sizeof name + 8];

    /* With the same name, the canceled request could reach the store first and make it busy. */
    (void)snprintf(other_name, sizeof other_name, "%s:other", name);
    use_default_timeouts();
    options.wait_ms = 20;
    pause_store();
    waiter_start(&granted, client_a, options);
    EXPECT(pawl_lock_acquire_async(client_a, other_name, &options, waiter_complete, &canceled,
                                   &canceled.id),
           PAWL_OK);
    ALWAYS(300, !waiter_is_done(&granted) && !waiter_is_done(&canceled));
    EXPECT(pawl_cancel(client_a, canceled.id), PAWL_OK);
    EXPECT(waiter_result(&canceled), PAWL_ECANCELED);
    resume_store();
    expect_grant_and_release(&granted);
}

TEST(outage_shorter_than_a_try_reports_a_busy_lock_to_a_short_wait)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct pawl_lock_options options = options_for(NULL);
    struct waiter waiter;

    use_default_timeouts();
    options.wait_ms = 20;
    pause_store();
    waiter_start(&waiter, client_a, options);
    ALWAYS(300, !waiter_is_done(&waiter));
    resume_store();
    EVENTUALLY(2000, waiter_is_done(&waiter)); /* It does not queue for the time of a try. */
    EXPECT(waiter_result(&waiter), PAWL_EBUSY);
    pawl_lock_free(lock);
    expect_nothing_leaked();
}

/* Returns how long an acquire took to fail. */
static int64_t time_to_fail_ms(int64_t wait_ms)
{
    struct pawl_lock_options options = options_for(NULL);
    struct pawl_lock *lock = NULL;
    int64_t start_ms = now_ms();

    options.wait_ms = wait_ms;
    expect_store_error(pawl_lock_acquire(client_a, name, &options, &lock));
    return now_ms() - start_ms;
}

static void expect_search(int64_t min_ms, int64_t max_ms)
{
    assert_in_range(time_to_fail_ms(PAWL_NO_WAIT), min_ms - 10, max_ms + slack_ms(3000));
}

static void expect_fast_failures_until_resumed(void)
{
    struct waiter waiter;

    for (int i = 0; i < 2; i++) {
        assert_in_range(time_to_fail_ms(PAWL_NO_WAIT), 0, slack_ms(500));
        assert_in_range(time_to_fail_ms(200), 190, slack_ms(1000));
    }
    waiter_start(&waiter, client_a, options_for(NULL));
    ALWAYS(200, !waiter_is_done(&waiter));
    resume_store();
    expect_grant_and_release(&waiter);
    EVENTUALLY(2000, try_acquire(client_a, options_for(NULL)) == PAWL_OK);
}

TEST(outage_that_is_known_fails_a_try_at_once)
{
    struct pawl_client_options options = { PAWL_SIZE, .connect_timeout_ms = 600,
                                           .command_timeout_ms = 600 };

    pawl_client_close(client_a);
    EXPECT(pawl_client_open(store_url, &options, &client_a), PAWL_OK);
    EXPECT(pawl_client_ready(client_a, TIMEOUT_MS), PAWL_OK);
    pause_store();
    expect_search(1200, 1200);
    /* An outage is known once an attempt to reconnect has failed. If a busy machine holds this
     * process up for one of these short timeouts, that happens only during the second try. */
    (void)time_to_fail_ms(PAWL_NO_WAIT);
    expect_fast_failures_until_resumed();
}

TEST(outage_is_known_after_one_try_with_the_defaults)
{
    use_default_timeouts();
    pause_store();
    expect_search(4000, 8500); /* The last request of the search may take a command timeout. */
    expect_fast_failures_until_resumed();
}

TEST(outage_does_not_delay_a_cancel)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct waiter queued, in_flight;

    waiter_start(&queued, client_a, options_for(NULL));
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).waits == 1);
    pause_store();
    pawl_lock_free(lock);
    waiter_start(&in_flight, client_a, options_for(NULL));
    ALWAYS(100, !waiter_is_done(&in_flight));
    EXPECT(pawl_cancel(client_a, queued.id), PAWL_OK);
    EXPECT(pawl_cancel(client_a, in_flight.id), PAWL_OK);
    EXPECT(waiter_result(&queued), PAWL_ECANCELED);
    EXPECT(waiter_result(&in_flight), PAWL_ECANCELED);
    resume_store();
    expect_nothing_leaked();
}

TEST(outage_times_out_a_release_which_continues_in_the_background)
{
    use_default_timeouts();
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));

    pause_store();
    expect_store_error(pawl_lock_release(lock));
    assert_non_null(strstr(pawl_error_detail(), " ms")); /* States when the lease expires. */
    EXPECT(release(lock), PAWL_ENOTHELD);
    resume_store();
    expect_nothing_leaked();
}

TEST(outage_does_not_block_closing_a_client)
{
    use_default_timeouts();
    struct pawl_lock *lock = acquire(client_a, with_short_lease(options_for(NULL)));

    pause_store();
    pawl_client_close(client_a);
    client_a = NULL;
    pawl_lock_free(lock);
    resume_store();
    expect_nothing_leaked();
}

TEST(outage_shorter_than_the_lease_puts_the_lock_at_risk_and_keeps_it)
{
    struct events events;
    struct pawl_lock_options options = with_events(options_for(NULL), &events);

    use_default_timeouts();
    options.lease_ms = 5000;
    struct pawl_lock *lock = acquire(client_a, options);
    pause_store();
    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_AT_RISK) == 1);
    expect_store_error(events.last[PAWL_EVENT_AT_RISK]);
    EXPECT(pawl_lock_check(lock), PAWL_OK);
    assert_false(fd_readable(pawl_lock_fd(lock)));
    resume_store();
    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_RECOVERED) == 1);
    EXPECT(pawl_lock_check(lock), PAWL_OK);
    EXPECT(pawl_lock_renewal_error(lock), PAWL_OK);
    pawl_lock_free(lock);
    assert_string_equal(events.order, "RC");
}

TEST(outage_longer_than_the_lease_loses_the_lock_but_not_the_owners_next_one)
{
    struct events events;
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct pawl_lock *lock = acquire(client_a, with_events(options, &events));

    pause_store();
    pause_ms(pawl_lock_lease_ms(lock));
    EXPECT(pawl_lock_check(lock), PAWL_ELOST_UNREACHABLE);
    expect_loss(lock, &events, PAWL_ELOST_UNREACHABLE);
    assert_string_equal(events.order, "RL");
    assert_int_equal(stats_of(client_a).lost_unreachable, 1);
    assert_true(pawl_lock_renewal_error(lock) < 0);
    EXPECT(pawl_lock_check(lock), PAWL_ELOST_UNREACHABLE);
    assert_string_not_equal(pawl_error_detail(), pawl_strerror(PAWL_ELOST_UNREACHABLE));
    EXPECT(release(lock), PAWL_ELOST_UNREACHABLE);
    resume_store();

    pause_ms(1000); /* Just after a stall, a store may grant only a part of the lease. */
    lock = acquire(client_a, options);
    pause_ms(pawl_lock_lease_ms(lock));
    EXPECT(pawl_lock_check(lock), PAWL_OK);
    pawl_lock_free(lock);
}

static void count_until_lost(void *n_events, struct pawl_lock *lock, enum pawl_event event,
                             int result)
{
    (void)event;
    (void)result;
    atomic_fetch_add((atomic_int *)n_events, 1);
    while (!pawl_is_lost(pawl_lock_check(lock)))
        pause_ms(5);
    pause_ms(100);
}

/* The loss is queued while pawl_lock_free() waits for the callback of the previous event. */
TEST(outage_delivers_no_event_after_a_free_that_had_to_wait)
{
    static atomic_int n_events;
    struct pawl_lock_options options = with_short_lease(options_for(NULL));

    options.on_event = count_until_lost;
    options.on_event_arg = &n_events;
    struct pawl_lock *lock = acquire(client_a, options);
    pause_store();
    EVENTUALLY(TIMEOUT_MS, n_events == 1);
    pawl_lock_free(lock);
    ALWAYS(200, n_events == 1);
    resume_store();
}
