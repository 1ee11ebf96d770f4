/* The event loop: descriptors, timers and tasks from other threads. One thread at a time runs it,
 * and only that thread may call the functions not marked thread-safe. */
#ifndef PAWLI_NET_LOOP_H
#define PAWLI_NET_LOOP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_loop;

/* Registers one descriptor with the event loop. Embed it in the object that owns the descriptor. A
 * zeroed watch is inactive. */
struct pawli_watch {
    struct pawli_loop *loop;
    size_t slot; /* index in the loop's table plus one, or 0 if inactive */
    pawl_fd fd;
    unsigned what;
    void (*ready)(struct pawli_watch *watch, unsigned what);
};

/* Work to run on the loop. Do not post a task that is still queued. */
struct pawli_task {
    struct pawli_list link;
    void (*run)(struct pawli_task *task);
    bool is_urgent; /* wakes the loop even while it is corked */
    bool is_quiet;  /* wakes no thread; the poster must call pawli_loop_borrow() or run the loop */
};

/* Creates an event loop. Returns 0, PAWL_ENOMEM or PAWL_ESYSTEM. */
int pawli_loop_new(struct pawli_loop **ret_loop);
/* Frees the loop. Tasks that are still queued are dropped without running. */
void pawli_loop_free(struct pawli_loop *loop);

/* Watch @fd for PAWLI_IN and/or PAWLI_OUT, or change what is watched (level-triggered). Errors and
 * hang-ups are reported as IN and OUT. @watch->ready must be set. Returns 0 or PAWL_ENOMEM. */
int pawli_loop_watch(struct pawli_loop *loop, struct pawli_watch *watch, pawl_fd fd, unsigned what);
/* Stops watching a descriptor. Call it before the descriptor is closed. Calling it twice is
 * safe. */
void pawli_loop_unwatch(struct pawli_watch *watch);

/* These set or cancel a timer that fires on the loop at @at_ns. See util/timers.h. */
void pawli_loop_timer_set(struct pawli_loop *loop, struct pawli_timer *timer, int64_t at_ns);
void pawli_loop_timer_clear(struct pawli_loop *loop, struct pawli_timer *timer);

/* Queues @task, which is borrowed until it runs. Tasks run in FIFO order. Thread-safe. */
void pawli_loop_post(struct pawli_loop *loop, struct pawli_task *task);

/* Removes a posted task so that it does not run. The task must still be queued. */
void pawli_loop_cancel(struct pawli_loop *loop, struct pawli_task *task);

/* Makes the current or next pawli_loop_run() return without blocking. Thread-safe. */
void pawli_loop_wake(struct pawli_loop *loop);

/* Runs one iteration. Blocks until a descriptor is ready, a timer is due, a task is posted or
 * @until_ns passes. Pass 0 to poll without blocking. */
void pawli_loop_run(struct pawli_loop *loop, int64_t until_ns);

/* Runs tasks, due timers and the flush callback without polling descriptors. */
void pawli_loop_work(struct pawli_loop *loop);

/* Runs due tasks and the flush callback on this thread, if the thread that runs the loop is blocked
 * in poll. That thread need not wake to send a request then. Returns false if no thread is blocked
 * there. Thread-safe. */
bool pawli_loop_borrow(struct pawli_loop *loop);

/* Returns the earliest timer expiry, or PAWLI_NEVER. */
int64_t pawli_loop_next_timer_ns(const struct pawli_loop *loop);

/* Sets a callback that pawli_loop_post() calls on the posting thread, so that a thread can be woken
 * to run the loop. */
void pawli_loop_on_post(struct pawli_loop *loop, void (*posted)(void *arg), void *arg);

/* Returns whether posted tasks are waiting to run. Thread-safe. */
bool pawli_loop_has_tasks(struct pawli_loop *loop);
/* Like pawli_loop_has_tasks(), but false while the cork holds them back. Thread-safe. */
bool pawli_loop_has_due_tasks(struct pawli_loop *loop);

/* Until @until_ns, lets posted tasks wake the loop only once there are many. They also run if
 * anything else wakes it, such as a reply. 0 uncorks the loop at once. @is_quiet means the same as
 * for a task. Thread-safe. */
void pawli_loop_cork(struct pawli_loop *loop, int64_t until_ns, bool is_quiet);

/* Sets a callback that runs before blocking and after each iteration, to batch writes. */
void pawli_loop_on_flush(struct pawli_loop *loop, void (*flush)(void *arg), void *arg);

#endif
