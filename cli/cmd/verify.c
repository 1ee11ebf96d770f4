/* pawl verify: test whether locks work on a store. Worker processes compete for a lock and report
 * when they entered and left each critical section. They all use this host's clock, so any overlap
 * is a real violation of mutual exclusion. On Redis they test several lock names one after another,
 * because each shard behind one address can behave differently. */
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/prctl.h>
#include <sys/wait.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>

#include "cmd/commands.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "sys/clock.h"

/* The lease of the test lock. It is short because an interrupted test leaves the lock held until
 * the lease expires. */
#define LEASE_MS 5000
/* Extra wait timeout beyond the end of the test. Without it, the last acquire could have a timeout
 * shorter than one round trip. It would return PAWL_EINDETERMINATE, and a healthy server would be
 * reported as failing. */
#define DRAIN_MS 2000
#define RETRY_MS 50
#define MAX_WORKERS 200
#define TIMELINE_ROWS 20
#define TIMELINE_WIDTH 50

/* The test uses only as many lock names as leave each name MIN_NAME_MS, and enough time for every
 * worker to get the lock MIN_GRANTS_PER_WORKER times. */
#define MIN_NAME_MS 500
#define MIN_GRANTS_PER_WORKER 20
/* A worker counts as starved if another one gets the lock more than STARVED_RATIO times as often.
 * To rule out chance, that other worker must have at least STARVED_MIN_GRANTS grants. */
#define STARVED_RATIO 4
#define STARVED_MIN_GRANTS 12
/* A handoff is the time between one holder's release and the grant to a waiter. The test fails if,
 * for one lock name, at least two handoffs and at least SLOW_HANDOFF_PERCENT of all take longer
 * than SLOW_HANDOFF_MS. */
#define SLOW_HANDOFF_MS 100
#define SLOW_HANDOFF_PERCENT 10

/* Suffixes for the tested lock names. The four hash tags lie in different quarters of Redis
 * Cluster's hash slots, so that the names reach different shards. */
static const char *const suffixes[] = { "", ":{b}", ":{a}", ":{c}", ":{d}" };
#define MAX_NAMES ((int)(sizeof suffixes / sizeof suffixes[0]))

/* A worker's report of one acquire and its critical section. It is smaller than PIPE_BUF, so all
 * workers can write their reports atomically to one pipe. */
struct critical_section {
    int64_t request_ns;
    int64_t enter_ns;
    int64_t leave_ns;
    uint64_t token;
    int worker;
    int name;   /* index of the lock name in verify.names */
    int result; /* PAWL_OK if the lock was acquired and was still held at the end */
};

/* The results of all workers for one lock name. */
struct name_stats {
    const char *name;
    size_t n_sections;
    size_t n_failures;
    size_t per_worker[MAX_WORKERS];
    size_t n_handoffs;
    size_t n_slow_handoffs;
    int64_t handoffs_ns; /* total time for which the lock was unused although a worker waited */
    int64_t latest_leave_ns;
    uint64_t latest_token;
};

struct verify {
    struct name_stats names[MAX_NAMES];
    int n_names;
    int64_t n_workers;
    int64_t seconds;
    int64_t hold_ms;
    bool is_fair; /* the store promises to serve waiters in order */
    struct critical_section *sections;
    size_t n_sections;
    json_int_t per_worker[MAX_WORKERS];
    size_t n_overlaps;
    size_t n_misordered;
    size_t n_failures;
    int last_failure;
    bool timed_out;
};

/* ---- Workers ---- */

/* Blocks until all workers are ready, because one that started early would get more than its share
 * of grants. Each worker closes its write end of the pipe, and read() returns once all have done
 * so. */
static void await_other_workers(const int start_fds[2])
{
    char byte;

    close(start_fds[1]);
    while (read(start_fds[0], &byte, 1) < 0 && errno == EINTR)
        ;
}

