/* pawl doctor: check the connection, optionally one lock, and the store. */
#include <ctype.h>
#include <getopt.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>
#include <sys/types.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "cmd/commands.h"
#include "common/lingering.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/i18n.h"
#include "output/message.h"
#include "sys/process.h"

/* The most keys scanned when looking for deadlocks or similar names. This limits the search to a
 * few seconds. */
#define MAX_SCANNED_KEYS 1000000
#define MAX_DEPTH 32
#define MIN_RANDOM_OWNER_LEN 16
#define SUSPICIOUS_HOLD_COUNT 20
#define EXPIRY_TOLERANCE_MS 1000

/* ==== The report, as text or JSON ==== */

/* The severity of a finding, from the least to the most serious. */
enum level { LEVEL_OK, LEVEL_INFO, LEVEL_QUESTION, LEVEL_SKIPPED, LEVEL_WARN, LEVEL_FAIL };

static const struct {
    const char *json_name;
    const char *color;
    const char *label;
} levels[] = {
    [LEVEL_OK] = { "ok", "\033[32m", N_("ok") },
    [LEVEL_INFO] = { "info", "", N_("note") },
    [LEVEL_QUESTION] = { "question", "\033[36m", N_("check") },
    [LEVEL_SKIPPED] = { "skipped", "", N_("skipped") },
    [LEVEL_WARN] = { "warn", "\033[33m", N_("WARN") },
    [LEVEL_FAIL] = { "fail", "\033[31m", N_("FAIL") },
};

static struct {
    json_t *settings;
    json_t *findings;
    json_t *last;
    const char *section;
    enum level worst;
} report;

static void report_section(const char *id, const char *title)
{
    report.section = id;
    if (!common_options.json)
        (void)printf("\n%s\n", title);
}

/* Adds a finding to the report, and prints it unless the output is JSON. @id is a stable name by
 * which scripts can recognize the finding. */
__attribute__((format(printf, 3, 4))) static void report_add(enum level level, const char *id,
                                                             const char *format, ...)
{
    bool color = use_color();
    const char *text;
    va_list ap;

    va_start(ap, format);
    text = format_text_va(format, ap);
    va_end(ap);
    if (level > report.worst)
        report.worst = level;
    report.last = json_pack("{s:s,s:s,s:s,s:o*,s:s}", "step", report.section, "id", id, "severity",
                            levels[level].json_name, "message", json_string(text), "fix", "");
    (void)json_array_append_new(report.findings, report.last);
    if (!common_options.json)
        (void)printf("  %s%s%s: %s\n", color ? levels[level].color : "",
                     i18n_translate(levels[level].label), color ? "\033[0m" : "", text);
}

/* Attaches advice to the last finding. */
__attribute__((format(printf, 1, 2))) static void report_fix(const char *format, ...)
{
    const char *text;
    va_list ap;

    va_start(ap, format);
    text = format_text_va(format, ap);
    va_end(ap);
    (void)json_object_set_new(report.last, "fix", json_string(text));
    if (!common_options.json)
        (void)printf("      -> %s\n", text);
}

/* Reports a setting that is in effect. @value is NULL if there is none, and @source is NULL for a
 * default. */
static void report_setting(const char *id, const char *label, const char *value, const char *source)
{
    const char *text = value != NULL ? format_name(value, strlen(value)) : NULL;
    const char *from = source != NULL ? format_name(source, strlen(source)) : NULL;

    (void)json_object_set_new(
        report.settings, id,
        json_pack("{s:s?,s:s}", "value", text, "source", from != NULL ? from : "default"));
    if (!common_options.json)
        (void)printf("  %s: %s (%s)\n", label, text != NULL ? text : _("none"),
                     from != NULL ? format_text(_("from %s"), from) : _("default"));
}

