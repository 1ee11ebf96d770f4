/* A node against a real redis-server: Unix socket, TCP, TLS, passwords, ACL users and DNS. */
#include <dlfcn.h>
#include <netdb.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/resource.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include "redis_fixture.h"

#include "lib/certs.h"
#include "lib/files.h"
#include "lib/relay.h"
#include "lib/server.h"

#define PASSWORD "S3cret"

static struct server *server;

static int start_plain(void **state)
{
    (void)state;
    server = server_start(NULL);
    return 0;
}

static int stop(void **state)
{
    (void)state;
    server_free(server);
    return 0;
}

static void kill_connection(void)
{
    server_do(server, "CLIENT KILL TYPE normal SKIPME yes");
}

static void expect_reconnect(void)
{
    expect_state(0, "");
    kill_connection();
    UNTIL(fx.n_states >= 3 && fx.state == 0);
}

/* ---- Requests ---- */

static void lock_lifecycle(void **state)
{
    struct pawli_renew_item renewal = {
        .key = fx.key, .id = ID1, .owner = OWNER, .lease_ms = 30000
    };
    struct pawli_request *req = &fx.call.req;
    const struct pawl_owner_info *holder;
    uint64_t token;

    (void)state;
    open_node("%s", server->url);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);
    token = req->reply.token;
    assert_true(token > UINT64_C(1000000000000000));
    assert_int_equal(req->reply.count, 1);
    assert_int_equal(req->reply.ttl_ms, 30000);
    assert_true(req->server_us > 0 && req->sent_ns > 0);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID2), 0);
    assert_int_equal(req->reply.count, 2);
    assert_int_equal(req->reply.token, token);

    prepare(&fx.call, PAWLI_OP_RENEW, NULL)->renew.items = &renewal;
    req->renew.n = 1;
    renewal.token = token + 1;
    assert_int_equal(run_prepared(), 0);
    assert_int_equal(renewal.code, PAWL_ELOST_TAKEN);
    renewal.token = token;
    assert_int_equal(run_prepared(), 0);
    assert_int_equal(renewal.code, 0);
    assert_int_equal(renewal.ttl_ms, 30000);

    prepare(&fx.call, PAWLI_OP_ACQUIRE, ID3)->hold.owner = "ff112233445566778899aabbccddeeff";
    assert_int_equal(run_prepared(), PAWL_EBUSY);
    assert_in_range(req->reply.ttl_ms, 20000, 30000);

    prepare(&fx.call, PAWLI_OP_EXTEND, NULL)->renew.items = &renewal;
    req->renew.n = 1;
    renewal.lease_ms = 60000;
    assert_int_equal(run_prepared(), 0);
    assert_int_equal(renewal.ttl_ms, 60000);

    assert_int_equal(run(PAWLI_OP_INSPECT, NULL), 0);
    holder = req->reply.info->holders[0];
    assert_string_equal(holder->owner, OWNER);
    assert_int_equal(holder->count, 2);
    assert_string_equal(holder->host, "host");
    assert_int_equal(holder->pid, 12);
    assert_string_equal(holder->boot_id, "abcdef01");
    pawl_lock_info_free(req->reply.info);

    assert_int_equal(run(PAWLI_OP_RELEASE, ID2), PAWL_STILL_HELD);
    assert_int_equal(req->reply.count, 1);
    assert_int_equal(run(PAWLI_OP_RELEASE, ID1), 0);
    assert_int_equal(run(PAWLI_OP_RELEASE, ID1), PAWL_ENOTHELD);
    assert_int_equal(run(PAWLI_OP_INSPECT, NULL), PAWL_ENOTLOCKED);
}

static void force_revokes_or_deletes(void **state)
{
    (void)state;
    open_node("%s", server->url);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);
    assert_int_equal(run(PAWLI_OP_FORCE, NULL), 0);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID2), PAWL_EBUSY);
    prepare(&fx.call, PAWLI_OP_FORCE, NULL)->force.flags = PAWL_FORCE_NOW;
    assert_int_equal(run_prepared(), 0);
    assert_int_equal(run_prepared(), PAWL_ENOTLOCKED);
}

