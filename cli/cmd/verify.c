/* pawl verify: test mutual exclusion. Worker processes contend for a lock and report their critical
 * sections. They share this host's clock, so any overlap is a violation. */
#include <errno.h>
#include <getopt.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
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

/* Short, because an interrupted run leaves the lock held for one lease. */
#define LEASE_MS 5000
/* The last acquire may outlast the run by this much. A wait timeout shorter than one round trip
 * returns PAWL_EINDETERMINATE, which would be reported as a failure of a healthy server. */
#define DRAIN_MS 2000
#define RETRY_MS 50
#define MAX_WORKERS 200
#define TIMELINE_ROWS 20
#define TIMELINE_WIDTH 50

/* Smaller than PIPE_BUF, so workers write it atomically. */
struct section {
    int64_t enter_ns;
    int64_t leave_ns;
    uint64_t token;
    int worker;
    int result; /* PAWL_OK if the lock was held throughout. */
};

struct verify {
    const char *name;
    int64_t n_workers;
    int64_t seconds;
    int64_t hold_ms;
    struct section *sections;
    size_t n_sections;
    json_int_t per_worker[MAX_WORKERS];
    size_t n_failures;
    int last_failure;
    bool timed_out;
};

static void run_worker(const struct verify *v, int worker, int out_fd)
{
    struct pawl_lock_options request = { PAWL_SIZE, .lease_ms = LEASE_MS,
                                         .max_hold_ms = PAWL_UNLIMITED };
    struct pawl_client *client = client_open_or_exit();
    int64_t end_ns = boot_ns() + v->seconds * 1000 * MS;

    for (int64_t left_ms = v->seconds * 1000; left_ms > 0; left_ms = (end_ns - boot_ns()) / MS) {
        struct section s = { .worker = worker };
        struct pawl_lock *lock = NULL;

        request.wait_ms = left_ms + DRAIN_MS;
        s.result = pawl_lock_acquire(client, v->name, &request, &lock);
        if (s.result == PAWL_OK) {
            s.token = pawl_lock_token(lock);
            s.enter_ns = boot_ns();
            if (s.enter_ns < end_ns)
                (void)poll(NULL, 0, (int)v->hold_ms);
            s.leave_ns = boot_ns();
            s.result = pawl_lock_check(lock);
            pawl_lock_free(lock);
        }
        if (write(out_fd, &s, sizeof s) != (ssize_t)sizeof s)
            break;
        if (s.result != PAWL_OK)
            (void)poll(NULL, 0, RETRY_MS);
    }
    pawl_client_close(client);
}

static void record_section(struct verify *v, const struct section *s)
{
    if (s->result == PAWL_OK) {
        v->sections = check_allocation(reallocarray(v->sections, v->n_sections + 1, sizeof *s));
        v->sections[v->n_sections++] = *s;
        v->per_worker[s->worker]++;
    } else if (s->result == PAWL_EBUSY) {
        v->timed_out = true;
    } else {
        v->n_failures++;
        v->last_failure = s->result;
    }
}

/* Exits if a worker cannot be started. The others then die with this process. */
static void run_workers(struct verify *v)
{
    pid_t parent = getpid();
    struct section s;
    int fds[2];

    if (pipe(fds) < 0)
        exit_program(print_system_error("verify"));
    for (int i = 0; i < v->n_workers; i++) {
        pid_t pid = fork();

        if (pid < 0)
            exit_program(print_system_error("verify"));
        if (pid == 0) {
            (void)prctl(PR_SET_PDEATHSIG, SIGKILL);
            close(fds[0]);
            if (getppid() == parent)
                run_worker(v, i, fds[1]);
            _exit(0);
        }
    }
    close(fds[1]);
    while (read(fds[0], &s, sizeof s) == (ssize_t)sizeof s)
        record_section(v, &s);
    close(fds[0]);
    while (wait(NULL) > 0 || errno == EINTR)
        ;
}

static int compare_entry_time(const void *a, const void *b)
{
    const struct section *x = a, *y = b;

    return (x->enter_ns > y->enter_ns) - (x->enter_ns < y->enter_ns);
}