/* Reports the settings that must agree on all hosts, or their locks do not exclude each other. */
static void report_settings(void)
{
    const char *prefix = prefix_in_effect();
    bool is_in_url = prefix[0] != '\0' && prefix != common_options.client.prefix;

    report_section("settings", _("Settings"));
    report_setting("store", _("store"), format_url(common_options.url), common_options.sources.url);
    report_setting("prefix", _("prefix"), prefix[0] != '\0' ? prefix : NULL,
                   is_in_url ? common_options.sources.url : common_options.sources.prefix);
    report_setting("config", _("config file"), common_options.config_path,
                   common_options.sources.config);
}

static const char *translate_finding(const struct pawl_finding *finding)
{
    const char *text = "", *rest = i18n_translate(finding->format), *slot;

    for (size_t i = 0; i < finding->n_args && (slot = strstr(rest, "%s")) != NULL; i++) {
        text = format_text("%s%.*s%s", text, (int)(slot - rest), rest, finding->args[i]);
        rest = slot + 2;
    }
    return format_text("%s%s", text, rest);
}

static void report_add_store(const struct pawl_report *store)
{
    static const enum level level_of[] = {
        [PAWL_SEVERITY_OK] = LEVEL_OK,           [PAWL_SEVERITY_INFO] = LEVEL_INFO,
        [PAWL_SEVERITY_SKIPPED] = LEVEL_SKIPPED, [PAWL_SEVERITY_WARN] = LEVEL_WARN,
        [PAWL_SEVERITY_FAIL] = LEVEL_FAIL,
    };

    for (size_t i = 0; i < store->n_findings; i++) {
        const struct pawl_finding *finding = store->findings[i];

        if (i == 0 || strcmp(finding->server, store->findings[i - 1]->server) != 0)
            report_section("server", finding->server[0] == '\0'
                                         ? _("Store")
                                         : format_text(_("Server %s"), finding->server));
        report_add(level_of[finding->severity], finding->id, "%s", translate_finding(finding));
        (void)json_object_set_new(report.last, "server", json_string(finding->server));
        if (finding->fix[0] != '\0')
            report_fix("%s", i18n_translate(finding->fix));
    }
}

/* Prints the summary line, or the whole report with --json. Returns the exit code: 0, 1 after a
 * warning, or 2 after a failure. */
static int report_finish(void)
{
    enum level worst = report.worst;

    if (common_options.json)
        json_print(json_pack("{s:s,s:O,s:O}", "worst", levels[worst].json_name, "settings",
                             report.settings, "findings", report.findings));
    else if (worst >= LEVEL_WARN)
        (void)printf(_("\nResult: %s\n"), i18n_translate(levels[worst].label));
    else if (worst == LEVEL_SKIPPED)
        (void)printf("\n%s\n", _("Result: no problem found, but some checks could not be run"));
    else
        (void)printf("\n%s\n", _("Result: all checks passed"));
    json_decref(report.settings);
    json_decref(report.findings);
    return worst == LEVEL_FAIL ? 2 : worst == LEVEL_WARN;
}

/* ==== Waiters and deadlocks ==== */

/* How a waiter is related to a lock's holder. The closer they are, the more certain it is that the
 * holder cannot continue until that wait ends. */
enum relation {
    UNRELATED,
    /* Same process, but another owner: possibly an independent request in the same service. */
    SAME_PROCESS,
    /* Same process and label, such as the trace id of one request. */
    SAME_LABEL,
    /* The waiter is the same owner, or a descendant of the holder's process, as in a nested pawl
     * run. */
    SAME_TASK
};

/* A depth-first search from a lock to the locks that its holders wait for. */
struct deadlock_search {
    const struct pawl_lock_list *list;
    enum relation min_relation;
    bool *visited;
    const struct pawl_lock_info *path[MAX_DEPTH + 1];
    /* The cycle that was found, or else the longest chain: "a -> b -> c". */
    const char *description;
    size_t longest;
};

