/* pawl bench: measure latency and throughput on the configured store. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cmd/commands.h"
#include "common/client.h"
#include "output/exit_codes.h"
#include "output/i18n.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "sys/clock.h"

enum { OPT_SECONDS = OPT_OWN, OPT_LOCKS };

#define KEY "pawl-bench:lock"
#define MAX_SAMPLES 200000
#define MAX_IN_FLIGHT 255
#define BAR_WIDTH 50

struct bench {
    struct options *opt;
    int64_t seconds; /* Per measurement. */
    int64_t n_locks;
    struct pawl_client *clients[2];
    json_t *results;
    int64_t *samples_ns; /* Of the first MAX_SAMPLES operations. */
    size_t n_operations;
    size_t n_pending;
};

struct acquisition {
    struct bench *bench;
    int64_t start_ns;
    struct pawl_lock *lock;
    int result;
};

static void record_sample(struct bench *b, int64_t start_ns)
{
    if (b->n_operations < MAX_SAMPLES)
        b->samples_ns[b->n_operations] = boot_ns() - start_ns;
    b->n_operations++;
}

static int compare_samples(const void *a, const void *b)
{
    int64_t x = *(const int64_t *)a, y = *(const int64_t *)b;

    return (x > y) - (x < y);
}

/* Each bucket is twice as wide as the previous one. */
static void print_histogram(const int64_t *sorted_ns, size_t n)
{
    size_t end = 0;

    for (int64_t bound_ns = 1000; end < n; bound_ns *= 2) {
        size_t start = end;

        while (end < n && sorted_ns[end] <= bound_ns)
            end++;
        if (end == 0)
            continue;
        (void)printf("    <= %8.3f ms ", (double)bound_ns / 1e6);
        for (size_t i = 0; i < ((end - start) * BAR_WIDTH + n - 1) / n; i++)
            (void)putchar('#');
        (void)putchar('\n');
    }
}

static double percentile_ms(const int64_t *sorted_ns, size_t n, size_t percent)
{
    return (double)sorted_ns[(n - 1) * percent / 100] / 1e6;
}

static void report(struct bench *b, const char *id, const char *title, int64_t elapsed_ns)
{
    size_t n = b->n_operations < MAX_SAMPLES ? b->n_operations : MAX_SAMPLES;
    double rate = (double)b->n_operations * 1e9 / (double)elapsed_ns;
    double p50, p99, max;

    if (n == 0)
        return;
    qsort(b->samples_ns, n, sizeof *b->samples_ns, compare_samples);
    p50 = percentile_ms(b->samples_ns, n, 50);
    p99 = percentile_ms(b->samples_ns, n, 99);
    max = percentile_ms(b->samples_ns, n, 100);
    if (b->opt->json) {
        json_t *row =
            json_pack("{s:s,s:I,s:f,s:f,s:f,s:f}", "what", id, "n", (json_int_t)b->n_operations,
                      "per_second", rate, "p50_ms", p50, "p99_ms", p99, "max_ms", max);

        (void)json_array_append_new(b->results, row);
    } else {
        (void)printf("%-36s %9.0f/s  P50 %.3f  P99 %.3f  max %.3f ms\n", title, rate, p50, p99,
                     max);
        print_histogram(b->samples_ns, n);
    }
    b->n_operations = 0;
}

static int measure(struct bench *b, const char *id, const char *title,
                   int (*operation)(struct pawl_client *))
{
    int64_t start_ns = boot_ns(), now_ns;

    while ((now_ns = boot_ns()) < start_ns + b->seconds * 1000 * MS) {
        int rc = operation(b->clients[0]);

        if (rc != 0)
            return rc;
        record_sample(b, now_ns);
    }
    report(b, id, title, now_ns - start_ns);
    return 0;
}

static int acquire_and_release(struct pawl_client *client)
{
    struct pawl_lock *lock = NULL;
    int rc = pawl_lock_acquire(client, KEY, strlen(KEY), NULL, &lock);

    if (rc == PAWL_OK)
        rc = pawl_lock_release(lock);
    pawl_lock_free(lock);
    return rc;
}

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct acquisition *a = arg;

    a->result = result;
    a->lock = lock;
    a->bench->n_pending--;
    record_sample(a->bench, a->start_ns);
}

static void on_released(void *arg, int result)
{
    struct acquisition *a = arg;

    a->result = result;
    a->bench->n_pending--;
}

static void start_acquire(struct bench *b, struct pawl_client *client, const char *key,
                          struct acquisition *a)
{
    *a = (struct acquisition){ .bench = b, .start_ns = boot_ns() };
    a->result = pawl_lock_acquire_async(client, key, strlen(key), NULL, on_acquired, a, NULL);
    b->n_pending += a->result == PAWL_OK;
}

