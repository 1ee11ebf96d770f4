/* Multi-key locks. The keys are prefixes of the test's lock name, which therefore sorts last. */
#include <poll.h>
#include <stdatomic.h>
#include <string.h>

#include "fixture.h"

static struct pawl_key key(size_t shorter_by)
{
    return (struct pawl_key){ name, strlen(name) - shorter_by };
}

/* Returns 0 if the lock is free. */
static uint64_t stored_token(struct pawl_key lock_name)
{
    struct pawl_lock_info *info = NULL;

    assert_true(pawl_inspect(client_b, lock_name.data, lock_name.len, &info) >= 0);
    uint64_t token = info != NULL ? info->holders[0]->token : 0;
    pawl_lock_info_free(info);
    return token;
}

static void start_pair(struct waiter *waiter, struct pawl_client *client, struct pawl_key first,
                       struct pawl_key second, struct pawl_lock_options options)
{
    struct pawl_key keys[] = { first, second };

    *waiter = (struct waiter){ 0 };
    EXPECT(pawl_lock_acquire_many_async(client, keys, 2, &options, waiter_complete, waiter,
                                        &waiter->id),
           PAWL_OK);
}

TEST(multi_key_lock_holds_and_releases_every_key)
{
    struct pawl_key keys[] = { key(1), key(0), key(2), key(0) };
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire_many(client_a, keys, 4, &options, &lock), PAWL_OK);
    for (size_t i = 0; i < 3; i++) {
        assert_int_not_equal(stored_token(keys[i]), 0);
        assert_int_equal(pawl_lock_key_token(lock, name, keys[i].len), stored_token(keys[i]));
    }
    assert_int_equal(pawl_lock_key_token(lock, "other", 5), 0);
    EXPECT(pawl_lock_extend(lock, 5000), PAWL_ENOTSUP);
    EXPECT(release(acquire(client_a, options)), PAWL_STILL_HELD);
    EXPECT(release(lock), PAWL_OK);
    for (size_t i = 0; i < 3; i++)
        assert_int_equal(stored_token(keys[i]), 0);

    keys[3].len = 0;
    EXPECT(pawl_lock_acquire_many(client_a, keys, 4, &options, &lock), PAWL_EKEY);
    EXPECT(pawl_lock_acquire_many(client_a, keys, 0, &options, &lock), PAWL_EINVAL);
}

TEST(failed_multi_key_acquire_releases_the_keys_it_got)
{
    PAWL_SCOPED struct pawl_lock *blocker = acquire(client_b, options_for(NULL));
    static const struct {
        int64_t wait_ms;
        int result;
    } cases[] = { { 0, PAWL_BUSY },
                  { 1200, PAWL_TIMEOUT },
                  { TIMEOUT_MS, PAWL_CANCELED },
                  { TIMEOUT_MS, PAWL_ECLOSED } };

    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct pawl_lock_options options = options_for(NULL);
        struct waiter waiter;

        options.wait_ms = cases[i].wait_ms;
        start_pair(&waiter, client_a, key(0), key(1), options);
        if (options.wait_ms == TIMEOUT_MS)
            EVENTUALLY(TIMEOUT_MS, stored_token(key(1)) != 0);
        if (cases[i].result == PAWL_CANCELED)
            EXPECT(pawl_cancel(client_a, waiter.id), PAWL_OK);
        if (cases[i].result == PAWL_ECLOSED) {
            pawl_client_close(client_a);
            client_a = open_client();
        }
        EXPECT(waiter_result(&waiter), cases[i].result);
        EVENTUALLY(TIMEOUT_MS, stored_token(key(1)) == 0);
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

static void count_losses(void *arg, struct pawl_lock *lock, enum pawl_event event, int result)
{
    if (event == PAWL_EVENT_LOST && result == pawl_lock_check(lock))
        atomic_fetch_add((atomic_int *)arg, 1);
}

TEST(losing_one_key_loses_the_handle_once)
{
    static atomic_int losses;
    struct pawl_key keys[] = { key(0), key(1), key(2) };
    struct pawl_lock_options options = options_for(NULL);
    struct pawl_lock *lock = NULL;

    options.lease_ms = SHORT_LEASE_MS;
    options.on_event = count_losses;
    options.on_event_arg = &losses;
    EXPECT(pawl_lock_acquire_many(client_a, keys, 3, &options, &lock), PAWL_OK);
    struct pollfd lost = { .fd = pawl_lock_fd(lock), .events = POLLIN };

    EXPECT(pawl_force_release(client_b, name, keys[0].len, 0, PAWL_FORCE_NOW), PAWL_OK);
    assert_int_equal(poll(&lost, 1, TIMEOUT_MS), 1);
    EXPECT(pawl_lock_check(lock), PAWL_LOST_TAKEN);
    assert_int_equal(pawl_lock_remaining_ms(lock), 0);
    EVENTUALLY(TIMEOUT_MS, losses == 1);
    EXPECT(pawl_force_release(client_b, name, keys[1].len, 0, PAWL_FORCE_NOW), PAWL_OK);
    ALWAYS(SHORT_LEASE_MS / 2, losses == 1);
    EXPECT(release(lock), PAWL_LOST_TAKEN);
    assert_int_equal(stored_token(keys[2]), 0);
}
