/* Lost, delayed and repeated requests must not corrupt hold counts or leave orphaned locks. */
#include "lib/fixture.h"
#include "lib/redis_format.h"

static struct pawl_client *open_with_short_timeouts(const char *url)
{
    struct pawl_client_options opts = { PAWL_SIZE };

    opts.command_timeout_ms = 250;
    opts.connect_timeout_ms = 1000;
    return open_client(url, &opts);
}

/* The reply to a successful acquire is lost. The retry finds the existing grant. */
static void retry_finds_its_own_grant(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));

    for (int i = 0; i < 5; i++) {
        struct pawl_owner *owner = new_owner(NULL);
        struct pawl_lock *lock;

        EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 1000, 5000)), 0);
        relay_cut_after(relay, RELAY_DOWN, 1);
        lock = acquire_as(client, "job", owner, 20000, slack_ms(5000));
        assert_int_equal(pawl_lock_hold_count(lock), 1);
        assert_int_equal(stored_holds(s, "job", pawl_owner_text(owner)), 1);
        EXPECT_RESULT(release_and_free(lock), 0);
        assert_false(exists(s, "job"));
        pawl_owner_free(owner);
    }
    pawl_client_close(client);
    relay_free(relay);
}

static void resent_acquire_counts_once(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *lock;

    relay_hold_present(relay, RELAY_DOWN); /* the request runs, but its reply is blocked */
    lock = acquire_as(client, "job", owner, 20000, slack_ms(5000));
    relay_pass_held(relay);
    assert_int_equal(pawl_lock_hold_count(lock), 1);
    assert_int_equal(stored_holds(s, "job", pawl_owner_text(owner)), 1);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(s, "job"));
    server_do(s, "CLIENT PAUSE 500"); /* longer than the command timeout */
    lock = acquire_as(client, "job", owner, 20000, slack_ms(5000));
    assert_int_equal(stored_holds(s, "job", pawl_owner_text(owner)), 1);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(s, "job"));
    pawl_owner_free(owner);
    pawl_client_close(client);
    relay_free(relay);
}

/* The first attempt arrives after the second was granted and released. */
static void delayed_attempt_leaves_no_orphan(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_lock *lock;

    EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 1000, 5000)), 0);
    relay_hold_present(relay, RELAY_UP);
    lock = acquire_ok(client, "job", 30000, slack_ms(5000));
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_true(relay_held(relay) > 0);
    assert_false(exists(s, "job"));
    relay_pass_held(relay);
    EVENTUALLY(2000, relay_held(relay) == 0);
    ALWAYS(300, !exists(s, "job"));
    EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 5000, 0)), 0);
    pawl_client_close(client);
    pawl_client_close(b);
    relay_free(relay);
}

/* A failed acquire releases any lock that it may have obtained. */
static void failed_call_leaves_the_lock_to_others(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));
    struct pawl_client *b = open_client(s->url, NULL);
    int64_t start_ms;

    for (int i = 0; i < 2; i++) {
        EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 1000, 5000)), 0);
        relay_hold(relay, RELAY_DOWN, true); /* all connections, for longer than the wait */
        EXPECT_RESULT(acquire_fails(client, "job", 60000, i * 700), PAWL_EINDETERMINATE);
        assert_true(exists(s, "job"));
        assert_true(strlen(pawl_error_detail()) > 0);
        relay_hold(relay, RELAY_DOWN, false);
        start_ms = now_ms();
        EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 5000, 20000)), 0);
        assert_true(now_ms() - start_ms < slack_ms(5000)); /* not the lease of 60 s */
    }
    pawl_client_close(client);
    pawl_client_close(b);
    relay_free(relay);
}

/* One owner acquires in a loop, and one of its releases is lost. */
static void lost_release_does_not_fake_a_nested_hold(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_owner *owner = new_owner("worker");

    for (int i = 0; i < 8; i++) {
        struct pawl_lock *lock = acquire_as(client, "job", owner, 2000, slack_ms(5000));

        assert_int_equal(pawl_lock_hold_count(lock), 1);
        if (i == 2) {
            relay_drop(relay, RELAY_UP, true);
            (void)pawl_lock_release(lock);
            relay_drop(relay, RELAY_UP, false);
            relay_break(relay);
        } else {
            EXPECT_RESULT(pawl_lock_release(lock), 0);
        }
        pawl_lock_free(lock);
        EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 2000, 5000)),
                      0); /* B has its turn each time */
    }
    EVENTUALLY(2000, !exists(s, "job"));
    pawl_owner_free(owner);
    pawl_client_close(client);
    pawl_client_close(b);
    relay_free(relay);
}

static void lease_shorter_than_round_trip_is_reported(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);

    relay_delay(relay, RELAY_DOWN, 150, 150);
    EXPECT_RESULT(acquire_fails(client, "job", 100, 0), PAWL_EINDETERMINATE);
    assert_non_null(strstr(pawl_error_detail(), "after its lease of 100 ms"));
    pawl_client_close(client);
    relay_free(relay);
}

/* The store accepts the re-entry, but can only give it the last millisecond of the lock. The client
 * discards that grant, and its retry gets a new lock. */
