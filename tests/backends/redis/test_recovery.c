/* recovery_period: a lock stays exclusive, and stays held, when the server loses it. */
#include <dlfcn.h>
#include <netdb.h>
#include <stdatomic.h>
#include <unistd.h>

#include "lib/fixture.h"

#define PERIOD "4s"
#define PERIOD_MS 4000
#define LONG_PERIOD "30s" /* for a lease that must outlast the start of a server */
#define LONG_MS 30000

#define MOVING_HOST "moving.invalid"

static atomic_int moving_port;
static _Atomic(const char *) moving_address;
static atomic_int n_lookups;

/* Interposes the libc function. */
int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **list)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
        (int (*)(const char *, const char *, const struct addrinfo *, struct addrinfo **))(
            intptr_t)dlsym(RTLD_NEXT, "getaddrinfo");
    char text[16];

    if (host == NULL || strcmp(host, MOVING_HOST) != 0 || (hints->ai_flags & AI_NUMERICHOST) != 0)
        return real(host, port, hints, list);
    n_lookups++;
    (void)snprintf(text, sizeof text, "%d", atomic_load(&moving_port));
    return real(moving_address, text, hints, list);
}

static struct pawl_client *open_with_period(const char *base, const char *period)
{
    char url[256];

    (void)snprintf(url, sizeof url, "%s?recovery_period=%s&command_timeout=5s", base, period);
    return open_client(url, NULL);
}

static struct pawl_client *open_initialized(const char *url, const char *period)
{
    struct pawl_client *client = open_with_period(url, period);

    EXPECT_RESULT(pawl_store_init(client, 0, PAWL_INIT_FORCE), 0);
    return client;
}

/* Call it when the server has just lost the owner's two holds of "job". */
static void expect_survival(struct server *s, struct pawl_lock *outer, struct pawl_lock *inner)
{
    bool has_long_period = pawl_lock_lease_ms(outer) > PERIOD_MS;
    struct pawl_client *other = open_with_period(s->url, has_long_period ? LONG_PERIOD : PERIOD);
    uint64_t token = pawl_lock_token(outer);
    struct pawl_lock *next;

    EXPECT_RESULT(acquire_fails(other, "job", LONG_MS, 0), PAWL_ENOTREADY);
    assert_non_null(strstr(pawl_error_detail(), "grants no locks for another"));
    if (has_long_period) {
        EVENTUALLY(LONG_MS, exists(s, "job") && stored_token(s, "job") == token &&
                                pawl_lock_check(outer) == 0);
        EXPECT_RESULT(pawl_store_init(other, 0, PAWL_INIT_FORCE), 0);
    }
    EXPECT_RESULT(release_and_free(acquire_ok(other, "unrelated", LONG_MS, LONG_MS)), 0);
    EXPECT_RESULT(acquire_fails(other, "job", LONG_MS, 0), PAWL_EBUSY);
    EXPECT_RESULT(pawl_lock_check(outer), 0);
    assert_true(stored_token(s, "job") == token);
    EXPECT_RESULT(release_and_free(outer), PAWL_STILL_HELD);
    EXPECT_RESULT(release_and_free(inner), 0);
    next = acquire_ok(other, "job", LONG_MS, 0);
    assert_true(pawl_lock_token(next) > token);
    pawl_lock_free(next);
    pawl_client_close(other);
}

static void flush(struct server *s)
{
    server_do(s, "FLUSHALL");
}

static void run_data_loss(struct server *s, bool snapshot, void (*lose)(struct server *s))
{
    struct pawl_client *client = open_initialized(s->url, lose == flush ? PERIOD : LONG_PERIOD);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *outer = acquire_ok(client, "job", LONG_MS, 0);
    struct pawl_lock *inner;

    if (snapshot) /* of the previous holder's lock */
        server_do(s, "SAVE");
    EXPECT_RESULT(release_and_free(outer), 0);
    outer = acquire_as(client, "job", owner, LONG_MS, 0);
    inner = reenter_in_store(client, "job", owner, LONG_MS);
    lose(s);
    expect_survival(s, outer, inner);
    pawl_owner_free(owner);
    pawl_client_close(client);
}

