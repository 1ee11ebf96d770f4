#include "util/event_fd.h"

#include <errno.h>
#include <stdint.h>
#include <sys/eventfd.h>
#include <unistd.h>

#include "util/std_fds.h"
#include "util/thread.h"

int pawli_event_fd(void)
{
    PAWLI_ABOVE_STD_FDS;

    return eventfd(0, EFD_NONBLOCK | EFD_CLOEXEC);
}

void pawli_event_fd_signal(int fd)
{
    PAWLI_NO_THREAD_CANCEL;
    const uint64_t one = 1;

    while (write(fd, &one, sizeof one) < 0 && errno == EINTR)
        ;
}

void pawli_event_fd_clear(int fd)
{
    PAWLI_NO_THREAD_CANCEL;
    uint64_t n;

    while (read(fd, &n, sizeof n) < 0 && errno == EINTR)
        ;
}