static void a_flushed_script_is_sent_again(void **state)
{
    (void)state;
    open_node("%s", server->url);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);
    server_do(server, "SCRIPT FLUSH");
    assert_int_equal(run(PAWLI_OP_RELEASE, ID1), 0);
}

static void killed_connection_is_restored(void **state)
{
    (void)state;
    open_node("%s", server->url);
    expect_reconnect();
    assert_int_equal(run(PAWLI_OP_INSPECT, NULL), PAWL_ENOTLOCKED);
}

static void list_key_is_wrong_type(void **state)
{
    (void)state;
    open_node("%s", server->url);
    server_do(server, "RPUSH list a");
    use_key(NULL, "list");
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), PAWL_EWRONGTYPE);
    assert_contains(fx.call.detail, "list");
    assert_string_equal(pawli_node_detail(fx.node), ""); /* still connected */
}

static void replica_error_names_the_primary(void **state)
{
    (void)state;
    server_do(server, "REPLICAOF 127.0.0.1 1");
    open_node("%s", server->url);
    expect_state(PAWL_ENOTPRIMARY, "\"127.0.0.1\" port 1");
    server_do(server, "REPLICAOF NO ONE");
}

static void only_crossslot_restricts_batches(void **state)
{
    static const char *const errors[] = { "-ERR overloaded\r\n", "-CROSSSLOT Keys in request\r\n" };
    struct relay *relay = relay_start(server->socket);

    (void)state;
    open_node("%s", relay_url(relay));
    for (size_t i = 0; i < N_OF(errors); i++) {
        relay_inject_reply(relay, ID1, errors[i], 1);
        assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), PAWL_ESERVER);
        assert_int_equal(pawli_node_enforces_slots(fx.node), i == 1);
    }
    relay_free(relay);
}

static void retarget_moves_commands_and_subscriber(void **state)
{
    struct server *other = server_start(NULL);
    struct pawli_endpoint endpoint = { 0 };
    const char *publish[] = { "PUBLISH", NULL, ID1 " 77" };

    (void)state;
    open_node("%s", server->url);
    UNTIL(pawli_node_subscriber(fx.node) != NULL);
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);

    memcpy(endpoint.host, other->socket, strlen(other->socket));
    pawli_conn_retarget(pawli_node_conn(fx.node), &endpoint);
    assert_int_equal(run(PAWLI_OP_INSPECT, NULL), PAWL_ENOTLOCKED);
    UNTIL(fx.subscriber_up);
    publish[1] = pawli_node_subscriber(fx.node);
    prepare_command(N_OF(publish), publish);
    assert_int_equal(run_prepared(), 0);
    UNTIL(fx.granted_token == 77);
    server_free(other);
}

/* ---- Passwords and permissions ---- */

static int start_acl(void **state)
{
    (void)state;
    server = server_start(&(struct server_options){
        .tcp = true,
        .password = PASSWORD,
        .config = "maxmemory-policy allkeys-lru\n"
                  "user locker on >pa@ss ~app:* +@all -client -info -role -config\n"
                  "user weak on >weak ~* +@all -pexpire\n"
                  "user mute on >mute ~* +@all -eval -evalsha\n" });
    return 0;
}

static void open_as(const char *user)
{
    open_node("redis://%s127.0.0.1:%d/0", user, server->port);
    UNTIL(fx.n_states > 0);
    assert_null(strstr(fx.log, PASSWORD));
    assert_null(strstr(fx.log, "pa@ss"));
    assert_null(strstr(pawli_node_detail(fx.node), PASSWORD));
}

static void handshake_checks_the_password_and_permissions(void **state)
{
    static const struct {
        const char *user;
        int state;
        const char *detail;
        const char *log;
    } cases[] = {
        { ":" PASSWORD "@", 0, "", "allkeys-lru" },
        { ":not-" PASSWORD "@", PAWL_EAUTH, "", "" },
        { "", PAWL_EAUTH, "", "" },
        { "weak:weak@", PAWL_ENOPERM, "trying PEXPIRE", "" },
        { "mute:mute@", PAWL_ENOPERM, "", "" },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        fixture_reset();
        open_as(cases[i].user);
        expect_state(cases[i].state, cases[i].detail);
        assert_contains(fx.log, cases[i].log);
    }
}

