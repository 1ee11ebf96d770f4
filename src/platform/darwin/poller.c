/* The poller and wakeups on macOS. The timeout of poll() stops while the machine is suspended, so a
 * timed wait lasts at most 250 ms before the clock is read again. A wakeup is a pipe. */
#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <unistd.h>

#include "platform/platform.h"
#include "platform/posix/poll.h"

int pawli_wakeup_open(struct pawli_wakeup *ret_wakeup)
{
    int ends[2];

    *ret_wakeup = PAWLI_NO_WAKEUP;
    if (pipe(ends) != 0)
        return PAWL_ESYSTEM;
    for (int i = 0; i < 2; i++) {
        (void)fcntl(ends[i], F_SETFD, FD_CLOEXEC);
        (void)fcntl(ends[i], F_SETFL, O_NONBLOCK);
    }
    *ret_wakeup = (struct pawli_wakeup){ ends[0], ends[1] };
    return 0;
}

/* Makes the wakeup readable. If the write fails because the pipe is full, it is readable
 * already. */
void pawli_wakeup_signal(struct pawli_wakeup wakeup)
{
    while (write(wakeup.write_fd, "", 1) < 0 && errno == EINTR)
        ;
}

void pawli_wakeup_clear(struct pawli_wakeup wakeup)
{
    char bytes[64];
    ssize_t n;

    do {
        n = read(wakeup.fd, bytes, sizeof bytes);
    } while (n == sizeof bytes || (n < 0 && errno == EINTR));
}

void pawli_wakeup_close(struct pawli_wakeup wakeup)
{
    if (wakeup.fd < 0)
        return;
    close(wakeup.write_fd);
    close(wakeup.fd);
}

int pawli_poller_open(struct pawli_poller *poller)
{
    (void)poller;
    return 0;
}

void pawli_poller_close(struct pawli_poller *poller)
{
    (void)poller;
}

bool pawli_poller_wait(struct pawli_poller *poller, struct pawli_pollfd *fds, size_t n,
                       int64_t until_ns)
{
    (void)poller;
    return poll_or_pause(fds, n, pawli_wait_slice_ms(until_ns));
}
