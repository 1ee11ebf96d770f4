/* The connection handshake: authentication, permissions and server checks. */
#include "lib/fixture.h"

#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#define PASSWORD "correct horse"

/* Returns the result of connecting. A failure must be prompt and have an error detail. */
static int try_url(const char *url, const struct pawl_client_options *base)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    int64_t start_ms;
    int rc;

    if (base != NULL)
        opts = *base;
    opts.connect_timeout_ms = slack_ms(800);
    client = open_only(url, &opts);
    start_ms = now_ms();
    rc = pawl_client_ready(client, slack_ms(1000));
    assert_true(now_ms() - start_ms < slack_ms(1500));
    if (rc == 0)
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(2000))), 0);
    else
        assert_true(strlen(pawl_error_detail()) > 0);
    pawl_client_close(client);
    return rc;
}

/* ---- passwords ---- */

static void password_comes_from_url_option_environment_or_file(void **state)
{
    struct server_options server_opts = { .password = PASSWORD };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    char url[256];
    char file[128];

    (void)state;
    opts.password = PASSWORD;
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    opts.password = NULL;
    setenv("PAWL_TEST_SECRET", PASSWORD, 1);
    opts.password_env = "PAWL_TEST_SECRET";
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    setenv("PAWL_TEST_SECRET", PASSWORD "\r\n", 1);
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    opts.password_env = NULL;
    snprintf(file, sizeof file, "%s/secret", s->dir);
    write_file(file, PASSWORD "\nsecond line\n");
    opts.password_file = file;
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    write_file(file, PASSWORD);
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    opts.password_file = NULL;
    snprintf(url, sizeof url, "redis+unix://:correct%%20horse@%s", s->socket);
    EXPECT_RESULT(try_url(url, NULL), 0);
    unsetenv("PAWL_TEST_SECRET");
    server_free(s);
}

/* Reconnecting must work after the application has cleared its environment. */
static void password_of_the_environment_is_read_once(void **state)
{
    struct server_options server_opts = { .password = PASSWORD };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;

    (void)state;
    opts.name = "clean";
    opts.password_env = "PAWL_TEST_SECRET";
    setenv("PAWL_TEST_SECRET", PASSWORD, 1);
    client = open_client(s->url, &opts);
    unsetenv("PAWL_TEST_SECRET");
    assert_true(server_drop_clients(s, "clean") > 0);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 5000, 5000)), 0);
    pawl_client_close(client);
    server_free(s);
}

static void unreadable_password_fails_open(void **state)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client = NULL;

    (void)state;
    opts.password_env = "PAWL_TEST_NOT_SET";
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_ESECRET);
    assert_non_null(strstr(pawl_error_detail(), "PAWL_TEST_NOT_SET"));
    opts.password_env = "secret77"; /* a password passed as the variable name */
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_ESECRET);
    assert_null(strstr(pawl_error_detail(), "secret77"));
    opts.password_env = NULL;
    opts.password_file = "/nonexistent/secret";
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_ESECRET);
    assert_non_null(strstr(pawl_error_detail(), "/nonexistent/secret"));
    assert_null(client);
}

/* The user name and the password can come from different sources. */
static void url_user_combines_with_password_option(void **state)
{
    struct server_options server_opts = { .password = PASSWORD };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client = NULL;
    char url[256];

    (void)state;
    snprintf(url, sizeof url, "redis+unix://default@%s", s->socket);
    opts.password = PASSWORD;
    EXPECT_RESULT(try_url(url, &opts), 0);
    opts.username = ""; /* treated as unset */
    EXPECT_RESULT(try_url(url, &opts), 0);
    EXPECT_RESULT(pawl_client_open(url, NULL, &client), PAWL_EURL);
    assert_non_null(strstr(pawl_error_detail(), "user name needs a password"));
    opts.password = NULL;
    opts.username = "default";
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_EINVAL);
    assert_null(client);
    server_free(s);
}

/* The server's default user needs no password, so a client that skipped the login could lock. */
static void empty_login_works_but_hides_no_forgotten_password(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE, .username = "", .password = "" };
    struct pawl_client *client = NULL;
    char url_with_user[256];

    snprintf(url_with_user, sizeof url_with_user, "redis+unix://app@%s", s->socket);
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    EXPECT_RESULT(try_url(url_with_user, &opts), PAWL_EAUTH);
    opts.password = NULL;
    EXPECT_RESULT(try_url(s->url, &opts), 0);
    EXPECT_RESULT(pawl_client_open(url_with_user, &opts, &client), PAWL_EURL);
}

