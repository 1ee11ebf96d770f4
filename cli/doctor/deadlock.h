/* Checks a lock's wait queue, and searches the wait-for graph for a deadlock. */
#ifndef CLI_DOCTOR_DEADLOCK_H
#define CLI_DOCTOR_DEADLOCK_H

#include "common/options.h"
#include "doctor/report.h"

/* Limits a search for other locks to a few seconds. */
#define DOCTOR_MAX_KEYS 1000000

void doctor_check_waiters(struct report *report, const struct options *opt,
                          struct pawl_client *client, const struct pawl_lock_info *info);

#endif