static bool shares_label(const struct pawl_owner_info *holder, const struct pawl_owner_info *waiter)
{
    const char *label = strchrnul(holder->owner, ':');

    return *label != '\0' && strcmp(label, strchrnul(waiter->owner, ':')) == 0;
}

static enum relation relation_to_holders(const struct pawl_lock_info *lock,
                                         const struct pawl_owner_info *waiter)
{
    enum relation relation = UNRELATED;

    for (size_t i = 0; i < lock->holders_len; i++) {
        const struct pawl_owner_info *holder = lock->holders[i];

        if (holder_verdict(lock, holder) == VERDICT_MIN_HOLD)
            continue;
        if (strcmp(waiter->owner, holder->owner) == 0)
            return SAME_TASK;
        if (waiter->pid <= 0 || strcmp(waiter->host, holder->host) != 0 ||
            strcmp(waiter->boot_id, holder->boot_id) != 0)
            continue;
        if (waiter->pid != holder->pid && owner_is_ancestor(holder, waiter->pid))
            return SAME_TASK;
        /* A leader works, and its standbys wait, independently of the rest of their processes. */
        if (waiter->pid == holder->pid && relation != SAME_LABEL &&
            !is_healthy_leader(lock, holder))
            relation = shares_label(holder, waiter) ? SAME_LABEL : SAME_PROCESS;
    }
    return relation;
}

/* Returns true if @waiter seems to be the lock's own holder, in a nested call with a new owner,
 * which would deadlock. Two concurrent requests in one process look similar. So within one process,
 * the waiter must also have the holder's label, or have waited for more than half of the hold. */
static bool waits_for_itself(const struct pawl_lock_info *lock,
                             const struct pawl_owner_info *waiter)
{
    enum relation relation = relation_to_holders(lock, waiter);

    return relation > SAME_PROCESS ||
           (relation == SAME_PROCESS && waiter->waiting_ms * 2 > lock->holders[0]->held_ms);
}

static void check_queue(const struct pawl_lock_info *lock)
{
    int64_t longest_ms = lock->waiters_len > 0 ? lock->waiters[0]->waiting_ms : 0;

    report_add(LEVEL_OK, "waiters", _("%zu waiting in the store; longest wait %s"), lock->n_waiters,
               format_duration(longest_ms));
    for (size_t i = 0; i < lock->waiters_len; i++) {
        if (!waits_for_itself(lock, lock->waiters[i]))
            continue;
        report_add(LEVEL_WARN, "new-owner",
                   _("the holder's process also waits for this lock, as owner %s"),
                   lock->waiters[i]->owner);
        report_fix(_("if this is a nested call, pass the owner down so that it can re-enter"));
        break;
    }
}

static bool holder_waits_for(const struct deadlock_search *s, const struct pawl_lock_info *held,
                             const struct pawl_lock_info *wanted)
{
    for (size_t i = 0; held != wanted && i < wanted->waiters_len; i++)
        if (relation_to_holders(held, wanted->waiters[i]) >= s->min_relation)
            return true;
    return false;
}

static void describe_path(struct deadlock_search *s, size_t first, size_t last)
{
    s->description = "";
    for (size_t i = first; i <= last; i++)
        s->description = format_text("%s%s%s", s->description, i == first ? "" : " -> ",
                                     format_name(s->path[i]->name, s->path[i]->name_len));
}

/* Searches for a deadlock by following the locks that the holders of s->path[@depth] wait for.
 * Returns a lock that is part of a cycle, or NULL. */
static const struct pawl_lock_info *find_cycle(struct deadlock_search *s, size_t depth)
{
    const struct pawl_lock_info *found = NULL;

    for (size_t i = 0; i < depth; i++) {
        if (holder_waits_for(s, s->path[depth], s->path[i])) {
            s->path[depth + 1] = s->path[i];
            describe_path(s, i, depth + 1);
            return s->path[i];
        }
    }
    if (depth > s->longest) {
        s->longest = depth;
        describe_path(s, 0, depth);
    }
    for (size_t i = 0; found == NULL && depth + 1 < MAX_DEPTH && i < s->list->n_locks; i++) {
        if (s->visited[i] || !holder_waits_for(s, s->path[depth], s->list->locks[i]))
            continue;
        s->visited[i] = true;
        s->path[depth + 1] = s->list->locks[i];
        found = find_cycle(s, depth + 1);
    }
    return found;
}

