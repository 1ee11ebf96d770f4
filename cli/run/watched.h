/* The process for which pawl hold keeps its lock. pawl has not started that process, but stops it
 * at the same deadlines as the job of pawl run. */
#ifndef CLI_RUN_WATCHED_H
#define CLI_RUN_WATCHED_H

#include <stdbool.h>
#include <stdint.h>

#include "run/lease_watch.h"
#include "sys/clock.h"

struct watched {
    /* The caller sets these two members before watched_open(), and starts `lease` at the grant. */
    int64_t pid;
    bool no_stop; /* the process is not stopped when the lock ends */
    struct lease_watch lease;

    int pid_fd; /* becomes readable when the process exits */
    struct timer timer;
    unsigned long long start_ticks; /* when pawl hold started; see process_ticks() */
    int signal_code;    /* the exit code for the signal that has terminated pawl hold, or 0 */
    bool closed_stderr; /* watched_detach_stderr() has redirected stderr to /dev/null */
};

/* Returns 0, or prints an error and returns an exit code. Warns if the process cannot be stopped.
 */
int watched_open(struct watched *w);
/* Closes stderr if keeping it open would block its reader. Messages about a loss then go to the
 * stderr of the process. Must be called after inherited_fds_close(). */
void watched_detach_stderr(struct watched *w);
/* Returns PAWL_OK when the process has exited, or else the reason why the lock ends, which is
 * PAWL_ECANCELED after a terminating signal. With no_stop, such a signal ends the program without a
 * release, because the process may still be working. */
int watched_wait(struct watched *w, int signal_fd);
/* Reports that the lock ends with @result, and stops the process and its descendants. Returns true
 * if all of them have exited. */
bool watched_stop(struct watched *w, int result);

#endif
