/* Builds the JSON replies and the metrics from the caches. */
#include "api.h"

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cache.h"
#include "command.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/printable.h"
#include "search.h"

#define CHECKS_WAIT_S 1
#define PAGE_DEFAULT 100
#define PAGE_MAX 10000

struct totals {
    json_int_t locks, holders, waiters, longest_hold_ms, longest_wait_ms;
    const struct pawl_lock_info *longest_held; /* the lock with the oldest hold, or NULL */
};

static const char *const severity_names[] = { "ok", "info", "skipped", "warn", "fail" };
static const char *const traces_names[] = { "unknown", "found", "none" };

static const struct settings *config;
static char redacted_url[1024];
static const char *prefix;
/* The store checks of /metrics. Used only while CACHE_LOCKS is open. */
static struct {
    pthread_t thread;
    bool has_thread; /* `thread` has been started, and not yet joined */
    char *text;      /* the result of the last thread */
} checks;

/* ==== Building JSON. If memory runs out, the result is NULL and the reply is HTTP 500. ==== */

static json_t *append_or_free(json_t *array, json_t *item)
{
    if (json_array_append_new(array, item) == 0)
        return array;
    json_decref(array);
    return NULL;
}

static json_t *text_json(const char *text)
{
    char escaped[NAME_TEXT_SIZE];

    return json_string(printable_message(text, escaped, sizeof escaped));
}

static json_t *holder_json(const struct pawl_lock_info *lock, const struct pawl_owner_info *h)
{
    return json_pack("{so so sI ss sb sb sI sI sI sI sI so so}", "owner", text_json(h->owner),
                     "host", text_json(h->host), "pid", (json_int_t)h->pid, "state",
                     verdict_name(holder_verdict(lock, h)), "revoked", h->revoked, "long_hold",
                     h->long_hold, "count", (json_int_t)h->count, "token", (json_int_t)h->token,
                     "held_ms", (json_int_t)h->held_ms, "remaining_ms", (json_int_t)h->remaining_ms,
                     "lease_ms", (json_int_t)h->lease_ms, "break_command", command_json(lock, h),
                     "break_now_command", command_now_json(lock, h));
}

static json_t *waiter_json(const struct pawl_owner_info *w)
{
    return json_pack("{so so sI ss sI}", "owner", text_json(w->owner), "host", text_json(w->host),
                     "pid", (json_int_t)w->pid, "mode", mode_name(w->mode), "waiting_ms",
                     (json_int_t)w->waiting_ms);
}

static json_t *lock_json(const struct row *row)
{
    const struct pawl_lock_info *lock = row->lock;
    json_t *holders = json_array(), *waiters = json_array();
    char name[NAME_TEXT_SIZE];

    (void)printable(lock->name, lock->name_len, name, sizeof name);
    for (size_t i = 0; i < lock->holders_len; i++)
        holders = append_or_free(holders, holder_json(lock, lock->holders[i]));
    for (size_t i = 0; i < lock->waiters_len; i++)
        waiters = append_or_free(waiters, waiter_json(lock->waiters[i]));
    return json_pack("{ss ss ss si sI sI so so}", "name", name, "state", verdict_name(row->verdict),
                     "mode", mode_name(lock->mode), "limit", lock->limit, "n_holders",
                     (json_int_t)lock->n_holders, "n_waiters", (json_int_t)lock->n_waiters,
                     "holders", holders, "waiters", waiters);
}

static json_t *finding_json(const struct pawl_finding *f)
{
    json_t *args = json_array();

    for (size_t i = 0; i < f->n_args; i++)
        args = append_or_free(args, text_json(f->args[i]));
    return json_pack("{ss ss so so ss ss so}", "severity", severity_names[f->severity], "id", f->id,
                     "server", text_json(f->server), "message", text_json(f->message), "fix",
                     f->fix, "format", f->format, "args", args);
}

/* @report may be NULL. */
static json_t *findings_json(const struct pawl_report *report)
{
    json_t *findings = json_array();

    for (size_t i = 0; report != NULL && i < report->n_findings; i++)
        findings = append_or_free(findings, finding_json(report->findings[i]));
    return findings;
}

