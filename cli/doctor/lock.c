#include "doctor/doctor.h"

#include <ctype.h>
#include <string.h>

#include "sys/process.h"

#define MIN_RANDOM_OWNER_LEN 16
#define SUSPICIOUS_HOLD_COUNT 20
#define EXPIRY_TOLERANCE_MS 1000

static void check_expiry(const struct pawl_lock_info *info, const char *name)
{
    const struct pawl_owner_info *holder = info_worst_holder(info);
    bool is_pawl = info->kind == PAWL_KIND_PAWL;
    const char *left = format_duration(holder->remaining_ms);

    if (holder->remaining_ms < 0) {
        report_add(LEVEL_FAIL, "no-expiry", _("'%s' has no expiry: it is stuck if its holder dies"),
                   name);
    } else if (is_pawl && holder->remaining_ms > holder->lease_ms + EXPIRY_TOLERANCE_MS) {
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
            _("fix the client that sets no expiry (SETNX, or a separate EXPIRE). Once the holder is gone, run: %s"),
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
        if (info->kind == PAWL_KIND_PAWL) {
            if (holder->count > 0)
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
    static const enum level levels[] = {
        [VERDICT_HEALTHY] = LEVEL_OK,   [VERDICT_FOREIGN] = LEVEL_INFO,
        [VERDICT_ENDING] = LEVEL_OK,    [VERDICT_REVOKED] = LEVEL_INFO,
        [VERDICT_LATE] = LEVEL_WARN,    [VERDICT_DEAD] = LEVEL_WARN,
        [VERDICT_CORRUPT] = LEVEL_FAIL, [VERDICT_NO_EXPIRY] = LEVEL_FAIL,
        [VERDICT_MIN_HOLD] = LEVEL_OK,
    };
    const struct pawl_owner_info *holder = info_worst_holder(info);
    enum verdict verdict = holder_verdict(info, holder);
    bool other_container =
        strchr(holder->boot_id, '.') != NULL && owner_liveness(holder) == LIVENESS_UNKNOWN;
    long long pid = holder->pid;
    const char *place;

    report_section("renewal", _("Renewal"));
    report_add(levels[verdict], verdict_name(verdict), "%s", verdict_text(info, holder));
    if (info->kind != PAWL_KIND_PAWL || verdict == VERDICT_DEAD || verdict == VERDICT_REVOKED ||
        verdict == VERDICT_MIN_HOLD)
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

/* Compares from the end, ignoring case, whitespace and an extra prefix such as "shop:". */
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

/* Programs that spell a name differently do not exclude each other. This is only a hint, so it is
 * omitted if the user may not list keys outside the prefix. */
static void suggest_similar_name(const char *name, const char *full_name)
{
    const char *prefix = options.prefix;
    struct pawl_client *client = NULL;
    struct pawl_lock_list *list = NULL;

    /* "" makes the suggested command override PAWL_PREFIX. */
    options.prefix = prefix == NULL ? NULL : "";
    if (client_open(&client) == 0)
        (void)pawl_list(client, NULL, 0, DOCTOR_MAX_KEYS, &list);
    for (size_t i = 0; list != NULL && i < list->n_locks; i++) {
        const struct pawl_lock_info *other = list->locks[i];

        if (strcmp(other->name, full_name) == 0 || !names_are_similar(other->name, name))
            continue;
        report_add(LEVEL_INFO, "namesake", _("a lock with a similar name is held: '%s'"),
                   format_name(other->name, other->name_len));
        report_fix(_("prefix, case or whitespace differ: %s"), hint_command("doctor", other->name));
        break;
    }
    options.prefix = prefix;
    pawl_lock_list_free(list);
    pawl_client_close(client);
}

void doctor_check_lock(struct pawl_client *client, const char *name, bool has_symptom)
{
    struct pawl_lock_info *info = NULL;
    const char *full_name = format_text("%s%s", options.prefix == NULL ? "" : options.prefix, name);
    const char *display_name = format_name(full_name, strlen(full_name));
    int rc = pawl_inspect(client, name, &info);

    report_section("key", _("Lock"));
    if (is_failure(rc)) {
        report_add(LEVEL_FAIL, pawl_result_name(rc), "%s: %s", result_text(rc),
                   pawl_error_detail());
    } else if (rc == PAWL_ENOTLOCKED) {
        report_add(LEVEL_OK, pawl_result_name(rc), "%s: '%s'", result_text(rc), display_name);
        suggest_similar_name(name, full_name);
    } else {
        check_expiry(info, display_name);
        check_layout(info, display_name);
        if (has_symptom)
            suggest_similar_name(name, full_name);
        check_holders(info);
        check_renewal(info, has_symptom);
        doctor_check_waiters(client, info);
        pawl_lock_info_free(info);
    }
}
