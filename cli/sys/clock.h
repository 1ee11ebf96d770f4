/* The clock for lease deadlines. It keeps running during system suspend. */
#ifndef CLI_SYS_CLOCK_H
#define CLI_SYS_CLOCK_H

#include <stddef.h>
#include <stdint.h>
#include <sys/timerfd.h>
#include <time.h>

#define NS_PER_MS INT64_C(1000000)

static inline int64_t boot_ns(void)
{
    struct timespec t;

    (void)clock_gettime(CLOCK_BOOTTIME, &t);
    return (int64_t)t.tv_sec * 1000000000 + t.tv_nsec;
}

/* Makes a CLOCK_BOOTTIME timerfd expire at @at_ns, or disarms it with 0. */
static inline void set_timer(int timer, int64_t at_ns)
{
    struct itimerspec when = { { 0, 0 }, { at_ns / 1000000000, at_ns % 1000000000 } };

    (void)timerfd_settime(timer, TFD_TIMER_ABSTIME, &when, NULL);
}

#endif
