/* More waiters for one lock than a client puts into the store's queue. */
#include <stdio.h>

#include "fixture.h"

enum { CROWD = 3 * PAWL_FIFO_WAITERS };

/* Static, because closing the clients after the test completes those that still wait. */
static struct waiter crowd[CROWD], others[CROWD];

static struct pawl_lock_options waiting_for(int64_t wait_ms, const struct pawl_owner *lock_owner)
{
    struct pawl_lock_options options = options_for(lock_owner);

    options.wait_ms = wait_ms;
    return options;
}

static struct pawl_lock_options in_mode(enum pawl_mode mode, int limit,
                                        struct pawl_lock_options options)
{
    options.mode = mode;
    options.limit = limit;
    return options;
}

/* Returns whether an inspection's count agrees with the number of waiters that were sent to the
 * store. On Redlock, a waiter whose turn has expired during a stall polls outside the queue from
 * then on. So a store without PAWL_CAP_FIFO may count fewer. */
static bool shows_waiters(size_t n_counted, size_t n_sent)
{
    if (supports(PAWL_CAP_FIFO))
        return n_counted == n_sent;
    return n_counted > 0 && n_counted <= n_sent;
}

/* The lock must be busy. */
static void start_crowd(struct waiter waiters[CROWD], struct pawl_client *client,
                        struct pawl_lock_options options)
{
    uint64_t n_waits = stats_of(client).waits;
    size_t n_queued = count_waiters();
    static const size_t n_admitted[] = { [PAWL_MODE_EXCLUSIVE] = PAWL_FIFO_WAITERS,
                                         [PAWL_MODE_SHARED] = CROWD,
                                         [PAWL_MODE_SEMAPHORE] = 2 * PAWL_FIFO_WAITERS };

    options.wait_ms = PAWL_FOREVER;
    waiter_start(&waiters[0], client, options);
    /* Until the client knows that the lock is busy, it would request every permit. */
    EVENTUALLY(TIMEOUT_MS, stats_of(client).waits == n_waits + 1);
    for (int i = 1; i < CROWD; i++)
        waiter_start(&waiters[i], client, options);
    EVENTUALLY(TIMEOUT_MS, stats_of(client).waits == n_waits + CROWD);
    EVENTUALLY(TIMEOUT_MS, shows_waiters(count_waiters(), n_queued + n_admitted[options.mode]));
}

static struct waiter *find_holder(struct waiter *waiters, int count)
{
    (void)waiter_is_done(waiters);
    for (int i = 0; i < count; i++)
        if (waiters[i].lock != NULL)
            return &waiters[i];
    return NULL;
}

static void release_waiter(struct waiter *waiter)
{
    assert_true(release(waiter->lock) >= 0);
    waiter->lock = NULL;
}

static void serve_crowd(int count)
{
    for (int i = 0; i < count; i++) {
        EVENTUALLY(TIMEOUT_MS, find_holder(crowd, CROWD) != NULL);
        release_waiter(find_holder(crowd, CROWD));
    }
}

/* Ends the test without leaving a handle behind. The lock must still be busy. */
static void cancel_crowd(struct pawl_client *client)
{
    for (int i = 0; i < CROWD; i++)
        EXPECT(pawl_cancel(client, crowd[i].id), PAWL_OK);
    for (int i = 0; i < CROWD; i++)
        EXPECT(waiter_result(&crowd[i]), PAWL_ECANCELED);
    EVENTUALLY(TIMEOUT_MS, stats_of(client).waiting == 0);
}

/* ---- Order ---- */

TEST(sixteen_waiters_of_each_client_acquire_in_arrival_order_despite_a_burst_of_timeouts)
{
    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    enqueue(&crowd[0], client_a, options_for(NULL));
    for (int i = 0; i < 3; i++)
        waiter_start(&others[i], client_a, waiting_for(200, NULL));
    for (int i = 0; i < 3; i++)
        EXPECT(waiter_result(&others[i]), PAWL_EBUSY);
    EVENTUALLY(TIMEOUT_MS, count_waiters() == 1);
    for (int i = 1; i < 2 * PAWL_FIFO_WAITERS; i++)
        enqueue(&crowd[i], i % 8 < 4 ? client_a : client_b, options_for(NULL));
    EXPECT(release(lock), PAWL_OK);
    for (int i = 0; i < 2 * PAWL_FIFO_WAITERS; i++)
        expect_grant_and_release(&crowd[i]);
}

