#include "util/timers.h"

#include <assert.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "util/clock.h"

#define ARITY 4 /* four entries fill one cache line */

void pawli_timers_init(struct pawli_timers *timers)
{
    memset(timers, 0, sizeof *timers);
}

void pawli_timers_destroy(struct pawli_timers *timers)
{
    for (size_t i = 0; i < timers->n; i++)
        timers->heap[i].timer->pos = 0;
    free(timers->heap);
    pawli_timers_init(timers);
}

int pawli_timers_reserve(struct pawli_timers *timers, size_t n)
{
    struct pawli_timer_entry *heap;
    size_t capacity = timers->capacity < 16 ? 16 : timers->capacity;

    if (n <= timers->capacity)
        return 0;
    while (capacity < n) {
        if (capacity > SIZE_MAX / 2 / sizeof *heap)
            return PAWL_ENOMEM;
        capacity *= 2;
    }
    heap = realloc(timers->heap, capacity * sizeof *heap);
    if (heap == NULL)
        return PAWL_ENOMEM;
    timers->heap = heap;
    timers->capacity = capacity;
    return 0;
}

static void put(struct pawli_timers *timers, size_t at, struct pawli_timer_entry entry)
{
    timers->heap[at] = entry;
    entry.timer->pos = at + 1;
}

static void sift_up(struct pawli_timers *timers, size_t at, struct pawli_timer_entry entry)
{
    while (at > 0) {
        size_t parent = (at - 1) / ARITY;

        if (timers->heap[parent].at_ns <= entry.at_ns)
            break;
        put(timers, at, timers->heap[parent]);
        at = parent;
    }
    put(timers, at, entry);
}

static size_t earliest_child(const struct pawli_timers *timers, size_t at)
{
    size_t first = ARITY * at + 1;
    size_t end = first + ARITY < timers->n ? first + ARITY : timers->n;
    size_t best = first;

    for (size_t child = first + 1; child < end; child++)
        if (timers->heap[child].at_ns < timers->heap[best].at_ns)
            best = child;
    return best;
}

static void sift_down(struct pawli_timers *timers, size_t at, struct pawli_timer_entry entry)
{
    while (ARITY * at + 1 < timers->n) {
        size_t child = earliest_child(timers, at);

        if (timers->heap[child].at_ns >= entry.at_ns)
            break;
        put(timers, at, timers->heap[child]);
        at = child;
    }
    put(timers, at, entry);
}

/* Stores @entry at the vacant index @at and restores the heap order. */
static void reheap(struct pawli_timers *timers, size_t at, struct pawli_timer_entry entry)
{
    if (at > 0 && timers->heap[(at - 1) / ARITY].at_ns > entry.at_ns)
        sift_up(timers, at, entry);
    else
        sift_down(timers, at, entry);
}

void pawli_timers_set(struct pawli_timers *timers, struct pawli_timer *timer, int64_t at_ns)
{
    assert(timer->fire != NULL);
    /* Defer to the next run, so a timer that re-arms itself in the past cannot starve the loop. */
    if (timers->running && at_ns <= timers->run_ns)
        at_ns = pawli_add_ns(timers->run_ns, 1);
    if (timer->pos == 0) {
        assert(timers->n < timers->capacity);
        timer->pos = ++timers->n;
    }
    reheap(timers, timer->pos - 1, (struct pawli_timer_entry){ at_ns, timer });
}

void pawli_timers_clear(struct pawli_timers *timers, struct pawli_timer *timer)
{
    size_t at;

    if (timer->pos == 0)
        return;
    at = timer->pos - 1;
    timer->pos = 0;
    timers->n--;
    if (at < timers->n)
        reheap(timers, at, timers->heap[timers->n]);
}

int64_t pawli_timers_next_ns(const struct pawli_timers *timers)
{
    return timers->n == 0 ? PAWLI_NEVER : timers->heap[0].at_ns;
}

size_t pawli_timers_run(struct pawli_timers *timers, int64_t now_ns)
{
    size_t n_fired = 0;

    assert(!timers->running && now_ns < PAWLI_NEVER);
    timers->running = true;
    timers->run_ns = now_ns;
    while (timers->n > 0 && timers->heap[0].at_ns <= now_ns) {
        struct pawli_timer *timer = timers->heap[0].timer;

        pawli_timers_clear(timers, timer);
        timer->fire(timer); /* may free it */
        n_fired++;
    }
    timers->running = false;
    return n_fired;
}
