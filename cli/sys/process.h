/* Processes as the system shows them, and what this one was given at its start. */
#ifndef CLI_SYS_PROCESS_H
#define CLI_SYS_PROCESS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

struct process {
    pid_t pid;
    pid_t parent;
    unsigned long long start; /* ticks since boot: tells a reused number */
    char state;               /* 'T': stopped, 't': by a debugger, 'Z': a zombie, ... */
};

/* 0, or -1: there is no such process, or /proc does not show it. */
int process_read(pid_t pid, struct process *ret_process);
/* Now, in the unit of process.start. */
unsigned long long process_ticks(void);

/* Is there a terminal that controls this process? */
bool has_terminal(void);

/* The descriptors that pawl was started with, which the job inherits and pawl itself must not
 * keep open. */
struct inherited_fds {
    int *fd;
    size_t n;
};
void inherited_fds_init(struct inherited_fds *fds);
/* Let go of them, of stdin and of stdout; stderr stays for messages. */
void inherited_fds_close(struct inherited_fds *fds);

#endif
