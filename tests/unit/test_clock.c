/* Tests of the system clock and saturating addition. */
#include "unit.h"

#include <time.h>

#include "util/clock.h"

static int64_t now_of(clockid_t id)
{
    struct timespec now;

    assert_int_equal(clock_gettime(id, &now), 0);
    return (int64_t)now.tv_sec * 1000 * MS + now.tv_nsec;
}

static void clocks_are_boottime_and_realtime(void **state)
{
    const struct pawli_clock *clock = &pawli_system_clock;
    int64_t before_ns = now_of(CLOCK_BOOTTIME);
    int64_t boot_ns = clock->boot_ns(clock);
    int64_t real_before_ns = now_of(CLOCK_REALTIME);
    int64_t real_ns = clock->real_ns(clock);

    (void)state;
    assert_true(boot_ns >= before_ns && boot_ns <= now_of(CLOCK_BOOTTIME));
    assert_true(real_ns >= real_before_ns - MS && real_ns <= now_of(CLOCK_REALTIME) + MS);
}

/* A clock that simulates preemption before the reads selected by preempt_mask. */
struct preempted_clock {
    struct pawli_clock clock;
    int64_t now_ns;
    unsigned n;
    unsigned preempt_mask; /* a bit for each reading */
};

static int64_t read_halting(const struct pawli_clock *clock)
{
    struct preempted_clock *h = (struct preempted_clock *)(uintptr_t)clock;

    h->now_ns += (h->preempt_mask >> h->n++ & 1u) != 0 ? 300 * MS : 50;
    return h->now_ns;
}

static int64_t read_wall(const struct pawli_clock *clock)
{
    return read_halting(clock) + 7000 * MS;
}

static void preemption_between_reads_is_not_a_clock_jump(void **state)
{
    (void)state;
    for (unsigned preempt_mask = 0; preempt_mask < 64; preempt_mask++) {
        struct preempted_clock h = { { read_halting, read_wall }, 1000 * MS, 0, preempt_mask };
        int64_t offset_ns = pawli_clock_offset_ns(&h.clock);

        assert_true(offset_ns >= 7000 * MS && offset_ns < 7001 * MS);
    }
}

static void addition_saturates(void **state)
{
    (void)state;
    assert_true(pawli_add_ns(5, 7) == 12);
    assert_true(pawli_add_ns(-5, 7) == 2);
    assert_true(pawli_add_ns(PAWLI_NEVER, 0) == PAWLI_NEVER);
    assert_true(pawli_add_ns(PAWLI_NEVER, 1) == PAWLI_NEVER);
    assert_true(pawli_add_ns(PAWLI_NEVER - 1, 1) == PAWLI_NEVER);
    assert_true(pawli_add_ns(PAWLI_NEVER - 1, PAWLI_NEVER) == PAWLI_NEVER);
    assert_true(pawli_add_ns(1, PAWLI_NEVER) == PAWLI_NEVER);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(clocks_are_boottime_and_realtime),
        cmocka_unit_test(preemption_between_reads_is_not_a_clock_jump),
        cmocka_unit_test(addition_saturates),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