static void lock_survives_flushall(void **state)
{
    run_data_loss(*state, false, flush);
}

static void kept_lock_is_reclaimed_after_its_maximum_hold(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_initialized(s->url, PERIOD);
    struct pawl_lock_options opts = { PAWL_SIZE, .lease_ms = 2000, .max_hold_ms = 2000 };
    struct pawl_lock *lock;

    EXPECT_RESULT(pawl_lock_acquire(client, "job", &opts, &lock), 0);
    EXPECT_RESULT(pawl_lock_keep(lock), 0);
    ALWAYS(3000, pawl_lock_check(lock) == 0);
    flush(s);
    ALWAYS(PERIOD_MS + 1000, pawl_lock_check(lock) == 0);
    assert_true(stored_token(s, "job") == pawl_lock_token(lock));
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void nested_handles_reclaim_the_hold_of_a_released_one(void **state)
{
    struct pawl_client *client = open_initialized(((struct server *)*state)->url, PERIOD);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *locks[3];

    for (int i = 0; i < 3; i++)
        locks[i] = acquire_as(client, "job", owner, LONG_MS, 0);
    EXPECT_RESULT(release_and_free(locks[0]), PAWL_STILL_HELD);
    flush(*state);
    expect_survival(*state, locks[1], locks[2]);
    pawl_owner_free(owner);
    pawl_client_close(client);
}

static void lock_survives_empty_restart(void **state)
{
    run_data_loss(*state, false, server_restart);
}

static void lock_survives_restart_from_old_snapshot(void **state)
{
    struct server *s = server_start(NULL);

    (void)state;
    run_data_loss(s, true, server_restart);
    server_free(s);
}

/* Like a managed service, this moves the primary's address to a replica that lacks the lock. */
static void lock_survives_promotion(void **state)
{
    struct server_options options = { .tcp = true, .config = "repl-diskless-sync no\n" };
    struct server *primary = server_start(&options);
    struct server *replica = server_start(NULL);
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_client *client;
    struct pawl_lock *outer, *inner;
    char info[2048];

    (void)state;
    server_do(replica, "REPLICAOF 127.0.0.1 %d", primary->port);
    EVENTUALLY(LONG_MS, strstr(server_text(replica, info, sizeof info, "INFO replication"),
                               "master_link_status:up") != NULL);
    client = open_initialized(primary->url, LONG_PERIOD);
    EVENTUALLY(LONG_MS, has_recovery_marker(replica));
    server_do(replica, "REPLICAOF NO ONE");
    outer = acquire_as(client, "job", owner, LONG_MS, 0);
    inner = reenter_in_store(client, "job", owner, LONG_MS);
    server_kill(primary);
    (void)unlink(primary->socket);
    assert_int_equal(symlink(replica->socket, primary->socket), 0);
    expect_survival(replica, outer, inner);
    pawl_owner_free(owner);
    pawl_client_close(client);
    server_free(primary);
    server_free(replica);
}

/* The old server stays a writable primary. */
static void holder_follows_its_host_name(void **state)
{
    struct server_options options = { .tcp = true };
    struct server *old = server_start(&options), *new = server_start(&options);
    struct pawl_client *client, *other;
    struct pawl_lock *lock;

    (void)state;
    moving_address = "127.0.0.1";
    moving_port = old->port;
    client = open_initialized("redis://" MOVING_HOST, "12s");
    lock = acquire_ok(client, "job", LONG_MS, 0);
    moving_port = new->port;
    other = open_with_period("redis://" MOVING_HOST, "12s");
    EXPECT_RESULT(acquire_fails(other, "job", LONG_MS, 0), PAWL_ENOTREADY);
    assert_non_null(strstr(pawl_error_detail(), "another 17 s"));
    EVENTUALLY(LONG_MS, exists(new, "job"));
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(other);
    pawl_client_close(client);
    server_free(old);
    server_free(new);
}

static void other_address_of_the_same_server_causes_no_reconnect(void **state)
{
    struct server_options options = { .tcp = true, .config = "bind 127.0.0.1 127.0.0.2\n" };
    struct server *s = server_start(&options);
    struct pawl_stats stats = { .size = sizeof stats };
    struct pawl_client *client;

    (void)state;
    moving_address = "127.0.0.1";
    moving_port = s->port;
    client = open_initialized("redis://" MOVING_HOST, PERIOD);
    moving_address = "127.0.0.2";
    n_lookups = 0;
    EVENTUALLY(LONG_MS, n_lookups >= 3); /* the check, its probe and the next check */
    EXPECT_RESULT(pawl_client_stats(client, &stats), 0);
    assert_int_equal(stats.connects, 1);
    pawl_client_close(client);
    server_free(s);
}

static void permits_survive_data_loss(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_initialized(s->url, PERIOD);
    struct pawl_lock_options options = lock_options(LONG_MS, 0);
    struct pawl_lock *first, *second, *third;

    options.mode = PAWL_MODE_SEMAPHORE;
    options.limit = 2;
    first = acquire_with(client, "pool", &options);
    second = acquire_with(client, "pool", &options);
    flush(s);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "unrelated", LONG_MS, LONG_MS)), 0);
    EXPECT_RESULT(pawl_lock_acquire(client, "pool", &options, &third), PAWL_EBUSY);
    EXPECT_RESULT(release_and_free(first), 0);
    EXPECT_RESULT(release_and_free(second), 0);
    pawl_client_close(client);
}

