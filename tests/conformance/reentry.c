/* Reentrancy: hold counts, tokens, and the lease that the holds of one owner share. */
#include <stdio.h>
#include <string.h>

#include "fixture.h"

TEST(reentry_keeps_the_token_and_the_last_release_frees_the_lock)
{
    struct pawl_lock *locks[3];

    for (int i = 0; i < 3; i++) {
        locks[i] = acquire(client_a, options_for(owner));
        assert_int_equal(pawl_lock_hold_count(locks[i]), i + 1);
        assert_int_equal(pawl_lock_token(locks[i]), pawl_lock_token(locks[0]));
    }
    EXPECT(pawl_lock_release(locks[1]), PAWL_STILL_HELD);
    EXPECT(release(locks[1]), PAWL_ENOTHELD);
    EXPECT(release(locks[0]), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(pawl_lock_release(locks[2]), PAWL_OK);
    assert_int_equal(pawl_lock_hold_count(locks[2]), 0);
    pawl_lock_free(locks[2]);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

TEST(new_owner_with_the_same_label_does_not_reenter)
{
    struct pawl_lock *lock = acquire(client_a, options_for(owner));
    struct pawl_owner *other = NULL;

    EXPECT(pawl_owner_new(strchr(pawl_owner_text(owner), ':') + 1, &other), PAWL_OK);
    EXPECT(try_acquire(client_a, options_for(other)), PAWL_EBUSY);
    EXPECT(release(lock), PAWL_OK);
    pawl_owner_free(other);
}

TEST(reentry_does_not_wait_behind_a_waiter)
{
    struct pawl_lock *lock = acquire(client_a, options_for(owner));
    struct waiter waiter;

    waiter_start(&waiter, client_b, options_for(NULL));
    ALWAYS(200, !waiter_is_done(&waiter));
    EXPECT(release(acquire(client_a, options_for(owner))), PAWL_STILL_HELD);
    EXPECT(release(lock), PAWL_OK);
    expect_grant_and_release(&waiter);
}

/* A store may report a handoff only to the next holder, so client_b has an old view of the queue.
 */
TEST(reentry_from_a_client_with_another_waiter_is_not_busy_after_a_handoff)
{
    struct pawl_lock_options briefly = options_for(owner);
    struct waiter next, unrelated;

    REQUIRE(PAWL_CAP_FIFO);
    REQUIRE(PAWL_CAP_SHARED_OWNER);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    enqueue(&next, client_a, options_for(owner));
    enqueue(&unrelated, client_b, options_for(NULL));
    EXPECT(release(lock), PAWL_OK);
    EXPECT(waiter_result(&next), PAWL_OK);
    briefly.wait_ms = 1;
    EXPECT(release(acquire(client_b, briefly)), PAWL_STILL_HELD);
    EXPECT(release(next.lock), PAWL_OK);
    expect_grant_and_release(&unrelated);
}

TEST(reentry_from_another_client_works_or_is_refused)
{
    struct pawl_lock *lock = acquire(client_a, options_for(owner));
    struct pawl_owner *parsed = NULL;

    EXPECT(pawl_owner_parse(pawl_lock_owner(lock), &parsed), PAWL_OK);
    if (supports(PAWL_CAP_SHARED_OWNER)) {
        struct pawl_lock *inner = acquire(client_b, options_for(parsed));

        assert_int_equal(pawl_lock_token(inner), pawl_lock_token(lock));
        assert_int_equal(pawl_lock_hold_count(inner), 2);
        EXPECT(release(lock), PAWL_STILL_HELD);
        lock = inner;
    } else {
        EXPECT(try_acquire(client_b, options_for(parsed)), PAWL_ENOTSUP);
    }
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(lock), PAWL_OK);
    pawl_owner_free(parsed);
}

TEST(two_waiters_of_one_owner_enter_together)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct waiter first, second;

    waiter_start(&first, client_a, options_for(owner));
    waiter_start(&second, supports(PAWL_CAP_SHARED_OWNER) ? client_b : client_a,
                 options_for(owner));
    ALWAYS(300, !waiter_is_done(&first) && !waiter_is_done(&second));
    EXPECT(release(lock), PAWL_OK);
    EXPECT(waiter_result(&first), PAWL_OK);
    EXPECT(waiter_result(&second), PAWL_OK);
    assert_int_equal(pawl_lock_token(first.lock), pawl_lock_token(second.lock));
    EXPECT(release(first.lock), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(second.lock), PAWL_OK);
}

