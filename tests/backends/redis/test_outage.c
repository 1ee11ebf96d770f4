/* Store outages and restarts: timeouts are respected and clients recover. */
#include "lib/fixture.h"

#include <dlfcn.h>
#include <netdb.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

/* ---- a slow resolver ---- */

#define SLOW_HOST "slow.invalid"
#define BRIEF_HOST "brief.invalid"

static atomic_bool looks_up;

/* Interposes the libc function. */
int getaddrinfo(const char *host, const char *port, const struct addrinfo *hints,
                struct addrinfo **list)
{
    static int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);

    if (host != NULL && strcmp(host, SLOW_HOST) == 0 && (hints->ai_flags & AI_NUMERICHOST) == 0) {
        pause_ms(5000);
        return EAI_AGAIN;
    }
    if (host != NULL && strcmp(host, BRIEF_HOST) == 0 && (hints->ai_flags & AI_NUMERICHOST) == 0) {
        atomic_store(&looks_up, true);
        pause_ms(10);
        atomic_store(&looks_up, false);
        return EAI_NONAME;
    }
    if (real == NULL)
        real = (int (*)(const char *, const char *, const struct addrinfo *, struct addrinfo **))(
            intptr_t)dlsym(RTLD_NEXT, "getaddrinfo");
    return real(host, port, hints, list);
}

/* ---- wait timeouts ---- */

static struct pawl_client *open_short(const char *url)
{
    struct pawl_client_options opts = { PAWL_SIZE };

    opts.connect_timeout_ms = 500;
    opts.command_timeout_ms = 500;
    return open_only(url, &opts);
}

/* A short wait gets the time of a try: 2 * connect_timeout_ms + command_timeout_ms. By then the
 * client knows of the outage, so a try fails at once, and a wait at its timeout. */
static void expect_unavailable(struct pawl_client *client, const char *what)
{
    int64_t start_ms = now_ms();
    int rc = acquire_fails(client, "job", 5000, 1000);
    int64_t took_ms = now_ms() - start_ms;

    print_message("%s: %s after %lld ms\n", what, pawl_result_name(rc), (long long)took_ms);
    assert_in_range(took_ms, 1000 - 2, 1500 + slack_ms(300));
    assert_true(rc < 0 && rc != PAWL_EBUSY);
    assert_true(pawl_result_class(rc) == PAWL_CLASS_UNAVAILABLE ||
                pawl_result_class(rc) == PAWL_CLASS_INDETERMINATE);
    assert_true(strlen(pawl_error_detail()) > 0);
    start_ms = now_ms();
    rc = acquire_fails(client, "job", 5000, 0);
    assert_in_range(now_ms() - start_ms, 0, slack_ms(300));
    assert_int_equal(pawl_result_class(rc), PAWL_CLASS_UNAVAILABLE);
    assert_true(strlen(pawl_error_detail()) > 0);
    start_ms = now_ms();
    rc = acquire_fails(client, "job", 5000, 50);
    assert_in_range(now_ms() - start_ms, 50 - 2, 50 + slack_ms(300));
    assert_int_equal(pawl_result_class(rc), PAWL_CLASS_UNAVAILABLE);
}

static int silent_port(int *ret_fd)
{
    struct sockaddr_in address = { .sin_family = AF_INET };
    socklen_t len = sizeof address;
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);

    assert_true(fd >= 0);
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    assert_int_equal(bind(fd, (struct sockaddr *)&address, sizeof address), 0);
    assert_int_equal(listen(fd, 16), 0);
    assert_int_equal(getsockname(fd, (struct sockaddr *)&address, &len), 0);
    *ret_fd = fd;
    return ntohs(address.sin_port);
}

static void timeout_applies_before_first_connection(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client;
    int64_t close_ms;
    char url[128];
    int fd;

    snprintf(url, sizeof url, "redis://127.0.0.1:%d", silent_port(&fd));
    client = open_short(url);
    expect_unavailable(client, "accepts but is silent");
    pawl_client_close(client);
    close(fd);
    client = open_short(url);
    expect_unavailable(client, "refuses");
    EXPECT_RESULT(acquire_fails(client, "job", 5000, 300), PAWL_ECONNECT);
    pawl_client_close(client);
    client = open_short("redis://no-such-host.invalid");
    expect_unavailable(client, "does not resolve");
    pawl_client_close(client);
    client = open_short("redis://" SLOW_HOST);
    expect_unavailable(client, "resolves slowly");
    close_ms = now_ms();
    pawl_client_close(client);
    assert_in_range(now_ms() - close_ms, 0, slack_ms(300)); /* close does not wait for DNS */
    relay_drop(relay, RELAY_UP, true);
    client = open_short(relay_url(relay));
    expect_unavailable(client, "black hole");
    pawl_client_close(client);
    relay_free(relay);
    server_pause(s);
    client = open_short(s->url);
    expect_unavailable(client, "frozen");
    pawl_client_close(client);
}