static void only_the_holding_client_reenters_during_a_recovery(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_initialized(s->url, "30s");
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_lock *lock = acquire_as(client, "job", owner, LONG_MS, 0);
    struct pawl_lock_options options = lock_options(LONG_MS, 0);
    struct pawl_client *other;
    struct pawl_lock *refused;

    server_restart(s);
    EVENTUALLY(LONG_MS, exists(s, "job") && pawl_lock_check(lock) == 0);
    EXPECT_RESULT(release_and_free(acquire_as(client, "job", owner, LONG_MS, 0)), PAWL_STILL_HELD);
    other = open_with_period(s->url, "30s");
    options.owner = owner;
    EXPECT_RESULT(pawl_lock_acquire(other, "job", &options, &refused), PAWL_ENOTREADY);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_owner_free(owner);
    pawl_client_close(other);
    pawl_client_close(client);
}

static void waiter_gets_the_lock_after_the_recovery(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_initialized(s->url, PERIOD);
    struct pawl_lock *lock = acquire_ok(client, "job", LONG_MS, 0);
    struct pawl_lock_options options = lock_options(LONG_MS, LONG_MS);
    struct done waiter = { 0 };
    int64_t lost_ms;

    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &options, on_acquired, &waiter, NULL), 0);
    EVENTUALLY(LONG_MS, n_queued(s, "job") == 1);
    lost_ms = now_ms();
    outdate_recovery_marker(s);
    EXPECT_RESULT(release_and_free(lock), 0);
    await_done(client, &waiter, LONG_MS);
    EXPECT_RESULT(waiter.result, 0);
    assert_true(waiter.at_ms - lost_ms >= PERIOD_MS - 1);
    pawl_lock_free(waiter.lock);
    pawl_client_close(client);
}

