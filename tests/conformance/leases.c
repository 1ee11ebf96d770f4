/* Renewal, expiry, revocation and moving a hold between clients. */
#include <string.h>

#include "fixture.h"

static struct pawl_lock_options short_lease(unsigned flags)
{
    struct pawl_lock_options options = options_for(NULL);

    options.lease_ms = SHORT_LEASE_MS;
    options.flags = flags;
    return options;
}

TEST(holder_and_waiter_outlive_their_leases)
{
    struct pawl_lock *lock = acquire(client_a, short_lease(0));
    struct waiter waiter;

    assert_in_range(pawl_lock_remaining_ms(lock), 1, pawl_lock_lease_ms(lock));
    waiter_start(&waiter, client_b, short_lease(0));
    ALWAYS(pawl_lock_lease_ms(lock) + 1000,
           pawl_lock_check(lock) == PAWL_OK && !waiter_is_done(&waiter));
    EXPECT(release(lock), PAWL_OK);
    uint64_t renewals = stats_of(client_a).renewals;
    assert_true(renewals >= 2);
    expect_grant_and_release(&waiter);
    ALWAYS(SHORT_LEASE_MS / 2, stats_of(client_a).renewals == renewals);
}

TEST(lock_without_renewal_expires)
{
    struct events events;
    struct pawl_lock *lock = acquire(client_a, with_events(short_lease(PAWL_NO_RENEW), &events));

    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_EXPIRED);
    assert_int_equal(stats_of(client_a).renewals, 0);
}

TEST(long_lease_without_renewal_is_kept_or_refused)
{
    enum { LEASE_MS = 300000 };
    struct pawl_lock_options options = options_for(NULL);
    struct pawl_lock *lock = NULL;

    options.lease_ms = LEASE_MS;
    options.flags = PAWL_NO_RENEW;
    int result = pawl_lock_acquire(client_a, name, &options, &lock);
    if (result == PAWL_OK) {
        assert_true(pawl_lock_remaining_ms(lock) > LEASE_MS - TIMEOUT_MS);
        EXPECT(release(lock), PAWL_OK);
    } else if (result != PAWL_ERANGE) { /* The lease exceeds the recovery period. */
        EXPECT(result, PAWL_ENOTSUP);
    }
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}

TEST(revoked_lock_is_lost_before_the_next_grant)
{
    struct events events;
    struct pawl_lock *lock = acquire(client_a, with_events(short_lease(0), &events));
    uint64_t token = pawl_lock_token(lock);

    EXPECT(pawl_force_release(client_b, name, token + 1, 0), PAWL_ENOTHELD);
    EXPECT(pawl_force_release(client_b, name, token, 0), PAWL_OK);
    struct pawl_lock_info *info = inspect();
    assert_true(info->holders[0]->revoked);
    pawl_lock_info_free(info);
    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_REVOKED);
    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_ENOTLOCKED);
}

/* The holder may still be working, but after that a waiter need not wait for the 30 s lease. */
TEST(revoked_lock_is_free_once_it_is_released_or_its_client_is_closed)
{
    REQUIRE(PAWL_CAP_EXTEND);
    for (int closes = 0; closes < 2; closes++) {
        struct pawl_client *client = open_client();
        struct pawl_lock *lock = acquire(client, options_for(NULL));

        EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
        EXPECT(pawl_lock_extend(lock, 20000), PAWL_ELOST_REVOKED);
        EXPECT(pawl_lock_check(lock), PAWL_ELOST_REVOKED);
        EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
        if (closes)
            pawl_client_close(client);
        EXPECT(release(lock), closes ? PAWL_ECLOSED : PAWL_ELOST_REVOKED);
        EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
        if (!closes)
            pawl_client_close(client);
    }
}

TEST(immediate_force_release_checks_the_token_and_notifies_the_holder)
{
    EXPECT(pawl_force_release(client_b, name, 0, PAWL_FORCE_NOW), PAWL_ENOTLOCKED);

    struct events events;
    struct pawl_lock *lock = acquire(client_a, with_events(short_lease(0), &events));
    int fd = pawl_lock_fd(lock);
    uint64_t token = pawl_lock_token(lock);

    EXPECT(pawl_force_release(client_b, name, token + 1, PAWL_FORCE_NOW), PAWL_ENOTHELD);
    EXPECT(pawl_force_release(client_b, name, token, PAWL_FORCE_NOW), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, fd_readable(fd));
    ALWAYS(SHORT_LEASE_MS / 2, !is_locked()); /* No renewal brings it back. */
    expect_lost_before_next_grant(lock, &events, PAWL_ELOST_TAKEN);
    assert_string_equal(events.order, "L");
}

TEST(late_release_does_not_free_the_next_holders_lock)
{
    struct pawl_lock *old = acquire(client_a, options_for(NULL));

    force_release_now();
    struct pawl_lock *next = acquire(client_b, options_for(NULL));
    EXPECT(release(old), PAWL_ELOST_TAKEN);
    assert_int_equal(stats_of(client_a).lost_taken, 1);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(next), PAWL_OK);
}