static void timeout_applies_after_connection_loss(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client = open_client(s->url, NULL);

    pawl_client_close(client);
    for (int kind = 0; kind < 3; kind++) {
        client = open_short(kind == 2 ? relay_url(relay) : s->url);
        EXPECT_RESULT(pawl_client_ready(client, slack_ms(5000)), 0);
        if (kind == 0)
            server_kill(s);
        else if (kind == 1)
            server_pause(s);
        else
            relay_drop(relay, RELAY_DOWN, true);
        expect_unavailable(client, kind == 0 ? "stopped" : kind == 1 ? "frozen" : "black hole");
        if (kind == 0)
            server_relaunch(s);
        else if (kind == 1)
            server_resume(s);
        else
            relay_drop(relay, RELAY_DOWN, false);
        EVENTUALLY(10000, pawl_client_ready(client, 0) == 0);
        pawl_lock_free(acquire_ok(client, "other", 5000, slack_ms(10000)));
        pawl_client_close(client);
    }
    relay_free(relay);
}

/* ---- restarts ---- */

struct load {
    struct pawl_client *client;
    atomic_bool stop;
    atomic_int n_good;
    atomic_int n_odd;
};

static void *take_and_release(void *arg)
{
    struct load *load = arg;
    char key[24];

    snprintf(key, sizeof key, "load%lx", (unsigned long)pthread_self());
    while (!atomic_load(&load->stop)) {
        struct pawl_lock_options opts = lock_options(1000, 300);
        struct pawl_lock *lock = NULL;
        int rc = pawl_lock_acquire(load->client, key, &opts, &lock);

        if (rc == 0 && pawl_lock_release(lock) == 0)
            atomic_fetch_add(&load->n_good, 1);
        if (pawl_result_class(rc) == PAWL_CLASS_USAGE || rc == PAWL_EPROTOCOL)
            atomic_fetch_add(&load->n_odd, 1);
        pawl_lock_free(lock);
    }
    return NULL;
}

static long long load_keys(struct server *s)
{
    return server_int(s, "EVAL %s 0", "return #redis.call('KEYS', 'load*')");
}

static struct sigaction pipe_action(void)
{
    struct sigaction action;

    sigaction(SIGPIPE, NULL, &action);
    return action;
}

/* The library must neither raise SIGPIPE nor change its disposition. */
static void restarts_under_load_raise_no_sigpipe(void **state)
{
    struct server *s = *state;
    struct sigaction before = pipe_action();
    struct load load = { .client = open_client(s->url, NULL) };
    pthread_t threads[4];
    int restarts = rounds_of(10, 10, 50);
    int n_good = 0;

    assert_ptr_equal(before.sa_handler, SIG_DFL); /* SIGPIPE would kill the test */
    for (size_t i = 0; i < N_OF(threads); i++)
        pthread_create(&threads[i], NULL, take_and_release, &load);
    for (int i = 0; i < restarts; i++) {
        EVENTUALLY(10000, atomic_load(&load.n_good) > n_good + 20);
        server_restart(s);
        n_good = atomic_load(&load.n_good);
    }
    EVENTUALLY(10000, atomic_load(&load.n_good) > n_good + 20);
    atomic_store(&load.stop, true);
    for (size_t i = 0; i < N_OF(threads); i++)
        pthread_join(threads[i], NULL);
    assert_int_equal(load.n_odd, 0);
    assert_ptr_equal(pipe_action().sa_handler, SIG_DFL);
    pawl_client_close(load.client);
    EVENTUALLY(3000, load_keys(s) == 0);
    assert_int_equal(keys_without_ttl(s), 0); /* tombstones expire */
}

static void pause_in_mid_load_leaves_no_key_and_no_renewal(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct load load = { .client = NULL };
    pthread_t threads[4];
    struct monitor *m;
    int n_good;

    opts.command_timeout_ms = 300;
    load.client = open_client(s->url, &opts);
    for (size_t i = 0; i < N_OF(threads); i++)
        pthread_create(&threads[i], NULL, take_and_release, &load);
    EVENTUALLY(10000, atomic_load(&load.n_good) > 50);
    server_do(s, "CLIENT PAUSE 1200");
    pause_ms(1300);
    n_good = atomic_load(&load.n_good);
    EVENTUALLY(10000, atomic_load(&load.n_good) > n_good + 50); /* recovered */
    atomic_store(&load.stop, true);
    for (size_t i = 0; i < N_OF(threads); i++)
        pthread_join(threads[i], NULL);
    EVENTUALLY(4000, load_keys(s) == 0);
    m = monitor_start(s);
    pause_ms(1200);
    assert_int_equal(monitor_count(m, "\"load"), 0);
    monitor_stop(m);
    pawl_client_close(load.client);
}

