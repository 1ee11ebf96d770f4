/* Tells the job's background work from its daemons. See leftovers.h. */
#include "run/leftovers.h"

#include <fcntl.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include <pawl.h>

#include "common/lingering.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"
#include "run/context.h"
#include "sys/byte_lock.h"
#include "sys/clock.h"
#include "sys/pipes.h"
#include "sys/process.h"

/* Shell scripts use the lower descriptors for their own redirections. */
#define MARKER_FD_MIN 10
/* No event shows that a process has left the session, so the leftovers are polled: often at first,
 * and with at most a hundredth of the time on a machine with many processes. */
#define CHECK_MIN_NS (10 * NS_PER_MS)
#define CHECK_MAX_NS (500 * NS_PER_MS)
#define CHECK_PAUSE_FACTOR 100
/* Helpers that outlive the job only briefly are not reported, or cron would mail after each run. */
#define REPORT_NS (2000 * NS_PER_MS)

bool leftovers_open(struct leftovers *l, const struct run *run)
{
    int ends[2];

    if (pipe2(ends, O_CLOEXEC) < 0)
        return false;
    *l = (struct leftovers){ .run = run,
                             .marker = ends[0],
                             .job_marker = fcntl(ends[1], F_DUPFD, MARKER_FD_MIN) };
    return l->job_marker >= 0 && close(ends[1]) == 0;
}

void leftovers_on_job_start(struct leftovers *l, struct pawl_client *client, struct pawl_lock *lock)
{
    close(l->job_marker);
    l->client = client;
    l->lock = lock;
    l->min_hold_end_ns = boot_ns() + l->run->lock.options.min_hold_ms * NS_PER_MS;
}

/* ---- Finding the work ---- */

/* One look at the leftovers. The sets are as in sys/pipes.h. */
struct survey {
    struct pipes pipes;
    bool *marked; /* may have the marker */
    bool *daemons;
    bool *waiters; /* the pawl processes that wait for the lock */
    bool *callers; /* the waiters and their ancestors */
    bool *single;  /* empty between calls of is_worker() */
    bool has_waiters;
};

static void select_waiters(const struct leftovers *l, const struct process *list, size_t n,
                           struct survey *s)
{
    int fd = byte_lock_open();

    /* The list has the parents first. */
    for (size_t i = n; i-- > 0;) {
        bool has_flag = waiter_flag_is_raised(fd, l->run->lock.name, list[i].pid);

        s->has_waiters |= has_flag;
        s->waiters[i] |= has_flag;
        s->callers[i] |= has_flag;
        for (size_t parent = 0; s->callers[i] && parent < i; parent++) {
            if (list[parent].pid != list[i].parent)
                continue;
            s->callers[parent] = true;
            /* The frontend of a waiting pawl run has the name of its supervisor. */
            s->waiters[parent] |= has_flag && strcmp(list[parent].name, list[i].name) == 0;
        }
    }
    close(fd);
}

/* A waiter's parent or pipeline may go on with other work, so it must be seen to be blocked. The
 * ProxyCommand of a shared ssh connection stays in the session, but only serves a daemon. */
static bool is_worker(const struct survey *s, size_t i, pid_t pid)
{
    bool awaits_waiter, serves_daemon;

    if (s->daemons[i] || s->waiters[i])
        return false;
    s->single[i] = true;
    awaits_waiter = s->has_waiters &&
                    (s->callers[i] || pipes_connect(&s->pipes, s->single, s->callers)) &&
                    pipes_is_blocked(&s->pipes, i, pid);
    serves_daemon = !s->marked[i] && pipes_flow(&s->pipes, s->daemons, s->single) &&
                    pipes_flow(&s->pipes, s->single, s->daemons);
    s->single[i] = false;
    return !awaits_waiter && !serves_daemon;
}

/* Moves the processes that work to the front of @list, and sets *@n to their number. */
static enum leftover_kind keep_workers(struct leftovers *l, struct process *list, size_t *n)
{
    bool is_marked = poll(&(struct pollfd){ l->marker, 0, 0 }, 1, 0) <= 0;
    bool *sets = check_allocation(calloc(5 * *n + 1, sizeof *sets));
    struct survey s = { .marked = sets,
                        .daemons = sets + *n,
                        .waiters = sets + 2 * *n,
                        .callers = sets + 3 * *n,
                        .single = sets + 4 * *n };
    struct stat marker = { .st_ino = 0 };
    bool is_complete = pipes_read(&s.pipes, list, *n) && fstat(l->marker, &marker) == 0;
    pid_t session = getsid(0);
    size_t n_workers = 0;
    unsigned long long earlier_activity = l->activity;

