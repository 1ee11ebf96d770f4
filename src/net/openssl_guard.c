#include "net/openssl_guard.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <time.h>

#include <openssl/ssl.h>

#include "util/thread.h"

/* Read-locked by every thread that is inside OpenSSL. */
static pthread_rwlock_t guard = PTHREAD_RWLOCK_INITIALIZER;
static atomic_bool shut_down;
static _Thread_local bool locked_for_fork;

/* Waits until no thread is inside OpenSSL. The timeout keeps exit() and fork() from hanging. */
static bool lock_exclusive(int64_t timeout_ns)
{
    struct timespec deadline = pawli_monotonic_after(timeout_ns);

    return pthread_rwlock_clockwrlock(&guard, CLOCK_MONOTONIC, &deadline) == 0;
}

/* OpenSSL calls it before it frees anything. */
static void on_openssl_cleanup(void)
{
    atomic_store(&shut_down, true);
    if (lock_exclusive(1000000000))
        (void)pthread_rwlock_unlock(&guard);
}

/* A lock held inside OpenSSL during fork() would never be released in the child. */
static void before_fork(void)
{
    locked_for_fork = lock_exclusive(100000000);
}

static void after_fork_parent(void)
{
    if (locked_for_fork)
        (void)pthread_rwlock_unlock(&guard);
}

static void after_fork_child(void)
{
    guard = (pthread_rwlock_t)PTHREAD_RWLOCK_INITIALIZER;
}

static void init_openssl(void)
{
    /* Disables cleanup at exit, unless the application has already initialized OpenSSL. */
    (void)OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, NULL);
    (void)OPENSSL_atexit(on_openssl_cleanup);
    (void)pthread_atfork(before_fork, after_fork_parent, after_fork_child);
}

bool pawli_openssl_enter(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, init_openssl);
    (void)pthread_rwlock_rdlock(&guard);
    if (!atomic_load(&shut_down))
        return true;
    (void)pthread_rwlock_unlock(&guard);
    return false;
}

void pawli_openssl_leave(void)
{
    (void)pthread_rwlock_unlock(&guard);
}
