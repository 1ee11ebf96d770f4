/* Acquire state machine: cancellation and cleanup after the caller has its result. */
#include "acquire_fsm_fixture.h"

static void cancel_completes_immediately_in_every_state(void **state)
{
    struct pawli_backoff backoff;

    (void)state;
    pawli_backoff_init(&backoff, MIN_MS, MAX_MS, 1);
    pawli_wait_init(&r.wait, false, LIMIT_MS * MS, 0, LEASE_MS, &backoff);
    cancel(); /* before it began */
    expect_finished(PAWL_ECANCELED);

    begin(false);
    cancel();
    expect_result(PAWL_ECANCELED);
    assert_int_equal(r.wait.state, PAWLI_WAIT_ABANDONED);
    assert_true(r.fx.wake_ns == PAWLI_NEVER);

    begin(false);
    reply(PAWL_EBUSY);
    step(PAWLI_WAIT_CANCEL, PAWL_ECLOSED, -1);
    expect_finished(PAWL_ECLOSED);

    begin(false);
    reply(PAWL_EINDETERMINATE);
    cancel();
    expect_result(PAWL_ECANCELED);
    cancels(true);
}

static void a_second_cancel_changes_nothing(void **state)
{
    (void)state;
    begin(false);
    cancel();
    for (int i = 0; i < 4; i++) {
        if (i == 2) {
            reply(0);
            cancels(false);
        }
        cancel();
        assert_false(r.fx.report_result || r.fx.send_cancel || r.fx.finished);
    }
}

static void grant_after_cancel_is_released(void **state)
{
    (void)state;
    begin(false);
    cancel();
    r.now_ns = 100 * MS;
    reply(0);
    assert_false(r.fx.report_result);
    cancels(false);
}

static void rejected_abandoned_attempt_needs_no_cleanup(void **state)
{
    static const int codes[] = { PAWL_EBUSY,     PAWL_ECONNECT,   PAWL_ENOTREADY,
                                 PAWL_EDEADLINE, PAWL_EWRONGTYPE, PAWL_ENOPERM };

    (void)state;
    for (size_t i = 0; i < N_OF(codes); i++) {
        begin(false);
        cancel();
        reply(codes[i]);
        assert_true(r.fx.finished);
        assert_false(r.fx.send_cancel || r.fx.report_result);
    }
}

static void indeterminate_abandoned_attempt_is_cleaned_up(void **state)
{
    static const int codes[] = { 0, PAWL_EBUSY, PAWL_ECONNECT, PAWL_EINDETERMINATE };

    (void)state;
    begin(false);
    cancel();
    reply(PAWL_EINDETERMINATE);
    cancels(true);
    for (size_t i = 0; i < N_OF(codes); i++) { /* an earlier attempt was indeterminate */
        begin(false);
        reply(PAWL_EINDETERMINATE);
        wake();
        cancel();
        assert_false(r.fx.send_cancel);
        reply(codes[i]);
        cancels(true);
    }
}

static void indeterminate_result_starts_cleanup(void **state)
{
    (void)state;
    begin(true);
    reply(PAWL_EINDETERMINATE);
    wake();
    reply(PAWL_EBUSY);
    expect_result(PAWL_EBUSY);
    cancels(true);
}

static void cancel_waits_for_the_attempt_in_flight(void **state)
{
    (void)state;
    begin(false);
    cancel();
    up();
    tick_at((EXPIRED_MS + 5) * MS);
    assert_false(r.fx.send_cancel || r.fx.send_acquire || r.fx.finished);
}

static void cleanup_ends_once_any_late_grant_has_expired(void **state)
{
    (void)state;
    begin(false);
    cancel();
    reply(PAWL_EINDETERMINATE);
    assert_int_equal(r.fx.give_up_ns, EXPIRED_MS * MS);
}

static void the_first_cancel_is_sent_even_after_the_lease(void **state)
{
    (void)state;
    begin(false);
    cancel();
    r.now_ns = (EXPIRED_MS + 5) * MS;
    reply(0);
    cancels(false);
}

static void events_after_the_end_are_ignored(void **state)
{
    (void)state;
    begin(false);
    reply(0);
    for (int kind = PAWLI_WAIT_START; kind <= PAWLI_WAIT_CANCEL; kind++) {
        step((enum pawli_wait_event_kind)kind, 0, -1);
        assert_false(r.fx.report_result || r.fx.send_acquire || r.fx.send_cancel || r.fx.finished);
        assert_true(r.fx.wake_ns == PAWLI_NEVER);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(cancel_completes_immediately_in_every_state),
        cmocka_unit_test(a_second_cancel_changes_nothing),
        cmocka_unit_test(grant_after_cancel_is_released),
        cmocka_unit_test(rejected_abandoned_attempt_needs_no_cleanup),
        cmocka_unit_test(indeterminate_abandoned_attempt_is_cleaned_up),
        cmocka_unit_test(indeterminate_result_starts_cleanup),
        cmocka_unit_test(cancel_waits_for_the_attempt_in_flight),
        cmocka_unit_test(cleanup_ends_once_any_late_grant_has_expired),
        cmocka_unit_test(the_first_cancel_is_sent_even_after_the_lease),
        cmocka_unit_test(events_after_the_end_are_ignored),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
