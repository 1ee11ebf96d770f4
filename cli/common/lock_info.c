/* Judges the health of a lock's holders, and describes locks as text and JSON. See lock_info.h. */
#include "common/lock_info.h"

#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include <jansson.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/options.h"
#include "output/format.h"
#include "output/i18n.h"
#include "output/printable.h"
#include "src/util/hex.h"
#include "sys/process.h"

/* The inode numbers of the host's own PID and time namespaces, from linux/proc_ns.h. Any other
 * number means a separate namespace, as in a container. */
#define INITIAL_PID_NAMESPACE 0xeffffffc
#define INITIAL_TIME_NAMESPACE 0xeffffffa
/* The library stores only these low bits of a PID namespace's inode number with a lock's holder. */
#define NAMESPACE_MASK 0xfffffff

/* Returns true if the owner's pid and start time can be looked up in our /proc. That needs the same
 * host, boot and PID namespace, and no time namespace that shifts start times. */
static bool is_local(const struct pawl_owner_info *owner)
{
    const char *id = owner->boot_id;
    size_t len = strcspn(id, ".");
    unsigned long pid_namespace =
        id[len] == '\0' ? INITIAL_PID_NAMESPACE : strtoul(id + len + 1, NULL, 16);
    char text[256] = "";
    struct stat st;
    bool same_boot;
    FILE *file;

    if (len == 0 || gethostname(text, sizeof text - 1) != 0 || strcmp(text, owner->host) != 0)
        return false;
    if (stat("/proc/self/ns/pid", &st) != 0 || ((st.st_ino ^ pid_namespace) & NAMESPACE_MASK) != 0)
        return false;
    if (stat("/proc/self/ns/time", &st) == 0 && st.st_ino != INITIAL_TIME_NAMESPACE)
        return false;
    file = fopen("/proc/sys/kernel/random/boot_id", "re");
    if (file == NULL)
        return false;
    same_boot = fgets(text, sizeof text, file) != NULL && strncmp(text, id, len) == 0;
    (void)fclose(file);
    return same_boot;
}

enum liveness owner_liveness(const struct pawl_owner_info *owner)
{
    struct process p;

    if (owner->pid <= 0 || owner->process_start <= 0 || !is_local(owner))
        return LIVENESS_UNKNOWN;
    if (process_read((pid_t)owner->pid, &p) == 0) {
        bool zombie = p.state == 'Z' || p.state == 'X';

        return (int64_t)p.start != owner->process_start || zombie ? LIVENESS_EXITED
                                                                  : LIVENESS_ALIVE;
    }
    /* A process that is missing from /proc may still exist: the mount option hidepid hides other
     * users' processes. Only kill() can prove that it has exited. */
    return kill((pid_t)owner->pid, 0) < 0 && errno == ESRCH ? LIVENESS_EXITED : LIVENESS_UNKNOWN;
}

const char *liveness_text(enum liveness liveness)
{
    if (liveness == LIVENESS_UNKNOWN)
        return _("not visible from here");
    return liveness == LIVENESS_ALIVE ? _("alive") : _("exited");
}

bool owner_is_ancestor(const struct pawl_owner_info *owner, int64_t pid)
{
    struct process p;

    if (owner_liveness(owner) != LIVENESS_ALIVE)
        return false;
    while (pid > 1 && pid != owner->pid)
        pid = process_read((pid_t)pid, &p) == 0 ? p.parent : 0;
    return pid > 1;
}

const char *owner_summary(const struct pawl_owner_info *owner)
{
    const char *label = strchr(owner->owner, ':');

    if (owner->pid == 0)
        return owner->owner;
    if (label == NULL)
        return format_text("%.8s@%s:%" PRId64, owner->owner, owner->host, owner->pid);
    return format_text("%s@%s:%" PRId64, label + 1, owner->host, owner->pid);
}

static int64_t since_renewal_ms(const struct pawl_owner_info *holder)
{
    return holder->lease_ms > holder->remaining_ms ? holder->lease_ms - holder->remaining_ms : 0;
}

