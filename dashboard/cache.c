/* Decides when the dashboard reads the store. StoreCache.cs does the same in ASP.NET Core. */
#include "cache.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/lock_info.h"
#include "common/options.h"
#include "output/message.h"
#include "settings.h"
#include "support/log.h"
#include "sys/clock.h"

/* The pause after a scan is this many times as long as the scan. While scans take a steady time,
 * they use less than 5 % of the store's time. */
#define PAUSE_FACTOR 20
/* A pause is at most twice as long as the previous one, plus this time. */
#define PAUSE_STEP_MS 1000
/* Stands in for the previous pause at the first scan, and so limits the first pause to 15 s. */
#define ASSUMED_PAUSE_MS 7000
/* The time between two runs of the store checks, while one fails or counts a recovery down. */
#define RECHECK_MS 3000
#define PROBE_NAME "pawl-dashboard"

struct cache {
    int (*refresh)(struct cache *cache);
    pthread_mutex_t mutex; /* guards the members below */
    struct snapshot snapshot;
    int64_t next_refresh_ms; /* until then, requests send nothing to the store */
    int64_t loaded_ms;       /* when the last load began */
    int64_t due_ms;          /* when the data must be loaded again */
    int64_t pause_ms;        /* the time from the end of a load to due_ms */
    uint64_t epoch;          /* the store_epoch() at the end of the store checks */
    bool is_denied;          /* the last load lacked a permission, and that has been logged */
};

static const struct settings *config;
static struct pawl_client *client;
static atomic_uint n_changes; /* how often an outage or a refusal has begun or ended */

static enum urgency urgency_of(const struct row *row)
{
    if (row->verdict > VERDICT_FOREIGN)
        return URGENCY_PROBLEM;
    for (size_t i = 0; i < row->lock->holders_len; i++)
        if (row->lock->holders[i]->long_hold)
            return URGENCY_LONG_HOLD;
    if (is_healthy_leader(row->lock, row->holder))
        return URGENCY_LEADER;
    if (row->lock->n_waiters > 0)
        return URGENCY_WAITERS;
    return row->verdict == VERDICT_MIN_HOLD ? URGENCY_MIN_HOLD : URGENCY_HELD;
}

/* The most urgent locks come first, and among those the oldest. */
static int compare_rows(const void *a, const void *b)
{
    const struct row *x = a, *y = b;

    if (x->urgency != y->urgency)
        return (int)y->urgency - (int)x->urgency;
    if (x->urgency == URGENCY_PROBLEM && x->verdict != y->verdict)
        return (int)y->verdict - (int)x->verdict;
    if (x->holder->held_ms != y->holder->held_ms)
        return x->holder->held_ms < y->holder->held_ms ? 1 : -1;
    return info_compare_names(&x->lock, &y->lock);
}

/* Logs a missing permission once, until it has been granted. @detail is NULL if none is missing. */
static void log_denial(struct cache *cache, const char *task, const char *detail)
{
    if (detail != NULL && !cache->is_denied)
        log_line(LOG_WARN, "no permission to %s: %s%s", task, detail,
                 acl_may_help(detail) ? "; pawl acl --operator prints the required ACL rule" : "");
    cache->is_denied = detail != NULL;
}

static void clear_snapshot(struct snapshot *snapshot)
{
    pawl_lock_list_free(snapshot->list);
    pawl_report_free(snapshot->report);
    free(snapshot->rows);
    *snapshot = (struct snapshot){ .refusals = snapshot->refusals };
}

/* ==== The lock list ==== */

static int scan_locks(struct cache *cache)
{
    struct snapshot *s = &cache->snapshot;
    int rc = pawl_list(client, config->pattern, PAWL_LIST_TRACES, config->max_keys, &s->list);

    /* Protected mode refuses every remote client, whichever permissions its user has. */
    if (rc == PAWL_ENOPERM && strstr(pawl_error_detail(), "protected mode") != NULL)
        rc = PAWL_ECONNECT;
    log_denial(cache, "list the locks", rc == PAWL_ENOPERM ? pawl_error_detail() : NULL);
    if (rc < 0)
        return rc;
    s->rows = calloc(s->list->n_locks + 1, sizeof *s->rows);
    if (s->rows == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < s->list->n_locks; i++) {
        const struct pawl_lock_info *lock = s->list->locks[i];
        const struct pawl_owner_info *holder = info_worst_holder(lock);

        s->rows[i] = (struct row){ lock, holder, .verdict = holder_verdict(lock, holder) };
        s->rows[i].urgency = urgency_of(&s->rows[i]);
    }
    qsort(s->rows, s->list->n_locks, sizeof *s->rows, compare_rows);
    return 0;
}

/* Checks that the store replies, by reading one lock, and then whether it refuses grants. A store
 * that denies the read has replied. If only the second step fails, the store checks show why. */
static int probe_store(struct snapshot *s)
{
    struct pawl_lock_list *list = NULL;
    int rc = pawl_list(client, PROBE_NAME, 0, 0, &list);

    pawl_lock_list_free(list);
    pawl_report_free(s->refusals);
    s->refusals = NULL;
    if (rc < 0 && rc != PAWL_ENOPERM)
        return rc;
    (void)pawl_diagnose(client, PAWL_DIAGNOSE_REFUSALS, &s->refusals);
    return 0;
}

