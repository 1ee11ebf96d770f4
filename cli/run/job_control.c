/* Process groups and terminal signals of the supervisor and the job. See job_control.h. */
#include "run/job_control.h"

#include <signal.h>
#include <stdbool.h>
#include <sys/signalfd.h>
#include <sys/wait.h>
#include <unistd.h>

#include "run/context.h"
#include "sys/process.h"

void job_control_start(struct job_control *control, const struct run *run)
{
    *control = (struct job_control){ .run = run, .frontend_group = getpgrp(), .shell = -1 };
    if (run->has_terminal && control->frontend_group > 1)
        control->shell = process_open_pidfd(tree_find_shell());
    /* Leave the frontend's process group, so that the supervisor survives a SIGKILL sent to that
     * group and can still stop the job. The exception is a terminal's group from another PID
     * namespace. Its ID is 0 here, so the job could not join it later, and must inherit it to use
     * the terminal. */
    if (!run->has_terminal || control->frontend_group > 0)
        (void)setpgid(0, 0);
}

pid_t job_control_job_group(const struct job_control *control)
{
    /* With a terminal, the job joins the frontend's process group, so that job control works. If
     * that group has no ID in this PID namespace, the supervisor has stayed in it and the job
     * inherits it (-1). Without a terminal, the job gets a new group (0). In pawl's group, the job
     * would receive a signal to that group twice: directly, and forwarded. */
    if (!control->run->has_terminal)
        return 0;
    return control->frontend_group > 0 ? control->frontend_group : -1;
}

bool job_control_is_duplicate(const struct job_control *control, const struct signalfd_siginfo *si)
{
    /* If the supervisor is in the frontend's process group, both receive the terminal's signals. */
    return si->ssi_code == SI_KERNEL && getpgrp() == control->frontend_group;
}

/* Returns true if the job has stopped or continued since the last waitpid(). */
static bool has_unseen_change(pid_t job, int *ret_code)
{
    siginfo_t change = { .si_pid = 0 };

    (void)waitid(P_PID, (id_t)job, &change, WSTOPPED | WCONTINUED | WNOHANG | WNOWAIT);
    *ret_code = change.si_code;
    return change.si_pid != 0;
}

static bool is_job_stopped(const struct job_control *control, pid_t job)
{
    int code;

    return has_unseen_change(job, &code) ? code == CLD_STOPPED : control->stop_signal != 0;
}

/* A job in the frontend's process group gets SIGCONT from the shell too. The frontend's copy can
 * arrive here after the next Ctrl-Z, which it must not undo. */
static bool forwards_continue(const struct job_control *control, pid_t job)
{
    return getpgid(job) != control->frontend_group || control->has_sent_stop;
}

void job_control_count_continue(struct job_control *control, pid_t job)
{
    control->n_continues++;
    if (job <= 0 || forwards_continue(control, job) || !is_job_stopped(control, job))
        control->n_handled_continues = control->n_continues;
}

void job_control_forward_signal(struct job_control *control, pid_t job, int sig, bool sent_to_group)
{
    pid_t group = getpgid(job);

    if (group == control->frontend_group &&
        (sent_to_group || (sig == SIGTSTP && is_job_stopped(control, job))))
        return;
    if (sig == SIGCONT && !forwards_continue(control, job))
        return;
    if (sig == SIGTSTP || sig == SIGCONT)
        control->has_sent_stop = sig == SIGTSTP;
    (void)kill(group == job && (sent_to_group || sig == SIGCONT) ? -job : job, sig);
    /* Continue a stopped job, which could not handle the SIGTERM otherwise. */
    if (sig == SIGTERM && tree_is_stopped(job))
        (void)kill(job, SIGCONT);
}

void job_control_on_job_change(struct job_control *control, int status)
{
    control->stop_signal = WIFSTOPPED(status) ? WSTOPSIG(status) : 0;
    control->has_job_changed = true;
    control->has_sent_stop &= !WIFSTOPPED(status);
    /* Something other than the shell may have resumed the job. */
    if (WIFCONTINUED(status) && control->n_open_stops > 0 && control->run->has_terminal &&
        getppid() == control->run->frontend)
        (void)kill(control->run->frontend, SIGCONT);
}

int job_control_take_stop(struct job_control *control)
{
    if (!control->has_job_changed || control->n_open_stops > 0)
        return 0;
    control->has_job_changed = false;
    return control->stop_signal;
}

void job_control_on_frontend_resumed(struct job_control *control, pid_t job)
{
    int code;

    control->n_open_stops--;
    /* Without a new SIGCONT, the frontend could not be stopped, as when it is process 1. */
    if (job <= 0 || control->n_handled_continues == control->n_continues ||
        control->has_job_changed || has_unseen_change(job, &code))
        return;
    control->n_handled_continues = control->n_continues;
    (void)kill(job, SIGCONT);
}

/* If the shell exits while pawl is stopped, sends SIGHUP and SIGCONT to the job's process group.
 * Nobody could resume the job, and it would keep the lock. The kernel normally sends these signals
 * to an orphaned group, but this group is not orphaned while the supervisor lives. */
void job_control_on_shell_exit(struct job_control *control)
{
    close(control->shell);
    control->shell = -1;
    if (getppid() != control->run->frontend || !tree_is_stopped(control->run->frontend))
        return;
    (void)kill(-control->frontend_group, SIGHUP);
    (void)kill(-control->frontend_group, SIGCONT);
}