TEST(extend_lengthens_a_lease_and_never_shortens_it)
{
    struct pawl_lock *lock = acquire(client_a, short_lease(PAWL_NO_RENEW));

    EXPECT(pawl_lock_extend(lock, 20000), supports(PAWL_CAP_EXTEND) ? PAWL_OK : PAWL_ENOTSUP);
    if (supports(PAWL_CAP_EXTEND)) {
        EXPECT(pawl_lock_extend(lock, PAWL_LEASE_MIN_MS - 1), PAWL_ERANGE);
        EXPECT(pawl_lock_extend(lock, PAWL_LEASE_MIN_MS), PAWL_OK);
        ALWAYS(SHORT_LEASE_MS + 1000, pawl_lock_check(lock) == PAWL_OK);
        EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    }
    EXPECT(release(lock), PAWL_OK);
}

TEST(extend_works_on_any_hold_and_reports_a_loss)
{
    REQUIRE(PAWL_CAP_EXTEND);
    struct pawl_lock *outer = acquire(client_a, with_short_lease(options_for(owner)));
    struct pawl_lock *inner = acquire(client_a, with_short_lease(options_for(owner)));

    EXPECT(pawl_lock_extend(inner, 10000), PAWL_OK);
    assert_in_range(pawl_lock_remaining_ms(outer), SHORT_LEASE_MS + 1, 10000);
    EXPECT(release(outer), PAWL_STILL_HELD);
    EXPECT(pawl_lock_extend(inner, 0), PAWL_OK);
    assert_in_range(pawl_lock_remaining_ms(inner), 10001, 30000);
    force_release_now();
    EXPECT(pawl_lock_extend(inner, 20000), PAWL_ELOST_TAKEN);
    EXPECT(pawl_lock_check(inner), PAWL_ELOST_TAKEN);
    pawl_lock_free(inner);
}

TEST(detach_with_text_needs_the_only_handle)
{
    char text[PAWL_DETACHED_SIZE];

    REQUIRE(PAWL_CAP_DETACH);
    struct pawl_lock *lock = acquire(client_a, options_for(owner));
    struct pawl_lock *other = acquire(client_a, options_for(owner));
    EXPECT(pawl_lock_detach(lock, text, sizeof text), PAWL_ENOTSUP);
    EXPECT(pawl_lock_check(lock), PAWL_OK);
    pawl_lock_free(other);
    EXPECT(pawl_lock_detach(lock, text, sizeof text - 1), PAWL_EINVAL);
    EXPECT(pawl_lock_detach(lock, text, sizeof text), PAWL_OK);
}

TEST(release_of_a_detached_hold_leaves_a_later_reentry)
{
    struct pawl_client *releasers[] = { client_a, client_b };
    char text[PAWL_DETACHED_SIZE];

    REQUIRE(PAWL_CAP_DETACH);
    for (size_t i = 0; i < 2; i++) {
        struct pawl_lock *lock = acquire(client_a, options_for(owner));

        EXPECT(pawl_lock_detach(lock, text, sizeof text), PAWL_OK);
        lock = acquire(client_a, options_for(owner));
        EXPECT(pawl_release_detached(releasers[i], NULL, text), PAWL_STILL_HELD);
        EXPECT(pawl_release_detached(releasers[i], NULL, text), PAWL_ENOTHELD);
        EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
        EXPECT(pawl_lock_extend(lock, 30000), PAWL_OK);
        EXPECT(release(lock), PAWL_OK);
    }
}

TEST(detach_with_text_works_or_is_refused)
{
    char text[PAWL_DETACHED_SIZE];
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    bool can_detach = supports(PAWL_CAP_DETACH);

    EXPECT(pawl_lock_detach(lock, text, sizeof text), can_detach ? PAWL_OK : PAWL_ENOTSUP);
    EXPECT(can_detach ? pawl_release_detached(client_a, NULL, text) : release(lock), PAWL_OK);
}

TEST(detached_hold_outlives_its_client)
{
    char text[PAWL_DETACHED_SIZE];

    REQUIRE(PAWL_CAP_DETACH);
    struct pawl_client *client = open_client();
    struct pawl_lock *lock = acquire(client, options_for(NULL));
    EXPECT(pawl_lock_detach(lock, text, sizeof text), PAWL_OK);
    pawl_client_close(client);
    EXPECT(pawl_release_detached(client_b, "another name", text), PAWL_ENOTHELD);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(pawl_release_detached(client_b, NULL, text), PAWL_OK);
    lock = acquire(client_a, options_for(NULL));
    EXPECT(pawl_release_detached(client_b, NULL, text), PAWL_ENOTHELD);
    EXPECT(release(lock), PAWL_OK);
}
