/* pawl lease: recommends a lease and a maximum hold from observed hold times. */
#include <getopt.h>
#include <math.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/hold_buckets.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "sys/clock.h"

/* The longest lease that is recommended. It is pawl's default lease, and the longest one that is
 * granted on Sentinel and Cluster by default. */
#define LONGEST_LEASE_MS 30000

/* One bucket of the histogram: `n` holds that each lasted `ms` milliseconds. */
struct bucket {
    int64_t ms;
    size_t n;
};

/* A histogram of hold times. */
struct hold_histogram {
    struct bucket *buckets;
    size_t n_buckets;
    size_t n;        /* total number of holds */
    size_t n_active; /* holds that were still active when sampling ended */
};

static void add_holds(struct hold_histogram *h, int64_t ms, size_t n)
{
    h->buckets = check_allocation(reallocarray(h->buckets, h->n_buckets + 1, sizeof *h->buckets));
    h->buckets[h->n_buckets++] = (struct bucket){ ms, n };
    h->n += n;
}

/* Returns the hold time at zero-based @rank. The buckets must be sorted. */
static int64_t hold_time_at(const struct hold_histogram *h, size_t rank)
{
    const struct bucket *bucket = h->buckets;

    while (rank >= bucket->n && bucket < h->buckets + h->n_buckets - 1)
        rank -= bucket++->n;
    return bucket->ms;
}

/* Adds the holds that ended between two lock listings to the histogram, and returns their number.
 * Each counts with its age in @before plus @extra_ms. If @after is NULL, all holds count as
 * ended. */
static size_t record_ended(struct hold_histogram *holds, const struct pawl_lock_list *before,
                           const struct pawl_lock_list *after, int64_t extra_ms)
{
    size_t n = 0;

    for (size_t i = 0; i < before->n_locks; i++) {
        const struct pawl_lock_info *lock = before->locks[i], *current = list_find(after, lock);

        for (size_t j = 0; j < lock->holders_len; j++) {
            if (lock->holders[j]->held_ms < 0 || lock->holders[j]->count == 0 ||
                lock_find_holder(current, lock->holders[j]) != NULL)
                continue;
            add_holds(holds, lock->holders[j]->held_ms + extra_ms, 1);
            n++;
        }
    }
    return n;
}

/* Measures hold times by listing the locks every @every_ms for @for_ms. Returns an exit code. Only
 * a failure of the first listing is fatal. */
static int sample_hold_times(const char *pattern, int64_t for_ms, int64_t every_ms,
                             struct hold_histogram *holds)
{
    int64_t end_ms = boot_ms() + for_ms, left_ms;
    struct pawl_client *client = client_open_or_exit();
    struct pawl_lock_list *before = NULL, *after = NULL;
    int rc = pawl_list(client, pattern, 0, 0, &before);
    int code = rc < 0 ? print_list_failure(rc) : EXIT_OK;

    while (before != NULL && (left_ms = end_ms - boot_ms()) > 0) {
        bool was_failing = rc < 0;

        (void)poll(NULL, 0, (int)MIN(left_ms, every_ms));
        rc = pawl_list(client, pattern, 0, 0, &after);
        if (rc == 0) {
            /* On average, a hold ends halfway between two listings, so add half an interval to its
             * last known age. */
            (void)record_ended(holds, before, after, every_ms / 2);
            pawl_lock_list_free(before);
            before = after;
        } else if (!was_failing) {
            (void)print_list_failure(rc);
        }
    }
    if (before != NULL)
        holds->n_active = record_ended(holds, before, NULL, 0);
    pawl_lock_list_free(before);
    pawl_client_close(client);
    return code;
}

static int compare_buckets(const void *a, const void *b)
{
    int64_t x = ((const struct bucket *)a)->ms;
    int64_t y = ((const struct bucket *)b)->ms;

    return (x > y) - (x < y);
}

/* Rounds @ms up to a duration that a person would choose, such as 5 s, 30 s or 10 minutes. */
static int64_t round_up(int64_t ms)
{
    static const int64_t steps[] = { 1000,    2000,    3000,    5000,     10000,    20000,
                                     30000,   60000,   120000,  300000,   600000,   1200000,
                                     1800000, 3600000, 7200000, 14400000, 28800000, 86400000 };

    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++)
        if (ms <= steps[i])
            return steps[i];
    return ms;
}