static void optional_commands_may_be_refused(void **state)
{
    (void)state;
    fx.opts.prefix = "app:";
    open_as("locker:pa%40ss@");
    expect_state(0, "");
    assert_contains(fx.log, "CLIENT is refused");
    assert_contains(fx.log, "INFO is refused");
    use_key("app:", "k");
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);
    use_key(NULL, "foreign");
    assert_int_equal(run(PAWLI_OP_ACQUIRE, ID2), PAWL_ENOPERM);
}

/* The file can be missing because it is being replaced, or because a daemon is no longer root. */
static void password_file_is_read_at_each_connect_if_it_exists(void **state)
{
    static char file[96];

    (void)state;
    (void)snprintf(file, sizeof file, "%s/password", server->dir);
    write_file(file, "not-" PASSWORD "\n");
    fx.opts.password_file = file;
    open_as("");
    expect_state(PAWL_EAUTH, "");
    write_file(file, PASSWORD "\n");
    UNTIL(fx.state == 0);
    assert_int_equal(unlink(file), 0);
    expect_reconnect();
}

static int password_pipe[2];
static atomic_int n_signals;

static void write_password_at_the_fifth(int signal_number)
{
    (void)signal_number;
    if (atomic_fetch_add(&n_signals, 1) == 4)
        (void)!write(password_pipe[1], PASSWORD "\n", strlen(PASSWORD "\n"));
}

/* As "--password-file <(command)" in a shell. Signals must not end the wait for the command. */
static void a_password_from_a_pipe_serves_every_connect(void **state)
{
    const struct itimerval often = { { 0, 50000 }, { 0, 50000 } };
    struct sigaction action = { .sa_handler = write_password_at_the_fifth, .sa_flags = SA_RESTART };
    static char file[32];

    (void)state;
    assert_int_equal(pipe(password_pipe), 0);
    (void)snprintf(file, sizeof file, "/dev/fd/%d", password_pipe[0]);
    fx.opts.password_file = file;
    assert_int_equal(sigaction(SIGALRM, &action, NULL), 0);
    assert_int_equal(setitimer(ITIMER_REAL, &often, NULL), 0);
    open_as("");
    assert_int_equal(setitimer(ITIMER_REAL, &(struct itimerval){ 0 }, NULL), 0);
    (void)close(password_pipe[0]);
    (void)close(password_pipe[1]);
    expect_reconnect();
}

/* Reconnecting must need only the descriptor that the lost connection freed. */
static void a_program_without_descriptors_connects_again(void **state)
{
    struct rlimit before;
    int taken[256];
    int n = 0;

    (void)state;
    open_as(":" PASSWORD "@");
    server_do(server, "PING"); /* connect while descriptors are still available */
    assert_int_equal(getrlimit(RLIMIT_NOFILE, &before), 0);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &(struct rlimit){ 128, before.rlim_max }), 0);
    while (n < 256 && (taken[n] = dup(STDERR_FILENO)) >= 0)
        n++;
    expect_reconnect();
    while (n > 0)
        (void)close(taken[--n]);
    assert_int_equal(setrlimit(RLIMIT_NOFILE, &before), 0);
}

/* ---- DNS ---- */

static atomic_int lookup_error; /* of all lookups; 0: resolve normally */
static atomic_int moved_to;     /* port returned by a slow lookup, or 0 */
static atomic_int also_at;      /* port of an additional first address, or 0 */

/* Overrides the C library's function, also for libpawl. */
int getaddrinfo(const char *host, const char *service, const struct addrinfo *hints,
                struct addrinfo **ret_list)
{
    bool by_name = (hints->ai_flags & AI_NUMERICHOST) == 0;
    __typeof__(getaddrinfo) *real;
    char port[16];

