/* The supervisor's part in shell job control: which process group it and the job are in, and which
 * signals each of them must get, so that the job behaves as if the shell had started it.
 *
 * With a terminal, the job also gets signals directly, so the order in which the supervisor learns
 * of them proves nothing. It therefore compares states. Whenever the job is stopped, it asks the
 * frontend to suspend itself, which the frontend does unless its last signal was a SIGCONT that has
 * had no effect yet. When the frontend runs on after such a SIGCONT, and the job is still in the
 * same stop, the supervisor resumes the job. */
#ifndef CLI_RUN_JOB_CONTROL_H
#define CLI_RUN_JOB_CONTROL_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/signalfd.h>
#include <sys/types.h>

#include "run/context.h"

struct job_control {
    const struct run *run;
    pid_t frontend_group; /* 0 if the group is in another PID namespace */
    int shell;            /* pidfd of the job-control shell, or -1 */
    int stop_signal;      /* what has stopped the job, according to the last waitpid(), or 0 */
    bool has_job_changed; /* the job has stopped or continued since the last RUN_STOPPED */
    bool has_sent_stop;   /* this process has sent the job a SIGTSTP that has had no effect yet */
    /* How many SIGCONTs the frontend has forwarded, and how many of them have had their effect. */
    uint8_t n_continues, n_handled_continues;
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
void job_control_forward_signal(struct job_control *control, pid_t job, int sig,
                                bool sent_to_group);

/* Call this for each SIGCONT from the frontend, before it is forwarded. @job is 0 without one. */
void job_control_count_continue(struct job_control *control, pid_t job);
/* Call this with each @status of the job from waitpid(). */
void job_control_on_job_change(struct job_control *control, int status);
/* Returns the signal with which the frontend must now be asked to suspend itself, or 0. */
int job_control_take_stop(struct job_control *control);
void job_control_on_frontend_resumed(struct job_control *control, pid_t job);
/* Call this when control->shell becomes readable. */
void job_control_on_shell_exit(struct job_control *control);

#endif
