/* After each injected fault, checks that a normal acquire works and that no memory, descriptor or
 * thread has leaked. */
#include "platform/failures/sweep.h"

#include <dirent.h>
#include <signal.h>
#include <unistd.h>

#include "platform/failures/parallel.h"
#include "platform/failures/checks.h"
#include "lib/certs.h"

#define PASSWORD "open sesame"
#define HANG_S 20   /* abort a scenario that hangs */
#define SLOW_MAX 50 /* reruns allowed for timeouts caused by machine load */
#define SWEEPS_MAX 8
/* The number of points varies from run to run. On a busy machine, for example, a short wait can end
 * before the waiter has joined the queue. So a sweep ends only if this many runs in a row do not
 * reach a point. */
#define MISSES_MAX 10

/* Compared before and after a scenario to detect leaks. */
struct resource_usage {
    long blocks;
    size_t descriptors;
    size_t threads;
};

static const struct scenario *scenario;
static unsigned only_point; /* 0: all */
static char only_mark;      /* '-' for a single fault, '+' for a persistent one */
static struct server *server;
static struct relay *relay;
static char certs[64]; /* directory, or "" */
static char password_file[128];
static bool broken;            /* a failed test leaked clients, so skip the rest */
static char hang_message[160]; /* printed on a hang */
static unsigned n_runs;

/* ---- fixtures ---- */

static void on_alarm(int sig)
{
    (void)sig;
    if (write(STDERR_FILENO, hang_message, strlen(hang_message)) > 0)
        abort();
}

static int setup_scenario(void **state)
{
    struct server_options opts = { .tcp = scenario->way == BY_NAME, .password = PASSWORD };
    struct sigaction act = { .sa_handler = on_alarm };

    (void)state;
    sigaction(SIGALRM, &act, NULL);
    if (scenario->way == BY_TLS) {
        make_folder(certs, sizeof certs);
        certs_make(certs);
        opts.ca_file = certs_path(certs, "ca.crt");
        opts.cert_file = certs_path(certs, "good.crt");
        opts.key_file = certs_path(certs, "good.key");
    }
    server = server_start(&opts);
    relay = relay_start(server->socket);
    snprintf(password_file, sizeof password_file, "%s/password", server->dir);
    write_file(password_file, PASSWORD "\n");
    return 0;
}

static int teardown_scenario(void **state)
{
    (void)state;
    relay_free(relay);
    server_free(server);
    if (certs[0] != '\0')
        remove_folder(certs);
    return 0;
}

static size_t entries(const char *folder)
{
    DIR *dir = opendir(folder);
    size_t n = 0;

    assert_non_null(dir);
    while (readdir(dir) != NULL)
        n++;
    closedir(dir);
    return n;
}

static struct resource_usage measure_usage(void)
{
    return (struct resource_usage){ .blocks = faults_blocks(),
                                    .descriptors = entries("/proc/self/fd"),
                                    .threads = entries("/proc/self/task") };
}

static bool is_same(const struct resource_usage *a, const struct resource_usage *b)
{
    return a->blocks == b->blocks && a->descriptors == b->descriptors && a->threads == b->threads;
}

static void expect_clean(const struct fixture *fx, const struct resource_usage *before,
                         const struct faults_seen *seen)
{
    struct resource_usage after = measure_usage();
    int64_t end_ms = now_ms() + slack_ms(1000);

    /* The resolver thread and relay connections finish asynchronously. */
    while (!is_same(before, &after) && now_ms() < end_ms) {
        pause_ms(1);
        after = measure_usage();
    }
    if (!is_same(before, &after))
        fail_msg(
            "%s: after %s() called from %#zx failed, %ld blocks of memory, %zd descriptors and "
            "%zd threads leaked",
            fx->key, seen->call, seen->from, after.blocks - before->blocks,
            (ssize_t)(after.descriptors - before->descriptors),
            (ssize_t)(after.threads - before->threads));
}

