/* Which names a multi-key acquire requests, keeps and abandons. A string has one letter for each
 * name: unrequested (.), requested (r), queued (q), deferred (d), admitted (a) or held (H). */
#include "unit.h"

#include <stdlib.h>
#include <string.h>

#include "core/multi_key_fsm.h"
#include "platform/platform.h"

enum { N_NAMES = 3 };

static struct pawli_multi_key_fsm *fsm;
static int64_t now_ns;

static int set_up(void **state)
{
    (void)state;
    fsm = calloc(1, sizeof *fsm + N_NAMES * sizeof *fsm->names);
    if (fsm == NULL)
        return -1;
    fsm->n_names = N_NAMES;
    fsm->deadline_ns = PAWLI_NEVER;
    return 0;
}

static int tear_down(void **state)
{
    (void)state;
    free(fsm);
    return 0;
}

static void after_ms(int64_t ms, const char *states)
{
    static const char letters[] = ".rqdaH";

    now_ns += ms * MS;
    for (size_t i = 0; i < N_NAMES; i++)
        pawli_multi_key_fsm_update(
            fsm, i, (enum pawli_name_state)(strchr(letters, states[i]) - letters), now_ns);
}

/* Marks the names to request with +, and those to abandon with -. */
static const char *decision(void)
{
    struct pawli_multi_key_action action = pawli_multi_key_fsm_decide(fsm, now_ns);
    static char text[N_NAMES + 1];

    memset(text, '.', N_NAMES);
    for (size_t i = action.first; i < action.end; i++) {
        bool is_unrequested = fsm->names[i].state == PAWLI_NAME_UNREQUESTED;

        if (action.kind == PAWLI_MULTI_KEY_REQUEST &&
            (is_unrequested || fsm->names[i].state == PAWLI_NAME_ADMITTED))
            text[i] = '+';
        if (action.kind == PAWLI_MULTI_KEY_ABANDON && !is_unrequested && i != action.except)
            text[i] = '-';
    }
    return text;
}

static int64_t due_in_ms(void)
{
    return (pawli_multi_key_fsm_decide(fsm, now_ns).due_ns - now_ns) / MS;
}

static void get_first_name(int64_t reply_ms)
{
    after_ms(0, "r..");
    after_ms(reply_ms, "H..");
    after_ms(0, "Hrr");
}

static void busiest_name_goes_first_and_the_rest_together(void **state)
{
    (void)state;
    assert_string_equal(decision(), "+..");
    fsm->names[1].n_waiters = 1;
    assert_string_equal(decision(), ".+.");
    after_ms(1, ".q.");
    assert_string_equal(decision(), "...");
    after_ms(1, ".H.");
    assert_string_equal(decision(), "+.+");
}

static void try_takes_its_names_one_by_one_in_sorted_order(void **state)
{
    (void)state;
    fsm->keeps_names = true;
    fsm->names[2].n_waiters = 9;
    assert_string_equal(decision(), "+..");
    after_ms(1, "H..");
    assert_string_equal(decision(), ".+.");
}

static void short_wait_takes_its_names_one_by_one_and_ends_like_a_try(void **state)
{
    (void)state;
    fsm->deadline_ns = now_ns + 150 * MS;
    after_ms(0, "r..");
    after_ms(10, "H..");
    assert_string_equal(decision(), ".+.");
    after_ms(140, "Hr.");
    assert_string_equal(decision(), "...");
}

static void later_names_are_abandoned_at_once_even_when_starving(void **state)
{
    (void)state;
    get_first_name(1);
    after_ms(1, "HqH");
    for (int i = 0; i < 2; i++) {
        fsm->keeps_names = i == 1;
        assert_string_equal(decision(), "..-");
        assert_int_equal(due_in_ms(), 0);
    }
}

static void earlier_names_are_kept_for_some_of_the_fastest_round_trips(void **state)
{
    (void)state;
    get_first_name(2);
    after_ms(100, "HHq");
    assert_string_equal(decision(), "--.");
    assert_int_equal(due_in_ms(), 18); /* alone in its client */
    fsm->names[0].n_waiters = 1;
    assert_int_equal(due_in_ms(), 74);
    after_ms(70, "HHq");
    assert_int_equal(due_in_ms(), 4);
}