enum verdict holder_verdict(const struct pawl_lock_info *info, const struct pawl_owner_info *holder)
{
    static const enum verdict verdict_of[] = {
        [PAWL_HOLDER_HEALTHY] = VERDICT_HEALTHY,
        [PAWL_HOLDER_FIXED_LEASE] = VERDICT_FIXED,
        [PAWL_HOLDER_MIN_HOLD] = VERDICT_MIN_HOLD,
        [PAWL_HOLDER_FOREIGN] = VERDICT_FOREIGN,
        [PAWL_HOLDER_ENDING] = VERDICT_ENDING,
        [PAWL_HOLDER_REVOKED] = VERDICT_REVOKED,
        [PAWL_HOLDER_IN_TRANSACTION] = VERDICT_IN_TRANSACTION,
        [PAWL_HOLDER_LATE] = VERDICT_LATE,
        [PAWL_HOLDER_CORRUPT] = VERDICT_CORRUPT,
        [PAWL_HOLDER_NO_EXPIRY] = VERDICT_NO_EXPIRY,
        [PAWL_HOLDER_EVICTED] = VERDICT_EVICTED,
    };
    enum verdict verdict = verdict_of[pawl_holder_state(info, holder)];
    bool should_be_alive =
        verdict == VERDICT_HEALTHY || verdict == VERDICT_ENDING || verdict == VERDICT_LATE;

    return should_be_alive && owner_liveness(holder) == LIVENESS_EXITED ? VERDICT_DEAD : verdict;
}

const struct pawl_owner_info *info_worst_holder(const struct pawl_lock_info *info)
{
    const struct pawl_owner_info *worst = info->holders[0];

    for (size_t i = 1; i < info->holders_len; i++)
        if (holder_verdict(info, info->holders[i]) > holder_verdict(info, worst))
            worst = info->holders[i];
    return worst;
}

bool is_healthy_leader(const struct pawl_lock_info *info, const struct pawl_owner_info *holder)
{
    const char *label = strchr(holder->owner, ':');

    return label != NULL && strcmp(label + 1, "leader") == 0 && holder->hard_deadline_ms == 0 &&
           holder_verdict(info, holder) == VERDICT_HEALTHY;
}

bool info_is_held_by(const struct pawl_lock_info *info, const char *owner)
{
    for (size_t i = 0; i < info->holders_len; i++)
        if (info->holders[i]->count > 0 && strcmp(info->holders[i]->owner, owner) == 0)
            return true;
    return false;
}

const char *unconfirmed_text(const struct pawl_lock_info *info)
{
    if (info->kind != PAWL_KIND_PAWL)
        return _("only a minority of the Redlock nodes shows this key, and others do not reply");
    return format_text(
        _("it is unknown whether %s acquired the lock %s ago: only a minority of the Redlock nodes shows that, and others do not reply"),
        info->holders[0]->host, format_duration(info->holders[0]->held_ms));
}

const char *long_hold_text(void)
{
    return _("held for over 3 minutes, and somebody else wants it; the default limit is 24 hours");
}

const char *long_hold_advice(const struct pawl_lock_info *info,
                             const struct pawl_owner_info *holder)
{
    char words[BREAK_WORDS_SIZE];

    return format_text(
        _("set a maximum hold time for this lock, so that hung work ends by itself. If the work hangs now, run: %s"),
        hint_command(break_words(info, holder, words), info->name));
}

const char *verdict_name(enum verdict verdict)
{
    static const char *const names[] = {
        [VERDICT_MIN_HOLD] = N_("min-hold"),
        [VERDICT_HEALTHY] = N_("healthy"),
        [VERDICT_FIXED] = N_("fixed-lease"),
        [VERDICT_FOREIGN] = N_("foreign"),
        [VERDICT_ENDING] = N_("ending"),
        [VERDICT_REVOKED] = N_("revoked"),
        [VERDICT_IN_TRANSACTION] = N_("in-transaction"),
        [VERDICT_EVICTED] = N_("evicted"),
        [VERDICT_LATE] = N_("late"),
        [VERDICT_DEAD] = N_("dead"),
        [VERDICT_CORRUPT] = N_("corrupt"),
        [VERDICT_NO_EXPIRY] = N_("no-expiry"),
    };

    return names[verdict];
}