static const struct pawl_lock_info *search(struct deadlock_search *s, enum relation min_relation)
{
    memset(s->visited, 0, s->list->n_locks * sizeof *s->visited);
    s->min_relation = min_relation;
    s->longest = 0;
    return find_cycle(s, 0);
}

static void check_cycles(struct deadlock_search *s)
{
    const struct pawl_lock_info *found = search(s, SAME_TASK);
    bool certain = found != NULL;

    /* The threads and requests of a process wait for locks independently. So a common process is
     * evidence only in a closed cycle, and a chain needs a common label. */
    if (found == NULL)
        found = search(s, SAME_PROCESS);
    if (found == NULL)
        found = search(s, SAME_LABEL);
    if (found != NULL) {
        report_add(certain ? LEVEL_FAIL : LEVEL_WARN, "cycle",
                   certain ? _("deadlock: %s") : _("possible deadlock between processes: %s"),
                   s->description);
        report_fix(
            _("always acquire locks in the same order; to recover, stop one holder or run: %s"),
            hint_break(found, ""));
    } else if (s->longest > 0) {
        report_add(LEVEL_INFO, "chain", _("the holder waits for another lock: %s"), s->description);
        report_fix(_("check the last lock of the chain first"));
    } else if (s->list->may_miss_shards) {
        report_add(LEVEL_INFO, "shards",
                   _("the list may be incomplete: cannot scan each shard behind this proxy"));
    } else if (s->list->truncated) {
        report_add(LEVEL_INFO, "many-keys", _("no deadlock found, but only %d keys were scanned"),
                   MAX_SCANNED_KEYS);
    } else {
        report_add(LEVEL_OK, "cycle",
                   _("no waiter for another lock has the holder's owner or label"));
    }
}

static void check_waiters(struct pawl_client *client, const struct pawl_lock_info *info)
{
    struct pawl_lock_list *list = NULL;
    int rc = pawl_list(client, NULL, 0, MAX_SCANNED_KEYS, &list);
    const struct pawl_lock_info *listed = list_find(list, info);
    struct deadlock_search s = { .list = list };

    report_section("chain", _("Waiters"));
    check_queue(info);
    s.path[0] = listed != NULL ? listed : info;
    s.visited = rc == 0 ? check_allocation(calloc(list->n_locks + 1, sizeof *s.visited)) : NULL;
    if (rc == 0)
        check_cycles(&s);
    else
        report_add(LEVEL_SKIPPED, "cycle", "%s: %s", _("cannot list locks"), pawl_error_detail());
    free(s.visited);
    pawl_lock_list_free(list);
}

/* ==== Checks of a single lock. They write nothing to the store. ==== */

static void check_expiry(const struct pawl_lock_info *info, const char *name)
{
    const struct pawl_owner_info *holder = info_worst_holder(info);
    bool is_pawl = info->kind == PAWL_KIND_PAWL;
    const char *left = format_duration(holder->remaining_ms);

    if (holder->remaining_ms < 0) {
        report_add(LEVEL_FAIL, "no-expiry", _("'%s' has no expiry: it is stuck if its holder dies"),
                   name);
    } else if (is_pawl && holder_verdict(info, holder) != VERDICT_MIN_HOLD &&
               holder->remaining_ms > holder->lease_ms + EXPIRY_TOLERANCE_MS) {
        report_add(
            LEVEL_WARN, "long-expiry",
            _("'%s' expires in %s, but its lease is %s: the server's clock may have been set back"),
            name, left, format_duration(holder->lease_ms));
    } else {
        report_add(LEVEL_OK, "expiry", _("'%s' expires in %s unless renewed"), name, left);
        return;
    }
    if (is_pawl)
        report_fix(_("the next attempt to acquire the lock repairs its expiry: %s -- true"),
                   hint_command("run -n", info->name));
    else
        report_fix(
            _("fix the client that sets no expiry (on Redis: SETNX, or a separate EXPIRE). Once the holder is gone, run: %s"),
            hint_break(info, ""));
}