static void period_caps_the_lease(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_initialized(s->url, PERIOD);
    struct pawl_lock *lock = acquire_ok(client, "job", LONG_MS, 0);
    struct pawl_lock_options fixed = lock_options(PERIOD_MS + 1, 0);

    assert_int_equal(pawl_lock_lease_ms(lock), PERIOD_MS);
    EXPECT_RESULT(pawl_lock_extend(lock, LONG_MS), 0);
    assert_in_range(pttl(s, "job"), 1, PERIOD_MS);
    EXPECT_RESULT(release_and_free(lock), 0);
    fixed.flags = PAWL_NO_RENEW;
    EXPECT_RESULT(pawl_lock_acquire(client, "job", &fixed, &lock), PAWL_ERANGE);
    assert_non_null(strstr(pawl_error_detail(), "recovery_period"));
    fixed.lease_ms = PERIOD_MS;
    lock = acquire_with(client, "job", &fixed);
    EXPECT_RESULT(pawl_lock_extend(lock, LONG_MS), PAWL_ERANGE);
    flush(s);
    EXPECT_RESULT(pawl_lock_extend(lock, PERIOD_MS), 0);
    assert_true(exists(s, "job"));
    flush(s);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void init_skips_only_the_first_wait(void **state)
{
    struct server *s = server_start(NULL);
    struct pawl_client *client = open_with_period(s->url, "1m");
    struct pawl_lock *lock;

    (void)state;
    EXPECT_RESULT(acquire_fails(client, "job", LONG_MS, 0), PAWL_ENOTREADY);
    assert_non_null(strstr(pawl_error_detail(), "pawl init"));
    EXPECT_RESULT(pawl_store_init(client, 0, 0), 0);
    lock = acquire_ok(client, "job", LONG_MS, 0);
    EXPECT_RESULT(pawl_store_init(client, 0, 0), 0);
    server_restart(s);
    EVENTUALLY(LONG_MS, exists(s, "job"));
    EXPECT_RESULT(pawl_store_init(client, 0, 0), PAWL_ENOTREADY);
    EXPECT_RESULT(release_and_free(lock), 0);
    flush(s);
    EXPECT_RESULT(pawl_store_init(client, 0, 0), PAWL_ENOTREADY);
    EXPECT_RESULT(pawl_store_init(client, 0, PAWL_INIT_FORCE), 0);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", LONG_MS, 0)), 0);
    pawl_client_close(client);
    server_free(s);
}

static void token_offset_applies_to_every_lock(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_with_period(s->url, "0");

    EXPECT_RESULT(pawl_store_init(client, PAWL_TOKEN_OFFSET_MAX + 1, 0), PAWL_ERANGE);
    EXPECT_RESULT(pawl_store_init(client, 1000, 0), 0);
    assert_int_equal(server_int(s, "DBSIZE"), 0);
    EXPECT_RESULT(pawl_store_init(client, PAWL_TOKEN_OFFSET_MAX, 0), 0);
    for (char name[] = "a"; name[0] <= 'z'; name[0]++) {
        struct pawl_lock *lock = acquire_ok(client, name, LONG_MS, 0);

        assert_true(pawl_lock_token(lock) > PAWL_TOKEN_OFFSET_MAX);
        pawl_lock_free(lock);
    }
    pawl_client_close(client);
}

/* The reclaim never arrives here, so the record stays plain. */
static void release_after_a_reclaim_leaves_a_tombstone(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_initialized(relay_url(relay), "30s");
    struct pawl_lock *lock = acquire_ok(client, "job", LONG_MS, 0);

    outdate_recovery_marker(s);
    relay_inject_reply(relay, ":0:1 ", "-ERR not delivered\r\n", 1); /* the list of holds */
    EXPECT_RESULT(pawl_lock_extend(lock, LONG_MS), PAWL_ESERVER);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_true(has_tombstone(s, "job"));
    pawl_client_close(client);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(lock_survives_flushall),
        SERVED(kept_lock_is_reclaimed_after_its_maximum_hold),
        SERVED(nested_handles_reclaim_the_hold_of_a_released_one),
        SERVED(lock_survives_empty_restart),
        cmocka_unit_test(lock_survives_restart_from_old_snapshot),
        cmocka_unit_test(lock_survives_promotion),
        cmocka_unit_test(holder_follows_its_host_name),
        cmocka_unit_test(other_address_of_the_same_server_causes_no_reconnect),
        SERVED(permits_survive_data_loss),
        SERVED(only_the_holding_client_reenters_during_a_recovery),
        SERVED(waiter_gets_the_lock_after_the_recovery),
        SERVED(release_after_a_reclaim_leaves_a_tombstone),
        SERVED(period_caps_the_lease),
        cmocka_unit_test(init_skips_only_the_first_wait),
        SERVED(token_offset_applies_to_every_lock),
    };

    return RUN_SERVED(tests);
}