const char *verdict_text(const struct pawl_lock_info *info, const struct pawl_owner_info *holder)
{
    const char *idle = format_duration(since_renewal_ms(holder));
    const char *left = format_duration(holder->remaining_ms);
    const char *interval = format_duration(holder->lease_ms / 3);

    switch (holder_verdict(info, holder)) {
    case VERDICT_MIN_HOLD:
        return format_text(_("released; its minimum hold time ends in %s"), left);
    case VERDICT_HEALTHY:
        return format_text(_("healthy: renewed about %s ago, due every %s"), idle, interval);
    case VERDICT_FIXED:
        return format_text(_("valid without renewal, as after pawl acquire; expires in %s"), left);
    case VERDICT_FOREIGN:
        return format_text(
            info->kind == PAWL_KIND_FOREIGN
                ? _("not a pawl lock: another library holds it; expires in %s unless renewed")
                : _("not a pawl lock: application data, or another client's lock; expires in %s"),
            left);
    case VERDICT_ENDING:
        return format_text(_("near or past its maximum hold time; the lease expires in %s"), left);
    case VERDICT_IN_TRANSACTION:
        return _("ended, but a transaction that checked it is still open; free when that ends");
    case VERDICT_REVOKED:
        return format_text(_("revoked by an operator; free within %s"), left);
    case VERDICT_EVICTED:
        return format_text(_("evicted by Redis; its holders are unknown; free within %s"), left);
    case VERDICT_LATE:
        return format_text(
            _("not renewed for %s, due every %s: the holder is hung, disconnected or has renewal disabled; expires in %s"),
            idle, interval, left);
    case VERDICT_DEAD:
        return format_text(
            _("process %lld has exited; expires in %s unless another process renews it"),
            (long long)holder->pid, left);
    case VERDICT_CORRUPT:
        return format_text(
            _("%zu holders, but the limit is %d: another client has corrupted the lock"),
            info->n_holders, info->limit);
    case VERDICT_NO_EXPIRY:
        break;
    }
    if (info->kind == PAWL_KIND_PAWL)
        return _("ALARM: no expiry; the lock is stuck if its holder dies");
    return _(
        "ALARM: not a pawl lock, and no expiry; either application data, or a lock that is stuck if its holder dies");
}

const char *mode_name(enum pawl_mode mode)
{
    if (mode == PAWL_MODE_EXCLUSIVE)
        return "exclusive";
    return mode == PAWL_MODE_SHARED ? "shared" : "semaphore";
}

int info_compare_names(const void *a, const void *b)
{
    const struct pawl_lock_info *x = *(const struct pawl_lock_info *const *)a;
    const struct pawl_lock_info *y = *(const struct pawl_lock_info *const *)b;
    int order = memcmp(x->name, y->name, x->name_len < y->name_len ? x->name_len : y->name_len);

    return order != 0 ? order : (int)x->name_len - (int)y->name_len;
}

const struct pawl_lock_info *list_find(const struct pawl_lock_list *list,
                                       const struct pawl_lock_info *lock)
{
    struct pawl_lock_info **found;

    if (list == NULL || list->n_locks == 0)
        return NULL;
    found = bsearch(&lock, list->locks, list->n_locks, sizeof *found, info_compare_names);
    return found == NULL ? NULL : *found;
}

const struct pawl_owner_info *lock_find_holder(const struct pawl_lock_info *lock,
                                               const struct pawl_owner_info *holder)
{
    for (size_t i = 0; lock != NULL && i < lock->holders_len; i++)
        if (lock->holders[i]->token == holder->token &&
            strcmp(lock->holders[i]->owner, holder->owner) == 0)
            return lock->holders[i];
    return NULL;
}

const char *break_words(const struct pawl_lock_info *info, const struct pawl_owner_info *holder,
                        char words[BREAK_WORDS_SIZE])
{
    /* Another library's lock has no fencing token and cannot be revoked, so it can only be
     * deleted. */
    if (info->kind != PAWL_KIND_PAWL)
        (void)snprintf(words, BREAK_WORDS_SIZE, "break --now --foreign");
    else if (holder_verdict(info, holder) == VERDICT_EVICTED)
        (void)snprintf(words, BREAK_WORDS_SIZE, "break --now");
    else
        (void)snprintf(words, BREAK_WORDS_SIZE, "break --token %" PRIu64, holder->token);
    return words;
}