static void wrong_or_missing_password_is_reported(void **state)
{
    struct server_options server_opts = { .password = PASSWORD };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;

    (void)state;
    EXPECT_RESULT(try_url(s->url, NULL), PAWL_EAUTH);
    opts.password = "wrong";
    EXPECT_RESULT(try_url(s->url, &opts), PAWL_EAUTH);
    assert_null(strstr(pawl_error_detail(), "wrong"));
    assert_int_equal(pawl_result_class(PAWL_EAUTH), PAWL_CLASS_DENIED);
    client = open_only(s->url, &opts);
    EXPECT_RESULT(acquire_fails(client, "job", 1000, 2000), PAWL_EAUTH);
    pawl_client_close(client);
    server_free(s);
}

/* Failed authentication backs off, and each attempt rereads the password file. */
static void rotated_password_is_read_again(void **state)
{
    struct server_options server_opts = { .password = PASSWORD };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock *lock;
    char file[128];
    long long calls;

    (void)state;
    snprintf(file, sizeof file, "%s/secret", s->dir);
    write_file(file, PASSWORD "\n");
    opts.password_file = file;
    opts.name = "rotated";
    client = open_client(s->url, &opts);
    lock = acquire_ok(client, "job", 6000, 0);
    server_do(s, "CONFIG SET requirepass new-secret");
    assert_int_equal(server_drop_clients(s, "rotated") > 0, 1);
    pause_ms(200);
    server_reset_stats(s);
    pause_ms(1000);
    calls = server_calls(s, "auth") + server_calls(s, "hello");
    assert_in_range(calls, 0, 25);
    write_file(file, "new-secret\n");
    EVENTUALLY(5000, pawl_client_ready(client, 0) == 0);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(s, "job"));
    pawl_client_close(client);
    server_free(s);
}

static void handshake_is_repeated_after_restart(void **state)
{
    struct server_options server_opts = { .password = PASSWORD,
                                          .appendonly = true,
                                          .config = "appendfsync always" };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock *lock;
    char url[160];

    (void)state;
    opts.password = PASSWORD;
    snprintf(url, sizeof url, "%s?db=3", s->url);
    client = open_client(url, &opts);
    lock = acquire_ok(client, "job", 3000, 0);
    server_restart(s);
    EVENTUALLY(5000, pawl_client_ready(client, 0) == 0);
    pause_ms(2500);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    assert_false(exists(s, "job")); /* in database 0 */
    server_do(s, "SELECT 3");
    assert_true(exists(s, "job"));
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    server_free(s);
}

/* ---- permissions ---- */

#define ADMIN "user default on nopass ~* &* +@all\n"

static void documented_permissions_are_sufficient(void **state)
{
    struct server_options server_opts = {
        .acl = ADMIN "user app on >pw resetchannels &app:* ~app:* -@all +@scripting +@connection "
                     "+@read +@write +@pubsub +time +info +role\n"
    };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *a;
    struct pawl_client *b;
    struct pawl_lock *lock;

    (void)state;
    opts.username = "app";
    opts.password = "pw";
    opts.prefix = "app:";
    a = open_client(s->url, &opts);
    b = open_client(s->url, &opts);
    lock = acquire_ok(a, "job", 900, 0);
    assert_true(exists(s, "app:job"));
    EXPECT_RESULT(acquire_times_out(b, "job", 30000, FIRST_WAIT_MS), PAWL_EBUSY);
    EXPECT_RESULT(release_and_free(lock), 0);
    EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 900, 2000)), 0);
    pawl_client_close(a);
    pawl_client_close(b);
    opts.prefix = NULL; /* outside the ACL's key pattern */
    EXPECT_RESULT(try_url(s->url, &opts), PAWL_ENOPERM);
    server_free(s);
}

