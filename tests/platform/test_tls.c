/* TLS: certificate verification, rotation and protocol mismatches. */
#include "lib/fixture.h"

#include <dlfcn.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/opensslv.h>

#include "lib/certs.h"

#define TEXT_(x) #x
#define TEXT(x) TEXT_(x)

struct fixture {
    char folder[64];
    struct server *server;
    char crt[128];
    char key[128];
    char ca[128];
};

static void fixture_start(struct fixture *p, const char *cert, const char *config)
{
    struct server_options opts = { .config = config };
    char name[32];

    make_folder(p->folder, sizeof p->folder);
    certs_make(p->folder);
    snprintf(name, sizeof name, "%s.crt", cert);
    snprintf(p->crt, sizeof p->crt, "%s", certs_path(p->folder, name));
    snprintf(name, sizeof name, "%s.key", cert);
    snprintf(p->key, sizeof p->key, "%s", certs_path(p->folder, name));
    snprintf(p->ca, sizeof p->ca, "%s", certs_path(p->folder, "ca.crt"));
    opts.cert_file = p->crt;
    opts.key_file = p->key;
    opts.ca_file = p->ca;
    p->server = server_start(&opts);
}

static void fixture_stop(struct fixture *p)
{
    server_free(p->server);
    remove_folder(p->folder);
}

static struct pawl_client_options trusting(const struct fixture *p)
{
    struct pawl_client_options opts = { PAWL_SIZE };

    opts.ca_file = p->ca;
    opts.connect_timeout_ms = 10000; /* handshakes are slow on a busy machine */
    return opts;
}

/* Returns the result of the first connection attempt. */
static int outcome(struct pawl_client *client)
{
    int rc;

    EVENTUALLY(10000, (rc = pawl_client_ready(client, 0)) != PAWL_ECONNECT);
    return rc;
}

static int try_url(const char *url, const struct pawl_client_options *opts)
{
    struct pawl_client *client = open_only(url, opts);
    int rc = outcome(client);

    if (rc == 0)
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(2000))), 0);
    else
        print_message("%s: %s\n", pawl_result_name(rc), pawl_error_detail());
    pawl_client_close(client);
    return rc;
}

static void lock_works_over_tls(void **state)
{
    struct fixture p;
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct pawl_lock *lock;

    (void)state;
    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    client = open_client(p.server->tcp_url, &opts);
    lock = acquire_ok(client, "job", 900, 0);
    pause_ms(1200);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(acquire_times_out(client, "job", 30000, FIRST_WAIT_MS), PAWL_EBUSY);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    fixture_stop(&p);
}

static void invalid_certificates_are_rejected(void **state)
{
    static const char *const certs[] = { "wrong", "expired", "early", "stranger" };

    (void)state;
    for (size_t i = 0; i < N_OF(certs); i++) {
        struct pawl_client_options opts;
        struct fixture p;

        fixture_start(&p, certs[i], NULL);
        opts = trusting(&p);
        EXPECT_RESULT(try_url(p.server->tcp_url, &opts), PAWL_EADDRESS);
        opts.ca_file = NULL;                 /* the system does not trust the test CA */
        if (getenv("PAWL_SANITIZE") == NULL) /* loading system CAs is too slow there */
            EXPECT_RESULT(try_url(p.server->tcp_url, &opts), PAWL_EADDRESS);
        opts.flags = PAWL_TLS_INSECURE;
        EXPECT_RESULT(try_url(p.server->tcp_url, &opts), 0);
        fixture_stop(&p);
    }
}

static void relative_paths_survive_chdir(void **state)
{
    char *before = getcwd(NULL, 0);
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct fixture p;

    (void)state;
    assert_non_null(before);
    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    opts.ca_file = "ca.crt";
    opts.name = "mover";
    assert_int_equal(chdir(p.folder), 0);
    client = open_client(p.server->tcp_url, &opts);
    assert_int_equal(chdir("/"), 0);
    assert_int_equal(server_drop_clients(p.server, "mover"), 1);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(5000))), 0);
    assert_int_equal(chdir(before), 0);
    free(before);
    pawl_client_close(client);
    fixture_stop(&p);
}

