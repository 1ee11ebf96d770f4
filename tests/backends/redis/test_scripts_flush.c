/* Script cache flushes, eviction and key cleanup. */
#include "lib/fixture.h"

static void script_flush_is_transparent(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_lock_info *info = NULL;
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *lock;
    struct pawl_lock *inner;

    for (int i = 0; i < 3; i++) {
        server_do(s, "SCRIPT FLUSH");
        lock = acquire_as(client, "job", owner, 20000, 0);
        assert_int_equal(pawl_lock_hold_count(lock), 1);
        server_do(s, "SCRIPT FLUSH");
        inner = reenter_in_store(client, "job", owner, 20000);
        assert_int_equal(pawl_lock_hold_count(inner), 2);
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(acquire_fails(b, "job", 1000, 0), PAWL_EBUSY);
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(pawl_inspect(client, "job", &info), 0);
        pawl_lock_info_free(info);
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(pawl_lock_extend(lock, 10000), 0);
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(release_and_free(inner), PAWL_STILL_HELD);
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(release_and_free(lock), 0);
        assert_false(exists(s, "job"));
        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(pawl_force_release(client, "job", 0, 0), PAWL_ENOTLOCKED);
    }
    pawl_owner_free(owner);
    pawl_client_close(client);
    pawl_client_close(b);
}

static void handoff_works_after_script_flush(void **state)
{
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(a, "job", 30000, 0);
    struct pawl_lock_options opts = lock_options(5000, 20000);
    struct done done = { 0 };
    int64_t start_ms;

    EXPECT_RESULT(pawl_lock_acquire_async(b, "job", &opts, on_acquired, &done, NULL), 0);
    dispatch_for(b, 300);
    server_do(s, "SCRIPT FLUSH");
    start_ms = now_ms();
    EXPECT_RESULT(release_and_free(lock), 0);
    await_done(b, &done, 5000);
    EXPECT_RESULT(done.result, 0);
    assert_true(now_ms() - start_ms < slack_ms(2000));
    EXPECT_RESULT(release_and_free(done.lock), 0);
    pawl_client_close(a);
    pawl_client_close(b);
}

static void renewal_is_never_skipped_for_a_flush(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 900, 0);

    for (int i = 0; i < 10; i++) {
        server_do(s, "SCRIPT FLUSH");
        pause_ms(150);
        assert_true(pttl(s, "job") > 200);
    }
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

/* The acquire meets NOSCRIPT and must be sent again; its cancel must not overtake it. */
static void flush_between_an_acquire_and_its_cancel(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);

    for (int i = 0; i < 20; i++) {
        struct pawl_lock_options opts = lock_options(30000, 5000);
        struct done done = { 0 };
        uint64_t id;

        server_do(s, "SCRIPT FLUSH");
        relay_hold(relay, RELAY_DOWN, i % 2 == 0);
        EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, &id), 0);
        if (i % 4 < 2)
            pause_ms(20);
        if (pawl_cancel(client, id) != 0)
            assert_int_not_equal(i % 2, 0); /* cancel cannot lose while the reply is blocked */
        relay_hold(relay, RELAY_DOWN, false);
        await_done(client, &done, 2000);
        pawl_lock_free(done.lock);
        EVENTUALLY(2000, !exists(s, "job"));
    }
    pause_ms(slack_ms(200)); /* let an in-flight grant be released */
    ALWAYS(300, !exists(s, "job"));
    pawl_client_close(client);
    relay_free(relay);
}

/*
 * HDEL does not release a revoked lock, and the release script is not cached. Both retries of the
 * release must still run before the next acquire.
 */
static void release_then_acquire_stay_ordered_after_flush(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);

    for (int i = 0; i < 20; i++) {
        struct pawl_lock *lock;

        server_do(s, "SCRIPT FLUSH");
        lock = acquire_ok(client, "job", 30000, 0);
        EXPECT_RESULT(pawl_force_release(client, "job", 0, 0), 0);
        pawl_lock_free(lock);
        lock = acquire_ok(client, "job", 30000, 0);
        EXPECT_RESULT(release_and_free(lock), 0);
    }
    pawl_client_close(client);
}

/* The NOSCRIPT retry of the extend may run after the release. That is not a loss. */
static void extend_then_release_reports_no_loss(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);

    for (int i = 0; i < 10; i++) {
        struct done extended = { 0 };
        struct done released = { 0 };
        struct pawl_lock *lock;

        server_do(s, "SCRIPT FLUSH");
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 30000, 0)), 0);
        lock = acquire_ok(client, "job", 30000, 0);
        server_pause(s);
        EXPECT_RESULT(pawl_lock_extend_async(lock, 20000, on_done, &extended), 0);
        EXPECT_RESULT(pawl_lock_release_async(lock, on_done, &released), 0);
        server_resume(s);
        await_done(client, &released, 5000);
        await_done(client, &extended, 5000);
        EXPECT_RESULT(released.result, 0);
        assert_false(pawl_is_lost(extended.result));
        pawl_lock_free(lock);
    }
    pawl_client_close(client);
}

