/*
 * Error codes and classes. The relay injects the errors that a real server cannot produce on
 * demand.
 */
#include "lib/fixture.h"

#include <errno.h>
#include <sys/resource.h>

/* ---- server errors ---- */

static void server_errors_map_to_result_codes(void **state)
{
    static const struct {
        const char *text;
        int result;
        enum pawl_class class;
    } rows[] = {
        { "-BUSY Redis is busy running a script.\r\n", PAWL_ENOTREADY, PAWL_CLASS_RETRYABLE },
        { "-LOADING Redis is loading the dataset in memory\r\n", PAWL_ENOTREADY,
          PAWL_CLASS_RETRYABLE },
        { "-OOM command not allowed when used memory > 'maxmemory'.\r\n", PAWL_ENOSPACE,
          PAWL_CLASS_RETRYABLE },
        { "-MISCONF Redis is configured to save RDB snapshots\r\n", PAWL_EREADONLY,
          PAWL_CLASS_RETRYABLE },
        { "-READONLY You can't write against a read only replica.\r\n", PAWL_EREADONLY,
          PAWL_CLASS_RETRYABLE },
        { "-NOREPLICAS Not enough good replicas to write.\r\n", PAWL_EREADONLY,
          PAWL_CLASS_RETRYABLE },
        { "-MOVED 3999 127.0.0.1:6381\r\n", PAWL_ENOTREADY, PAWL_CLASS_RETRYABLE },
        { "-ASK 3999 127.0.0.1:6381\r\n", PAWL_ENOTREADY, PAWL_CLASS_RETRYABLE },
        { "-TRYAGAIN Multiple keys request during rehashing of slot\r\n", PAWL_ENOTREADY,
          PAWL_CLASS_RETRYABLE },
        { "-CLUSTERDOWN The cluster is down\r\n", PAWL_ENOTREADY, PAWL_CLASS_RETRYABLE },
        { "-MASTERDOWN Link with MASTER is down\r\n", PAWL_ENOTREADY, PAWL_CLASS_RETRYABLE },
        { "-ERR something new\r\n", PAWL_ESERVER, PAWL_CLASS_RETRYABLE },
        { "-NOAUTH Authentication required.\r\n", PAWL_EAUTH, PAWL_CLASS_DENIED },
        { "-NOPERM this user has no permissions to run the 'evalsha' command\r\n", PAWL_ENOPERM,
          PAWL_CLASS_DENIED },
    };
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);

    for (size_t i = 0; i < N_OF(rows); i++) {
        struct pawl_client *client = open_client(relay_url(relay), NULL);
        struct pawl_lock_options try_once = lock_options(30000, 0);
        struct pawl_lock_info *info = NULL;
        struct pawl_lock *lock = NULL;
        int rc;

        relay_inject_reply(relay, "EVAL", rows[i].text, 1);
        rc = pawl_lock_acquire(client, "job", &try_once, &lock);
        relay_inject_reply(relay, "EVAL", "", 0);
        /* A try-lock outlasts a server that serves no lock for the moment. */
        if (rows[i].result == PAWL_ENOTREADY || strstr(rows[i].text, "READONLY") != NULL) {
            EXPECT_RESULT(rc, 0);
            EXPECT_RESULT(release_and_free(lock), 0);
            relay_inject_reply(relay, "EVAL", rows[i].text, 1);
            rc = pawl_inspect(client, "job", &info);
        }
        EXPECT_RESULT(rc, rows[i].result);
        assert_int_equal(pawl_result_class(rc), rows[i].class);
        assert_int_equal(server_int(s, "EXISTS job"), 0);
        pawl_client_close(client);
    }
    relay_free(relay);
}

static void each_failure_has_its_own_detail(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);

    server_do(s, "RPUSH list x");
    EXPECT_RESULT(acquire_fails(client, "list", 1000, 300), PAWL_EWRONGTYPE);
    assert_non_null(strstr(pawl_error_detail(), "\"list\""));
    server_pause(s);
    EXPECT_RESULT(pawl_inspect(client, "list", &(struct pawl_lock_info *){ NULL }), PAWL_ECONNECT);
    assert_non_null(strstr(pawl_error_detail(), "slow or unreachable (see command_timeout)"));
    EXPECT_RESULT(acquire_fails(client, "job", 1000, 300), PAWL_ECONNECT);
    assert_non_null(strstr(pawl_error_detail(), "connected, but no reply"));
    server_resume(s);
    pawl_client_close(client);
}

