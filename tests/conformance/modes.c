/* Read-write locks, semaphores and the minimum hold time. */
#include <stdlib.h>
#include <string.h>

#include "fixture.h"

#define LONG_MIN_HOLD_MS 600000
#define CRASH_LEASE_MS 2000

static struct pawl_lock_options reader(const struct pawl_owner *lock_owner)
{
    struct pawl_lock_options options = options_for(lock_owner);

    options.mode = PAWL_MODE_SHARED;
    return options;
}

static struct pawl_lock_options permit(const struct pawl_owner *lock_owner, int limit)
{
    struct pawl_lock_options options = options_for(lock_owner);

    options.mode = PAWL_MODE_SEMAPHORE;
    options.limit = limit;
    return options;
}

static struct pawl_lock_options with_min_hold(struct pawl_lock_options options, int64_t min_hold_ms)
{
    options.min_hold_ms = min_hold_ms;
    return options;
}

TEST(missing_modes_are_refused)
{
    EXPECT(try_acquire(client_a, reader(NULL)), supports(PAWL_CAP_SHARED) ? PAWL_OK : PAWL_ENOTSUP);
    EXPECT(try_acquire(client_a, permit(NULL, 2)),
           supports(PAWL_CAP_SEMAPHORE) ? PAWL_OK : PAWL_ENOTSUP);
    EXPECT(try_acquire(client_a, with_min_hold(options_for(NULL), 1)),
           supports(PAWL_CAP_MIN_HOLD) ? PAWL_OK : PAWL_ENOTSUP);
}

/* With so many holders, a store may list only the last of them. */
#define MANY_HOLDERS 48

static void acquire_many_times(struct pawl_lock_options options, struct pawl_lock **locks)
{
    for (int i = 0; i < MANY_HOLDERS; i++) {
        locks[i] = acquire(i % 2 == 0 ? client_a : client_b, options);
        options.owner = NULL;
    }
}

TEST(semaphore_with_many_holders_keeps_its_limit)
{
    struct pawl_lock_options options = permit(NULL, MANY_HOLDERS + 1);
    struct pawl_lock *locks[MANY_HOLDERS];
    struct waiter waiter;

    REQUIRE(PAWL_CAP_SEMAPHORE);
    acquire_many_times(options, locks);
    EXPECT(try_acquire(client_a, permit(NULL, 2 * MANY_HOLDERS)), PAWL_EMODE);
    EXPECT(try_acquire(client_a, options), PAWL_OK);
    struct pawl_lock *last = acquire(client_b, options);
    EXPECT(try_acquire(client_b, options), PAWL_EBUSY);
    enqueue(&waiter, client_a, options);
    assert_int_equal(count_waiters(), 1);
    assert_false(waiter_is_done(&waiter));
    EXPECT(release(last), PAWL_OK);
    expect_grant_and_release(&waiter);
    for (int i = MANY_HOLDERS - 1; i >= 0; i--) {
        EXPECT(release(locks[i]), PAWL_OK);
        EXPECT(try_acquire(client_a, options), PAWL_OK);
    }
}

TEST(writer_behind_many_readers_waits_for_all_and_stops_new_ones)
{
    struct pawl_lock *locks[MANY_HOLDERS];
    struct waiter writer;

    REQUIRE(PAWL_CAP_SHARED);
    acquire_many_times(reader(owner), locks);
    if (supports(PAWL_CAP_SHARED_OWNER)) {
        struct pawl_lock *inner = acquire(client_b, reader(owner));

        assert_int_equal(pawl_lock_token(inner), pawl_lock_token(locks[0]));
        EXPECT(release(inner), PAWL_STILL_HELD);
        EXPECT(try_acquire(client_b, options_for(owner)), PAWL_EUPGRADE);
    }
    enqueue(&writer, client_b, options_for(NULL));
    EXPECT(try_acquire(client_a, reader(NULL)), PAWL_EBUSY);
    for (int i = MANY_HOLDERS - 1; i >= 0; i--) {
        assert_false(waiter_is_done(&writer));
        EXPECT(release(locks[i]), PAWL_OK);
    }
    expect_grant_and_release(&writer);
}

