/* The event loop. A client has few sockets, so the loop simply passes all of them to each poll. */
#include "net/loop.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

#define TASKS_PER_POLL 512
/* This many tasks wake even a corked loop, so that the store works on them while more are posted.
 */
#define CORKED_TASKS_MAX 32
/* A loop with more descriptors cannot be borrowed, because its thread polls a copy of them. */
#define LENDABLE_WATCHES_MAX 32

struct pawli_loop {
    struct pawli_poller poller;
    struct pawli_pollfd *fds;     /* has one spare entry, for a descriptor of the poller's own */
    struct pawli_watch **watches; /* watches[i] belongs to fds[i] */
    size_t n_watches;
    size_t capacity;
    size_t n_watch_changes;
    struct pawli_timers timers;
    struct pawli_wakeup wakeup;
    struct pawli_watch wake_watch;
    void (*flush)(void *arg);
    void *flush_arg;
    void (*on_post)(void *arg);
    void *on_post_arg;
    struct pawli_mutex mutex; /* guards the members below */
    struct pawli_list tasks;
    size_t n_posted; /* since the tasks last ran */
    bool has_urgent_task;
    int64_t corked_until_ns;
    /* Not 0 while the loop is blocked in poll, so that a new task must signal `wakeup`. */
    int64_t asleep_until_ns;
    bool is_lent; /* another thread is inside pawli_loop_borrow() */
    struct pawli_cond returned;
    bool wake_requested; /* pawli_loop_wake() was called in this iteration */
    bool wake_signaled;  /* `wakeup` is already readable, and needs no second signal */
};

static void wake_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_loop *loop = watch->loop;

    (void)what;
    pawli_mutex_lock(&loop->mutex);
    pawli_wakeup_clear(loop->wakeup);
    loop->wake_signaled = false;
    pawli_mutex_unlock(&loop->mutex);
}

int pawli_loop_new(struct pawli_loop **ret_loop)
{
    struct pawli_loop *loop = calloc(1, sizeof *loop);
    int rc;

    if (loop == NULL)
        return PAWL_ENOMEM;
    loop->mutex = (struct pawli_mutex)PAWLI_MUTEX_INIT;
    pawli_cond_init(&loop->returned);
    loop->wakeup = PAWLI_NO_WAKEUP;
    loop->wake_watch.ready = wake_ready;
    pawli_list_init(&loop->tasks);
    rc = pawli_poller_open(&loop->poller);
    if (rc == 0)
        rc = pawli_wakeup_open(&loop->wakeup);
    if (rc == 0)
        rc = pawli_loop_watch(loop, &loop->wake_watch, loop->wakeup.fd, PAWLI_IN);
    if (rc < 0) {
        pawli_loop_free(loop);
        return rc;
    }
    *ret_loop = loop;
    return 0;
}

void pawli_loop_free(struct pawli_loop *loop)
{
    if (loop == NULL)
        return;
    pawli_poller_close(&loop->poller);
    pawli_wakeup_close(loop->wakeup);
    free(loop->fds);
    free(loop->watches);
    pawli_cond_destroy(&loop->returned);
    pawli_mutex_destroy(&loop->mutex);
    free(loop);
}

static int grow_watches(struct pawli_loop *loop)
{
    size_t capacity = 2 * loop->capacity + 8;
    struct pawli_pollfd *fds = realloc(loop->fds, (capacity + 1) * sizeof *fds);
    struct pawli_watch **watches;

    if (fds == NULL)
        return PAWL_ENOMEM;
    loop->fds = fds;
    watches = realloc(loop->watches, capacity * sizeof(struct pawli_watch *));
    if (watches == NULL)
        return PAWL_ENOMEM;
    loop->watches = watches;
    loop->capacity = capacity;
    return 0;
}

int pawli_loop_watch(struct pawli_loop *loop, struct pawli_watch *watch, pawl_fd fd, unsigned what)
{
    if (watch->slot != 0 && watch->fd == fd && watch->what == what)
        return 0;
    pawli_loop_unwatch(watch);
    if (loop->n_watches == loop->capacity && grow_watches(loop) < 0)
        return PAWL_ENOMEM;
    loop->fds[loop->n_watches] = (struct pawli_pollfd){ .fd = fd, .events = (short)what };
    loop->watches[loop->n_watches] = watch;
    watch->loop = loop;
    watch->slot = ++loop->n_watches;
    watch->fd = fd;
    watch->what = what;
    loop->n_watch_changes++;
    return 0;
}

/* Removes a watch, and moves the last watch into its slot so that the arrays have no gaps. */
void pawli_loop_unwatch(struct pawli_watch *watch)
{
    struct pawli_loop *loop = watch->loop;
    size_t last;

    if (watch->slot == 0)
        return;
    last = --loop->n_watches;
    loop->fds[watch->slot - 1] = loop->fds[last];
    loop->watches[watch->slot - 1] = loop->watches[last];
    loop->watches[last]->slot = watch->slot;
    watch->slot = 0;
    loop->n_watch_changes++;
}

