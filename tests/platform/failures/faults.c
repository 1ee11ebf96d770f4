/* Selects the call that fails. One fault is armed at a time, for all threads. */
#include "platform/failures/faults_internal.h"

#include <pthread.h>

extern const char __executable_start; /* by the linker */

static pthread_mutex_t mu = PTHREAD_MUTEX_INITIALIZER;
static bool armed;
static enum fault kind;
static bool is_persistent;
static unsigned target;
static struct faults_seen seen;
static _Thread_local int exempt_depth;

void faults_arm(enum fault fault, bool persistent, unsigned n)
{
    pthread_mutex_lock(&mu);
    armed = n > 0;
    kind = fault;
    is_persistent = persistent;
    target = n;
    seen = (struct faults_seen){ .call = "" };
    pthread_mutex_unlock(&mu);
}

struct faults_seen faults_status(void)
{
    struct faults_seen copy;

    pthread_mutex_lock(&mu);
    copy = seen;
    pthread_mutex_unlock(&mu);
    return copy;
}

struct faults_seen faults_disarm(void)
{
    pthread_mutex_lock(&mu);
    armed = false;
    pthread_mutex_unlock(&mu);
    return faults_status();
}

void faults_exempt(bool on)
{
    exempt_depth += on ? 1 : -1;
}

static bool is_hit(unsigned n)
{
    if (n == target)
        return true;
    /* Two calls succeed between interruptions, so that a loop of poll() and read() can finish. */
    return is_persistent && n > target && (kind != FAULT_INTERRUPTED || (n - target) % 3 == 0);
}

bool faults_inject(enum fault fault, const char *call, const void *from)
{
    bool hit;

    if (exempt_depth > 0)
        return false;
    pthread_mutex_lock(&mu);
    hit = armed && fault == kind && is_hit(++seen.n_points);
    if (hit && !seen.hit) {
        seen.hit = true;
        seen.may_fail = kind == FAULT_MEMORY || kind == FAULT_REFUSED;
        seen.call = call;
        seen.from = (size_t)((const char *)from - &__executable_start);
    }
    pthread_mutex_unlock(&mu);
    return hit;
}
