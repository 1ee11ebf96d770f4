/* Verdict, words and JSON of one lock's state. Asks the store nothing. */
#include "output/lock_info.h"

#include <errno.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "support/duration.h"
#include "output/printable.h"
#include "sys/process.h"
#include "output/i18n.h"

bool info_is_this_host(const char *host)
{
    char here[256] = "";

    (void)gethostname(here, sizeof here - 1);
    return host[0] != '\0' && strcmp(here, host) == 0;
}

/* @id as the library writes it: digits of the boot id, and in a container a dot and those of the
 * number of its PID namespace. The first namespace has always the same number. */
static bool is_here(const char *id)
{
    const unsigned long digits = 0xfffffff;
    const char *dot = strchr(id, '.');
    unsigned long space = dot == NULL ? 0xeffffffc : strtoul(dot + 1, NULL, 16);
    size_t len = dot == NULL ? strlen(id) : (size_t)(dot - id);
    FILE *file = fopen("/proc/sys/kernel/random/boot_id", "re");
    char boot[64] = "";
    struct stat st;

    if (file != NULL) {
        if (fgets(boot, sizeof boot, file) == NULL)
            boot[0] = '\0';
        (void)fclose(file);
    }
    return len > 0 && strncmp(boot, id, len) == 0 && stat("/proc/self/ns/pid", &st) == 0 &&
           (st.st_ino & digits) == (space & digits);
}

/* In a time namespace processes seem to have started at another time. */
static bool sees_starts(void)
{
    struct stat st;

    return stat("/proc/self/ns/time", &st) != 0 || st.st_ino == 0xeffffffa;
}

int info_alive(const char *host, const char *boot_id, int64_t pid, int64_t start)
{
    struct process p;

    if (pid <= 0 || start <= 0 || !info_is_this_host(host) || !is_here(boot_id) || !sees_starts())
        return -1;
    /* Where nobody waits for orphans, as in many containers, they stay as zombies. */
    if (process_read((pid_t)pid, &p) == 0)
        return (int64_t)p.start == start && p.state != 'Z' && p.state != 'X';
    /* /proc may hide the processes of other users. */
    return kill((pid_t)pid, 0) < 0 && errno == ESRCH ? 0 : -1;
}

int info_process_alive(const struct pawl_lock_info *info)
{
    return info_alive(info->host, info->boot_id, info->pid, info->process_start);
}

bool info_process_below(int64_t pid, int64_t ancestor)
{
    struct process p;

    while (pid > 1 && pid != ancestor)
        pid = process_read((pid_t)pid, &p) == 0 ? p.parent : 0;
    return pid > 1;
}

/* How long ago the last renewal was, as the remaining time tells. */
static int64_t renewed_ago(const struct pawl_lock_info *info)
{
    return info->lease_ms > info->remaining_ms ? info->lease_ms - info->remaining_ms : 0;
}

enum verdict info_verdict(const struct pawl_lock_info *info)
{
    int64_t end_ms = info->hard_deadline_ms - info->since_ms - info->held_ms;
    int64_t ago = renewed_ago(info);

    if (info->remaining_ms < 0)
        return VERDICT_NO_EXPIRY;
    if (info->n_owners > 1)
        return VERDICT_SHARED;
    if (info->kind != PAWL_KIND_PAWL)
        return VERDICT_FOREIGN;
    if (info->revoked)
        return VERDICT_REVOKED;
    if (info_process_alive(info) == 0)
        return VERDICT_DEAD;
    if (info->hard_deadline_ms > 0 && end_ms <= info->lease_ms)
        return VERDICT_ENDING;
    /* Due after a third of the lease; a tenth more for a slow moment. A lock that was handed over
     * has a short claim until it is confirmed, and so seems to be renewed before it was taken. */
    if (ago > info->lease_ms * 13 / 30 && (info->held_ms > 2000 || ago <= info->held_ms + 50))
        return VERDICT_LATE;
    return VERDICT_FINE;
}

static const char *const names[] = { "fine", "foreign", "ending", "revoked",
                                     "late", "dead",    "shared", "no-expiry" };

const char *verdict_name(enum verdict verdict)
{
    return names[verdict];
}