/* Pauses the server so that the releases accumulate. */
static void release_burst_after_flush(void **state)
{
    static struct pawl_lock *locks[10000];
    int n = getenv("PAWL_SANITIZE") == NULL ? 10000 : 500;
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    /* On a slow machine, renewals of the earlier locks would crowd out the later acquires. */
    struct pawl_lock_options opts = lock_options(3600000, 0);
    char key[32];

    opts.mode = PAWL_MODE_SHARED; /* so that the release needs a script */
    for (int i = 0; i < n; i++) {
        snprintf(key, sizeof key, "job%d", i);
        locks[i] = acquire_with(client, key, &opts);
    }
    server_do(s, "SCRIPT FLUSH");
    server_reset_stats(s);
    server_pause(s);
    for (int i = 0; i < n; i++)
        pawl_lock_free(locks[i]);
    server_resume(s);
    EVENTUALLY(10000, !exists(s, key));
    /* The script's text is sent once. A slow run may reconnect, and a handshake runs 17 scripts. */
    assert_in_range(server_calls(s, "eval"), 1, 5 + 17 * (stats_of(client).connects - 1));
    pawl_client_close(client);
}

/* ---- eviction ---- */

static void eviction_reports_loss_and_policy_warning(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct events events = EVENTS_INIT;
    struct pawl_lock_options lock_opts = lock_options(1500, 0);
    struct pawl_client *client;
    struct pawl_lock *lock;
    uint64_t token;

    server_do(s, "CONFIG SET maxmemory-policy allkeys-random");
    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    client = open_client(s->url, &opts);
    EVENTUALLY(2000, log_buffer_has(&logs, "noeviction"));
    lock_opts.on_event = on_event;
    lock_opts.on_event_arg = &events;
    lock = acquire_with(client, "job", &lock_opts);
    token = pawl_lock_token(lock);
    server_do(s, "CONFIG SET maxmemory 1");
    EVENTUALLY(3000, server_int(s, "DBSIZE") == 0);
    server_do(s, "CONFIG SET maxmemory 0");
    EVENTUALLY(3000, events_count(&events, PAWL_EVENT_LOST) == 1);
    assert_int_equal(events.last[PAWL_EVENT_LOST], PAWL_ELOST_TAKEN);
    pawl_lock_free(lock);
    lock = acquire_ok(client, "job", 1000, 0);
    assert_true(pawl_lock_token(lock) > token); /* though the counter was evicted as well */
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

/* ---- key cleanup ---- */

static void many_names_leave_only_counters(void **state)
{
    int rounds = getenv("PAWL_SANITIZE") == NULL ? 2000 : 200;
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_client *b = open_client(s->url, NULL);
    char key[32];

    for (int i = 0; i < rounds; i++) {
        struct pawl_lock_options opts = lock_options(5000, 5000);
        struct done done = { 0 };
        struct pawl_lock *lock;
        bool contended = i % 20 == 0;

        snprintf(key, sizeof key, "name%d", i);
        lock = acquire_ok(a, key, 5000, 0);
        if (contended)
            EXPECT_RESULT(pawl_lock_acquire_async(b, key, &opts, on_acquired, &done, NULL), 0);
        EXPECT_RESULT(release_and_free(lock), 0);
        if (contended) {
            await_done(b, &done, 5000);
            EXPECT_RESULT(release_and_free(done.lock), 0);
        }
    }
    assert_int_equal(leftovers(s), 0);
    assert_true(server_int(s, "DBSIZE") <= 16384);
    pawl_client_close(a);
    pawl_client_close(b);
}

static void crashed_waiters_leave_nothing_for_long(void **state)
{
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(a, "job", 30000, 0);
    struct child *waiters[3];
    int64_t start_ms;

    for (int i = 0; i < 3; i++) {
        waiters[i] = actor_start(s->url);
        child_send(waiters[i], "acq job job 20000 20000 -1 0 -\n");
    }
    EVENTUALLY(5000, n_queued(s, "job") == 3);
    for (int i = 0; i < 3; i++)
        child_free(waiters[i]); /* SIGKILL */
    EXPECT_RESULT(release_and_free(lock), 0);
    start_ms = now_ms();
    EXPECT_RESULT(release_and_free(acquire_ok(a, "job", 1000, 20000)), 0);
    assert_true(now_ms() - start_ms < slack_ms(4000));
    assert_int_equal(keys_without_ttl(s), 0);
    pawl_client_close(a);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(script_flush_is_transparent),
        SERVED(handoff_works_after_script_flush),
        SERVED(renewal_is_never_skipped_for_a_flush),
        SERVED(flush_between_an_acquire_and_its_cancel),
        SERVED(release_then_acquire_stay_ordered_after_flush),
        SERVED(extend_then_release_reports_no_loss),
        SERVED(release_burst_after_flush),
        SERVED(eviction_reports_loss_and_policy_warning),
        SERVED(many_names_leave_only_counters),
        SERVED(crashed_waiters_leave_nothing_for_long),
    };

    return RUN_SERVED(tests);
}
