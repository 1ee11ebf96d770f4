/* Doctor: one lock: its key, its owner and its renewals. Only reads. */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "output/hints.h"
#include "doctor/doctor.h"
#include "support/duration.h"
#include "output/lock_info.h"
#include "output/message.h"
#include "output/printable.h"
#include "sys/process_tree.h"
#include "common/scan.h"
#include "output/i18n.h"

/* Shorter than any random owner: somebody chose it, and others choose the same. */
#define OWNER_LEAST 16

static void look_at_expiry(struct doctor *d, const struct pawl_lock_info *info)
{
    char name[NAME_TEXT];
    char left[DURATION_TEXT];
    char lease[DURATION_TEXT];
    char command[ADVICE_TEXT];
    char advice[ADVICE_TEXT + 256];

    (void)printable(d->key, strlen(d->key), name, sizeof name);
    (void)duration_text(info->remaining_ms, left, sizeof left);
    if (info->kind == PAWL_KIND_PAWL && info->remaining_ms > info->lease_ms + 1000) {
        (void)advice_command(d->opt, "run -n", d->key, command, sizeof command);
        (void)snprintf(advice, sizeof advice,
                       _("the next renewal sets it right, or the next pawl client that asks for "
                         "the lock, as this does: %s -- true"),
                       command);
        doctor_find(d, LEVEL_WARN, "long-expiry", advice,
                    _("'%s' ends in %s, but its lease is %s: was the server's clock set back?"),
                    name, left, duration_text(info->lease_ms, lease, sizeof lease));
        return;
    }
    if (info->remaining_ms >= 0) {
        doctor_find(d, LEVEL_OK, "expiry", NULL, _("'%s' ends in %s unless renewed"), name, left);
        return;
    }
    if (info->kind == PAWL_KIND_PAWL)
        (void)advice_command(d->opt, "run -n", d->key, command, sizeof command);
    else
        (void)advice_break(d->opt, d->key, info, "", command, sizeof command);
    (void)snprintf(advice, sizeof advice,
                   info->kind == PAWL_KIND_PAWL
                       ? _("somebody ran PERSIST; the next pawl client that asks for the lock sets "
                           "it right, as this does: %s -- true")
                       : _("find what writes it without an expiry (SETNX, or EXPIRE in a second "
                           "command). Once its holder is surely gone: %s"),
                   command);
    doctor_find(d, LEVEL_FAIL, "no-expiry", advice,
                _("ALARM: '%s' has no expiry: if its holder is gone it stays for ever"), name);
}

static void look_at_key(struct doctor *d, const struct pawl_lock_info *info)
{
    doctor_step(d, "key", _("2. The key"));
    look_at_expiry(d, info);
    if (info->kind == PAWL_KIND_PAWL)
        doctor_find(d, LEVEL_OK, "layout", NULL, _("taken by pawl, token %llu"),
                    (unsigned long long)info->token);
    else
        doctor_find(d, LEVEL_INFO, "layout",
                    _("that client's renewals, queue and tokens cannot be seen from here"),
                    info->kind == PAWL_KIND_HASH ? _("a hash of another client (Redisson, a Lua "
                                                     "recipe)")
                                                 : _("a string of another client (SET NX)"));
    if (strchr(d->key, ':') == NULL && (d->opt->prefix == NULL || d->opt->prefix[0] == '\0'))
        doctor_find(d, LEVEL_INFO, "prefix", _("name it like order:42, or use --prefix"),
                    _("the name has no business prefix; another program may use the same"));
}

/* The holder's process, or one that it started: it keeps the lock, and does nothing. */
static void look_for_stopped(struct doctor *d, const struct pawl_lock_info *info)
{
    long long pid = tree_find_stopped((pid_t)info->pid);
    char advice[256];

    if (pid == 0)
        return;
    (void)snprintf(advice, sizeof advice,
                   _("by Ctrl-Z, a signal or a debugger. It goes on by: kill -CONT %lld"), pid);
    doctor_find(d, LEVEL_WARN, "stopped", advice, _("its process %lld is stopped"), pid);
}

static void look_at_process(struct doctor *d, const struct pawl_lock_info *info)
{
    int alive = info_process_alive(info);

    doctor_find(d, alive == 0 ? LEVEL_WARN : LEVEL_OK, "process",
                alive == 0
                    ? _("it crashed, or was pawl acquire: the lock passes on when the lease ends; "
                        "or it gave its owner to another process, which renews it")
                    : NULL,
                alive == 0   ? _("%s, pid %lld: does not exist")
                : alive == 1 ? _("%s, pid %lld: alive")
                             : _("%s, pid %lld: cannot be seen from this host"),
                info->host, (long long)info->pid);
    if (alive == 1)
        look_for_stopped(d, info);
    if (info->count > 20)
        doctor_find(d, LEVEL_WARN, "count", _("is a release missed on some path?"),
                    _("held %lld times over"), (long long)info->count);
}

