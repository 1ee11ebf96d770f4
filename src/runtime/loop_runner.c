/* Who runs the loop; see runner.h. Touches threads and the loop, decides nothing about locks. */
#include "runtime/loop_runner.h"

#include <string.h>
#include <time.h>

#include <pawl.h>

#include "util/thread.h"

/* The runner that this thread has as a caller. */
static _Thread_local const struct pawli_runner *taken;

int pawli_runner_init(struct pawli_runner *b, struct pawli_loop *loop, bool (*is_idle)(void *arg),
                      void *arg)
{
    pthread_condattr_t attr;
    int err;

    memset(b, 0, sizeof *b);
    b->loop = loop;
    b->is_idle = is_idle;
    b->arg = arg;
    b->stood_in_ns = -PAWLI_PARK_NS;
    b->driven_ns = -PAWLI_PARK_NS;
    if (pthread_mutex_init(&b->mu, NULL) != 0)
        return PAWL_ESYSTEM;
    pthread_condattr_init(&attr);
    pthread_condattr_setclock(&attr, CLOCK_MONOTONIC);
    err = pthread_cond_init(&b->free, &attr);
    if (err == 0 && pthread_cond_init(&b->turned, &attr) != 0) {
        pthread_cond_destroy(&b->free);
        err = -1;
    }
    pthread_condattr_destroy(&attr);
    if (err != 0) {
        pthread_mutex_destroy(&b->mu);
        return PAWL_ESYSTEM;
    }
    return 0;
}

void pawli_runner_destroy(struct pawli_runner *b)
{
    pthread_cond_destroy(&b->turned);
    pthread_cond_destroy(&b->free);
    pthread_mutex_destroy(&b->mu);
}

/* Nobody need listen to the sockets now: nothing is under way, or a thread that dispatches
 * listens, and nobody sleeps who would have to wait for it. */
static bool is_quiet(const struct pawli_runner *b, int64_t now_ns)
{
    if (now_ns - b->driven_ns < PAWLI_PARK_NS && b->n_sleepers == 0)
        return true;
    return b->is_idle(b->arg);
}

static bool may_rest(struct pawli_runner *b, int64_t now_ns)
{
    return now_ns - b->stood_in_ns < PAWLI_PARK_NS && !pawli_loop_has_tasks(b->loop) &&
           pawli_loop_next_timer_ns(b->loop) > now_ns && is_quiet(b, now_ns);
}

/* The engine thread rests for no longer than this at a stretch. So a caller that leaves a timer
 * behind need not wake it unless that is due very soon: a handoff sets one of 10 ms, and waking a
 * thread for each would cost more than the rest of it. */
#define STRETCH_NS INT64_C(5000000)
#define GIVE_WAY_NS INT64_C(1000000)

/* With the mutex held: until @cond is signaled. */
static void wait_for(struct pawli_runner *b, pthread_cond_t *cond, int64_t for_ns)
{
    struct timespec when = pawli_monotonic_after(for_ns);

    pthread_cond_timedwait(cond, &b->mu, &when);
}

/* Sleep with the runner free until the next timer, a poke, or the end of the stretch. The clock of
 * the condition variable stops while the machine sleeps, which costs one stretch. */
static void rest(struct pawli_runner *b, int64_t now_ns)
{
    int64_t until_ns = pawli_loop_next_timer_ns(b->loop);

    if (until_ns > now_ns + STRETCH_NS)
        until_ns = now_ns + STRETCH_NS;
    b->resting = true;
    b->wakes_ns = until_ns;
    wait_for(b, &b->free, until_ns - now_ns);
    b->resting = false;
}

static void *engine_main(void *arg)
{
    struct pawli_runner *b = arg;

    (void)pthread_setname_np(pthread_self(), "pawl-engine");
    pthread_mutex_lock(&b->mu);
    while (!b->stop) {
        int64_t now_ns = pawli_loop_now_ns(b->loop);

        if (b->holder != PAWLI_RUNNER_FREE) {
            pthread_cond_wait(&b->free, &b->mu);
        } else if (may_rest(b, now_ns)) {
            rest(b, now_ns);
        } else {
            b->holder = PAWLI_RUNNER_ENGINE;
            pthread_mutex_unlock(&b->mu);
            pawli_loop_run(b->loop, PAWLI_NEVER);
            pthread_mutex_lock(&b->mu);
            b->holder = PAWLI_RUNNER_FREE;
            pthread_cond_broadcast(&b->turned);
        }
    }
    pthread_mutex_unlock(&b->mu);
    return NULL;
}

