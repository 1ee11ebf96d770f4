/* Fencing: tokens keep increasing. */
#include "lib/fixture.h"

static uint64_t next_token(struct pawl_client *client, const char *key)
{
    struct pawl_lock *lock = acquire_ok(client, key, 1000, 2000);
    uint64_t token = pawl_lock_token(lock);

    EXPECT_RESULT(release_and_free(lock), 0);
    return token;
}

static void token_changes_only_between_grants(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_owner *owner = new_owner(NULL);
    struct pawl_client *client;
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_lock *outer;
    struct pawl_lock *inner;
    uint64_t token;

    opts.command_timeout_ms = 250;
    client = open_client(relay_url(relay), &opts);
    relay_hold_present(relay, RELAY_DOWN); /* so that the acquire is sent again */
    outer = acquire_as(client, "job", owner, 1500, slack_ms(5000));
    relay_pass_held(relay);
    token = pawl_lock_token(outer);
    assert_true(token > 0 && token < UINT64_C(1) << 53);
    assert_true(stored_token(s, "job") == token);
    inner = reenter_in_store(client, "job", owner, 1500);
    assert_true(pawl_lock_token(inner) == token);
    EXPECT_RESULT(pawl_lock_extend(outer, 900), 0);
    pause_ms(800); /* renewed in between */
    assert_true(pawl_lock_token(outer) == token);
    assert_true(stored_token(s, "job") == token);
    EXPECT_RESULT(release_and_free(inner), PAWL_STILL_HELD);
    EXPECT_RESULT(release_and_free(outer), 0);
    assert_true(next_token(b, "job") > token);
    pawl_owner_free(owner);
    pawl_client_close(client);
    pawl_client_close(b);
    relay_free(relay);
}

static void tokens_increase_after_data_loss(void **state)
{
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_client *b = open_client(s->url, NULL);
    uint64_t last = 0;

    for (int i = 0; i < 8; i++) {
        uint64_t token = next_token(i % 2 == 0 ? a : b, "job");

        assert_true(token > last);
        last = token;
        if (i == 2)
            server_do(s, "FLUSHALL");
        if (i == 4)
            delete_token_counters(s);
        if (i == 5)
            server_restart(s);
    }
    pawl_client_close(a);
    pawl_client_close(b);
}

/* One counter per slot, not per lock. */
static void counters_are_bounded(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    char key[32];

    for (int i = 0; i < 500; i++) {
        snprintf(key, sizeof key, "{same}job%d", i);
        (void)next_token(client, key);
    }
    assert_int_equal(server_int(s, "DBSIZE"), 2); /* the counter and the recovery marker */
    assert_int_equal(keys_without_ttl(s), 0);
    pawl_client_close(client);
}

static void fence_sql_covers_each_dialect(void **state)
{
    (void)state;
    for (int dialect = 0; dialect < 2; dialect++)
        for (int statement = 0; statement < 3; statement++)
            assert_non_null(strstr(
                pawl_fence_sql((enum pawl_sql_dialect)dialect, (enum pawl_sql_statement)statement),
                "pawl_fence"));
    assert_null(pawl_fence_sql((enum pawl_sql_dialect)7, PAWL_SQL_TABLE));
    assert_null(pawl_fence_sql(PAWL_SQL_SQLITE, (enum pawl_sql_statement)7));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(token_changes_only_between_grants),
        SERVED(tokens_increase_after_data_loss),
        SERVED(counters_are_bounded),
        cmocka_unit_test(fence_sql_covers_each_dialect),
    };

    return RUN_SERVED(tests);
}