static struct totals compute_totals(const struct pawl_lock_list *list)
{
    struct totals t = { .locks = (json_int_t)list->n_locks };

    for (size_t i = 0; i < list->n_locks; i++) {
        const struct pawl_lock_info *lock = list->locks[i];

        t.holders += (json_int_t)lock->n_holders;
        t.waiters += (json_int_t)lock->n_waiters;
        if (is_healthy_leader(lock, lock->holders[0]))
            continue;
        for (size_t j = 0; j < lock->holders_len; j++) {
            if (pawl_holder_state(lock, lock->holders[j]) == PAWL_HOLDER_MIN_HOLD) {
                /* Do not count a holder that has released the lock and remains only for its minimum
                 * hold time. */
                t.holders--;
            } else if (lock->holders[j]->held_ms > t.longest_hold_ms) {
                t.longest_hold_ms = lock->holders[j]->held_ms;
                t.longest_held = lock;
            }
        }
        for (size_t j = 0; j < lock->waiters_len; j++)
            t.longest_wait_ms = MAX(t.longest_wait_ms, lock->waiters[j]->waiting_ms);
    }
    return t;
}

static json_t *totals_json(struct totals t)
{
    char name[NAME_TEXT_SIZE] = "";

    if (t.longest_held != NULL)
        (void)printable(t.longest_held->name, t.longest_held->name_len, name, sizeof name);
    return json_pack("{ss sI sI sI sI sI}", "longest_hold_name", name, "locks", t.locks, "holders",
                     t.holders, "waiters", t.waiters, "longest_hold_ms", t.longest_hold_ms,
                     "longest_wait_ms", t.longest_wait_ms);
}

/* ==== Routes ==== */

void reply_problem(struct http_request *request, unsigned status, const char *message)
{
    http_reply_json(request, status,
                    json_pack("{si so}", "status", (int)status, "message", text_json(message)));
}

/* Returns the numeric query parameter @name, or @fallback if it is missing. If it is not a number
 * from 0 to @max, replies with HTTP 400 and returns -1. */
static long query_count(struct http_request *request, const char *name, long fallback, long max)
{
    const char *text = http_query(request, name);
    long count = text == NULL ? fallback : parse_count(text, max);
    char message[128];

    if (count < 0) {
        (void)snprintf(message, sizeof message, "%s is '%.32s'; expected 0 to %ld", name, text,
                       max);
        reply_problem(request, 400, message);
    }
    return count;
}

static void reply_unavailable(struct http_request *request, int result, const char *message,
                              const char *detail)
{
    http_reply_json(request, 503,
                    json_pack("{si ss ss so so so}", "status", 503, "code",
                              pawl_result_name(result), "message", message, "detail",
                              text_json(detail), "store", text_json(redacted_url), "prefix",
                              text_json(prefix)));
}

/* Returns how each row matches the request's filters, as an allocated array, or NULL. */
static enum match *match_rows(struct http_request *request, const struct snapshot *snapshot,
                              bool only_contended)
{
    const char *query = http_query(request, "q"), *exact = http_query(request, "name");
    enum match *matches = calloc(snapshot->list->n_locks + 1, sizeof *matches);
    char name[NAME_TEXT_SIZE];
    struct search search;

    search_prepare(&search, query != NULL ? query : "", snapshot->list);
    for (size_t i = 0; matches != NULL && i < snapshot->list->n_locks; i++) {
        const struct pawl_lock_info *lock = snapshot->rows[i].lock;

        if ((only_contended && lock->n_waiters == 0) ||
            (exact != NULL &&
             strcmp(printable(lock->name, lock->name_len, name, sizeof name), exact) != 0))
            matches[i] = MATCH_NONE;
        else
            matches[i] = search_match(&search, lock);
    }
    return matches;
}