const char *verdict_text(enum verdict verdict, const struct pawl_lock_info *info, char *buf,
                         size_t len)
{
    char ago[DURATION_TEXT];
    char left[DURATION_TEXT];
    char interval[DURATION_TEXT];

    (void)duration_text(renewed_ago(info), ago, sizeof ago);
    (void)duration_text(info->remaining_ms, left, sizeof left);
    (void)duration_text(info->lease_ms / 3, interval, sizeof interval);
    switch (verdict) {
    case VERDICT_FINE:
        (void)snprintf(buf, len,
                       _("its watchdog keeps up: last renewed about %s ago, due every %s"), ago,
                       interval);
        break;
    case VERDICT_FOREIGN:
        (void)snprintf(buf, len,
                       _("taken by another client, not pawl; it ends in %s unless that "
                         "client renews it"),
                       left);
        break;
    case VERDICT_ENDING:
        (void)snprintf(buf, len,
                       _("its maximum hold is near or over: no renewal goes past it; "
                         "it ends in %s at the latest"),
                       left);
        break;
    case VERDICT_REVOKED:
        (void)snprintf(buf, len, _("revoked by an operator: passes on in %s at the latest"), left);
        break;
    case VERDICT_LATE:
        (void)snprintf(buf, len,
                       _("not renewed for %s, due every %s: its process hangs or is cut off, or "
                         "it was taken without renewal; it ends in %s"),
                       ago, interval, left);
        break;
    case VERDICT_DEAD:
        (void)snprintf(buf, len,
                       _("its process %lld on this host is gone: crashed, or it was pawl acquire, "
                         "or another process renews it as the same owner; else it ends in %s"),
                       (long long)info->pid, left);
        break;
    case VERDICT_SHARED:
        (void)snprintf(buf, len,
                       _("%lld owners at once: not a lock any more; some client writes "
                         "it without looking"),
                       (long long)info->n_owners);
        break;
    default:
        (void)snprintf(buf, len, "%s",
                       info->kind == PAWL_KIND_PAWL
                           ? _("ALARM: no expiry; if its holder is gone it stays for ever")
                           : _("ALARM: no expiry: data of another program, or a lock that stays "
                               "for ever if its holder is gone"));
        break;
    }
    return buf;
}

const char *info_kind(const struct pawl_lock_info *info)
{
    return info->kind == PAWL_KIND_PAWL ? "pawl" : info->kind == PAWL_KIND_HASH ? "hash" : "string";
}

const char *info_holder(const struct pawl_lock_info *info, char *buf, size_t len)
{
    const char *colon = info->kind == PAWL_KIND_PAWL ? strchr(info->owner, ':') : NULL;
    char owner[16];

    (void)snprintf(owner, sizeof owner, "%.8s", info->owner);
    if (info->kind != PAWL_KIND_PAWL)
        (void)snprintf(buf, len, "%s", info->owner);
    else
        (void)snprintf(buf, len, "%s@%s:%lld", colon == NULL ? owner : colon + 1, info->host,
                       (long long)info->pid);
    return buf;
}

void json_set_key(json_t *object, const void *key, size_t key_len)
{
    char text[NAME_TEXT];

    (void)printable(key, key_len, text, sizeof text);
    (void)json_object_set_new(object, "key", json_string(text));
    if (strlen(text) == key_len && memcmp(text, key, key_len) == 0)
        return;
    for (size_t i = 0; i < key_len && 2 * i + 2 < sizeof text; i++)
        (void)snprintf(text + 2 * i, 3, "%02x", ((const unsigned char *)key)[i]);
    (void)json_object_set_new(object, "key_hex", json_string(text));
}

static void set_int(json_t *object, const char *name, int64_t value)
{
    (void)json_object_set_new(object, name, json_integer(value));
}

static void set_text(json_t *object, const char *name, const char *value)
{
    (void)json_object_set_new(object, name, json_string(value));
}

static json_t *waiters_json(const struct pawl_lock_info *info)
{
    json_t *list = json_array();

    for (size_t i = 0; i < info->n_listed; i++) {
        json_t *one = json_object();

        set_text(one, "owner", info->waiters[i].owner);
        set_text(one, "host", info->waiters[i].host);
        set_int(one, "pid", info->waiters[i].pid);
        set_int(one, "waiting_ms", info->waiters[i].waiting_ms);
        (void)json_array_append_new(list, one);
    }
    return list;
}

json_t *info_json(const void *key, size_t key_len, const struct pawl_lock_info *info)
{
    json_t *o = json_object();

    json_set_key(o, key, key_len);
    set_text(o, "kind", info_kind(info));
    set_text(o, "owner", info->owner);
    set_int(o, "count", info->count);
    set_int(o, "owners", info->n_owners);
    set_int(o, "token", (int64_t)info->token);
    set_int(o, "remaining_ms", info->remaining_ms);
    set_int(o, "lease_ms", info->lease_ms);
    set_int(o, "since_ms", info->since_ms);
    set_int(o, "held_ms", info->held_ms);
    set_int(o, "hard_deadline_ms", info->hard_deadline_ms);
    (void)json_object_set_new(o, "revoked", json_boolean(info->revoked));
    set_text(o, "host", info->host);
    set_int(o, "pid", info->pid);
    set_text(o, "verdict", verdict_name(info_verdict(info)));
    set_int(o, "n_waiters", (int64_t)info->n_waiters);
    (void)json_object_set_new(o, "waiters", waiters_json(info));
    return o;
}

int json_print(json_t *value, int rc)
{
    /* ASCII only: whatever reads it, and whatever the name was, it stays one line. */
    if (value != NULL)
        (void)json_dumpf(value, stdout, JSON_COMPACT | JSON_ENSURE_ASCII);
    (void)putchar('\n');
    json_decref(value);
    return rc;
}

const char *time_text(int64_t ms, char *buf, size_t len)
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm tm;

    if (gmtime_r(&seconds, &tm) == NULL || strftime(buf, len, "%Y-%m-%dT%H:%M:%SZ", &tm) == 0)
        (void)snprintf(buf, len, "?");
    return buf;
}