static void check_layout(const struct pawl_lock_info *info, const char *name)
{
    if (info->kind == PAWL_KIND_PAWL)
        report_add(LEVEL_OK, "layout", _("acquired through pawl, token %llu"),
                   (unsigned long long)info->holders[0]->token);
    else
        report_add(LEVEL_INFO, "layout", _("%s of another client"), info->layout);
    if (strchr(name, ':') == NULL) {
        report_add(LEVEL_INFO, "prefix",
                   _("the name has no prefix, so it may collide with another application's"));
        report_fix(_("use a name such as order:42, or --prefix"));
    }
}

static void check_process(const struct pawl_owner_info *holder)
{
    enum liveness liveness = owner_liveness(holder);
    long long pid = holder->pid;
    long long stopped = liveness == LIVENESS_ALIVE ? tree_find_stopped((pid_t)pid) : 0;

    report_add(liveness == LIVENESS_EXITED ? LEVEL_WARN : LEVEL_OK, "process",
               _("%s, pid %lld (%s)"), holder->host, pid, liveness_text(liveness));
    if (liveness == LIVENESS_EXITED)
        report_fix(_("wait for the lease to expire"));
    if (stopped != 0) {
        report_add(LEVEL_WARN, "stopped", _("process %lld is stopped"), stopped);
        report_fix(_("resume it: kill -CONT %lld"), stopped);
    }
}

static void check_holders(const struct pawl_lock_info *info)
{
    report_section("owner", _("Holders"));
    if (info->limit > 0 && info->n_holders > (size_t)info->limit) {
        report_add(LEVEL_FAIL, "owners",
                   _("%zu holders, but the limit is %d: another client has corrupted the lock"),
                   info->n_holders, info->limit);
        report_fix(_("stop that client, then run: %s"), hint_break(info, ""));
        return;
    }
    for (size_t i = 0; i < info->holders_len; i++) {
        const struct pawl_owner_info *holder = info->holders[i];

        report_add(LEVEL_OK, "owners", _("owner %s, hold count %lld"), holder->owner,
                   (long long)holder->count);
        if (holder->count > SUSPICIOUS_HOLD_COUNT)
            report_add(LEVEL_WARN, "count",
                       _("the hold count is high: a code path may be missing a release"));
        if (holder->long_hold) {
            report_add(LEVEL_WARN, "long-hold", "%s", long_hold_text());
            report_fix("%s", long_hold_advice(info, holder));
        }
        if (info->kind == PAWL_KIND_PAWL) {
            if (holder->count > 0 && !holder->fixed_lease)
                check_process(holder);
        } else if (strlen(holder->owner) < MIN_RANDOM_OWNER_LEN) {
            report_add(LEVEL_WARN, "weak-owner", _("owner '%s' is too short to be unique"),
                       holder->owner);
            report_fix(
                _("use a random owner per request, or clients can release each other's locks"));
        }
    }
}