int pawli_runner_start(struct pawli_runner *b)
{
    int rc = pawli_thread_start(engine_main, b, &b->thread);

    b->running = rc == 0;
    return rc;
}

void pawli_runner_stop(struct pawli_runner *b)
{
    bool running;

    pthread_mutex_lock(&b->mu);
    running = b->running;
    b->stop = true;
    pthread_cond_signal(&b->free);
    pthread_mutex_unlock(&b->mu);
    if (!running)
        return;
    pawli_loop_wake(b->loop);
    pthread_join(b->thread, NULL);
    pthread_mutex_lock(&b->mu);
    while (b->holder != PAWLI_RUNNER_FREE)
        pthread_cond_wait(&b->free, &b->mu);
    b->running = false;
    pthread_mutex_unlock(&b->mu);
}

bool pawli_runner_stopping(struct pawli_runner *b)
{
    bool stop;

    pthread_mutex_lock(&b->mu);
    stop = b->stop;
    pthread_mutex_unlock(&b->mu);
    return stop;
}

void pawli_runner_wake(struct pawli_runner *b)
{
    pthread_mutex_lock(&b->mu);
    if (b->holder == PAWLI_RUNNER_FREE)
        pthread_cond_signal(&b->free);
    pthread_mutex_unlock(&b->mu);
}

/* With the mutex held: note that a caller came, and take the runner if it is free. */
static bool take(struct pawli_runner *b, int64_t now_ns)
{
    b->stood_in_ns = now_ns;
    if (b->holder != PAWLI_RUNNER_FREE || !b->running || b->stop)
        return false;
    b->holder = PAWLI_RUNNER_CALLER;
    taken = b;
    return true;
}

bool pawli_runner_try_enter(struct pawli_runner *b)
{
    int64_t now_ns = pawli_loop_now_ns(b->loop);
    bool stale;
    bool took;

    pthread_mutex_lock(&b->mu);
    stale = now_ns - b->stood_in_ns > PAWLI_PARK_NS / 5;
    took = take(b, now_ns);
    pthread_mutex_unlock(&b->mu);
    /* What was posted before goes first: a release by pawl_lock_free() and then an acquire of the
     * same lock are meant in this order. And when nobody listened to the sockets for a while, hear
     * first whether they still stand. */
    if (took && (stale || pawli_loop_has_tasks(b->loop)))
        pawli_loop_run(b->loop, 0);
    return took;
}

int64_t pawli_runner_until_ns(const struct pawli_runner *b, int64_t limit_ns)
{
    int64_t until_ns = pawli_loop_now_ns(b->loop) + PAWLI_PARK_NS;

    return until_ns < limit_ns ? until_ns : limit_ns;
}

bool pawli_runner_try_enter_dispatch(struct pawli_runner *b)
{
    int64_t now_ns = pawli_loop_now_ns(b->loop);
    bool took;

    pthread_mutex_lock(&b->mu);
    b->driven_ns = now_ns;
    took = take(b, now_ns);
    pthread_mutex_unlock(&b->mu);
    return took;
}

void pawli_runner_yield(struct pawli_runner *b)
{
    pthread_mutex_lock(&b->mu);
    if (b->holder != PAWLI_RUNNER_FREE)
        wait_for(b, &b->turned, GIVE_WAY_NS);
    pthread_mutex_unlock(&b->mu);
}

void pawli_runner_set_blocked(struct pawli_runner *b, bool asleep)
{
    pthread_mutex_lock(&b->mu);
    if (asleep)
        b->n_sleepers++;
    else
        b->n_sleepers--;
    pthread_mutex_unlock(&b->mu);
}

bool pawli_runner_is_here(const struct pawli_runner *b)
{
    return taken == b;
}

void pawli_runner_leave(struct pawli_runner *b)
{
    int64_t now_ns = pawli_loop_now_ns(b->loop);
    int64_t next_ns = pawli_loop_next_timer_ns(b->loop);

    pthread_mutex_lock(&b->mu);
    b->holder = PAWLI_RUNNER_FREE;
    taken = NULL;
    pthread_cond_broadcast(&b->turned);
    /* Tasks are looked at under the mutex: who posts later finds the runner free and pokes. */
    if (!b->resting || next_ns < b->wakes_ns || pawli_loop_has_tasks(b->loop) ||
        !is_quiet(b, now_ns))
        pthread_cond_signal(&b->free);
    pthread_mutex_unlock(&b->mu);
}
