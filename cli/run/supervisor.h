/* The supervisor process of pawl run. */
#ifndef CLI_RUN_SUPERVISOR_H
#define CLI_RUN_SUPERVISOR_H

#include "run/context.h"

/* Acquires the lock, runs the job and releases the lock. Returns the exit code. */
int supervisor_run(const struct run *run, const struct signals *signals, struct inherited_fds *fds,
                   int socket, struct run_shared *shared);

#endif
