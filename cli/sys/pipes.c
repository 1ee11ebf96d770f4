/* Follows the pipes between processes. See pipes.h. */
#include "sys/pipes.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

#include "sys/process.h"

#define PIPE_LINK "pipe:["

static bool add_end(struct pipes *pipes, struct pipe_end end)
{
    struct pipe_end *grown = reallocarray(pipes->ends, pipes->n_ends + 1, sizeof *grown);

    if (grown == NULL)
        return false;
    pipes->ends = grown;
    pipes->ends[pipes->n_ends++] = end;
    return true;
}

/* Reads only the links, whose permissions show the access mode. A stat() of the open files could
 * hang on a network file system. */
static bool read_ends(struct pipes *pipes, size_t process, pid_t pid)
{
    char text[64];
    struct dirent *entry;
    bool has_memory = true;
    DIR *dir;

    (void)snprintf(text, sizeof text, "/proc/%ld/fd", (long)pid);
    dir = opendir(text);
    if (dir == NULL)
        return errno == ENOENT || add_end(pipes, (struct pipe_end){ .process = process });
    while (has_memory && (entry = readdir(dir)) != NULL) {
        ssize_t n = readlinkat(dirfd(dir), entry->d_name, text, sizeof text - 1);
        struct pipe_end end = { .process = process, .fd = (int)strtol(entry->d_name, NULL, 10) };
        bool is_hidden = n < 0 && errno == EACCES;
        struct stat link;

        text[n > 0 ? n : 0] = '\0';
        if (n > 0 && strncmp(text, PIPE_LINK, strlen(PIPE_LINK)) == 0 &&
            fstatat(dirfd(dir), entry->d_name, &link, AT_SYMLINK_NOFOLLOW) == 0) {
            end.inode = strtoull(text + strlen(PIPE_LINK), NULL, 10);
            end.is_writer = (link.st_mode & S_IWUSR) != 0;
        }
        if (end.inode != 0 || is_hidden)
            has_memory = add_end(pipes, end);
    }
    (void)closedir(dir);
    return has_memory;
}

bool pipes_read(struct pipes *ret_pipes, const struct process *list, size_t n)
{
    *ret_pipes = (struct pipes){ .n_processes = n };
    for (size_t i = 0; i < n; i++)
        if (!read_ends(ret_pipes, i, list[i].pid))
            return false;
    return true;
}

bool pipes_may_have(const struct pipes *pipes, size_t process, ino_t inode)
{
    for (const struct pipe_end *end = pipes->ends; end < pipes->ends + pipes->n_ends; end++)
        if (end->process == process && (end->inode == inode || end->inode == 0))
            return true;
    return false;
}

/* Adds the readers of the pipe that @writer writes to @reached, and returns whether one is new. A
 * pipe of which a process has both ends, like the jobserver of make, is not its output. */
static bool add_readers(const struct pipes *pipes, const struct pipe_end *writer, bool *reached)
{
    const struct pipe_end *last = pipes->ends + pipes->n_ends;
    bool has_grown = false;

    for (const struct pipe_end *end = pipes->ends; end < last; end++)
        if (end->inode == writer->inode && !end->is_writer && end->process == writer->process)
            return false;
    for (const struct pipe_end *end = pipes->ends; end < last; end++) {
        if (end->inode == writer->inode && !end->is_writer && !reached[end->process]) {
            reached[end->process] = true;
            has_grown = true;
        }
    }
    return has_grown;
}

/* Between the two sets, only stdout is followed. A program that runs independent commands often
 * has a pipe from and to each of them, and must not count as a filter. */
bool pipes_flow(const struct pipes *pipes, const bool *from, const bool *to)
{
    bool *reached = calloc(pipes->n_processes + 1, sizeof *reached);
    bool has_grown = reached != NULL, arrives = false;

    while (has_grown) {
        has_grown = false;
        for (const struct pipe_end *end = pipes->ends; end < pipes->ends + pipes->n_ends; end++)
            if (end->is_writer &&
                (from[end->process] || (reached[end->process] && end->fd == STDOUT_FILENO)))
                has_grown |= add_readers(pipes, end, reached);
    }
    for (size_t i = 0; reached != NULL && i < pipes->n_processes; i++)
        arrives |= reached[i] && to[i];
    free(reached);
    return arrives;
}

bool pipes_connect(const struct pipes *pipes, const bool *first, const bool *second)
{
    return pipes_flow(pipes, first, second) || pipes_flow(pipes, second, first);
}

static bool is_pipe(const struct pipes *pipes, size_t process, unsigned long fd)
{
    for (const struct pipe_end *end = pipes->ends; end < pipes->ends + pipes->n_ends; end++)
        if (end->process == process && (unsigned long)end->fd == fd)
            return true;
    return false;
}

bool pipes_is_blocked(const struct pipes *pipes, size_t process, pid_t pid)
{
    char text[128], *rest;
    unsigned long arguments[3];
    long call;
    ssize_t n;
    int fd;

    (void)snprintf(text, sizeof text, "/proc/%ld/syscall", (long)pid);
    fd = open(text, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return false;
    n = read(fd, text, sizeof text - 1);
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    call = strtol(text, &rest, 10);
    if (rest == text) /* "running" */
        return false;
    for (size_t i = 0; i < sizeof arguments / sizeof arguments[0]; i++)
        arguments[i] = strtoul(rest, &rest, 16);
    switch (call) {
    case SYS_wait4:
    case SYS_waitid:
    case SYS_rt_sigsuspend:
        return true;
    case SYS_read:
    case SYS_readv:
    case SYS_write:
    case SYS_writev:
    case SYS_tee:
    case SYS_vmsplice:
    case SYS_sendfile: /* its first argument is the output, and its input is never a pipe */
        return is_pipe(pipes, process, arguments[0]);
    case SYS_splice:
        return is_pipe(pipes, process, arguments[0]) || is_pipe(pipes, process, arguments[2]);
    default:
        return false;
    }
}

bool pipes_has_full_input(void)
{
    struct pipes own;
    bool is_full = false;

    (void)pipes_read(&own, &(struct process){ .pid = getpid() }, 1);
    for (size_t i = 0; i < own.n_ends && !is_full; i++) {
        char path[32];
        int fd;

        /* Only a writer learns that a pipe is full, because its pages need not be filled. */
        (void)snprintf(path, sizeof path, "/proc/self/fd/%d", own.ends[i].fd);
        fd = own.ends[i].is_writer ? -1 : open(path, O_WRONLY | O_NONBLOCK | O_CLOEXEC);
        if (fd < 0)
            continue;
        is_full = poll(&(struct pollfd){ fd, POLLOUT, 0 }, 1, 0) == 0;
        close(fd);
    }
    free(own.ends);
    return is_full;
}
