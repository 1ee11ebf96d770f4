/* Watches and stops the process of pawl hold. See watched.h. */
#include "run/watched.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include <pawl.h>

#include "common/lock_request.h"
#include "output/format.h"
#include "output/message.h"
#include "run/lease_watch.h"
#include "sys/clock.h"
#include "sys/process.h"
#include "sys/signals.h"

#define SCAN_INTERVAL_MS 20
#define CLEANUP_INTERVAL_MS 100
#define KILL_TIMEOUT_NS (2000 * NS_PER_MS)

int watched_open(struct watched *w)
{
    pid_t pid = (pid_t)w->pid;

    w->pid_fd = process_open_pidfd(pid);
    if (w->pid_fd < 0 && (errno == ESRCH || errno == EINVAL || errno == ENOENT))
        exit_usage(_("--for-pid: no process has the ID %lld"), (long long)pid);
    if (w->pid_fd < 0)
        return print_system_error("pidfd_open");
    if (!open_timer(&w->timer))
        return print_system_error("timerfd_create");
    w->start_ticks = process_ticks();
    /* Process 1 cannot be killed, and every process on the machine is its descendant. */
    if (!w->no_stop &&
        (pid == 1 || (kill(pid, 0) < 0 && errno == EPERM) || !proc_matches_namespace())) {
        print_error(
            _("process %lld cannot be stopped if the lock is lost; use pawl run, or accept that with --no-stop"),
            (long long)pid);
        w->no_stop = true;
    }
    return 0;
}

static bool has_exited(const struct watched *w)
{
    return poll(&(struct pollfd){ w->pid_fd, POLLIN, 0 }, 1, 0) > 0;
}

/* Returns PAWL_OK and the time of the next check, or 0 for none, while the lock can stay held.
 * Otherwise returns why it ends. With --no-stop, no time is needed to stop the process, so the
 * lock stays held until it is really lost. */
static int check_lock(struct watched *w, int64_t *ret_next_ns)
{
    int64_t now_ns = boot_ns();
    int64_t next_read_ns = lease_watch_read(&w->lease, now_ns);
    int result;

    if (w->no_stop) {
        int64_t warn_in_ms = warn_before_max_hold(w->lease.request, w->lease.lock);

        *ret_next_ns = warn_in_ms < 0 ? 0 : now_ns + warn_in_ms * NS_PER_MS;
        result = pawl_lock_check(w->lease.lock);
        return result == PAWL_EUNCONFIRMED ? PAWL_OK : result;
    }
    result = lease_watch_check(&w->lease, now_ns, ret_next_ns);
    *ret_next_ns = MIN(*ret_next_ns, next_read_ns);
    return result;
}

int watched_wait(struct watched *w, int signal_fd)
{
    struct pollfd fds[] = { { w->pid_fd, POLLIN, 0 },
                            { pawl_lock_fd(w->lease.lock), POLLIN, 0 },
                            { signal_fd, POLLIN, 0 },
                            { w->timer.fd, POLLIN, 0 },
                            { pawl_client_fd(w->lease.request->client), POLLIN, 0 } };

    while (!has_exited(w)) {
        int64_t next_ns = 0;
        int result = check_lock(w, &next_ns);
        int code = signals_exit_code(signal_fd);

        if (result != PAWL_OK)
            return result;
        if (code != 0 && !w->no_stop) {
            w->signal_code = code;
            return PAWL_ECANCELED;
        }
        if (code != 0) {
            print_notice(
                _("%s: pawl hold was terminated; process %lld continues, and its lock will expire"),
                w->lease.request->args->display_name, (long long)w->pid);
            _exit(code);
        }
        set_timer(w->timer, next_ns);
        (void)poll(fds, sizeof fds / sizeof fds[0], -1);
        (void)pawl_client_dispatch(w->lease.request->client, 0);
    }
    return PAWL_OK;
}

static const char *process_stderr_path(const struct watched *w)
{
    return format_text("/proc/%lld/fd/2", (long long)w->pid);
}

/* Sends further messages to the stderr of the watched process, if that belongs to the same user.
 * Another user could choose a file that only this process may write. */
