/* Tests of freeze detection, with clocks that replace those of the system. */
#include "unit.h"

#include "backend/freeze.h"

static int64_t now_ns = 1000 * MS;
static unsigned preempt_mask; /* a bit for each coming read that the thread is preempted before */

int64_t pawli_boot_ns(void)
{
    now_ns += (preempt_mask & 1u) != 0 ? 300 * MS : 50;
    preempt_mask >>= 1;
    return now_ns;
}

int64_t pawli_real_ns(void)
{
    return pawli_boot_ns() + 7000 * MS;
}

static void preemption_between_reads_is_not_a_clock_jump(void **state)
{
    (void)state;
    for (unsigned mask = 0; mask < 64; mask++) {
        struct pawli_freeze freeze = { 0 };
        int64_t offset_ns;

        preempt_mask = mask;
        pawli_freeze_sample(&freeze);
        offset_ns = pawli_freeze_offset_at_ns(&freeze, now_ns);
        assert_true(offset_ns >= 7000 * MS && offset_ns < 7001 * MS);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(preemption_between_reads_is_not_a_clock_jump),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
