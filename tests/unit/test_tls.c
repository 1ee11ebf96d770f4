/* OpenSSL's list of errors belongs to the thread, so to the program's own TLS as well: what pawl
 * leaves there, the program's next connection takes for its own failure. */
#include "unit.h"

#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include <openssl/err.h>

#include "net/openssl_guard.h"
#include "net/tls.h"
#include "pawl.h"

static void a_missing_file_leaves_no_error_behind(void **state)
{
    const struct pawli_tls_config config = { .server_name = "localhost", .ca_file = "/none" };
    struct pawli_stream stream;

    (void)state;
    pawli_stream_init(&stream);
    assert_int_equal(pawli_tls_start(&stream, &config), PAWL_ETLS);
    assert_non_null(strstr(stream.reason, "/none: No such file"));
    assert_int_equal(ERR_peek_error(), 0);
    pawli_stream_close(&stream, false);
}

static void a_failed_handshake_leaves_no_error_behind(void **state)
{
    const struct pawli_tls_config config = { .server_name = "localhost", .insecure = true };
    const char plain[] = "-ERR unknown command\r\n";
    struct pawli_stream stream;
    int pair[2];

    (void)state;
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, pair), 0);
    pawli_stream_init(&stream);
    stream.fd = pair[0];
    assert_int_equal(pawli_tls_start(&stream, &config), 0);
    assert_int_equal(write(pair[1], plain, sizeof plain), sizeof plain);
    assert_int_equal(pawli_stream_step(&stream), PAWL_ETLS);
    assert_int_equal(ERR_peek_error(), 0);
    pawli_stream_close(&stream, false);
    close(pair[1]);
}

static atomic_bool inside;

static void *use_openssl(void *arg)
{
    assert_true(pawli_openssl_enter());
    atomic_store(&inside, true);
    (void)poll(NULL, 0, 10);
    atomic_store(&inside, false);
    pawli_openssl_leave();
    return arg;
}

/* What OpenSSL has locked for it would stay locked in the child, whose own TLS would hang. */
static void no_child_is_made_in_the_middle_of_openssl(void **state)
{
    pthread_t thread;
    int status = 0;
    pid_t pid;

    (void)state;
    assert_int_equal(pthread_create(&thread, NULL, use_openssl, NULL), 0);
    while (!atomic_load(&inside))
        ;
    pid = fork();
    if (pid == 0)
        _exit(atomic_load(&inside) ? 1 : 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    pthread_join(thread, NULL);
}

/* A signal's handler that calls exit() may have interrupted somebody who then never leaves. OpenSSL
 * frees its tables all the same, and other threads go on. */
static void nobody_enters_openssl_after_an_end_that_was_not_waited_for(void **state)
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

/* What exit() does where the program has used OpenSSL itself. The stream stays open: nobody may
 * free it any more. */
static void nothing_calls_openssl_once_it_has_ended(void **state)
{
    const struct pawli_tls_config config = { .server_name = "localhost", .insecure = true };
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_missing_file_leaves_no_error_behind),
        cmocka_unit_test(a_failed_handshake_leaves_no_error_behind),
        cmocka_unit_test(no_child_is_made_in_the_middle_of_openssl),
        cmocka_unit_test(nobody_enters_openssl_after_an_end_that_was_not_waited_for),
        cmocka_unit_test(nothing_calls_openssl_once_it_has_ended),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
