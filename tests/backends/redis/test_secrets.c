/* Logging, and keeping passwords and hold IDs out of logs, errors, argv and inspection results. */
#include "lib/fixture.h"

#define MARK "xyzzy-MARK-4711"

static void expect_none(const char *where, const char *text, size_t len, const char *secret)
{
    if (memmem(text, len, secret, strlen(secret)) != NULL)
        fail_msg("%s shows a secret", where);
}

static void expect_hidden(struct log_buffer *logs, const char *secret)
{
    char *line;
    size_t len = 0;

    pthread_mutex_lock(&logs->mu);
    expect_none("the log", logs->text, logs->len, secret);
    pthread_mutex_unlock(&logs->mu);
    expect_none("the detail", pawl_error_detail(), strlen(pawl_error_detail()), secret);
    line = read_file("/proc/self/cmdline", &len);
    expect_none("cmdline", line, len, secret);
    free(line);
}

static void passwords_are_never_exposed(void **state)
{
    static struct log_buffer logs;
    struct server_options server_opts = { .password = MARK };
    struct server *s = server_start(&server_opts);
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client = NULL;
    char url[256];

    (void)state;
    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    opts.log_level = PAWL_LOG_DEBUG;
    opts.name = "secretive";
    snprintf(url, sizeof url, "redis+unix://:%s@%s", MARK, s->socket);
    client = open_client(url, &opts);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, 0)), 0);
    expect_hidden(&logs, MARK);
    server_do(s, "CONFIG SET requirepass other");
    assert_true(server_drop_clients(s, "secretive") > 0);
    EVENTUALLY(5000, pawl_client_ready(client, 0) == PAWL_EAUTH);
    expect_hidden(&logs, MARK);
    pawl_client_close(client);
    assert_true(logs.len > 0);
    server_free(s);
}

static void url_errors_omit_password(void **state)
{
    static const char *const urls[] = {
        "redis://user:" MARK "@host:99999", MARK "://host",
        "redis://user:%00" MARK "@host",    "etcd://:" MARK "@",
        "redis://:" MARK "@host/x",         "redis+unix://:" MARK "@",
        "rediss://:" MARK "@[::1",
    };
    static struct log_buffer logs;
    struct pawl_client *client = NULL;

    (void)state;
    log_buffer_init(&logs);
    for (size_t i = 0; i < N_OF(urls); i++) {
        EXPECT_RESULT(pawl_client_open(urls[i], NULL, &client), PAWL_EURL);
        expect_hidden(&logs, MARK);
    }
}

static void hold_ids_are_never_exposed(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_lock_info *info = NULL;
    struct pawl_client *client;
    struct pawl_lock *lock;
    char *id;

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    opts.log_level = PAWL_LOG_DEBUG;
    client = open_client(s->url, &opts);
    lock = acquire_ok(client, "job", 600, 0);
    id = stored_hold_id(s, "job");
    EXPECT_RESULT(pawl_inspect(client, "job", &info), 0);
    assert_null(strstr(info->holders[0]->owner, id));
    assert_null(strstr(info->holders[0]->host, id));
    assert_null(strstr(info->holders[0]->boot_id, id));
    pawl_lock_info_free(info);
    assert_null(strstr(pawl_lock_owner(lock), id));
    /* Make sure that the log is not empty. */
    EVENTUALLY(3000, log_buffer_has(&logs, "renewal of \"job\""));
    server_do(s, "DEL job");
    EVENTUALLY(3000, pawl_lock_check(lock) == PAWL_ELOST_TAKEN);
    EXPECT_RESULT(release_and_free(lock), PAWL_ELOST_TAKEN);
    server_kill(s);
    (void)acquire_fails(client, "job", 1000, 300);
    expect_hidden(&logs, id);
    pawl_client_close(client);
    expect_hidden(&logs, id);
    free(id);
}