static void key_type_change_ends_wait(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(10000, PAWL_FOREVER);
    struct pawl_lock *lock = acquire_ok(client, "job", 30000, 0);
    struct done done = { 0 };

    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, NULL), 0);
    EVENTUALLY(5000, n_queued(s, "job") == 1);
    server_do(s, "DEL job");
    server_do(s, "RPUSH job x");
    await_done(client, &done, 5000);
    EXPECT_RESULT(done.result, PAWL_EWRONGTYPE);
    server_do(s, "DEL job");
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void transient_errors_are_retried(void **state)
{
    static const char *const texts[] = {
        "-LOADING Redis is loading the dataset in memory\r\n",
        "-BUSY Redis is busy running a script.\r\n",
        "-TRYAGAIN Multiple keys request during rehashing of slot\r\n",
        "-MASTERDOWN Link with MASTER is down\r\n",
        "-READONLY You can't write against a read only replica.\r\n",
    };
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);

    for (size_t i = 0; i < N_OF(texts); i++) {
        struct pawl_client *client = open_client(relay_url(relay), NULL);

        relay_inject_reply(relay, "EVAL", texts[i], 2);
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(5000))), 0);
        relay_inject_reply(relay, "EVAL", "", 0);
        pawl_client_close(client);
    }
    relay_free(relay);
}

static void script_error_is_indeterminate(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(relay_url(relay), NULL);
    int rc;

    relay_inject_reply(relay, "EVAL",
                       "-OOM command not allowed when used memory > 'maxmemory'. script: "
                       "0123456789abcdef0123456789abcdef01234567, on @user_script:31.\r\n",
                       100);
    rc = pawl_force_release(client, "job", 0, 0);
    EXPECT_RESULT(rc, PAWL_EPARTIAL);
    assert_int_equal(pawl_result_class(rc), PAWL_CLASS_INDETERMINATE);
    rc = acquire_fails(client, "job", 1000, 300); /* retried until the timeout */
    relay_inject_reply(relay, "EVAL", "", 0);
    EXPECT_RESULT(rc, PAWL_EPARTIAL);
    pawl_client_close(client);
    relay_free(relay);
}

/* Fills the queue with fake waiters. Their heartbeat is recent, so they are not pruned. */
static void full_queue_is_reported(void **state)
{
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_client *b = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(a, "job", 30000, 0);
    struct pawl_lock_options opts = lock_options(1000, 20000);
    struct done done = { 0 };
    uint64_t id;

    EXPECT_RESULT(pawl_lock_acquire_async(a, "job", &opts, on_acquired, &done, &id), 0);
    EVENTUALLY(2000, n_queued(s, "job") == 1);
    add_waiters(s, "job", 10000);
    EXPECT_RESULT(acquire_fails(b, "job", 1000, 0), PAWL_EBUSY); /* a single try does not queue */
    EXPECT_RESULT(acquire_fails(b, "job", 1000, 20000), PAWL_EQUEUEFULL);
    EXPECT_RESULT(pawl_cancel(a, id), 0);
    await_done(a, &done, 2000);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(a);
    pawl_client_close(b);
}

/* Verifies the injected error texts against a real server. */
static void replication_errors_from_real_server(void **state)
{
    struct server_options opts = { .config = "min-replicas-to-write 1" };
    struct server *s = server_start(&opts);
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock;

    (void)state;
    EXPECT_RESULT(acquire_fails(client, "job", 1000, 0), PAWL_EREADONLY);
    server_do(s, "CONFIG SET min-replicas-to-write 0");
    lock = acquire_ok(client, "job", 1500, slack_ms(5000));
    server_do(s, "REPLICAOF 127.0.0.1 1");
    EVENTUALLY(5000, pawl_is_lost(pawl_lock_check(lock)));
    server_do(s, "REPLICAOF NO ONE");
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(10000))), 0);
    pawl_lock_free(lock);
    pawl_client_close(client);
    server_free(s);
}

static void cluster_without_slots_is_down(void **state)
{
    struct server_options opts = { .tcp = true, .config = "cluster-enabled yes" };
    struct server *s = server_start(&opts);
    struct pawl_client *client = open_only(s->url, NULL);

    (void)state;
    EXPECT_RESULT(acquire_fails(client, "job", 1000, 0), PAWL_ENOTREADY);
    pawl_client_close(client);
    server_free(s);
}

static void loading_server_is_waited_for(void **state)
{
    struct server_options opts = { .appendonly = true,
                                   .loading = true,
                                   .config = "key-load-delay 1000\n"
                                             "loading-process-events-interval-bytes 1024" };
    struct server *s = server_start(&opts);
    struct pawl_client *client;
    int64_t start_ms;

    (void)state;
    EVENTUALLY(5000, server_int(s, "DBSIZE") == 0);
    server_do(s, "DEBUG POPULATE 5000");
    server_do(s, "BGREWRITEAOF");
    EVENTUALLY(20000, server_int(s, "EVAL %s 0",
                                 "return string.find(redis.call('INFO','persistence'), "
                                 "'aof_rewrite_in_progress:0') and 1 or 0") == 1);
    server_restart(s);
    client = open_only(s->url, NULL);
    start_ms = now_ms();
    EXPECT_RESULT(acquire_fails(client, "job", 1000, 0), PAWL_ENOTREADY);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, 60000)), 0);
    assert_true(now_ms() - start_ms > 200);
    pawl_client_close(client);
    server_free(s);
}

