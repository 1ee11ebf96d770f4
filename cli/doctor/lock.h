/* Checks one lock: its expiry, holders, renewal and waiters. Writes nothing to the store. */
#ifndef CLI_DOCTOR_LOCK_H
#define CLI_DOCTOR_LOCK_H

#include "common/options.h"
#include "doctor/report.h"

/* `has_symptom` adds checks that matter only if the user has seen a problem. */
void doctor_check_lock(struct report *report, const struct options *opt, struct pawl_client *client,
                       const char *key, bool has_symptom);

#endif
