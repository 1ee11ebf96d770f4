/* When a lock counts as overloaded, and how many waiters may then be in the store. */
#include "unit.h"

#include "core/overload.h"

#define AGE_NS (4000 * MS)

static struct pawli_overload overload;
static int64_t now_ns;

static void give_up(int count, int64_t interval_ns, int64_t age_ns)
{
    overload = PAWLI_OVERLOAD_INIT;
    now_ns = 100000 * MS;
    for (int i = 0; i < count; i++)
        pawli_overload_record_give_up(&overload, now_ns += interval_ns, age_ns, AGE_NS);
}

static void only_a_series_of_waiters_that_give_up_at_the_front_is_an_overload(void **state)
{
    static const struct {
        int count;
        int64_t interval_ns, age_ns;
        bool is_overload;
    } cases[] = {
        { 4, 100 * MS, AGE_NS, true },        { 1000, MS, AGE_NS, true },
        { 3, 100 * MS, AGE_NS, false },       /* too few */
        { 1000, MS / 100, AGE_NS, false },    /* one burst */
        { 1000, 3000 * MS, AGE_NS, false },   /* too rare */
        { 1000, 100 * MS, AGE_NS / 2, false } /* far behind the first waiter */
    };

    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        give_up(cases[i].count, cases[i].interval_ns, cases[i].age_ns);
        assert_int_equal(pawli_overload_prefers_newest(&overload, now_ns, 0), cases[i].is_overload);
    }
}

static void order_returns_when_nobody_gives_up_any_more(void **state)
{
    (void)state;
    give_up(10, 100 * MS, AGE_NS);
    assert_true(pawli_overload_prefers_newest(&overload, now_ns + 2000 * MS, 0));
    assert_false(pawli_overload_prefers_newest(&overload, now_ns + 2001 * MS, 0));
}

static void waiter_that_outlasts_the_others_is_not_overtaken(void **state)
{
    (void)state;
    give_up(10, 100 * MS, AGE_NS);
    assert_true(pawli_overload_prefers_newest(&overload, now_ns, AGE_NS + 100 * MS));
    assert_false(pawli_overload_prefers_newest(&overload, now_ns, AGE_NS + 600 * MS));
}

static int window_after(int count, int64_t queued_ns, bool granted)
{
    for (int i = 0; i < count; i++)
        pawli_overload_adapt_window(&overload, queued_ns, granted);
    return overload.window;
}

static void window_follows_the_wait_in_the_store(void **state)
{
    (void)state;
    give_up(0, 0, 0);
    assert_int_equal(window_after(1, AGE_NS, true), PAWL_FIFO_WAITERS);
    give_up(10, 100 * MS, AGE_NS);
    assert_int_equal(window_after(1, AGE_NS / 2, true), PAWL_FIFO_WAITERS / 2);
    assert_int_equal(window_after(10, AGE_NS, false), 1);
    assert_int_equal(window_after(10, AGE_NS / 6, true), 1);
    assert_int_equal(window_after(10, MS, false), 1);
    assert_int_equal(window_after(2, MS, true), 3);
    assert_int_equal(window_after(100, MS, true), PAWL_FIFO_WAITERS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_a_series_of_waiters_that_give_up_at_the_front_is_an_overload),
        cmocka_unit_test(order_returns_when_nobody_gives_up_any_more),
        cmocka_unit_test(waiter_that_outlasts_the_others_is_not_overtaken),
        cmocka_unit_test(window_follows_the_wait_in_the_store),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
