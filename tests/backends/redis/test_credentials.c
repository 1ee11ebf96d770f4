/* Short-lived passwords: the credentials callback, password files, and AUTH on open connections. */
#include "lib/fixture.h"

#include <stdatomic.h>

#define TIMEOUT_MS 20000
#define TOKEN_LEN 5000

/* The application's token provider. Token n is the password of the user "app<n>". */
static struct {
    atomic_int token; /* 0: fail */
    atomic_bool blocked;
    atomic_int n_calls;
    int64_t valid_ms;
} source;

static const char *token_text(int token, char text[TOKEN_LEN + 1])
{
    memset(text, '0' + token, TOKEN_LEN);
    text[TOKEN_LEN] = '\0';
    return text;
}

static void supply_token(void *arg, struct pawl_credentials *credentials)
{
    char user[16], text[TOKEN_LEN + 1];
    int token;

    (void)arg;
    source.n_calls++;
    while (source.blocked)
        pause_ms(5);
    token = source.token;
    (void)snprintf(user, sizeof user, "app%d", token);
    if (token != 0)
        (void)pawl_credentials_set(credentials, user, token_text(token, text), source.valid_ms);
}

static void accept_token(struct server *s, int token)
{
    char text[TOKEN_LEN + 1];

    server_do(s, "ACL SETUSER app%d reset on >%s ~* +@all", token, token_text(token, text));
    freeReplyObject(server_command(s, "ACL SETUSER app%d allchannels", token)); /* from 6.2 */
}

static struct pawl_client *open_with_callback(struct server *s, const char *query, int token,
                                              int64_t valid_ms, struct log_buffer *logs)
{
    struct pawl_client_options opts = { PAWL_SIZE, .credentials = supply_token,
                                        .log = log_buffer_write, .log_arg = logs };
    char url[256];

    log_buffer_init(logs);
    source.token = token;
    source.valid_ms = valid_ms;
    source.n_calls = 0;
    (void)snprintf(url, sizeof url, "%s%s", s->url, query);
    return open_only(url, &opts);
}

static int count_connections(struct server *s, const char *user)
{
    char list[16384], field[32];
    int n = 0;

    (void)snprintf(field, sizeof field, " user=%s", user);
    server_text(s, list, sizeof list, "CLIENT LIST");
    for (const char *at = list; (at = strstr(at, field)) != NULL; at++)
        n++;
    return n;
}

static struct log_buffer logs;

/* The command, subscriber and replica_acks connections. */
static void all_connections_use_the_new_token_before_the_old_one_ends(void **state)
{
    struct server *s =
        server_start(&(struct server_options){ .tcp = true, .config = "repl-diskless-sync no" });
    struct server *replica = server_start(NULL);
    struct pawl_lock_options wait = lock_options(30000, 3 * TIMEOUT_MS);
    struct pawl_client *other = open_client(s->url, NULL), *client;
    struct pawl_lock *busy = acquire_ok(other, "busy", 30000, 0), *held;
    struct done done = { 0 };

    (void)state;
    server_do(replica, "REPLICAOF 127.0.0.1 %d", s->port);
    EVENTUALLY(TIMEOUT_MS, server_int(s, "WAIT 1 10") == 1);
    accept_token(s, 1);
    accept_token(s, 2);
    client = open_with_callback(s, "?replica_acks=1", 1, 400, &logs);
    held = acquire_ok(client, "held", 30000, TIMEOUT_MS);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "busy", &wait, on_acquired, &done, NULL), 0);
    EVENTUALLY(TIMEOUT_MS, count_connections(s, "app1") == 3);
    source.token = 2;
    EVENTUALLY(TIMEOUT_MS, count_connections(s, "app2") == 3 && count_connections(s, "app1") == 0);
    server_do(s, "ACL DELUSER app1");
    EXPECT_RESULT(release_and_free(busy), 0);
    await_done(client, &done, TIMEOUT_MS);
    EXPECT_RESULT(done.result, 0);
    assert_int_equal(stats_of(client).connects, 1);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    EXPECT_RESULT(release_and_free(held), 0);
    pawl_client_close(client);
    pawl_client_close(other);
    assert_false(log_buffer_has(&logs, "11111") || log_buffer_has(&logs, "22222"));
    server_free(replica);
    server_free(s);
}

static void supply_token_with_empty_user(void *arg, struct pawl_credentials *credentials)
{
    char text[TOKEN_LEN + 1];

    (void)arg;
    (void)pawl_credentials_set(credentials, "", token_text(1, text), 0);
}