static void run_worker(const struct verify *v, int worker, const int start_fds[2], int out_fd)
{
    struct pawl_lock_options request = { PAWL_SIZE, .lease_ms = LEASE_MS,
                                         .max_hold_ms = PAWL_UNLIMITED };
    struct pawl_client *client = client_open_or_exit();
    int64_t total_ms = v->seconds * 1000, end_ns;
    bool explains_failure = worker == 0;

    (void)client_probe(client);
    await_other_workers(start_fds);
    end_ns = boot_ns() + total_ms * NS_PER_MS;
    for (int64_t left_ms = total_ms; left_ms > 0; left_ms = (end_ns - boot_ns()) / NS_PER_MS) {
        struct critical_section s = { .worker = worker,
                                      .name = (int)((total_ms - left_ms) * v->n_names / total_ms),
                                      .request_ns = boot_ns() };
        struct pawl_lock *lock = NULL;

        request.wait_ms = left_ms + DRAIN_MS;
        s.result = pawl_lock_acquire(client, v->names[s.name].name, &request, &lock);
        if (s.result == PAWL_OK) {
            s.token = pawl_lock_token(lock);
            s.enter_ns = boot_ns();
            if (s.enter_ns < end_ns)
                (void)poll(NULL, 0, (int)v->hold_ms);
            s.leave_ns = boot_ns();
            s.result = pawl_lock_check(lock);
            pawl_lock_free(lock);
        } else if (explains_failure && is_failure(s.result)) {
            (void)print_failure(v->names[s.name].name, s.result);
            explains_failure = false;
        }
        if (write(out_fd, &s, sizeof s) != (ssize_t)sizeof s)
            break;
        if (s.result != PAWL_OK)
            (void)poll(NULL, 0, RETRY_MS);
    }
    pawl_client_close(client);
}

static void record_section(struct verify *v, const struct critical_section *s)
{
    if (s->result == PAWL_OK) {
        v->sections = check_allocation(reallocarray(v->sections, v->n_sections + 1, sizeof *s));
        v->sections[v->n_sections++] = *s;
        v->per_worker[s->worker]++;
    } else if (s->result == PAWL_EBUSY) {
        v->timed_out = true;
    } else {
        v->n_failures++;
        v->names[s->name].n_failures++;
        v->last_failure = s->result;
    }
}

/* Forks the workers and collects their reports until all have finished. If a fork fails, the
 * program exits, and the kernel kills the workers that have already started. */
static void run_workers(struct verify *v)
{
    pid_t parent = getpid();
    struct critical_section s;
    int fds[2], start_fds[2];

    if (pipe(fds) < 0 || pipe(start_fds) < 0)
        exit_program(print_system_error("verify"));
    for (int i = 0; i < v->n_workers; i++) {
        pid_t pid = fork();

        if (pid < 0)
            exit_program(print_system_error("verify"));
        if (pid == 0) {
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            close(fds[0]);
            if (getppid() == parent)
                run_worker(v, i, start_fds, fds[1]);
            _exit(0);
        }
    }
    close(fds[1]);
    close(start_fds[0]);
    close(start_fds[1]);
    while (read(fds[0], &s, sizeof s) == (ssize_t)sizeof s)
        record_section(v, &s);
    close(fds[0]);
    while (wait(NULL) > 0 || errno == EINTR)
        ;
}

/* ---- Checks ---- */

static int compare_entry_time(const void *a, const void *b)
{
    const struct critical_section *x = a, *y = b;

    return (x->enter_ns > y->enter_ns) - (x->enter_ns < y->enter_ns);
}

/* Adds one critical section to the statistics, and checks it for an overlap and for a fencing token
 * out of order. The sections must be passed in the order in which they were entered. */
static void tally_section(struct verify *v, const struct critical_section *s)
{
    struct name_stats *t = &v->names[s->name];
    int64_t idle_ns = s->enter_ns - t->latest_leave_ns;

    v->n_overlaps += idle_ns < 0;
    v->n_misordered += t->n_sections > 0 && s->token <= t->latest_token;
    if (idle_ns >= 0 && s->request_ns < t->latest_leave_ns) {
        t->n_handoffs++;
        t->n_slow_handoffs += idle_ns > SLOW_HANDOFF_MS * NS_PER_MS;
        t->handoffs_ns += idle_ns;
    }
    t->n_sections++;
    t->per_worker[s->worker]++;
    t->latest_token = s->token;
    t->latest_leave_ns = MAX(t->latest_leave_ns, s->leave_ns);
}

