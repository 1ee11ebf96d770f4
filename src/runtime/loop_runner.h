/* Who runs a client's loop: its engine thread, or a caller that stands in while that one rests.
 *
 * Waking a sleeping thread is the dearest part of a short call. So a synchronous call that finds
 * the loop at rest takes the runner, sends, sleeps on the socket and reads by itself; the engine
 * thread takes over when the caller leaves something undone. A thread that runs an event loop of
 * its own stands in likewise, a moment at each dispatch: it sleeps on the same sockets through the
 * client's descriptor.
 * After such calls the engine thread rests on a condition variable instead of the loop, so that
 * the next caller can take the runner. It wakes for timers, and when no caller came for
 * PAWLI_PARK_NS it goes back to the loop, to hear what the sockets say. */
#ifndef PAWLI_RUNTIME_LOOP_RUNNER_H
#define PAWLI_RUNTIME_LOOP_RUNNER_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "net/loop.h"

#define PAWLI_PARK_NS INT64_C(50000000)

enum pawli_runner_holder { PAWLI_RUNNER_FREE, PAWLI_RUNNER_ENGINE, PAWLI_RUNNER_CALLER };

struct pawli_runner {
    struct pawli_loop *loop;
    /* Nothing is under way that needs the loop but timers. Asked by the holder. */
    bool (*is_idle)(void *arg);
    void *arg;
    pthread_t thread;
    pthread_mutex_t mu;
    pthread_cond_t free;   /* the runner became free, or the engine has work */
    pthread_cond_t turned; /* a turn of the loop is over */
    enum pawli_runner_holder holder;
    bool resting; /* the engine thread sleeps until wakes_ns, the runner is free to take */
    int64_t wakes_ns;
    int64_t stood_in_ns; /* when a caller last ran the loop, or wished to */
    int64_t driven_ns;   /* when a dispatch last did */
    unsigned n_sleepers; /* callers that wait for somebody else to run the loop */
    bool stop;
    bool running;
};

int pawli_runner_init(struct pawli_runner *b, struct pawli_loop *loop, bool (*is_idle)(void *arg),
                      void *arg);
/* Start the engine thread. 0 or PAWL_ESYSTEM. */
int pawli_runner_start(struct pawli_runner *b);
/* End it, and wait for it and for a caller that stands in: then this thread may run the loop. */
void pawli_runner_stop(struct pawli_runner *b);
void pawli_runner_destroy(struct pawli_runner *b);

/* Wake the engine thread if nobody runs the loop: after work was posted. From any thread. */
void pawli_runner_wake(struct pawli_runner *b);

/* Take the runner for a synchronous call: true, and the caller runs the loop until it leaves;
 * false: somebody else runs it, so post and wait. */
bool pawli_runner_try_enter(struct pawli_runner *b);
/* The same for a dispatch, whose thread will look at the sockets again. */
bool pawli_runner_try_enter_dispatch(struct pawli_runner *b);
/* When a caller should leave at the latest, though his call may last until @limit_ns: his thread
 * may be stopped, by a handler or a debugger, and the renewals of all others with it. */
int64_t pawli_runner_until_ns(const struct pawli_runner *b, int64_t limit_ns);
/* Who could not take it was woken for what the other one is about to read: let that one, and wait
 * a moment for the end of its turn. Polling on would keep it from the processor. */
void pawli_runner_yield(struct pawli_runner *b);
/* A caller that could not take it goes to sleep until its answer, and wakes. */
void pawli_runner_set_blocked(struct pawli_runner *b, bool asleep);
/* Does this thread run the loop as a caller? Then it is in a signal's handler. */
bool pawli_runner_is_here(const struct pawli_runner *b);
/* The client closes: who stands in must leave, answered or not. */
bool pawli_runner_stopping(struct pawli_runner *b);
void pawli_runner_leave(struct pawli_runner *b);

#endif