static void check_renewal(const struct pawl_lock_info *info, bool has_symptom)
{
    static const enum level level_of[] = {
        [VERDICT_HEALTHY] = LEVEL_OK,          [VERDICT_FOREIGN] = LEVEL_INFO,
        [VERDICT_ENDING] = LEVEL_OK,           [VERDICT_REVOKED] = LEVEL_INFO,
        [VERDICT_LATE] = LEVEL_WARN,           [VERDICT_DEAD] = LEVEL_WARN,
        [VERDICT_CORRUPT] = LEVEL_FAIL,        [VERDICT_NO_EXPIRY] = LEVEL_FAIL,
        [VERDICT_MIN_HOLD] = LEVEL_OK,         [VERDICT_FIXED] = LEVEL_OK,
        [VERDICT_IN_TRANSACTION] = LEVEL_WARN, [VERDICT_EVICTED] = LEVEL_WARN,
    };
    const struct pawl_owner_info *holder = info_worst_holder(info);
    enum verdict verdict = holder_verdict(info, holder);
    bool other_container =
        strchr(holder->boot_id, '.') != NULL && owner_liveness(holder) == LIVENESS_UNKNOWN;
    long long pid = holder->pid;
    const char *place;

    report_section("renewal", _("Renewal"));
    report_add(level_of[verdict], verdict_name(verdict), "%s", verdict_text(info, holder));
    if (info->kind != PAWL_KIND_PAWL || verdict == VERDICT_DEAD || verdict == VERDICT_REVOKED ||
        verdict == VERDICT_MIN_HOLD || verdict == VERDICT_IN_TRANSACTION ||
        verdict == VERDICT_FIXED || (is_healthy_leader(info, holder) && !has_symptom))
        return;
    if (holder->hard_deadline_ms == 0) {
        report_add(LEVEL_WARN, "max-hold", _("no maximum hold time"));
        report_fix(_("set a maximum hold time: the watchdog renews a hung holder's lock forever"));
    }
    if (holder->held_ms <= holder->lease_ms && !has_symptom)
        return;
    report_add(LEVEL_INFO, "held", _("held for %s with a lease of %s"),
               format_duration(holder->held_ms), format_duration(holder->lease_ms));
    place = format_text(other_container ? _("%s, inside its container") : "%s", holder->host);
    report_fix(
        _("check whether the work is hung. On %s: ps -lfp %lld --ppid %lld. To revoke the lock: %s"),
        place, pid, pid, hint_break(info, ""));
}

/* Returns true if two lock names differ only in case, in whitespace, or by an extra prefix such as
 * "shop:". */
static bool names_are_similar(const char *a, const char *b)
{
    size_t i = strlen(a), j = strlen(b);

    while (i > 0 && j > 0) {
        if (isspace((unsigned char)a[i - 1]))
            i--;
        else if (isspace((unsigned char)b[j - 1]))
            j--;
        else if (strncasecmp(&a[--i], &b[--j], 1) != 0)
            return false;
    }
    return i + j == 0 || !isalnum((unsigned char)(i > 0 ? a[i - 1] : b[j - 1]));
}

/* Reports a held lock whose name is almost @name, because programs that spell a name differently do
 * not exclude each other. This is only a hint, so it is silently skipped if the user may not list
 * keys outside the prefix. */
static void suggest_similar_name(const char *name, const char *full_name)
{
    const char *prefix = common_options.client.prefix;
    struct pawl_client *client = NULL;
    struct pawl_lock_list *list = NULL;

    /* Search without the prefix. An empty prefix, unlike NULL, appears as --prefix '' in the
     * suggested command, where it overrides PAWL_PREFIX. */
    common_options.client.prefix = prefix == NULL ? NULL : "";
    if (client_open(&client) == 0)
        (void)pawl_list(client, NULL, 0, MAX_SCANNED_KEYS, &list);
    for (size_t i = 0; list != NULL && i < list->n_locks; i++) {
        const struct pawl_lock_info *other = list->locks[i];

        if (strcmp(other->name, full_name) == 0 || !names_are_similar(other->name, name))
            continue;
        report_add(LEVEL_INFO, "namesake", _("a lock with a similar name is held: '%s'"),
                   format_name(other->name, other->name_len));
        report_fix(_("prefix, case or whitespace differ: %s"), hint_command("doctor", other->name));
        break;
    }
    common_options.client.prefix = prefix;
    pawl_lock_list_free(list);
    pawl_client_close(client);
}

