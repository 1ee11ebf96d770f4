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

/* How long the engine thread leaves the loop free after an application thread has used it. This is
 * also the longest time for which an application thread runs the loop. It is short, because a
 * signal handler or debugger that stops that thread also stops all renewals. */
#define PAWLI_PARK_NS INT64_C(50000000)

enum pawli_runner_owner {
    PAWLI_RUNNER_FREE,
    PAWLI_RUNNER_ENGINE,
    PAWLI_RUNNER_CALLER,
    PAWLI_RUNNER_DISPATCHER /* a thread in pawl_client_dispatch(), which will soon poll again */
};

struct pawli_runner {
    struct pawli_loop *loop;
    /* Returns true if no reply is expected, so that the sockets need not be polled and only timers
     * matter. Never called while another thread runs the loop. */
    bool (*is_idle)(void *arg);
    void *arg;
    struct pawli_thread thread;
    struct pawli_mutex mutex;
    struct pawli_cond wakeup; /* wakes the engine thread when the loop needs a thread to run it */
    struct pawli_cond iteration_done;
    enum pawli_runner_owner owner;
    bool parked; /* the engine thread sleeps until unpark_ns */
    int64_t unpark_ns;
    int64_t last_caller_ns; /* when a blocking call last tried to run the loop itself */
    /* When a waiting pawl_client_dispatch() last wanted or ran the loop. */
    int64_t last_dispatch_ns;
    int n_blocked;    /* callers waiting while another thread runs the loop */
    atomic_bool stop; /* the client is closing: every thread must stop running the loop */
};

void pawli_runner_init(struct pawli_runner *runner, struct pawli_loop *loop,
                       bool (*is_idle)(void *arg), void *arg);
/* Starts the engine thread. Returns 0 or PAWL_ESYSTEM. */
int pawli_runner_start(struct pawli_runner *runner);
/* Joins the engine thread, and waits until no application thread runs the loop. Afterwards the
 * calling thread may run the loop. */
void pawli_runner_stop(struct pawli_runner *runner);
void pawli_runner_destroy(struct pawli_runner *runner);

/* Wakes the engine thread if no thread is running the loop. Call it after posting a task.
 * Thread-safe. */
void pawli_runner_wake(struct pawli_runner *runner);

/* Tries to make the calling thread the one that runs the event loop. After true, run the loop and
 * then call pawli_runner_leave(). After false, post the work as a task and wait for it. */
bool pawli_runner_try_enter(struct pawli_runner *runner);
/* Like pawli_runner_try_enter(), for a thread that waits in pawl_client_dispatch(). If the engine
 * thread is running the loop, asks it to give the loop up. */
bool pawli_runner_try_enter_wait(struct pawli_runner *runner);
/* Returns whether a thread that waits in pawl_client_dispatch() should keep running the loop. It
 * should stop if no reply is expected and a blocking call was made recently, so that the next
 * blocking call can run the loop itself. */
bool pawli_runner_keeps_waiting(struct pawli_runner *runner);
/* Runs the tasks that completion callbacks have posted, unless another thread is running the loop
 * and will do so. @will_wait says that this thread will return to poll for the replies, so that the
 * engine thread can stay asleep. */
void pawli_runner_run_tasks(struct pawli_runner *runner, bool will_wait);
/* Marks the start or the end of a wait by an application thread that does not run the loop. While
 * there is such a thread, the engine thread must poll for its replies. */
void pawli_runner_set_blocked(struct pawli_runner *runner, bool blocked);
void pawli_runner_leave(struct pawli_runner *runner);

#endif
