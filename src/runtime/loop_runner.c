/* The engine thread, and how it shares the event loop with application threads. */
#include "runtime/loop_runner.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "net/loop.h"
#include "platform/platform.h"

/* While the engine thread leaves the loop to application threads, it still wakes at least this
 * often. An application thread that sets a timer for 10 ms, for example, therefore need not wake
 * the engine thread. */
#define PARK_SLICE_NS INT64_C(5000000)
/* How long pawl_client_dispatch() waits for the engine thread to give up the loop. */
#define TAKEOVER_TIMEOUT_NS INT64_C(1000000)

void pawli_runner_init(struct pawli_runner *runner, struct pawli_loop *loop,
                       bool (*is_idle)(void *arg), void *arg)
{
    *runner = (struct pawli_runner){
        .loop = loop,
        .is_idle = is_idle,
        .arg = arg,
        .mutex = PAWLI_MUTEX_INIT,
        .last_caller_ns = -PAWLI_PARK_NS,
        .last_dispatch_ns = -PAWLI_PARK_NS,
    };
    pawli_cond_init(&runner->wakeup);
    pawli_cond_init(&runner->iteration_done);
}

void pawli_runner_destroy(struct pawli_runner *runner)
{
    pawli_cond_destroy(&runner->iteration_done);
    pawli_cond_destroy(&runner->wakeup);
    pawli_mutex_destroy(&runner->mutex);
}

/* Returns whether the engine thread may leave the sockets unpolled. It may if no reply is expected,
 * or if a thread in pawl_client_dispatch() is about to poll again and no other thread is waiting
 * for a reply. */
static bool can_skip_polling(const struct pawli_runner *runner, int64_t now_ns)
{
    if (now_ns - runner->last_dispatch_ns < PARK_SLICE_NS && runner->n_blocked == 0)
        return true;
    return runner->is_idle(runner->arg);
}

static bool can_park(struct pawli_runner *runner, int64_t now_ns)
{
    bool expects_caller = now_ns - runner->last_caller_ns < PAWLI_PARK_NS ||
                          now_ns - runner->last_dispatch_ns < PAWLI_PARK_NS;

    return expects_caller && !pawli_loop_has_due_tasks(runner->loop) &&
           pawli_loop_next_timer_ns(runner->loop) > now_ns && can_skip_polling(runner, now_ns);
}

/* Puts the engine thread to sleep, leaving the loop free for application threads. It sleeps for at
 * most PARK_SLICE_NS, which also limits how late a timer fires after a system suspend. */
static void park(struct pawli_runner *runner, int64_t now_ns, int64_t until_ns)
{
    if (until_ns > now_ns + PARK_SLICE_NS)
        until_ns = now_ns + PARK_SLICE_NS;
    runner->parked = true;
    runner->unpark_ns = until_ns;
    pawli_cond_wait(&runner->wakeup, &runner->mutex, until_ns);
    runner->parked = false;
}

static void *engine_main(void *arg)
{
    struct pawli_runner *runner = arg;

    pawli_thread_set_name("pawl-engine");
    pawli_mutex_lock(&runner->mutex);
    while (!runner->stop) {
        int64_t now_ns = pawli_boot_ns();

        if (runner->owner != PAWLI_RUNNER_FREE) {
            /* An application thread runs the loop, and wakes this thread if it leaves work
             * behind. */
            park(runner, now_ns, PAWLI_NEVER);
        } else if (can_park(runner, now_ns)) {
            park(runner, now_ns, pawli_loop_next_timer_ns(runner->loop));
        } else {
            runner->owner = PAWLI_RUNNER_ENGINE;
            pawli_mutex_unlock(&runner->mutex);
            pawli_loop_run(runner->loop, PAWLI_NEVER);
            pawli_mutex_lock(&runner->mutex);
            runner->owner = PAWLI_RUNNER_FREE;
            pawli_cond_broadcast(&runner->iteration_done);
        }
    }
    pawli_mutex_unlock(&runner->mutex);
    return NULL;
}

int pawli_runner_start(struct pawli_runner *runner)
{
    return pawli_thread_start(engine_main, runner, &runner->thread);
}

void pawli_runner_stop(struct pawli_runner *runner)
{
    pawli_mutex_lock(&runner->mutex);
    runner->stop = true;
    pawli_cond_signal(&runner->wakeup);
    pawli_mutex_unlock(&runner->mutex);
    pawli_loop_wake(runner->loop);
    pawli_thread_join(runner->thread);
    pawli_mutex_lock(&runner->mutex);
    while (runner->owner != PAWLI_RUNNER_FREE)
        pawli_cond_wait(&runner->wakeup, &runner->mutex, PAWLI_NEVER);
    pawli_mutex_unlock(&runner->mutex);
}