/* Runs all checks on the lock @name. With @has_symptom (the option --symptom), it adds hints that
 * are useful only if the user has seen a problem. */
static void check_lock(struct pawl_client *client, const char *name, bool has_symptom)
{
    struct pawl_lock_info *info = NULL;
    const char *full_name = format_text(
        "%s%s", common_options.client.prefix == NULL ? "" : common_options.client.prefix, name);
    const char *display_name = format_name(full_name, strlen(full_name));
    int rc = pawl_inspect(client, name, &info);

    report_section("key", _("Lock"));
    if (is_failure(rc)) {
        report_add(LEVEL_FAIL, pawl_result_name(rc), "%s: %s", result_text(rc),
                   pawl_error_detail());
    } else if (rc == PAWL_ENOTLOCKED) {
        report_add(LEVEL_OK, pawl_result_name(rc), "%s: '%s'", result_text(rc), display_name);
        suggest_similar_name(name, full_name);
    } else if (holder_verdict(info, info->holders[0]) == VERDICT_EVICTED) {
        report_add(LEVEL_WARN, "evicted-lock", "'%s': %s", display_name,
                   verdict_text(info, info->holders[0]));
        report_fix(_("if no holder is still working, run: %s"), hint_break(info, ""));
    } else {
        const char *leftovers = lingering_describe(client, name, info);

        if (leftovers != NULL)
            report_add(LEVEL_WARN, "leftovers", "%s", leftovers);
        if (info->evicted)
            report_add(LEVEL_WARN, "evicted-lock", "%s",
                       _("Redis has evicted the key, but the lock is still held"));
        check_expiry(info, display_name);
        check_layout(info, display_name);
        if (has_symptom)
            suggest_similar_name(name, full_name);
        check_holders(info);
        check_renewal(info, has_symptom);
        check_waiters(client, info);
    }
    pawl_lock_info_free(info);
}

/* ==== The command ==== */

static const struct {
    const char *name;
    const char *causes;
} symptoms[] = {
    { "stuck",
      N_("The lock is never released. Common causes: no expiry, a dead or hung holder, a deadlock, or a nested call with a new owner.") },
    { "oversold",
      N_("Two holders overlapped, or a stale holder wrote. Common causes: a short lease, eviction, a restart, a failover, or no fencing at the resource.") },
    { "twice",
      N_("A request ran twice in sequence. A lock cannot prevent that: store an idempotency key in the same transaction as the effect.") },
    { "never",
      N_("A waiter never gets the lock. Common causes: a long queue, a long-running holder, missing channel permissions, or clients that bypass the queue.") },
};

/* The questions that --production asks the user. A test checks that they match
 * docs/production.md. */
static const char *const questions[] = {
    N_("Does the resource check fencing tokens? The lock alone does not stop a paused holder."),
    N_("Is the lock released after the transaction commits, never inside it?"),
    N_("Is one owner created per request and passed down, instead of derived from a thread, user or trace id?"),
    N_("Does every acquire have a wait timeout, and is the work skipped when it fails?"),
    N_("Is the lease two to three times the longest pause you have seen, and the maximum hold above the longest job?"),
    N_("Does the work stop when the lock is lost (callback, descriptor, pawl_lock_check)?"),
    N_("Do lock names have a business prefix, with one lock per resource?"),
    N_("Do lost locks and failed renewals trigger alerts?"),
    N_("Has a failover been tested while locks were held?"),
    N_("Do long-running jobs survive a redeployment?"),
};

static bool is_about_tls(int rc, const char *detail)
{
    bool names_tls = strstr(detail, "certificate") != NULL || strstr(detail, "SSL") != NULL ||
                     strstr(detail, "_file=") != NULL;

    return rc == PAWL_ETLS || (rc == PAWL_EADDRESS && names_tls);
}

