/* A lock that is handed off has its full lease when the acquire completes. */
#include "lib/fixture.h"

#define LEASE_MS 30000
#define PROVISIONAL_MS 1500

static void acquire_async(struct pawl_client *client, struct done *done)
{
    struct pawl_lock_options opts = lock_options(LEASE_MS, 60000);

    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, done, NULL), 0);
}

/* Hands the lock to a waiter, which releases it at once. Returns the lease that it started with. */
static int64_t hand_off_briefly(struct server *s, struct pawl_client *holder,
                                struct pawl_client *waiter)
{
    struct pawl_lock *lock = acquire_ok(holder, "job", LEASE_MS, 0);
    struct done done = { 0 };
    int64_t remaining_ms;

    acquire_async(waiter, &done);
    EVENTUALLY(5000, n_queued(s, "job") > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    await_done(waiter, &done, 10000);
    EXPECT_RESULT(done.result, 0);
    remaining_ms = pawl_lock_remaining_ms(done.lock);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    return remaining_ms;
}

static void stall_after_the_handoff_of_a_hot_lock_delays_the_grant(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *holder = open_client(s->url, NULL);
    struct pawl_client *waiter = open_client(relay_url(relay), NULL);
    struct pawl_lock *lock;
    struct done done = { 0 };

    for (int i = 0; i < 5; i++)
        assert_true(hand_off_briefly(s, holder, waiter) > PROVISIONAL_MS);
    lock = acquire_ok(holder, "job", LEASE_MS, 0);
    acquire_async(waiter, &done);
    EVENTUALLY(5000, n_queued(s, "job") > 0);
    relay_hold(relay, RELAY_UP, true);
    EXPECT_RESULT(release_and_free(lock), 0);
    dispatch_for(waiter, PROVISIONAL_MS + 500);
    assert_int_equal(done.n, 0);
    relay_hold(relay, RELAY_UP, false);
    await_done(waiter, &done, 10000);
    EXPECT_RESULT(done.result, 0);
    assert_true(pawl_lock_remaining_ms(done.lock) > PROVISIONAL_MS);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    pawl_client_close(waiter);
    pawl_client_close(holder);
    relay_free(relay);
}

/* The reply to the acquire and the handoff message are both lost. The retry finds the grant. */
static void handoff_found_by_a_retry_is_confirmed(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *holder = open_client(s->url, NULL);
    struct pawl_client *waiter = open_client(relay_url(relay), NULL);
    struct pawl_lock *lock = acquire_ok(holder, "job", LEASE_MS, 0);
    struct done first = { 0 };
    struct done done = { 0 };

    acquire_async(waiter, &first); /* opens the subscriber connection */
    EVENTUALLY(5000, n_queued(s, "job") > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    await_done(waiter, &first, 10000);
    assert_true(pawl_lock_remaining_ms(first.lock) > PROVISIONAL_MS);
    EXPECT_RESULT(release_and_free(first.lock), 0);

    lock = acquire_ok(holder, "job", LEASE_MS, 0);
    relay_hold_present(relay, RELAY_DOWN);
    acquire_async(waiter, &done);
    EVENTUALLY(5000, n_queued(s, "job") > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    relay_delay(relay, RELAY_UP, 50, 50); /* a background renewal must not hide the result */
    relay_break(relay);
    await_done(waiter, &done, 10000);
    EXPECT_RESULT(done.result, 0);
    assert_true(pawl_lock_remaining_ms(done.lock) > PROVISIONAL_MS);
    pawl_lock_free(done.lock);
    pawl_client_close(waiter);
    pawl_client_close(holder);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(stall_after_the_handoff_of_a_hot_lock_delays_the_grant),
        SERVED(handoff_found_by_a_retry_is_confirmed),
    };

    return RUN_SERVED(tests);
}
