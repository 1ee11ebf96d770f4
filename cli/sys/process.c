/* Finds and signals processes through /proc, and closes inherited file descriptors. */
#include "sys/process.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sys/clock.h"

#define LIST_STEP 256

static int *inherited_fds;
static size_t n_inherited_fds;

/* Recognizes an interactive shell by the @fields of its /proc/PID/stat. It leads a process group on
 * a terminal, and ignores or catches SIGTERM and the signals of job control. */
static bool is_interactive_shell(pid_t pid, const char *const *fields)
{
    unsigned long long wanted = 1U << (SIGTERM - 1) | 1U << (SIGTSTP - 1) | 1U << (SIGTTOU - 1);
    unsigned long long handled = strtoull(fields[33], NULL, 10) | strtoull(fields[34], NULL, 10);

    return strtol(fields[5], NULL, 10) == pid && strtol(fields[7], NULL, 10) != 0 &&
           (handled & wanted) == wanted;
}

/* Parses /proc/PID/stat; see proc(5). Field 2 is the command name in parentheses and may contain
 * any character, so the other fields are counted from the last ')'. */
int process_read(pid_t pid, struct process *ret_process)
{
    char path[64], text[1024];
    const char *fields[35] = { NULL }; /* indexed by the field numbers in proc(5) */
    const char *name;
    char *rest;
    ssize_t n;
    int fd;

    (void)snprintf(path, sizeof path, "/proc/%ld/stat", (long)pid);
    fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0)
        return -1;
    n = read(fd, text, sizeof text - 1);
    close(fd);
    text[n > 0 ? n : 0] = '\0';
    name = strchr(text, '(');
    rest = strrchr(text, ')');
    for (size_t i = 2; i < sizeof fields / sizeof fields[0]; i++)
        fields[i] = strsep(&rest, " ");
    if (name == NULL || fields[34] == NULL)
        return -1;
    *ret_process = (struct process){ .pid = pid,
                                     .parent = (pid_t)strtol(fields[4], NULL, 10),
                                     .group = (pid_t)strtol(fields[5], NULL, 10),
                                     .session = (pid_t)strtol(fields[6], NULL, 10),
                                     .start = strtoull(fields[22], NULL, 10),
                                     .state = fields[3][0],
                                     .is_interactive_shell = is_interactive_shell(pid, fields) };
    (void)snprintf(ret_process->name, sizeof ret_process->name, "%.*s", (int)(fields[2] - name - 1),
                   name + 1);
    for (size_t i = 10; i <= 17; i++)
        ret_process->activity += strtoull(fields[i], NULL, 10);
    /* A process shows as a zombie once its main thread has exited. If it has other threads (field
     * 20), it is still running. */
    if (ret_process->state == 'Z' && strtol(fields[20], NULL, 10) > 1)
        ret_process->state = 'S';
    return 0;
}

unsigned long long process_ticks(void)
{
    return (unsigned long long)(boot_ns() / (1000000000 / sysconf(_SC_CLK_TCK)));
}

bool proc_matches_namespace(void)
{
    char self[32];
    ssize_t n = readlink("/proc/self", self, sizeof self - 1);

    self[n > 0 ? n : 0] = '\0';
    return strtol(self, NULL, 10) == getpid();
}

/* Returns true if @error is a lack of descriptors or memory. A job can cause that temporarily, so a
 * retry may succeed. */
static bool is_resource_error(int error)
{
    return error == EMFILE || error == ENFILE || error == ENOMEM;
}

/* If @error is a lack of descriptors or memory, sleeps for 1 ms and returns true, so that the
 * caller retries. Gives up after 20 retries. */
static bool wait_for_retry(int error, int *tries)
{
    if (!is_resource_error(error) || ++*tries > 20)
        return false;
    (void)poll(NULL, 0, 1);
    return true;
}

/* Reads all processes from /proc into *@all. Returns 0 or an errno value. An incomplete list is an
 * error, because a process that is missed would not be killed. */
