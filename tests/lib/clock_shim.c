/*
 * LD_PRELOAD library that offsets a process's wall clock by the nanoseconds stored in the file
 * PAWL_CLOCK_FILE, which tests change at run time. With PAWL_CLOCK_SUSPENDS, the offset also
 * applies to CLOCK_BOOTTIME, like the time that a machine has spent suspended.
 *
 * In a server, the offset changes only between commands. Redis before 7.2 can delete a key if the
 * clock steps while a script sets its TTL, and no client can prevent that (docs/guarantees.md).
 */
#include <fcntl.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *given_ns;
static _Thread_local int64_t offset_ns; /* constant during a command */

/* Each thread has its own flag, because a client such as .NET also has a thread in epoll_wait(). */
static _Thread_local bool is_server;

static void load_offset(void)
{
    const char *path;

    if (given_ns == NULL && (path = getenv("PAWL_CLOCK_FILE")) != NULL) {
        int fd = open(path, O_RDONLY | O_CLOEXEC);

        given_ns = mmap(NULL, sizeof *given_ns, PROT_READ, MAP_SHARED, fd, 0);
        close(fd);
    }
    if (given_ns != NULL)
        offset_ns = *given_ns;
}

int epoll_wait(int epoll, struct epoll_event *events, int n, int timeout_ms)
{
    int rc = (int)syscall(SYS_epoll_pwait, epoll, events, n, timeout_ms, NULL, (size_t)8);

    is_server = true;
    load_offset();
    return rc;
}

static int64_t shifted_ns(clockid_t id)
{
    struct timespec now;

    if (!is_server)
        load_offset();
    syscall(SYS_clock_gettime, id, &now);
    return (int64_t)now.tv_sec * 1000000000 + now.tv_nsec + offset_ns;
}

int clock_gettime(clockid_t id, struct timespec *ret_now)
{
    bool counts_suspend = id == CLOCK_BOOTTIME && getenv("PAWL_CLOCK_SUSPENDS") != NULL;
    int64_t now_ns;

    if (id != CLOCK_REALTIME && !counts_suspend)
        return (int)syscall(SYS_clock_gettime, id, ret_now);
    now_ns = shifted_ns(id);
    ret_now->tv_sec = now_ns / 1000000000;
    ret_now->tv_nsec = now_ns % 1000000000;
    return 0;
}

int gettimeofday(struct timeval *ret_now, void *zone)
{
    int64_t now_ns = shifted_ns(CLOCK_REALTIME);

    (void)zone;
    ret_now->tv_sec = now_ns / 1000000000;
    ret_now->tv_usec = now_ns % 1000000000 / 1000;
    return 0;
}

time_t time(time_t *ret_now)
{
    time_t now = (time_t)(shifted_ns(CLOCK_REALTIME) / 1000000000);

    if (ret_now != NULL)
        *ret_now = now;
    return now;
}