TEST(shorter_unrenewed_inner_hold_does_not_stop_renewal)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct pawl_lock *outer = acquire(client_a, options);

    options.lease_ms = SHORT_LEASE_MS / 2;
    options.flags = PAWL_NO_RENEW;
    struct pawl_lock *inner = acquire(client_a, options);
    ALWAYS(pawl_lock_lease_ms(outer) + 500,
           pawl_lock_check(outer) == PAWL_OK && pawl_lock_check(inner) == PAWL_OK);
    EXPECT(release(inner), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
}

/* The holder that remains renews a short lease, but the other one was promised the long lease. */
TEST(renewal_never_shortens_the_lease_of_an_inner_hold)
{
    REQUIRE(PAWL_CAP_SHARED_OWNER);
    struct pawl_lock *outer = acquire(client_a, with_short_lease(options_for(owner)));
    struct pawl_lock *inner = acquire(client_b, options_for(owner));
    uint64_t renewals = stats_of(client_a).renewals;

    EXPECT(pawl_lock_extend(outer, SHORT_LEASE_MS), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).renewals > renewals);
    EXPECT(release(outer), PAWL_STILL_HELD);
    struct pawl_lock_info *info = inspect();
    assert_true(info->holders[0]->remaining_ms > 2 * SHORT_LEASE_MS);
    assert_true(pawl_lock_remaining_ms(inner) > 2 * SHORT_LEASE_MS);
    pawl_lock_info_free(info);
    EXPECT(release(inner), PAWL_OK);
}

/* The short lease of the hold that remains makes the next renewal due at once. */
TEST(renewal_is_not_late_for_a_lease_that_became_shorter)
{
    struct pawl_lock *outer = acquire(client_a, with_short_lease(options_for(owner)));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));

    pause_ms(SHORT_LEASE_MS * 2 / 3);
    EXPECT(release(inner), PAWL_STILL_HELD);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).renewals > 0);
    assert_int_equal(stats_of(client_a).late_renewals, 0);
    EXPECT(release(outer), PAWL_OK);
}

TEST(loss_found_by_a_release_ends_the_other_holds)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    struct pawl_lock *inner = acquire(client_a, without_renewal(options_for(owner)));

    force_release_now();
    EXPECT(release(inner), PAWL_ELOST_TAKEN);
    EVENTUALLY(5000, pawl_lock_check(outer) == PAWL_ELOST_TAKEN); /* Before the first renewal. */
    EXPECT(release(outer), PAWL_ELOST_TAKEN);
    assert_int_equal(stats_of(client_a).lost_taken, 1);
}

TEST(loss_found_by_a_reentry_in_the_store_ends_the_outer_hold)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));

    force_release_now();
    struct pawl_lock *next = acquire(client_b, options_for(NULL));
    EXPECT(try_acquire(client_a, without_renewal(options_for(owner))), PAWL_EBUSY);
    EVENTUALLY(5000, pawl_lock_check(outer) == PAWL_ELOST_TAKEN); /* Before the first renewal. */
    EXPECT(release(outer), PAWL_ELOST_TAKEN);
    EXPECT(release(next), PAWL_OK);
}

/* ---- Re-entry without a request ---- */

TEST(outage_does_not_delay_a_nested_acquire_and_release)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));

    pause_store();
    struct pawl_lock *inner = acquire(client_a, with_short_lease(options_for(owner)));
    assert_int_equal(pawl_lock_lease_ms(inner), pawl_lock_lease_ms(outer));
    EXPECT(release(outer), PAWL_STILL_HELD);
    assert_int_equal(pawl_lock_hold_count(inner), 1);
    resume_store();
    EXPECT(release(inner), PAWL_OK);
    assert_false(is_locked());

    struct pawl_stats stats = stats_of(client_a);
    assert_int_equal(stats.acquires, 2);
    assert_int_equal(stats.reentries, 1);
    assert_int_equal(stats.releases, 2);
    assert_int_equal(stats.held + stats.waiting, 0);
}

