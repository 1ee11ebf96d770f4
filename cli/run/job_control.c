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

/* A job in the frontend's process group may get SIGTSTP from the terminal and SIGCONT from the
 * shell, before the frontend's copy arrives here. Returns true if that copy could only undo a later
 * Ctrl-Z or fg. */
static bool is_outdated(const struct job_control *control, pid_t job, int sig)
{
    siginfo_t change = { .si_pid = 0 };

    if (sig != SIGTSTP && sig != SIGCONT)
        return false;
    if (control->n_open_stops > 0)
        return true;
    (void)waitid(P_PID, (id_t)job, &change, WSTOPPED | WCONTINUED | WNOHANG | WNOWAIT);
    return sig == SIGCONT && (!control->is_job_stopped || change.si_pid != 0);
}

void job_control_forward_signal(const struct job_control *control, pid_t job, int sig,
                                bool sent_to_group)
{
    pid_t group = getpgid(job);

    if (group == control->frontend_group && is_outdated(control, job, sig))
        return;
    if (!sent_to_group || group != control->frontend_group)
        (void)kill(group == job && (sent_to_group || sig == SIGCONT) ? -job : job, sig);
    /* Continue a stopped job, which could not handle the SIGTERM otherwise. */
    if (sig == SIGTERM && tree_is_stopped(job))
        (void)kill(job, SIGCONT);
}

void job_control_on_job_continued(struct job_control *control)
{
    control->is_job_stopped = false;
    if (control->run->has_terminal && getppid() == control->run->frontend)
        (void)kill(control->run->frontend, SIGCONT);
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
