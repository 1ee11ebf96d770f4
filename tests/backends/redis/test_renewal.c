/* The watchdog: renews through transient errors, stops at release, and never recreates a key. */
#include "lib/fixture.h"

static struct pawl_lock *acquire_watched(struct pawl_client *client, const char *key,
                                         int64_t lease_ms, struct events *events)
{
    struct pawl_lock_options opts = lock_options(lease_ms, 0);

    opts.on_event = on_event;
    opts.on_event_arg = events;
    return acquire_with(client, key, &opts);
}

/* ---- transient errors ---- */

static void *loop_in_script(void *server)
{
    redisContext *c = server_connect(server);

    freeReplyObject(redisCommand(c, "EVAL %s 0", "while true do end"));
    redisFree(c);
    return NULL;
}

static void busy_script_does_not_end_renewal(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct events events = EVENTS_INIT;
    struct pawl_lock *lock = acquire_watched(client, "job", 3000, &events);
    struct pawl_stats stats = { .size = sizeof stats };
    pthread_t thread;

    server_do(s, "CONFIG SET lua-time-limit 50");
    pthread_create(&thread, NULL, loop_in_script, s);
    pause_ms(1600); /* longer than a third of the lease, shorter than the lease */
    EXPECT_RESULT(pawl_inspect(client, "other", &(struct pawl_lock_info *){ NULL }),
                  PAWL_ENOTREADY);
    server_do(s, "SCRIPT KILL");
    pthread_join(thread, NULL);
    ALWAYS(3500, pttl(s, "job") > 0);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    assert_int_equal(events_count(&events, PAWL_EVENT_LOST), 0);
    EXPECT_RESULT(pawl_client_stats(client, &stats), 0);
    assert_true(stats.failed_renewals > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void lock_survives_reconnect(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct events events = EVENTS_INIT;
    struct pawl_client *client;
    struct pawl_lock *lock;

    opts.name = "killed-alone";
    client = open_client(s->url, &opts);
    lock = acquire_watched(client, "job", 900, &events);
    for (int i = 0; i < 5; i++) {
        EVENTUALLY(3000, server_drop_clients(s, "killed-alone") > 0);
        pause_ms(300);
    }
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    assert_true(pttl(s, "job") > 0);
    assert_int_equal(events_count(&events, PAWL_EVENT_LOST), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void reconnect_does_not_hide_a_loss(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *b = open_client(s->url, NULL);
    struct events events = EVENTS_INIT;
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct pawl_lock *next;
    int64_t taken_ms;

    opts.name = "killed-deleted";
    client = open_client(s->url, &opts);
    lock = acquire_watched(client, "job", 1500, &events);
    assert_true(server_drop_clients(s, "killed-deleted") > 0);
    server_do(s, "DEL job");
    next = acquire_ok(b, "job", 30000, 0);
    taken_ms = now_ms();
    EVENTUALLY(3000, events_count(&events, PAWL_EVENT_LOST) == 1);
    assert_true(now_ms() - taken_ms < slack_ms(1500)); /* at its next renewal */
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_ELOST_TAKEN);
    EXPECT_RESULT(release_and_free(lock), PAWL_ELOST_TAKEN);
    EXPECT_RESULT(pawl_lock_check(next), 0);
    assert_true(pttl(s, "job") > 20000);
    EXPECT_RESULT(release_and_free(next), 0);
    pawl_client_close(client);
    pawl_client_close(b);
}

/* ---- stopping renewal ---- */

static void release_beside_a_renewal_in_flight_leaves_nothing(void **state)
{
    int rounds = rounds_of(150, 40, 5000);
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);
    struct monitor *m;
    unsigned seed = 7;
    int n_expired = 0;

    relay_delay(relay, RELAY_UP, 0, 15);
    relay_delay(relay, RELAY_DOWN, 0, 15);
    for (int i = 0; i < rounds; i++) {
        struct pawl_lock_options opts = lock_options(100, 5000);
        struct pawl_lock *lock = NULL;
        int rc = pawl_lock_acquire(client, "round", &opts, &lock);

        if (rc == PAWL_EINDETERMINATE && ++n_expired < rounds / 4)
            continue; /* on a busy machine, so short a lease can end before it is delivered */
        EXPECT_RESULT(rc, 0);
        pause_ms(20 + rand_r(&seed) % 30); /* around its first renewal */
        (void)release_and_free(lock);
    }
    relay_delay(relay, RELAY_UP, 0, 0);
    relay_delay(relay, RELAY_DOWN, 0, 0);
    EVENTUALLY(2000, !exists(s, "round"));
    m = monitor_start(s);
    pause_ms(400);
    if (monitor_count(m, "round") > 0)
        monitor_print(m);
    assert_int_equal(monitor_count(m, "round"), 0);
    assert_false(exists(s, "round"));
    monitor_stop(m);
    pawl_client_close(client);
    relay_free(relay);
}

/* ---- batches and modified keys ---- */

static void one_bad_key_of_a_batch_is_lost_alone(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct events events[9];
    struct pawl_lock *locks[9];
    char key[16];

    for (int i = 0; i < 9; i++) {
        events[i] = (struct events)EVENTS_INIT;
        snprintf(key, sizeof key, "job%d", i);
        locks[i] = acquire_watched(client, key, 900, &events[i]);
    }
    server_do(s, "SET job4 stranger");
    server_do(s, "DEL job7");
    server_do(s, "RPUSH job7 x");
    EVENTUALLY(3000, events_count(&events[4], PAWL_EVENT_LOST) == 1 &&
                         events_count(&events[7], PAWL_EVENT_LOST) == 1);
    pause_ms(1000);
    for (int i = 0; i < 9; i++) {
        bool bad = i == 4 || i == 7;

        EXPECT_RESULT(pawl_lock_check(locks[i]), bad ? PAWL_ELOST_TAKEN : 0);
        EXPECT_RESULT(release_and_free(locks[i]), bad ? PAWL_ELOST_TAKEN : 0);
        assert_int_equal(events[i].n[PAWL_EVENT_LOST], bad);
    }
    assert_int_equal(server_int(s, "STRLEN job4"), 8);
    assert_int_equal(server_int(s, "LLEN job7"), 1);
    pawl_client_close(client);
}

static void renewals_are_batched(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *locks[200];
    long long calls;
    char key[16];

    for (int i = 0; i < 200; i++) {
        snprintf(key, sizeof key, "job%d", i);
        locks[i] = acquire_ok(client, key, 6000, 0);
    }
    server_reset_stats(s);
    EVENTUALLY(8000, stats_of(client).renewals >= 200);
    calls = server_calls(s, "evalsha") + server_calls(s, "eval");
    assert_in_range(calls, 1, 70);
    for (int i = 0; i < 200; i++)
        EXPECT_RESULT(release_and_free(locks[i]), 0);
    pawl_client_close(client);
}

/* Cluster nodes reject multi-slot requests. A proxy may use a different error text. */
static void locks_of_many_slots_are_renewed_on_a_cluster(void **state)
{
    struct server_options opts = { .tcp = true,
                                   .config = "cluster-enabled yes\n"
                                             "cluster-require-full-coverage no" };
    struct server *s = server_start(&opts);
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *clients[2];
    struct pawl_lock *locks[50];
    char key[16];

    (void)state;
    for (int i = 0; i < 50; i++) {
        snprintf(key, sizeof key, "job%d", i);
        server_do(s, "CLUSTER ADDSLOTS %lld", server_int(s, "CLUSTER KEYSLOT %s", key));
    }
    relay_replace(relay, "CROSSSLOT", "ERR slots");
    for (int i = 0; i < 2; i++) {
        char url[512];

        snprintf(url, sizeof url, "%.400s?recovery_period=0", i == 0 ? s->url : relay_url(relay));
        clients[i] = open_client(url, NULL);
    }
    for (int i = 0; i < 50; i++) {
        snprintf(key, sizeof key, "job%d", i);
        locks[i] = acquire_ok(clients[i % 2], key, 900, 10000);
    }
    EVENTUALLY(5000, stats_of(clients[0]).renewals >= 100 && stats_of(clients[1]).renewals >= 100);
    for (int i = 0; i < 50; i++)
        EXPECT_RESULT(release_and_free(locks[i]), 0);
    pawl_client_close(clients[0]);
    pawl_client_close(clients[1]);
    relay_free(relay);
    server_free(s);
}

static void renewal_stops_at_the_maximum_lifetime(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(3000, 0);
    const struct pawl_owner_info *holder;
    struct pawl_lock_info *info;
    struct pawl_lock *lock;

    opts.max_hold_ms = 3100;
    lock = acquire_with(client, "job", &opts);
    EVENTUALLY(5000, stats_of(client).renewals >= 2);
    EXPECT_RESULT(pawl_inspect(client, "job", &info), 0);
    holder = info->holders[0];
    /* Half a second allows for a slow script. A full lease would end later than that. */
    assert_true(holder->held_ms + holder->remaining_ms <
                holder->hard_deadline_ms - holder->since_ms + 500);
    pawl_lock_info_free(info);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void kept_lock_ends_if_the_server_refuses_to_show_its_waiters(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(1500, 0);
    struct pawl_lock *lock;

    opts.max_hold_ms = 1500;
    lock = acquire_with(client, "job", &opts);
    server_do(s, "ACL SETUSER default -exists");
    EXPECT_RESULT(pawl_lock_keep(lock), 0);
    ALWAYS(2500, pawl_lock_check(lock) == 0);
    EVENTUALLY(10000, pawl_lock_check(lock) == PAWL_ELOST_MAX_HOLD);
    server_do(s, "ACL SETUSER default +exists");
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void renewal_restores_missing_ttl(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 900, 0);

    server_do(s, "PERSIST job");
    EVENTUALLY(2000, pttl(s, "job") > 0);
    assert_true(pttl(s, "job") <= 900);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

/* ---- extend and statistics ---- */

static void extend_that_cannot_be_sent_leaves_the_lease_as_before(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 20000, 0);

    server_kill(s);
    EVENTUALLY(5000, pawl_client_ready(client, 0) != 0);
    EXPECT_RESULT(pawl_lock_extend(lock, 200), PAWL_ECONNECT);
    ALWAYS(400, pawl_lock_check(lock) == 0);
    assert_true(pawl_lock_remaining_ms(lock) > 5000);
    server_relaunch(s);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void delayed_extend_does_not_shorten_a_later_one(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 20000, 0);

    EXPECT_RESULT(pawl_lock_extend(lock, 20000), 0); /* Loads the script. */
    relay_hold_present(relay, RELAY_UP);
    EXPECT_RESULT(pawl_lock_extend(lock, 12345), PAWL_EINDETERMINATE);
    EVENTUALLY(5000, pawl_lock_extend(lock, 90000) == 0);
    assert_true(relay_held(relay) > 0);
    relay_pass_held(relay);
    EVENTUALLY(5000, relay_held(relay) == 0);
    ALWAYS(200, pttl(s, "job") > 60000);
    assert_true(pawl_lock_remaining_ms(lock) > 60000);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    relay_free(relay);
}

static void extend_that_is_confirmed_after_the_loss_reports_the_loss(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client_options client_opts = { PAWL_SIZE, .command_timeout_ms = 60000 };
    struct pawl_client *client = open_client(relay_url(relay), &client_opts);
    struct pawl_client *other = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "warm", 20000, 0);
    struct pawl_lock_options opts = lock_options(slack_ms(2000), 0);
    struct pawl_lock *next;
    struct done extended = { 0 };

    EXPECT_RESULT(pawl_lock_extend(lock, 30000), 0); /* Loads the script. */
    EXPECT_RESULT(release_and_free(lock), 0);

    opts.flags = PAWL_NO_RENEW;
    lock = acquire_with(client, "job", &opts);
    relay_hold(relay, RELAY_DOWN, true);
    EXPECT_RESULT(pawl_lock_extend_async(lock, 90000, on_done, &extended), 0);
    EVENTUALLY(5000, pttl(s, "job") > 60000);
    /* When the first lease ends, the client releases the lock that Redis has extended. */
    next = acquire_ok(other, "job", 20000, 30000);
    relay_hold(relay, RELAY_DOWN, false);
    await_done(client, &extended, 5000);
    EXPECT_RESULT(extended.result, PAWL_ELOST_EXPIRED);

    pawl_lock_free(lock);
    EXPECT_RESULT(release_and_free(next), 0);
    pawl_client_close(other);
    pawl_client_close(client);
    relay_free(relay);
}

static void statistics_count_failures_and_reconnects(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 600, 0);
    struct pawl_stats st;

    server_kill(s);
    assert_true(acquire_fails(client, "other", 1000, 0) < 0);
    EVENTUALLY(3000, stats_of(client).lost_unreachable == 1);
    st = stats_of(client);
    assert_int_equal(st.failed, 1);
    assert_true(st.failed_renewals > 0);
    assert_int_equal(st.held, 0);
    server_relaunch(s);
    EVENTUALLY(5000, pawl_client_ready(client, 0) == 0);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "other", 1000, 5000)), 0);
    assert_int_equal(stats_of(client).connects, 2);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void late_renewal_is_counted_and_warned_of(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client;
    struct pawl_lock *lock;

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    client = open_client(relay_url(relay), &opts);
    lock = acquire_ok(client, "warm", 1500, 0); /* loads the renew script */
    EVENTUALLY(2000, stats_of(client).renewals > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    lock = acquire_ok(client, "job", 2000, 0);
    relay_delay(relay, RELAY_DOWN, 700, 700); /* due at 0.6 s, answered at 1.3 s of 2 s */
    EVENTUALLY(4000, stats_of(client).late_renewals > 0);
    EVENTUALLY(1000, log_buffer_has(&logs, "came late"));
    relay_delay(relay, RELAY_DOWN, 0, 0);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(busy_script_does_not_end_renewal),
        SERVED(lock_survives_reconnect),
        SERVED(reconnect_does_not_hide_a_loss),
        SERVED(release_beside_a_renewal_in_flight_leaves_nothing),
        SERVED(one_bad_key_of_a_batch_is_lost_alone),
        SERVED(renewals_are_batched),
        cmocka_unit_test(locks_of_many_slots_are_renewed_on_a_cluster),
        SERVED(renewal_stops_at_the_maximum_lifetime),
        SERVED(kept_lock_ends_if_the_server_refuses_to_show_its_waiters),
        SERVED(renewal_restores_missing_ttl),
        SERVED(extend_that_cannot_be_sent_leaves_the_lease_as_before),
        SERVED(delayed_extend_does_not_shorten_a_later_one),
        SERVED(extend_that_is_confirmed_after_the_loss_reports_the_loss),
        SERVED(statistics_count_failures_and_reconnects),
        SERVED(late_renewal_is_counted_and_warned_of),
    };

    return RUN_SERVED(tests);
}