TEST(outage_stops_reentry_into_a_lock_at_risk)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct events events;
    struct pawl_lock *outer = acquire(client_a, with_events(options, &events));

    pause_store();
    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_AT_RISK) == 1);
    assert_int_not_equal(try_acquire(client_a, options), PAWL_OK);
    resume_store();
    pawl_lock_free(outer);
}

TEST(nested_handle_keeps_the_lock_renewed_after_the_outer_release)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct pawl_lock *outer = acquire(client_a, options);
    struct pawl_lock *inner = acquire(client_a, options);

    EXPECT(release(outer), PAWL_STILL_HELD);
    ALWAYS(pawl_lock_lease_ms(inner) + 500, pawl_lock_check(inner) == PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    if (supports(PAWL_CAP_EXTEND)) {
        EXPECT(pawl_lock_extend(inner, 10 * SHORT_LEASE_MS), PAWL_OK);
        assert_true(pawl_lock_remaining_ms(inner) > 5 * SHORT_LEASE_MS);
    }
    EXPECT(release(inner), PAWL_OK);
    assert_false(is_locked());
}

static int64_t stored_count(void)
{
    struct pawl_lock_info *info = inspect();
    int64_t count = info->holders[0]->count;

    pawl_lock_info_free(info);
    return count;
}

TEST(store_shows_a_nested_handle_before_the_next_regular_renewal)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    int64_t interval_ms = pawl_lock_lease_ms(outer) / 4;
    struct pawl_lock *inner = acquire(client_a, options_for(owner));

    EVENTUALLY(interval_ms, stored_count() == 2);
    EXPECT(release(outer), PAWL_STILL_HELD);
    EVENTUALLY(interval_ms, stored_count() == 1);
    EXPECT(release(inner), PAWL_OK);
    assert_false(is_locked());
}

TEST(continuous_reentry_does_not_stop_renewal)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct pawl_lock *outer = acquire(client_a, options);

    starved_reset();
    while (stats_of(client_a).renewals == 0) {
        EXPECT(release(acquire(client_a, options)), PAWL_STILL_HELD);
        pause_ms(1); /* The engine thread stays parked while calls follow each other so closely. */
    }
    assert_true(stats_of(client_a).late_renewals == 0 || starved_ms() > SHORT_LEASE_MS / 8);
    EXPECT(release(outer), PAWL_OK);
}

TEST(reentry_with_a_longer_lease_gets_it)
{
    REQUIRE(PAWL_CAP_EXTEND);
    struct pawl_lock *outer = acquire(client_a, with_short_lease(options_for(owner)));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));

    assert_true(pawl_lock_remaining_ms(inner) > 2 * SHORT_LEASE_MS);
    EXPECT(release(inner), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
}

TEST(reentry_with_a_minimum_hold_gets_it)
{
    REQUIRE(PAWL_CAP_MIN_HOLD);
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *outer = acquire(client_a, options);

    options.min_hold_ms = TIMEOUT_MS;
    EXPECT(release(acquire(client_a, options)), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
}

TEST(unrenewed_inner_hold_gets_one_full_lease)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct pawl_lock *outer = acquire(client_a, options);

    options.flags = PAWL_NO_RENEW;
    pause_ms(SHORT_LEASE_MS / 4);
    int64_t start_ms = now_ms();
    struct pawl_lock *inner = acquire(client_a, options);

    EXPECT(release(outer), PAWL_STILL_HELD);
    EVENTUALLY(TIMEOUT_MS, pawl_lock_check(inner) == PAWL_ELOST_EXPIRED);
    assert_true(now_ms() - start_ms > pawl_lock_lease_ms(inner) - SHORT_LEASE_MS / 8);
    pawl_lock_free(inner);
}

TEST(loss_reaches_a_nested_handle)
{
    struct pawl_lock_options options = with_short_lease(options_for(owner));
    struct events events;
    struct pawl_lock *outer = acquire(client_a, options);
    struct pawl_lock *inner = acquire(client_a, with_events(options, &events));

    EXPECT(release(outer), PAWL_STILL_HELD);
    force_release_now();
    expect_loss(inner, &events, PAWL_ELOST_TAKEN);
    pawl_lock_free(inner);
}

