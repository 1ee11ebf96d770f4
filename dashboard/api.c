/* Serves all requests from two shared caches: the lock list and the doctor's report. The request
 * that finds a cache expired reloads it. Nothing else reads the store. */
#include "api.h"

#include <locale.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>
#include <wchar.h>
#include <wctype.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "command.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/message.h"
#include "output/printable.h"
#include "src/util/utf8.h"
#include "support/log.h"

/* The longest time for which a failed scan is cached. It is shorter than the two minutes after
 * which an alert fires, so that a brief outage of a store with slow scans raises none. */
#define FAILURE_TTL_MAX_MS 60000
#define CHECKS_WAIT_S 1
/* The pause between two scans of the store is at least this many times as long as a scan (see
 * update_pause()). While scans take a steady time, they use less than 5 % of the store's time. */
#define PAUSE_FACTOR 20
/* The pause between scans depends on the shorter of the last two. After the very first scan, this
 * value stands in for the missing one, and so limits the first pause to 15 s. */
#define ASSUMED_SCAN_MS 750
#define PAGE_DEFAULT 100
#define PAGE_MAX 10000

enum urgency { URGENCY_MIN_HOLD, URGENCY_LEADER, URGENCY_HELD, URGENCY_WAITERS, URGENCY_PROBLEM };

/* One row of the lock list: a lock, and its least healthy holder, which is shown for it. */
struct row {
    const struct pawl_lock_info *lock;
    const struct pawl_owner_info *holder;
    enum verdict verdict;
    enum urgency urgency;
};

struct cache {
    int (*load)(struct cache *cache);
    int64_t ttl_ms;
    pthread_mutex_t mutex; /* guards the members below */
    int64_t loaded_ms, expires_ms, duration_ms;
    int64_t good_duration_ms; /* duration of the last successful scan; 0 before the first */
    int64_t pause_ms;
    int result;
    char detail[512];
    bool is_denied; /* the last load lacked a permission, and that has been logged */
    struct pawl_lock_list *list;
    struct row *rows; /* one row for each lock in `list`, the most urgent first */
    struct pawl_report *report;
};

struct totals {
    json_int_t locks, holders, waiters, longest_hold_ms, longest_wait_ms;
    const struct pawl_lock_info *longest_held; /* the lock with the oldest hold, or NULL */
};

static const char *const severity_names[] = { "ok", "info", "skipped", "warn", "fail" };
static const char *const traces_names[] = { "unknown", "found", "none" };

static const struct settings *config;
static struct pawl_client *client;
static char redacted_url[1024];
static const char *prefix;
static locale_t unicode; /* the rules of upper and lower case */
/* The store checks of /metrics. Guarded by the mutex of locks_cache. */
static struct {
    pthread_t thread;
    bool has_thread; /* `thread` has been started, and not yet joined */
    char *text;      /* the result of the last thread */
} checks;

/* ==== Caches ==== */

