/* The clocks on Linux and macOS. */
#include <stdint.h>
#include <time.h>

#include "platform/platform.h"

#ifdef __APPLE__
/* On macOS this clock is mach_continuous_time(), which keeps running while the machine sleeps. */
#define BOOT_CLOCK CLOCK_MONOTONIC_RAW
#else
#define BOOT_CLOCK CLOCK_BOOTTIME
#endif

static int64_t read_ns(clockid_t id)
{
    struct timespec now = { 0 };

    /* Cannot fail: the clocks exist since Linux 2.6.39 and macOS 10.12. */
    (void)clock_gettime(id, &now);
    return (int64_t)now.tv_sec * INT64_C(1000000000) + (int64_t)now.tv_nsec;
}

int64_t pawli_boot_ns(void)
{
    return read_ns(BOOT_CLOCK);
}

int64_t pawli_real_ns(void)
{
    return read_ns(CLOCK_REALTIME);
}