static void report_error(int rc)
{
    bool is_tls = is_about_tls(rc, pawl_error_detail());

    report_add(LEVEL_FAIL, pawl_result_name(rc), "%s (%s)", result_text(rc), pawl_error_detail());
    if (rc == PAWL_ENOPERM && !acl_may_help(pawl_error_detail()))
        return; /* no advice on ACLs: the error text already says what was denied */
    if (rc == PAWL_ENOPERM)
        report_fix("%s", permission_hint());
    else if (rc == PAWL_ESECRET || rc == PAWL_EAUTH)
        report_fix(_("check the credentials in the URL, --username and --password-file"));
    else if (is_tls && strncmp(format_url(common_options.url), "postgres", strlen("postgres")) == 0)
        report_fix(_(
            "check that the server has ssl = on, and the TLS settings in the address: ca_file and server_name, or sslmode and sslrootcert"));
    else if (is_tls)
        report_fix(_(
            "check --ca-file and --server-name, and --cert-file and --key-file if the server requires a client certificate"));
    else if (rc == PAWL_ENOTPRIMARY && strstr(pawl_error_detail(), "is a replica") != NULL)
        report_fix(_("use the primary's address, or list both addresses in the URL"));
    else if (strncmp(format_url(common_options.url), "file:", strlen("file:")) == 0)
        report_fix(
            _("check that the folder is on a local disk, and that this user may write to it"));
    else if (pawl_result_class(rc) == PAWL_CLASS_UNAVAILABLE && rc != PAWL_EVERSION)
        report_fix(_("check the address, the firewall, and that the server is running"));
}

static void run_checks(const char *name, unsigned flags, bool has_symptom)
{
    struct pawl_client *client = NULL;
    struct pawl_report *store = NULL;
    int rc = client_open(&client);

    if (rc == 0)
        rc = pawl_diagnose(client, flags, &store);
    if (rc == 0)
        rc = client_probe(client);
    report_section("connect", _("Connection"));
    if (rc == 0)
        report_add(LEVEL_OK, "connected", _("connected and authenticated"));
    else
        report_error(rc);
    if (store != NULL && name != NULL)
        check_lock(client, name, has_symptom);
    if (store != NULL)
        report_add_store(store);
    pawl_report_free(store);
    pawl_client_close(client);
}

static const char *find_causes(const char *symptom)
{
    for (size_t i = 0; i < sizeof symptoms / sizeof symptoms[0]; i++)
        if (strcmp(symptoms[i].name, symptom) == 0)
            return i18n_translate(symptoms[i].causes);
    exit_usage(_("--symptom must be stuck, oversold, twice or never, not '%s'"), symptom);
}

int command_doctor(int argc, char **argv)
{
    const char *symptom = NULL, *causes;
    bool production = false, read_only = false;
    const struct option_spec specs[] = {
        { "symptom", OPTION_STRING, .variable = &symptom },
        { "production", OPTION_FLAG, .variable = &production },
        { "read-only", OPTION_FLAG, .variable = &read_only },
        { 0 },
    };

    options_parse(argc, argv, specs);
    causes = symptom == NULL ? NULL : find_causes(symptom);
    if (argc - optind > 1)
        exit_usage(_("expected at most one lock name"));
    options_finish();
    report.settings = json_object();
    report.findings = json_array();
    report_settings();
    if (symptom != NULL) {
        report_section("symptom", _("Symptom"));
        report_add(LEVEL_INFO, symptom, "%s", causes);
        report_fix(_("see docs/troubleshooting.md"));
    }
    run_checks(argc > optind ? argv[optind] : NULL,
               (production ? PAWL_DIAGNOSE_PRODUCTION : 0u) |
                   (read_only ? PAWL_DIAGNOSE_READ_ONLY : 0u),
               symptom != NULL);
    if (production) {
        report_section("questions", _("Manual checks"));
        for (size_t i = 0; i < sizeof questions / sizeof questions[0]; i++)
            report_add(LEVEL_QUESTION, "question", "%s", i18n_translate(questions[i]));
    }
    return report_finish();
}