static void slow_store_keeps_earlier_names_for_half_a_second(void **state)
{
    (void)state;
    get_first_name(2000);
    after_ms(2000, "HHq");
    assert_int_equal(due_in_ms(), 500);
}

static void no_name_is_kept_for_one_that_is_more_crowded(void **state)
{
    (void)state;
    get_first_name(1);
    after_ms(1, "HHq");
    fsm->names[2].n_waiters = 3;
    assert_int_equal(due_in_ms(), 0);
    fsm->names[1].n_waiters = 1;
    assert_int_equal(due_in_ms(), 42);
    after_ms(0, "HHd");
    assert_int_equal(due_in_ms(), 0);
}

static void admitted_acquire_looks_at_its_earlier_names_only_in_its_first_round(void **state)
{
    (void)state;
    after_ms(1, ".a.");
    assert_string_equal(decision(), "+..");
    after_ms(0, "ra.");
    assert_string_equal(decision(), ".+.");
    after_ms(0, "da.");
    assert_string_equal(decision(), ".-.");
    after_ms(1, "H..");
    after_ms(1, ".a.");
    assert_string_equal(decision(), ".+.");
}

static void name_that_is_admitted_after_the_timeout_is_requested(void **state)
{
    (void)state;
    fsm->deadline_ns = now_ns;
    after_ms(1, ".a.");
    assert_string_equal(decision(), ".+.");
    after_ms(0, "da.");
    assert_string_equal(decision(), ".+.");
}

static void silent_shard_blocks_other_names_only_briefly(void **state)
{
    (void)state;
    get_first_name(1);
    after_ms(5, "HrH");
    assert_string_equal(decision(), "-.-");
    assert_int_equal(due_in_ms(), 3020);
    fsm->has_shards = true;
    assert_int_equal(due_in_ms(), 220);
}

/* The acquire gets its first two names alternately. The second has a crowd in this client. */
static int count_rounds_until_starving(int64_t first_wait_ms, int64_t second_wait_ms)
{
    int n_rounds = 0;

    for (; !fsm->keeps_names && n_rounds < 100; n_rounds++) {
        bool is_first = n_rounds % 2 == 0;

        after_ms(0, is_first ? "q.." : ".d.");
        after_ms(is_first ? first_wait_ms : second_wait_ms, is_first ? "q.." : ".r.");
        after_ms(0, is_first ? "H.." : ".H.");
    }
    return n_rounds;
}

static void two_crowded_names_are_kept_after_four_rounds(void **state)
{
    (void)state;
    assert_int_equal(count_rounds_until_starving(1000, 1500), 4);
    after_ms(0, "Hd.");
    assert_string_equal(decision(), "...");
}

static void ordinary_name_beside_a_crowded_one_is_kept_much_later(void **state)
{
    (void)state;
    assert_int_equal(count_rounds_until_starving(20, 1500), 10);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(busiest_name_goes_first_and_the_rest_together),
        TEST(try_takes_its_names_one_by_one_in_sorted_order),
        TEST(short_wait_takes_its_names_one_by_one_and_ends_like_a_try),
        TEST(later_names_are_abandoned_at_once_even_when_starving),
        TEST(earlier_names_are_kept_for_some_of_the_fastest_round_trips),
        TEST(slow_store_keeps_earlier_names_for_half_a_second),
        TEST(no_name_is_kept_for_one_that_is_more_crowded),
        TEST(admitted_acquire_looks_at_its_earlier_names_only_in_its_first_round),
        TEST(name_that_is_admitted_after_the_timeout_is_requested),
        TEST(silent_shard_blocks_other_names_only_briefly),
        TEST(two_crowded_names_are_kept_after_four_rounds),
        TEST(ordinary_name_beside_a_crowded_one_is_kept_much_later),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
