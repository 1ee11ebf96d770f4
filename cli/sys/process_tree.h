/* Finds and signals the descendants of a process through /proc. */
#ifndef CLI_SYS_PROCESS_TREE_H
#define CLI_SYS_PROCESS_TREE_H

#include <stdbool.h>
#include <sys/types.h>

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

#endif
