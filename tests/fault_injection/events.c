#include "events.h"

#include <errno.h>
#include <fcntl.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

static int events_fd = -1;

int64_t boot_ns(void)
{
    struct timespec t;

    clock_gettime(CLOCK_BOOTTIME, &t);
    return t.tv_sec * INT64_C(1000000000) + t.tv_nsec;
}

void die(const char *what)
{
    fprintf(stderr, "fault_injection: %s: %s\n", what, strerror(errno));
    exit(1);
}

int64_t number(const char *text)
{
    char *end;
    int64_t n;

    errno = 0;
    n = strtoll(text, &end, 10);
    if (errno != 0 || end == text || *end != '\0') {
        errno = EINVAL;
        die(text);
    }
    return n;
}

void events_open(const char *path)
{
    events_fd = open(path, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0644);
    if (events_fd < 0)
        die(path);
}

void event(int64_t at_ns, const char *format, ...)
{
    char line[512];
    int len = snprintf(line, sizeof line, "%lld ", (long long)at_ns);
    va_list args;

    va_start(args, format);
    len += vsnprintf(line + len, sizeof line - (size_t)len - 1, format, args);
    va_end(args);
    if (len > (int)sizeof line - 2)
        len = (int)sizeof line - 2;
    line[len++] = '\n';
    /* A single O_APPEND write keeps concurrent lines from interleaving. */
    while (write(events_fd, line, (size_t)len) < 0)
        if (errno != EINTR)
            die("events");
}
