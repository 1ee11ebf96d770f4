/* Clock interface. Tests substitute their own implementation. */
#ifndef PAWLI_UTIL_CLOCK_H
#define PAWLI_UTIL_CLOCK_H

#include <stdint.h>

#define PAWLI_NS_PER_MS INT64_C(1000000)
#define PAWLI_NS_PER_US INT64_C(1000)
#define PAWLI_NEVER INT64_MAX

struct pawli_clock {
    /* CLOCK_BOOTTIME, which advances during suspend. All deadlines use this clock. */
    int64_t (*boot_ns)(const struct pawli_clock *clock);
    /* CLOCK_REALTIME. Used only to detect a paused virtual machine (core/freeze.h). */
    int64_t (*real_ns)(const struct pawli_clock *clock);
};

extern const struct pawli_clock pawli_system_clock;

/* Returns REALTIME - BOOTTIME. Repeats the measurement if the thread was preempted between the two
 * reads, because that would look like a clock jump. */
int64_t pawli_clock_offset_ns(const struct pawli_clock *clock);

/* Returns a + b, saturating at PAWLI_NEVER. Requires b >= 0. */
static inline int64_t pawli_add_ns(int64_t a, int64_t b)
{
    return a > PAWLI_NEVER - b ? PAWLI_NEVER : a + b;
}

#endif
