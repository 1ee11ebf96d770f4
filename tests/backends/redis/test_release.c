/* Release: late, without a reply, while the server rejects writes, and at close. */
#include "lib/fixture.h"

#include <sys/stat.h>

static void truncated_text_releases_nothing(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job.\xff", 30000, 0);
    char text[PAWL_DETACHED_SIZE], truncated[PAWL_DETACHED_SIZE];

    EXPECT_RESULT(pawl_lock_detach(lock, text, sizeof text), 0);
    for (int len = 0; text[len] != '\0'; len++) {
        (void)snprintf(truncated, sizeof truncated, "%.*s", len, text);
        assert_int_equal(pawl_result_class(pawl_release_detached(client, NULL, truncated)),
                         PAWL_CLASS_USAGE);
    }
    EXPECT_RESULT(pawl_release_detached(client, "job.\xff", text), 0);
    pawl_client_close(client);
}

static void late_release_sends_at_most_one_request(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(300, PAWL_FOREVER);
    struct pawl_lock *lock;
    int64_t start_ms;

    opts.flags = PAWL_NO_RENEW;
    lock = acquire_with(client, "job", &opts);
    EVENTUALLY(2000, !exists(s, "job"));
    server_reset_stats(s);
    start_ms = now_ms();
    EXPECT_RESULT(pawl_lock_release(lock), PAWL_ELOST_EXPIRED);
    assert_true(now_ms() - start_ms < slack_ms(300));
    ALWAYS(300, server_calls(s, "evalsha") <= 1);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

/* The first client cannot know that the re-entry has converted the record. */
static void converted_record_is_released_by_the_script(void **state)
{
    struct server *s = *state;
    struct pawl_client *first = open_client(s->url, NULL);
    struct pawl_client *second = open_client(s->url, NULL);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *outer = acquire_as(first, "job", owner, 30000, 0);
    struct pawl_lock *inner = acquire_as(second, "job", owner, 30000, 0);

    EXPECT_RESULT(release_and_free(outer), PAWL_STILL_HELD);
    assert_int_equal(stored_holds(s, "job", pawl_owner_text(owner)), 1);
    EXPECT_RESULT(release_and_free(inner), 0);
    assert_false(exists(s, "job"));
    pawl_owner_free(owner);
    pawl_client_close(first);
    pawl_client_close(second);
}

/* ---- lost replies ---- */

/* The first release runs but its reply is lost. The retry must report success. */
static void resent_release_succeeds(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock *lock;

    opts.command_timeout_ms = 300;
    opts.release_timeout_ms = 60000;
    client = open_client(relay_url(relay), &opts);
    lock = acquire_ok(client, "job", 30000, 0);
    relay_hold_present(relay, RELAY_DOWN);
    EXPECT_RESULT(pawl_lock_release(lock), 0);
    assert_false(exists(s, "job"));
    relay_pass_held(relay);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 5000, 0)), 0);
    pawl_lock_free(lock);
    pawl_client_close(client);
    relay_free(relay);
}

/* No attempt ran before the data was lost, so the missing key means a loss. With the default
 * settings it would not, because the short wait shows that nobody else got the lock. */
static void release_after_data_loss_reports_lost(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct done done = { 0 };

    opts.release_timeout_ms = 20000;
    client = open_client(s->unprotected_url, &opts);
    lock = acquire_ok(client, "job", 30000, 0);
    server_do(s, "FLUSHALL");
    server_do(s, "SAVE");
    server_kill(s);
    EVENTUALLY(5000, pawl_client_ready(client, 0) != 0);
    EXPECT_RESULT(pawl_lock_release_async(lock, on_done, &done), 0);
    dispatch_for(client, 1500); /* an outage does not shorten a timeout that the caller has set */
    assert_int_equal(done.n, 0);
    server_relaunch(s);
    await_done(client, &done, 10000);
    EXPECT_RESULT(done.result, PAWL_ELOST_TAKEN);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

/* A restart can be over in a moment, and the release would then still be confirmed. */
static void release_waits_for_the_first_second_of_an_outage(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 30000, 0);
    int64_t start_ms = now_ms();

    server_kill(s);
    assert_true(release_and_free(lock) < 0);
    assert_true(now_ms() - start_ms >= 1000);
    server_relaunch(s);
    pawl_client_close(client);
}

static void minimum_hold_needs_no_release(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_lock_options once = { PAWL_SIZE, .min_hold_ms = 600000 };
    struct pawl_client *client = open_client(s->url, &opts);
    struct pawl_lock *lock = acquire_with(client, "job", &once);

    server_do(s, "SAVE");
    server_kill(s);
    assert_true(pawl_lock_release(lock) < 0);
    pawl_lock_free(lock);
    pawl_client_close(client);
    server_relaunch(s);
    assert_true(server_int(s, "PTTL job") > 500000);
}

static void resent_release_of_one_of_two_counts_once(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_client *client;
    struct pawl_lock *outer;
    struct pawl_lock *inner;

    opts.command_timeout_ms = 300;
    opts.release_timeout_ms = 60000;
    client = open_client(relay_url(relay), &opts);
    outer = acquire_as(client, "job", owner, 30000, 0);
    inner = reenter_in_store(client, "job", owner, 30000);
    relay_hold_present(relay, RELAY_DOWN);
    EXPECT_RESULT(pawl_lock_release(inner), PAWL_STILL_HELD);
    assert_int_equal(stored_holds(s, "job", pawl_owner_text(owner)), 1);
    EXPECT_RESULT(pawl_lock_check(outer), 0);
    EXPECT_RESULT(pawl_lock_release(outer), 0);
    assert_false(exists(s, "job"));
    pawl_lock_free(inner);
    pawl_lock_free(outer);
    pawl_owner_free(owner);
    pawl_client_close(client);
    relay_free(relay);
}

