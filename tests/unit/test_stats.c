/* Duration histograms of the client statistics. */
#include "unit.h"

#include "runtime/stats.h"

static void sum_includes_sub_millisecond_samples(void **state)
{
    static struct pawli_stats stats;
    struct pawl_stats snapshot = { .size = sizeof snapshot };

    (void)state;
    for (int i = 0; i < 1000; i++)
        pawli_hist_add(&stats.wait_ms, MS / 4);
    pawli_stats_read(&stats, &snapshot);
    assert_int_equal(snapshot.wait_ms.sum_ms, 250);
}

int main(void)
{
    const struct CMUnitTest tests[] = { cmocka_unit_test(sum_includes_sub_millisecond_samples) };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