static void print_timeline(const struct verify *v)
{
    size_t n = v->n_sections < TIMELINE_ROWS ? v->n_sections : TIMELINE_ROWS;
    int64_t start_ns = v->sections[0].enter_ns;
    int64_t span_ns = v->sections[n - 1].leave_ns - start_ns + 1;

    (void)printf(_("first %zu critical sections, %.1f ms:\n"), n, (double)span_ns / 1e6);
    for (const struct section *s = v->sections; s < v->sections + n; s++) {
        int64_t from = (s->enter_ns - start_ns) * TIMELINE_WIDTH / span_ns;
        int64_t to = (s->leave_ns - start_ns) * TIMELINE_WIDTH / span_ns;

        (void)printf("  %2d ", s->worker + 1);
        for (int column = 0; column < TIMELINE_WIDTH; column++)
            (void)putchar(column >= from && column <= to ? '#' : ' ');
        (void)printf(" %" PRIu64 "\n", s->token);
    }
}

static void print_results(const struct verify *v, size_t overlaps, size_t misordered, bool passed)
{
    if (common_options.json) {
        json_t *counts = json_array();

        for (int i = 0; i < v->n_workers; i++)
            (void)json_array_append_new(counts, json_integer(v->per_worker[i]));
        json_print(json_pack("{s:b,s:I,s:I,s:I,s:I,s:o}", "excludes", passed, "sections",
                             (json_int_t)v->n_sections, "overlaps", (json_int_t)overlaps,
                             "disorders", (json_int_t)misordered, "failures",
                             (json_int_t)v->n_failures, "per_client", counts));
    } else if (v->n_sections == 0) {
        (void)puts(_("result: the lock was never acquired"));
    } else {
        print_timeline(v);
        (void)printf(_("%zu critical sections; per process:"), v->n_sections);
        for (int i = 0; i < v->n_workers; i++)
            (void)printf(" %lld", v->per_worker[i]);
        (void)printf(_("\noverlaps: %zu   tokens out of order: %zu   not granted or lost: %zu\n"),
                     overlaps, misordered, v->n_failures);
        (void)puts(passed ? _("result: mutual exclusion held")
                          : _("result: MUTUAL EXCLUSION OR TOKEN ORDER WAS VIOLATED"));
    }
}

/* Returns the exit code. */
static int check_sections(struct verify *v)
{
    size_t overlaps = 0, misordered = 0;
    int64_t latest_leave_ns = 0;
    bool passed;

    if (v->n_sections > 1)
        qsort(v->sections, v->n_sections, sizeof *v->sections, compare_entry_time);
    for (size_t i = 0; i < v->n_sections; i++) {
        const struct section *s = &v->sections[i];

        overlaps += s->enter_ns < latest_leave_ns;
        misordered += i > 0 && s->token <= s[-1].token;
        latest_leave_ns = s->leave_ns > latest_leave_ns ? s->leave_ns : latest_leave_ns;
    }
    passed = overlaps == 0 && misordered == 0 && v->n_sections > 0;
    print_results(v, overlaps, misordered, passed);
    if (v->n_failures > 0)
        print_error(_("last failure: %s"), result_text(v->last_failure));
    if (v->n_sections == 0 && is_failure(v->last_failure))
        return exit_code_for(v->last_failure);
    if (v->n_sections == 0 && v->n_failures == 0 && v->timed_out)
        return EXIT_BUSY;
    return passed ? EXIT_OK : EXIT_NO;
}

/* Reports a connection problem once, instead of once per worker. Returns an exit code. */
static int check_connection(void)
{
    struct pawl_client *client = NULL;
    int rc = client_open(&client);

    if (rc == 0)
        rc = client_probe(client);
    if (rc != 0)
        rc = print_failure("verify", rc);
    pawl_client_close(client);
    return rc;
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
    v.name = argv[optind];
    options_finish();
    rc = check_connection();
    if (rc == 0) {
        run_workers(&v);
        rc = check_sections(&v);
    }
    free(v.sections);
    return rc;
}