void pawli_runner_wake(struct pawli_runner *runner)
{
    pawli_mutex_lock(&runner->mutex);
    if (runner->owner == PAWLI_RUNNER_FREE)
        pawli_cond_signal(&runner->wakeup);
    pawli_mutex_unlock(&runner->mutex);
}

/* Takes the loop if no thread is running it. The caller must hold runner->mutex. */
static bool try_own_loop(struct pawli_runner *runner, enum pawli_runner_owner owner)
{
    if (runner->owner != PAWLI_RUNNER_FREE || runner->stop)
        return false;
    runner->owner = owner;
    return true;
}

bool pawli_runner_try_enter(struct pawli_runner *runner)
{
    int64_t now_ns = pawli_boot_ns();
    bool stale;
    bool owned;

    pawli_mutex_lock(&runner->mutex);
    stale = now_ns - runner->last_caller_ns > PAWLI_PARK_NS / 5;
    runner->last_caller_ns = now_ns;
    owned = try_own_loop(runner, PAWLI_RUNNER_CALLER);
    pawli_mutex_unlock(&runner->mutex);
    /* Run queued tasks first, so that a release by pawl_lock_free() precedes a later acquire. If
     * the sockets have not been polled recently, also detect closed connections. */
    if (owned && stale)
        pawli_loop_run(runner->loop, 0);
    else if (owned && pawli_loop_has_tasks(runner->loop))
        pawli_loop_work(runner->loop);
    return owned;
}

void pawli_runner_run_tasks(struct pawli_runner *runner, bool will_wait)
{
    bool owned;

    if (!pawli_loop_has_due_tasks(runner->loop))
        return;
    pawli_mutex_lock(&runner->mutex);
    owned = try_own_loop(runner, will_wait ? PAWLI_RUNNER_DISPATCHER : PAWLI_RUNNER_CALLER);
    pawli_mutex_unlock(&runner->mutex);
    if (!owned)
        return;
    pawli_loop_work(runner->loop);
    pawli_runner_leave(runner);
}

bool pawli_runner_try_enter_wait(struct pawli_runner *runner)
{
    int64_t now_ns = pawli_boot_ns();
    bool owned;

    pawli_mutex_lock(&runner->mutex);
    runner->last_dispatch_ns = now_ns;
    if (runner->owner == PAWLI_RUNNER_ENGINE && runner->n_blocked == 0) {
        pawli_loop_wake(runner->loop);
        pawli_cond_wait(&runner->iteration_done, &runner->mutex, now_ns + TAKEOVER_TIMEOUT_NS);
    }
    owned = try_own_loop(runner, PAWLI_RUNNER_DISPATCHER);
    pawli_mutex_unlock(&runner->mutex);
    return owned;
}

bool pawli_runner_keeps_waiting(struct pawli_runner *runner)
{
    int64_t now_ns = pawli_boot_ns();
    bool keeps;

    pawli_mutex_lock(&runner->mutex);
    keeps = now_ns - runner->last_caller_ns >= PAWLI_PARK_NS || !runner->is_idle(runner->arg);
    pawli_mutex_unlock(&runner->mutex);
    return keeps;
}

void pawli_runner_set_blocked(struct pawli_runner *runner, bool blocked)
{
    pawli_mutex_lock(&runner->mutex);
    runner->n_blocked += blocked ? 1 : -1;
    /* The engine thread may be asleep because it expected this thread to poll. This thread is about
     * to block, so wake the engine thread to read the outstanding replies. */
    if (blocked && runner->owner == PAWLI_RUNNER_FREE && !runner->stop &&
        !runner->is_idle(runner->arg))
        pawli_cond_signal(&runner->wakeup);
    pawli_mutex_unlock(&runner->mutex);
}

void pawli_runner_leave(struct pawli_runner *runner)
{
    int64_t now_ns = pawli_boot_ns();
    int64_t next_ns = pawli_loop_next_timer_ns(runner->loop);

    pawli_mutex_lock(&runner->mutex);
    if (runner->owner == PAWLI_RUNNER_DISPATCHER)
        runner->last_dispatch_ns = now_ns;
    runner->owner = PAWLI_RUNNER_FREE;
    /* Wake the engine thread if work remains. A thread that posted a task while this thread ran the
     * loop has not woken it. Checking for tasks under the mutex leaves no gap: a thread that posts
     * later finds the loop free, and wakes the engine thread itself. */
    if (!runner->parked || next_ns < runner->unpark_ns || pawli_loop_has_due_tasks(runner->loop) ||
        !can_skip_polling(runner, now_ns))
        pawli_cond_signal(&runner->wakeup);
    pawli_mutex_unlock(&runner->mutex);
}
