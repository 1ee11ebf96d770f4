/* pawl lease: a lease and a maximum hold from observed hold times. */
#include <math.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "sys/clock.h"
#include "cmd/commands.h"
#include "support/duration.h"
#include "output/exit_codes.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "common/client.h"
#include "output/i18n.h"

enum { OPT_FOR = OPT_OWN, OPT_EVERY, OPT_METRICS };

/* So many holds of one length; a service's metrics count millions of them. */
struct length {
    int64_t ms;
    size_t n;
};

/* Hold times seen: of holds that ended while we looked, and of those that still go on. */
struct holds {
    struct length *lengths;
    size_t n_lengths;
    size_t room;
    size_t n;    /* of holds */
    size_t open; /* of them still going on at the end */
};

static void add(struct holds *h, int64_t ms, size_t n)
{
    if (h->n_lengths == h->room) {
        size_t room = h->room == 0 ? 256 : h->room * 2;
        struct length *more = reallocarray(h->lengths, room, sizeof *more);

        if (more == NULL)
            return;
        h->lengths = more;
        h->room = room;
    }
    h->lengths[h->n_lengths++] = (struct length){ ms, n };
    h->n += n;
}

/* The length of the hold that has @at shorter ones before it; they are in order. */
static int64_t ms_at(const struct holds *h, size_t at)
{
    const struct length *length = h->lengths;

    while (at >= length->n && length < h->lengths + h->n_lengths - 1)
        at -= length++->n;
    return length->ms;
}

/* Records the holds in `before` that are missing from `after`, which may be NULL. Returns how many.
 */
static size_t record_ended(struct holds *holds, const struct pawl_lock_list *before,
                           const struct pawl_lock_list *after, int64_t extra_ms)
{
    size_t n = 0;

    for (size_t i = 0; i < before->n_locks; i++) {
        const struct pawl_lock_info *lock = before->locks[i], *current = list_find(after, lock);

        for (size_t j = 0; j < lock->holders_len; j++) {
            if (lock->holders[j]->held_ms < 0 ||
                lock_find_holder(current, lock->holders[j]) != NULL)
                continue;
            add(holds, lock->holders[j]->held_ms + extra_ms, 1);
            n++;
        }
    }
    return n;
}

/* Polls the locks. Only a failure of the first poll is fatal. Returns an exit code. */
static int sample(const struct options *opt, const char *pattern, int64_t for_ms, int64_t every_ms,
                  struct holds *holds)
{
    int64_t end_ms = boot_ns() / MS + for_ms, left_ms;
    struct pawl_client *client = NULL;
    struct pawl_lock_list *before = NULL, *after = NULL;
    int rc, code = options_client(opt, &client);

    if (code != 0)
        return code;
    rc = pawl_list(client, pattern, 0, 0, &before);
    if (rc < 0)
        code = print_list_failure(rc);
    while (before != NULL && (left_ms = end_ms - boot_ns() / MS) > 0) {
        bool was_failing = rc < 0;

        (void)poll(NULL, 0, (int)(left_ms < every_ms ? left_ms : every_ms));
        rc = pawl_list(client, pattern, 0, 0, &after);
        if (rc == 0) {
            /* On average, a hold ends halfway between two polls. */
            (void)record_ended(holds, before, after, every_ms / 2);
            pawl_lock_list_free(before);
            before = after;
        } else if (!was_failing) {
            (void)print_list_failure(rc);
        }
    }
    if (before != NULL)
        holds->open = record_ended(holds, before, NULL, 0);
    pawl_lock_list_free(before);
    pawl_client_close(client);
    return code;
}

static int by_size(const void *a, const void *b)
{
    int64_t x = ((const struct length *)a)->ms;
    int64_t y = ((const struct length *)b)->ms;

    return (x > y) - (x < y);
}

static int64_t clamp(int64_t value, int64_t least, int64_t most)
{
    return value < least ? least : value > most ? most : value;
}

/* Up to a number that people would choose: 1, 2, 3 or 5 times a power of ten seconds. */
static int64_t rounded(int64_t ms)
{
    static const int64_t steps[] = { 1000,    2000,    3000,    5000,     10000,    20000,
                                     30000,   60000,   120000,  300000,   600000,   1200000,
                                     1800000, 3600000, 7200000, 14400000, 28800000, 86400000 };

    for (size_t i = 0; i < sizeof steps / sizeof steps[0]; i++)
        if (ms <= steps[i])
            return steps[i];
    return ms;
}

