/* Lease state machine: maximum hold, loss and release. */
#include "lease_fsm_fixture.h"

/* ---- maximum hold ---- */

/* Completes renewals until the first notification. */
static void renew_until_notified(void)
{
    while (!notifies()) {
        if (r.fx.renew)
            renewed(r.now_ns, LEASE_MS);
        else
            wake();
    }
}

static void max_hold_reports_expiring_then_lost(void **state)
{
    (void)state;
    begin();
    renew_until_notified();
    assert_true(r.fx.notify_expiring);
    assert_false(r.fx.notify_lost || r.fx.renew);
    assert_int_equal(r.now_ns, (BASE_MS + MAX_HOLD_MS) * MS);
    assert_int_equal(r.hold.state, PAWLI_LEASE_EXPIRING);
    wake();
    expect_lost(PAWL_ELOST_MAX_HOLD);
    assert_false(r.fx.notify_expiring);
    assert_int_equal(r.now_ns, (BASE_MS + MAX_HOLD_MS + GRACE_MS) * MS);
}

static void nothing_is_renewed_while_expiring(void **state)
{
    (void)state;
    begin();
    renew_until_notified();
    send_event(PAWLI_LEASE_UP, 0);
    assert_false(r.fx.renew);
    send_event(PAWLI_LEASE_REVALIDATE, 0);
    assert_false(r.fx.renew);
    change_lease(r.now_ns, 60000, true, false);
    assert_false(r.fx.renew || notifies());
    assert_int_equal(r.fx.wake_ns, (BASE_MS + MAX_HOLD_MS + GRACE_MS) * MS);
}

static void release_of_the_longest_lease_keeps_the_grace(void **state)
{
    (void)state;
    begin();
    renew_until_notified();
    change_lease(0, PAWL_LEASE_MIN_MS, true, false);
    assert_int_equal(r.fx.wake_ns, (BASE_MS + MAX_HOLD_MS + GRACE_MS) * MS);
}

static void a_renewal_never_passes_the_end_of_the_grace(void **state)
{
    int64_t end_ns = (BASE_MS + MAX_HOLD_MS + GRACE_MS) * MS;

    (void)state;
    begin();
    while (r.hold.state == PAWLI_LEASE_HELD) {
        assert_true(r.hold.valid_until_ns <= end_ns);
        if (r.fx.renew)
            renewed(r.now_ns, LEASE_MS);
        else
            wake();
    }
    change_lease(r.now_ns, PAWL_LEASE_MAX_MS, true, false); /* must not extend the grace period */
    assert_true(r.hold.valid_until_ns <= end_ns);
    wake();
    assert_int_equal(r.now_ns, end_ns);
    expect_lost(PAWL_ELOST_MAX_HOLD);
}

static void the_grace_is_cut_by_a_third_of_the_lease_and_by_valid_until(void **state)
{
    (void)state;
    begin_with(3000, 3000, 3000 * 2, GRACE_MS, true);
    while (!r.fx.notify_lost) {
        if (r.fx.renew)
            renewed(r.now_ns, 3000);
        else
            wake();
    }
    assert_int_equal(r.now_ns, (BASE_MS + 6000 + 1000) * MS);
    expect_lost(PAWL_ELOST_MAX_HOLD);

    /* The last renewal's lease ends within the grace. */
    begin_with(LEASE_MS, LEASE_MS, LEASE_MS, GRACE_MS, true);
    advance_to_renewal();
    renewed(BASE_MS * MS + 1000 * MS, LEASE_MS);
    advance_to_renewal();
    wake();
    assert_true(r.fx.notify_at_risk);
    wake();
    assert_true(r.fx.notify_expiring);
    wake();
    assert_int_equal(r.now_ns, (BASE_MS + 1000 + LEASE_MS - MARGIN_MS) * MS);
    expect_lost(PAWL_ELOST_MAX_HOLD);
}

static void without_a_grace_expiring_and_lost_come_in_one_step(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, MAX_HOLD_MS, 0, true);
    renew_until_notified();
    assert_int_equal(r.now_ns, (BASE_MS + MAX_HOLD_MS) * MS);
    assert_true(r.fx.notify_lost);
    assert_int_equal(r.fx.result, PAWL_ELOST_MAX_HOLD);
    assert_true(r.fx.notify_expiring);
}

static void late_tick_reports_expiring_and_lost(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, LEASE_MS, GRACE_MS, true);
    advance_to_renewal();
    renewed((BASE_MS + 20000) * MS, LEASE_MS);
    tick_at((BASE_MS + 2 * LEASE_MS) * MS);
    assert_true(r.fx.notify_expiring);
    expect_lost(PAWL_ELOST_MAX_HOLD);
}

static void unlimited_has_no_end(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, PAWL_UNLIMITED, GRACE_MS, true);
    for (int i = 0; i < 1000; i++) {
        advance_to_renewal();
        renewed(r.now_ns, LEASE_MS);
        assert_false(notifies());
    }
}

/* ---- lost ---- */

static void the_lease_ends_as_expired_if_nothing_failed(void **state)
{
    (void)state;
    begin_with(LEASE_MS, LEASE_MS, MAX_HOLD_MS, GRACE_MS, false);
    tick_at(r.hold.valid_until_ns - 1);
    assert_false(notifies());
    wake();
    expect_lost(PAWL_ELOST_EXPIRED);
}

static void pending_renewal_at_the_deadline_reports_unreachable(void **state)
{
    (void)state;
    begin();
    advance_to_renewal();
    wake();
    assert_true(r.fx.notify_at_risk);
    wake();
    assert_int_equal(r.now_ns, (BASE_MS + LEASE_MS - MARGIN_MS) * MS);
    expect_lost(PAWL_ELOST_UNREACHABLE);
}

