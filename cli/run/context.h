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
#include "common/turn.h"
#include "output/message.h"

/* What to do with processes that outlive the job. LEFTOVER_DEFAULT waits like LEFTOVER_WAIT, but
 * says so even with --quiet, and to other runs, because the user may not expect such processes. */
enum leftover { LEFTOVER_DEFAULT, LEFTOVER_STOP, LEFTOVER_WAIT, LEFTOVER_LEAVE };

/* The state that the frontend, the supervisor and the job (until exec) share through mmap(). */
struct run_shared {
    /* When the frontend kills the job, on CLOCK_BOOTTIME. This is just before the lease expires,
     * and the supervisor moves it with each renewal. 0 while no job is running. */
    _Atomic int64_t kill_by_ns;
    atomic_int exit_code; /* exit code of pawl run; -1 until the supervisor finishes */
    /* The exit code that says why the supervisor is stopping the job, such as EXIT_LOST. -1 if it
     * is not doing so. */
    atomic_int stop_code;
    /* The errno of a failed exec of the job, or ETIME if the lock expired before the exec.
     * Otherwise 0. */
    atomic_int exec_error;
    atomic_int exit_signal; /* the signal that ended the job or the wait for the lock, or 0 */
    struct deferred_messages messages;
};

/* The settings of one pawl run. They are filled in before the supervisor process is forked, and do
 * not change afterwards. */
struct run {
    struct lock_args lock;
    char **argv; /* the job's command line, ending with NULL */
    /* If this command runs inside another pawl run of the same lock, the owner with which it can
     * re-enter that lock. Otherwise NULL. */
    const char *outer_owner;
    struct turn turn;    /* valid if outer_owner is set */
    const char *on_busy; /* the value of --on-busy: "fail", "skip" or NULL */
    bool new_owner;
    bool no_renew;
    bool with_parent;
    bool pass_url;
    enum leftover leftover;
    int parent_fd; /* with --with-parent, a pidfd of the parent process; otherwise -1 */
    int signal_fd;
    struct run_shared *shared;
    pid_t frontend;
    bool has_terminal;
};

/* Messages on the socket between the frontend and the supervisor. */
enum run_message_type {
    RUN_SIGNAL,  /* to the supervisor: the frontend received a signal */
    RUN_RESUMED, /* to the supervisor: the frontend is running after RUN_STOPPED */
    RUN_STOPPED, /* to the frontend: suspend yourself with this signal; see job_control.h */
    RUN_STARTED, /* to the frontend: the job has joined your process group */
    RUN_SYNC,    /* to the frontend: forward your pending signals, and reply with RUN_SYNCED */
    RUN_SYNCED,  /* to the supervisor: all signals from before RUN_SYNC have been forwarded */
    RUN_DEADLINE /* to the frontend: kill_by_ns has moved earlier */
};

struct run_message {
    uint8_t type;
    uint8_t signo;
    uint8_t sent_to_group; /* the terminal sent the signal to the whole foreground group */
    uint8_t n_continues;   /* with RUN_STOPPED: job_control.n_handled_continues */
};

/* Forks the supervisor and runs until it has exited. Returns the exit code of pawl run. */
int frontend_run(struct run *run);
/* Acquires the lock, runs the job and releases the lock. Returns the exit code. */
int supervisor_run(const struct run *run, int socket);

/* Returns the owner of an enclosing pawl run of the same lock, from the environment, or NULL. */
const char *job_outer_owner(const struct lock_args *lock);
/* Starts the job in the process group @group; 0 means a new group, and -1 the caller's group.
 * @left_ms is the time until the job will receive SIGTERM, or PAWL_UNLIMITED. If @begin_by_ns
 * (CLOCK_BOOTTIME) passes before the exec, the lock may have expired and the child exits instead.
 * Returns the PID, or -1 after printing an error. */
pid_t job_start(const struct run *run, struct pawl_lock *lock, int64_t left_ms, pid_t group,
                int64_t begin_by_ns);
/* Prints the exec error of a reaped job, if any. Returns false if the lock expired before exec. */
bool job_report_error(const struct run *run);

#endif