static void missing_file_is_named(void **state)
{
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct fixture p;

    (void)state;
    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    opts.ca_file = "/nonexistent/ca.pem";
    client = open_only(p.server->tcp_url, &opts);
    EXPECT_RESULT(outcome(client), PAWL_EADDRESS);
    assert_non_null(
        strstr(pawl_error_detail(), "ca_file=/nonexistent/ca.pem: No such file or directory"));
    pawl_client_close(client);
    fixture_stop(&p);
}

static void reason_is_in_the_detail(void **state)
{
    static const struct {
        const char *cert;
        const char *word;
    } rows[] = { { "wrong", "mismatch" }, { "expired", "expired" }, { "early", "not yet valid" } };

    (void)state;
    for (size_t i = 0; i < N_OF(rows); i++) {
        struct pawl_client_options opts;
        struct pawl_client *client;
        struct fixture p;

        fixture_start(&p, rows[i].cert, NULL);
        opts = trusting(&p);
        client = open_only(p.server->tcp_url, &opts);
        EXPECT_RESULT(outcome(client), PAWL_EADDRESS);
        if (strstr(pawl_error_detail(), rows[i].word) == NULL)
            fail_msg("'%s' does not say '%s'", pawl_error_detail(), rows[i].word);
        pawl_client_close(client);
        fixture_stop(&p);
    }
}

static void address_must_be_in_the_certificate(void **state)
{
    struct pawl_client_options opts;
    char url[64];
    struct fixture p;

    (void)state;
    fixture_start(&p, "noip", NULL);
    opts = trusting(&p);
    snprintf(url, sizeof url, "rediss://127.0.0.1:%d", p.server->port);
    EXPECT_RESULT(try_url(p.server->tcp_url, &opts), 0);
    EXPECT_RESULT(try_url(url, &opts), PAWL_EADDRESS);
    opts.server_name = "localhost";
    EXPECT_RESULT(try_url(url, &opts), 0);
    opts.server_name = "localhost."; /* absolute DNS name */
    EXPECT_RESULT(try_url(url, &opts), 0);
    opts.server_name = "elsewhere.example";
    EXPECT_RESULT(try_url(url, &opts), PAWL_EADDRESS);
    fixture_stop(&p);
}

static void client_certificate_is_sent(void **state)
{
    struct pawl_client_options opts;
    struct pawl_client *client;
    char cert[128];
    char key[128];
    struct fixture p;

    (void)state;
    fixture_start(&p, "good", "tls-auth-clients yes");
    opts = trusting(&p);
    assert_int_not_equal(try_url(p.server->tcp_url, &opts), 0);
    snprintf(cert, sizeof cert, "%s", certs_path(p.folder, "client.crt"));
    snprintf(key, sizeof key, "%s", certs_path(p.folder, "client.key"));
    opts.cert_file = cert;
    opts.key_file = key;
    EXPECT_RESULT(try_url(p.server->tcp_url, &opts), 0);
    snprintf(key, sizeof key, "%s", certs_path(p.folder, "locked.key"));
    client = open_only(p.server->tcp_url, &opts);
    EXPECT_RESULT(outcome(client), PAWL_EADDRESS); /* without prompting */
    assert_non_null(strstr(pawl_error_detail(), "keys with a passphrase"));
    pawl_client_close(client);
    fixture_stop(&p);
}

/* The server sends an alert and closes the connection. If the client sees only the reset, it tries
 * again, so a wait ends with the alert of a later attempt. */
static void expect_refused_client(const struct fixture *p, const struct pawl_client_options *opts)
{
    struct pawl_client *client = open_only(p->server->tcp_url, opts);

    EXPECT_RESULT(pawl_client_ready(client, slack_ms(20000)), PAWL_EADDRESS);
    assert_non_null(strstr(pawl_error_detail(), "alert"));
    pawl_client_close(client);
}

static void refused_client_certificate_is_a_configuration_error(void **state)
{
    struct pawl_client_options opts;
    char cert[128];
    char key[128];
    struct fixture p;

    (void)state;
    fixture_start(&p, "good", "tls-auth-clients yes");
    opts = trusting(&p);
    expect_refused_client(&p, &opts); /* without a certificate */
    snprintf(cert, sizeof cert, "%s", certs_path(p.folder, "stranger.crt"));
    snprintf(key, sizeof key, "%s", certs_path(p.folder, "stranger.key"));
    opts.cert_file = cert;
    opts.key_file = key;
    expect_refused_client(&p, &opts);
    fixture_stop(&p);
}

