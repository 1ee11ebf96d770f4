/* Builds the job's environment and starts the job. */
#ifndef CLI_RUN_CHILD_H
#define CLI_RUN_CHILD_H

#include "run/context.h"

struct run_job {
    pid_t pid;    /* 0 before the job starts and after it is reaped */
    int error_fd; /* pipe that carries errno if the job cannot be executed */
};

/* Returns the owner of an enclosing pawl run of the same lock, from the environment, or NULL. */
const char *job_outer_owner(const struct lock_args *lock);

/* Returns the job's environment. The caller frees only the array. @left_ms is the time until the
 * job receives SIGTERM, or PAWL_UNLIMITED. */
char **job_environment(const struct run *run, struct pawl_lock *lock, int64_t left_ms);

/* Forks the job into process group @group (0: a new group; -1: the caller's). The child does not
 * exec after @begin_by_ns (CLOCK_BOOTTIME). Returns 0, or prints an error and returns an exit code.
 */
int job_start(const struct run *run, char **env, pid_t group, int64_t begin_by_ns,
              struct run_job *ret_job);

/* Prints why the job cannot be started, and returns the exit code. */
int job_start_failed(int error);

/* Prints the exec error of a reaped job, if any. Returns false if the lock expired before exec. */
bool job_report_error(const struct run *run, const struct run_job *job);

#endif