/* Persistent faults make calls run until they time out, so those sweeps use short timeouts. */
static void init_fixture(struct fixture *fx, const struct sweep *sweep, unsigned n)
{
    const int64_t limit_ms = slack_ms(sweep->persistent ? 300 : 5000);

    memset(fx, 0, sizeof *fx);
    fx->server = server;
    fx->url = scenario->way == BY_SOCKET ? server->url : server->tcp_url;
    if (sweep->breaks != BREAKS_CALL) {
        fx->relay = relay;
        fx->url = relay_url(relay);
        fx->way = sweep->breaks == BREAKS_REQUEST ? RELAY_UP : RELAY_DOWN;
    }
    /* The lease must outlast a request timeout. */
    fx->lease_ms = sweep->persistent && 4 * limit_ms > LEASE_MS ? 4 * limit_ms : LEASE_MS;
    fx->short_timeouts = sweep->persistent;
    fx->wait_ms = slack_ms(sweep->persistent ? 500 : 2000);
    fx->opts = (struct pawl_client_options){ PAWL_SIZE };
    fx->opts.password_file = password_file;
    fx->opts.ca_file = server->opts.ca_file;
    fx->opts.connect_timeout_ms = limit_ms;
    fx->opts.command_timeout_ms = limit_ms;
    fx->opts.release_timeout_ms = limit_ms;
    /* Use a new key, because an earlier run may have left a lock that has not expired. */
    snprintf(fx->key, sizeof fx->key, "%s%c%u.%u", scenario->name, "-+"[sweep->persistent], n,
             ++n_runs);
    snprintf(hang_message, sizeof hang_message, "%s, %s: hangs\n", sweep->name, fx->key);
}

static struct pawl_client *open_if(const struct fixture *fx, bool wanted)
{
    return wanted ? open_client(fx->url, &fx->opts) : NULL;
}

/* A normal acquire must succeed, if necessary after an abandoned lease expires. */
static void expect_recovery(struct fixture *fx)
{
    if (fx->client == NULL)
        fx->client = open_if(fx, true);
    EXPECT_RESULT(pawl_client_ready(fx->client, slack_ms(3000)), 0);
    checked_release(fx, checked_acquire(fx, fx->client, NULL, slack_ms(3000)), NULL);
}

/* Point @n is a call, a byte, or a reply; 0: none. */
static void arm(const struct fixture *fx, const struct sweep *sweep, unsigned n)
{
    if (sweep->breaks == BREAKS_CALL)
        faults_arm(sweep->fault, sweep->persistent, n);
    else if (sweep->breaks == BREAKS_SILENTLY)
        relay_mute_at(fx->relay, fx->way, n);
    else if (n > 0)
        relay_cut_after(fx->relay, fx->way, n - 1);
}

static struct faults_seen disarm(const struct fixture *fx)
{
    struct faults_seen seen = faults_disarm();

    if (fx->relay != NULL)
        seen = (struct faults_seen){ .hit = !relay_disarm(fx->relay, fx->way), .call = "" };
    return seen;
}

static struct faults_seen run(const struct sweep *sweep, unsigned n, struct fixture *fx)
{
    struct faults_seen seen;
    int64_t began_ms;

    starved_reset(); /* otherwise timeouts grow with every point */
    init_fixture(fx, sweep, n);
    alarm((unsigned)slack_ms(HANG_S));
    fx->client = open_if(fx, scenario->clients != NO_CLIENT);
    fx->peer = open_if(fx, scenario->clients == TWO_CLIENTS);
    began_ms = now_ms();
    arm(fx, sweep, n);
    scenario->run(fx);
    seen = disarm(fx);
    expect_recovery(fx);
    pawl_client_close(fx->client);
    pawl_client_close(fx->peer);
    EVENTUALLY(1000, relay_idle(relay));
    if (!sweep->persistent) /* a single fault must be detected without a timeout */
        (void)check_duration(fx, began_ms, 2 * LEASE_MS, 0, "one fault costs a lease at most");
    alarm(0);
    return seen;
}