static void insecure_is_logged(void **state)
{
    static struct log_buffer logs;
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct fixture p;

    (void)state;
    fixture_start(&p, "wrong", NULL);
    log_buffer_init(&logs);
    opts = trusting(&p);
    opts.flags = PAWL_TLS_INSECURE;
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    client = open_client(p.server->tcp_url, &opts);
    EVENTUALLY(2000, log_buffer_has(&logs, "W "));
    assert_true(log_buffer_has(&logs, "certificate"));
    pawl_client_close(client);
    fixture_stop(&p);
}

/* A held lock survives rotation of the CA file. */
static void rotate_authority(bool system)
{
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct fixture p;
    char *other;

    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    opts.name = "rotated-tls";
    if (system) {
        setenv("SSL_CERT_FILE", p.ca, 1);
        opts.ca_file = NULL;
    }
    client = open_client(p.server->tcp_url, &opts);
    lock = acquire_ok(client, "job", 6000, 0);
    server_do(p.server, "CONFIG SET tls-cert-file %s tls-key-file %s",
              certs_path(p.folder, "stranger.crt"), certs_path(p.folder, "stranger.key"));
    other = read_file(certs_path(p.folder, "other-ca.crt"), NULL);
    write_file(p.ca, other);
    free(other);
    assert_true(server_drop_clients(p.server, "rotated-tls") > 0);
    EVENTUALLY(5000, pawl_client_ready(client, 0) == 0);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(p.server, "job"));
    pawl_client_close(client);
    fixture_stop(&p);
}

static void ca_file_is_reloaded_on_reconnect(void **state)
{
    (void)state;
    rotate_authority(false);
}

static void system_cas_are_reloaded_on_reconnect(void **state)
{
    (void)state;
    if (getenv("PAWL_SANITIZE") != NULL)
        skip(); /* loading system CAs is too slow under sanitizers */
    rotate_authority(true);
    unsetenv("SSL_CERT_FILE");
}

/* As after a chroot(). */
static void system_cas_are_kept_if_files_disappear(void **state)
{
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct fixture p;

    (void)state;
    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    opts.name = "jailed-tls";
    opts.ca_file = NULL;
    setenv("SSL_CERT_FILE", p.ca, 1);
    setenv("SSL_CERT_DIR", "/nonexistent", 1);
    client = open_client(p.server->tcp_url, &opts);
    assert_int_equal(unlink(p.ca), 0);
    assert_int_equal(server_drop_clients(p.server, "jailed-tls"), 1);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, slack_ms(5000))), 0);
    unsetenv("SSL_CERT_FILE");
    unsetenv("SSL_CERT_DIR");
    pawl_client_close(client);
    fixture_stop(&p);
}

/* ---- protocol mismatches ---- */

/* Redis normally waits for the end of the "command", and the handshake times out. But the header of
 * the ClientHello can contain a line feed, as with OpenSSL 3.5. Redis then replies with an error,
 * which proves that the port does not use TLS. */
static void tls_to_a_plain_port_is_reported(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    char url[64];
    bool has_reply;
    int rc;

    opts.connect_timeout_ms = slack_ms(600);
    snprintf(url, sizeof url, "rediss://localhost:%d", s->port);
    client = open_only(url, &opts);
    rc = outcome(client);
    has_reply = strstr(pawl_error_detail(), "wrong version number") != NULL;
    EXPECT_RESULT(rc, has_reply ? PAWL_EADDRESS : PAWL_ETLS);
    assert_non_null(strstr(pawl_error_detail(), "TLS handshake"));
    pawl_client_close(client);
}

static void plain_to_a_tls_port_is_reported(void **state)
{
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *client;
    char url[64];
    struct fixture p;
    int rc;

    (void)state;
    fixture_start(&p, "good", NULL);
    snprintf(url, sizeof url, "redis://localhost:%d", p.server->port);
    client = open_only(url, &opts);
    EVENTUALLY(10000, (rc = pawl_client_ready(client, 0)) != 0 &&
                          strstr(pawl_error_detail(), "TLS") != NULL);
    assert_true(rc == PAWL_ECONNECT || rc == PAWL_EADDRESS); /* some servers send an alert */
    print_message("%s: %s\n", pawl_result_name(rc), pawl_error_detail());
    pawl_client_close(client);
    fixture_stop(&p);
}

