/* Doctor: who waits for whom: the queue of a lock, and cycles over several locks. Only reads. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "output/hints.h"
#include "doctor/doctor.h"
#include "support/duration.h"
#include "output/lock_info.h"
#include "output/printable.h"
#include "common/scan.h"
#include "output/i18n.h"

/* How sure it is that who holds and who waits are one and the same request. */
enum same {
    SAME_NOT,
    SAME_PROCESS, /* or two requests of one service */
    SAME_OWNER    /* or a process that the holder started and waits for, as pawl run does */
};

static enum same same_request(const struct pawl_lock_info *holder, const struct pawl_waiter_info *w)
{
    if (strcmp(w->owner, holder->owner) == 0)
        return SAME_OWNER;
    if (holder->kind != PAWL_KIND_PAWL || w->pid <= 0 || strcmp(w->host, holder->host) != 0 ||
        strcmp(w->boot_id, holder->boot_id) != 0)
        return SAME_NOT;
    if (w->pid == holder->pid)
        return SAME_PROCESS;
    return info_process_alive(holder) == 1 && info_process_below(w->pid, holder->pid) ? SAME_OWNER
                                                                                      : SAME_NOT;
}

/* --- the queue ----------------------------------------------------------------------------- */

/* A nested call with a new owner waits for itself. Other requests of a busy service look alike,
 * so one that began to wait long after the grant is left out. */
static void look_for_self(struct doctor *d, const struct pawl_lock_info *info)
{
    const char *label = strchr(info->owner, ':');
    size_t others = 0;

    for (size_t i = 0; i < info->n_listed; i++) {
        const struct pawl_waiter_info *w = &info->waiters[i];
        const char *its_label = strchr(w->owner, ':');
        enum same same = same_request(info, w);

        if (strcmp(w->owner, info->owner) == 0) {
            doctor_find(d, LEVEL_WARN, "self",
                        _("an owner enters again at once; this one should "
                          "not be in the queue"),
                        _("the holder's own owner waits for itself"));
        } else if (same == SAME_OWNER ||
                   (same == SAME_PROCESS &&
                    (w->waiting_ms * 2 > info->held_ms ||
                     (label != NULL && its_label != NULL && strcmp(label, its_label) == 0)))) {
            doctor_find(d, LEVEL_WARN, "new-owner",
                        _("if that is a nested call, pass the owner down; a new owner on each "
                          "call waits for itself"),
                        _("the holder's process waits with another owner: %s"), w->owner);
            return;
        } else {
            others += same == SAME_PROCESS;
        }
    }
    if (others > 0)
        doctor_find(d, LEVEL_INFO, "same-process", NULL,
                    _("%zu of the waiters are in the holder's process"), others);
}

static void look_at_queue(struct doctor *d, const struct pawl_lock_info *info)
{
    char oldest[DURATION_TEXT];
    size_t ghosts = 0;
    int64_t longest = 0;

    for (size_t i = 0; i < info->n_listed; i++) {
        const struct pawl_waiter_info *w = &info->waiters[i];

        longest = w->waiting_ms > longest ? w->waiting_ms : longest;
        ghosts += info_alive(w->host, w->boot_id, w->pid, w->process_start) == 0;
    }
    doctor_find(d, LEVEL_OK, "waiters", NULL, _("%zu wait, the longest for %s"), info->n_waiters,
                duration_text(longest, oldest, sizeof oldest));
    if (ghosts > 0)
        doctor_find(d, LEVEL_INFO, "ghosts",
                    _("they are skipped within two seconds of their "
                      "turn"),
                    _("%zu waiters of this host are gone"), ghosts);
    look_for_self(d, info);
}

/* --- cycles -------------------------------------------------------------------------------- */

#define PATH_MOST 32

/* A walk from a lock to those that its holder waits for, and on. */
struct walk {
    const struct scan *all;
    enum same sure; /* what counts as the same request */
    const struct scan_row *path[PATH_MOST];
    size_t depth;
    size_t cycle;                              /* where in the path it comes back to */
    const struct scan_row *longest[PATH_MOST]; /* of the ways without a cycle */
    size_t n_longest;
    bool *seen;
};

static bool waits_in(const struct walk *w, const struct scan_row *holder,
                     const struct scan_row *queue)
{
    for (size_t i = 0; holder != queue && i < queue->info->n_listed; i++)
        if (same_request(holder->info, &queue->info->waiters[i]) >= w->sure)
            return true;
    return false;
}