TEST(readers_exclude_only_writers)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *first = acquire(client_a, reader(owner));
    struct pawl_lock *second = acquire(client_b, reader(NULL));
    struct pawl_lock_info *info = inspect();

    assert_int_equal(info->mode, PAWL_MODE_SHARED);
    assert_int_equal(info->limit, 0);
    assert_int_equal(info->n_holders, 2);
    assert_string_equal(info->holders[0]->owner, pawl_owner_text(owner));
    assert_int_equal(info->holders[0]->mode, PAWL_MODE_SHARED);
    assert_int_equal(info->holders[1]->token, pawl_lock_token(second));
    EXPECT(release(first), PAWL_OK);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(second), PAWL_OK);

    struct pawl_lock *writer = acquire(client_a, options_for(NULL));
    assert_true(pawl_lock_token(writer) > info->holders[1]->token);
    EXPECT(try_acquire(client_b, reader(NULL)), PAWL_EBUSY);
    EXPECT(release(writer), PAWL_OK);
    pawl_lock_info_free(info);
}

TEST(consecutive_readers_enter_together)
{
    enum { GROUP = 4 };
    struct waiter before[GROUP], writer, after[GROUP];

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    for (int i = 0; i < GROUP; i++)
        enqueue(&before[i], i % 2 == 0 ? client_a : client_b, reader(NULL));
    enqueue(&writer, client_b, options_for(NULL));
    for (int i = 0; i < GROUP; i++)
        enqueue(&after[i], client_b, reader(NULL));

    EXPECT(release(lock), PAWL_OK);
    for (int i = 0; i < GROUP; i++)
        EXPECT(waiter_result(&before[i]), PAWL_OK);
    for (int i = 0; i < GROUP; i++) {
        assert_int_equal(count_waiters(), 1 + GROUP);
        EXPECT(release(before[i].lock), PAWL_OK);
    }
    EXPECT(waiter_result(&writer), PAWL_OK);
    assert_int_equal(count_waiters(), GROUP);
    EXPECT(release(writer.lock), PAWL_OK);
    for (int i = 0; i < GROUP; i++)
        EXPECT(waiter_result(&after[i]), PAWL_OK);
    for (int i = 0; i < GROUP; i++)
        EXPECT(release(after[i].lock), PAWL_OK);
}

TEST(waiting_writer_blocks_new_readers_but_not_reentry)
{
    struct waiter writer, late;

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *outer = acquire(client_a, reader(owner));
    enqueue(&writer, client_b, options_for(NULL));
    enqueue(&late, client_a, reader(NULL));
    struct pawl_lock *inner = acquire(client_a, reader(owner));
    assert_int_equal(pawl_lock_token(inner), pawl_lock_token(outer));
    EXPECT(release(inner), PAWL_STILL_HELD);
    assert_false(waiter_is_done(&late));

    EXPECT(pawl_cancel(client_b, writer.id), PAWL_OK);
    EXPECT(waiter_result(&writer), PAWL_ECANCELED);
    expect_grant_and_release(&late);
    EXPECT(release(outer), PAWL_OK);
}

TEST(downgrade_admits_readers_and_keeps_writers_out)
{
    struct waiter other, writer;

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *exclusive = acquire(client_a, with_short_lease(options_for(owner)));
    enqueue(&other, client_b, reader(NULL));
    enqueue(&writer, client_b, options_for(NULL));
    struct pawl_lock *shared = acquire(client_a, with_short_lease(reader(owner)));
    assert_int_equal(pawl_lock_token(shared), pawl_lock_token(exclusive));
    assert_int_equal(count_waiters(), 2);

    EXPECT(release(exclusive), PAWL_STILL_HELD);
    expect_grant_and_release(&other);
    pause_ms(pawl_lock_lease_ms(shared) + 200);
    EXPECT(pawl_lock_check(shared), PAWL_OK);
    assert_false(waiter_is_done(&writer));
    EXPECT(release(shared), PAWL_OK);
    expect_grant_and_release(&writer);
}

TEST(releasing_the_shared_hold_keeps_the_lock_exclusive)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *exclusive = acquire(client_a, options_for(owner));
    EXPECT(release(acquire(client_a, reader(owner))), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_b, reader(NULL)), PAWL_EBUSY);
    EXPECT(release(exclusive), PAWL_OK);
}

TEST(upgrade_is_refused_without_waiting)
{
    struct pawl_lock_options options = options_for(owner);
    struct waiter upgrade;

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_a, reader(owner));
    options.wait_ms = PAWL_FOREVER;
    waiter_start(&upgrade, client_a, options);
    EXPECT(waiter_result(&upgrade), PAWL_EUPGRADE);
    EXPECT(release(lock), PAWL_OK);
}

