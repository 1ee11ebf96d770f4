/* Thread creation, cancellation and timeout helpers. */
#ifndef PAWLI_UTIL_THREAD_H
#define PAWLI_UTIL_THREAD_H

#include <pthread.h>
#include <signal.h>
#include <stdint.h>
#include <time.h>

/* Starts a thread with asynchronous signals blocked, so the application's signal handlers never run
 * on it. Returns 0 or PAWL_ESYSTEM. */
int pawli_thread_start(void *(*run)(void *arg), void *arg, pthread_t *ret_thread);

/* Defers pthread_cancel() until the enclosing scope ends. A thread canceled inside the library
 * could leave a mutex locked, the event loop stalled, or an orphaned lock being renewed. */
#define PAWLI_NO_THREAD_CANCEL                                                                     \
    __attribute__((unused, cleanup(pawli_cancel_restore))) int cancel_before_ =                    \
        pawli_cancel_disable()

int pawli_cancel_disable(void);
void pawli_cancel_restore(const int *before);

/* Returns the CLOCK_MONOTONIC time @ns from now, for timed waits. Requires @ns >= 0. */
struct timespec pawli_monotonic_after(int64_t ns);

#endif
