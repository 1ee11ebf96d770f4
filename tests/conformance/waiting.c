/* Wait timeouts, cancellation and the order of waiters. */
#include <pthread.h>

#include "fixture.h"

TEST(timed_out_and_canceled_waiters_leave_nothing_behind)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_lock_options options = options_for(NULL);
    struct waiter canceled, timed, last;
    int64_t start_ms = now_ms();

    waiter_start(&canceled, client_b, options);
    options.wait_ms = 1200;
    waiter_start(&timed, client_b, options);
    options.wait_ms = PAWL_FOREVER;
    waiter_start(&last, client_b, options);
    EXPECT(waiter_result(&timed), PAWL_EBUSY);
    assert_true(now_ms() - start_ms >= 1200);
    EXPECT(pawl_cancel(client_b, canceled.id), PAWL_OK);
    EXPECT(waiter_result(&canceled), PAWL_ECANCELED);
    assert_null(canceled.lock);
    EXPECT(pawl_cancel(client_b, canceled.id), PAWL_ALREADY_COMPLETED);
    EVENTUALLY(TIMEOUT_MS, count_waiters() <= 1);
    EXPECT(release(lock), PAWL_OK);
    expect_grant_and_release(&last);
    EXPECT(release(acquire(client_a, options_for(NULL))), PAWL_OK);
}

/* A leaked grant would keep its 30 s lease, so the next round's acquire would time out. */
TEST(load_cancel_that_races_with_the_grant_leaks_nothing)
{
    for (int round = 0; round < 40; round++) {
        struct pawl_lock *lock = acquire(client_a, options_for(NULL));
        struct waiter waiter;

        waiter_start(&waiter, client_b, options_for(NULL));
        pause_ms(round % 4);
        pawl_lock_free(lock);
        pause_ms(round % 5);
        bool canceled = pawl_cancel(client_b, waiter.id) == PAWL_OK;
        EXPECT(waiter_result(&waiter), canceled ? PAWL_ECANCELED : PAWL_OK);
        if (!canceled)
            EXPECT(release(waiter.lock), PAWL_OK);
    }
}

TEST(waiters_acquire_in_arrival_order)
{
    enum { COUNT = 6 };
    struct waiter waiters[COUNT];

    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    for (size_t i = 0; i < COUNT; i++) {
        waiter_start(&waiters[i], i % 2 ? client_a : client_b, options_for(NULL));
        EVENTUALLY(TIMEOUT_MS, count_waiters() == i + 1);
    }
    for (size_t i = 0; i < COUNT; i++) {
        assert_false(waiter_is_done(&waiters[i]));
        EXPECT(release(lock), PAWL_OK);
        EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
        EXPECT(waiter_result(&waiters[i]), PAWL_OK);
        lock = waiters[i].lock;
    }
    EXPECT(release(lock), PAWL_OK);
}

TEST(newcomer_does_not_overtake_a_waiter_when_the_lease_expires)
{
    struct pawl_lock_options options = with_short_lease(options_for(NULL));
    struct waiter waiter;

    REQUIRE(PAWL_CAP_FIFO);
    options.flags = PAWL_NO_RENEW;
    struct pawl_lock *lock = acquire(client_a, options);
    enqueue(&waiter, client_b, options_for(NULL));
    while (!waiter_is_done(&waiter)) {
        EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
        pause_ms(20);
    }
    expect_grant_and_release(&waiter);
    pawl_lock_free(lock);
}

struct blocked {
    pthread_t thread;
    struct pawl_client *client;
    int result;
};

static void *wait_forever(void *arg)
{
    struct blocked *blocked = arg;
    struct pawl_lock_options options = options_for(NULL);
    struct pawl_lock *lock = NULL;

    options.wait_ms = PAWL_FOREVER;
    blocked->result = pawl_lock_acquire(blocked->client, name, &options, &lock);
    return NULL;
}

TEST(closing_a_client_ends_its_waits_and_leaves_the_queue)
{
    enum { COUNT = 10 };
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_client *client = open_client();
    struct blocked blocked[COUNT];
    struct waiter waiter;

    waiter_start(&waiter, client, options_for(NULL));
    for (int i = 0; i < COUNT; i++) {
        blocked[i].client = client;
        assert_int_equal(pthread_create(&blocked[i].thread, NULL, wait_forever, &blocked[i]), 0);
    }
    EVENTUALLY(TIMEOUT_MS, stats_of(client).waiting == COUNT + 1);
    pawl_client_close(client);
    assert_true(waiter.done);
    EXPECT(waiter.result, PAWL_ECLOSED);
    for (int i = 0; i < COUNT; i++) {
        pthread_join(blocked[i].thread, NULL);
        EXPECT(blocked[i].result, PAWL_ECLOSED);
    }
    EVENTUALLY(TIMEOUT_MS, count_waiters() == 0);
    EXPECT(release(lock), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

/* The release is still in flight when the next acquire starts. */
TEST(shortest_wait_gets_a_lock_that_was_released_in_the_background)
{
    struct pawl_lock_options options = options_for(NULL);

    options.wait_ms = 1;
    for (int i = 0; i < 30; i++)
        pawl_lock_free(acquire(client_a, options));
}