    select_waiters(l, list, *n, &s);
    l->activity = 0;
    for (size_t i = 0; i < *n; i++) {
        s.marked[i] = is_marked && pipes_may_have(&s.pipes, i, marker.st_ino);
        s.daemons[i] = !s.marked[i] && list[i].session != session;
        l->activity += s.daemons[i] || s.waiters[i] ? 0 : list[i].activity;
    }
    for (size_t i = 0; i < *n; i++)
        if (is_worker(&s, i, list[i].pid))
            list[n_workers++] = list[i];
    free(s.pipes.ends);
    free(sets);
    /* The caller has a child, and somebody may have the marker. If the list explains neither, /proc
     * hides a process, as it can those of other users. */
    is_complete &= *n > 0 && (s.has_waiters || !is_marked);
    /* A script looks blocked if its next command has started since the list was read. */
    is_complete &= !s.has_waiters || l->activity == earlier_activity || l->activity == 0;
    *n = n_workers;
    if (n_workers > 0 || !is_complete)
        return LEFT_WORK;
    return s.has_waiters ? LEFT_WAITERS : LEFT_DAEMONS;
}

/* Returns true if a child has exited and is not reaped yet. If that happened while /proc was being
 * read, the list can lack a process that the child has just started. */
static bool has_exited_child(void)
{
    siginfo_t child = { .si_pid = 0 };

    (void)waitid(P_ALL, 0, &child, WEXITED | WNOHANG | WNOWAIT);
    return child.si_pid != 0;
}

/* ---- Naming the work ---- */

/* Returns the names of as many of the processes as fit in a label. */
static const char *name_processes(const struct process *list, size_t n)
{
    const char *names = "?";

    for (size_t i = 0; i < n; i++) {
        const char *longer =
            format_text("%s%s%s (pid %ld)", i > 0 ? names : "", i > 0 ? ", " : "",
                        format_name(list[i].name, strlen(list[i].name)), (long)list[i].pid);

        if (i > 0 && strlen(longer) > PAWL_LABEL_MAX - strlen(", +4194304"))
            return format_text("%s, +%zu", names, n - i);
        names = longer;
    }
    return names;
}

static void on_note(void *arg, int result, struct pawl_lock *note)
{
    struct leftovers *l = arg;

    (void)result; /* the request has no timeout, so a retry would fail in the same way */
    l->awaits_note = false;
    l->note = note;
}

/* The note is missing for a moment while it is replaced. So once the processes have had time to
 * start, that is done only if the first one changes. */
static bool is_note_outdated(const struct leftovers *l, const struct process *first,
                             const char *names)
{
    if (l->note != NULL && pawl_is_lost(pawl_lock_check(l->note)))
        return true;
    return strcmp(names, l->label) != 0 && (!l->is_reported || first->pid != l->noted.pid ||
                                            strcmp(first->name, l->noted.name) != 0);
}

static void update_note(struct leftovers *l, const struct process *first, const char *names)
{
    const char *name = lingering_note_name(l->run->lock.name, pawl_lock_owner(l->lock));
    struct pawl_lock_options options = { PAWL_SIZE, .lease_ms = l->run->lock.options.lease_ms,
                                         .wait_ms = PAWL_FOREVER, .max_hold_ms = PAWL_UNLIMITED };
    struct pawl_owner *owner = NULL;

    if (l->awaits_note || !is_note_outdated(l, first, names) || pawl_owner_new(names, &owner) < 0)
        return;
    options.owner = owner;
    l->awaits_note = pawl_lock_acquire_async(l->client, name, &options, on_note, l, NULL) == 0;
    pawl_owner_free(owner);
    pawl_lock_free(l->note);
    l->note = NULL;
    l->has_note = true;
    l->noted = *first;
    (void)snprintf(l->label, sizeof l->label, "%s", names);
}

static void name_work(struct leftovers *l, const struct process *list, size_t n)
{
    static const struct process unknown = { .pid = -1 };
    const char *names = name_processes(list, n);

    /* A note makes other runs fail instead of skipping the job. That would be wrong during the
     * minimum hold, or if the user expects the leftovers and has said so with --leftover wait. */
    if (l->run->leftover == LEFTOVER_DEFAULT && boot_ns() >= l->min_hold_end_ns)
        update_note(l, n > 0 ? list : &unknown, names);
    if (l->is_reported || boot_ns() < l->since_ns + REPORT_NS)
        return;
    l->is_reported = true;
    if (l->run->leftover == LEFTOVER_DEFAULT || !common_options.quiet)
        print_error(
            _("%s: the job has exited; holding the lock until its background processes exit: %s. For a daemon, use --leftover leave or --leftover stop"),
            l->run->lock.display_name, names);
}

enum leftover_kind leftovers_check(struct leftovers *l)
{
    const void *mark = format_mark();
    int64_t start_ns = boot_ns(), pause_ns;
    size_t n = 0;
    struct process *list = tree_list(getpid(), 0, &n);
    enum leftover_kind kind = keep_workers(l, list, &n);

    if (l->since_ns == 0)
        l->since_ns = start_ns;
    if (has_exited_child())
        kind = LEFT_WORK;
    else if (kind == LEFT_WORK)
        name_work(l, list, n);
    free(list);
    format_free_since(mark);
    pause_ns = MAX(CHECK_MAX_NS, (boot_ns() - start_ns) * CHECK_PAUSE_FACTOR);
    l->check_ns = boot_ns() + MIN(MAX((start_ns - l->since_ns) / 4, CHECK_MIN_NS), pause_ns);
    return kind;
}
