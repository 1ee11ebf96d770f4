/* pawl doctor: its report, as text or JSON, and its checks of one lock. */
#ifndef CLI_DOCTOR_DOCTOR_H
#define CLI_DOCTOR_DOCTOR_H

#include "common/lock_info.h"
#include "common/options.h"
#include "output/format.h"
#include "output/message.h"

/* In increasing order of importance. */
enum level { LEVEL_OK, LEVEL_INFO, LEVEL_QUESTION, LEVEL_SKIPPED, LEVEL_WARN, LEVEL_FAIL };

void report_section(const char *id, const char *title);
/* `id` is a stable name for scripts. */
void report_add(enum level level, const char *id, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Attaches advice to the last finding. */
void report_fix(const char *format, ...) __attribute__((format(printf, 1, 2)));
/* If there is a warning or a failure so far, the result points to it and not to a later one. */
void report_keep_headline(void);
/* Adds the findings of pawl_diagnose(), translated. */
void report_add_store(const struct pawl_report *store);
/* Prints the result and frees the report. Returns the exit code: 0, 1 (warning) or 2 (failure). */
int report_finish(void);

/* Limits a search for other locks to a few seconds. */
#define DOCTOR_MAX_KEYS 1000000

/* Checks the expiry, holders, renewal and waiters, without writing to the store. `has_symptom` adds
 * checks that matter only if the user has seen a problem. */
void doctor_check_lock(struct pawl_client *client, const char *name, bool has_symptom);
/* Checks the wait queue, and searches the wait-for graph for a deadlock. */
void doctor_check_waiters(struct pawl_client *client, const struct pawl_lock_info *info);

#endif
