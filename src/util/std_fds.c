#include "util/std_fds.h"

#include <errno.h>
#include <sys/eventfd.h>
#include <unistd.h>

/* Relies on the kernel allocating the lowest free descriptor number. */
unsigned pawli_std_fds_fill(void)
{
    unsigned filled = 0;
    int fd;

    while ((fd = eventfd(0, EFD_CLOEXEC)) >= 0 && fd <= STDERR_FILENO)
        filled |= 1u << fd;
    if (fd >= 0)
        close(fd);
    return filled;
}

void pawli_std_fds_restore(const unsigned *filled)
{
    int err = errno;

    for (int fd = 0; fd <= STDERR_FILENO; fd++) {
        if ((*filled & 1u << fd) != 0)
            close(fd);
    }
    errno = err;
}
