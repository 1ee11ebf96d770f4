/* Host names that have several servers or none, or that move. */
#include "lib/fixture.h"

#include <dlfcn.h>
#include <netdb.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define HOST "basketdata"
#define TIMEOUT_MS 20000

static atomic_int ports[2];    /* of the addresses of HOST; 0: no address */
static atomic_int lookup_ms;   /* how long a lookup takes */
static atomic_int wall_step_s; /* added to the wall clock */
/* A stalled lookup has its result, but does not return it yet. */
static atomic_bool stall_next_lookup, lookup_is_stalled;

/* Interposes the libc function. */
int clock_gettime(clockid_t id, struct timespec *ret_now)
{
    int rc = (int)syscall(SYS_clock_gettime, id, ret_now);

    if (rc == 0 && id == CLOCK_REALTIME)
        ret_now->tv_sec += wall_step_s;
    return rc;
}

/* Interposes the libc function. */
int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **list)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **) =
        (int (*)(const char *, const char *, const struct addrinfo *, struct addrinfo **))(
            intptr_t)dlsym(RTLD_NEXT, "getaddrinfo");
    int rc = EAI_NONAME;

    if (host == NULL || strcmp(host, HOST) != 0 || (hints->ai_flags & AI_NUMERICHOST) != 0)
        return real(host, port, hints, list);
    for (int64_t start_ms = now_ms(); now_ms() - start_ms < lookup_ms;)
        pause_ms(10);
    for (size_t i = 0; i < N_OF(ports) && ports[i] != 0; i++) {
        char text[16];

        (void)snprintf(text, sizeof text, "%d", atomic_load(&ports[i]));
        rc = real("127.0.0.1", text, hints, list);
        if (rc == 0)
            list = &(*list)->ai_next;
    }
    if (atomic_exchange(&stall_next_lookup, false)) {
        lookup_is_stalled = true;
        while (lookup_is_stalled)
            pause_ms(10);
    }
    return rc;
}

static const struct server_options with_tcp = { .tcp = true };
static const struct pawl_client_options quick = { PAWL_SIZE, .connect_timeout_ms = 500 };

static void two_primaries_behind_one_name_grant_nothing(void **state)
{
    struct server *a = server_start(&with_tcp), *b = server_start(&with_tcp);
    struct pawl_client *client;

    (void)state;
    ports[0] = a->port;
    ports[1] = b->port;
    client = open_only(HOST, &quick);
    EXPECT_RESULT(acquire_fails(client, "job", 30000, 0), PAWL_ENOTPRIMARY);
    assert_non_null(strstr(pawl_error_detail(), "two primaries"));
    EXPECT_RESULT(pawl_client_ready(client, 0), PAWL_ENOTPRIMARY);

    server_do(a, "REPLICAOF 127.0.0.1 %d", b->port);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 30000, TIMEOUT_MS)), 0);
    server_do(a, "REPLICAOF NO ONE");
    EVENTUALLY(TIMEOUT_MS, pawl_client_ready(client, 0) == PAWL_ENOTPRIMARY);
    server_kill(a);
    EXPECT_RESULT(pawl_client_ready(client, TIMEOUT_MS), 0);
    pawl_client_close(client);
    server_free(a);
    server_free(b);
}

static void first_lock_waits_for_the_lookup_of_a_second_host(void **state)
{
    struct server *a = server_start(&with_tcp), *b = server_start(&with_tcp);
    struct pawl_client *client;
    char url[64];

    (void)state;
    ports[0] = b->port;
    ports[1] = 0;
    lookup_ms = 100;
    (void)snprintf(url, sizeof url, "127.0.0.1:%d," HOST ":%d", a->port, b->port);
    client = open_only(url, &quick);
    EXPECT_RESULT(acquire_fails(client, "job", 30000, 0), PAWL_ENOTPRIMARY);
    lookup_ms = 0;
    pawl_client_close(client);
    server_free(a);
    server_free(b);
}

static void word_that_does_not_resolve_is_never_shown(void **state)
{
    static struct log_buffer logs;
    struct pawl_client_options opts = { PAWL_SIZE, .connect_timeout_ms = 500,
                                        .log = log_buffer_write, .log_arg = &logs,
                                        .log_level = PAWL_LOG_DEBUG };
    struct pawl_report *report = NULL;
    struct pawl_client *client;

    (void)state;
    ports[0] = 0;
    log_buffer_init(&logs);
    client = open_only(HOST, &opts);
    EXPECT_RESULT(acquire_fails(client, "job", 30000, 0), PAWL_ERESOLVE);
    assert_null(strstr(pawl_error_detail(), HOST));
    EXPECT_RESULT(pawl_diagnose(client, 0, &report), PAWL_ERESOLVE);
    assert_null(strstr(pawl_error_detail(), HOST));
    pawl_client_close(client);
    assert_true(log_buffer_has(&logs, "cannot connect") && !log_buffer_has(&logs, HOST));
}

#define PROOF_MS 4000 /* how long a lookup confirms a server */
#define HANGING_MS (3 * TIMEOUT_MS)

static struct pawl_client *open_with_recovery(const struct server *s)
{
    struct pawl_client *client;

    ports[0] = s->port;
    ports[1] = 0;
    client = open_client(HOST ",recovery_period=30s", NULL);
    EXPECT_RESULT(pawl_store_init(client, 0, PAWL_INIT_FORCE), 0);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 30000, 0)), 0);
    return client;
}