    *(void **)&real = dlsym(RTLD_NEXT, "getaddrinfo");
    if (by_name && moved_to != 0) {
        (void)snprintf(port, sizeof port, "%d", moved_to);
        service = port;
        nanosleep(&(struct timespec){ .tv_nsec = 400 * MS }, NULL);
    } else if (by_name && also_at != 0) {
        (void)snprintf(port, sizeof port, "%d", also_at);
        assert_int_equal(real("127.0.0.1", port, hints, ret_list), 0);
        assert_null((*ret_list)->ai_next);
        ret_list = &(*ret_list)->ai_next;
    }
    return lookup_error != 0 ? lookup_error : real(host, service, hints, ret_list);
}

static void open_by_name(int port)
{
    open_node("redis://:" PASSWORD "@localhost:%d", port);
    UNTIL(fx.n_states > 0);
}

static void dns_outage_uses_the_last_good_address(void **state)
{
    (void)state;
    open_by_name(server->port);
    lookup_error = EAI_AGAIN;
    expect_reconnect();
    lookup_error = EAI_NONAME; /* the name was deleted, so its old address must not be used */
    kill_connection();
    UNTIL(fx.state == PAWL_ERESOLVE);
    lookup_error = 0;
    UNTIL(fx.state == 0);
}

/* For example, a name that resolves to all members of a replica set. */
static void a_name_may_lead_to_a_replica_first(void **state)
{
    struct server *replica =
        server_start(&(struct server_options){ .tcp = true, .password = PASSWORD });

    (void)state;
    server_do(replica, "REPLICAOF 127.0.0.1 %d", server->port);
    also_at = replica->port;
    open_by_name(server->port);
    expect_state(0, "");

    /* The replica's error is preferred to the primary's refused connection. */
    fixture_reset();
    open_by_name(1);
    expect_state(PAWL_ENOTPRIMARY, "its primary is");
    also_at = 0;
    server_free(replica);
}

/* A failure of the first address must not replace the result of the previous attempt. */
static void detail_describes_the_last_complete_attempt(void **state)
{
    (void)state;
    server_pause(server);
    also_at = 1;
    fx.opts.connect_timeout_ms = 300;
    open_node("rediss://localhost:%d", server->port);
    UNTIL(fx.n_states > 0);
    UNTIL(fx.n_states > 1 || strstr(pawli_node_detail(fx.node), "TLS handshake") == NULL);
    assert_int_equal(fx.n_states, 2);
    also_at = 0;
    server_resume(server);
}

/* The lookup completes while the attempt is still trying the old address. */
static void slow_lookup_is_used_by_the_next_attempt(void **state)
{
    struct server *other =
        server_start(&(struct server_options){ .tcp = true, .password = PASSWORD });

    (void)state;
    fx.opts.connect_timeout_ms = 1000;
    open_by_name(server->port);
    expect_state(0, "");
    moved_to = other->port;
    server_pause(server);
    assert_int_equal(run(PAWLI_OP_INSPECT, NULL), PAWL_EINDETERMINATE);
    UNTIL(fx.state == 0);
    moved_to = 0;
    server_resume(server);
    server_free(other);
}

/* ---- TLS ---- */

static char certs[64];
static char ca[128];
static char client_cert[128];
static char client_key[128];

static int start_tls(void **state)
{
    static char cert[128];
    static char key[128];

    (void)state;
    make_folder(certs, sizeof certs);
    certs_make(certs);
    (void)snprintf(cert, sizeof cert, "%s", certs_path(certs, "good.crt"));
    (void)snprintf(key, sizeof key, "%s", certs_path(certs, "good.key"));
    (void)snprintf(ca, sizeof ca, "%s", certs_path(certs, "ca.crt"));
    (void)snprintf(client_cert, sizeof client_cert, "%s", certs_path(certs, "client.crt"));
    (void)snprintf(client_key, sizeof client_key, "%s", certs_path(certs, "client.key"));
    server = server_start(&(struct server_options){
        .cert_file = cert, .key_file = key, .ca_file = ca, .config = "tls-auth-clients yes" });
    return 0;
}

static int stop_tls(void **state)
{
    remove_folder(certs);
    return stop(state);
}

