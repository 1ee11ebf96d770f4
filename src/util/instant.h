/* A point in time on two clocks. Use it for facts that are safe to trust only for a short time,
 * such as "this server is the primary", whose age must never be underestimated.
 *
 * The boot clock stands still while a virtual machine is frozen, and the wall clock can be set
 * back. So the elapsed time is the larger of what the two clocks show. A forward step of the wall
 * clock is harmless: it only makes a fact look older than it is. */
#ifndef PAWLI_UTIL_INSTANT_H
#define PAWLI_UTIL_INSTANT_H

#include <stdint.h>

#include "platform/libc.h"
#include "platform/platform.h"

/* One moment on the boot clock and the wall clock. A zeroed instant counts as long ago. */
struct pawli_instant {
    int64_t boot_ns;
    int64_t real_ns;
};

static inline struct pawli_instant pawli_instant_now(void)
{
    struct pawli_instant now = { .boot_ns = pawli_boot_ns() };

    now.real_ns = pawli_real_ns();
    return now;
}

static inline int64_t pawli_between_ns(struct pawli_instant since, struct pawli_instant now)
{
    return MAX(now.boot_ns - since.boot_ns, now.real_ns - since.real_ns);
}

static inline int64_t pawli_elapsed_ns(struct pawli_instant since)
{
    return pawli_between_ns(since, pawli_instant_now());
}

#endif
