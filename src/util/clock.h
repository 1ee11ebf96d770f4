/* Times on the clock of pawli_boot_ns(). Tests replace that function when they are linked. */
#ifndef PAWLI_UTIL_CLOCK_H
#define PAWLI_UTIL_CLOCK_H

#include "platform/platform.h"

/* The time that is @delay_ms from now. */
static inline int64_t pawli_after_ns(int64_t delay_ms)
{
    return pawli_boot_ns() + delay_ms * PAWLI_NS_PER_MS;
}

/* Returns a + b, saturating at PAWLI_NEVER. Requires b >= 0. */
static inline int64_t pawli_add_ns(int64_t a, int64_t b)
{
    return a > PAWLI_NEVER - b ? PAWLI_NEVER : a + b;
}

#endif