static void look_at_owner(struct doctor *d, const struct pawl_lock_info *info)
{
    char command[ADVICE_TEXT];
    char advice[ADVICE_TEXT + 256];

    doctor_step(d, "owner", _("3. The owner"));
    if (info->n_owners > 1) {
        (void)advice_break(d->opt, d->key, info, "", command, sizeof command);
        (void)snprintf(advice, sizeof advice,
                       _("some client adds itself without looking; stop it, then: %s"), command);
        doctor_find(d, LEVEL_FAIL, "owners", advice, _("%lld owners at once: not a lock any more"),
                    (long long)info->n_owners);
    } else {
        doctor_find(d, LEVEL_OK, "owners", NULL, _("one owner, %s, with a count of %lld"),
                    info->owner, (long long)info->count);
    }
    if (info->kind == PAWL_KIND_PAWL)
        look_at_process(d, info);
    else if (strlen(info->owner) < OWNER_LEAST)
        doctor_find(d, LEVEL_WARN, "weak-owner",
                    _("make an owner per request, of random bytes: who writes the same one "
                      "releases, or enters, the locks of others"),
                    _("'%s' is no unique owner: a constant, a thread or a host?"), info->owner);
}

/* Even a healthy lock is called for: when its holder hangs, and its watchdog does not. */
static void look_at_age(struct doctor *d, const struct pawl_lock_info *info)
{
    char command[ADVICE_TEXT];
    char advice[ADVICE_TEXT + 512];
    char held[DURATION_TEXT];
    char lease[DURATION_TEXT];
    char where[160];
    long long pid = (long long)info->pid;
    /* It may have its host's name, and there the number is some other process's. */
    bool hidden = strchr(info->boot_id, '.') != NULL && info_process_alive(info) < 0;

    (void)duration_text(info->held_ms, held, sizeof held);
    (void)duration_text(info->lease_ms, lease, sizeof lease);
    if (info->hard_deadline_ms == 0)
        doctor_find(d, LEVEL_WARN, "max-hold",
                    _("set a maximum hold: a hung holder that still "
                      "renews blocks for ever"),
                    _("held for %s, without a maximum hold"), held);
    if (info->held_ms <= info->lease_ms && d->symptom == NULL)
        return;
    (void)snprintf(where, sizeof where, hidden ? _("%s, inside its container") : "%s", info->host);
    (void)advice_break(d->opt, d->key, info, "", command, sizeof command);
    (void)snprintf(
        advice, sizeof advice,
        _("does its work go on, or hang? On %s: ps -lfp %lld --ppid %lld; kill %lld ends it, with "
          "all that it holds (of a pawl hold, end the process of its --for-pid instead). If it "
          "does not end, or serves others too: %s"),
        where, pid, pid, pid, command);
    doctor_find(d, LEVEL_INFO, "held", advice, _("held for %s with a lease of %s"), held, lease);
}

static void look_at_renewal(struct doctor *d, const struct pawl_lock_info *info)
{
    enum verdict verdict = info_verdict(info);
    enum level level = verdict == VERDICT_FINE || verdict == VERDICT_ENDING       ? LEVEL_OK
                       : verdict == VERDICT_FOREIGN || verdict == VERDICT_REVOKED ? LEVEL_INFO
                       : verdict >= VERDICT_SHARED                                ? LEVEL_FAIL
                                                                                  : LEVEL_WARN;
    char text[512];

    doctor_step(d, "renewal", _("4. Renewal"));
    doctor_find(d, level, verdict_name(verdict),
                verdict == VERDICT_LATE ? _("look at that process: a stopped debugger, a full "
                                            "disk, a long pause, a lost network?")
                                        : NULL,
                "%s", verdict_text(verdict, info, text, sizeof text));
    if (info->kind == PAWL_KIND_PAWL && verdict != VERDICT_DEAD && verdict != VERDICT_REVOKED)
        look_at_age(d, info);
}

/* Does @name end in @end, as a whole part of it? */
static bool ends_in(const char *name, size_t name_len, const char *end, size_t end_len)
{
    return end_len <= name_len && memcmp(name + name_len - end_len, end, end_len) == 0 &&
           (end_len == name_len || !isalnum((unsigned char)name[name_len - end_len - 1]));
}

/* Without what the eye misses, a case or a blank, as files and forms bring them in. */
static size_t fold(const char *name, size_t len, char ret_name[PAWL_KEY_MAX])
{
    size_t at = 0;

    for (size_t i = 0; i < len && at < PAWL_KEY_MAX; i++) {
        if (!isspace((unsigned char)name[i]))
            ret_name[at++] = (char)tolower((unsigned char)name[i]);
    }
    return at;
}

