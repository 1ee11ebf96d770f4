/* Sockets, wakeups and the poller on Windows. A wakeup lets one thread interrupt the poll of
 * another. WSAPoll() accepts only sockets, so a wakeup is a loopback UDP socket that is connected
 * to itself.
 *
 * Winsock is initialized when the first socket is opened. That is early enough for DNS lookups,
 * because every client opens a wakeup before it resolves a name. */
#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

#include <mstcpip.h>

_Static_assert(sizeof(struct pawli_pollfd) == sizeof(WSAPOLLFD) && PAWLI_IN == POLLRDNORM &&
                   PAWLI_OUT == POLLWRNORM,
               "struct pawli_pollfd is passed to WSAPoll()");

/* The pause after WSAPoll() has failed. It prevents a busy loop. */
#define POLL_ERROR_DELAY_MS 100

static void start_winsock(void)
{
    WSADATA data;

    /* Ignore a failure here. Creating a socket then fails, and reports the error. */
    (void)WSAStartup(MAKEWORD(2, 2), &data);
}

static SOCKET open_socket(int family, int type)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;
    u_long on = 1;
    SOCKET fd;

    pawli_once(&once, start_winsock);
    fd = WSASocketW(family, type, 0, NULL, 0, WSA_FLAG_OVERLAPPED | WSA_FLAG_NO_HANDLE_INHERIT);
    if (fd != INVALID_SOCKET)
        (void)ioctlsocket(fd, (long)FIONBIO, &on);
    return fd;
}

/* Closes the socket without changing this thread's last error, and returns @rc. */
static int close_and_fail(SOCKET fd, int rc)
{
    int error = WSAGetLastError();

    (void)closesocket(fd);
    WSASetLastError(error);
    return rc;
}

/* Sets a socket option and ignores a failure. Even without TCP keepalive, the command timeout
 * detects a dead peer. */
static void set_option(SOCKET fd, int level, int name, DWORD value)
{
    (void)setsockopt(fd, level, name, (const char *)&value, sizeof value);
}

/* Turns off SYN retries for a connection to a loopback address, where no packets are lost. Windows
 * would retry a refused connection for two seconds, which delays the fallback from ::1 to
 * 127.0.0.1. */
static void fail_fast_on_loopback(SOCKET fd, const SOCKADDR_INET *to)
{
    TCP_INITIAL_RTO_PARAMETERS once = { TCP_INITIAL_RTO_UNSPECIFIED_RTT,
                                        TCP_INITIAL_RTO_NO_SYN_RETRANSMISSIONS };
    DWORD unused;

    if (to->si_family == AF_INET ? to->Ipv4.sin_addr.s_net == 127
                                 : IN6_IS_ADDR_LOOPBACK(&to->Ipv6.sin6_addr))
        (void)WSAIoctl(fd, SIO_TCP_INITIAL_RTO, &once, sizeof once, NULL, 0, &unused, NULL, NULL);
}

int pawli_socket_connect(const struct pawli_address *address, pawl_fd *ret_fd)
{
    const struct sockaddr *to = (const void *)address->bytes;
    SOCKET fd = open_socket(to->sa_family, SOCK_STREAM);

    if (fd == INVALID_SOCKET)
        return PAWL_ESYSTEM;
    if (to->sa_family != AF_UNIX) {
        set_option(fd, IPPROTO_TCP, TCP_NODELAY, 1);
        set_option(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
        set_option(fd, IPPROTO_TCP, TCP_KEEPIDLE, PAWLI_KEEPALIVE_IDLE_S);
        set_option(fd, IPPROTO_TCP, TCP_KEEPINTVL, PAWLI_KEEPALIVE_INTERVAL_S);
        set_option(fd, IPPROTO_TCP, TCP_KEEPCNT, PAWLI_KEEPALIVE_PROBES);
        fail_fast_on_loopback(fd, (const void *)to);
    }
    if (connect(fd, to, (int)address->len) != 0 && WSAGetLastError() != WSAEWOULDBLOCK)
        return close_and_fail(fd, PAWL_ECONNECT);
    *ret_fd = (pawl_fd)fd;
    return 0;
}

int pawli_socket_check_connected(pawl_fd fd)
{
    int error = 0;
    int len = sizeof error;

    if (getsockopt((SOCKET)fd, SOL_SOCKET, SO_ERROR, (char *)&error, &len) != 0)
        return PAWL_ECONNECT;
    WSASetLastError(error);
    return error == 0 ? 1 : PAWL_ECONNECT;
}

static ptrdiff_t io_result(int n)
{
    if (n >= 0)
        return n;
    return WSAGetLastError() == WSAEWOULDBLOCK ? 0 : PAWL_ECONNECT;
}

ptrdiff_t pawli_socket_read(pawl_fd fd, void *data, size_t len)
{
    int n = recv((SOCKET)fd, data, len < INT_MAX ? (int)len : INT_MAX, 0);

    return n == 0 ? PAWL_ECLOSED : io_result(n);
}

ptrdiff_t pawli_socket_write(pawl_fd fd, const void *data, size_t len)
{
    return io_result(send((SOCKET)fd, data, len < INT_MAX ? (int)len : INT_MAX, 0));
}

void pawli_socket_close(pawl_fd fd, enum pawli_close_mode mode)
{
    const struct linger discard = { .l_onoff = 1, .l_linger = 0 };

    if (mode == PAWLI_CLOSE_RESET)
        (void)setsockopt((SOCKET)fd, SOL_SOCKET, SO_LINGER, (const char *)&discard, sizeof discard);
    (void)closesocket((SOCKET)fd);
}

int pawli_wakeup_open(struct pawli_wakeup *ret_wakeup)
{
    struct sockaddr_in self = { .sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };
    struct sockaddr *address = (struct sockaddr *)&self;
    int len = sizeof self;
    SOCKET fd = open_socket(AF_INET, SOCK_DGRAM);

    *ret_wakeup = PAWLI_NO_WAKEUP;
    if (fd == INVALID_SOCKET)
        return PAWL_ESYSTEM;
    if (bind(fd, address, len) != 0 || getsockname(fd, address, &len) != 0 ||
        connect(fd, address, len) != 0)
        return close_and_fail(fd, PAWL_ESYSTEM);
    ret_wakeup->fd = (pawl_fd)fd;
    return 0;
}

void pawli_wakeup_signal(struct pawli_wakeup wakeup)
{
    (void)send((SOCKET)wakeup.fd, "", 1, 0);
}

void pawli_wakeup_clear(struct pawli_wakeup wakeup)
{
    char byte;

    while (recv((SOCKET)wakeup.fd, &byte, 1, 0) > 0)
        ;
}

void pawli_wakeup_close(struct pawli_wakeup wakeup)
{
    if (wakeup.fd >= 0)
        (void)closesocket((SOCKET)wakeup.fd);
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

/* Before Windows 10 version 2004, WSAPoll() does not report a failed connect. The attempt then ends
 * only at the connect timeout. */
bool pawli_poller_wait(struct pawli_poller *poller, struct pawli_pollfd *fds, size_t n,
                       int64_t until_ns)
{
    int n_ready = WSAPoll((WSAPOLLFD *)fds, (ULONG)n, pawli_wait_slice_ms(until_ns));

    (void)poller;
    if (n_ready < 0)
        Sleep(POLL_ERROR_DELAY_MS);
    return n_ready > 0;
}
