/* Acquire state machine: the result at the wait timeout. */
#include "acquire_fsm_fixture.h"

#include "core/wait_policy.h"

static void timeout_if_the_last_reply_was_busy(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_ECONNECT);
    wake();
    reply(PAWL_EBUSY);
    tick_at(LIMIT_MS * MS);
    expect_finished(PAWL_EBUSY);
}

static void timeout_if_busy_and_a_recent_attempt_is_in_flight(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EBUSY);
    tick_at((LIMIT_MS - 199) * MS);
    tries();
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EBUSY);
    assert_false(r.fx.finished);
    assert_int_equal(r.wait.state, PAWLI_WAIT_ABANDONED);
}

static void indeterminate_if_an_old_attempt_is_in_flight(void **state)
{
    (void)state;
    for (int busy = 0; busy < 2; busy++) {
        begin(false);
        if (busy) {
            reply(PAWL_EBUSY);
            tick_at((LIMIT_MS - 200) * MS);
            tries();
        }
        tick_at(LIMIT_MS * MS);
        expect_result(PAWL_EINDETERMINATE);
        assert_false(r.fx.finished);
    }
}

static void last_error_if_no_attempt_is_indeterminate(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EBUSY);
    wake();
    reply(PAWL_ENOTREADY);
    tick_at(LIMIT_MS * MS);
    expect_finished(PAWL_ENOTREADY);
}

static void indeterminate_if_the_first_attempt_is_in_flight(void **state)
{
    (void)state;
    begin_with(false, 100 * MS);
    wake();
    expect_result(PAWL_EINDETERMINATE); /* it may still be executed */
    assert_int_equal(r.wait.state, PAWLI_WAIT_ABANDONED);
}

static void long_backoff_ends_with_a_probe(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EBUSY);
    tick_at(LIMIT_MS * MS - PAWLI_PROBE_NS - 1);
    reply(PAWL_EBUSY);
    assert_int_equal(r.fx.wake_ns, r.now_ns + 1);
    wake();
    tries();
    wake();
    expect_result(PAWL_EINDETERMINATE);
}

static void reply_after_the_deadline_gives_the_timeout_result(void **state)
{
    (void)state;
    begin(false);
    r.now_ns = LIMIT_MS * MS;
    reply(PAWL_EBUSY);
    expect_finished(PAWL_EBUSY);
    begin(false);
    r.now_ns = LIMIT_MS * MS;
    reply(PAWL_EINDETERMINATE);
    expect_result(PAWL_EINDETERMINATE);
    cancels(true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(timeout_if_the_last_reply_was_busy),
        cmocka_unit_test(timeout_if_busy_and_a_recent_attempt_is_in_flight),
        cmocka_unit_test(indeterminate_if_an_old_attempt_is_in_flight),
        cmocka_unit_test(last_error_if_no_attempt_is_indeterminate),
        cmocka_unit_test(indeterminate_if_the_first_attempt_is_in_flight),
        cmocka_unit_test(long_backoff_ends_with_a_probe),
        cmocka_unit_test(reply_after_the_deadline_gives_the_timeout_result),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