static void reply_locks(struct http_request *request, const struct snapshot *snapshot)
{
    long offset = query_count(request, "offset", 0, 1000000000);
    long limit = query_count(request, "limit", PAGE_DEFAULT, PAGE_MAX);
    long contended = query_count(request, "contended", 0, 1);
    json_int_t matched = 0;

    if (offset < 0 || limit < 0 || contended < 0)
        return;
    /* A missing folder is an error only on the page. It does not make locks fail, because the first
     * lock creates the folder, so the metrics count the store as up. */
    if (snapshot->list->traces == PAWL_TRACES_NO_FOLDER) {
        reply_unavailable(request, PAWL_EADDRESS, "The lock folder does not exist", "");
        return;
    }
    enum match *matches = match_rows(request, snapshot, contended != 0);
    json_t *locks = matches != NULL ? json_array() : NULL;
    for (enum match best = MATCH_EXACT_NAME; matches != NULL && best < MATCH_NONE; best++) {
        for (size_t i = 0; i < snapshot->list->n_locks; i++) {
            if (matches[i] != best)
                continue;
            if (matched >= offset && matched < offset + limit)
                locks = append_or_free(locks, lock_json(&snapshot->rows[i]));
            matched++;
        }
    }
    free(matches);
    json_t *reply = json_pack(
        "{so so so ss so sI sI sb sb sI so so sI so}", "store", text_json(redacted_url), "prefix",
        text_json(prefix), "pattern", text_json(config->pattern), "traces",
        traces_names[snapshot->list->traces], "break_variables", command_variables_json(), "age_ms",
        (json_int_t)snapshot->age_ms, "next_scan_ms", (json_int_t)snapshot->next_ms, "truncated",
        snapshot->list->truncated, "may_miss_shards", snapshot->list->may_miss_shards,
        "n_unreadable", (json_int_t)snapshot->list->n_unreadable, "refusals",
        findings_json(snapshot->refusals), "totals", totals_json(compute_totals(snapshot->list)),
        "matched", matched, "locks", locks);
    http_reply_json(request, 200, reply);
}

static void reply_doctor(struct http_request *request, const struct snapshot *snapshot)
{
    http_reply_json(request, 200,
                    json_pack("{ss sI so}", "worst", severity_names[snapshot->report->worst],
                              "age_ms", (json_int_t)snapshot->age_ms, "findings",
                              findings_json(snapshot->report)));
}

static void print_gauge(FILE *out, const char *name, double value, const char *help)
{
    (void)fprintf(out, "# HELP pawl_store_%s %s\n# TYPE pawl_store_%s gauge\npawl_store_%s %.15g\n",
                  name, help, name, name, value);
}

static void print_failed_check(FILE *out, const char *id)
{
    (void)fprintf(out, "pawl_store_check_failed{check=\"%s\"} 1\n", id);
}

/* A check can fail on several servers, but Prometheus allows each series only once. */
static bool is_first_failure(const struct pawl_report *report, size_t index)
{
    for (size_t i = 0; i <= index; i++)
        if (report->findings[i]->severity == PAWL_SEVERITY_FAIL &&
            strcmp(report->findings[i]->id, report->findings[index]->id) == 0)
            return i == index;
    return false;
}

/* A thread's function. Returns the metric of the failed checks as allocated text, or NULL. */
static void *format_failed_checks(void *arg)
{
    const struct snapshot *snapshot;
    char *text = NULL;
    size_t size;
    FILE *out = open_memstream(&text, &size);

    (void)arg;
    if (out == NULL)
        return NULL;
    (void)fputs("# HELP pawl_store_check_failed 1 for each store check that fails.\n"
                "# TYPE pawl_store_check_failed gauge\n",
                out);
    snapshot = cache_open(CACHE_REPORT);
    if (snapshot->result == PAWL_OK) {
        for (size_t i = 0; i < snapshot->report->n_findings; i++)
            if (is_first_failure(snapshot->report, i))
                print_failed_check(out, snapshot->report->findings[i]->id);
    } else {
        print_failed_check(out, pawl_result_name(snapshot->result));
    }
    cache_close(CACHE_REPORT);
    (void)fclose(out);
    return text;
}

/* With a distant store or a hung Redlock node, the checks can outlast Prometheus's scrape timeout.
 * So a scrape waits only briefly for them, and otherwise prints their previous result. */
static void print_failed_checks(FILE *out)
{
    struct timespec deadline;
    void *text;

    if (!checks.has_thread)
        checks.has_thread = pthread_create(&checks.thread, NULL, format_failed_checks, NULL) == 0;
    (void)clock_gettime(CLOCK_REALTIME, &deadline);
    deadline.tv_sec += CHECKS_WAIT_S;
    if (checks.has_thread && pthread_timedjoin_np(checks.thread, &text, &deadline) == 0) {
        checks.has_thread = false;
        free(checks.text);
        checks.text = text;
    }
    if (checks.text != NULL)
        (void)fputs(checks.text, out);
}

