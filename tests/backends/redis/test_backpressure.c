/* The order and number of requests in flight, in a burst and after a reconnect. */
#include "lib/fixture.h"

static uint64_t connects(struct pawl_client *client)
{
    struct pawl_stats stats = { .size = sizeof stats };

    EXPECT_RESULT(pawl_client_stats(client, &stats), 0);
    return stats.connects;
}

static void release_burst_keeps_the_connection_and_other_locks(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(600000, PAWL_FOREVER);
    int n = rounds_of(60000, 5000, 200000);
    struct done *grants = calloc((size_t)n, sizeof *grants);
    struct pawl_lock *other;
    uint64_t connects_before;
    char key[32];

    assert_non_null(grants);
    for (int i = 0; i < n; i++) {
        snprintf(key, sizeof key, "{burst}%d", i);

        EXPECT_RESULT(pawl_lock_acquire_async(client, key, &opts, on_acquired, &grants[i], NULL),
                      0);
    }
    for (int i = 0; i < n; i++)
        await_done(client, &grants[i], 60000);
    other = acquire_ok(client, "other", slack_ms(1500), 0);
    connects_before = connects(client);
    for (int i = 0; i < n; i++)
        pawl_lock_free(grants[i].lock);
    EXPECT_RESULT(release_and_free(acquire_ok(client, key, 30000, 60000)), 0);
    EXPECT_RESULT(release_and_free(other), 0);
    assert_int_equal(connects(client), connects_before);
    assert_int_equal(leftovers(s), 0);
    free(grants);
    pawl_client_close(client);
}

static void renewal_overtakes_queued_releases(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock *locks[600]; /* several windows */
    struct monitor *monitor;
    struct pawl_lock *other;
    char key[32];

    opts.command_timeout_ms = 60000;
    client = open_client(relay_url(relay), &opts);
    for (size_t i = 0; i < N_OF(locks); i++) {
        snprintf(key, sizeof key, "job%zu", i);
        locks[i] = acquire_ok(client, key, 600000, 0);
    }
    EXPECT_RESULT(release_and_free(acquire_ok(client, "other", 3000, 0)),
                  0); /* loads the release script */
    other = acquire_ok(client, "other", 3000, 0);
    monitor = monitor_start(s);
    relay_hold(relay, RELAY_DOWN, true);
    for (size_t i = 0; i < N_OF(locks); i++)
        pawl_lock_free(locks[i]);
    EVENTUALLY(5000, monitor_count(monitor, "\"other\"") > 0);
    monitor_stop(monitor);
    assert_true(exists(s, key));
    relay_hold(relay, RELAY_DOWN, false);
    EVENTUALLY(10000, !exists(s, key));
    pawl_lock_free(other);
    pawl_client_close(client);
    relay_free(relay);
}

static void lost_release_is_resent_before_the_next_acquire(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_lock_options once = lock_options(30000, 0);
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct done done = { 0 };

    client = open_client(relay_url(relay), NULL);
    lock = acquire_ok(client, "job", 30000, 0);
    pause_ms(1000); /* a connection of this age is replaced without a backoff */
    relay_hold(relay, RELAY_DOWN, true); /* the acquire is submitted during the next login */
    relay_cut_after(relay, RELAY_UP, 1);
    pawl_lock_free(lock);
    EVENTUALLY(5000, relay_connections(relay) >= 2);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &once, on_acquired, &done, NULL), 0);
    dispatch_for(client, 20);
    relay_hold(relay, RELAY_DOWN, false);
    await_done(client, &done, 10000);
    EXPECT_RESULT(done.result, 0);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    pawl_client_close(client);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(renewal_overtakes_queued_releases),
        SERVED(lost_release_is_resent_before_the_next_acquire),
        SERVED(release_burst_keeps_the_connection_and_other_locks),
    };

    return RUN_SERVED(tests);
}
