/* Lease state machine: reentry, partial release and extend. */
#include "lease_fsm_fixture.h"

static void a_reentry_with_a_longer_lease_takes_effect(void **state)
{
    (void)state;
    begin_with(3000, 3000, PAWL_UNLIMITED, GRACE_MS, true);
    r.now_ns += 500 * MS;
    change_lease(r.now_ns, LEASE_MS, true, false);
    assert_int_equal(r.hold.valid_until_ns, r.now_ns + (LEASE_MS - MARGIN_MS) * MS);
    assert_in_range(r.fx.wake_ns - r.now_ns, LEASE_MS * MS / 3 * 9 / 10, LEASE_MS * MS / 3);
}

static void a_reentry_never_shortens(void **state)
{
    int64_t before_ns;

    (void)state;
    begin();
    before_ns = r.hold.valid_until_ns;
    r.now_ns += 10 * MS;
    /* The engine passes the longest lease of all handles, but the TTL may be the shorter one's. */
    feed((struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_CHANGED,
                                         .sent_ns = r.now_ns,
                                         .ttl_ms = 3000,
                                         .lease_ms = LEASE_MS,
                                         .renew = true });
    assert_int_equal(r.hold.valid_until_ns, before_ns);
    assert_false(r.fx.notify_lost);
}

static void renewal_goes_on_and_off_with_the_handles(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, MAX_HOLD_MS, GRACE_MS, false);
    change_lease(r.now_ns, LEASE_MS, true, false); /* an inner hold wants it */
    assert_true(r.hold.renew_at_ns < PAWLI_NEVER);
    advance_to_renewal();
    renewed(r.now_ns, LEASE_MS);
    change_lease(0, LEASE_MS, false, false); /* and is released */
    assert_true(r.hold.renew_at_ns == PAWLI_NEVER);
    assert_int_equal(r.fx.wake_ns, r.hold.valid_until_ns);
    change_lease(0, LEASE_MS, true, false);
    assert_in_range(r.hold.renew_at_ns - r.now_ns, 1, LEASE_MS * MS / 3);
}

static void partial_release_keeps_the_deadline_and_never_delays_renewal(void **state)
{
    int64_t before_ns;
    int64_t renew_at_ns;

    (void)state;
    begin();
    before_ns = r.hold.valid_until_ns;
    renew_at_ns = r.hold.renew_at_ns;
    r.now_ns += MS;
    change_lease(0, 3000, true, false); /* the inner hold had the longer lease */
    assert_int_equal(r.hold.valid_until_ns, before_ns);
    assert_true(r.hold.renew_at_ns < renew_at_ns);
    assert_in_range(r.hold.renew_at_ns - BASE_MS * MS, 900 * MS, 1000 * MS);
}

static void an_extend_after_a_freeze_replaces_the_deadline(void **state)
{
    (void)state;
    begin();
    r.now_ns += 100 * MS;
    change_lease(r.now_ns, 2000, true, true);
    assert_int_equal(r.hold.valid_until_ns, r.now_ns + (2000 - MARGIN_MS) * MS);
    assert_in_range(r.hold.renew_at_ns - r.now_ns, 600 * MS, 667 * MS);
    r.now_ns += 100 * MS;
    change_lease(r.now_ns, 60000, true, false);
    assert_int_equal(r.hold.valid_until_ns, r.now_ns + (60000 - 61) * MS);
}

static void move_limit(int64_t end_ns)
{
    feed((struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_LIMIT_MOVED,
                                         .max_hold_end_ns = end_ns });
}

static void a_limit_lifted_at_the_last_moment_renews_at_once(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, LEASE_MS, GRACE_MS, true);
    r.now_ns += (LEASE_MS - 1000) * MS;
    renewed(r.now_ns, 1000 + GRACE_MS);
    move_limit(PAWLI_NEVER);
    assert_true(r.fx.renew);
    renewed(r.now_ns, LEASE_MS);
    assert_int_equal(r.hold.valid_until_ns, r.now_ns + (LEASE_MS - MARGIN_MS) * MS);
    assert_false(notifies());
}

static void a_limit_moved_to_the_present_starts_a_final_grace_period(void **state)
{
    (void)state;
    begin();
    move_limit(PAWLI_NEVER);
    move_limit(r.now_ns);
    assert_true(r.fx.notify_expiring);
    move_limit(PAWLI_NEVER);
    assert_int_equal(r.hold.valid_until_ns, r.now_ns + GRACE_MS * MS);
    wake();
    expect_lost(PAWL_ELOST_MAX_HOLD);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_reentry_with_a_longer_lease_takes_effect),
        cmocka_unit_test(a_reentry_never_shortens),
        cmocka_unit_test(renewal_goes_on_and_off_with_the_handles),
        cmocka_unit_test(partial_release_keeps_the_deadline_and_never_delays_renewal),
        cmocka_unit_test(an_extend_after_a_freeze_replaces_the_deadline),
        cmocka_unit_test(a_limit_lifted_at_the_last_moment_renews_at_once),
        cmocka_unit_test(a_limit_moved_to_the_present_starts_a_final_grace_period),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
