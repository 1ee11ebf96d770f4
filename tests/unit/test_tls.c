/* Tests that pawl coexists with an application that also uses OpenSSL. They share the per-thread
 * error queue and the global state. */
#include "unit.h"

#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <openssl/err.h>

#include "net/guard.h"
#include "net/tls.h"
#include "pawl.h"

static void a_missing_file_leaves_no_error_behind(void **state)
{
    static struct pawli_tls_cache cache;
    const struct pawli_tls_config config = { .cache = &cache,
                                             .server_name = "localhost",
                                             .ca_file = "/none" };
    struct pawli_stream stream;

    (void)state;
    pawli_stream_init(&stream);
    assert_int_equal(pawli_tls_start(&stream, &config), PAWL_EADDRESS);
    assert_non_null(strstr(stream.reason, "/none: No such file"));
    assert_int_equal(ERR_peek_error(), 0);
    pawli_stream_close(&stream, false);
}

static void a_failed_handshake_leaves_no_error_behind(void **state)
{
    static struct pawli_tls_cache cache;
    const struct pawli_tls_config config = { .cache = &cache,
                                             .server_name = "localhost",
                                             .insecure = true };
    const char plain[] = "-ERR unknown command\r\n";
    struct pawli_stream stream;
    int pair[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    pawli_stream_init(&stream);
    stream.fd = pair[0];
    assert_int_equal(pawli_tls_start(&stream, &config), 0);
    assert_int_equal(write(pair[1], plain, sizeof plain), sizeof plain);
    assert_int_equal(pawli_stream_step(&stream), PAWL_EADDRESS);
    assert_int_equal(ERR_peek_error(), 0);
    pawli_stream_close(&stream, false);
    close(pair[1]);
}

static atomic_bool entered, inside;

static void *use_openssl(void *arg)
{
    assert_true(pawli_openssl_enter());
    atomic_store(&inside, true);
    atomic_store(&entered, true);
    (void)poll(NULL, 0, 10);
    atomic_store(&inside, false);
    pawli_openssl_leave();
    return arg;
}

/* Otherwise the child would inherit OpenSSL's internal locks and deadlock. */
static void fork_waits_for_threads_inside_openssl(void **state)
{
    pthread_t thread;
    int status = 0;
    pid_t pid;

    (void)state;
    assert_int_equal(pthread_create(&thread, NULL, use_openssl, NULL), 0);
    while (!atomic_load(&entered))
        ;
    pid = fork();
    if (pid == 0)
        _exit(atomic_load(&inside) ? 1 : 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    pthread_join(thread, NULL);
}

static void *use_openssl_and_report(void *pipe_end)
{
    if (!pawli_openssl_enter())
        _exit(1);
    atomic_store(&entered, true);
    (void)poll(NULL, 0, 100);
    if (write(*(int *)pipe_end, "x", 1) != 1)
        _exit(1);
    pawli_openssl_leave();
    /* Keep running, as the engine thread does. A thread that ends calls OpenSSL's destructor of
     * thread-local state, which would race with the cleanup. */
    pause();
    return NULL;
}

/* OpenSSL 3 frees its state in OPENSSL_cleanup(), and OpenSSL 4 during the following exit(). */
static void cleanup_and_exit_wait_for_threads_inside_openssl(void **state)
{
    int ends[2], status;
    pthread_t thread;
    char byte;
    pid_t pid;

    (void)state;
    assert_int_equal(pipe(ends), 0);
    assert_int_equal(fflush(NULL), 0);
    pid = fork();
    if (pid == 0) {
        atomic_store(&entered, false);
        if (pthread_create(&thread, NULL, use_openssl_and_report, &ends[1]) != 0)
            _exit(1);
        pthread_detach(thread);
        while (!atomic_load(&entered))
            ;
        OPENSSL_cleanup();
        exit(0);
    }
    close(ends[1]);
    assert_int_equal(read(ends[0], &byte, 1), 1);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    close(ends[0]);
}

/* In OpenSSL 4, OPENSSL_cleanup() takes effect only at exit. */
#if OPENSSL_VERSION_MAJOR < 4
/* Cleanup proceeds after a timeout if a thread never leaves OpenSSL. */
static void enter_fails_after_cleanup_timed_out(void **state)
{
    pid_t pid = fork();
    int status;

    (void)state;
    if (pid == 0) {
        if (!pawli_openssl_enter())
            _exit(1);
        OPENSSL_cleanup();
        _exit(pawli_openssl_enter() ? 2 : 0);
    }
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
}

/* Simulates exit(). The stream stays open because it cannot be freed after cleanup. */
static void tls_calls_fail_after_openssl_cleanup(void **state)
{
    static struct pawli_tls_cache cache;
    const struct pawli_tls_config config = { .cache = &cache,
                                             .server_name = "localhost",
                                             .insecure = true };
    static struct pawli_stream open;
    struct pawli_stream late;
    char byte;
    int pair[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    pawli_stream_init(&open);
    open.fd = pair[0];
    assert_int_equal(pawli_tls_start(&open, &config), 0);
    assert_int_equal(pawli_stream_step(&open), 0);
    OPENSSL_cleanup();
    assert_int_equal(pawli_stream_step(&open), PAWL_ETLS);
    assert_int_equal(pawli_stream_read(&open, &byte, 1), PAWL_ETLS);
    assert_int_equal(pawli_stream_write(&open, "x", 1), PAWL_ETLS);
    pawli_stream_init(&late);
    assert_int_equal(pawli_tls_start(&late, &config), PAWL_ETLS);
    assert_non_null(strstr(late.reason, "OpenSSL has been shut down"));
    close(pair[1]);
}
#endif

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_missing_file_leaves_no_error_behind),
        cmocka_unit_test(a_failed_handshake_leaves_no_error_behind),
        cmocka_unit_test(fork_waits_for_threads_inside_openssl),
        cmocka_unit_test(cleanup_and_exit_wait_for_threads_inside_openssl),
#if OPENSSL_VERSION_MAJOR < 4
        cmocka_unit_test(enter_fails_after_cleanup_timed_out),
        cmocka_unit_test(tls_calls_fail_after_openssl_cleanup),
#endif
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