/* ---- client errors ---- */

static void invalid_url_is_rejected(void **state)
{
    static const char *const urls[] = {
        "",
        "host/0",
        "http://localhost",
        "redis://host:0",
        "redis://host:65536",
        "redis://host:x",
        "redis://host/-1",
        "redis://host/a",
        "redis+unix://",
        "redis://[::1",
        "redis://user@%zz",
        "redis://host/1?what=2",
        "redlock://",
    };
    struct pawl_client *client = NULL;

    (void)state;
    for (size_t i = 0; i < N_OF(urls); i++) {
        int rc = pawl_client_open(urls[i], NULL, &client);

        if (rc != PAWL_EURL)
            print_error("%s:\n", urls[i]);
        EXPECT_RESULT(rc, PAWL_EURL);
        assert_true(strlen(pawl_error_detail()) > 0);
    }
    EXPECT_RESULT(pawl_client_open(NULL, NULL, &client), PAWL_EINVAL);
    EXPECT_RESULT(pawl_client_open("redis://localhost", NULL, NULL), PAWL_EINVAL);
    assert_null(client);
}

static void invalid_client_options_are_rejected(void **state)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client = NULL;

    (void)state;
    opts.command_timeout_ms = 49;
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_ERANGE);
    assert_non_null(strstr(pawl_error_detail(), "command_timeout of 49 ms"));
    opts = (struct pawl_client_options){ PAWL_SIZE };
    opts.size.client_options = 1;
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_EINVAL);
    opts = (struct pawl_client_options){ PAWL_SIZE };
    opts.flags = 1u << 30;
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_EINVAL);
    opts = (struct pawl_client_options){ PAWL_SIZE };
    opts.prefix = "a{b";
    EXPECT_RESULT(pawl_client_open("redis://localhost", &opts, &client), PAWL_EINVAL);
    assert_null(client);
}

/* Forbids new mappings and exhausts the heap. */
static void out_of_memory_is_reported(void **state)
{
    struct pawl_owner *owner = NULL;
    struct rlimit before;
    struct rlimit none;
    void **taken = NULL; /* linked list of allocations */
    void **more;
    int rc;

    (void)state;
    if (getenv("PAWL_SANITIZE") != NULL) /* sanitizers need address space */
        skip();
    getrlimit(RLIMIT_AS, &before);
    none = before;
    none.rlim_cur = 0;
    setrlimit(RLIMIT_AS, &none);
    for (size_t size = 1024; size >= sizeof *more; size -= sizeof *more) {
        while ((more = malloc(size)) != NULL) {
            *more = taken;
            taken = more;
        }
    }
    rc = pawl_owner_new(NULL, &owner);
    setrlimit(RLIMIT_AS, &before);
    while (taken != NULL) {
        more = *taken;
        free(taken);
        taken = more;
    }
    EXPECT_RESULT(rc, PAWL_ENOMEM);
}

static void descriptor_exhaustion_is_reported(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 5000, 0);
    struct pawl_client *none = NULL;
    struct rlimit before;
    struct rlimit few;
    int fd;
    int rc;

    getrlimit(RLIMIT_NOFILE, &before);
    few = before;
    few.rlim_cur = 3;
    setrlimit(RLIMIT_NOFILE, &few);
    fd = pawl_lock_fd(lock);
    assert_non_null(strstr(pawl_error_detail(), strerror(EMFILE)));
    rc = pawl_client_open(s->url, NULL, &none);
    setrlimit(RLIMIT_NOFILE, &before);
    EXPECT_RESULT(fd, PAWL_ESYSTEM);
    EXPECT_RESULT(rc, PAWL_ESYSTEM);
    assert_non_null(strstr(pawl_error_detail(), strerror(EMFILE)));
    assert_null(none);
    assert_true(pawl_lock_fd(lock) >= 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(server_errors_map_to_result_codes),
        SERVED(each_failure_has_its_own_detail),
        SERVED(key_type_change_ends_wait),
        SERVED(transient_errors_are_retried),
        SERVED(script_error_is_indeterminate),
        SERVED(full_queue_is_reported),
        cmocka_unit_test(replication_errors_from_real_server),
        cmocka_unit_test(cluster_without_slots_is_down),
        cmocka_unit_test(loading_server_is_waited_for),
        cmocka_unit_test(invalid_url_is_rejected),
        cmocka_unit_test(invalid_client_options_are_rejected),
        cmocka_unit_test(out_of_memory_is_reported),
        SERVED(descriptor_exhaustion_is_reported),
    };

    return RUN_SERVED(tests);
}