TEST(semaphore_admits_its_limit_in_order)
{
    struct waiter third, fourth;

    REQUIRE(PAWL_CAP_SEMAPHORE);
    struct pawl_lock *first = acquire(client_a, permit(owner, 2));
    struct pawl_lock *reentry = acquire(client_a, permit(owner, 2));
    struct pawl_lock *second = acquire(client_b, permit(NULL, 2));
    enqueue(&third, client_a, permit(NULL, 2));
    enqueue(&fourth, client_b, permit(NULL, 2));
    EXPECT(release(reentry), PAWL_STILL_HELD);
    EXPECT(release(second), PAWL_OK);
    EXPECT(waiter_result(&third), PAWL_OK);

    struct pawl_lock_info *info = inspect();
    assert_int_equal(info->mode, PAWL_MODE_SEMAPHORE);
    assert_int_equal(info->limit, 2);
    assert_int_equal(info->n_holders, 2);
    assert_int_equal(info->n_waiters, 1);
    pawl_lock_info_free(info);
    EXPECT(release(third.lock), PAWL_OK);
    expect_grant_and_release(&fourth);
    EXPECT(release(first), PAWL_OK);
}

TEST(conflicting_limit_or_mode_is_refused_while_held)
{
    REQUIRE(PAWL_CAP_SEMAPHORE);
    struct pawl_lock *lock = acquire(client_a, permit(NULL, 2));
    EXPECT(try_acquire(client_b, permit(NULL, 5)), PAWL_EMODE);
    assert_non_null(strstr(pawl_error_detail(), "limit 5"));
    assert_non_null(strstr(pawl_error_detail(), "limit 2"));
    EXPECT(try_acquire(client_b, permit(NULL, 1)), PAWL_EMODE);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EMODE);
    EXPECT(release(lock), PAWL_OK);

    EXPECT(release(acquire(client_b, permit(NULL, 5))), PAWL_OK);
    lock = acquire(client_a, options_for(NULL));
    EXPECT(try_acquire(client_b, permit(NULL, 5)), PAWL_EMODE);
    EXPECT(release(lock), PAWL_OK);
}

TEST(abandoned_permit_expires_while_another_is_held)
{
    REQUIRE(PAWL_CAP_SEMAPHORE);
    REQUIRE(PAWL_CAP_DETACH);
    struct pawl_lock *lock = acquire(client_a, permit(NULL, 2));
    EXPECT(pawl_lock_detach(acquire(client_a, with_short_lease(permit(NULL, 2))), NULL, 0),
           PAWL_OK);
    EXPECT(release(acquire(client_b, permit(NULL, 2))), PAWL_OK);
    EXPECT(release(lock), PAWL_OK);
}

TEST(force_release_by_token_affects_one_holder)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *kept = acquire(client_a, with_short_lease(reader(NULL)));
    struct pawl_lock *target = acquire(client_a, with_short_lease(reader(NULL)));
    EXPECT(pawl_force_release(client_b, name, pawl_lock_token(target), 0), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, pawl_is_lost(pawl_lock_check(target)));
    pawl_lock_free(target);
    EXPECT(release(kept), PAWL_OK);
}

