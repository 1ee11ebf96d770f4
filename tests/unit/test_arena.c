/* Tests of the arena allocator. */
#include "unit.h"

#include <stdalign.h>

#include "failing.h"
#include "util/arena.h"

#define LIMIT ((size_t)100000)

static void objects_are_disjoint_and_aligned(void **state)
{
    struct pawli_arena arena;
    unsigned char *object[500];

    (void)state;
    pawli_arena_init(&arena, LIMIT);
    for (int round = 0; round < 3; round++) {
        for (size_t i = 0; i < N_OF(object); i++) {
            object[i] = pawli_arena_alloc(&arena, i % 100);
            assert_non_null(object[i]);
            assert_int_equal((uintptr_t)object[i] % alignof(max_align_t), 0);
            memset(object[i], (int)(i & 255), i % 100);
        }
        for (size_t i = 0; i < N_OF(object); i++)
            for (size_t k = 0; k < i % 100; k++)
                assert_int_equal(object[i][k], i & 255);
        pawli_arena_reset(&arena);
    }
    pawli_arena_destroy(&arena);
}

static void reset_keeps_a_small_block(void **state)
{
    struct pawli_arena arena;
    const void *first;

    (void)state;
    pawli_arena_init(&arena, LIMIT);
    first = pawli_arena_alloc(&arena, 10);
    pawli_arena_reset(&arena);
    assert_ptr_equal(pawli_arena_alloc(&arena, 10), first);
    assert_non_null(pawli_arena_alloc(&arena, LIMIT / 2));
    pawli_arena_reset(&arena);
    assert_int_equal(arena.total, 0);
    pawli_arena_destroy(&arena);
}

static void more_than_the_limit_is_refused(void **state)
{
    struct pawli_arena arena;
    size_t n = 0;

    (void)state;
    pawli_arena_init(&arena, LIMIT);
    assert_null(pawli_arena_alloc(&arena, LIMIT + 1));
    assert_null(pawli_arena_alloc(&arena, SIZE_MAX));
    while (pawli_arena_alloc(&arena, 1000) != NULL)
        n++;
    assert_in_range(n, LIMIT / 2000, LIMIT / 1000);
    pawli_arena_reset(&arena);
    assert_non_null(pawli_arena_alloc(&arena, 1000));
    pawli_arena_destroy(&arena);
}

static void alloc_returns_null_when_out_of_memory(void **state)
{
    struct pawli_arena arena;

    (void)state;
    pawli_arena_init(&arena, LIMIT);
    failing_alloc_after(0);
    assert_null(pawli_arena_alloc(&arena, 1));
    failing_alloc_after(-1);
    assert_non_null(pawli_arena_alloc(&arena, 1));
    pawli_arena_destroy(&arena);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(objects_are_disjoint_and_aligned),
        cmocka_unit_test(reset_keeps_a_small_block),
        cmocka_unit_test(more_than_the_limit_is_refused),
        cmocka_unit_test(alloc_returns_null_when_out_of_memory),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
