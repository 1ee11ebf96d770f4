/* The supervisor's part in shell job control: which process group it and the job are in, and which
 * signals each of them must get, so that the job behaves as if the shell had started it. */
#ifndef CLI_RUN_JOB_CONTROL_H
#define CLI_RUN_JOB_CONTROL_H

#include <stdbool.h>
#include <sys/signalfd.h>
#include <sys/types.h>

#include "run/context.h"

struct job_control {
    const struct run *run;
    pid_t frontend_group; /* 0 if the group is in another PID namespace */
    int shell;            /* pidfd of the job-control shell, or -1 */
    bool is_job_stopped;  /* according to the last waitpid() */
    /* RUN_STOPPED messages that the frontend has not yet answered with RUN_RESUMED */
    int n_open_stops;
};

/* Finds the shell, and moves the supervisor to its own process group where that is possible. */
void job_control_start(struct job_control *control, const struct run *run);
/* Returns the process group for the job, in the form that job_start() takes. */
pid_t job_control_job_group(const struct job_control *control);

/* Returns true if the frontend has received this signal too, and will forward it. */
bool job_control_is_duplicate(const struct job_control *control, const struct signalfd_siginfo *si);
/* Forwards a signal to the job, unless the job has already received it from the terminal. If the
 * job has made its own process group, as timeout(1) does, terminal signals and SIGCONT go to that
 * whole group. */
void job_control_forward_signal(const struct job_control *control, pid_t job, int sig,
                                bool sent_to_group);

/* Resumes the frontend too, because something other than the shell may have resumed the job. */
void job_control_on_job_continued(struct job_control *control);
/* Call this when control->shell becomes readable. */
void job_control_on_shell_exit(struct job_control *control);

#endif
