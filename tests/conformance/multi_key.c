/* Multi-key locks. The keys are prefixes of the test's lock name, which therefore sorts last. */
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "fixture.h"

static const char *key(size_t shorter_by)
{
    static char names[3][PAWL_NAME_MAX + 1];

    (void)snprintf(names[shorter_by], sizeof *names, "%.*s", (int)(strlen(name) - shorter_by),
                   name);
    return names[shorter_by];
}

/* Returns 0 if the lock is free. */
static uint64_t stored_token(const char *lock_name)
{
    struct pawl_lock_info *info = NULL;

    int rc = pawl_inspect(client_b, lock_name, &info);

    assert_true(rc == PAWL_OK || rc == PAWL_ENOTLOCKED);
    uint64_t token = info != NULL ? info->holders[0]->token : 0;
    pawl_lock_info_free(info);
    return token;
}

static void start_pair(struct waiter *waiter, struct pawl_client *client, const char *first,
                       const char *second, struct pawl_lock_options options)
{
    const char *keys[] = { first, second };

    *waiter = (struct waiter){ 0 };
    EXPECT(pawl_lock_acquire_many_async(client, keys, 2, &options, waiter_complete, waiter,
                                        &waiter->id),
           PAWL_OK);
}

TEST(multi_key_lock_holds_and_releases_every_key)
{
    const char *keys[] = { key(1), key(0), key(2), key(0) };
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire_many(client_a, keys, 4, &options, &lock), PAWL_OK);
    for (size_t i = 0; i < 3; i++) {
        assert_int_not_equal(stored_token(keys[i]), 0);
        assert_int_equal(pawl_lock_name_token(lock, keys[i]), stored_token(keys[i]));
    }
    assert_int_equal(pawl_lock_name_token(lock, "other"), 0);
    EXPECT(pawl_lock_extend(lock, 5000), PAWL_ENOTSUP);
    EXPECT(release(acquire(client_a, options)), PAWL_STILL_HELD);
    EXPECT(release(lock), PAWL_OK);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(stored_token(keys[i]), 0);

    keys[3] = "";
    EXPECT(pawl_lock_acquire_many(client_a, keys, 4, &options, &lock), PAWL_ENAME);
    EXPECT(pawl_lock_acquire_many(client_a, keys, 0, &options, &lock), PAWL_EINVAL);
}

TEST(failed_multi_key_acquire_releases_the_keys_it_got)
{
    PAWL_SCOPED struct pawl_lock *blocker = acquire(client_b, options_for(NULL));
    static const struct {
        int64_t wait_ms;
        int result;
    } cases[] = { { PAWL_NO_WAIT, PAWL_EBUSY },
                  { 1200, PAWL_EBUSY },
                  { TIMEOUT_MS, PAWL_ECANCELED },
                  { TIMEOUT_MS, PAWL_ECLOSED } };

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct pawl_lock_options options = options_for(NULL);
        struct waiter waiter;
        uint64_t n_waits = stats_of(client_a).waits;

        options.wait_ms = cases[i].wait_ms;
        start_pair(&waiter, client_a, key(0), key(1), options);
        if (options.wait_ms == TIMEOUT_MS)
            EVENTUALLY(TIMEOUT_MS, stats_of(client_a).waits > n_waits);
        if (cases[i].result == PAWL_ECANCELED)
            EXPECT(pawl_cancel(client_a, waiter.id), PAWL_OK);
        if (cases[i].result == PAWL_ECLOSED) {
            pawl_client_close(client_a);
            client_a = open_client();
        }
        EXPECT(waiter_result(&waiter), cases[i].result);
        EVENTUALLY(TIMEOUT_MS, stored_token(key(1)) == 0);
    }
}

TEST(refused_multi_key_acquire_returns_after_its_releases)
{
    PAWL_SCOPED struct pawl_lock *blocker = acquire(client_b, options_for(NULL));
    struct pawl_lock_options once = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    const char *keys[] = { key(0), key(1), key(2) };
    struct pawl_lock *lock = NULL;

    for (uint64_t tries = 1; tries <= 10; tries++) {
        EXPECT(pawl_lock_acquire_many(client_a, keys, 3, &once, &lock), PAWL_EBUSY);
        assert_int_equal(stats_of(client_a).releases, 2 * tries);
    }
}

TEST(opposite_key_orders_do_not_deadlock)
{
    struct pawl_lock *blocker = acquire(client_b, options_for(NULL));
    struct waiter a, b;

    start_pair(&a, client_a, key(0), key(1), options_for(NULL));
    ALWAYS(200, !waiter_is_done(&a));
    start_pair(&b, client_b, key(1), key(0), options_for(NULL));
    ALWAYS(200, !waiter_is_done(&b));
    EXPECT(release(blocker), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, waiter_is_done(&a) || waiter_is_done(&b));

    struct waiter *second = a.done ? &b : &a;
    EXPECT(release(a.done ? a.lock : b.lock), PAWL_OK);
    EXPECT(waiter_result(second), PAWL_OK);
    EXPECT(release(second->lock), PAWL_OK);
}

static struct pawl_lock *hold_key(struct pawl_client *client, const char *lock_name,
                                  const struct pawl_owner *lock_owner)
{
    struct pawl_lock_options options = options_for(lock_owner);
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire(client, lock_name, &options, &lock), PAWL_OK);
    return lock;
}