static bool is_similar(const char *a, size_t a_len, const char *b, size_t b_len)
{
    char one[PAWL_KEY_MAX];
    char other[PAWL_KEY_MAX];
    size_t one_len = fold(a, a_len, one);
    size_t other_len = fold(b, b_len, other);

    return one_len > 0 && other_len > 0 &&
           (ends_in(one, one_len, other, other_len) || ends_in(other, other_len, one, one_len));
}

/* The name with another prefix, or without it, or written a little differently: two programs that
 * say it in two ways do not exclude each other, and who looks with the wrong one sees nothing.
 * @whole: with the prefix. */
static void look_for_namesake(struct doctor *d, const char *whole)
{
    struct options bare = *d->opt;
    struct eyes eyes = { .opt = &bare };
    struct scan all = { .most_keys = DOCTOR_KEYS };
    size_t len = strlen(d->key);
    char name[NAME_TEXT];
    char command[ADVICE_TEXT];
    char advice[ADVICE_TEXT + 256];

    /* An empty one is said in the advice: else the environment's would count again. */
    bare.prefix = d->opt->prefix == NULL ? NULL : "";
    if (scan_locks(&all, &eyes, "*") == 0) {
        for (size_t i = 0; i < all.n; i++) {
            const struct scan_row *row = &all.rows[i];

            if (strcmp(row->key, whole) == 0 || !is_similar(row->key, row->key_len, d->key, len))
                continue;
            (void)snprintf(advice, sizeof advice,
                           _("is it meant? Prefix, case or blanks differ: %s"),
                           advice_command(&bare, "doctor", row->key, command, sizeof command));
            doctor_find(d, LEVEL_INFO, "namesake", advice, _("held, under a similar name: '%s'"),
                        printable(row->key, row->key_len, name, sizeof name));
            break;
        }
    }
    scan_done(&all);
    eyes_close(&eyes);
}

/* The name in another database of the server, where it excludes nobody who uses this one. */
static void look_in_other_databases(struct doctor *d, const char *name)
{
    struct store_address at;
    long found = -1;

    if (store_address_parse(d->opt->url, &at) != 0)
        return;
    for (const char *line = strstr(d->info, "\ndb"); line != NULL && found < 0;
         line = strstr(line + 1, "\ndb")) {
        long db = strtol(line + 3, NULL, 10);
        redisReply *r = db == at.db ? NULL : store_command(d->store, "SELECT %ld", db);

        if (r != NULL && !store_is_error(r, "")) {
            freeReplyObject(r);
            r = store_command(d->store, "EXISTS %s", name);
            if (r != NULL && r->type == REDIS_REPLY_INTEGER && r->integer == 1)
                found = db;
        }
        freeReplyObject(r);
    }
    freeReplyObject(store_command(d->store, "SELECT %d", at.db));
    if (found >= 0)
        doctor_find(d, LEVEL_INFO, "other-database",
                    _("each database has locks of its own: is the URL the same everywhere?"),
                    _("database %ld has a key of this name"), found);
    store_address_done(&at);
}

/* With its prefix: a wrong one is seen at once. */
static void tell_free(struct doctor *d, const char *name)
{
    char text[NAME_TEXT];

    doctor_find(d, LEVEL_OK, pawl_result_name(PAWL_NOT_LOCKED),
                _("if it should be held: was it lost, evicted, or never taken?"), "%s: '%s'",
                result_text(PAWL_NOT_LOCKED), printable(name, strlen(name), text, sizeof text));
    look_for_namesake(d, name);
    look_in_other_databases(d, name);
}

/* Two were in at once: this lock may be held by one of them, and a namesake by the other. */
static bool asks_for_two(const struct doctor *d)
{
    return d->symptom != NULL &&
           (strcmp(d->symptom, "oversold") == 0 || strcmp(d->symptom, "twice") == 0);
}

void doctor_lock(struct doctor *d)
{
    struct pawl_lock_info *info = NULL;
    int rc = pawl_inspect(d->client, d->key, strlen(d->key), &info);
    char name[2 * NAME_TEXT];

    (void)snprintf(name, sizeof name, "%s%s", d->opt->prefix == NULL ? "" : d->opt->prefix, d->key);
    if (rc == PAWL_OK) {
        look_at_key(d, info);
        if (asks_for_two(d)) {
            look_for_namesake(d, name);
            look_in_other_databases(d, name);
        }
        look_at_owner(d, info);
        look_at_renewal(d, info);
        doctor_chain(d, info);
        pawl_lock_info_free(info);
        return;
    }
    doctor_step(d, "key", _("2. The key"));
    if (rc == PAWL_NOT_LOCKED)
        tell_free(d, name);
    else
        doctor_find(d, LEVEL_FAIL, pawl_result_name(rc),
                    rc == PAWL_EWRONGTYPE ? _("some other program uses the name; rename one")
                                          : NULL,
                    "%s: %s", result_text(rc), pawl_error_detail());
}
