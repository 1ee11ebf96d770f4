/* Finds out from /proc which processes are connected by pipes. A set of processes is an array of
 * bool, with the same indexes as their list. */
#ifndef CLI_SYS_PIPES_H
#define CLI_SYS_PIPES_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

#include "sys/process.h"

struct pipe_end {
    size_t process;
    ino_t inode; /* 0 stands for all descriptors of a process that does not let us see them */
    int fd;
    bool is_writer;
};

struct pipes {
    size_t n_processes;
    struct pipe_end *ends; /* the caller frees the array */
    size_t n_ends;
};

/* Reads the open pipes of the processes in @list. Returns false if memory runs out. */
bool pipes_read(struct pipes *ret_pipes, const struct process *list, size_t n);
/* Returns true if @process has the pipe @inode open, or hides its descriptors. */
bool pipes_may_have(const struct pipes *pipes, size_t process, ino_t inode);
/* Returns true if the set @to reads the output of @from, directly or through filters. Two processes
 * that only write to the same pipe, as under make -j, are not connected. */
bool pipes_flow(const struct pipes *pipes, const bool *from, const bool *to);
/* Returns true if output flows between the two sets, in either direction. */
bool pipes_connect(const struct pipes *pipes, const bool *first, const bool *second);
/* Returns true if @process, whose PID is @pid, sleeps until a child exits or a pipe is ready. */
bool pipes_is_blocked(const struct pipes *pipes, size_t process, pid_t pid);
/* Returns true if a pipe that the caller can read is full, so that its writer cannot go on. */
bool pipes_has_full_input(void);

#endif
