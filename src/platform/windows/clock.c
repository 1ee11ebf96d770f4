/* The clocks on Windows. */
#include <stddef.h>
#include <stdint.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

#define NS_PER_TICK 100
#define TICKS_1601_TO_1970 INT64_C(116444736000000000)

typedef void(WINAPI *interrupt_time_fn)(ULONGLONG *ret_ticks);

static interrupt_time_fn interrupt_time;

static void find_clock(void)
{
    interrupt_time = (interrupt_time_fn)optional_function("QueryInterruptTimePrecise");
}

/* Reads Windows' interrupt time, which keeps running during sleep and hibernation. The performance
 * counter is only a fallback for Wine, which lacks that function. */
int64_t pawli_boot_ns(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;
    LARGE_INTEGER count, per_s;
    ULONGLONG ticks;

    pawli_once(&once, find_clock);
    if (interrupt_time != NULL) {
        interrupt_time(&ticks);
        return (int64_t)ticks * NS_PER_TICK;
    }
    (void)QueryPerformanceFrequency(&per_s);
    (void)QueryPerformanceCounter(&count);
    return count.QuadPart / per_s.QuadPart * 1000000000 +
           count.QuadPart % per_s.QuadPart * 1000000000 / per_s.QuadPart;
}

int64_t pawli_real_ns(void)
{
    FILETIME now;

    GetSystemTimePreciseAsFileTime(&now);
    return (((int64_t)now.dwHighDateTime << 32 | now.dwLowDateTime) - TICKS_1601_TO_1970) *
           NS_PER_TICK;
}