TEST(revoked_lock_excludes_others_until_its_last_nested_handle_is_released)
{
    struct pawl_lock_options options = options_for(owner);

    options.lease_ms = 3 * SHORT_LEASE_MS;
    struct pawl_lock *outer = acquire(client_a, options);
    struct pawl_lock *inner = acquire(client_a, options);

    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, pawl_lock_check(inner) == PAWL_ELOST_REVOKED);
    EXPECT(release(outer), PAWL_ELOST_REVOKED);
    ALWAYS(200, is_locked());
    EXPECT(release(inner), PAWL_ELOST_REVOKED);
    EVENTUALLY(5000, !is_locked());
}

TEST(release_does_not_remove_the_hold_of_a_detached_nested_handle)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    char text[PAWL_DETACHED_SIZE];

    EXPECT(pawl_lock_detach(acquire(client_a, options_for(owner)), NULL, 0), PAWL_OK);
    EXPECT(pawl_lock_detach(outer, text, sizeof text), PAWL_ENOTSUP);
    EXPECT(release(outer), PAWL_STILL_HELD);
    ALWAYS(200, is_locked());
}

TEST(nested_handle_can_be_detached_after_the_outer_release)
{
    REQUIRE(PAWL_CAP_DETACH);
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));
    char text[PAWL_DETACHED_SIZE];

    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).renewals > 0); /* The store now counts two. */
    EXPECT(release(outer), PAWL_STILL_HELD);
    EXPECT(pawl_lock_detach(inner, text, sizeof text), PAWL_OK);
    EXPECT(pawl_release_detached(client_b, name, text), PAWL_OK);
    assert_false(is_locked());
}

TEST(close_releases_a_lock_that_only_nested_handles_hold)
{
    struct pawl_client *client = open_client();
    struct pawl_lock *locks[3];

    for (int i = 0; i < 3; i++)
        locks[i] = acquire(client, options_for(owner));
    EXPECT(release(locks[0]), PAWL_STILL_HELD);
    pawl_client_close(client);
    assert_false(is_locked());
    EXPECT(release(locks[1]), PAWL_ECLOSED);
    EXPECT(release(locks[2]), PAWL_ECLOSED);
}

TEST(hold_count_adds_nested_handles_to_the_holds_of_other_clients)
{
    REQUIRE(PAWL_CAP_SHARED_OWNER);
    struct pawl_lock *remote = acquire(client_b, options_for(owner));
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));

    assert_int_equal(pawl_lock_hold_count(inner), 3);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).renewals > 0);
    struct pawl_lock *last = acquire(client_a, without_renewal(options_for(owner)));
    assert_int_equal(pawl_lock_hold_count(last), 4);
    EXPECT(release(last), PAWL_STILL_HELD);
    assert_int_equal(pawl_lock_hold_count(inner), 3);
    EXPECT(release(outer), PAWL_STILL_HELD);
    EXPECT(pawl_lock_release(inner), PAWL_STILL_HELD);
    assert_int_equal(pawl_lock_hold_count(inner), 1);
    pawl_lock_free(inner);
    EXPECT(release(remote), PAWL_OK);
}

TEST(multi_key_lock_reenters_the_names_that_its_owner_holds)
{
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *outer = acquire(client_a, options), *both;
    char other[sizeof name + 2];
    const char *names[] = { name, other };

    (void)snprintf(other, sizeof other, "%s:2", name);
    EXPECT(pawl_lock_acquire_many(client_a, names, 2, &options, &both), PAWL_OK);
    assert_int_equal(pawl_lock_name_token(both, name), pawl_lock_token(outer));
    EXPECT(release(outer), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(both), PAWL_OK);
    assert_false(is_locked());
}

/* A re-entry through the store makes the release take longer. */
TEST(acquire_after_free_does_not_reenter_the_old_grant)
{
    for (int round = 0; round < 4; round++) {
        struct pawl_lock *lock = acquire(client_a, options_for(owner));
        uint64_t old_token = pawl_lock_token(lock);

        if (round > 0)
            EXPECT(release(acquire(client_a, without_renewal(options_for(owner)))),
                   PAWL_STILL_HELD);
        pawl_lock_free(lock);
        lock = acquire(client_a, options_for(owner));
        assert_true(pawl_lock_token(lock) > old_token);
        EXPECT(release(lock), PAWL_OK);
    }
}