/* A user who can acquire must also be able to release. */
static void missing_permission_is_detected_before_release(void **state)
{
    static const char *const missing[] = { "-hset",  "-pexpire", "-del", "-hdel",
                                           "-hmget", "-evalsha", "-set" };
    struct server_options server_opts = { .acl = ADMIN "user app on >pw ~* &* +@all\n" };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };

    (void)state;
    opts.username = "app";
    opts.password = "pw";
    for (size_t i = 0; i < N_OF(missing); i++) {
        struct pawl_client *client;
        struct pawl_lock *lock = NULL;
        struct pawl_lock_options lock_opts = lock_options(1000, 0);
        int rc;

        server_do(s, "ACL SETUSER app reset on >pw ~* &* +@all %s", missing[i]);
        client = open_only(s->url, &opts);
        rc = pawl_client_ready(client, slack_ms(2000));
        if (rc == 0)
            rc = pawl_lock_acquire(client, "job", &lock_opts, &lock);
        if (rc == 0)
            rc = pawl_lock_release(lock);
        else
            assert_int_equal(pawl_result_class(rc), PAWL_CLASS_DENIED);
        print_message("%s: %s\n", missing[i], pawl_result_name(rc));
        assert_false(exists(s, "job"));
        pawl_lock_free(lock);
        pawl_client_close(client);
    }
    server_free(s);
}

static void optional_commands_may_be_denied(void **state)
{
    static const char *const refused[] = {
        "-client",
        "-config",
        "-info",
        "-role",
        "-client -config -info",
        "-subscribe -publish -psubscribe -@pubsub",
        "resetchannels",
        "-hello",
        "-script",
    };
    struct server_options server_opts = { .acl = ADMIN "user app on >pw ~* &* +@all\n" };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };

    (void)state;
    opts.username = "app";
    opts.password = "pw";
    for (size_t i = 0; i < N_OF(refused); i++) {
        struct pawl_client *a;
        struct pawl_client *b;
        struct pawl_lock *lock;
        char command[256]; /* Format first: hiredis would send a %s value as a single argument. */

        snprintf(command, sizeof command, "ACL SETUSER app reset on >pw ~* &* +@all %s",
                 refused[i]);
        server_do(s, command);
        a = open_client(s->url, &opts);
        b = open_client(s->url, &opts);
        lock = acquire_ok(a, "job", 900, 0);
        EXPECT_RESULT(acquire_times_out(b, "job", 30000, FIRST_WAIT_MS), PAWL_EBUSY);
        EXPECT_RESULT(pawl_lock_check(lock), 0);
        EXPECT_RESULT(release_and_free(lock), 0);
        EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 900, 3000)), 0);
        pawl_client_close(a);
        pawl_client_close(b);
    }
    server_free(s);
}

/* Like a missing permission, this is detected during the handshake. */
static void disabled_command_is_named(void **state)
{
    static const char *const disabled[] = { "DEL", "HDEL", "PEXPIRE", "ZREM", "ZSCORE" };

    (void)state;
    for (size_t i = 0; i < N_OF(disabled); i++) {
        struct server_options server_opts = { 0 };
        char config[64];
        struct server *s;

        snprintf(config, sizeof config, "rename-command %s \"\"", disabled[i]);
        server_opts.config = config;
        s = server_start(&server_opts);
        EXPECT_RESULT(try_url(s->url, NULL), PAWL_ENOPERM);
        assert_non_null(strstr(pawl_error_detail(), disabled[i]));
        server_free(s);
    }
}

static void forbidden_scripting_is_named(void **state)
{
    struct server_options server_opts = { .config = "rename-command EVAL \"\"\n"
                                                    "rename-command EVALSHA \"\"" };
    struct server *s = server_start(&server_opts);

    (void)state;
    EXPECT_RESULT(try_url(s->url, NULL), PAWL_ENOPERM);
    server_free(s);
}

/* ---- unsuitable servers ---- */

static void replica_as_the_only_address_is_refused(void **state)
{
    struct server *s = *state;
    struct server_options opts = { .tcp = true };
    struct server *replica = server_start(&opts);

    server_do(replica, "REPLICAOF 127.0.0.1 %d", s->port);
    EXPECT_RESULT(try_url(replica->url, NULL), PAWL_ENOTPRIMARY);
    server_do(replica, "REPLICAOF NO ONE");
    EXPECT_RESULT(try_url(replica->url, NULL), 0);
    server_free(replica);
}

