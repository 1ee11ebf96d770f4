/* Decides whether the processes that have outlived the job still need its lock, and makes that
 * known. The caller is their subreaper, so they are all its descendants.
 *
 * As under flock(1), the job inherits a descriptor. A leftover that has closed it and has left the
 * session is a daemon, such as gpg-agent, and needs no lock. Nor does a command that waits for this
 * very lock, or its parents and its pipeline while they are blocked. All other leftovers are the
 * job's work. */
#ifndef CLI_RUN_LEFTOVERS_H
#define CLI_RUN_LEFTOVERS_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "run/context.h"
#include "sys/process.h"

/* What the job has left behind. Each value includes the ones before it. */
enum leftover_kind { LEFT_DAEMONS, LEFT_WAITERS, LEFT_WORK };

/* All times are on CLOCK_BOOTTIME. */
struct leftovers {
    const struct run *run;
    int marker;     /* the read end of a pipe, which hangs up once the job's end is closed */
    int job_marker; /* the write end, which the job inherits */
    struct pawl_client *client;
    struct pawl_lock *lock;
    int64_t min_hold_end_ns;
    int64_t since_ns;            /* when the job has exited */
    int64_t check_ns;            /* when leftovers_check() is due */
    unsigned long long activity; /* of the possible workers, at the last check */
    bool is_reported;            /* the work has been named on stderr */
    bool has_note;               /* a note (common/lingering.h) has been requested */
    bool awaits_note;
    struct pawl_lock *note;
    struct process noted; /* the first process that the note names */
    char label[PAWL_LABEL_MAX + 1];
};

/* Creates the descriptor for the job. Returns false with errno set on failure. */
bool leftovers_open(struct leftovers *l, const struct run *run);
/* Call this when the job has been started under @lock. */
void leftovers_on_job_start(struct leftovers *l, struct pawl_client *client,
                            struct pawl_lock *lock);
/* Looks at the processes that the job has left, names those that work, and sets check_ns. */
enum leftover_kind leftovers_check(struct leftovers *l);

#endif