/* Runs the callbacks of the descriptors that a poll has found ready. A callback may add and remove
 * watches. Removal only moves a watch to a lower slot, so going from the last slot to the first
 * skips none. */
static void run_ready_watches(struct pawli_loop *loop)
{
    for (size_t i = loop->n_watches; i-- > 0;) {
        unsigned events = i < loop->n_watches ? (unsigned)loop->fds[i].revents : 0;
        unsigned ready = ((events & ~PAWLI_OUT) != 0 ? PAWLI_IN : 0) |
                         ((events & ~PAWLI_IN) != 0 ? PAWLI_OUT : 0);

        if (ready == 0)
            continue;
        loop->fds[i].revents = 0;
        loop->watches[i]->ready(loop->watches[i], ready & loop->watches[i]->what);
    }
}

void pawli_loop_timer_set(struct pawli_loop *loop, struct pawli_timer *timer, int64_t at_ns)
{
    pawli_timers_set(&loop->timers, timer, at_ns);
}

void pawli_loop_timer_clear(struct pawli_loop *loop, struct pawli_timer *timer)
{
    pawli_timers_clear(&loop->timers, timer);
}

int64_t pawli_loop_next_timer_ns(const struct pawli_loop *loop)
{
    return pawli_timers_next_ns(&loop->timers);
}

static void wake_locked(struct pawli_loop *loop)
{
    if (loop->asleep_until_ns == 0 || loop->wake_signaled)
        return;
    loop->wake_signaled = true;
    pawli_wakeup_signal(loop->wakeup);
}

/* Returns until when posted tasks need not wake the loop. */
static int64_t cork_end_ns_locked(const struct pawli_loop *loop)
{
    return loop->has_urgent_task || loop->n_posted >= CORKED_TASKS_MAX ? 0 : loop->corked_until_ns;
}

static bool has_due_tasks_locked(const struct pawli_loop *loop)
{
    int64_t until_ns = cork_end_ns_locked(loop);

    return !pawli_list_empty(&loop->tasks) && (until_ns == 0 || pawli_boot_ns() >= until_ns);
}

/* Unlocks the mutex, and has a thread run the loop if tasks are due, unless @is_quiet. */
static void unlock_and_announce(struct pawli_loop *loop, bool is_quiet)
{
    bool is_due = !is_quiet && has_due_tasks_locked(loop);

    if (is_due)
        wake_locked(loop);
    pawli_mutex_unlock(&loop->mutex);
    if (is_due && loop->on_post != NULL)
        loop->on_post(loop->on_post_arg);
}

void pawli_loop_post(struct pawli_loop *loop, struct pawli_task *task)
{
    pawli_mutex_lock(&loop->mutex);
    pawli_list_append(&loop->tasks, &task->link);
    loop->n_posted++;
    loop->has_urgent_task |= task->is_urgent;
    unlock_and_announce(loop, task->is_quiet);
}

void pawli_loop_cork(struct pawli_loop *loop, int64_t until_ns, bool is_quiet)
{
    pawli_mutex_lock(&loop->mutex);
    loop->corked_until_ns = until_ns;
    if (until_ns != 0)
        wake_locked(loop); /* so that it sleeps no longer than until_ns */
    unlock_and_announce(loop, is_quiet);
}

void pawli_loop_cancel(struct pawli_loop *loop, struct pawli_task *task)
{
    pawli_mutex_lock(&loop->mutex);
    pawli_list_remove(&task->link);
    pawli_mutex_unlock(&loop->mutex);
}

void pawli_loop_wake(struct pawli_loop *loop)
{
    pawli_mutex_lock(&loop->mutex);
    loop->wake_requested = true;
    wake_locked(loop);
    pawli_mutex_unlock(&loop->mutex);
}

bool pawli_loop_has_tasks(struct pawli_loop *loop)
{
    bool has;

    pawli_mutex_lock(&loop->mutex);
    has = !pawli_list_empty(&loop->tasks);
    pawli_mutex_unlock(&loop->mutex);
    return has;
}

bool pawli_loop_has_due_tasks(struct pawli_loop *loop)
{
    bool has;

    pawli_mutex_lock(&loop->mutex);
    has = has_due_tasks_locked(loop);
    pawli_mutex_unlock(&loop->mutex);
    return has;
}

void pawli_loop_on_flush(struct pawli_loop *loop, void (*flush)(void *arg), void *arg)
{
    loop->flush = flush;
    loop->flush_arg = arg;
}

void pawli_loop_on_post(struct pawli_loop *loop, void (*posted)(void *arg), void *arg)
{
    loop->on_post = posted;
    loop->on_post_arg = arg;
}

/* Returns until when the loop may sleep, at most @until_ns, or 0 if it must not. Call it after the
 * flush, because a failed write can set new timers. */
