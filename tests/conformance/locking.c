/* Mutual exclusion, lock names, fencing tokens and release. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "fixture.h"

TEST(held_lock_is_busy_until_released)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));

    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(pawl_lock_check(lock), PAWL_OK);
    assert_in_range(pawl_lock_token(lock), 1, (UINT64_C(1) << 53) - 1);
    EXPECT(pawl_lock_release(lock), PAWL_OK);
    EXPECT(pawl_lock_check(lock), PAWL_ENOTHELD);
    assert_int_equal(pawl_lock_remaining_ms(lock), 0);
    if (supports(PAWL_CAP_EXTEND))
        EXPECT(pawl_lock_extend(lock, 5000), PAWL_ENOTHELD);
    EXPECT(release(lock), PAWL_ENOTHELD);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

TEST(freed_handle_does_not_block_the_next_try)
{
    for (int i = 0; i < 10; i++) {
        pawl_lock_free(acquire(client_a, options_for(NULL)));
        EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_OK);
    }
}

TEST(similar_names_are_independent_locks)
{
    static const char *const affixes[] = {
        "/a",     "%2Fa",    "/",  "/..",  "{a}",  "{}",   "}",
        "{a}{b}", " \t\r\n", "\"", "%s%n", "订单", "\xff", "*1\r\n$8\r\nFLUSHALL\r\n",
        ""
    };
    enum { COUNT = sizeof affixes / sizeof *affixes };
    struct pawl_lock *locks[COUNT];

    for (int i = 0; i < COUNT; i++) {
        (void)snprintf(name, sizeof name, "%s%.16s%s", affixes[i], pawl_owner_text(owner),
                       affixes[i]);
        locks[i] = acquire(client_a, options_for(NULL));
        assert_string_equal(pawl_lock_name(locks[i]), name);
        EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    }
    for (int i = 0; i < COUNT; i++)
        EXPECT(release(locks[i]), PAWL_OK);
}

enum { THREADS = 20, ROUNDS = 5 };
static atomic_int counter;
static _Atomic uint64_t last_token;

/* Loses updates unless the lock excludes. Does not count a grant whose token did not increase. */
static void *increment_counter(void *client)
{
    struct pawl_lock_options options = options_for(NULL);

    for (int i = 0; i < ROUNDS; i++) {
        PAWL_SCOPED struct pawl_lock *lock = NULL;

        if (pawl_lock_acquire(client, name, &options, &lock) != PAWL_OK)
            break;
        int value = counter;
        pause_ms(1);
        if (atomic_exchange(&last_token, pawl_lock_token(lock)) < pawl_lock_token(lock))
            counter = value + 1;
    }
    return NULL;
}

TEST(load_contending_threads_lose_no_update_and_get_increasing_tokens)
{
    pthread_t threads[THREADS];

    for (int i = 0; i < THREADS; i++)
        assert_int_equal(
            pthread_create(&threads[i], NULL, increment_counter, i % 2 ? client_a : client_b), 0);
    for (int i = 0; i < THREADS; i++)
        pthread_join(threads[i], NULL);
    assert_int_equal(counter, THREADS * ROUNDS);
}

TEST(leaving_a_scope_waits_for_the_release)
{
    {
        PAWL_SCOPED struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    }
    assert_int_equal(stats_of(client_a).releases, 1);
}

TEST(detaching_a_client_leaves_its_locks_to_expire)
{
    struct pawl_client *client = open_client();
    struct pawl_lock *lock = acquire(client, with_short_lease(options_for(NULL)));
    int64_t held_until_ms = now_ms() + pawl_lock_remaining_ms(lock);

    pawl_client_detach(client);
    EXPECT(pawl_lock_check(lock), PAWL_ECLOSED);
    pawl_lock_free(lock);
    lock = acquire(client_b, options_for(NULL));
    assert_true(now_ms() >= held_until_ms);
    EXPECT(release(lock), PAWL_OK);
}

TEST(closing_a_client_releases_its_locks)
{
    struct pawl_client *client = open_client();
    struct pawl_lock *outer = acquire(client, options_for(owner));
    struct pawl_lock *inner = acquire(client, options_for(owner));
    int fd = pawl_lock_fd(outer);

    assert_false(fd_readable(fd));
    pawl_client_close(client);
    EVENTUALLY(TIMEOUT_MS, fd_readable(fd));
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
    EXPECT(pawl_lock_check(inner), PAWL_ECLOSED);
    EXPECT(pawl_lock_extend(inner, 1000), PAWL_ECLOSED);
    EXPECT(pawl_lock_fd(inner), PAWL_ECLOSED);
    assert_int_equal(pawl_lock_remaining_ms(inner), 0);
    EXPECT(release(inner), PAWL_ECLOSED);
    EXPECT(release(outer), PAWL_ECLOSED);
}