/* Probes the store, and scans it if the pause has ended or the last attempt has failed.
 *
 * A stall must not lengthen the pause, or the page would freeze just when an operator needs it. So
 * the probe waits for the end of a stall before the scan is timed. A stall can also begin during
 * the scan, so the pause grows only step by step. */
static int refresh_locks(struct cache *cache)
{
    int rc = probe_store(&cache->snapshot);
    int64_t duration_ms;

    if (rc < 0 || (cache->snapshot.list != NULL && boot_ms() < cache->due_ms))
        return rc;
    clear_snapshot(&cache->snapshot);
    cache->loaded_ms = boot_ms();
    rc = scan_locks(cache);
    if (rc < 0)
        return rc;
    duration_ms = cache->snapshot.duration_ms = boot_ms() - cache->loaded_ms;
    cache->pause_ms = MIN(PAUSE_FACTOR * duration_ms, 2 * cache->pause_ms + PAUSE_STEP_MS);
    cache->due_ms = boot_ms() + cache->pause_ms;
    return 0;
}

/* ==== The store checks ==== */

/* Returns a number that changes with each outage or refusal. It counts new connections too, because
 * a server can restart with other settings between two probes. */
static uint64_t store_epoch(void)
{
    struct pawl_stats stats = { .size = sizeof stats };

    (void)pawl_client_stats(client, &stats);
    return stats.connects + n_changes;
}

static int refresh_report(struct cache *cache)
{
    struct snapshot *s = &cache->snapshot;
    int64_t interval_ms = config->check_interval_ms;
    const char *denial;
    int rc;

    if (s->report != NULL && boot_ms() < cache->due_ms && cache->epoch == store_epoch())
        return 0;
    clear_snapshot(s);
    cache->loaded_ms = boot_ms();
    rc = pawl_diagnose(client, PAWL_DIAGNOSE_READ_ONLY, &s->report);
    denial = rc == PAWL_ENOPERM ? pawl_error_detail() : NULL;
    for (size_t i = 0; rc == PAWL_OK && i < s->report->n_findings; i++) {
        const struct pawl_finding *finding = s->report->findings[i];

        if (strcmp(finding->id, "permission") == 0)
            denial = finding->message;
        if (finding->severity == PAWL_SEVERITY_FAIL || strcmp(finding->id, "recovering") == 0)
            interval_ms = MIN(interval_ms, RECHECK_MS);
    }
    log_denial(cache, "run all store checks", denial);
    cache->due_ms = boot_ms() + interval_ms;
    cache->epoch = store_epoch();
    return rc;
}

/* ==== Sharing ==== */

static struct cache caches[] = {
    [CACHE_LOCKS] = { refresh_locks, PTHREAD_MUTEX_INITIALIZER, .pause_ms = ASSUMED_PAUSE_MS },
    [CACHE_REPORT] = { .refresh = refresh_report, .mutex = PTHREAD_MUTEX_INITIALIZER },
};

/* Returns -1 if the store could not be probed. */
static int64_t count_refusals(const struct snapshot *s)
{
    return s->refusals != NULL ? (int64_t)s->refusals->n_findings : -1;
}

/* Errors are cached too, so that many viewers do not multiply the load on a failing store. */
static void refresh_cache(struct cache *cache)
{
    struct snapshot *s = &cache->snapshot;
    bool had_failed = s->result < 0;
    int64_t start_ms = boot_ms(), n_refusals = count_refusals(s);
    int rc = cache->refresh(cache);

    if (rc < 0) {
        clear_snapshot(s);
        s->result = rc;
        s->duration_ms = boot_ms() - start_ms;
        (void)snprintf(s->detail, sizeof s->detail, "%s", pawl_error_detail());
    }
    if (cache == &caches[CACHE_LOCKS] &&
        (had_failed != (rc < 0) || n_refusals != count_refusals(s)))
        n_changes++;
    cache->next_refresh_ms = boot_ms() + config->interval_ms;
}

const struct snapshot *cache_open(enum cache_kind kind)
{
    struct cache *cache = &caches[kind];

    pthread_mutex_lock(&cache->mutex);
    if (boot_ms() >= cache->next_refresh_ms)
        refresh_cache(cache);
    cache->snapshot.age_ms = boot_ms() - cache->loaded_ms;
    cache->snapshot.next_ms = MAX(cache->due_ms, cache->next_refresh_ms) - boot_ms();
    return &cache->snapshot;
}

void cache_close(enum cache_kind kind)
{
    pthread_mutex_unlock(&caches[kind].mutex);
}

int caches_init(const struct settings *settings)
{
    struct pawl_client_options options = common_options.client;

    config = settings;
    options.flags = common_options.insecure ? PAWL_TLS_INSECURE : 0u;
    log_attach(&options);
    return pawl_client_open(common_options.url, &options, &client);
}

void caches_destroy(void)
{
    clear_snapshot(&caches[CACHE_LOCKS].snapshot);
    clear_snapshot(&caches[CACHE_REPORT].snapshot);
    pawl_report_free(caches[CACHE_LOCKS].snapshot.refusals);
    pawl_client_close(client);
}