TEST(crowd_keeps_its_order_and_takes_turns_with_another_client)
{
    struct waiter *other = &others[0];

    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    start_crowd(crowd, client_a, options_for(NULL));
    assert_int_equal(stats_of(client_a).waiting, CROWD);
    enqueue(other, client_b, options_for(NULL));
    /* Requests that are in flight together have no order, so let each reach the queue. */
    for (int i = 0; i < CROWD; i++) {
        int n_behind = CROWD - 1 - i < PAWL_FIFO_WAITERS ? CROWD - 1 - i : PAWL_FIFO_WAITERS;

        EXPECT(release(lock), PAWL_OK);
        if (i == PAWL_FIFO_WAITERS)
            expect_grant_and_release(other);
        EVENTUALLY(TIMEOUT_MS, find_holder(crowd, CROWD) != NULL);
        struct waiter *holder = find_holder(crowd, CROWD);
        assert_true(i < PAWL_FIFO_WAITERS ? holder < &crowd[PAWL_FIFO_WAITERS]
                                          : holder == &crowd[i]);
        EVENTUALLY(TIMEOUT_MS, count_waiters() == (size_t)n_behind + !other->done);
        lock = holder->lock;
        holder->lock = NULL;
    }
    EXPECT(release(lock), PAWL_OK);
}

TEST(writer_that_waits_in_its_client_is_not_overtaken_by_later_readers)
{
    struct pawl_lock_options reading = in_mode(PAWL_MODE_SHARED, 0, options_for(NULL));
    struct waiter *writer = &others[0], *reader = &others[1];

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    start_crowd(crowd, client_a, reading);
    waiter_start(writer, client_a, options_for(NULL));
    waiter_start(reader, client_a, reading);
    EXPECT(release(lock), PAWL_OK);
    for (int i = 0; i < CROWD; i++)
        EXPECT(waiter_result(&crowd[i]), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, count_waiters() == 2);
    serve_crowd(CROWD);
    expect_grant_and_release(writer);
    expect_grant_and_release(reader);
}

/* ---- Timeouts ---- */

TEST(load_waiters_in_the_client_time_out_as_busy_without_a_request_each)
{
    enum { COUNT = 2000 };
    static struct waiter timed[COUNT];
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));

    start_crowd(crowd, client_a, options_for(NULL));
    uint64_t n_commands = stats_of(client_a).commands;
    for (int i = 0; i < COUNT; i++)
        waiter_start(&timed[i], client_a, waiting_for(i % 2 ? 1 : 300, i % 4 < 2 ? owner : NULL));
    for (int i = 0; i < COUNT; i++)
        EXPECT(waiter_result(&timed[i]), PAWL_EBUSY);
    assert_in_range(stats_of(client_a).commands - n_commands, 0, COUNT / 2);
    assert_int_equal(stats_of(client_a).busy, COUNT);
    cancel_crowd(client_a);
    EXPECT(release(lock), PAWL_OK);
}

/* The client does not notice the outage by itself, because its command timeout is longer. */
TEST(outage_is_not_reported_as_busy_to_waiters_in_the_client)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct waiter *earlier = &others[0], *answered = &others[1], *later = &others[2];

    start_crowd(crowd, client_a, options_for(NULL));
    int64_t start_ms = now_ms();
    waiter_start(earlier, client_a, waiting_for(2500, NULL));
    waiter_start(answered, client_a, waiting_for(1, NULL));
    EXPECT(waiter_result(answered), PAWL_EBUSY);
    pause_store();
    /* If the machine has stalled, the store has replied for most of the wait, which is then busy.
     */
    bool paused_early = now_ms() - start_ms < 1000;
    pause_ms(200); /* for replies that were on their way */
    waiter_start(later, client_a, waiting_for(1, NULL));
    if (waiter_result(earlier) != PAWL_EBUSY || paused_early)
        expect_store_error(earlier->result);
    assert_int_not_equal(later->result, PAWL_EBUSY);
    resume_store();
    assert_true(waiter_result(later) < 0);
    cancel_crowd(client_a);
    pawl_lock_free(lock);
}

static void expect_all_hold_at_once(struct pawl_lock_options options, int count)
{
    static struct waiter holders[400];

    for (int i = 0; i < count; i++)
        waiter_start(&holders[i], client_a, options);
    for (int i = 0; i < count; i++)
        EXPECT(waiter_result(&holders[i]), PAWL_OK);
    for (int i = 0; i < count; i++)
        pawl_lock_free(holders[i].lock);
}

TEST(load_one_client_fills_a_hundred_permits_with_the_shortest_wait)
{
    REQUIRE(PAWL_CAP_SEMAPHORE);
    expect_all_hold_at_once(in_mode(PAWL_MODE_SEMAPHORE, 100, waiting_for(1, NULL)), 100);
}