static void empty_user_of_the_callback_counts_as_not_set(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE, .username = "app1",
                                        .credentials = supply_token_with_empty_user };
    struct pawl_client *client;

    accept_token(s, 1);
    client = open_client(s->url, &opts);
    assert_true(count_connections(s, "app1") > 0);
    pawl_client_close(client);
}

static void await_renewals(struct server *s, struct pawl_lock *lock)
{
    server_reset_stats(s);
    EVENTUALLY(TIMEOUT_MS, server_calls(s, "evalsha") >= 2);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
}

static void slow_or_failing_callback_delays_no_renewal(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;
    struct pawl_lock *lock;
    int n_calls;

    accept_token(s, 1);
    client = open_with_callback(s, "", 1, 200, &logs);
    lock = acquire_ok(client, "job", 3000, 0);
    source.token = 0;
    EVENTUALLY(TIMEOUT_MS, log_buffer_has(&logs, "callback supplied no password"));
    await_renewals(s, lock);
    source.blocked = true;
    n_calls = source.n_calls;
    await_renewals(s, lock);
    assert_true(source.n_calls <= n_calls + 1);
    EXPECT_RESULT(release_and_free(lock), 0);
    source.blocked = false;
    pawl_client_close(client);
}

static void rejected_token_keeps_the_login_and_is_tried_again(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;
    struct pawl_lock *lock;

    accept_token(s, 1);
    client = open_with_callback(s, "", 1, 200, &logs);
    lock = acquire_ok(client, "job", 30000, 0);
    source.token = 3;
    EVENTUALLY(TIMEOUT_MS, log_buffer_has(&logs, "new password is not accepted"));
    EXPECT_RESULT(release_and_free(acquire_ok(client, "other", 30000, 0)), 0);
    accept_token(s, 3);
    EVENTUALLY(TIMEOUT_MS, count_connections(s, "app3") == 1);
    assert_int_equal(stats_of(client).connects, 1);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void revoked_token_is_replaced_before_it_expires(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;
    struct pawl_lock *lock;

    accept_token(s, 1);
    accept_token(s, 2);
    client = open_with_callback(s, "", 1, 3600000, &logs);
    lock = acquire_ok(client, "job", 30000, 0);
    source.token = 2;
    server_do(s, "ACL DELUSER app1");
    EVENTUALLY(TIMEOUT_MS, count_connections(s, "app2") == 1 && pawl_client_ready(client, 0) == 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

/* The server would accept the client as its default user. */
static void client_does_not_connect_without_the_first_token(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;

    accept_token(s, 1);
    source.blocked = true;
    client = open_with_callback(s, "?connect_timeout=500ms", 0, 0, &logs);
    EVENTUALLY(TIMEOUT_MS, pawl_client_ready(client, 0) == PAWL_ENOTREADY &&
                               strstr(pawl_error_detail(), "credentials callback") != NULL);
    source.blocked = false;
    EVENTUALLY(TIMEOUT_MS, source.n_calls >= 2);
    assert_int_equal(stats_of(client).connects, 0);
    source.token = 1;
    EXPECT_RESULT(pawl_client_ready(client, TIMEOUT_MS), 0);
    pawl_client_close(client);
}

static void long_token_in_a_file_is_rotated_on_the_open_connection(void **state)
{
    struct server *s = *state;
    char file[128], text[TOKEN_LEN + 1], *huge = calloc(1, 70000);
    struct pawl_client_options opts = { PAWL_SIZE, .username = "app1", .password_file = file };
    struct pawl_client *client;

    (void)snprintf(file, sizeof file, "%s/token", s->dir);
    accept_token(s, 1);
    write_file(file, token_text(1, text));
    client = open_client(s->url, &opts);
    server_do(s, "ACL SETUSER app1 resetpass >%s", token_text(2, text));
    server_reset_stats(s);
    write_file(file, text);
    EVENTUALLY(TIMEOUT_MS, server_calls(s, "auth") > 0);
    assert_int_equal(stats_of(client).connects, 1);
    pawl_client_close(client);

    write_file(file, memset(huge, 'x', 65537));
    EXPECT_RESULT(pawl_client_open(s->url, &opts, &client), PAWL_ESECRET);
    assert_non_null(strstr(pawl_error_detail(), "longer than 64 KiB"));
    free(huge);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(all_connections_use_the_new_token_before_the_old_one_ends),
        SERVED(empty_user_of_the_callback_counts_as_not_set),
        SERVED(slow_or_failing_callback_delays_no_renewal),
        SERVED(rejected_token_keeps_the_login_and_is_tried_again),
        SERVED(revoked_token_is_replaced_before_it_expires),
        SERVED(client_does_not_connect_without_the_first_token),
        SERVED(long_token_in_a_file_is_rotated_on_the_open_connection),
    };

    return RUN_SERVED(tests);
}