static void stop_this_process(void)
{
    pid_t parent = getpid(), child = fork();

    if (child == 0) {
        kill(parent, SIGSTOP);
        pause_ms(PROOF_MS + 200);
        kill(parent, SIGCONT);
        _exit(0);
    }
    assert_int_equal(waitpid(child, NULL, 0), child);
}

/* Only the wall clock shows that a virtual machine was frozen. */
static void freeze_this_machine(void)
{
    wall_step_s += 60;
}

/* The new server is recovering, so any grant comes from the old one. */
static void expect_no_grant_after(void (*pause_client)(void))
{
    struct server *old = server_start(&with_tcp), *new = server_start(&with_tcp);
    struct pawl_client *client = open_with_recovery(old);

    lookup_ms = 300;
    ports[0] = new->port;
    pause_client();
    EXPECT_RESULT(acquire_fails(client, "job", 30000, 0), PAWL_ENOTREADY);
    assert_non_null(strstr(pawl_error_detail(), "grants no locks for another"));
    assert_false(exists(old, "job"));
    lookup_ms = 0;
    pawl_client_close(client);
    server_free(old);
    server_free(new);
}

static void paused_client_does_not_use_a_name_that_has_moved(void **state)
{
    (void)state;
    expect_no_grant_after(stop_this_process);
}

static void frozen_client_does_not_use_a_name_that_has_moved(void **state)
{
    (void)state;
    expect_no_grant_after(freeze_this_machine);
}

/* A client whose host name is about to move from the old server to the new one. */
struct move {
    struct server *old, *new;
    struct pawl_client *client;
};

static int prepare_move(void **state)
{
    static struct move move;

    move.old = server_start(&with_tcp);
    move.new = server_start(&with_tcp);
    move.client = open_with_recovery(move.old);
    *state = &move;
    return 0;
}

static int end_move(void **state)
{
    struct move *move = *state;

    lookup_ms = 0;
    pawl_client_close(move->client);
    server_free(move->old);
    server_free(move->new);
    return 0;
}

#define WITH_MOVE(test) cmocka_unit_test_setup_teardown(test, prepare_move, end_move)

static void move_during_a_freeze(const struct move *move)
{
    ports[0] = move->new->port;
    freeze_this_machine();
}

/* The wait covers the next round of lookups, and the time after which they are overdue. */
static void expect_no_grant(const struct move *move)
{
    (void)acquire_fails(move->client, "job", 30000, PROOF_MS);
    assert_false(exists(move->old, "job"));
}

static void after_a_freeze_an_overdue_lookup_confirms_nothing(void **state)
{
    lookup_ms = HANGING_MS;
    move_during_a_freeze(*state);
    expect_no_grant(*state);
}

static void after_a_freeze_an_earlier_lookup_confirms_nothing(void **state)
{
    stall_next_lookup = true;
    EVENTUALLY(TIMEOUT_MS, lookup_is_stalled);
    lookup_ms = HANGING_MS;
    move_during_a_freeze(*state);
    expect_no_grant(*state);
    lookup_is_stalled = false;
    expect_no_grant(*state);
}

static void after_a_freeze_a_reconnect_to_a_cached_address_confirms_nothing(void **state)
{
    const struct move *move = *state;

    lookup_ms = HANGING_MS;
    move_during_a_freeze(move);
    server_do(move->old, "CLIENT KILL TYPE normal");
    expect_no_grant(move);
}

/* Until the new server replies, it could be the old one under another address. */
static void after_a_freeze_a_lookup_of_a_silent_server_confirms_nothing(void **state)
{
    const struct move *move = *state;

    server_pause(move->new);
    move_during_a_freeze(move);
    expect_no_grant(move);
}

static void after_a_freeze_an_adopted_recovery_period_also_needs_a_lookup(void **state)
{
    struct move *move = *state;

    pawl_client_close(move->client);
    move->client = open_client(HOST, NULL);
    lookup_ms = HANGING_MS;
    move_during_a_freeze(move);
    expect_no_grant(move);
}

static void hanging_lookup_stops_no_grants(void **state)
{
    struct server *s = server_start(&with_tcp);
    struct pawl_client *client = open_with_recovery(s);

    (void)state;
    lookup_ms = HANGING_MS;
    for (int64_t start_ms = now_ms(); now_ms() - start_ms < 2 * PROOF_MS; pause_ms(100))
        EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 30000, 0)), 0);
    lookup_ms = 0;
    pawl_client_close(client);
    server_free(s);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(two_primaries_behind_one_name_grant_nothing),
        cmocka_unit_test(first_lock_waits_for_the_lookup_of_a_second_host),
        cmocka_unit_test(word_that_does_not_resolve_is_never_shown),
        cmocka_unit_test(paused_client_does_not_use_a_name_that_has_moved),
        cmocka_unit_test(frozen_client_does_not_use_a_name_that_has_moved),
        WITH_MOVE(after_a_freeze_an_overdue_lookup_confirms_nothing),
        WITH_MOVE(after_a_freeze_an_earlier_lookup_confirms_nothing),
        WITH_MOVE(after_a_freeze_a_reconnect_to_a_cached_address_confirms_nothing),
        WITH_MOVE(after_a_freeze_a_lookup_of_a_silent_server_confirms_nothing),
        WITH_MOVE(after_a_freeze_an_adopted_recovery_period_also_needs_a_lookup),
        cmocka_unit_test(hanging_lookup_stops_no_grants),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