static int64_t now_ms(void)
{
    struct timespec now;

    (void)clock_gettime(CLOCK_BOOTTIME, &now);
    return (int64_t)now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static enum urgency urgency_of(const struct row *row)
{
    if (row->verdict > VERDICT_FOREIGN)
        return URGENCY_PROBLEM;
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

static int load_locks(struct cache *cache)
{
    int rc = pawl_list(client, config->pattern, PAWL_LIST_TRACES, config->max_keys, &cache->list);

    /* Protected mode refuses every remote client, whichever permissions its user has. */
    if (rc == PAWL_ENOPERM && strstr(pawl_error_detail(), "protected mode") != NULL)
        rc = PAWL_ECONNECT;
    log_denial(cache, "list the locks", rc == PAWL_ENOPERM ? pawl_error_detail() : NULL);
    if (rc < 0)
        return rc;
    cache->rows = calloc(cache->list->n_locks + 1, sizeof *cache->rows);
    if (cache->rows == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < cache->list->n_locks; i++) {
        const struct pawl_lock_info *lock = cache->list->locks[i];
        const struct pawl_owner_info *holder = info_worst_holder(lock);

        cache->rows[i] = (struct row){ lock, holder, .verdict = holder_verdict(lock, holder) };
        cache->rows[i].urgency = urgency_of(&cache->rows[i]);
    }
    qsort(cache->rows, cache->list->n_locks, sizeof *cache->rows, compare_rows);
    return 0;
}

static int load_report(struct cache *cache)
{
    int rc = pawl_diagnose(client, PAWL_DIAGNOSE_READ_ONLY, &cache->report);
    const char *denial = rc == PAWL_ENOPERM ? pawl_error_detail() : NULL;

    for (size_t i = 0; rc == PAWL_OK && i < cache->report->n_findings; i++)
        if (strcmp(cache->report->findings[i]->id, "permission") == 0)
            denial = cache->report->findings[i]->message;
    log_denial(cache, "run all store checks", denial);
    return rc;
}

static struct cache locks_cache = { .load = load_locks, .mutex = PTHREAD_MUTEX_INITIALIZER };
static struct cache report_cache = { .load = load_report, .mutex = PTHREAD_MUTEX_INITIALIZER };

static void cache_clear(struct cache *cache)
{
    pawl_lock_list_free(cache->list);
    pawl_report_free(cache->report);
    free(cache->rows);
    cache->list = NULL;
    cache->rows = NULL;
    cache->report = NULL;
}

/* Sets the pause before the next scan, in proportion to the shorter of the last two scans. If only
 * the last one counted, a single stall of the store would freeze the page for minutes, just when an
 * operator needs it. */
static void update_pause(struct cache *cache)
{
    int64_t previous_ms = cache->good_duration_ms > 0 ? cache->good_duration_ms : ASSUMED_SCAN_MS;

    cache->pause_ms = PAUSE_FACTOR * MIN(cache->duration_ms, previous_ms);
    cache->good_duration_ms = MAX(cache->duration_ms, 1);
}

/* Reloads the cache from the store if it has expired. Errors are cached too, so that many viewers
 * do not multiply the load on a failing store. */
static void cache_refresh(struct cache *cache)
{
    int64_t start_ms = now_ms();

    if (start_ms < cache->expires_ms)
        return;
    cache_clear(cache);
    cache->result = cache->load(cache);
    cache->loaded_ms = now_ms();
    cache->duration_ms = cache->loaded_ms - start_ms;
    if (cache->result == PAWL_OK) {
        /* The checks are slow when a server hangs, not because they load the store. A longer pause
         * would then delay an alert, or keep it active after the store has recovered. */
        if (cache == &locks_cache)
            update_pause(cache);
        cache->expires_ms = cache->loaded_ms + MAX(cache->ttl_ms, cache->pause_ms);
    } else {
        cache->expires_ms =
            cache->loaded_ms + MAX(config->interval_ms, MIN(cache->pause_ms, FAILURE_TTL_MAX_MS));
        (void)snprintf(cache->detail, sizeof cache->detail, "%s", pawl_error_detail());
    }
}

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
    return json_pack("{so so sI ss sI sI sI sI sI so}", "owner", text_json(h->owner), "host",
                     text_json(h->host), "pid", (json_int_t)h->pid, "state",
                     verdict_name(holder_verdict(lock, h)), "count", (json_int_t)h->count, "token",
                     (json_int_t)h->token, "held_ms", (json_int_t)h->held_ms, "remaining_ms",
                     (json_int_t)h->remaining_ms, "lease_ms", (json_int_t)h->lease_ms,
                     "break_command", command_json(lock, h));
}

static json_t *waiter_json(const struct pawl_owner_info *w)
{
    return json_pack("{so so sI ss sI}", "owner", text_json(w->owner), "host", text_json(w->host),
                     "pid", (json_int_t)w->pid, "mode", mode_name(w->mode), "waiting_ms",
                     (json_int_t)w->waiting_ms);
}

static json_t *lock_json(const struct row *row, const char *name)
{
    const struct pawl_lock_info *lock = row->lock;
    json_t *holders = json_array(), *waiters = json_array();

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

/* Writes @text as the page shows it, in upper case, so that a search ignores case in any script. */
static const wchar_t *search_form(const char *text, wchar_t ret_form[NAME_TEXT_SIZE])
{
    char shown[NAME_TEXT_SIZE];
    const char *next = printable_message(text, shown, sizeof shown), *end = next + strlen(next);
    wchar_t *out = ret_form;

    for (uint32_t point; next < end; *out++ = (wchar_t)towupper_l(point, unicode))
        next += pawli_utf8_read(next, (size_t)(end - next), &point);
    *out = L'\0';
    return ret_form;
}

static bool contains(const char *text, const wchar_t *search)
{
    wchar_t form[NAME_TEXT_SIZE];

    return wcsstr(search_form(text, form), search) != NULL;
}

/* @name is the lock's name as the API sends it, with each backslash doubled. */
static bool matches_search(const struct pawl_lock_info *lock, const char *name,
                           const wchar_t *search)
{
    if (search[0] == L'\0' || contains(lock->name, search) || contains(name, search))
        return true;
    for (size_t i = 0; i < lock->holders_len; i++)
        if (contains(lock->holders[i]->owner, search) || contains(lock->holders[i]->host, search))
            return true;
    return false;
}

/* A missing folder is an error only on the page. It does not make locks fail, because the first
 * lock creates the folder, so the metrics count the store as up. */
static void reply_missing_folder(struct http_request *request)
{
    http_reply_json(request, 503,
                    json_pack("{si ss ss ss so}", "status", 503, "code", "PAWL_EADDRESS", "message",
                              "The lock folder does not exist", "detail", "", "store",
                              text_json(redacted_url)));
}

static void reply_locks(struct http_request *request, const struct cache *cache)
{
    const char *query = http_query(request, "q"), *exact = http_query(request, "name");
    long offset = query_count(request, "offset", 0, 1000000000);
    long limit = query_count(request, "limit", PAGE_DEFAULT, PAGE_MAX);
    long contended = query_count(request, "contended", 0, 1);
    json_int_t matched = 0;
    char name[NAME_TEXT_SIZE];
    wchar_t search[NAME_TEXT_SIZE];

    if (offset < 0 || limit < 0 || contended < 0)
        return;
    if (cache->list->traces == PAWL_TRACES_NO_FOLDER) {
        reply_missing_folder(request);
        return;
    }
    (void)search_form(query != NULL ? query : "", search);
    json_t *locks = json_array();
    for (size_t i = 0; i < cache->list->n_locks; i++) {
        const struct pawl_lock_info *lock = cache->rows[i].lock;

        (void)printable(lock->name, lock->name_len, name, sizeof name);
        if ((contended && lock->n_waiters == 0) || (exact != NULL && strcmp(name, exact) != 0) ||
            !matches_search(lock, name, search))
            continue;
        if (matched >= offset && matched < offset + limit)
            locks = append_or_free(locks, lock_json(&cache->rows[i], name));
        matched++;
    }
    json_t *reply =
        json_pack("{so so so ss so sI sb sb sI so sI so}", "store", text_json(redacted_url),
                  "prefix", text_json(prefix), "pattern", text_json(config->pattern), "traces",
                  traces_names[cache->list->traces], "break_variables", command_variables_json(),
                  "age_ms", (json_int_t)(now_ms() - cache->loaded_ms), "truncated",
                  cache->list->truncated, "may_miss_shards", cache->list->may_miss_shards,
                  "n_unreadable", (json_int_t)cache->list->n_unreadable, "totals",
                  totals_json(compute_totals(cache->list)), "matched", matched, "locks", locks);
    http_reply_json(request, 200, reply);
}

static void reply_doctor(struct http_request *request, const struct cache *cache)
{
    json_t *findings = json_array();

    for (size_t i = 0; i < cache->report->n_findings; i++)
        findings = append_or_free(findings, finding_json(cache->report->findings[i]));
    http_reply_json(
        request, 200,
        json_pack("{ss so}", "worst", severity_names[cache->report->worst], "findings", findings));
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
    struct cache *cache = arg;
    char *text = NULL;
    size_t size;
    FILE *out = open_memstream(&text, &size);

    if (out == NULL)
        return NULL;
    (void)fputs("# HELP pawl_store_check_failed 1 for each store check that fails.\n"
                "# TYPE pawl_store_check_failed gauge\n",
                out);
    pthread_mutex_lock(&cache->mutex);
    cache_refresh(cache);
    if (cache->result == PAWL_OK) {
        for (size_t i = 0; i < cache->report->n_findings; i++)
            if (is_first_failure(cache->report, i))
                print_failed_check(out, cache->report->findings[i]->id);
    } else {
        print_failed_check(out, pawl_result_name(cache->result));
    }
    pthread_mutex_unlock(&cache->mutex);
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
        checks.has_thread =
            pthread_create(&checks.thread, NULL, format_failed_checks, &report_cache) == 0;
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
static void reply_metrics(struct http_request *request, const struct cache *cache)
{
    bool is_up = cache->result == PAWL_OK || cache->result == PAWL_ENOPERM;
    char text[4096];
    FILE *out = fmemopen(text, sizeof text, "w");

    if (out == NULL)
        return;
    print_gauge(out, "up", is_up, "1 if the last scan succeeded, or only lacked a permission.");
    print_gauge(out, "scan_denied", cache->result == PAWL_ENOPERM,
                "1 if the last scan lacked a permission.");
    print_gauge(out, "scan_seconds", (double)cache->duration_ms / 1000, "Duration of the scan.");
    if (cache->result == PAWL_OK) {
        struct totals t = compute_totals(cache->list);

        print_gauge(out, "scan_truncated", cache->list->truncated,
                    "1 if max-keys was reached, or a proxy may hide shards.");
        print_gauge(out, "unreadable_locks", (double)cache->list->n_unreadable,
                    "Locks in an unknown format version.");
        print_gauge(out, "locks", (double)t.locks, "Held locks.");
        print_gauge(out, "holders", (double)t.holders, "Holders, without minimum holds.");
        print_gauge(out, "waiters", (double)t.waiters,
                    "Waiters in the store's queues. More can wait inside the clients.");
        print_gauge(out, "longest_hold_seconds", (double)t.longest_hold_ms / 1000, "Oldest hold.");
        print_gauge(out, "longest_wait_seconds", (double)t.longest_wait_ms / 1000, "Oldest wait.");
    }
    if (is_up)
        print_failed_checks(out);
    if (fclose(out) == 0)
        http_reply(request, 200, "text/plain; version=0.0.4; charset=utf-8", text, strlen(text));
}

static void reply_store_error(struct http_request *request, const struct cache *cache)
{
    json_t *problem =
        json_pack("{si ss ss so so}", "status", 503, "code", pawl_result_name(cache->result),
                  "message", pawl_strerror(cache->result), "detail", text_json(cache->detail),
                  "store", text_json(redacted_url));

    http_reply_json(request, 503, problem);
}

typedef void reply_fn(struct http_request *request, const struct cache *cache);

static void serve_from_cache(struct http_request *request, struct cache *cache, reply_fn *ok,
                             reply_fn *failed)
{
    pthread_mutex_lock(&cache->mutex);
    cache_refresh(cache);
    (cache->result == PAWL_OK ? ok : failed)(request, cache);
    pthread_mutex_unlock(&cache->mutex);
}

void api_handle(struct http_request *request)
{
    if (strcmp(request->path, "/api/locks") == 0)
        serve_from_cache(request, &locks_cache, reply_locks, reply_store_error);
    else if (strcmp(request->path, "/api/doctor") == 0)
        serve_from_cache(request, &report_cache, reply_doctor, reply_store_error);
    else if (strcmp(request->path, "/metrics") == 0)
        serve_from_cache(request, &locks_cache, reply_metrics, reply_metrics);
    else
        reply_problem(request, 404, "Expected /, /api/locks, /api/doctor or /metrics");
}

int api_open(const struct settings *settings)
{
    struct pawl_client_options client_options = common_options.client;

    config = settings;
    locks_cache.ttl_ms = settings->interval_ms;
    report_cache.ttl_ms = MAX(settings->check_interval_ms, settings->interval_ms);
    (void)pawl_url_redact(common_options.url, 0, redacted_url, sizeof redacted_url);
    prefix = prefix_in_effect();
    command_init();
    unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    if (unicode == (locale_t)0) /* before glibc 2.35, that locale may not be installed */
        unicode = duplocale(LC_GLOBAL_LOCALE);
    client_options.flags = common_options.insecure ? PAWL_TLS_INSECURE : 0u;
    log_attach(&client_options);
    return pawl_client_open(common_options.url, &client_options, &client);
}

void api_close(void)
{
    void *text;

    if (checks.has_thread && pthread_join(checks.thread, &text) == 0)
        free(text);
    free(checks.text);
    cache_clear(&locks_cache);
    cache_clear(&report_cache);
    freelocale(unicode);
    pawl_client_close(client);
}