/* The server sends its error and closes, often before the handshake is written. */
static void maxclients_error_is_reported(void **state)
{
    struct server *s = *state;
    int rounds = rounds_of(30, 4, 30); /* each round takes the full ready timeout */
    int i;

    server_do(s, "CONFIG SET maxclients 1");
    for (i = 0; i < rounds; i++) {
        EXPECT_RESULT(try_url(i % 2 == 0 ? s->url : s->tcp_url, NULL), PAWL_ESERVER);
        assert_non_null(strstr(pawl_error_detail(), "max number of clients"));
    }
    server_do(s, "CONFIG SET maxclients 100");
    EXPECT_RESULT(try_url(s->url, NULL), 0);
}

static void dns_failure_is_reported(void **state)
{
    (void)state;
    EXPECT_RESULT(try_url("redis://no-such-host.invalid:6379", NULL), PAWL_ERESOLVE);
    assert_non_null(strstr(pawl_error_detail(), "no-such-host.invalid"));
}

static void *talk_nonsense(void *arg)
{
    int fd = accept4(*(int *)arg, NULL, NULL, SOCK_CLOEXEC);
    static const char text[] = "HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n";

    if (fd >= 0 && write(fd, text, sizeof text - 1) < 0)
        return NULL;
    pause_ms(200);
    close(fd);
    return NULL;
}

static void other_protocol_is_reported(void **state)
{
    struct sockaddr_in address = { .sin_family = AF_INET };
    socklen_t len = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct pawl_client *client;
    pthread_t thread;
    char url[64];

    (void)state;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(fd, 4), 0);
    getsockname(fd, (struct sockaddr *)&address, &len);
    pthread_create(&thread, NULL, talk_nonsense, &fd);
    snprintf(url, sizeof url, "redis://127.0.0.1:%d", ntohs(address.sin_port));
    client = open_only(url, NULL);
    EVENTUALLY(3000, pawl_client_ready(client, 0) == PAWL_EPROTOCOL);
    pawl_client_close(client);
    pthread_join(thread, NULL);
    close(fd);
}

/* The reply is that of Redis 5, whose AUTH takes only a password. */
static void user_name_is_refused_by_a_server_without_users(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    const struct pawl_client_options login = { PAWL_SIZE, .username = "app", .password = "secret" };

    relay_inject_reply(relay, "AUTH", "-ERR wrong number of arguments for 'auth' command\r\n", 100);
    EXPECT_RESULT(try_url(relay_url(relay), &login), PAWL_EVERSION);
    relay_free(relay);
}

static void single_server_is_judged_by_its_scripts_not_by_its_version(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    redisReply *info = server_command(s, "INFO server");
    const char *version = strstr(info->str, "redis_version:");
    char now[] = "redis_version:?";

    assert_non_null(version);
    memcpy(now, version, sizeof now - 1);
    freeReplyObject(info);
    relay_replace(relay, now, "redis_version:4");
    EXPECT_RESULT(try_url(relay_url(relay), NULL), PAWL_OK);
    relay_free(relay);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(password_comes_from_url_option_environment_or_file),
        cmocka_unit_test(password_of_the_environment_is_read_once),
        cmocka_unit_test(unreadable_password_fails_open),
        cmocka_unit_test(url_user_combines_with_password_option),
        SERVED(empty_login_works_but_hides_no_forgotten_password),
        cmocka_unit_test(wrong_or_missing_password_is_reported),
        cmocka_unit_test(rotated_password_is_read_again),
        cmocka_unit_test(handshake_is_repeated_after_restart),
        cmocka_unit_test(documented_permissions_are_sufficient),
        cmocka_unit_test(missing_permission_is_detected_before_release),
        cmocka_unit_test(optional_commands_may_be_denied),
        cmocka_unit_test(disabled_command_is_named),
        cmocka_unit_test(forbidden_scripting_is_named),
        SERVED(replica_as_the_only_address_is_refused),
        SERVED(maxclients_error_is_reported),
        cmocka_unit_test(dns_failure_is_reported),
        cmocka_unit_test(other_protocol_is_reported),
        SERVED(user_name_is_refused_by_a_server_without_users),
        SERVED(single_server_is_judged_by_its_scripts_not_by_its_version),
    };

    return RUN_SERVED(tests);
}
