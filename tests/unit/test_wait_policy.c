/* Which errors an acquire retries, and what it reports at its wait timeout. */
#include "unit.h"

#include <pawl.h>

#include "core/wait_policy.h"

#define DEADLINE_NS (5000 * MS)

static void only_temporary_errors_are_retried(void **state)
{
    static const struct {
        int error;
        bool by_waiter, by_try, by_try_in_doubt;
    } cases[] = {
        { PAWL_EINDETERMINATE, true, true, true }, { PAWL_EPARTIAL, true, true, true },
        { PAWL_ECONNECT, true, false, true },      { PAWL_ENOTREADY, true, false, true },
        { PAWL_EQUEUEFULL, false, false, false },  { PAWL_EAUTH, false, false, false },
        { PAWL_EWRONGTYPE, false, false, false },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        assert_int_equal(pawli_wait_retries(cases[i].error, false, false), cases[i].by_waiter);
        assert_int_equal(pawli_wait_retries(cases[i].error, true, false), cases[i].by_try);
        assert_int_equal(pawli_wait_retries(cases[i].error, true, true), cases[i].by_try_in_doubt);
    }
}

static void probe_is_sent_unless_the_store_replied_recently(void **state)
{
    (void)state;
    assert_int_equal(pawli_wait_probe_ns(DEADLINE_NS, 0), 4500 * MS);
    assert_int_equal(pawli_wait_probe_ns(DEADLINE_NS, 4500 * MS - 1), 4500 * MS);
    assert_int_equal(pawli_wait_probe_ns(DEADLINE_NS, 4500 * MS), PAWLI_NEVER);
    assert_int_equal(pawli_wait_probe_ns(PAWLI_NEVER, 0), PAWLI_NEVER);
}

static void timeout_is_busy_only_if_the_store_replies(void **state)
{
    static const struct {
        struct pawli_wait_status status; /* saw_busy, error, pending_since_ns, maybe_granted */
        int result;
    } cases[] = {
        { { true, 0, PAWLI_NEVER, 0, false }, PAWL_EBUSY },
        { { true, 0, DEADLINE_NS - 199 * MS, 0, true }, PAWL_EBUSY },
        { { true, 0, DEADLINE_NS - 200 * MS, 0, false }, PAWL_EINDETERMINATE },
        { { true, 0, DEADLINE_NS - 2799 * MS, 1300 * MS, false }, PAWL_EBUSY },
        { { true, 0, DEADLINE_NS - 2800 * MS, 1300 * MS, false }, PAWL_EINDETERMINATE },
        { { false, 0, DEADLINE_NS - 1 * MS, 0, true }, PAWL_EINDETERMINATE },
        { { true, PAWL_ECONNECT, PAWLI_NEVER, 0, false }, PAWL_ECONNECT },
        { { true, PAWL_ECONNECT, PAWLI_NEVER, 0, true }, PAWL_EINDETERMINATE },
        { { false, PAWL_EPARTIAL, PAWLI_NEVER, 0, true }, PAWL_EPARTIAL },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++)
        assert_int_equal(pawli_wait_timeout_result(&cases[i].status, DEADLINE_NS), cases[i].result);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_temporary_errors_are_retried),
        cmocka_unit_test(probe_is_sent_unless_the_store_replied_recently),
        cmocka_unit_test(timeout_is_busy_only_if_the_store_replies),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
