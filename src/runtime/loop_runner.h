/* Decides which thread runs a client's event loop.
 *
 * Waking another thread is the main cost of a short call. A blocking call or a waiting
 * pawl_client_dispatch() therefore runs the loop on the calling thread if no thread owns it. The
 * engine thread takes over any work that the caller leaves.
 *
 * After such a call the engine thread parks on a condition variable, which leaves the loop free for
 * the next caller. It still wakes for timers, and it resumes polling after PAWLI_PARK_NS without a
 * caller. */
#ifndef PAWLI_RUNTIME_LOOP_RUNNER_H
#define PAWLI_RUNTIME_LOOP_RUNNER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "net/loop.h"
#include "platform/platform.h"

/* Also the longest time for which a caller owns the loop. That is kept short, because a signal
 * handler or debugger that stops the owner also stops all renewals. */
#define PAWLI_PARK_NS INT64_C(50000000)

enum pawli_runner_owner {
    PAWLI_RUNNER_FREE,
    PAWLI_RUNNER_ENGINE,
    PAWLI_RUNNER_CALLER,
    PAWLI_RUNNER_DISPATCHER /* a caller that is expected to return and poll again */
};

struct pawli_runner {
    struct pawli_loop *loop;
    /* True if only timers are pending. Never called while another thread runs the loop. */
    bool (*is_idle)(void *arg);
    void *arg;
    struct pawli_thread thread;
    struct pawli_mutex mutex;
    struct pawli_cond wakeup; /* the loop was released, or work was posted */
    struct pawli_cond iteration_done;
    enum pawli_runner_owner owner;
    bool parked; /* the engine thread sleeps until unpark_ns */
    int64_t unpark_ns;
    int64_t last_caller_ns;   /* last attempt by a blocking call to own the loop */
    int64_t last_dispatch_ns; /* last activity of a waiting dispatcher */
    int n_blocked;            /* callers waiting while another thread runs the loop */
    atomic_bool stop;         /* a caller must leave the loop, even without a result */
};

void pawli_runner_init(struct pawli_runner *runner, struct pawli_loop *loop,
                       bool (*is_idle)(void *arg), void *arg);
/* Start the engine thread. 0 or PAWL_ESYSTEM. */
int pawli_runner_start(struct pawli_runner *runner);
/* Joins the engine thread and waits for any caller to leave. This thread may then run the loop. */
void pawli_runner_stop(struct pawli_runner *runner);
void pawli_runner_destroy(struct pawli_runner *runner);

/* Wakes the engine thread if the loop is unowned. Call after posting a task. Thread-safe. */
void pawli_runner_wake(struct pawli_runner *runner);

/* Tries to take ownership of the loop. On success, run it and call pawli_runner_leave(). Otherwise
 * post a task and wait. */
bool pawli_runner_try_enter(struct pawli_runner *runner);
/* Variant for a dispatcher that waits. It asks the engine thread to give up the loop. */
bool pawli_runner_try_enter_wait(struct pawli_runner *runner);
/* True while that dispatcher should keep the loop. It leaves an idle loop to blocking calls. */
bool pawli_runner_keeps_waiting(struct pawli_runner *runner);
/* Runs the tasks that a dispatcher has posted, unless another thread owns the loop and will.
 * @will_wait: the dispatcher is going to wait for the replies. */
void pawli_runner_run_tasks(struct pawli_runner *runner, bool will_wait);
/* Marks the start and end of a wait by a caller that does not own the loop. */
void pawli_runner_set_blocked(struct pawli_runner *runner, bool blocked);
void pawli_runner_leave(struct pawli_runner *runner);

#endif