TEST(min_hold_outlasts_the_release_until_it_is_revoked)
{
    REQUIRE(PAWL_CAP_MIN_HOLD);
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    EXPECT(release(acquire(client_a, with_min_hold(options_for(owner), LONG_MIN_HOLD_MS))),
           PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(try_acquire(client_a, options_for(owner)), PAWL_EBUSY);

    struct pawl_lock_info *info = inspect();
    assert_string_equal(info->holders[0]->owner, pawl_owner_text(owner));
    assert_int_equal(info->holders[0]->count, 0);
    assert_true(info->holders[0]->remaining_ms > LONG_MIN_HOLD_MS - TIMEOUT_MS);
    pawl_lock_info_free(info);
    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}

/* Leaves a lock in the store as a crash would, and waits until its lease has ended. */
static void crash_holder(struct pawl_lock_options options)
{
    struct pawl_lock_info *info;
    struct pawl_lock *lock;
    bool has_expired;

    options.lease_ms = CRASH_LEASE_MS;
    options.max_hold_ms = CRASH_LEASE_MS;
    lock = acquire(client_a, options);
    EXPECT(pawl_lock_detach(lock, NULL, 0), PAWL_OK);
    do {
        pause_ms(100);
        info = inspect();
        has_expired = pawl_holder_state(info, info->holders[0]) == PAWL_HOLDER_MIN_HOLD;
        pawl_lock_info_free(info);
    } while (!has_expired);
}

TEST(min_hold_outlasts_a_crash_until_it_is_revoked)
{
    REQUIRE(PAWL_CAP_MIN_HOLD);
    crash_holder(with_min_hold(options_for(NULL), LONG_MIN_HOLD_MS));
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);

    struct pawl_lock_info *info = inspect();
    assert_in_range(info->holders[0]->remaining_ms, LONG_MIN_HOLD_MS / 2, LONG_MIN_HOLD_MS + 1000);
    pawl_lock_info_free(info);
    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

TEST(min_hold_of_a_crashed_holder_keeps_one_permit)
{
    REQUIRE(PAWL_CAP_SEMAPHORE);
    REQUIRE(PAWL_CAP_MIN_HOLD);
    crash_holder(with_min_hold(permit(NULL, 2), LONG_MIN_HOLD_MS));
    struct pawl_lock *other = acquire(client_b, permit(NULL, 2));
    EXPECT(try_acquire(client_b, permit(NULL, 2)), PAWL_EBUSY);
    EXPECT(release(other), PAWL_OK);
}

TEST(min_hold_of_a_crashed_holder_ends_on_time)
{
    enum { MIN_HOLD_MS = 2 * CRASH_LEASE_MS, CLOCK_ERROR_MS = 5 };
    struct pawl_lock_options options = with_min_hold(options_for(NULL), MIN_HOLD_MS);
    int64_t start_ms = now_ms();

    REQUIRE(PAWL_CAP_MIN_HOLD);
    options.lease_ms = CRASH_LEASE_MS;
    EXPECT(pawl_lock_detach(acquire(client_a, options), NULL, 0), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
    assert_true(now_ms() - start_ms >= MIN_HOLD_MS - CLOCK_ERROR_MS);
}

TEST(holder_in_its_min_hold_shows_its_lease_and_is_revoked_like_any_other)
{
    struct pawl_lock_options options = with_min_hold(options_for(NULL), LONG_MIN_HOLD_MS);

    REQUIRE(PAWL_CAP_MIN_HOLD);
    options.lease_ms = CRASH_LEASE_MS;
    struct pawl_lock *lock = acquire(client_a, options);
    struct pawl_lock_info *info = inspect();
    assert_int_equal(info->holders[0]->count, 1);
    assert_in_range(info->holders[0]->remaining_ms, 1, CRASH_LEASE_MS + 1000);
    pawl_lock_info_free(info);

    /* The holder never releases, so the lock passes on at the end of its lease. */
    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
    struct pawl_lock *next = acquire(client_b, options_for(NULL));
    assert_true(pawl_is_lost(pawl_lock_check(lock)));
    EXPECT(release(next), PAWL_OK);
    pawl_lock_free(lock);
}

TEST(waiter_gets_the_lock_after_the_min_hold)
{
    enum { MIN_HOLD_MS = 500, CLOCK_ERROR_MS = 5 };
    int64_t start_ms = now_ms();

    REQUIRE(PAWL_CAP_MIN_HOLD);
    EXPECT(release(acquire(client_a, with_min_hold(options_for(NULL), MIN_HOLD_MS))), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
    assert_true(now_ms() - start_ms >= MIN_HOLD_MS - CLOCK_ERROR_MS);
}

TEST(wait_that_times_out_during_the_owners_min_hold_does_not_block_later_tries)
{
    REQUIRE(PAWL_CAP_MIN_HOLD);
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *lock = NULL;

    EXPECT(release(acquire(client_a, with_min_hold(options, LONG_MIN_HOLD_MS))), PAWL_OK);
    options.wait_ms = 1000;
    EXPECT(pawl_lock_acquire(client_a, name, &options, &lock), PAWL_EBUSY);
    EXPECT(pawl_force_release(client_b, name, 0, 0), PAWL_OK);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_OK);
}

TEST(min_hold_counts_from_the_handoff_to_two_waiters_of_one_owner)
{
    enum { MIN_HOLD_MS = 500, CLOCK_ERROR_MS = 5 };
    struct waiter first, second;

    REQUIRE(PAWL_CAP_MIN_HOLD);
    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *blocker = acquire(client_a, options_for(NULL));
    enqueue(&first, client_b, with_min_hold(options_for(owner), MIN_HOLD_MS));
    waiter_start(&second, client_b, with_min_hold(options_for(owner), MIN_HOLD_MS));
    ALWAYS(MIN_HOLD_MS + 100, !waiter_is_done(&first));

    int64_t start_ms = now_ms();
    EXPECT(release(blocker), PAWL_OK);
    EXPECT(waiter_result(&first), PAWL_OK);
    (void)pawl_cancel(client_b, second.id);
    (void)waiter_result(&second);
    pawl_lock_free(first.lock);
    pawl_lock_free(second.lock);
    EXPECT(release(acquire(client_a, options_for(NULL))), PAWL_OK);
    assert_true(now_ms() - start_ms >= MIN_HOLD_MS - CLOCK_ERROR_MS);
}

TEST(detached_permit_keeps_its_min_hold)
{
    char text[PAWL_DETACHED_SIZE];

    REQUIRE(PAWL_CAP_SEMAPHORE);
    REQUIRE(PAWL_CAP_MIN_HOLD);
    REQUIRE(PAWL_CAP_DETACH);
    struct pawl_lock *lock = acquire(client_a, with_min_hold(permit(NULL, 1), LONG_MIN_HOLD_MS));
    EXPECT(pawl_lock_detach(lock, text, sizeof text), PAWL_OK);
    EXPECT(pawl_release_detached(client_b, NULL, text), PAWL_OK);
    EXPECT(try_acquire(client_a, permit(NULL, 1)), PAWL_EBUSY);
}

TEST(min_hold_of_a_reentry_applies_after_the_last_release)
{
    REQUIRE(PAWL_CAP_MIN_HOLD);
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    EXPECT(release(acquire(client_a, with_min_hold(options_for(owner), LONG_MIN_HOLD_MS))),
           PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
}

TEST(min_hold_of_a_reentry_counts_from_the_first_grant)
{
    enum { MIN_HOLD_MS = 1000 };

    REQUIRE(PAWL_CAP_MIN_HOLD);
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    pause_ms(MIN_HOLD_MS + 100);
    EXPECT(release(acquire(client_a, with_min_hold(options_for(owner), MIN_HOLD_MS))),
           PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

TEST(owner_gets_another_permit_during_its_min_hold_or_is_refused)
{
    struct pawl_lock_options options = with_min_hold(permit(owner, 10), LONG_MIN_HOLD_MS);

    REQUIRE(PAWL_CAP_SEMAPHORE);
    REQUIRE(PAWL_CAP_MIN_HOLD);
    EXPECT(try_acquire(client_a, options), PAWL_OK);
    int result = try_acquire(client_a, options);
    if (result != PAWL_OK)
        EXPECT(result, PAWL_ENOTSUP);
    options.owner = NULL;
    EXPECT(try_acquire(client_a, options), PAWL_OK);
}

TEST(reader_enters_when_its_owners_write_gives_up)
{
    struct pawl_lock_options writing = options_for(owner), reading = reader(owner);
    struct waiter write, read;

    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_a, reader(NULL));
    writing.wait_ms = 1000;
    reading.wait_ms = 4500; /* Ends before a waiter polls. */
    enqueue(&write, client_b, writing);
    waiter_start(&read, client_b, reading);
    EXPECT(waiter_result(&write), PAWL_EBUSY);
    expect_grant_and_release(&read);
    EXPECT(release(lock), PAWL_OK);
}

TEST(try_of_a_reader_sees_a_downgrade)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *exclusive = acquire(client_a, options_for(owner));
    struct pawl_lock *shared = acquire(client_a, reader(owner));
    EXPECT(release(exclusive), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_b, reader(NULL)), PAWL_OK);
    EXPECT(release(shared), PAWL_OK);
}

static void release_at_once(void *n_granted, int result, struct pawl_lock *lock)
{
    EXPECT(result, PAWL_OK);
    pawl_lock_free(lock);
    ++*(int *)n_granted;
}

static bool has_granted(const int *n_granted, int count)
{
    assert_true(pawl_client_dispatch(client_b, 100) >= 0);
    return *n_granted == count;
}

/* The bound leaves room for renewals. A list of the queue for each waiter would exceed it. */
TEST(load_burst_of_waiters_costs_few_requests_per_grant)
{
    enum { COUNT = 150, REQUESTS_MAX = 12 };
    struct pawl_lock_options options = permit(NULL, 1);
    int n_granted = 0;
    uint64_t id;

    REQUIRE(PAWL_CAP_SEMAPHORE);
    struct pawl_lock *lock = acquire(client_a, options);
    for (int i = 0; i < COUNT; i++)
        EXPECT(pawl_lock_acquire_async(client_b, name, &options, release_at_once, &n_granted, &id),
               PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_b).waits == COUNT);
    uint64_t before = stats_of(client_b).commands;
    EXPECT(release(lock), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, has_granted(&n_granted, COUNT));
    assert_in_range(stats_of(client_b).commands - before, COUNT - 1, COUNT * REQUESTS_MAX);
}

/* Waiters of client_a and client_b that one event admits. */
static struct {
    int size;
    int n_granted;
    struct pawl_lock *locks[10000];
} crowd;

/* CROWD_SIZE selects another size, up to the limit of a wait queue. */
static int crowd_size(void)
{
    const char *text = getenv("CROWD_SIZE");

    return text != NULL ? (int)strtol(text, NULL, 10) : 2000;
}

static void on_crowd_granted(void *arg, int result, struct pawl_lock *lock)
{
    (void)arg;
    EXPECT(result, PAWL_OK);
    crowd.locks[crowd.n_granted++] = lock;
}

static bool crowd_is_granted(void)
{
    assert_true(pawl_client_dispatch(client_a, 0) >= 0 && pawl_client_dispatch(client_b, 0) >= 0);
    return crowd.n_granted == crowd.size;
}

static void start_crowd(struct pawl_lock_options options)
{
    uint64_t id;

    crowd.size = crowd_size();
    crowd.n_granted = 0;
    options.wait_ms = 3 * TIMEOUT_MS;
    for (int i = 0; i < crowd.size; i++)
        EXPECT(pawl_lock_acquire_async(i % 4 == 0 ? client_a : client_b, name, &options,
                                       on_crowd_granted, NULL, &id),
               PAWL_OK);
}

static uint64_t count_waits(void)
{
    return stats_of(client_a).waits + stats_of(client_b).waits;
}

/* After a wait this long, a Redis client must confirm a handoff before it reports it. */
#define LONG_WAIT_MS 1600

TEST(load_crowd_of_readers_enters_together_after_a_writer)
{
    REQUIRE(PAWL_CAP_SHARED);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    start_crowd(reader(NULL));
    EVENTUALLY(TIMEOUT_MS, count_waits() == (uint64_t)crowd.size);
    pause_ms(LONG_WAIT_MS);

    int64_t start_ms = now_ms();
    EXPECT(release(lock), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, crowd_is_granted());
    print_message("%d readers in %lld ms\n", crowd.size, (long long)(now_ms() - start_ms));
    for (int i = 0; i < crowd.size; i++) {
        assert_false(pawl_is_lost(pawl_lock_check(crowd.locks[i])));
        pawl_lock_free(crowd.locks[i]);
    }
    EXPECT(release(acquire(client_a, options_for(NULL))), PAWL_OK);
}

/* The waiter behind the crowd gets a permit only if one of the crowd loses its own. */
TEST(load_crowd_keeps_the_permits_that_are_freed_at_once)
{
    struct pawl_lock_options options = permit(NULL, crowd_size());
    static struct pawl_lock *first[10000];
    struct waiter last;

    REQUIRE(PAWL_CAP_SEMAPHORE);
    start_crowd(options);
    EVENTUALLY(TIMEOUT_MS, crowd_is_granted());
    memcpy(first, crowd.locks, sizeof first);
    uint64_t n_waits = count_waits();
    start_crowd(options);
    EVENTUALLY(TIMEOUT_MS, count_waits() == n_waits + (uint64_t)crowd.size);
    pause_ms(LONG_WAIT_MS);

    int64_t start_ms = now_ms();
    for (int i = 0; i < crowd.size; i++)
        pawl_lock_free(first[i]);
    EVENTUALLY(TIMEOUT_MS, crowd_is_granted());
    print_message("%d permits in %lld ms\n", crowd.n_granted, (long long)(now_ms() - start_ms));
    enqueue(&last, client_a, options);
    ALWAYS(LONG_WAIT_MS, !waiter_is_done(&last)); /* until a provisional grant would have ended */
    for (int i = 0; i < crowd.size; i++) {
        assert_false(pawl_is_lost(pawl_lock_check(crowd.locks[i])));
        pawl_lock_free(crowd.locks[i]);
    }
    expect_grant_and_release(&last);
}
