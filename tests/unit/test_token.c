/* Tests of the lower bound for fencing tokens. */
#include "unit.h"

#include "backend/redis/lock/store.h"

#define NOW_US INT64_C(1790000000000000)

static void the_floor_is_the_highest_token(void **state)
{
    uint64_t highest = 0;

    (void)state;
    assert_true(pawli_token_observe(&highest, NOW_US, NOW_US));
    assert_true(pawli_token_observe(&highest, NOW_US + 9, NOW_US));
    assert_true(pawli_token_observe(&highest, NOW_US + 3, NOW_US));
    assert_int_equal(highest, NOW_US + 9);
}

static void token_over_a_day_ahead_is_rejected(void **state)
{
    uint64_t day_ahead = (uint64_t)(NOW_US + PAWLI_DAY_US);
    uint64_t highest = 0;

    (void)state;
    assert_false(pawli_token_observe(&highest, day_ahead + 1, NOW_US));
    assert_int_equal(highest, 0);
    assert_true(pawli_token_observe(&highest, day_ahead, NOW_US));
    /* The counter has already reached this range. */
    assert_true(pawli_token_observe(&highest, day_ahead + 1, NOW_US));
}

static void an_unknown_time_counts_as_none(void **state)
{
    uint64_t highest = 0;

    (void)state;
    assert_false(pawli_token_observe(&highest, NOW_US, 0));
    assert_false(pawli_token_observe(&highest, NOW_US, -1));
    assert_true(pawli_token_observe(&highest, PAWLI_DAY_US, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_floor_is_the_highest_token),
        cmocka_unit_test(token_over_a_day_ahead_is_rejected),
        cmocka_unit_test(an_unknown_time_counts_as_none),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
