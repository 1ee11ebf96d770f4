/* Intrusive min-heap of timers. It never allocates. The caller supplies the current time. */
#ifndef PAWLI_UTIL_TIMERS_H
#define PAWLI_UTIL_TIMERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* A one-shot timer. Embed it in the object that it belongs to, and clear it before freeing that
 * object. A zeroed timer is not set. */
struct pawli_timer {
    void (*fire)(struct pawli_timer *timer);
    int64_t at_ns;
    uint64_t sequence; /* orders timers with the same time */
    struct pawli_timer *child;
    struct pawli_timer *sibling;
    struct pawli_timer **link; /* the pointer that points to this timer, or NULL if it is not set */
};

/* A zeroed heap is empty. */
struct pawli_timers {
    struct pawli_timer *root;
    uint64_t next_sequence;
    bool running;
    int64_t run_ns; /* the now_ns of the pawli_timers_run() that is in progress */
};

static inline bool pawli_timer_is_set(const struct pawli_timer *timer)
{
    return timer->link != NULL;
}

/* Sets or reschedules a timer. Requires @timer->fire. Timers with the same time fire in the order
 * in which they were set, so that acquires that start together keep their order. */
void pawli_timers_set(struct pawli_timers *timers, struct pawli_timer *timer, int64_t at_ns);
void pawli_timers_clear(struct pawli_timers *timers, struct pawli_timer *timer);

/* Returns the earliest expiry, or PAWLI_NEVER. */
int64_t pawli_timers_next_ns(const struct pawli_timers *timers);

/* Fires the timers due at @now_ns in order and returns their number. Each is cleared before it
 * fires. A timer set by a callback waits for the next run. */
size_t pawli_timers_run(struct pawli_timers *timers, int64_t now_ns);

#endif