static void open_tls(const char *scheme_and_host, bool with_cert)
{
    fx.opts.cert_file = with_cert ? client_cert : NULL;
    fx.opts.key_file = with_cert ? client_key : NULL;
    /* A handshake takes seconds under valgrind or on a busy machine. */
    fx.opts.connect_timeout_ms = 8000;
    open_node("%s:%d", scheme_and_host, server->port);
    UNTIL(fx.n_states > 0);
}

static void certificates_are_verified(void **state)
{
    static const struct {
        const char *url;
        const char *ca_file;
        const char *server_name;
        const char *error; /* NULL: it connects */
        int result;
    } cases[] = {
        { "rediss://localhost", ca, NULL, NULL, 0 },
        { "rediss://127.0.0.1", ca, NULL, NULL, 0 },
        { "rediss://localhost", NULL, NULL, "certificate is refused", PAWL_EADDRESS },
        { "rediss://localhost", ca, "other.example", "ostname mismatch", PAWL_EADDRESS },
        { "rediss://localhost", ca, "10.0.0.1", "IP address mismatch", PAWL_EADDRESS },
        { "rediss://localhost", ca, ".example", "not a usable name", PAWL_ETLS },
        { "rediss://localhost", "/nonexistent/ca", NULL, "ca_file=/nonexistent/ca", PAWL_EADDRESS },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        fixture_reset();
        fx.opts.ca_file = cases[i].ca_file;
        fx.opts.server_name = cases[i].server_name;
        open_tls(cases[i].url, true);
        if (cases[i].error != NULL) {
            expect_state(cases[i].result, cases[i].error);
        } else {
            expect_state(0, "");
            assert_int_equal(run(PAWLI_OP_ACQUIRE, ID1), 0);
            assert_int_equal(run(PAWLI_OP_RELEASE, ID1), 0);
        }
    }
}

static void tls_without_a_client_certificate_is_refused(void **state)
{
    (void)state;
    fx.opts.flags = PAWL_TLS_INSECURE;
    open_tls("rediss://localhost", false);
    UNTIL(fx.n_states > 0);
    assert_true(fx.state == PAWL_EADDRESS || fx.state == PAWL_ETLS); /* an alert, or a reset */
    assert_contains(pawli_node_detail(fx.node), "certificate");
}

static void tls_unchecked_connects(void **state)
{
    (void)state;
    fx.opts.flags = PAWL_TLS_INSECURE;
    open_tls("rediss://localhost", true);
    expect_state(0, "");
}

static void plain_to_a_tls_port_hints(void **state)
{
    (void)state;
    open_tls("redis://127.0.0.1", false);
    assert_true(fx.state == PAWL_EADDRESS || fx.state == PAWL_ECONNECT);
    assert_contains(pawli_node_detail(fx.node), "rediss://");
}

int main(void)
{
    const struct CMUnitTest plain[] = {
        TEST(lock_lifecycle),
        TEST(force_revokes_or_deletes),
        TEST(a_flushed_script_is_sent_again),
        TEST(killed_connection_is_restored),
        TEST(list_key_is_wrong_type),
        TEST(replica_error_names_the_primary),
        TEST(only_crossslot_restricts_batches),
        TEST(retarget_moves_commands_and_subscriber),
    };
    const struct CMUnitTest acl[] = {
        TEST(handshake_checks_the_password_and_permissions),
        TEST(optional_commands_may_be_refused),
        TEST(password_file_is_read_at_each_connect_if_it_exists),
        TEST(a_password_from_a_pipe_serves_every_connect),
        TEST(a_program_without_descriptors_connects_again),
        TEST(dns_outage_uses_the_last_good_address),
        TEST(a_name_may_lead_to_a_replica_first),
        TEST(detail_describes_the_last_complete_attempt),
        TEST(slow_lookup_is_used_by_the_next_attempt),
    };
    const struct CMUnitTest tls[] = {
        TEST(certificates_are_verified),
        TEST(tls_without_a_client_certificate_is_refused),
        TEST(tls_unchecked_connects),
        TEST(plain_to_a_tls_port_hints),
    };
    int failed = cmocka_run_group_tests(plain, start_plain, stop);

    failed += cmocka_run_group_tests(acl, start_acl, stop);
    failed += cmocka_run_group_tests(tls, start_tls, stop_tls);
    return failed;
}
