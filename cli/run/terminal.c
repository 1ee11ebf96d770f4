/* Notes how the terminal is and makes it so again. Knows no job. */
#include "run/terminal.h"

#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <sys/stat.h>
#include <unistd.h>

static int open_terminal(void)
{
    return open("/dev/tty", O_RDWR | O_CLOEXEC | O_NOCTTY);
}

/* Whoever reads there is in the foreground too, and may have modes of its own, as a pager has. */
static bool prints_into_pipe(void)
{
    struct stat st;

    return fstat(STDOUT_FILENO, &st) == 0 && (S_ISFIFO(st.st_mode) || S_ISSOCK(st.st_mode));
}

void terminal_note(struct terminal *ret_terminal)
{
    int fd = open_terminal();

    ret_terminal->ours = fd >= 0 && !prints_into_pipe() && tcgetpgrp(fd) == getpgrp() &&
                         tcgetattr(fd, &ret_terminal->modes) == 0;
    if (fd >= 0)
        close(fd);
}

void terminal_give_back(const struct terminal *terminal)
{
    int fd = terminal->ours ? open_terminal() : -1;
    pid_t group;

    if (fd < 0)
        return;
    group = tcgetpgrp(fd);
    /* An interactive shell that was killed has left a group there that is empty now. Whoever reads
     * the terminal next would be stopped. */
    if (group > 1 && group != getpgrp() && kill(-group, 0) < 0 && errno == ESRCH &&
        tcsetpgrp(fd, getpgrp()) == 0)
        group = getpgrp();
    if (group == getpgrp())
        (void)tcsetattr(fd, TCSANOW, &terminal->modes);
    close(fd);
}