static int report(const struct options *opt, struct holds *h)
{
    int64_t p50;
    int64_t p99;
    int64_t longest;
    int64_t lease;
    int64_t most;
    char text[6][DURATION_TEXT];

    if (h->n == 0) {
        print_error(_("no held lock was observed; increase --for, or retry under load"));
        return EXIT_NO;
    }
    qsort(h->lengths, h->n_lengths, sizeof h->lengths[0], by_size);
    p50 = ms_at(h, h->n / 2);
    p99 = ms_at(h, h->n - h->n / 100 - 1);
    longest = ms_at(h, h->n - 1);
    /* With renewal the lease need not cover the work; but work that outlives its client's pauses
     * is better off with 2 to 3 times what most of it takes, within what a crash may cost. */
    lease = clamp(rounded(p99 * 5 / 2), 1000, PAWL_LEASE_MAX_MS);
    most = rounded(longest * 3 > lease ? longest * 3 : lease);
    if (opt->json) {
        json_t *o = json_pack("{s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:I}", "holds", (json_int_t)h->n,
                              "open", (json_int_t)h->open, "p50_ms", (json_int_t)p50, "p99_ms",
                              (json_int_t)p99, "longest_ms", (json_int_t)longest, "lease_ms",
                              (json_int_t)lease, "max_hold_ms", (json_int_t)most, "takeover_ms",
                              (json_int_t)lease, "outage_ms", (json_int_t)(lease * 2 / 3));

        return flush_output(json_print(o, 0));
    }
    (void)printf(_("observed: %zu holds (%zu still active): median %s, P99 %s, longest %s\n"), h->n,
                 h->open, duration_text(p50, text[0], DURATION_TEXT),
                 duration_text(p99, text[1], DURATION_TEXT),
                 duration_text(longest, text[2], DURATION_TEXT));
    (void)printf(_("recommended: lease %s (2 to 3 times the P99, rounded up), maximum hold %s\n"),
                 duration_text(lease, text[3], DURATION_TEXT),
                 duration_text(most, text[4], DURATION_TEXT));
    (void)printf(_("recovery: after a crash, the next waiter acquires the lock within %s\n"),
                 text[3]);
    (void)printf(
        _("outage tolerance: the lock survives a store outage of %s (minus the grace period with pawl run)\n"),
        duration_text(lease * 2 / 3, text[5], DURATION_TEXT));
    if (lease > 60000)
        (void)printf("%s\n", _("with automatic renewal, a 30s lease is enough even for long jobs"));
    return flush_output(0);
}

/* A histogram ..._hold_seconds of Prometheus text: each bucket's holds count as its bound, those
 * beyond the last one as that. Of several the first: the order service tells the same holds twice,
 * as its own and as its client's. */
static int read_metrics(const char *path, struct holds *h)
{
    bool opened = strcmp(path, "-") != 0;
    FILE *file = opened ? fopen(path, "re") : stdin;
    char *line = NULL;
    size_t size = 0;
    char first[128] = ""; /* name of the histogram */
    long long before = 0;
    int64_t longest = 0; /* bound of this series so far */

    if (file == NULL)
        return usage_error("lease", _("cannot read %s"), path);
    while (getline(&line, &size, file) >= 0) {
        const char *le = strstr(line, "le=\"");
        const char *value = strrchr(line, ' ');
        double bound;
        long long n;

        if (strstr(line, "_hold_seconds_bucket{") == NULL || le == NULL || value == NULL)
            continue;
        if (first[0] == '\0')
            (void)snprintf(first, sizeof first, "%.*s", (int)strcspn(line, "{"), line);
        if (strncmp(line, first, strlen(first)) != 0)
            continue;
        bound = strtod(le + 4, NULL);
        n = strtoll(value, NULL, 10);
        if (n < before)
            before = 0; /* the next series, of one without +Inf */
        if (isfinite(bound))
            longest = (int64_t)(bound * 1000);
        if (n > before)
            add(h, longest, (size_t)(n - before));
        before = isfinite(bound) ? n : 0; /* +Inf is the last of its series */
    }
    free(line);
    if (opened)
        (void)fclose(file);
    return 0;
}

struct lease {
    struct options *opt;
    const char *metrics; /* NULL: look at the store */
    int64_t for_ms;
    int64_t every_ms;
};

static int take_option(void *lease, int code, char *value)
{
    struct lease *l = lease;

    if (code == OPT_FOR)
        return options_duration(l->opt, "--for", value, &l->for_ms);
    if (code == OPT_EVERY)
        return options_duration(l->opt, "--every", value, &l->every_ms);
    l->metrics = value;
    return 0;
}

int command_lease(struct options *opt, int argc, char **argv)
{
    /* clang-format off */
    static const struct option longs[] = {
        COMMON_LONG,
        { "for", required_argument, NULL, OPT_FOR },
        { "every", required_argument, NULL, OPT_EVERY },
        { "metrics", required_argument, NULL, OPT_METRICS },
        { NULL, 0, NULL, 0 }
    };
    /* clang-format on */
    struct holds holds = { 0 };
    char text[DURATION_TEXT];
    struct lease l = { .opt = opt, .for_ms = 60000, .every_ms = 200 };
    int rc = options_parse(opt, argc, argv, longs, take_option, &l);

    if (rc != OPTIONS_DONE)
        return rc;
    if (l.every_ms < 50 || l.every_ms > 60000)
        return usage_error("lease", _("--every must be from 50ms to 60s, not %s"),
                           duration_text(l.every_ms, text, sizeof text));
    if (argc - optind != (l.metrics == NULL ? 1 : 0))
        return usage_error("lease", _("expected one lock name or pattern, or --metrics FILE"));
    if (l.metrics != NULL) {
        rc = options_load_defaults(opt);
        if (rc == 0)
            rc = read_metrics(l.metrics, &holds);
    } else {
        rc = options_finish(opt);
        if (rc == 0)
            rc = sample(opt, argv[optind], l.for_ms, l.every_ms, &holds);
    }
    if (rc == 0)
        rc = report(opt, &holds);
    free(holds.lengths);
    return rc;
}