static void lock_survives_a_restart_with_its_data(void **state)
{
    struct server_options opts = { .appendonly = true, .config = "appendfsync always" };
    struct server *s = server_start(&opts);
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 3000, 0);

    (void)state;
    server_restart(s);
    assert_true(exists(s, "job"));
    ALWAYS(3500, pawl_lock_check(lock) == 0);
    assert_true(pttl(s, "job") > 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    assert_false(exists(s, "job"));
    pawl_client_close(client);
    server_free(s);
}

static void empty_restart_loses_lock_and_tokens_increase(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->unprotected_url, NULL);
    struct pawl_client *b;
    struct events events = EVENTS_INIT;
    struct pawl_lock_options opts = lock_options(1500, 0);
    struct pawl_lock *lock;
    struct pawl_lock *next;

    opts.on_event = on_event;
    opts.on_event_arg = &events;
    lock = acquire_with(client, "job", &opts);
    server_restart(s);
    b = open_client(s->unprotected_url, NULL);
    next = acquire_ok(b, "job", 5000, 0);
    assert_true(pawl_lock_token(next) > pawl_lock_token(lock));
    EVENTUALLY(3000, events_count(&events, PAWL_EVENT_LOST) == 1);
    assert_int_equal(events.last[PAWL_EVENT_LOST], PAWL_ELOST_TAKEN);
    EXPECT_RESULT(release_and_free(lock), PAWL_ELOST_TAKEN);
    EXPECT_RESULT(release_and_free(next), 0);
    pawl_client_close(client);
    pawl_client_close(b);
}

/* ---- waiting is cheap ---- */

static int64_t cpu_ms(void)
{
    struct timespec used;

    clock_gettime(CLOCK_PROCESS_CPUTIME_ID, &used);
    return (int64_t)used.tv_sec * 1000 + used.tv_nsec / 1000000;
}

static void waiting_uses_little_cpu_and_few_commands(void **state)
{
    enum { N = 100 };
    struct server *s = *state;
    struct pawl_client *a = open_client(s->url, NULL);
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(a, "job", 30000, 0);
    struct pawl_stats stats = { .size = sizeof stats };
    struct done all[N];
    int64_t start_cpu_ms;
    uint64_t commands;

    memset(all, 0, sizeof all);
    for (int i = 0; i < N; i++) {
        struct pawl_lock_options opts = lock_options(5000, PAWL_FOREVER);

        EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &all[i], NULL), 0);
    }
    dispatch_for(client, 500);
    EXPECT_RESULT(pawl_client_stats(client, &stats), 0);
    commands = stats.commands;
    start_cpu_ms = cpu_ms();
    dispatch_for(client, 2000);
    EXPECT_RESULT(pawl_client_stats(client, &stats), 0);
    assert_int_equal(stats.waiting, N);
    assert_true(stats.commands - commands < 2 * N * 3); /* under 3 per waiter per second */
    assert_true(cpu_ms() - start_cpu_ms < slack_ms(500));
    server_pause(s); /* no busy loop during an outage either */
    start_cpu_ms = cpu_ms();
    dispatch_for(client, 2000);
    assert_true(cpu_ms() - start_cpu_ms < slack_ms(500));
    server_kill(s);
    start_cpu_ms = cpu_ms();
    dispatch_for(client, 2000);
    assert_true(cpu_ms() - start_cpu_ms < slack_ms(500));
    pawl_lock_free(lock);
    pawl_client_close(client);
    for (int i = 0; i < N; i++)
        assert_int_equal(all[i].n, 1);
    pawl_client_close(a);
}

static void pending_connection_is_reported(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;

    server_pause(s);
    client = open_only(s->url, NULL);
    EXPECT_RESULT(pawl_client_ready(client, 0), PAWL_ECONNECT);
    assert_non_null(strstr(pawl_error_detail(), "still in progress"));
    server_resume(s);
    EXPECT_RESULT(pawl_client_ready(client, slack_ms(10000)), 0);
    pawl_client_close(client);
}

/* The child would inherit libc's resolver locks in the locked state. */
static void fork_waits_for_dns_lookup(void **state)
{
    struct pawl_client *client = open_only("redis://" BRIEF_HOST, NULL);
    int status = 0;
    pid_t pid;

    (void)state;
    while (!atomic_load(&looks_up)) /* the client keeps retrying */
        ;
    pid = fork();
    if (pid == 0)
        _exit(atomic_load(&looks_up) ? 1 : 0);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    assert_int_equal(status, 0);
    pawl_client_close(client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(pending_connection_is_reported),
        SERVED(timeout_applies_before_first_connection),
        SERVED(timeout_applies_after_connection_loss),
        SERVED(restarts_under_load_raise_no_sigpipe),
        SERVED(pause_in_mid_load_leaves_no_key_and_no_renewal),
        cmocka_unit_test(lock_survives_a_restart_with_its_data),
        SERVED(empty_restart_loses_lock_and_tokens_increase),
        SERVED(waiting_uses_little_cpu_and_few_commands),
        cmocka_unit_test(fork_waits_for_dns_lookup),
    };

    return RUN_SERVED(tests);
}