TEST(load_readers_of_a_free_lock_are_not_busy_after_the_shortest_wait)
{
    REQUIRE(PAWL_CAP_SHARED);
    expect_all_hold_at_once(in_mode(PAWL_MODE_SHARED, 0, waiting_for(1, NULL)), 400);
}

/* The client may not know yet that its first reader has got the lock. */
TEST(reader_behind_a_waiting_reader_is_not_busy_after_the_release)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    enqueue(&others[0], client_a, in_mode(PAWL_MODE_SHARED, 0, options_for(NULL)));
    ALWAYS(400, !waiter_is_done(&others[0]));
    EXPECT(release(lock), PAWL_OK);
    EXPECT(release(acquire(client_a, in_mode(PAWL_MODE_SHARED, 0, waiting_for(1, NULL)))), PAWL_OK);
    expect_grant_and_release(&others[0]);
}

/* ---- Re-entry ---- */

TEST(reentry_through_the_store_does_not_wait_behind_a_crowd)
{
    struct pawl_lock *lock = acquire(client_a, options_for(owner));

    start_crowd(crowd, client_a, options_for(NULL));
    EXPECT(release(acquire(client_a, without_renewal(waiting_for(1, owner)))), PAWL_STILL_HELD);
    cancel_crowd(client_a);
    EXPECT(release(lock), PAWL_OK);
}

TEST(reentry_from_another_client_does_not_wait_behind_a_crowd)
{
    REQUIRE(PAWL_CAP_SHARED_OWNER);
    struct pawl_lock *lock = acquire(client_b, options_for(owner));
    start_crowd(crowd, client_a, options_for(NULL));
    EXPECT(release(acquire(client_a, waiting_for(1, owner))), PAWL_STILL_HELD);
    EXPECT(release(acquire(client_a, options_for(owner))), PAWL_STILL_HELD);
    cancel_crowd(client_a);
    EXPECT(release(lock), PAWL_OK);
}

TEST(load_reentry_finds_its_owner_among_more_holders_than_an_inspection_lists)
{
    enum { LIMIT = PAWL_INFO_LIST_MAX + 1 };
    struct pawl_lock *permits[LIMIT];

    REQUIRE(PAWL_CAP_SHARED_OWNER);
    REQUIRE(PAWL_CAP_SEMAPHORE);
    for (int i = 0; i < LIMIT; i++)
        permits[i] = acquire(client_b, in_mode(PAWL_MODE_SEMAPHORE, LIMIT,
                                               options_for(i == LIMIT - 1 ? owner : NULL)));
    struct pawl_lock_options options = in_mode(PAWL_MODE_SEMAPHORE, LIMIT, options_for(NULL));
    start_crowd(crowd, client_a, options);
    options.owner = owner;
    EXPECT(release(acquire(client_a, options)), PAWL_STILL_HELD);
    cancel_crowd(client_a);
    for (int i = 0; i < LIMIT; i++)
        pawl_lock_free(permits[i]);
}

static void expect_second_waiter_to_join_the_first(struct pawl_client *first_client)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct waiter *first = &others[0], *second = &others[1];

    enqueue(first, first_client, options_for(owner));
    for (int i = 0; i < CROWD; i++)
        waiter_start(&crowd[i], client_a, waiting_for(PAWL_FOREVER, NULL));
    waiter_start(second, client_a, options_for(owner));
    ALWAYS(200, !waiter_is_done(second));
    EXPECT(release(lock), PAWL_OK);
    EXPECT(waiter_result(first), PAWL_OK);
    EXPECT(waiter_result(second), PAWL_OK);
    cancel_crowd(client_a);
    EXPECT(release(second->lock), PAWL_STILL_HELD);
    EXPECT(release(first->lock), PAWL_OK);
}

TEST(waiter_leaves_the_crowd_when_its_owner_gets_the_lock)
{
    REQUIRE(PAWL_CAP_FIFO);
    expect_second_waiter_to_join_the_first(client_a);
}

TEST(waiter_leaves_the_crowd_when_its_owner_gets_the_lock_in_another_client)
{
    REQUIRE(PAWL_CAP_FIFO);
    REQUIRE(PAWL_CAP_SHARED_OWNER);
    expect_second_waiter_to_join_the_first(client_b);
}

/* ---- Multi-key locks ---- */

static const char *earlier_name(int number)
{
    static char text[sizeof name + 16];

    (void)snprintf(text, sizeof text, "a%d:%s", number, name);
    return text;
}

