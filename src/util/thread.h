/* Starting the library's own threads, and being called by others. */
#ifndef PAWLI_UTIL_THREAD_H
#define PAWLI_UTIL_THREAD_H

#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

/* A thread with all signals blocked but those of its own faults, so that the program's handlers
 * never run on it and no SIGPIPE can reach it. It names itself: from outside that goes through
 * /proc, and whoever waits for a short-lived process then pays for the entries there. 0 or
 * PAWL_ESYSTEM. */
int pawli_thread_start(void *(*run)(void *arg), void *arg, pthread_t *ret_thread);

/* Until pawli_signals_restore() no handler of the program runs on this thread, but for those of its
 * own faults. What came meanwhile is delivered then, so no mutex may be locked there. */
void pawli_signals_block(sigset_t *ret_before);
void pawli_signals_restore(const sigset_t *before);

/* At the head of a call: until it returns, pthread_cancel() waits. In mid-call a thread would leave
 * a mutex locked, the loop to nobody, or a grant that is renewed for nobody. */
#define PAWLI_NO_THREAD_CANCEL                                                                     \
    __attribute__((unused, cleanup(pawli_cancel_restore))) int cancel_before_ =                    \
        pawli_cancel_disable()

int pawli_cancel_disable(void);
void pawli_cancel_restore(const int *before);

/* In @ns from now, on CLOCK_MONOTONIC: for what waits until a moment. @ns >= 0. */
struct timespec pawli_monotonic_after(int64_t ns);

#endif
