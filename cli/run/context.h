/* State shared by the three processes of pawl run.
 *
 *   frontend    The process that the user started. It forwards signals, takes part in shell job
 *               control and returns the exit code. It has no connection to the store.
 *   supervisor  The frontend's child, in its own process group. It holds the lock.
 *   job         The supervisor's child: the user's command.
 *
 * The frontend and the supervisor are subreapers and monitor each other. If either dies, or the
 * supervisor hangs, the other kills the job's process tree before the lease expires. */
#ifndef CLI_RUN_CONTEXT_H
#define CLI_RUN_CONTEXT_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include "common/lock_request.h"
#include "output/format.h"
#include "output/message.h"
#include "sys/clock.h"
#include "sys/process.h"
#include "sys/signals.h"

/* What to do with processes that outlive the job. */
enum leftover { LEFTOVER_STOP, LEFTOVER_WAIT, LEFTOVER_LEAVE };

/* Shared memory. */
struct run_shared {
    _Atomic int64_t kill_by_ns; /* CLOCK_BOOTTIME at which the frontend kills the job; 0: no job */
    atomic_int exit_code;       /* -1 until the supervisor finishes */
    atomic_int stop_code;       /* pawl's own code once it is stopping the job, otherwise -1 */
    atomic_int exec_error; /* errno if the job could not be executed; ETIME: the lock had expired */
    atomic_int exit_signal; /* signal that ended the job or the wait, or 0 */
    struct deferred_messages messages;
};

/* Set up before the supervisor is forked, and constant from then on. */
struct run {
    struct lock_args lock;
    char **argv;             /* the job, NULL-terminated */
    const char *outer_owner; /* owner of an enclosing pawl run of this lock, or NULL */
    const char *on_busy;     /* "fail", "skip" or NULL */
    bool new_owner;
    bool no_renew;
    bool with_parent;
    bool pass_url;
    enum leftover leftover;
    int parent_fd; /* pidfd for --with-parent, or -1 */
    int signal_fd;
    struct run_shared *shared;
    pid_t frontend;
    bool has_terminal;
};

/* Messages on the socket between the frontend and the supervisor. */
enum run_message_type {
    RUN_SIGNAL,  /* to the supervisor: the frontend received a signal */
    RUN_RESUMED, /* to the supervisor: the frontend is running again after RUN_STOPPED */
    RUN_STOPPED, /* to the frontend: suspend yourself with this signal */
    RUN_STARTED, /* to the frontend: the job has joined your process group */
    RUN_DEADLINE /* to the frontend: kill_by_ns has moved earlier */
};

struct run_message {
    uint8_t type;
    uint8_t signo;
    uint8_t sent_to_group; /* the terminal sent the signal to the whole foreground group */
};

/* Forks the supervisor and runs until it has exited. Returns the exit code of pawl run. */
int frontend_run(struct run *run);
/* Acquires the lock, runs the job and releases the lock. Returns the exit code. */
int supervisor_run(const struct run *run, int socket);

/* Returns the owner of an enclosing pawl run of the same lock, from the environment, or NULL. */
const char *job_outer_owner(const struct lock_args *lock);
/* Forks the job into process group @group (0: a new group; -1: the caller's). @left_ms is the time
 * until the job receives SIGTERM, or PAWL_UNLIMITED. The child does not exec after @begin_by_ns
 * (CLOCK_BOOTTIME). Returns the PID, or -1 after printing an error. */
pid_t job_start(const struct run *run, struct pawl_lock *lock, int64_t left_ms, pid_t group,
                int64_t begin_by_ns);
/* Prints the exec error of a reaped job, if any. Returns false if the lock expired before exec. */
bool job_report_error(const struct run *run);

#endif