static int read_all_processes(struct process **all, size_t *ret_n)
{
    DIR *proc = proc_matches_namespace() ? opendir("/proc") : NULL;
    struct dirent *entry;
    int error;

    if (proc == NULL)
        return errno != 0 ? errno : ENOENT;
    for (*ret_n = 0; errno = 0, (entry = readdir(proc)) != NULL;) {
        if (!isdigit((unsigned char)entry->d_name[0]))
            continue;
        if (*ret_n % LIST_STEP == 0) {
            struct process *grown = reallocarray(*all, *ret_n + LIST_STEP, sizeof *grown);

            if (grown == NULL)
                break;
            *all = grown;
        }
        if (process_read((pid_t)strtol(entry->d_name, NULL, 10), &(*all)[*ret_n]) == 0)
            ++*ret_n;
        else if (is_resource_error(errno))
            break;
    }
    error = errno;
    (void)closedir(proc);
    return error;
}

/* Returns all processes, or NULL with errno set. The caller frees the array. */
static struct process *list_all(size_t *ret_n)
{
    struct process *all = NULL;
    int tries = 0, error;

    do {
        errno = 0;
        error = read_all_processes(&all, ret_n);
    } while (wait_for_retry(error, &tries));
    if (error == 0)
        return all;
    free(all);
    errno = error;
    return NULL;
}

static void swap_processes(struct process *a, struct process *b)
{
    struct process first = *a;

    *a = *b;
    *b = first;
}

/* Moves the descendants of @root and of the first @n_found processes to the front of @all, in a
 * breadth-first search. Returns how many processes are then at the front. It leaves out the
 * subtrees that started before @since, and that of the caller. @root may be -1 for none. */
static size_t gather_descendants(struct process *all, size_t n_all, size_t n_found, pid_t root,
                                 unsigned long long since)
{
    pid_t self = getpid();

    for (size_t n_searched = 0; n_searched <= n_found; n_searched++) {
        pid_t parent = n_searched == 0 ? root : all[n_searched - 1].pid;

        for (size_t i = n_found; i < n_all; i++)
            if (all[i].parent == parent && all[i].start >= since && all[i].pid != root &&
                all[i].pid != self)
                swap_processes(&all[i], &all[n_found++]);
    }
    return n_found;
}

/* Removes the processes that have exited from @list, and returns its new length. */
static size_t drop_zombies(struct process *list, size_t n)
{
    size_t n_live = 0;

    for (size_t i = 0; i < n; i++)
        if (list[i].state != 'Z' && list[i].state != 'X')
            list[n_live++] = list[i];
    return n_live;
}

struct process *tree_list(pid_t root, unsigned long long since, size_t *ret_n)
{
    size_t n_all = 0;
    struct process *all = list_all(&n_all);

    if (all != NULL)
        *ret_n = drop_zombies(all, gather_descendants(all, n_all, 0, root, since));
    return all;
}

struct process *session_list(size_t *ret_n)
{
    size_t n_all = 0;
    struct process *all = list_all(&n_all);
    pid_t session = getsid(0);

    if (all == NULL)
        return NULL;
    *ret_n = 0;
    for (size_t i = 0; i < n_all; i++)
        if (all[i].session == session)
            all[(*ret_n)++] = all[i];
    return all;
}

void tree_select(const struct process *list, size_t n, pid_t root, bool *selected)
{
    for (bool has_grown = true; has_grown;) {
        has_grown = false;
        for (size_t i = 0; i < n; i++) {
            bool belongs = list[i].pid == root;

            for (size_t parent = 0; parent < n && !belongs; parent++)
                belongs = selected[parent] && list[parent].pid == list[i].parent;
            has_grown |= belongs && !selected[i];
            selected[i] |= belongs;
        }
    }
}

static bool is_stopped_or_traced(const struct process *p)
{
    return p->state == 'T' || p->state == 't';
}

int process_open_pidfd(pid_t pid)
{
    /* glibc has functions for the pidfd system calls only since 2.36. */
    return (int)syscall(SYS_pidfd_open, pid, 0);
}

