/* Min-heap of timers. The caller supplies the current time. */
#ifndef PAWLI_UTIL_TIMERS_H
#define PAWLI_UTIL_TIMERS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Embed in the owning object. A zero-initialized timer is not set. */
struct pawli_timer {
    size_t pos; /* heap index plus one, or 0 if not set */
    void (*fire)(struct pawli_timer *timer);
};

/* The expiry is stored in the heap so that comparisons cause no extra cache misses. */
struct pawli_timer_entry {
    int64_t at_ns;
    struct pawli_timer *timer;
};

struct pawli_timers {
    struct pawli_timer_entry *heap;
    size_t n;
    size_t capacity;
    bool running;
    int64_t run_ns; /* time of the current run */
};

void pawli_timers_init(struct pawli_timers *timers);
void pawli_timers_destroy(struct pawli_timers *timers);

/* Reserves capacity for @n timers in total, so that pawli_timers_set() cannot fail. Returns 0 or
 * PAWL_ENOMEM. */
int pawli_timers_reserve(struct pawli_timers *timers, size_t n);

/* Sets or reschedules a timer. Requires @timer->fire and reserved capacity. */
void pawli_timers_set(struct pawli_timers *timers, struct pawli_timer *timer, int64_t at_ns);
void pawli_timers_clear(struct pawli_timers *timers, struct pawli_timer *timer);

/* Returns the earliest expiry, or PAWLI_NEVER. */
int64_t pawli_timers_next_ns(const struct pawli_timers *timers);

/* Fires the timers due at @now_ns in order and returns their number. Each is cleared before it
 * fires. A timer set by a callback waits for the next run. */
size_t pawli_timers_run(struct pawli_timers *timers, int64_t now_ns);

#endif