static void reentry_after_the_maximum_lifetime_is_discarded(void **state)
{
    struct server *s = *state;
    struct pawl_lock_options opts = lock_options(30000, 20000);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *outer;
    struct pawl_lock *inner;

    opts.owner = owner;
    opts.flags = PAWL_NO_RENEW; /* so that the re-entry goes to the store */
    outer = acquire_with(client, "job", &opts);
    end_lifetime(s, "job");

    inner = acquire_with(client, "job", &opts);
    assert_true(pawl_lock_token(inner) > pawl_lock_token(outer));
    EXPECT_RESULT(release_and_free(inner), 0);
    pawl_lock_free(outer);
    pawl_owner_free(owner);
    pawl_client_close(client);
}

/* ---- matching replies to requests ---- */

static void late_reply_is_not_matched_to_another_request(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_with_short_timeouts(relay_url(relay));
    char key[16];

    server_do(s, "HSET busy stranger 1");
    for (int i = 0; i < 6; i++) {
        struct pawl_lock_info *info = NULL;
        uint64_t tokens[5];
        struct pawl_lock *locks[5];
        int rc;

        EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 1000, slack_ms(5000))), 0);
        relay_hold_present(relay, RELAY_DOWN);
        rc = acquire_fails(client, "busy", 1000, 300); /* the reply arrives after the timeout */
        assert_true(rc < 0);
        relay_pass_held(relay);
        for (int j = 0; j < 5; j++) {
            snprintf(key, sizeof key, "job%d", j);
            locks[j] = acquire_ok(client, key, 20000, slack_ms(5000));
            tokens[j] = pawl_lock_token(locks[j]);
            assert_int_equal(stored_holds(s, key, pawl_lock_owner(locks[j])), 1);
        }
        EXPECT_RESULT(acquire_fails(client, "job1", 1000, 0), PAWL_EBUSY);
        EXPECT_RESULT(pawl_inspect(client, "job3", &info), 0);
        assert_true(info->holders[0]->token == tokens[3]);
        assert_string_equal(info->holders[0]->owner, pawl_lock_owner(locks[3]));
        pawl_lock_info_free(info);
        for (int j = 0; j < 5; j++)
            EXPECT_RESULT(release_and_free(locks[j]), 0);
    }
    pawl_client_close(client);
    relay_free(relay);
}

struct user {
    struct pawl_client *client;
    int number;
    int n_bad;
};

static void *use_own_key(void *arg)
{
    struct user *u = arg;
    char key[16];

    snprintf(key, sizeof key, "own%d", u->number);
    for (int i = 0; i < 20; i++) {
        struct pawl_lock_options opts = lock_options(5000, 20000);
        struct pawl_lock *lock = NULL;
        struct pawl_lock_info *info = NULL;

        if (pawl_lock_acquire(u->client, key, &opts, &lock) != 0 ||
            pawl_inspect(u->client, key, &info) != 0 ||
            info->holders[0]->token != pawl_lock_token(lock) ||
            strcmp(info->holders[0]->owner, pawl_lock_owner(lock)) != 0 ||
            pawl_lock_release(lock) != 0)
            u->n_bad++;
        pawl_lock_info_free(info);
        pawl_lock_free(lock);
    }
    return NULL;
}

/* After a server stall, each thread must still receive its own reply. */
static void slow_command_among_many_threads(void **state)
{
    enum { N = 20 };
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct user users[N];
    pthread_t threads[N];

    for (int i = 0; i < N; i++) {
        users[i] = (struct user){ client, i, 0 };
        pthread_create(&threads[i], NULL, use_own_key, &users[i]);
    }
    server_do(s, "DEBUG SLEEP 0.5"); /* half the command timeout */
    for (int i = 0; i < N; i++)
        pthread_join(threads[i], NULL);
    for (int i = 0; i < N; i++)
        assert_int_equal(users[i].n_bad, 0);
    assert_int_equal(leftovers(s), 0);
    pawl_client_close(client);
}

/* ---- killed at any instant ---- */

static void killed_client_leaves_no_key_without_expiry(void **state)
{
    int rounds = getenv("PAWL_SANITIZE") == NULL ? 25 : 5;
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    unsigned seed = 107;

    relay_delay(relay, RELAY_UP, 0, 3);
    for (int i = 0; i < rounds; i++) {
        struct child *holder = actor_start(relay_url(relay));

        child_send(holder, "loop job job 500 0 %lld\n", (long long)INT64_MAX);
        pause_ms(30 + rand_r(&seed) % 60);
        child_free(holder); /* SIGKILL */
        assert_int_equal(keys_without_ttl(s), 0);
    }
    EVENTUALLY(3000, !exists(s, "job"));
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(retry_finds_its_own_grant),
        SERVED(resent_acquire_counts_once),
        SERVED(delayed_attempt_leaves_no_orphan),
        SERVED(failed_call_leaves_the_lock_to_others),
        SERVED(lost_release_does_not_fake_a_nested_hold),
        SERVED(lease_shorter_than_round_trip_is_reported),
        SERVED(reentry_after_the_maximum_lifetime_is_discarded),
        SERVED(late_reply_is_not_matched_to_another_request),
        SERVED(slow_command_among_many_threads),
        SERVED(killed_client_leaves_no_key_without_expiry),
    };

    return RUN_SERVED(tests);
}