static int count_starved(const struct verify *v, const struct name_stats *t)
{
    size_t most = 0;
    int n_starved = 0;

    for (int i = 0; i < v->n_workers; i++)
        most = MAX(most, t->per_worker[i]);
    for (int i = 0; i < v->n_workers; i++)
        n_starved += t->per_worker[i] * STARVED_RATIO < most;
    return v->is_fair && most >= STARVED_MIN_GRANTS ? n_starved : 0;
}

static bool has_slow_handoffs(const struct name_stats *t)
{
    return t->n_slow_handoffs > 1 &&
           t->n_slow_handoffs * 100 >= t->n_handoffs * SLOW_HANDOFF_PERCENT;
}

static bool is_unusable(const struct name_stats *t)
{
    return t->n_sections == 0 && t->n_failures > 0;
}

static bool has_mutual_exclusion(const struct verify *v)
{
    return v->n_overlaps == 0 && v->n_misordered == 0 && v->n_sections > 0;
}

static bool has_passed(const struct verify *v)
{
    for (const struct name_stats *t = v->names; t < v->names + v->n_names; t++)
        if (count_starved(v, t) > 0 || has_slow_handoffs(t) || is_unusable(t))
            return false;
    return has_mutual_exclusion(v);
}

/* ---- Output ---- */

static int64_t mean_handoff_us(const struct name_stats *t)
{
    return t->n_handoffs > 0 ? t->handoffs_ns / (int64_t)t->n_handoffs / 1000 : 0;
}

static void print_timeline(const struct verify *v)
{
    size_t n = MIN(v->n_sections, TIMELINE_ROWS);
    int64_t start_ns = v->sections[0].enter_ns;
    int64_t span_ns = v->sections[n - 1].leave_ns - start_ns + 1;

    (void)printf(_("first %zu critical sections, %.1f ms:\n"), n, (double)span_ns / 1e6);
    for (const struct critical_section *s = v->sections; s < v->sections + n; s++) {
        int64_t from = (s->enter_ns - start_ns) * TIMELINE_WIDTH / span_ns;
        int64_t to = (s->leave_ns - start_ns) * TIMELINE_WIDTH / span_ns;

        (void)printf("  %2d ", s->worker + 1);
        for (int column = 0; column < TIMELINE_WIDTH; column++)
            (void)putchar(column >= from && column <= to ? '#' : ' ');
        (void)printf(" %" PRIu64 "\n", s->token);
    }
}

static void print_json(const struct verify *v)
{
    json_t *counts = json_array(), *names = json_array();

    for (int i = 0; i < v->n_workers; i++)
        (void)json_array_append_new(counts, json_integer(v->per_worker[i]));
    for (const struct name_stats *t = v->names; t < v->names + v->n_names; t++)
        (void)json_array_append_new(
            names, json_pack("{s:s,s:I,s:I,s:i,s:I,s:b}", "name", t->name, "sections",
                             (json_int_t)t->n_sections, "failures", (json_int_t)t->n_failures,
                             "starved", count_starved(v, t), "handoff_us",
                             (json_int_t)mean_handoff_us(t), "slow", has_slow_handoffs(t)));
    json_print(json_pack("{s:b,s:b,s:I,s:I,s:I,s:I,s:o,s:o}", "passed", has_passed(v), "excludes",
                         has_mutual_exclusion(v), "sections", (json_int_t)v->n_sections, "overlaps",
                         (json_int_t)v->n_overlaps, "disorders", (json_int_t)v->n_misordered,
                         "failures", (json_int_t)v->n_failures, "per_client", counts, "names",
                         names));
}

static void print_name(const struct verify *v, const struct name_stats *t)
{
    (void)printf(_("%s: %zu grants, %.1f ms per handoff\n"), t->name, t->n_sections,
                 (double)mean_handoff_us(t) / 1000);
    if (count_starved(v, t) > 0)
        (void)printf(
            _("  FAILED: clients starve: %d got less than a quarter of the grants of another\n"),
            count_starved(v, t));
    if (has_slow_handoffs(t))
        (void)printf(_("  FAILED: slow handoffs: %zu of %zu took more than %d ms\n"),
                     t->n_slow_handoffs, t->n_handoffs, SLOW_HANDOFF_MS);
    if (is_unusable(t))
        (void)puts(_("  FAILED: every acquire failed"));
}

