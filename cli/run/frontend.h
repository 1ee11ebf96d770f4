/* The frontend process of pawl run. */
#ifndef CLI_RUN_FRONTEND_H
#define CLI_RUN_FRONTEND_H

#include "run/context.h"

/* Runs until the supervisor has exited. Returns the exit code of pawl run. */
int frontend_run(const struct run *run, const struct signals *signals, pid_t supervisor, int socket,
                 struct run_shared *shared);

#endif