static int print_recommendation(struct hold_histogram *h)
{
    int64_t p50, p99, longest, lease, max;
    bool is_capped;

    if (h->n == 0) {
        print_error(_("no held lock was observed; increase --for, or retry under load"));
        return EXIT_NO;
    }
    qsort(h->buckets, h->n_buckets, sizeof h->buckets[0], compare_buckets);
    p50 = hold_time_at(h, h->n / 2);
    p99 = hold_time_at(h, h->n - h->n / 100 - 1);
    longest = hold_time_at(h, h->n - 1);
    /* Recommend a lease of 2.5 times the P99 hold time, so that most work finishes even if no
     * renewal succeeds. But recommend at most 30 s, and let longer work rely on renewal: a longer
     * lease would keep the lock blocked for longer after a crash. */
    is_capped = p99 * 5 / 2 > LONGEST_LEASE_MS;
    lease = is_capped ? LONGEST_LEASE_MS : round_up(p99 * 5 / 2);
    max = round_up(MAX(longest * 3, lease));
    if (common_options.json) {
        json_print(json_pack("{s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I}", "holds", (json_int_t)h->n,
                             "open", (json_int_t)h->n_active, "p50_ms", (json_int_t)p50, "p99_ms",
                             (json_int_t)p99, "longest_ms", (json_int_t)longest, "lease_ms",
                             (json_int_t)lease, "max_hold_ms", (json_int_t)max, "takeover_ms",
                             (json_int_t)lease, "outage_ms", (json_int_t)(lease * 2 / 3)));
        return EXIT_OK;
    }
    (void)printf(_("observed: %zu holds (%zu still active): median %s, P99 %s, longest %s\n"), h->n,
                 h->n_active, format_duration(p50), format_duration(p99), format_duration(longest));
    (void)printf(
        is_capped
            ? _("recommended: lease %s (automatic renewal covers longer work), maximum hold %s\n")
            : _("recommended: lease %s (2 to 3 times the P99, rounded up), maximum hold %s\n"),
        format_duration(lease), format_duration(max));
    (void)printf(_("recovery: after a crash, the next waiter acquires the lock within %s\n"),
                 format_duration(lease));
    (void)printf(_("outage tolerance: the lock survives a store outage of %s "
                   "(minus the grace period with pawl run)\n"),
                 format_duration(lease * 2 / 3));
    return EXIT_OK;
}

/* Reads hold times from a file of Prometheus metrics, and returns an exit code. Each hold is taken
 * to last as long as the upper bound of its bucket. For the +Inf bucket, the largest finite bound
 * is used. */
static int read_metrics(const char *path, struct hold_histogram *h)
{
    struct hold_buckets metrics = hold_buckets_read(path);
    size_t n_longer = 0;
    double counted = 0, longest_s = 0; /* in the current series */

    for (size_t i = 0; i < metrics.n; i++) {
        const struct hold_bucket *bucket = &metrics.buckets[i];

        if (i > 0 && strcmp(bucket->series, bucket[-1].series) != 0)
            counted = longest_s = 0;
        if (isfinite(bucket->bound_s))
            longest_s = bucket->bound_s;
        if (bucket->count <= counted)
            continue;
        if (!isfinite(bucket->bound_s))
            n_longer += (size_t)(bucket->count - counted);
        add_holds(h, (int64_t)(longest_s * 1000 + 0.5), (size_t)(bucket->count - counted));
        counted = bucket->count;
    }
    hold_buckets_free(&metrics);
    if (n_longer > 0)
        print_notice(
            _("%zu holds exceeded the largest bucket, so the recommendation may be too low"),
            n_longer);
    if (h->n > 0)
        return EXIT_OK;
    print_error(
        _("%s: no holds in a histogram named pawl_lock_hold_duration_seconds or *_hold_seconds"),
        path);
    return EXIT_NO;
}

int command_lease(int argc, char **argv)
{
    struct hold_histogram holds = { 0 };
    const char *metrics = NULL; /* the file given with --metrics; NULL to sample the store */
    int64_t for_ms = 60000, every_ms = 200;
    const struct option_spec specs[] = {
        { "for", OPTION_DURATION, .variable = &for_ms },
        { "every", OPTION_DURATION, .variable = &every_ms },
        { "metrics", OPTION_STRING, .variable = &metrics },
        { 0 },
    };
    int rc = 0;

    options_parse(argc, argv, specs);
    if (every_ms < 50 || every_ms > 60000)
        exit_usage(_("--every must be from 50ms to 60s, not %s"), format_duration(every_ms));
    if (argc - optind != (metrics == NULL ? 1 : 0))
        exit_usage(_("expected one lock name or pattern, or --metrics FILE"));
    if (metrics != NULL) {
        options_load_defaults();
        rc = read_metrics(metrics, &holds);
    } else {
        options_finish();
        rc = sample_hold_times(argv[optind], for_ms, every_ms, &holds);
    }
    if (rc == 0)
        rc = print_recommendation(&holds);
    free(holds.buckets);
    return rc;
}