static void print_text(const struct verify *v)
{
    if (v->n_sections == 0) {
        (void)puts(_("result: the lock was never acquired"));
        return;
    }
    print_timeline(v);
    for (int i = 0; i < v->n_names; i++)
        print_name(v, &v->names[i]);
    (void)printf(_("%zu critical sections; per process:"), v->n_sections);
    for (int i = 0; i < v->n_workers; i++)
        (void)printf(" %lld", v->per_worker[i]);
    (void)printf(_("\noverlaps: %zu   tokens out of order: %zu   not granted or lost: %zu\n"),
                 v->n_overlaps, v->n_misordered, v->n_failures);
    if (has_passed(v))
        (void)puts(_("result: mutual exclusion held"));
    else if (has_mutual_exclusion(v))
        (void)puts(_(
            "result: FAILED: no holders overlapped, but clients were not served properly; run pawl doctor"));
    else
        (void)puts(_("result: MUTUAL EXCLUSION OR TOKEN ORDER WAS VIOLATED"));
}

/* ---- The command ---- */

/* Checks all recorded critical sections, prints the result, and returns the exit code. */
static int check_sections(struct verify *v)
{
    if (v->n_sections > 1)
        qsort(v->sections, v->n_sections, sizeof *v->sections, compare_entry_time);
    for (size_t i = 0; i < v->n_sections; i++)
        tally_section(v, &v->sections[i]);
    if (common_options.json)
        print_json(v);
    else
        print_text(v);
    if (v->n_failures > 0)
        print_error(_("last failure: %s"), result_text(v->last_failure));
    if (v->n_sections == 0 && is_failure(v->last_failure))
        return exit_code_for(v->last_failure);
    if (v->n_sections == 0 && v->n_failures == 0 && v->timed_out)
        return EXIT_BUSY;
    return has_passed(v) ? EXIT_OK : EXIT_NO;
}

/* Tests the connection before the workers start, so that a problem is reported once instead of by
 * every worker. Returns an exit code. */
static int check_connection(struct verify *v)
{
    struct pawl_client *client = NULL;
    int rc = client_open(&client);

    if (rc == 0)
        rc = client_probe(client);
    if (rc != 0)
        rc = print_failure("verify", rc);
    else
        v->is_fair = (pawl_client_capabilities(client) & PAWL_CAP_FIFO) != 0;
    pawl_client_close(client);
    return rc;
}

static void choose_names(struct verify *v, const char *name)
{
    int64_t min_grants_ms = MIN_GRANTS_PER_WORKER * v->n_workers * v->hold_ms;
    int64_t n_in_time = v->seconds * 1000 / MAX(min_grants_ms, MIN_NAME_MS);

    v->n_names = store_is_redis() ? (int)MAX(MIN(n_in_time, MAX_NAMES), 1) : 1;
    for (int i = 0; i < v->n_names; i++)
        v->names[i].name = format_text("%s%s", name, suffixes[i]);
}

int command_verify(int argc, char **argv)
{
    struct verify v = { .n_workers = 4, .seconds = 5, .hold_ms = 2 };
    const struct option_spec specs[] = {
        { "clients", OPTION_NUMBER, &v.n_workers, .min = 1, .max = MAX_WORKERS },
        { "seconds", OPTION_NUMBER, &v.seconds, .min = 1, .max = 3600 },
        { "hold", OPTION_DURATION, .variable = &v.hold_ms },
        { 0 },
    };
    int rc;

    options_parse(argc, argv, specs);
    if (argc - optind != 1)
        exit_usage(_("expected one lock name"));
    if (v.hold_ms > 60000)
        exit_usage(_("--hold must be from 0 to 60s, not %s"), format_duration(v.hold_ms));
    options_finish();
    choose_names(&v, argv[optind]);
    rc = check_connection(&v);
    if (rc == 0) {
        run_workers(&v);
        rc = check_sections(&v);
    }
    free(v.sections);
    return rc;
}
