/* The wrapper around poll() that the pollers of Linux and macOS share. */
#ifndef PAWLI_PLATFORM_POSIX_POLL_H
#define PAWLI_PLATFORM_POSIX_POLL_H

#include <errno.h>
#include <poll.h>
#include <stdbool.h>
#include <stddef.h>

#include "platform/platform.h"

_Static_assert(sizeof(struct pawli_pollfd) == sizeof(struct pollfd) && PAWLI_IN == POLLIN &&
                   PAWLI_OUT == POLLOUT,
               "struct pawli_pollfd is passed to poll()");

/* The pause after poll() has failed, for example because the application has closed our
 * descriptors. It prevents a busy loop. */
#define POLL_ERROR_DELAY_MS 100

static inline bool poll_or_pause(struct pawli_pollfd *fds, size_t n, int timeout_ms)
{
    int n_ready = poll((struct pollfd *)fds, (nfds_t)n, timeout_ms);
    bool failed = n_ready < 0 && errno != EINTR;

    for (size_t i = 0; n_ready > 0 && i < n; i++)
        failed |= (fds[i].revents & POLLNVAL) != 0;
    if (failed)
        (void)poll(NULL, 0, POLL_ERROR_DELAY_MS);
    return n_ready > 0;
}

#endif
