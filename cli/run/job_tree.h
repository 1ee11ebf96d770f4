/* Stops the job's processes: sends SIGTERM, and then SIGKILL before the lease ends. The caller is
 * their subreaper, so they are all its descendants. All times are on CLOCK_BOOTTIME. */
#ifndef CLI_RUN_JOB_TREE_H
#define CLI_RUN_JOB_TREE_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "run/context.h"
#include "run/lease_watch.h"

struct job_tree {
    const struct run *run;
    const struct lease_watch *lease;
    pid_t pid;       /* the job's main process; the caller sets it to 0 after reaping it */
    int64_t term_ns; /* when the processes that have outlived the job receive SIGTERM, or 0 */
    int64_t kill_ns; /* when the job's processes receive SIGKILL, or 0 if that is not planned */
    bool kill_warning_printed;
};

/* Sends SIGTERM to all processes of the job, and schedules SIGKILL. */
void job_tree_stop(struct job_tree *tree);
/* Schedules SIGKILL for the next job_tree_check(), without a grace period. */
void job_tree_skip_grace(struct job_tree *tree);

/* Stops the processes that have outlived the job. With @may_drain, they first get a moment to
 * finish by themselves. */
void job_tree_stop_leftovers(struct job_tree *tree, bool may_drain);

/* Sends the signals and prints the messages that are due. Call it after each lease_watch_read().
 * Returns when to call it again, or INT64_MAX. */
int64_t job_tree_check(struct job_tree *tree, int64_t now_ns);

#endif