/* Sends @sig through the pidfd @fd. Falls back to kill() where pidfds are unavailable: before Linux
 * 5.3, and under old seccomp filters. */
static void send_signal(int fd, pid_t pid, int sig)
{
    if (syscall(SYS_pidfd_send_signal, fd, sig, NULL, 0) < 0 && errno != ESRCH)
        (void)kill(pid, sig);
}

/* Sends @sig to @p, unless its PID has passed to another process since it was listed. To rule that
 * out, the start time is compared again after the pidfd has been opened. */
static void signal_process(const struct process *p, int sig)
{
    struct process now;
    int fd = process_open_pidfd(p->pid);
    int tries = 0;
    int rc;

    do {
        errno = 0;
        rc = process_read(p->pid, &now);
    } while (rc < 0 && wait_for_retry(errno, &tries));
    if (rc == 0 && now.start == p->start) {
        send_signal(fd, p->pid, sig);
        /* Continue a stopped process, which could not handle the signal otherwise. */
        if (sig != SIGKILL && is_stopped_or_traced(&now))
            send_signal(fd, p->pid, SIGCONT);
    }
    if (fd >= 0)
        close(fd);
}

/* Returns true if @pid is a child of this process. That includes a child that has exited but has
 * not been reaped, since its PID cannot be reused yet. */
static bool is_own_child(pid_t pid)
{
    siginfo_t info;

    return pid > 1 && waitid(P_PID, (id_t)pid, &info, WEXITED | WSTOPPED | WNOHANG | WNOWAIT) == 0;
}

bool tree_is_stopped(pid_t pid)
{
    struct process p;

    return proc_matches_namespace() && process_read(pid, &p) == 0 && p.state == 'T';
}

pid_t tree_find_stopped(pid_t root)
{
    static struct process *all;
    static size_t n_all;
    struct process p;

    if (all == NULL)
        all = list_all(&n_all);
    if (all == NULL)
        return 0;
    if (process_read(root, &p) == 0 && is_stopped_or_traced(&p))
        return root;
    for (size_t i = 0, n = gather_descendants(all, n_all, 0, root, 0); i < n; i++)
        if (is_stopped_or_traced(&all[i]))
            return all[i].pid;
    return 0;
}

pid_t tree_find_shell(void)
{
    struct process p = { .parent = getppid() };

    while (getpgid(p.parent) == getpgrp() && proc_matches_namespace() &&
           process_read(p.parent, &p) == 0)
        ;
    return getsid(p.parent) == getsid(0) && getpgid(p.parent) != getpgrp() ? p.parent : 0;
}

int tree_signal(pid_t root, unsigned long long since, int sig)
{
    size_t n = 0;
    struct process *all;

    /* Accept only this process or its child as @root. A wrong value, such as 0 or 1, could signal
     * every process on the machine. */
    if (root != getpid() && !is_own_child(root))
        return 0;
    all = tree_list(root, since, &n);
    if (all == NULL)
        return -1;
    for (size_t i = 0; i < n; i++)
        signal_process(&all[i], sig);
    free(all);
    return (int)n;
}

bool tree_kill(pid_t root, unsigned long long since)
{
    /* A process can fork after it was listed and before it is killed, so repeat until a scan finds
     * none. */
    for (int round = 0; round < 200; round++) {
        int n = tree_signal(root, since, SIGKILL);

        if (n == 0 || (n < 0 && !is_resource_error(errno)))
            return n == 0;
        (void)poll(NULL, 0, round < 10 ? 1 : 10);
    }
    return false;
}

