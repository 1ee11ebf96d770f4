#include "resource.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "events.h"

int resource_connect(const char *path)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);

    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    if (fd < 0)
        die("socket");
    while (connect(fd, (struct sockaddr *)&address, sizeof address) != 0)
        if (errno != EINTR && errno != EAGAIN)
            die(path);
    return fd;
}

bool resource_call(int fd, struct resource_request *request, enum resource_op what, int64_t value,
                   int64_t *ret_value)
{
    struct resource_reply reply;
    ssize_t n;

    request->what = (int)what;
    request->value = value;
    do
        n = send(fd, request, sizeof *request, MSG_NOSIGNAL);
    while (n < 0 && errno == EINTR);
    if (n != (ssize_t)sizeof *request)
        die("lost the connection to the resource server");
    do
        n = recv(fd, &reply, sizeof reply, 0);
    while (n < 0 && errno == EINTR);
    if (n != (ssize_t)sizeof reply)
        die("lost the connection to the resource server");
    if (ret_value != NULL)
        *ret_value = reply.value;
    return reply.ok != 0;
}