/* Returns when client_a's acquire has found a name busy, and has abandoned what it had got. */
static void await_restart(uint64_t n_held_before)
{
    EVENTUALLY(TIMEOUT_MS,
               stats_of(client_a).waits > 0 && stats_of(client_a).held == n_held_before);
}

TEST(abandoned_attempt_frees_its_name_and_is_not_counted)
{
    struct pawl_lock *later = hold_key(client_b, key(0), NULL);
    struct waiter cart;

    start_pair(&cart, client_a, key(0), key(1), options_for(NULL));
    await_restart(0);
    struct pawl_lock *earlier = hold_key(client_b, key(1), NULL);
    EXPECT(release(later), PAWL_OK);
    EXPECT(release(hold_key(client_b, key(0), NULL)), PAWL_OK);
    assert_false(waiter_is_done(&cart));
    EXPECT(release(earlier), PAWL_OK);
    expect_grant_and_release(&cart);

    struct pawl_stats stats = stats_of(client_a);
    assert_true(stats.acquires == 2 && stats.releases == 2 && stats.hold_ms.count == 2);
    assert_true(stats.waits == 1 && stats.busy + stats.canceled + stats.failed == 0);
}

TEST(restart_keeps_a_name_that_the_owner_held_before)
{
    struct pawl_lock *blocker = hold_key(client_b, key(0), NULL);
    struct pawl_lock *outer = hold_key(client_a, key(1), owner);
    struct waiter cart;

    start_pair(&cart, client_a, key(0), key(1), options_for(owner));
    await_restart(1);
    EVENTUALLY(TIMEOUT_MS, pawl_lock_hold_count(outer) == 1);
    assert_int_equal(stored_token(key(1)), pawl_lock_token(outer));
    EXPECT(release(blocker), PAWL_OK);
    EXPECT(waiter_result(&cart), PAWL_OK);
    assert_int_equal(pawl_lock_name_token(cart.lock, key(1)), pawl_lock_token(outer));
    EXPECT(release(cart.lock), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
}

TEST(multi_key_lock_never_starts_a_minimum_hold)
{
    struct pawl_lock_options options = { PAWL_SIZE, .min_hold_ms = 10000 };
    const char *keys[] = { key(0), key(1) };
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire_many(client_a, keys, 2, &options, &lock), PAWL_ENOTSUP);
    assert_true(stored_token(keys[0]) == 0 && stored_token(keys[1]) == 0);
}

/* A rival takes each name before it releases the other, for as long as the cart lets it. */
TEST(patient_multi_key_lock_gets_two_names_that_are_never_free_together)
{
    struct pawl_lock_options patiently = { PAWL_SIZE, .wait_ms = PAWL_FOREVER };
    struct pawl_lock_options briefly = { PAWL_SIZE, .wait_ms = 1000 };
    struct waiter cart;

    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *held = hold_key(client_b, key(0), NULL), *next = NULL;
    start_pair(&cart, client_a, key(0), key(1), patiently);
    await_restart(0);
    for (size_t turn = 1; pawl_lock_acquire(client_b, key(turn % 2), &briefly, &next) == 0;
         turn++) {
        assert_in_range(turn, 1, 100);
        EXPECT(release(held), PAWL_OK);
        held = next;
    }
    EXPECT(release(held), PAWL_OK);
    expect_grant_and_release(&cart);
}

TEST(outage_after_a_restart_is_not_reported_as_busy)
{
    struct pawl_lock *blocker = hold_key(client_b, key(0), NULL);
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = 1500 };
    int64_t start_ms = now_ms();
    struct waiter cart;

    start_pair(&cart, client_a, key(0), key(1), options);
    await_restart(0);
    pause_store();
    /* If the machine has stalled, the store seems slow, or has replied for most of the wait. */
    bool paused_early = now_ms() - start_ms < 150;
    if (waiter_result(&cart) != PAWL_EBUSY || paused_early)
        expect_store_error(cart.result);
    resume_store();
    pawl_lock_free(blocker);
}

static void count_losses(void *arg, struct pawl_lock *lock, enum pawl_event event, int result)
{
    if (event == PAWL_EVENT_LOST && result == pawl_lock_check(lock))
        atomic_fetch_add((atomic_int *)arg, 1);
}

TEST(losing_one_key_loses_the_handle_once)
{
    static atomic_int losses;
    const char *keys[] = { key(0), key(1), key(2) };
    struct pawl_lock_options options = options_for(NULL);
    struct pawl_lock *lock = NULL;

    options.lease_ms = SHORT_LEASE_MS;
    options.on_event = count_losses;
    options.on_event_arg = &losses;
    EXPECT(pawl_lock_acquire_many(client_a, keys, 3, &options, &lock), PAWL_OK);
    int fd = pawl_lock_fd(lock);

    EXPECT(pawl_force_release(client_b, name, 0, PAWL_FORCE_NOW), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, fd_readable(fd));
    EXPECT(pawl_lock_check(lock), PAWL_ELOST_TAKEN);
    assert_int_equal(pawl_lock_remaining_ms(lock), 0);
    EVENTUALLY(TIMEOUT_MS, losses == 1);
    EXPECT(pawl_force_release(client_b, keys[1], 0, PAWL_FORCE_NOW), PAWL_OK);
    ALWAYS(SHORT_LEASE_MS / 2, losses == 1);
    EXPECT(release(lock), PAWL_ELOST_TAKEN);
    assert_int_equal(stored_token(keys[2]), 0);
}
