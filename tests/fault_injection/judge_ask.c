/* Asking the judge; see judge.h. */
#include "judge.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>

#include "events.h"

int judge_connect(const char *path)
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

bool judge_ask(int fd, struct judge_ask *ask, enum judge_what what, int64_t value,
               int64_t *ret_value)
{
    struct judge_answer answer;
    ssize_t n;

    ask->what = (int)what;
    ask->value = value;
    do
        n = send(fd, ask, sizeof *ask, MSG_NOSIGNAL);
    while (n < 0 && errno == EINTR);
    if (n != (ssize_t)sizeof *ask)
        die("the judge is gone");
    do
        n = recv(fd, &answer, sizeof answer, 0);
    while (n < 0 && errno == EINTR);
    if (n != (ssize_t)sizeof answer)
        die("the judge is gone");
    if (ret_value != NULL)
        *ret_value = answer.value;
    return answer.ok != 0;
}