static void borrow_stderr(const struct watched *w)
{
    const char *path = process_stderr_path(w);
    struct stat link;
    int fd = lstat(path, &link) == 0 && link.st_uid == geteuid()
                 ? open(path, O_WRONLY | O_APPEND | O_NONBLOCK | O_NOCTTY | O_CLOEXEC)
                 : -1;

    if (fd >= 0) {
        (void)dup2(fd, STDERR_FILENO);
        close(fd);
    }
}

/* After a signal to pawl hold, keeps the lock while the members of @tree clean up, as pawl run
 * does for its job. Returns when they have exited or the lock ends. */
static void await_cleanup(struct watched *w, struct foreign_tree *tree)
{
    int64_t next_ns;

    while (foreign_tree_update(tree) && tree->n_members > 0 && check_lock(w, &next_ns) == PAWL_OK)
        (void)pawl_client_dispatch(w->lease.request->client, CLEANUP_INTERVAL_MS);
}

/* Waits for the members of @tree to exit, and kills them when the grace period or the lease ends.
 * Returns false if some may have survived. */
static bool await_or_kill(struct watched *w, struct foreign_tree *tree)
{
    int64_t kill_ns = boot_ns() + lease_watch_grace_ns(&w->lease);
    int64_t give_up_ns = kill_ns + KILL_TIMEOUT_NS;

    while (!foreign_tree_update(tree) || tree->n_members > 0) {
        int64_t now_ns = boot_ns();

        (void)lease_watch_read(&w->lease, now_ns);
        if (now_ns >= lease_watch_kill_time_ns(&w->lease, kill_ns))
            foreign_tree_signal(tree, SIGKILL);
        if (now_ns >= give_up_ns)
            return false;
        (void)poll(NULL, 0, SCAN_INTERVAL_MS);
    }
    return true;
}

bool watched_stop(struct watched *w, int result)
{
    const char *reason =
        w->signal_code != 0 ? _("pawl hold was terminated") : loss_text(w->lease.lock, result);
    struct foreign_tree tree;
    struct process root;
    bool is_stopped;

    if (w->closed_stderr)
        borrow_stderr(w);
    /* Test the pidfd after reading /proc. Until the process has exited, its PID cannot be reused.
     */
    if (w->no_stop || process_read((pid_t)w->pid, &root) < 0 || has_exited(w)) {
        print_error("%s: %s", w->lease.request->args->display_name, reason);
        return has_exited(w);
    }
    /* Print first: the reader of stderr may be among the processes that are stopped. */
    print_error(
        root.is_interactive_shell
            ? _("%s: %s; stopping the commands of the interactive shell %lld, which continues without the lock")
            : _("%s: %s; stopping process %lld and its descendants"),
        w->lease.request->args->display_name, reason, (long long)w->pid);
    is_stopped = foreign_tree_open(&tree, &root, w->start_ticks);
    foreign_tree_signal(&tree, SIGTERM);
    if (w->signal_code != 0)
        await_cleanup(w, &tree);
    is_stopped &= await_or_kill(w, &tree);
    free(tree.members);
    if (!is_stopped)
        print_error(_("some job processes may still be running: they survived SIGKILL or are "
                      "not visible in /proc"));
    return is_stopped && !root.is_interactive_shell;
}

/* Returns true if stderr is a pipe or socket whose reader would have to wait for this process, as
 * in $(pawl hold ... 2>&1). That is not so if the watched process has the same stderr. */
static bool is_stderr_awaited(const struct watched *w)
{
    struct stat own, watched;

    if (fstat(STDERR_FILENO, &own) < 0 || !(S_ISFIFO(own.st_mode) || S_ISSOCK(own.st_mode)))
        return false;
    return stat(process_stderr_path(w), &watched) < 0 || watched.st_dev != own.st_dev ||
           watched.st_ino != own.st_ino;
}

void watched_detach_stderr(struct watched *w)
{
    w->closed_stderr = is_stderr_awaited(w);
    if (w->closed_stderr)
        (void)dup2(STDOUT_FILENO, STDERR_FILENO);
}
