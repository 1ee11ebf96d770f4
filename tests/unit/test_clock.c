/* Tests of the system clock and saturating addition. */
#include "unit.h"

#include <time.h>

#include "platform/platform.h"

static int64_t now_of(clockid_t id)
{
    struct timespec now;

    assert_int_equal(clock_gettime(id, &now), 0);
    return (int64_t)now.tv_sec * 1000 * MS + now.tv_nsec;
}

static void clocks_are_boottime_and_realtime(void **state)
{
    int64_t before_ns = now_of(CLOCK_BOOTTIME);
    int64_t boot_ns = pawli_boot_ns();
    int64_t real_before_ns = now_of(CLOCK_REALTIME);
    int64_t real_ns = pawli_real_ns();

    (void)state;
    assert_true(boot_ns >= before_ns && boot_ns <= now_of(CLOCK_BOOTTIME));
    assert_true(real_ns >= real_before_ns - MS && real_ns <= now_of(CLOCK_REALTIME) + MS);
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
        cmocka_unit_test(addition_saturates),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
