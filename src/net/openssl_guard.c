/* Knows when OpenSSL ends; see openssl_use.h. */
#include "net/openssl_guard.h"

#include <pthread.h>
#include <stdatomic.h>
#include <stdint.h>
#include <time.h>

#include <openssl/ssl.h>

#include "util/thread.h"

/* Read: somebody is in OpenSSL. */
static pthread_rwlock_t use = PTHREAD_RWLOCK_INITIALIZER;
static atomic_bool ended;
static _Thread_local bool fork_waited;

/* Wait until nobody is in it. The limit is for a signal's handler that calls exit() or fork() in
 * the middle of a call: whoever it interrupted never leaves. */
static bool wait_for_all(int64_t limit_ns)
{
    struct timespec limit = pawli_monotonic_after(limit_ns);

    return pthread_rwlock_clockwrlock(&use, CLOCK_MONOTONIC, &limit) == 0;
}

/* OpenSSL calls it before it frees anything. */
static void end(void)
{
    atomic_store(&ended, true);
    if (wait_for_all(1000000000))
        (void)pthread_rwlock_unlock(&use);
}

/* What OpenSSL has locked in a thread of ours would stay locked in the child for ever. */
static void before_fork(void)
{
    fork_waited = wait_for_all(100000000);
}

static void in_parent(void)
{
    if (fork_waited)
        (void)pthread_rwlock_unlock(&use);
}

static void in_child(void)
{
    use = (pthread_rwlock_t)PTHREAD_RWLOCK_INITIALIZER;
}

static void begin(void)
{
    /* If nobody else has begun with it, it does not end at all. */
    (void)OPENSSL_init_ssl(OPENSSL_INIT_NO_ATEXIT, NULL);
    (void)OPENSSL_atexit(end);
    (void)pthread_atfork(before_fork, in_parent, in_child);
}

bool pawli_openssl_enter(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;

    (void)pthread_once(&once, begin);
    (void)pthread_rwlock_rdlock(&use);
    if (!atomic_load(&ended))
        return true;
    (void)pthread_rwlock_unlock(&use);
    return false;
}

void pawli_openssl_leave(void)
{
    (void)pthread_rwlock_unlock(&use);
}
