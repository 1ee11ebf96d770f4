/* Finds and signals processes through /proc, and closes inherited file descriptors. */
#ifndef CLI_SYS_PROCESS_H
#define CLI_SYS_PROCESS_H

#include <stdbool.h>
#include <stddef.h>
#include <sys/types.h>

struct process {
    pid_t pid;
    pid_t parent;
    pid_t group;
    pid_t session;
    unsigned long long start; /* start time in clock ticks since boot; reveals a reused PID */
    /* Its page faults and CPU time, with those of its reaped children. They grow while it works. */
    unsigned long long activity;
    char state; /* as in proc(5): 'T' stopped, 't' traced, 'Z' zombie */
    bool is_interactive_shell;
    char name[16];
};

/* Reads the state of process @pid from /proc. Returns 0, or -1 if the process does not exist or is
 * hidden. */
int process_read(pid_t pid, struct process *ret_process);
/* Returns a pidfd for process @pid, or -1 with errno set. */
int process_open_pidfd(pid_t pid);
/* Returns the current time in clock ticks since boot, for comparison with the start time of a
 * process. */
unsigned long long process_ticks(void);

/* Returns true if /proc is readable and shows our own PID namespace. If it shows another one,
 * signaling the PIDs found there would hit unrelated processes. */
bool proc_matches_namespace(void);

/* Sends @sig to every descendant of @root, which must be the caller or its unreaped child. Skips
 * subtrees that started before @since (see process_ticks()). Returns the number of live
 * descendants, or -1 with errno if /proc cannot be read. */
int tree_signal(pid_t root, unsigned long long since, int sig);
/* Sends SIGKILL to the descendants of @root, like tree_signal(), until only zombies remain. Returns
 * false if some survive for about 2 seconds, or if /proc cannot be read. */
bool tree_kill(pid_t root, unsigned long long since);
/* Returns the live descendants of @root, parents first, or NULL with errno set. Subtrees that
 * started before @since are left out. The caller frees the array. */
struct process *tree_list(pid_t root, unsigned long long since, size_t *ret_n);
/* Returns the processes of the caller's session, or NULL with *@ret_n unchanged. The caller frees
 * the array. */
struct process *session_list(size_t *ret_n);
/* Sets the elements of @selected that belong to @root and its descendants in @list. */
void tree_select(const struct process *list, size_t n, pid_t root, bool *selected);
/* Returns the job-control shell that can resume the caller's process group, or 0. */
pid_t tree_find_shell(void);
bool tree_is_stopped(pid_t pid);
/* Returns a stopped process among @root and its descendants, or 0. Only the first call lists the
 * machine's processes, because a report on one lock can ask about a hundred holders. */
pid_t tree_find_stopped(pid_t root);

/* The processes that work for a process that is not the caller's child. The caller cannot adopt
 * their orphans, so it remembers each process that it has seen. */
struct foreign_tree {
    struct process *members; /* parents first; the caller frees the array */
    size_t n_members;
    pid_t group;          /* the process group in which orphans are looked for */
    bool is_group_shared; /* the root does not lead it, so other programs can have orphans there */
    unsigned long long scan_ticks; /* when the last scan of /proc began */
    /* Orphans are members if they started from the first of these ticks until the second. Within
     * that last tick, their PID must not be above last_pid. */
    unsigned long long orphans_since, orphans_until;
    pid_t last_pid;
};

/* Finds @root, its descendants and the orphans that they have left in its process group. Of an
 * interactive shell, finds only the commands that it has started after the clock tick @since. The
 * caller is never a member. Returns false if /proc cannot be read. */
bool foreign_tree_open(struct foreign_tree *ret_tree, const struct process *root,
                       unsigned long long since);
/* Forgets the members that have exited, and adds new ones. Returns false if /proc cannot be read.
 */
bool foreign_tree_update(struct foreign_tree *tree);
void foreign_tree_signal(struct foreign_tree *tree, int sig);

/* Records which descriptors above stderr this process has inherited, for inherited_fds_close(). */
void inherited_fds_init(void);
/* Closes the descriptors that inherited_fds_init() has recorded, and redirects stdin and stdout to
 * /dev/null. If pawl kept a pipe open, its reader would see no EOF until pawl exits. */
void inherited_fds_close(void);

#endif