/* ---- the server refuses writes ---- */

static void release_works_at_the_memory_limit(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *outer = acquire_as(client, "job", owner, 600, 0);
    struct pawl_lock *inner = reenter_in_store(client, "job", owner, 600);

    server_do(s, "CONFIG SET maxmemory 1");
    EXPECT_RESULT(acquire_fails(client, "other", 1000, 0), PAWL_ENOSPACE);
    pause_ms(900); /* renewals go through as well */
    EXPECT_RESULT(pawl_lock_check(outer), 0);
    EXPECT_RESULT(release_and_free(inner), PAWL_STILL_HELD);
    EXPECT_RESULT(release_and_free(outer), 0);
    assert_false(exists(s, "job"));
    assert_int_equal(leftovers(s), 0);
    pawl_owner_free(owner);
    pawl_client_close(client);
}

/* A server whose snapshot fails because its folder is gone. */
static struct server *start_that_cannot_save(void)
{
    static char config[256];
    struct server_options opts = { .config = config };
    struct server *s;
    char folder[64];

    make_folder(folder, sizeof folder);
    snprintf(config, sizeof config, "dir %s\nsave 3600 1\nstop-writes-on-bgsave-error yes", folder);
    s = server_start(&opts);
    server_do(s, "SET before 1");
    remove_folder(folder);
    return s;
}

static bool save_fails(struct server *s)
{
    redisReply *r = server_command(s, "INFO persistence");
    bool fails = strstr(r->str, "rdb_last_bgsave_status:err") != NULL;

    freeReplyObject(r);
    return fails;
}

static void rejected_release_is_reported_and_retried(void **state)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct server *s = start_that_cannot_save();
    struct events events = EVENTS_INIT;
    struct pawl_lock_options other = lock_options(900, 0);
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct pawl_lock *held;
    int64_t taken_ms;

    (void)state;
    opts.release_timeout_ms = 2000;
    client = open_client(s->url, &opts);
    lock = acquire_ok(client, "job", 20000, 0);
    other.on_event = on_event;
    other.on_event_arg = &events;
    held = acquire_with(client, "other", &other);
    taken_ms = now_ms();
    server_do(s, "BGSAVE");
    EVENTUALLY(5000, save_fails(s));
    EXPECT_RESULT(acquire_fails(client, "third", 1000, 0), PAWL_EREADONLY);
    EXPECT_RESULT(pawl_lock_release(lock), PAWL_EREADONLY);
    assert_non_null(strstr(pawl_error_detail(), " ms"));
    /* Renewals also fail, so the other lock gets AT_RISK and then LOST. */
    EVENTUALLY(5000, events_count(&events, PAWL_EVENT_LOST) == 1);
    assert_string_equal(events.order, "RL");
    assert_true(events.at_ms[PAWL_EVENT_LOST] >= taken_ms);
    EXPECT_RESULT(pawl_lock_check(held), PAWL_ELOST_UNREACHABLE);
    assert_true(exists(s, "job"));
    server_do(s, "CONFIG SET stop-writes-on-bgsave-error no");
    EVENTUALLY(5000, !exists(s, "job"));
    pawl_lock_free(lock);
    pawl_lock_free(held);
    pawl_client_close(client);
    server_free(s);
}

/* ---- close and the maximum hold ---- */

static void close_releases_more_locks_than_fit_in_one_timeout(void **state)
{
    static struct done done[60000];
    struct server *s = *state;
    struct pawl_client_options client_opts = { PAWL_SIZE };
    struct pawl_lock_options opts = lock_options(120000, 60000);
    struct pawl_client *client;

    client_opts.release_timeout_ms = slack_ms(300);
    client = open_client(s->url, &client_opts);
    for (size_t i = 0; i < N_OF(done); i++) {
        char key[32];

        (void)snprintf(key, sizeof key, "{job}%zu", i);
        EXPECT_RESULT(pawl_lock_acquire_async(client, key, &opts, on_acquired, &done[i], NULL), 0);
    }
    for (size_t i = 0; i < N_OF(done); i++) {
        if (done[i].n == 0) /* await_done() is too slow to call for each lock */
            await_done(client, &done[i], 60000);
        EXPECT_RESULT(done[i].result, 0);
    }
    pawl_client_close(client);
    assert_int_equal(leftovers(s), 0);
    for (size_t i = 0; i < N_OF(done); i++)
        pawl_lock_free(done[i].lock);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(truncated_text_releases_nothing),
        SERVED(late_release_sends_at_most_one_request),
        SERVED(converted_record_is_released_by_the_script),
        SERVED(resent_release_succeeds),
        SERVED(release_after_data_loss_reports_lost),
        SERVED(release_waits_for_the_first_second_of_an_outage),
        SERVED(minimum_hold_needs_no_release),
        SERVED(resent_release_of_one_of_two_counts_once),
        SERVED(release_works_at_the_memory_limit),
        cmocka_unit_test(rejected_release_is_reported_and_retried),
        SERVED(close_releases_more_locks_than_fit_in_one_timeout),
    };

    return RUN_SERVED(tests);
}
