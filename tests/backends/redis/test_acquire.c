/* Acquire: its requests, the stored lease, and re-entry during a handoff. */
#include "lib/fixture.h"

/* A single script creates the key and sets its TTL atomically. */
static void acquire_is_one_script_and_release_needs_none(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct monitor *m;

    EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 5000, 0)), 0);
    m = monitor_start(s);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 5000, 0)), 0);
    server_do(s, "PING mark");
    EVENTUALLY(2000, monitor_count(m, "\"mark\"") == 1);
    assert_int_equal(monitor_count(m, "EVALSHA"), 1);
    /* Excluding commands run by scripts, expect EVALSHA, HDEL, EXISTS and the marker. */
    assert_int_equal(monitor_count(m, NULL) - monitor_count(m, " lua]"), 4);
    monitor_stop(m);
    pawl_client_close(client);
}

enum { N_TOGETHER = 3 };

/* The acquires wait for the connection, and therefore leave in one loop turn. */
static void acquire_together(struct server *s, const char *url, const char *const *names,
                             const int *results)
{
    struct pawl_client_options options = { PAWL_SIZE, .connect_timeout_ms = 20000 };
    struct done done[N_TOGETHER] = { 0 };
    struct pawl_client *client;

    server_do(s, "CLIENT PAUSE 500");
    client = open_only(url, &options);
    for (int i = 0; i < N_TOGETHER; i++)
        EXPECT_RESULT(pawl_lock_acquire_async(client, names[i], NULL, on_acquired, &done[i], NULL),
                      0);
    for (int i = 0; i < N_TOGETHER; i++) {
        await_done(client, &done[i], 20000);
        EXPECT_RESULT(done[i].result, results[i]);
        pawl_lock_free(done[i].lock);
    }
    pawl_client_close(client);
}

static void acquires_of_one_loop_iteration_share_a_script(void **state)
{
    const char *const names[] = { "first", "second", "third" };
    const int granted[N_TOGETHER] = { 0 };
    struct server *s = *state;
    struct monitor *m;

    acquire_together(s, s->url, names, granted); /* the server does not know the script yet */
    m = monitor_start(s);
    acquire_together(s, s->url, names, granted);
    server_do(s, "PING mark");
    EVENTUALLY(2000, monitor_count(m, "\"mark\"") == 1);
    assert_int_equal(monitor_count(m, "EVALSHA"), 1);
    monitor_stop(m);
}

static void forbidden_name_fails_alone(void **state)
{
    const char *const names[] = { "job:1", "secret", "job:2" };
    struct server *s = *state;

    server_do(s, "ACL SETUSER default resetkeys ~job:* ~pawl:*");
    acquire_together(s, s->url, names, (const int[]){ 0, PAWL_ENOPERM, 0 });
    server_do(s, "ACL SETUSER default allkeys");
}

static void lease_is_exact_to_the_millisecond(void **state)
{
    static const int64_t good[] = { 100, 500, 999, 1500, 3600000 };
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);

    for (size_t i = 0; i < N_OF(good); i++) {
        struct pawl_lock_options opts = lock_options(good[i], 0);
        struct pawl_lock *lock;

        opts.max_hold_ms = PAWL_UNLIMITED;
        opts.flags = PAWL_NO_RENEW;
        lock = acquire_with(client, "job", &opts);
        assert_in_range(pttl(s, "job"), good[i] > 400 ? good[i] - 400 : 1, good[i]);
        pawl_lock_free(lock);
        EVENTUALLY(2000, !exists(s, "job"));
    }
    pawl_client_close(client);
}

static long resident_pages(void)
{
    char *text = read_file("/proc/self/statm", NULL);
    long pages = 0;

    assert_int_equal(sscanf(text, "%*d %ld", &pages), 1);
    free(text);
    return pages;
}

static void repeated_reentry_does_not_leak(void **state)
{
    int rounds = rounds_of(3000, 200, 100000);
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_owner *owner = new_owner(NULL);
    long before = 0;

    for (int i = 0; i < rounds; i++) {
        struct pawl_lock *outer = acquire_as(client, "job", owner, 5000, 0);
        struct pawl_lock *inner = acquire_as(client, "job", owner, 5000, 0);

        EXPECT_RESULT(release_and_free(inner), PAWL_STILL_HELD);
        EXPECT_RESULT(release_and_free(outer), 0);
        if (i == rounds / 4)
            before = resident_pages();
    }
    if (getenv("PAWL_SANITIZE") == NULL)
        assert_true(resident_pages() - before < 128); /* half a megabyte */
    assert_int_equal(leftovers(s), 0);
    pawl_owner_free(owner);
    pawl_client_close(client);
}

/* The handoff message is lost, and the owner re-enters before a heartbeat finds the grant. */
static void late_handoff_counts_reentry(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);
    struct pawl_client *other = open_client(s->url, NULL);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock_options opts = lock_options(5000, 10000);
    struct pawl_lock *before = acquire_ok(other, "job", 5000, 0);
    struct pawl_lock *inner;
    struct done done = { 0 };

    opts.owner = owner;
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, NULL), 0);
    EVENTUALLY(3000, n_queued(s, "job") == 1);
    relay_replace(relay, "message", "massage");
    EXPECT_RESULT(release_and_free(before), 0);
    inner = acquire_as(client, "job", owner, 5000, 0);
    assert_int_equal(pawl_lock_hold_count(inner), 2);
    await_done(client, &done, 5000);
    EXPECT_RESULT(done.result, 0);
    assert_int_equal(pawl_lock_hold_count(done.lock), 2);
    EXPECT_RESULT(release_and_free(inner), PAWL_STILL_HELD);
    assert_int_equal(pawl_lock_hold_count(done.lock), 1);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    pawl_owner_free(owner);
    pawl_client_close(client);
    pawl_client_close(other);
    relay_free(relay);
}

static void semaphore_is_refused_after_many_busy_tries(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL), *other = open_client(s->url, NULL);
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    struct pawl_lock *held = acquire_ok(other, "job", 30000, 0), *lock;

    for (int i = 0; i < 40; i++)
        EXPECT_RESULT(pawl_lock_acquire(client, "job", &options, &lock), PAWL_EBUSY);
    options.mode = PAWL_MODE_SEMAPHORE;
    options.limit = 2;
    EXPECT_RESULT(pawl_lock_acquire(client, "job", &options, &lock), PAWL_EMODE);
    pawl_lock_free(held);
    pawl_client_close(client);
    pawl_client_close(other);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(acquire_is_one_script_and_release_needs_none),
        SERVED(acquires_of_one_loop_iteration_share_a_script),
        SERVED(forbidden_name_fails_alone),
        SERVED(lease_is_exact_to_the_millisecond),
        SERVED(repeated_reentry_does_not_leak),
        SERVED(late_handoff_counts_reentry),
        SERVED(semaphore_is_refused_after_many_busy_tries),
    };

    return RUN_SERVED(tests);
}
