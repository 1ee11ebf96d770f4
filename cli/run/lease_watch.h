/* Decides when the work under a lock must get SIGTERM and SIGKILL, so that it has ended before the
 * lease does. pawl run and pawl hold share it. The caller's event loop must call
 * pawl_client_dispatch(). All times are on CLOCK_BOOTTIME. */
#ifndef CLI_RUN_LEASE_WATCH_H
#define CLI_RUN_LEASE_WATCH_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "common/lock_request.h"

struct lease_watch {
    struct lock_request *request;
    struct pawl_lock *lock;
    int64_t valid_until_ns; /* the lock is known to be held until this time */
    /* The effective length of the lease, which can be less than --lease: the longest remaining time
     * that the lock has had so far. */
    int64_t lease_ns;
    int64_t reported_until_ns; /* the end of the lease at the last read, even if it was not used */
    int64_t step_ns;           /* when that end last moved earlier, as after a clock step */
    uint64_t renewals_at_step; /* the number of successful renewals at that time */
    bool renewal_overdue;
};

/* Starts watching @lock, which @request has acquired. Blocks for an extension if half of the lease
 * has already passed. */
void lease_watch_start(struct lease_watch *w, struct lock_request *request, struct pawl_lock *lock);
/* Updates valid_until_ns from the remaining lease. Returns when to read the lease again. */
int64_t lease_watch_read(struct lease_watch *w, int64_t now_ns);
/* Returns PAWL_OK and the time of the next check if the work may continue. Otherwise returns why it
 * must stop: PAWL_EXPIRING or a PAWL_ELOST_* value. */
int lease_watch_check(struct lease_watch *w, int64_t now_ns, int64_t *ret_next_ns);

/* Returns how long the work may run before it receives SIGTERM, or PAWL_UNLIMITED. */
int64_t lease_watch_time_left_ms(const struct lease_watch *w);
/* Returns the time from SIGTERM to SIGKILL for work that is stopped because its lock ends. */
int64_t lease_watch_grace_ns(const struct lease_watch *w);
/* Returns when to send SIGKILL: at @wanted_ns, or earlier if the work would otherwise outlive the
 * lease. The result can be in the past. */
int64_t lease_watch_kill_time_ns(const struct lease_watch *w, int64_t wanted_ns);
/* Returns the time that is reserved at the end of a lease for SIGKILL to take effect. */
int64_t kill_margin_ns(int64_t lease_ns);

#endif