/* A store without a queue shows no waiters. There, one round trip has to be enough. */
static void wait_until_queued(struct pawl_client *client, int64_t deadline_ns)
{
    bool has_queue = (pawl_client_capabilities(client) & PAWL_CAP_FIFO) != 0;
    struct pawl_lock_info *info;
    bool done = false;

    while (!done && pawl_inspect(client, KEY, strlen(KEY), &info) == PAWL_OK) {
        done = !has_queue || info->n_waiters > 0 || boot_ns() > deadline_ns;
        pawl_lock_info_free(info);
    }
}

/* Measures the time from one client's release to the other client's grant. */
static int measure_handoff(struct bench *b)
{
    int64_t end_ns = boot_ns() + b->seconds * 1000 * MS, elapsed_ns = 0;
    struct pawl_lock *lock = NULL;
    int rc = pawl_lock_acquire(b->clients[0], KEY, strlen(KEY), NULL, &lock);

    for (size_t turn = 1; rc == PAWL_OK && boot_ns() < end_ns; turn++) {
        struct pawl_client *waiter = b->clients[turn % 2];
        struct acquisition next;

        start_acquire(b, waiter, KEY, &next);
        wait_until_queued(waiter, end_ns);
        next.start_ns = boot_ns();
        (void)pawl_lock_release_async(lock, NULL, NULL);
        client_wait(waiter, &b->n_pending, 0);
        elapsed_ns += boot_ns() - next.start_ns;
        pawl_lock_free(lock);
        lock = next.lock;
        rc = next.result;
    }
    pawl_lock_free(lock);
    report(b, "handoff", _("handoff to a waiter"), elapsed_ns);
    return rc;
}

static int measure_many(struct bench *b)
{
    struct acquisition *all = calloc((size_t)b->n_locks, sizeof *all);
    struct pawl_client *client = b->clients[0];
    int64_t start_ns = boot_ns();
    int rc = 0;

    if (all == NULL)
        return PAWL_ENOMEM;
    for (int64_t i = 0; i < b->n_locks; i++) {
        char key[64];

        (void)snprintf(key, sizeof key, KEY ":%lld", (long long)i);
        start_acquire(b, client, key, &all[i]);
        client_wait(client, &b->n_pending, MAX_IN_FLIGHT);
    }
    client_wait(client, &b->n_pending, 0);
    report(b, "many", _("acquire many locks concurrently"), boot_ns() - start_ns);
    /* pawl_client_close() would not wait long enough to release this many. */
    for (int64_t i = 0; i < b->n_locks; i++) {
        if (all[i].lock != NULL && pawl_lock_release_async(all[i].lock, on_released, &all[i]) == 0)
            b->n_pending++;
        pawl_lock_free(all[i].lock);
        client_wait(client, &b->n_pending, MAX_IN_FLIGHT);
    }
    client_wait(client, &b->n_pending, 0);
    for (int64_t i = 0; rc == 0 && i < b->n_locks; i++)
        rc = all[i].result;
    free(all);
    return rc;
}

static int measure_all(struct bench *b)
{
    int rc = b->samples_ns == NULL ? PAWL_ENOMEM : 0;

    for (size_t i = 0; rc == 0 && i < 2; i++) {
        rc = options_open(b->opt, &b->clients[i]);
        if (rc == 0)
            rc = client_probe(b->clients[i]);
    }
    if (rc != 0)
        return rc;
    print_notice(_("running at full speed: other users of this store will see the load"));
    rc = measure(b, "inspect", _("one round trip (inspect)"), client_probe);
    if (rc == 0)
        rc = measure(b, "pair", _("acquire and release"), acquire_and_release);
    if (rc == 0)
        rc = measure_handoff(b);
    return rc == 0 ? measure_many(b) : rc;
}

static int parse_option(void *arg, int code, char *value)
{
    struct bench *b = arg;

    if (code == OPT_LOCKS)
        return options_number(b->opt, "--locks", value, 1, 100000, &b->n_locks);
    return options_number(b->opt, "--seconds", value, 1, 60, &b->seconds);
}

int command_bench(struct options *opt, int argc, char **argv)
{
    static const struct option longs[] = {
        COMMON_LONG,
        { "seconds", required_argument, NULL, OPT_SECONDS },
        { "locks", required_argument, NULL, OPT_LOCKS },
        { NULL, 0, NULL, 0 },
    };
    struct bench b = { .opt = opt, .seconds = 2, .n_locks = 1000 };
    int rc = options_parse(opt, argc, argv, longs, parse_option, &b);

    if (rc != OPTIONS_DONE)
        return rc;
    if (argc > optind)
        return usage_error("bench", _("this command takes no arguments"));
    rc = options_finish(opt);
    if (rc != 0)
        return rc;
    b.samples_ns = calloc(MAX_SAMPLES, sizeof *b.samples_ns);
    b.results = json_array();
    rc = measure_all(&b);
    if (rc != 0)
        rc = print_failure("bench", rc);
    else if (opt->json)
        (void)json_print(json_incref(b.results), 0);
    json_decref(b.results);
    free(b.samples_ns);
    pawl_client_close(b.clients[0]);
    pawl_client_close(b.clients[1]);
    return flush_output(rc);
}