static void a_starved_engine_finds_the_hold_expired(void **state)
{
    (void)state;
    begin();
    tick_at((BASE_MS + 10 * LEASE_MS) * MS);
    expect_lost(PAWL_ELOST_EXPIRED);
    assert_false(r.fx.notify_expiring);
}

static void renewal_reply_after_a_pause_keeps_the_lock(void **state)
{
    int64_t sent_ns;

    (void)state;
    begin();
    advance_to_renewal();
    sent_ns = r.now_ns;
    r.now_ns = (BASE_MS + LEASE_MS) * MS; /* past the old deadline; no loss reported yet */
    renewed(sent_ns, LEASE_MS);
    assert_false(r.fx.notify_lost);
    assert_int_equal(r.hold.state, PAWLI_LEASE_HELD);
}

static void expired_renewal_reply_loses_the_lock(void **state)
{
    int64_t sent_ns;

    (void)state;
    begin();
    advance_to_renewal();
    sent_ns = r.now_ns;
    r.now_ns = sent_ns + LEASE_MS * MS;
    renewed(sent_ns, LEASE_MS);
    expect_lost(PAWL_ELOST_EXPIRED);
}

static void refused_is_lost_with_its_code(void **state)
{
    static const int codes[] = { PAWL_ELOST_TAKEN, PAWL_ELOST_REVOKED };

    (void)state;
    for (size_t i = 0; i < 2 * N_OF(codes); i++) {
        begin();
        if (i % 2 == 0)
            advance_to_renewal();
        else
            renew_until_notified(); /* expiring */
        send_event(PAWLI_LEASE_REFUSED, codes[i / 2]);
        expect_lost(codes[i / 2]);
    }
}

static void loss_detected_by_the_caller_is_reported(void **state)
{
    static const int codes[] = { PAWL_ELOST_EXPIRED, PAWL_ELOST_UNREACHABLE, PAWL_ELOST_MAX_HOLD };

    (void)state;
    for (size_t i = 0; i < N_OF(codes); i++) {
        begin();
        send_event(PAWLI_LEASE_LOST, codes[i]);
        expect_lost(codes[i]);
        assert_int_equal(r.fx.notify_expiring, codes[i] == PAWL_ELOST_MAX_HOLD);
    }
}

static void events_after_the_end_are_ignored(void **state)
{
    (void)state;
    begin();
    advance_to_renewal();
    send_event(PAWLI_LEASE_REFUSED, PAWL_ELOST_TAKEN);
    for (int kind = PAWLI_LEASE_TICK; kind <= PAWLI_LEASE_LOST; kind++) {
        r.now_ns += 20000 * MS;
        feed((struct pawli_lease_fsm_event){ .kind = (enum pawli_lease_fsm_event_kind)kind,
                                             .sent_ns = r.now_ns,
                                             .ttl_ms = LEASE_MS,
                                             .lease_ms = LEASE_MS,
                                             .code = PAWL_ELOST_TAKEN,
                                             .renew = true });
        assert_false(notifies() || r.fx.renew);
        assert_true(r.fx.wake_ns == PAWLI_NEVER);
        assert_int_equal(r.hold.state, PAWLI_LEASE_ENDED);
    }
}

/* ---- release ---- */

static void release_stops_renewals_and_notifications(void **state)
{
    (void)state;
    for (int expiring = 0; expiring < 2; expiring++) {
        begin();
        if (expiring)
            renew_until_notified();
        else
            advance_to_renewal();
        send_event(PAWLI_LEASE_RELEASE, 0);
        assert_int_equal(r.hold.state, PAWLI_LEASE_RELEASING);
        assert_true(r.fx.wake_ns == PAWLI_NEVER);
        send_event(PAWLI_LEASE_FAILED, PAWL_ECONNECT); /* no loss: the release has begun */
        assert_false(notifies() || r.fx.renew);
        send_event(PAWLI_LEASE_REFUSED, PAWL_ELOST_TAKEN);
        assert_false(notifies() || r.fx.renew);
        send_event(PAWLI_LEASE_UP, 0);
        assert_false(notifies() || r.fx.renew);
        tick_at(r.hold.valid_until_ns);
        assert_false(notifies() || r.fx.renew);
        assert_int_equal(r.hold.state, PAWLI_LEASE_ENDED);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(max_hold_reports_expiring_then_lost),
        cmocka_unit_test(nothing_is_renewed_while_expiring),
        cmocka_unit_test(release_of_the_longest_lease_keeps_the_grace),
        cmocka_unit_test(a_renewal_never_passes_the_end_of_the_grace),
        cmocka_unit_test(the_grace_is_cut_by_a_third_of_the_lease_and_by_valid_until),
        cmocka_unit_test(without_a_grace_expiring_and_lost_come_in_one_step),
        cmocka_unit_test(late_tick_reports_expiring_and_lost),
        cmocka_unit_test(unlimited_has_no_end),
        cmocka_unit_test(the_lease_ends_as_expired_if_nothing_failed),
        cmocka_unit_test(pending_renewal_at_the_deadline_reports_unreachable),
        cmocka_unit_test(a_starved_engine_finds_the_hold_expired),
        cmocka_unit_test(renewal_reply_after_a_pause_keeps_the_lock),
        cmocka_unit_test(expired_renewal_reply_loses_the_lock),
        cmocka_unit_test(refused_is_lost_with_its_code),
        cmocka_unit_test(loss_detected_by_the_caller_is_reported),
        cmocka_unit_test(events_after_the_end_are_ignored),
        cmocka_unit_test(release_stops_renewals_and_notifications),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