/* Replies with the totals as Prometheus metrics. Lock names are never used as labels, because that
 * would create an unlimited number of time series. */
static void reply_metrics(struct http_request *request, const struct snapshot *snapshot)
{
    const struct pawl_report *refusals = snapshot->refusals;
    bool replies = snapshot->result == PAWL_OK || snapshot->result == PAWL_ENOPERM;
    bool has_fault = refusals != NULL && refusals->worst == PAWL_SEVERITY_FAIL;
    char text[4096];
    FILE *out = fmemopen(text, sizeof text, "w");

    if (out == NULL)
        return;
    print_gauge(out, "up", replies && !has_fault,
                "1 if the store replies, and no fault makes it refuse locks.");
    print_gauge(out, "recovering", refusals != NULL && refusals->worst == PAWL_SEVERITY_WARN,
                "1 if only a recovery period delays new locks.");
    print_gauge(out, "scan_denied", snapshot->result == PAWL_ENOPERM,
                "1 if the last scan lacked a permission.");
    print_gauge(out, "scan_seconds", (double)snapshot->duration_ms / 1000, "Duration of the scan.");
    if (snapshot->result == PAWL_OK) {
        struct totals t = compute_totals(snapshot->list);

        print_gauge(out, "scan_truncated", snapshot->list->truncated,
                    "1 if max-keys was reached, or a proxy may hide shards.");
        print_gauge(out, "unreadable_locks", (double)snapshot->list->n_unreadable,
                    "Locks in an unknown format version.");
        print_gauge(out, "locks", (double)t.locks, "Held locks.");
        print_gauge(out, "holders", (double)t.holders, "Holders, without minimum holds.");
        print_gauge(out, "waiters", (double)t.waiters,
                    "Waiters in the store's queues. More can wait inside the clients.");
        print_gauge(out, "longest_hold_seconds", (double)t.longest_hold_ms / 1000, "Oldest hold.");
        print_gauge(out, "longest_wait_seconds", (double)t.longest_wait_ms / 1000, "Oldest wait.");
    }
    if (replies)
        print_failed_checks(out);
    if (fclose(out) == 0)
        http_reply(request, 200, "text/plain; version=0.0.4; charset=utf-8", text, strlen(text));
}

static void reply_store_error(struct http_request *request, const struct snapshot *snapshot)
{
    reply_unavailable(request, snapshot->result, pawl_strerror(snapshot->result), snapshot->detail);
}

typedef void reply_fn(struct http_request *request, const struct snapshot *snapshot);

static void serve_from_cache(struct http_request *request, enum cache_kind kind, reply_fn *ok,
                             reply_fn *failed)
{
    const struct snapshot *snapshot = cache_open(kind);

    (snapshot->result == PAWL_OK ? ok : failed)(request, snapshot);
    cache_close(kind);
}

void api_handle(struct http_request *request)
{
    if (strcmp(request->path, "/api/locks") == 0)
        serve_from_cache(request, CACHE_LOCKS, reply_locks, reply_store_error);
    else if (strcmp(request->path, "/api/doctor") == 0)
        serve_from_cache(request, CACHE_REPORT, reply_doctor, reply_store_error);
    else if (strcmp(request->path, "/metrics") == 0)
        serve_from_cache(request, CACHE_LOCKS, reply_metrics, reply_metrics);
    else
        reply_problem(request, 404, "Expected /, /api/locks, /api/doctor or /metrics");
}

int api_open(const struct settings *settings)
{
    config = settings;
    (void)pawl_url_redact(common_options.url, 0, redacted_url, sizeof redacted_url);
    prefix = prefix_in_effect();
    command_init();
    search_init(prefix);
    return caches_init(settings);
}

void api_close(void)
{
    void *text;

    if (checks.has_thread && pthread_join(checks.thread, &text) == 0)
        free(text);
    free(checks.text);
    search_destroy();
    caches_destroy();
}
