/* The processes below one process, found in /proc, and signals to them. Waits for nobody. */
#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <sys/pidfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "sys/process.h"
#include "run/run.h"

enum place { UNKNOWN, OUTSIDE, BELOW };

struct node {
    struct process process;
    enum place place;
};

static int by_pid(const void *a, const void *b)
{
    pid_t left = ((const struct node *)a)->process.pid;
    pid_t right = ((const struct node *)b)->process.pid;

    return (left > right) - (left < right);
}

/* In a PID namespace that has the /proc of another one, the numbers there are other processes'. */
static bool proc_is_ours(void)
{
    char self[32];
    ssize_t n = readlink("/proc/self", self, sizeof self - 1);

    self[n > 0 ? n : 0] = '\0';
    return strtol(self, NULL, 10) == getpid();
}

/* No descriptor or no memory is left, as when a job eats them up: it may be over in a moment. */
static bool is_shortage(int error)
{
    return error == EMFILE || error == ENFILE || error == ENOMEM;
}

/* Is it worth another try? Then a moment has passed. */
static bool is_retryable(int error, int *tries)
{
    if (!is_shortage(error) || ++*tries > 20)
        return false;
    (void)poll(NULL, 0, 1);
    return true;
}

/* What /proc lists. 0, or the error for which that is not all: one left out would live on. */
static int read_list(DIR *proc, struct node **all, size_t *ret_n)
{
    size_t n = 0;
    size_t room = 0;
    struct dirent *entry;

    while (errno = 0, (entry = readdir(proc)) != NULL) {
        if (!isdigit((unsigned char)entry->d_name[0]))
            continue;
        if (n == room) {
            struct node *more;

            room = room == 0 ? 256 : room * 2;
            more = reallocarray(*all, room, sizeof **all);
            if (more == NULL)
                return ENOMEM;
            *all = more;
        }
        if (process_read((pid_t)strtol(entry->d_name, NULL, 10), &(*all)[n].process) == 0)
            (*all)[n++].place = UNKNOWN;
        else if (is_shortage(errno))
            return errno;
    }
    *ret_n = n;
    return errno;
}

/* All processes there are, by number; NULL, with errno, if /proc does not say. */
static struct node *read_all(size_t *ret_n)
{
    struct node *all = NULL;
    int tries = 0;
    int error;

    do {
        DIR *proc = NULL;

        errno = 0;
        if (proc_is_ours())
            proc = opendir("/proc");
        error = proc == NULL ? errno : read_list(proc, &all, ret_n);
        if (proc != NULL)
            (void)closedir(proc);
    } while (is_retryable(error, &tries));
    if (error != 0) {
        free(all);
        all = NULL;
    }
    if (all != NULL)
        qsort(all, *ret_n, sizeof *all, by_pid);
    errno = error;
    return all;
}

static struct node *find(struct node *all, size_t n, pid_t pid)
{
    struct node key = { .process.pid = pid };

    return bsearch(&key, all, n, sizeof *all, by_pid);
}

/* Up from @p to @root, to somebody whose place is known, or to one that was there before @since;
 * then the same way again, to note the answer. */
static bool is_below(struct node *all, size_t n, struct node *p, pid_t root,
                     unsigned long long since)
{
    enum place place = OUTSIDE;
    struct node *up = p;

    while (up != NULL && up->place == UNKNOWN && up->process.start >= since) {
        up->place = OUTSIDE; /* for now; also ends a loop, which a list made in passing may have */
        if (up->process.parent == root) {
            place = BELOW;
            break;
        }
        up = find(all, n, up->process.parent);
    }
    if (up != NULL && up->place == BELOW)
        place = BELOW;
    for (struct node *i = p; place == BELOW && i != NULL && i->place != BELOW;
         i = i->process.parent == root ? NULL : find(all, n, i->process.parent))
        i->place = BELOW;
    return p->place == BELOW;
}

/* Kernels before 5.3 and the filters of old container engines know no pidfd: then by number, right
 * after the look at whose it is. */
static void send_to(int fd, pid_t pid, int sig)
{
    if (pidfd_send_signal(fd, sig, NULL, 0) < 0 && errno != ESRCH)
        (void)kill(pid, sig);
}

/* Between reading /proc and opening the pidfd the number may have passed to another process; the
 * same start time afterwards says that it has not. */
static void signal_same(const struct process *p, int sig)
{
    struct process now;
    int fd = pidfd_open(p->pid, 0);
    int tries = 0;
    int rc;

    do {
        errno = 0;
        rc = process_read(p->pid, &now);
    } while (rc < 0 && is_retryable(errno, &tries));
    if (rc == 0 && now.start == p->start) {
        send_to(fd, p->pid, sig);
        /* What is stopped would not see it. */
        if (sig != SIGKILL && (now.state == 'T' || now.state == 't'))
            send_to(fd, p->pid, SIGCONT);
    }
    if (fd >= 0)
        close(fd);
}

/* A zombie too: its number is not free before it has been waited for. */
static bool is_own_child(pid_t pid)
{
    siginfo_t info;

    return pid > 1 && waitid(P_PID, (id_t)pid, &info, WEXITED | WSTOPPED | WNOHANG | WNOWAIT) == 0;
}

bool tree_is_stopped(pid_t pid)
{
    struct process p;

    return proc_is_ours() && process_read(pid, &p) == 0 && p.state == 'T';
}

pid_t tree_find_stopped(pid_t root)
{
    size_t n = 0;
    struct node *all = read_all(&n);
    pid_t found = 0;

    for (size_t i = 0; i < n && found == 0; i++)
        if ((all[i].process.state == 'T' || all[i].process.state == 't') &&
            (all[i].process.pid == root || is_below(all, n, &all[i], root, 0)))
            found = all[i].process.pid;
    free(all);
    return found;
}

pid_t tree_find_shell(void)
{
    struct process p = { .parent = getppid() };

    while (getpgid(p.parent) == getpgrp() && proc_is_ours() && process_read(p.parent, &p) == 0)
        ;
    return getsid(p.parent) == getsid(0) && getpgid(p.parent) != getpgrp() ? p.parent : 0;
}

int tree_signal(pid_t root, unsigned long long since, int sig)
{
    size_t n = 0;
    struct node *all;
    int count = 0;

    /* Below 0 and 1 lies the whole machine. Only ever ourselves, or a child that we have not
     * waited for. */
    if (root != getpid() && !is_own_child(root))
        return 0;
    all = read_all(&n);
    if (all == NULL)
        return -1;
    for (size_t i = 0; i < n; i++) {
        const struct process *p = &all[i].process;

        if (p->state == 'Z' || p->state == 'X' || !is_below(all, n, &all[i], root, since))
            continue;
        count++;
        if (sig != 0)
            signal_same(p, sig);
    }
    free(all);
    return count;
}

bool tree_kill(pid_t root, unsigned long long since)
{
    /* A process may fork while it is being found; its children are there in the next round. */
    for (int round = 0; round < 200; round++) {
        int n = tree_signal(root, since, SIGKILL);

        if (n == 0 || (n < 0 && !is_shortage(errno)))
            return n == 0;
        (void)poll(NULL, 0, round < 10 ? 1 : 10);
    }
    return false;
}