const char *hint_break(const struct pawl_lock_info *info, const char *flags)
{
    char words[BREAK_WORDS_SIZE];
    const char *command = break_words(info, info_worst_holder(info), words);

    if (strstr(command, " --now") != NULL && strncmp(flags, " --now", strlen(" --now")) == 0)
        flags += strlen(" --now");
    return hint_command(format_text("%s%s", command, flags), info->name);
}

static void set_int(json_t *object, const char *name, int64_t value)
{
    (void)json_object_set_new(object, name, json_integer(value));
}

static void set_text(json_t *object, const char *name, const char *value)
{
    (void)json_object_set_new(object, name, json_string(value));
}

void json_set_name(json_t *object, const char *name, size_t name_len)
{
    char text[NAME_TEXT_SIZE];

    set_text(object, "name", printable(name, name_len, text, sizeof text));
    if (strlen(text) == name_len && memcmp(text, name, name_len) == 0)
        return;
    (void)pawli_hex_encode(text, name, MIN(name_len, (sizeof text - 1) / 2));
    set_text(object, "name_hex", text);
}

static json_t *set_owner(json_t *object, const struct pawl_owner_info *owner)
{
    set_text(object, "owner", owner->owner);
    set_text(object, "mode", mode_name(owner->mode));
    set_text(object, "host", owner->host);
    set_int(object, "pid", owner->pid);
    return object;
}

static json_t *set_holder(json_t *object, const struct pawl_lock_info *info,
                          const struct pawl_owner_info *holder)
{
    (void)set_owner(object, holder);
    set_int(object, "count", holder->count);
    set_int(object, "token", (int64_t)holder->token);
    set_int(object, "remaining_ms", holder->remaining_ms);
    set_int(object, "lease_ms", holder->lease_ms);
    set_int(object, "since_ms", holder->since_ms);
    set_int(object, "held_ms", holder->held_ms);
    set_int(object, "hard_deadline_ms", holder->hard_deadline_ms);
    (void)json_object_set_new(object, "revoked", json_boolean(holder->revoked));
    (void)json_object_set_new(object, "long_hold", json_boolean(holder->long_hold));
    set_text(object, "state", verdict_name(holder_verdict(info, holder)));
    return object;
}

json_t *info_json(const struct pawl_lock_info *info)
{
    json_t *object = json_object(), *holders = json_array(), *waiters = json_array();

    for (size_t i = 0; i < info->holders_len; i++)
        (void)json_array_append_new(holders, set_holder(json_object(), info, info->holders[i]));
    for (size_t i = 0; i < info->waiters_len; i++) {
        json_t *waiter = set_owner(json_object(), info->waiters[i]);

        set_int(waiter, "waiting_ms", info->waiters[i]->waiting_ms);
        (void)json_array_append_new(waiters, waiter);
    }
    json_set_name(object, info->name, info->name_len);
    set_text(object, "layout", info->layout);
    (void)json_object_set_new(object, "evicted", json_boolean(info->evicted));
    /* Repeat the fields of the least healthy holder at the top level. Most locks have only one
     * holder, so scripts need not look into the "holders" array. */
    (void)set_holder(object, info, info_worst_holder(info));
    set_text(object, "mode", mode_name(info->mode));
    set_int(object, "limit", info->limit);
    set_int(object, "n_holders", (int64_t)info->n_holders);
    (void)json_object_set_new(object, "holders", holders);
    set_int(object, "n_waiters", (int64_t)info->n_waiters);
    (void)json_object_set_new(object, "waiters", waiters);
    return object;
}

void json_print_part(json_t *value)
{
    if (value != NULL)
        (void)json_dumpf(value, stdout, JSON_COMPACT | JSON_ENSURE_ASCII);
    json_decref(value);
}

void json_print(json_t *value)
{
    json_print_part(value);
    (void)putchar('\n');
}