bool foreign_tree_open(struct foreign_tree *ret_tree, const struct process *root,
                       unsigned long long since)
{
    *ret_tree =
        (struct foreign_tree){ .group = root->group, .is_group_shared = root->group != root->pid };
    if (root->is_interactive_shell) {
        ret_tree->members = tree_list(root->pid, since, &ret_tree->n_members);
        return ret_tree->members != NULL;
    }
    ret_tree->orphans_since = root->start;
    ret_tree->orphans_until = ret_tree->is_group_shared ? 0 : ULLONG_MAX;
    ret_tree->members = malloc(sizeof *root);
    if (ret_tree->members == NULL)
        return false;
    ret_tree->members[ret_tree->n_members++] = *root;
    return foreign_tree_update(ret_tree);
}

/* Returns true if @p is in the tree's process group and has been adopted. Its parent is then init
 * or a subreaper, in another session. The other commands of a pipeline still have their shell. */
static bool is_orphan_of(const struct foreign_tree *tree, const struct process *p)
{
    bool is_later = p->start > tree->orphans_until ||
                    (p->start == tree->orphans_until && p->pid > tree->last_pid);
    struct process parent;

    return tree->group > 0 && p->group == tree->group && p->start >= tree->orphans_since &&
           !is_later && p->pid != p->group && p->pid != getpid() &&
           process_read(p->parent, &parent) == 0 && parent.session != p->session;
}

bool foreign_tree_update(struct foreign_tree *tree)
{
    size_t n_all = 0, n_found = 0;
    struct process *all;

    tree->scan_ticks = process_ticks();
    all = list_all(&n_all);
    if (all == NULL)
        return false;
    for (const struct process *known = tree->members; known < tree->members + tree->n_members;
         known++)
        for (size_t i = n_found; i < n_all; i++)
            if (all[i].pid == known->pid && all[i].start == known->start)
                swap_processes(&all[i], &all[n_found++]);
    for (size_t i = n_found; i < n_all; i++)
        if (is_orphan_of(tree, &all[i]))
            swap_processes(&all[i], &all[n_found++]);
    free(tree->members);
    tree->members = all;
    tree->n_members = drop_zombies(all, gather_descendants(all, n_all, n_found, -1, 0));
    return true;
}

/* Returns the PID of the newest process, or 0. */
static pid_t read_last_pid(void)
{
    FILE *file = fopen("/proc/loadavg", "re");
    char word[16] = "";

    if (file != NULL) {
        (void)!fscanf(file, "%*s %*s %*s %*s %15s", word);
        (void)fclose(file);
    }
    return (pid_t)strtol(word, NULL, 10);
}

void foreign_tree_signal(struct foreign_tree *tree, int sig)
{
    /* A child that a member has forked since the scan becomes an orphan through this signal. In a
     * shared group, take no later orphans: the caller of a stopped script starts its next step. */
    if (tree->is_group_shared) {
        tree->orphans_since = tree->scan_ticks;
        tree->last_pid = read_last_pid();
        tree->orphans_until = process_ticks();
    }
    for (size_t i = 0; i < tree->n_members; i++)
        signal_process(&tree->members[i], sig);
}

void inherited_fds_init(void)
{
    DIR *dir = opendir("/proc/self/fd");
    struct dirent *entry;

    if (dir == NULL)
        return;
    while ((entry = readdir(dir)) != NULL) {
        int fd = (int)strtol(entry->d_name, NULL, 10);
        int *grown;

        /* Skip descriptors with close-on-exec. They cannot have survived the exec, so pawl has
         * opened them itself. */
        if (fd <= STDERR_FILENO || fcntl(fd, F_GETFD) != 0)
            continue;
        grown = reallocarray(inherited_fds, n_inherited_fds + 1, sizeof *grown);
        if (grown == NULL)
            break;
        inherited_fds = grown;
        inherited_fds[n_inherited_fds++] = fd;
    }
    (void)closedir(dir);
}

void inherited_fds_close(void)
{
    int null = open("/dev/null", O_RDWR | O_CLOEXEC);

    if (null >= 0) {
        (void)dup2(null, STDIN_FILENO);
        (void)dup2(null, STDOUT_FILENO);
        if (null > STDERR_FILENO)
            close(null);
    }
    while (n_inherited_fds > 0)
        close(inherited_fds[--n_inherited_fds]);
}