/* OpenSSL makes about 6,000 allocations per connection, and a connection carries thousands of
 * bytes. Sample both unless PAWL_EVERY_POINT is set. */
static unsigned step_of(const struct sweep *sweep)
{
    if (getenv("PAWL_EVERY_POINT") != NULL)
        return sweep->step;
    if (sweep->breaks == BREAKS_REPLY || sweep->breaks == BREAKS_REQUEST)
        return 7 * sweep->step;
    return scenario->way == BY_TLS && sweep->fault == FAULT_MEMORY ? 97 : sweep->step;
}

static void run_sweep(void **state)
{
    const struct sweep *sweep = *state;
    struct resource_usage before;
    int64_t began_ms = now_ms();
    struct faults_seen seen;
    struct fixture fx;
    unsigned n_slow = 0;
    unsigned n_misses = 0;
    unsigned n = 0;

    if (broken)
        skip();
    broken = true;
    start_sanitizer_thread();
    before = measure_usage();
    /* Warm up without a fault, so that one-time allocations do not count as leaks. */
    (void)run(sweep, 0, &fx);
    EVENTUALLY(1000, entries("/proc/self/task") == before.threads);
    before = measure_usage();
    do {
        seen = run(sweep, only_point > 0 ? only_point : 1 + n * step_of(sweep), &fx);
        expect_clean(&fx, &before, &seen);
        if (fx.slow) {
            n_slow++;
        } else if (seen.hit) {
            n++;
            n_misses = 0;
        } else {
            n_misses++;
        }
        if (n_slow > SLOW_MAX)
            fail_msg("%s: fails repeatedly without an injected fault", fx.key);
    } while (n_misses < MISSES_MAX && only_point == 0);
    assert_int_equal(keys_without_ttl(server), 0);
    broken = false;
    if (only_point > 0)
        print_message("%s: %s() called from %#zx\n", fx.key, seen.call, seen.from);
    else
        print_message("%s, %s: %u points, %lld ms\n", scenario->name, sweep->name, n,
                      (long long)(now_ms() - began_ms));
}

static const struct sweep *all_sweeps;
static size_t n_all_sweeps;

static bool applies(const struct sweep *sweep)
{
    if (only_point > 0 && only_mark != "-+"[sweep->persistent])
        return false;
    /* The relay has one address. */
    return sweep->breaks == BREAKS_CALL || scenario->way == BY_SOCKET;
}

static int run_scenario(size_t i)
{
    struct CMUnitTest tests[SWEEPS_MAX] = { 0 };
    size_t n = 0;

    scenario = &scenarios[i];
    for (size_t j = 0; j < n_all_sweeps; j++) {
        if (!applies(&all_sweeps[j]))
            continue;
        tests[n].name = all_sweeps[j].name;
        tests[n].test_func = run_sweep;
        tests[n++].initial_state = (void *)&all_sweeps[j];
    }
    return _cmocka_run_group_tests(scenario->name, tests, n, setup_scenario, teardown_scenario);
}

int run_sweeps(const struct sweep *sweeps, size_t n_sweeps, const char *only)
{
    all_sweeps = sweeps;
    n_all_sweeps = n_sweeps;
    if (only == NULL)
        return run_parallel(n_scenarios, run_scenario);
    for (size_t i = 0; i < n_scenarios; i++) {
        size_t len = strlen(scenarios[i].name);

        if (strncmp(only, scenarios[i].name, len) != 0 || strchr("-+", only[len]) == NULL)
            continue;
        only_mark = only[len];
        only_point = only_mark == '\0' ? 0 : (unsigned)strtoul(only + len + 1, NULL, 10);
        return run_scenario(i);
    }
    print_error("unknown scenario '%s'\n", only);
    return 1;
}