static void tls_handshake_times_out(void **state)
{
    struct sockaddr_in address = { .sin_family = AF_INET };
    struct pawl_client_options opts = { PAWL_SIZE };
    socklen_t len = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    struct pawl_client *client;
    int64_t start_ms;
    char url[64];

    (void)state;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(fd, 4), 0);
    getsockname(fd, (struct sockaddr *)&address, &len);
    opts.connect_timeout_ms = slack_ms(500); /* includes loading the system CAs */
    opts.command_timeout_ms = opts.connect_timeout_ms;
    snprintf(url, sizeof url, "rediss://localhost:%d", ntohs(address.sin_port));
    client = open_only(url, &opts);
    start_ms = now_ms();
    assert_true(acquire_fails(client, "job", 1000, PAWL_NO_WAIT) < 0);
    /* A try has two connect timeouts to find a server, and then one command timeout. */
    assert_in_range(now_ms() - start_ms, 0, 3 * opts.connect_timeout_ms + slack_ms(1000));
    assert_non_null(strstr(pawl_error_detail(), "TLS"));
    pawl_client_close(client);
    close(fd);
}

/* A program may exit while its client is in the middle of a handshake. */
static void exit_with_an_open_client_is_harmless(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    char url[64];

    relay_ignore(relay, true);
    snprintf(url, sizeof url, "rediss://127.0.0.1:%d", relay_port(relay));
    for (int i = 0; i < 60; i++) {
        const char *argv[] = { build_path("actor"), url, "ready_ms=0", NULL };
        struct child *holder = child_start(argv, NULL);

        child_expect(holder, "ready", 10000);
        pause_ms(i % 30);
        child_send(holder, "exit\n");
        assert_int_equal(child_end(holder, 5000), 0);
        child_free(holder);
    }
    relay_free(relay);
}

/*
 * At exit, a static destructor can close the client after OPENSSL_cleanup(). This test must run
 * last, because it disables TLS for the process.
 */
static void release_works_after_openssl_cleanup(void **state)
{
    void *library = dlopen("libssl.so." TEXT(OPENSSL_SHLIB_VERSION), RTLD_NOW | RTLD_NOLOAD);
    void (*cleanup)(void) = NULL;
    struct pawl_client_options opts;
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct fixture p;

    (void)state;
    if (getenv("PAWL_SANITIZE") != NULL)
        skip(); /* sanitizers would report OpenSSL's objects as leaks */
    assert_non_null(library);
    *(void **)&cleanup = dlsym(library, "OPENSSL_cleanup");
    assert_non_null(cleanup);
    fixture_start(&p, "good", NULL);
    opts = trusting(&p);
    client = open_client(p.server->tcp_url, &opts);
    lock = acquire_ok(client, "job", 5000, 0);
    cleanup();
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    fixture_stop(&p);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(lock_works_over_tls),
        cmocka_unit_test(invalid_certificates_are_rejected),
        cmocka_unit_test(relative_paths_survive_chdir),
        cmocka_unit_test(missing_file_is_named),
        cmocka_unit_test(reason_is_in_the_detail),
        cmocka_unit_test(address_must_be_in_the_certificate),
        cmocka_unit_test(client_certificate_is_sent),
        cmocka_unit_test(refused_client_certificate_is_a_configuration_error),
        cmocka_unit_test(insecure_is_logged),
        cmocka_unit_test(ca_file_is_reloaded_on_reconnect),
        cmocka_unit_test(system_cas_are_reloaded_on_reconnect),
        cmocka_unit_test(system_cas_are_kept_if_files_disappear),
        SERVED(exit_with_an_open_client_is_harmless),
        SERVED(tls_to_a_plain_port_is_reported),
        cmocka_unit_test(plain_to_a_tls_port_is_reported),
        cmocka_unit_test(tls_handshake_times_out),
        cmocka_unit_test(release_works_after_openssl_cleanup),
    };

    return RUN_SERVED(tests);
}
