/* Finds and signals processes through /proc, and closes inherited file descriptors. */
#ifndef CLI_SYS_PROCESS_H
#define CLI_SYS_PROCESS_H

#include <stdbool.h>
#include <sys/types.h>

struct process {
    pid_t pid;
    pid_t parent;
    unsigned long long start; /* clock ticks since boot; detects PID reuse */
    char state;               /* as in proc(5): 'T' stopped, 't' traced, 'Z' zombie */
};

/* Returns 0, or -1 if the process does not exist or is hidden. */
int process_read(pid_t pid, struct process *ret_process);
/* Returns the current time in the unit of process.start. */
unsigned long long process_ticks(void);

/* Sends @sig to every descendant of @root, which must be the caller or its unreaped child. Skips
 * subtrees that started before @since (see process_ticks()). Returns the number of live
 * descendants, or -1 with errno if /proc cannot be read. */
int tree_signal(pid_t root, unsigned long long since, int sig);
/* Repeats SIGKILL until only zombies remain. Returns false after trying for about 2 seconds. */
bool tree_kill(pid_t root, unsigned long long since);
/* Returns the job-control shell that can resume the caller's process group, or 0. */
pid_t tree_find_shell(void);
bool tree_is_stopped(pid_t pid);
/* Returns a stopped process among @root and its descendants, or 0. */
pid_t tree_find_stopped(pid_t root);

/* Records the inherited descriptors above stderr. Keeping them open would delay EOF on pipes. */
void inherited_fds_init(void);
/* Closes them, and redirects stdin and stdout to /dev/null. */
void inherited_fds_close(void);

#endif