static void start_cart(struct waiter *waiter, int number, struct pawl_lock_options options)
{
    const char *names[] = { name, earlier_name(number) };

    *waiter = (struct waiter){ 0 };
    EXPECT(pawl_lock_acquire_many_async(client_a, names, 2, &options, waiter_complete, waiter,
                                        &waiter->id),
           PAWL_OK);
}

TEST(multi_key_lock_holds_nothing_while_it_waits_for_a_crowded_name)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL));
    struct waiter *timed = &others[0], *canceled = &others[1], *served = &crowd[CROWD - 1];

    start_crowd(crowd, client_a, options_for(NULL));
    EXPECT(pawl_cancel(client_a, served->id), PAWL_OK);
    EXPECT(waiter_result(served), PAWL_ECANCELED);
    start_cart(canceled, 1, options_for(NULL));
    start_cart(served, 2, options_for(NULL));
    start_cart(timed, 3, waiting_for(200, NULL));
    EXPECT(waiter_result(timed), PAWL_EBUSY);
    EXPECT(pawl_cancel(client_a, canceled->id), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).waiting == CROWD);
    assert_int_equal(stats_of(client_a).acquires, 0);
    EXPECT(release(lock), PAWL_OK);
    serve_crowd(CROWD);
}

/* The carts are admitted for the crowded name, and then wait for names that its last waiter has. */
TEST(admitted_multi_key_locks_do_not_deadlock_with_the_holder_of_their_earlier_names)
{
    struct pawl_lock *lock = acquire(client_b, options_for(NULL)), *earlier[PAWL_FIFO_WAITERS];

    start_crowd(crowd, client_a, options_for(NULL));
    for (int i = 0; i < PAWL_FIFO_WAITERS; i++) {
        EXPECT(pawl_lock_acquire(client_a, earlier_name(i), NULL, &earlier[i]), PAWL_OK);
        start_cart(&others[i], i, waiting_for(PAWL_FOREVER, NULL));
    }
    EXPECT(release(lock), PAWL_OK);
    serve_crowd(CROWD);
    EXPECT(release(acquire(client_a, options_for(NULL))), PAWL_OK);
    for (int i = 0; i < PAWL_FIFO_WAITERS; i++) {
        EXPECT(release(earlier[i]), PAWL_OK);
        expect_grant_and_release(&others[i]);
    }
}

/* Returns whether a held lock has as many waiters in the store as one client puts there. */
static bool has_full_queue(const char *lock_name)
{
    struct pawl_lock_info *info = NULL;
    bool is_full;

    EXPECT(pawl_inspect(client_b, lock_name, &info), PAWL_OK);
    is_full = shows_waiters(info->n_waiters, PAWL_FIFO_WAITERS);
    pawl_lock_info_free(info);
    return is_full;
}

TEST(load_multi_key_locks_that_wait_for_another_name_do_not_hold_up_a_free_one)
{
    enum { COUNT = 4000 };
    static struct waiter carts[COUNT];
    struct pawl_lock *lock = acquire(client_b, options_for(NULL)), *earlier = NULL;

    EXPECT(pawl_lock_acquire(client_b, earlier_name(0), NULL, &earlier), PAWL_OK);
    start_crowd(crowd, client_a, options_for(NULL));
    for (int i = 0; i < COUNT; i++)
        start_cart(&carts[i], 0, waiting_for(PAWL_FOREVER, NULL));
    EXPECT(release(lock), PAWL_OK);
    /* The carts move to the queue of the earlier name without ever being granted this one. Keep
     * the last holder until they have, or the final acquire could meet a cart that is leaving. */
    serve_crowd(CROWD - 1);
    EVENTUALLY(TIMEOUT_MS, find_holder(crowd, CROWD) != NULL);
    EVENTUALLY(TIMEOUT_MS, has_full_queue(earlier_name(0)) && count_waiters() == 0);
    serve_crowd(1);
    EXPECT(release(acquire(client_a, waiting_for(1, NULL))), PAWL_OK);
    pawl_client_close(client_a);
    client_a = NULL;
    EXPECT(release(earlier), PAWL_OK);
}

TEST(closing_a_client_ends_the_waits_inside_it)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_client *client = open_client();

    start_crowd(crowd, client, options_for(NULL));
    pawl_client_close(client);
    for (int i = 0; i < CROWD; i++)
        EXPECT(crowd[i].result, PAWL_ECLOSED);
    EVENTUALLY(TIMEOUT_MS, count_waiters() == 0);
    EXPECT(release(lock), PAWL_OK);
}