/* The next lock that the holder of the last one waits for; NULL: none that is new. */
static const struct scan_row *next_of(struct walk *w)
{
    for (size_t i = 0; i < w->all->n; i++)
        if (!w->seen[i] && waits_in(w, w->path[w->depth - 1], &w->all->rows[i]))
            return &w->all->rows[i];
    return NULL;
}

/* Does the holder of the last lock of the path wait for one that is in the path? */
static bool comes_back(struct walk *w)
{
    for (w->cycle = 0; w->cycle < w->depth; w->cycle++)
        if (waits_in(w, w->path[w->depth - 1], w->path[w->cycle]))
            return true;
    return false;
}

static void go_to(struct walk *w, const struct scan_row *row)
{
    w->seen[row - w->all->rows] = true;
    w->path[w->depth++] = row;
    if (w->depth <= w->n_longest)
        return;
    memcpy(w->longest, w->path, sizeof w->path);
    w->n_longest = w->depth;
}

/* Depth first. At the end the path is the cycle with the way to it, or the longest chain. */
static bool find_cycle(struct walk *w, const struct scan_row *from)
{
    go_to(w, from);
    while (w->depth > 0) {
        const struct scan_row *next;

        if (comes_back(w))
            return true;
        next = w->depth < PATH_MOST ? next_of(w) : NULL;
        if (next != NULL)
            go_to(w, next);
        else
            w->depth--;
    }
    memcpy(w->path, w->longest, sizeof w->path);
    w->depth = w->n_longest;
    return false;
}

static void path_text(const struct walk *w, size_t from, bool round, char *text, size_t len)
{
    char name[256];
    size_t at = 0;

    text[0] = '\0';
    for (size_t i = from; i < w->depth + (round ? 1 : 0) && at < len; i++) {
        const struct scan_row *row = w->path[i < w->depth ? i : from];

        at += (size_t)snprintf(text + at, len - at, "%s%s", i == from ? "" : " -> ",
                               printable(row->key, row->key_len, name, sizeof name));
    }
}

/* True if there was something to tell. */
static bool look_for_cycle(struct doctor *d, const struct scan *all, const struct scan_row *from,
                           enum same sure)
{
    struct walk w = { .all = all, .sure = sure, .seen = calloc(all->n + 1, sizeof *w.seen) };
    char text[1024];
    char command[ADVICE_TEXT];
    char advice[ADVICE_TEXT + 256];
    bool told = true;

    if (w.seen == NULL)
        return false;
    if (find_cycle(&w, from)) {
        path_text(&w, w.cycle, true, text, sizeof text);
        (void)advice_break(d->opt, d->key, from->info, "", command, sizeof command);
        (void)snprintf(advice, sizeof advice,
                       _("take locks in one order everywhere; now end one of these, or: %s"),
                       command);
        doctor_find(d, sure == SAME_OWNER ? LEVEL_FAIL : LEVEL_WARN, "cycle", advice,
                    sure == SAME_OWNER
                        ? _("a cycle: each holds what the next waits for: %s")
                        : _("a cycle, if in each process it is one request that holds and waits: "
                            "%s"),
                    text);
    } else if (w.depth > 1) {
        path_text(&w, 0, false, text, sizeof text);
        doctor_find(d, LEVEL_INFO, "chain", _("look at the last one of the chain first"),
                    _("the holder itself waits: %s"), text);
    } else {
        told = false;
    }
    free(w.seen);
    return told;
}

void doctor_chain(struct doctor *d, const struct pawl_lock_info *info)
{
    const struct scan_row here = { .key = (char *)(uintptr_t)d->key, .key_len = strlen(d->key) };
    const struct scan_row *from;
    struct eyes eyes = { .opt = d->opt };
    struct scan all = { .most_keys = DOCTOR_KEYS };
    bool told;
    int rc;

    doctor_step(d, "chain", _("5. The chain"));
    look_at_queue(d, info);
    rc = scan_locks(&all, &eyes, "*");
    from = rc == 0 ? scan_find(&all, &here) : NULL;
    told = from != NULL && (look_for_cycle(d, &all, from, SAME_OWNER) ||
                            look_for_cycle(d, &all, from, SAME_PROCESS));
    if (rc < 0)
        doctor_find(d, LEVEL_REFUSED, "cycle", NULL, _("other locks cannot be listed: %s"),
                    eyes.why);
    else if (!told && all.cut)
        doctor_find(d, LEVEL_INFO, "many-keys",
                    _("pawl ls lists all locks, and pawl show who waits for one"),
                    _("among a million keys the holder waits for no lock; there are more"));
    else if (!told && from != NULL)
        doctor_find(d, LEVEL_OK, "cycle", NULL, _("the holder waits for no other lock"));
    scan_done(&all);
    eyes_close(&eyes);
}
