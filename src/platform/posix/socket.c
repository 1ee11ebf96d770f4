/* Non-blocking stream sockets on Linux and macOS. */
#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stddef.h>
#include <sys/socket.h>
#include <unistd.h>

#include <pawl.h>

#include "platform/platform.h"

#ifdef __APPLE__
#define TCP_KEEPIDLE TCP_KEEPALIVE
#endif

/* Sets a socket option and ignores a failure. Even without TCP keepalive, the command timeout
 * detects a dead peer. */
static void set_option(int fd, int level, int name, int value)
{
    (void)setsockopt(fd, level, name, &value, sizeof value);
}

#ifdef PAWLI_LINUX

static int open_socket(int family)
{
    return socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
}

/* Aborts the connection with a TCP reset, by connecting the socket to AF_UNSPEC. Unlike close(),
 * this takes effect at once even if a forked child has inherited the socket. */
static void reset_connection(int fd)
{
    const struct sockaddr unspecified = { .sa_family = AF_UNSPEC };

    (void)connect(fd, &unspecified, sizeof unspecified);
    (void)shutdown(fd, SHUT_RDWR); /* a Unix socket cannot be reset, so shut it down */
}

#else

static int open_socket(int family)
{
    int fd = socket(family, SOCK_STREAM, 0);

    if (fd < 0)
        return fd;
    (void)fcntl(fd, F_SETFD, FD_CLOEXEC);
    (void)fcntl(fd, F_SETFL, O_NONBLOCK);
#ifdef SO_NOSIGPIPE
    set_option(fd, SOL_SOCKET, SO_NOSIGPIPE, 1);
#endif
    return fd;
}

/* Makes the following close() abort the connection with a TCP reset. Do not call shutdown() first:
 * it would send the pending data that the reset should discard. */
static void reset_connection(int fd)
{
    const struct linger discard = { .l_onoff = 1, .l_linger = 0 };

    (void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &discard, sizeof discard);
}

#endif

int pawli_socket_connect(const struct pawli_address *address, pawl_fd *ret_fd)
{
    const struct sockaddr *to = (const void *)address->bytes;
    int fd = open_socket(to->sa_family);

    if (fd < 0)
        return PAWL_ESYSTEM;
    if (to->sa_family != AF_UNIX) {
        set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
        set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
        set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, PAWLI_KEEPALIVE_IDLE_S);
        set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, PAWLI_KEEPALIVE_INTERVAL_S);
        set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, PAWLI_KEEPALIVE_PROBES);
    }
    if (connect(fd, to, (socklen_t)address->len) != 0 && errno != EINPROGRESS && errno != EINTR) {
        /* Save errno across close(). EAGAIN is a failure too: it comes from a Unix socket whose
         * listen backlog is full. */
        int err = errno;

        close(fd);
        errno = err;
        return PAWL_ECONNECT;
    }
    *ret_fd = fd;
    return 0;
}

int pawli_socket_check_connected(pawl_fd fd)
{
    int err = 0;
    socklen_t len = sizeof err;
    struct sockaddr_storage peer;
    socklen_t peer_len = sizeof peer;

    if (getsockopt(fd, SOL_SOCKET, SO_ERROR, &err, &len) != 0)
        return PAWL_ECONNECT;
    errno = err;
    if (err != 0)
        return PAWL_ECONNECT;
    if (getpeername(fd, (struct sockaddr *)&peer, &peer_len) == 0)
        return 1;
    return errno == ENOTCONN ? 0 : PAWL_ECONNECT;
}

static ptrdiff_t io_result(ssize_t n)
{
    if (n >= 0)
        return n;
    return errno == EAGAIN || errno == EWOULDBLOCK ? 0 : PAWL_ECONNECT;
}

ptrdiff_t pawli_socket_read(pawl_fd fd, void *data, size_t len)
{
    ssize_t n;

    do {
        n = recv(fd, data, len, MSG_DONTWAIT);
    } while (n < 0 && errno == EINTR);
    return n == 0 ? PAWL_ECLOSED : io_result(n);
}

ptrdiff_t pawli_socket_write(pawl_fd fd, const void *data, size_t len)
{
    ssize_t n;

    do {
        n = send(fd, data, len, MSG_NOSIGNAL | MSG_DONTWAIT);
    } while (n < 0 && errno == EINTR);
    return io_result(n);
}

/* Ends the connection explicitly before closing the descriptor. close() alone would leave the
 * connection open if a forked child has inherited the socket. On macOS, a reset still takes effect
 * only at the last close(). */
void pawli_socket_close(pawl_fd fd, enum pawli_close_mode mode)
{
    if (mode == PAWLI_CLOSE_RESET)
        reset_connection(fd);
    else
        (void)shutdown(fd, mode == PAWLI_CLOSE_READS ? SHUT_RD : SHUT_RDWR);
    close(fd);
}

pawl_fd pawli_socket_duplicate(pawl_fd fd)
{
#ifdef SO_NOSIGPIPE
    /* ZooKeeper's client library does not set SO_NOSIGPIPE. Without it, a write to a closed
     * connection could kill the process with SIGPIPE. */
    set_option(fd, SOL_SOCKET, SO_NOSIGPIPE, 1);
#endif
    return fcntl(fd, F_SETFD, FD_CLOEXEC) < 0 ? -1 : fcntl(fd, F_DUPFD_CLOEXEC, 3);
}
