/* pawl run: three processes.
 *
 *   front   the process that was started. Passes signals on, stops and continues as a shell
 *           expects, ends with the exit code. Holds no connection.
 *   supervisor  its child, in a process group of its own: holds the lock, is the job's parent.
 *   job     the command.
 *
 * Front and supervisor are both subreapers and watch each other over a socket: if the supervisor
 * dies or is frozen, the front stops the job's processes before the lease can pass on; if the front
 * dies, the supervisor stops them and gives the lock back. */
#ifndef CLI_RUN_RUN_H
#define CLI_RUN_RUN_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/types.h>

#include <pawl.h>

#include "output/message.h"
#include "common/options.h"
#include "sys/process.h"
#include "sys/signals.h"
#include "run/terminal.h"
#include "common/lock_options.h"

enum leftover { LEFTOVER_STOP, LEFTOVER_WAIT, LEFTOVER_LEAVE };

/* What pawl run was asked to do. */
struct run {
    struct options opt;
    const char *key;
    size_t key_len;
    char **argv; /* the command, ends with NULL */
    const char *label;
    const char *owner; /* --owner; NULL: see outer */
    const char *outer; /* of a pawl run around this one, while it holds the lock; NULL: none */
    struct terms terms;
    bool no_renew;
    bool new_owner;
    bool on_busy; /* --on-busy was said */
    bool skip_if_busy;
    bool with_parent;
    int parent; /* pidfd of it, to end when it does; -1: none */
    bool pass_url;
    enum leftover leftover;
    int exit_for[256]; /* exit code instead of ours; see run_exit() */
};

/* The exit code to use for one of enum cli_exit. */
int run_exit(const struct run *run, int code);

/* What front and supervisor share in memory. Written by the supervisor, read by the front. */
struct run_shared {
    pid_t front;                /* written before the supervisor starts */
    unsigned long long since;   /* so is this: what started before is no part of the job */
    struct terminal terminal;   /* and this */
    _Atomic int64_t kill_by_ns; /* CLOCK_BOOTTIME at which the job must be gone; 0: no job */
    atomic_int exit_code;       /* of the whole; -1: not known yet */
    atomic_int stop_code; /* what it will be, once the supervisor stops the job; -1: it does not */
    atomic_int ended_by;  /* the signal that ended the job or the wait; 0: none */
    struct late_messages late;
};

/* One message on the socket between them. */
enum run_word {
    RUN_SIGNAL,  /* front to supervisor: the signal value came; job_has_it */
    RUN_GOES_ON, /* front to supervisor: no longer stopped after RUN_STOPPED, or never was */
    RUN_STOPPED, /* supervisor to front: stop as well, by the signal value */
    RUN_STARTED, /* supervisor to front: the job is in your group */
    RUN_TIME     /* supervisor to front: kill_by_ns has come closer */
};
struct run_message {
    uint8_t word;
    uint8_t value;
    uint8_t job_has_it; /* the terminal sent it, to the whole foreground group */
};

/* The front: does not return before the supervisor has ended. Returns the exit code. */
int front_run(const struct run *run, const struct signals *signals, pid_t supervisor, int socket,
              struct run_shared *shared);

/* The supervisor: the whole life of one hold. Returns the exit code. */
int supervisor_run(const struct run *run, const struct signals *signals, struct inherited_fds *fds,
                   int socket, struct run_shared *shared);

/* Environment of the job; NULL without memory. Freed with free(). @left_ms: until the job is told
 * to stop; PAWL_UNLIMITED: never. */
char **job_environment(const struct run *run, struct pawl_lock *lock, int64_t left_ms);
/* The owner that this process' job environment names for @key, or NULL. */
const char *job_outer_owner(const char *key);

/* The job as its parent has it. */
struct run_job {
    pid_t pid;  /* 0 before the start, and once it has been waited for */
    int report; /* why it could not be executed, if so */
};

/* Start the job in the process group @group; 0: in one of its own, which it does not lead; -1: in
 * ours. Does not wait until it is executed: what cannot be ends with 126 or 127, as in a shell, and
 * what would begin after @begin_by_ns (CLOCK_BOOTTIME) as one that lost its lock. 0, or an exit
 * code after the message. */
int job_start(const struct run *run, const struct signals *signals, char **env, pid_t group,
              int64_t begin_by_ns, struct run_job *ret_job);
/* After its end: say why it could not be executed, if so. False: since its lock was over. */
bool job_say_error(const struct run *run, const struct run_job *job);

/* Send @sig to every process below @root, by way of pidfds where the system has them; each is seen
 * to be the same before and after, so that no reused number is hit. Those that started before
 * @since (as process_ticks() gives it) are left out, with all below them: 0 for none. Returns how
 * many live processes there were, -1 with errno if /proc cannot be read. */
int tree_signal(pid_t root, unsigned long long since, int sig);
/* SIGKILL until nothing is left but zombies. False: it gave up, after some seconds. */
bool tree_kill(pid_t root, unsigned long long since);
/* The shell that can continue this process's group once it is stopped; 0: there is none. */
pid_t tree_find_shell(void);
/* Has somebody stopped this process? */
bool tree_is_stopped(pid_t pid);
/* @root, or a process below it, that is stopped; 0: none is. */
pid_t tree_find_stopped(pid_t root);

#endif
