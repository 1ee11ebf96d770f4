/* Formats durations. */
#include "duration.h"

#include <stdio.h>

const char *duration_text(int64_t ms, char *buf, size_t len)
{
    long long v = (long long)(ms < 0 ? -ms : ms);
    const char *sign = ms < 0 ? "-" : "";

    if (v == 0)
        (void)snprintf(buf, len, "0s");
    else if (v < 1000)
        (void)snprintf(buf, len, "%s%lldms", sign, v);
    else if (v < 60000 && v / 100 % 10 != 0)
        (void)snprintf(buf, len, "%s%lld.%llds", sign, v / 1000, v / 100 % 10);
    else if (v < 60000)
        (void)snprintf(buf, len, "%s%llds", sign, v / 1000);
    else if (v < 3600000 && v / 1000 % 60 != 0)
        (void)snprintf(buf, len, "%s%lldm%llds", sign, v / 60000, v / 1000 % 60);
    else if (v < 3600000)
        (void)snprintf(buf, len, "%s%lldm", sign, v / 60000);
    else if (v < 172800000 && v / 60000 % 60 != 0)
        (void)snprintf(buf, len, "%s%lldh%lldm", sign, v / 3600000, v / 60000 % 60);
    else if (v < 172800000)
        (void)snprintf(buf, len, "%s%lldh", sign, v / 3600000);
    else
        (void)snprintf(buf, len, "%s%lldd", sign, v / 86400000);
    return buf;
}