static int64_t sleep_limit_locked(const struct pawli_loop *loop, int64_t until_ns)
{
    int64_t now_ns = pawli_boot_ns(), cork_end_ns = cork_end_ns_locked(loop);

    until_ns = MIN(until_ns, pawli_timers_next_ns(&loop->timers));
    if (cork_end_ns > now_ns || !pawli_list_empty(&loop->tasks))
        until_ns = MIN(until_ns, cork_end_ns);
    return until_ns > now_ns ? until_ns : 0;
}

static void flush(struct pawli_loop *loop)
{
    if (loop->flush != NULL)
        loop->flush(loop->flush_arg);
}

/* Handles sockets and timers in the middle of a long burst of tasks. Without this, the burst would
 * delay renewals, and would leave replies unread until a healthy connection times out. */
static void serve_io_and_timers(struct pawli_loop *loop)
{
    if (pawli_poller_wait(&loop->poller, loop->fds, loop->n_watches, 0))
        run_ready_watches(loop);
    pawli_timers_run(&loop->timers, pawli_boot_ns());
    flush(loop);
}

static void run_tasks(struct pawli_loop *loop)
{
    struct pawli_list tasks;
    struct pawli_task *task;

    pawli_list_init(&tasks);
    pawli_mutex_lock(&loop->mutex);
    loop->wake_requested &= loop->is_lent; /* it is meant for the thread in poll */
    pawli_list_splice(&tasks, &loop->tasks);
    loop->n_posted = 0;
    loop->has_urgent_task = false;
    pawli_mutex_unlock(&loop->mutex);
    for (size_t count = 1; (task = PAWLI_LIST_POP(&tasks, struct pawli_task, link)) != NULL;
         count++) {
        task->run(task);
        if (count % TASKS_PER_POLL == 0)
            serve_io_and_timers(loop);
    }
}

void pawli_loop_work(struct pawli_loop *loop)
{
    run_tasks(loop);
    pawli_timers_run(&loop->timers, pawli_boot_ns());
    flush(loop);
}

/* Blocks in poll, and lends the loop meanwhile. Returns whether a descriptor is ready. */
static bool poll_watches(struct pawli_loop *loop, int64_t until_ns)
{
    struct pawli_pollfd copy[LENDABLE_WATCHES_MAX + 1];
    size_t n = loop->n_watches, n_changes = loop->n_watch_changes;
    bool is_lendable = n <= LENDABLE_WATCHES_MAX, is_ready;
    struct pawli_pollfd *fds = is_lendable ? memcpy(copy, loop->fds, n * sizeof *fds) : loop->fds;

    pawli_mutex_lock(&loop->mutex);
    until_ns = loop->wake_requested ? 0 : sleep_limit_locked(loop, until_ns);
    loop->asleep_until_ns = until_ns;
    pawli_mutex_unlock(&loop->mutex);

    is_ready = pawli_poller_wait(&loop->poller, fds, n, until_ns);

    pawli_mutex_lock(&loop->mutex);
    loop->asleep_until_ns = 0;
    while (loop->is_lent)
        pawli_cond_wait(&loop->returned, &loop->mutex, PAWLI_NEVER);
    pawli_mutex_unlock(&loop->mutex);
    /* The results fit only the same watches. The next poll finds them again. */
    if (!is_ready || loop->n_watch_changes != n_changes)
        return false;
    if (is_lendable)
        memcpy(loop->fds, copy, n * sizeof *fds);
    return true;
}

void pawli_loop_run(struct pawli_loop *loop, int64_t until_ns)
{
    flush(loop);
    if (poll_watches(loop, until_ns))
        run_ready_watches(loop);
    pawli_loop_work(loop);
}

bool pawli_loop_borrow(struct pawli_loop *loop)
{
    bool is_asleep;
    size_t n_changes;

    pawli_mutex_lock(&loop->mutex);
    is_asleep = loop->asleep_until_ns != 0;
    /* A thread that has the loop already, or is about to wake, sees the new tasks by itself. */
    if (!is_asleep || loop->is_lent || loop->wake_signaled || !has_due_tasks_locked(loop)) {
        pawli_mutex_unlock(&loop->mutex);
        return is_asleep;
    }
    n_changes = loop->n_watch_changes;
    if (loop->n_watches <= LENDABLE_WATCHES_MAX) {
        loop->is_lent = true;
        pawli_mutex_unlock(&loop->mutex);
        run_tasks(loop);
        flush(loop);
        pawli_mutex_lock(&loop->mutex);
        loop->is_lent = false;
        pawli_cond_signal(&loop->returned);
    }
    if (loop->n_watch_changes != n_changes ||
        sleep_limit_locked(loop, PAWLI_NEVER) < loop->asleep_until_ns)
        wake_locked(loop);
    pawli_mutex_unlock(&loop->mutex);
    return true;
}