/* A log line stays one line, whatever the name. */
static void names_are_escaped_in_logs(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_lock_options lock_opts = lock_options(300, 0);
    struct pawl_client *client;
    struct pawl_lock *lock = NULL;

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    opts.log_level = PAWL_LOG_DEBUG;
    client = open_client(s->url, &opts);
    EXPECT_RESULT(pawl_lock_acquire(client, "job\nE forged\x1b[2J", &lock_opts, &lock), 0);
    EVENTUALLY(3000, log_buffer_has(&logs, "renewal of"));
    pawl_lock_free(lock);
    pawl_client_close(client);
    assert_false(log_buffer_has(&logs, "\nE forged"));
    assert_false(log_buffer_has(&logs, "\x1b"));
}

static void repeated_failures_of_a_renewal_are_one_line(void **state)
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
    lock = acquire_ok(client, "job", 4500, 0);
    /* Only a renewal names the lease. */
    relay_inject_reply(relay, " 4500 ", "-LOADING Redis is loading the dataset in memory\r\n", 3);
    EVENTUALLY(5000, stats_of(client).renewals > 0);
    assert_int_equal(stats_of(client).failed_renewals, 3);
    assert_true(log_buffer_has(&logs, "ms left"));
    assert_int_equal(log_buffer_count(&logs, "renewal of \"job\" failed"), 1);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    relay_free(relay);
}

/* Repeated connection failures give one warning per outage. */
static void outage_is_logged_once(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    opts.log_level = PAWL_LOG_DEBUG;
    client = open_client(s->url, &opts);
    server_kill(s);
    EVENTUALLY(5000, log_buffer_count(&logs, "cannot connect") >= 4);
    assert_int_equal(log_buffer_count(&logs, "W redis: cannot connect"), 1);
    server_restart(s);
    EVENTUALLY(5000, pawl_client_ready(client, 0) == 0);
    server_kill(s);
    EVENTUALLY(5000, log_buffer_count(&logs, "W redis: cannot connect") == 2);
    pawl_client_close(client);
}

static void slow_log_hides_no_loss(void **state)
{
    static struct log_buffer logs;
    static struct pawl_lock *locks[1100]; /* more than the log queue holds */
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_stats stats = { .size = sizeof stats };
    struct pawl_client *client;
    char key[16];

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    client = open_client(s->unprotected_url, &opts);
    for (size_t i = 0; i < N_OF(locks); i++) {
        snprintf(key, sizeof key, "job-%zu", i);
        locks[i] = acquire_ok(client, key, 3000, 0);
    }
    pthread_mutex_lock(&logs.mu); /* blocks the log callback */
    server_do(s, "FLUSHALL");
    EVENTUALLY(10000, pawl_client_stats(client, &stats) == 0 && stats.held == 0);
    pthread_mutex_unlock(&logs.mu);
    for (size_t i = 0; i < N_OF(locks); i++)
        pawl_lock_free(locks[i]);
    pawl_client_close(client);
    assert_true(log_buffer_has(&logs, "E lock \"job-"));
    assert_false(log_buffer_has(&logs, "were dropped"));
}

static void idle_disconnect_logs_no_warning(void **state)
{
    static struct log_buffer logs;
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;

    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    opts.log_level = PAWL_LOG_INFO;
    server_do(s, "CONFIG SET timeout 1");
    server_do(s, "CONFIG SET maxmemory-policy volatile-lru");
    client = open_client(s->url, &opts);
    /* The test's own connection is never idle. */
    EVENTUALLY(10000,
               server_int(s, "DBSIZE") == 0 && log_buffer_count(&logs, "connection lost") >= 2);
    assert_int_equal(log_buffer_count(&logs, "W redis"), 1); /* the eviction policy warning */
    server_do(s, "CONFIG SET timeout 0");
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 5000, 5000)), 0);
    pawl_client_close(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(passwords_are_never_exposed),
        cmocka_unit_test(url_errors_omit_password),
        SERVED(hold_ids_are_never_exposed),
        SERVED(names_are_escaped_in_logs),
        SERVED(repeated_failures_of_a_renewal_are_one_line),
        SERVED(outage_is_logged_once),
        SERVED(slow_log_hides_no_loss),
        SERVED(idle_disconnect_logs_no_warning),
    };

    return RUN_SERVED(tests);
}
