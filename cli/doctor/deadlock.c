#include "doctor/doctor.h"

#include <stdlib.h>
#include <string.h>

#define MAX_DEPTH 32

/* How certain it is that a holder is blocked by a given wait. */
enum relation {
    UNRELATED,
    SAME_PROCESS, /* It may be an independent request in the same service. */
    SAME_TASK     /* The same owner, or a descendant process, as in a nested pawl run. */
};

/* A depth-first search from a lock to the locks that its holders wait for. */
struct search {
    const struct pawl_lock_list *list;
    enum relation min_relation;
    bool *visited;
    const struct pawl_lock_info *path[MAX_DEPTH + 1];
    const char *description; /* Of the cycle, or else of the longest chain. */
    size_t longest;
};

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
        if (waiter->pid == holder->pid)
            relation = SAME_PROCESS;
        else if (owner_is_ancestor(holder, waiter->pid))
            return SAME_TASK;
    }
    return relation;
}

/* A nested call with a new owner waits for itself. Concurrent requests of one service look the
 * same, so also require the same label, or a wait that began soon after the grant. */
static bool waits_for_itself(const struct pawl_lock_info *lock,
                             const struct pawl_owner_info *waiter)
{
    enum relation relation = relation_to_holders(lock, waiter);
    const char *label = strchrnul(lock->holders[0]->owner, ':');

    if (relation != SAME_PROCESS)
        return relation == SAME_TASK;
    return waiter->waiting_ms * 2 > lock->holders[0]->held_ms ||
           (*label != '\0' && strcmp(label, strchrnul(waiter->owner, ':')) == 0);
}

static void check_queue(const struct pawl_lock_info *lock)
{
    int64_t longest_ms = lock->waiters_len > 0 ? lock->waiters[0]->waiting_ms : 0;

    report_add(LEVEL_OK, "waiters", _("%zu waiting; longest wait %s"), lock->n_waiters,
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

static bool holder_waits_for(const struct search *s, const struct pawl_lock_info *held,
                             const struct pawl_lock_info *wanted)
{
    for (size_t i = 0; held != wanted && i < wanted->waiters_len; i++)
        if (relation_to_holders(held, wanted->waiters[i]) >= s->min_relation)
            return true;
    return false;
}

static void describe_path(struct search *s, size_t first, size_t last)
{
    s->description = "";
    for (size_t i = first; i <= last; i++)
        s->description = format_text("%s%s%s", s->description, i == first ? "" : " -> ",
                                     format_name(s->path[i]->name, s->path[i]->name_len));
}

/* Continues from path[depth]. Returns a lock on a cycle, or NULL. */
static const struct pawl_lock_info *find_cycle(struct search *s, size_t depth)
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

static void check_cycles(struct search *s)
{
    const struct pawl_lock_info *found = find_cycle(s, 0);
    bool certain = found != NULL;

    if (!certain) {
        memset(s->visited, 0, s->list->n_locks * sizeof *s->visited);
        s->min_relation = SAME_PROCESS;
        found = find_cycle(s, 0);
    }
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
    } else if (s->list->truncated) {
        report_add(LEVEL_INFO, "many-keys", _("no deadlock found, but only %d keys were scanned"),
                   DOCTOR_MAX_KEYS);
    } else {
        report_add(LEVEL_OK, "cycle", _("the holder waits for no other lock"));
    }
}

void doctor_check_waiters(struct pawl_client *client, const struct pawl_lock_info *info)
{
    struct pawl_lock_list *list = NULL;
    int rc = pawl_list(client, NULL, 0, DOCTOR_MAX_KEYS, &list);
    const struct pawl_lock_info *listed = list_find(list, info);
    struct search s = { .list = list, .min_relation = SAME_TASK };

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
