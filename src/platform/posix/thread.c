/* Threads, mutexes and condition variables on Linux and macOS. */
#include <errno.h>
#include <signal.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <time.h>

#include "platform/platform.h"

/* The library's threads block all signals except these faults, so that the application's crash
 * handler can still run. */
static const int faults[] = { SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGTRAP, SIGSYS };

/* OpenSSL and user callbacks need this much stack, even if the process default is smaller. */
#define STACK_MIN ((size_t)256 * 1024)

static int create_thread(pthread_t *ret_thread, void *(*run)(void *arg), void *arg)
{
    pthread_attr_t attr;
    size_t stack = 0;
    int err = pthread_attr_init(&attr);

    if (err != 0)
        return err;
    (void)pthread_attr_getstacksize(&attr, &stack);
    if (stack < STACK_MIN)
        (void)pthread_attr_setstacksize(&attr, STACK_MIN);
    err = pthread_create(ret_thread, &attr, run, arg);
    pthread_attr_destroy(&attr);
    return err;
}

int pawli_thread_start(void *(*run)(void *arg), void *arg, struct pawli_thread *ret_thread)
{
    sigset_t blocked;
    sigset_t before;
    int err;

    sigfillset(&blocked);
    for (size_t i = 0; i < sizeof faults / sizeof faults[0]; i++)
        sigdelset(&blocked, faults[i]);
    pthread_sigmask(SIG_SETMASK, &blocked, &before);
    err = create_thread(&ret_thread->id, run, arg);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    errno = err;
    return err == 0 ? 0 : PAWL_ESYSTEM;
}

void pawli_thread_join(struct pawli_thread thread)
{
    (void)pthread_join(thread.id, NULL);
}

void pawli_thread_detach(struct pawli_thread thread)
{
    (void)pthread_detach(thread.id);
}

bool pawli_thread_is_current(struct pawli_thread thread)
{
    return pthread_equal(pthread_self(), thread.id) != 0;
}

void pawli_thread_set_name(const char *name)
{
#ifdef __APPLE__
    (void)pthread_setname_np(name);
#else
    (void)pthread_setname_np(pthread_self(), name);
#endif
}

void pawli_once(struct pawli_once *once, void (*run)(void))
{
    (void)pthread_once(&once->state, run);
}

void pawli_mutex_lock(struct pawli_mutex *mutex)
{
    pthread_mutex_lock(&mutex->state);
}

void pawli_mutex_unlock(struct pawli_mutex *mutex)
{
    pthread_mutex_unlock(&mutex->state);
}

void pawli_mutex_destroy(struct pawli_mutex *mutex)
{
    pthread_mutex_destroy(&mutex->state);
}

/* The results are ignored, because none of these pthread calls allocates memory or fails on the
 * supported systems. */
void pawli_cond_init(struct pawli_cond *cond)
{
    pthread_condattr_t attr;

    (void)pthread_condattr_init(&attr);
#ifndef __APPLE__
    (void)pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
#endif
    (void)pthread_cond_init(&cond->state, &attr);
    (void)pthread_condattr_destroy(&attr);
}

/* Waits on @cond for at most @timeout_ns, which must be less than a second. Setting the system time
 * does not affect the timeout. */
static void wait_for(pthread_cond_t *cond, pthread_mutex_t *mutex, long timeout_ns)
{
#ifdef __APPLE__
    (void)pthread_cond_timedwait_relative_np(cond, mutex, &(struct timespec){ 0, timeout_ns });
#else
    struct timespec when;

    (void)clock_gettime(CLOCK_MONOTONIC, &when);
    when.tv_sec += (when.tv_nsec + timeout_ns) / 1000000000;
    when.tv_nsec = (when.tv_nsec + timeout_ns) % 1000000000;
    (void)pthread_cond_timedwait(cond, mutex, &when);
#endif
}

void pawli_cond_wait(struct pawli_cond *cond, struct pawli_mutex *mutex, int64_t until_ns)
{
    if (until_ns == PAWLI_NEVER)
        pthread_cond_wait(&cond->state, &mutex->state);
    else
        wait_for(&cond->state, &mutex->state, (long)pawli_wait_slice_ns(until_ns));
}

void pawli_cond_signal(struct pawli_cond *cond)
{
    pthread_cond_signal(&cond->state);
}

void pawli_cond_broadcast(struct pawli_cond *cond)
{
    pthread_cond_broadcast(&cond->state);
}

void pawli_cond_destroy(struct pawli_cond *cond)
{
    pthread_cond_destroy(&cond->state);
}
