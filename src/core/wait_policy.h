/* The rules that all backends share while an acquire waits: which errors are retried, and whether a
 * wait that times out found a busy lock or an outage. */
#ifndef PAWLI_CORE_WAIT_POLICY_H
#define PAWLI_CORE_WAIT_POLICY_H

#include <stdbool.h>
#include <stdint.h>

#include "platform/platform.h"

/* A request counts as stalled, which suggests an outage, when it has had no reply for this time
 * plus two round trips. */
#define PAWLI_STALLED_NS (200 * PAWLI_NS_PER_MS)
/* A waiter sends a request this long before its wait timeout, to check that the store is alive. To
 * a waiter that only listens, a dead store would look the same as a busy lock. */
#define PAWLI_PROBE_NS (500 * PAWLI_NS_PER_MS)

/* What an acquire knows when its wait timeout expires. */
struct pawli_wait_status {
    bool saw_busy;            /* a reply showed that the lock was not available */
    int error;                /* error of the last completed request or of the connection, or 0 */
    int64_t pending_since_ns; /* since when a reply is outstanding, or PAWLI_NEVER */
    int64_t round_trip_ns;    /* how long the last completed request took */
    bool maybe_granted;       /* the store may have granted the lock, but no reply said so */
};

/* Returns whether an acquire retries after @error. An acquire that does not wait (@try_once)
 * retries only if the store may have granted the lock, to find out whether it did. */
bool pawli_wait_retries(int error, bool try_once, bool maybe_granted);

/* Returns whether @error means that no usable server was reached, as during a restart or a
 * failover. Even an acquire that does not wait for a busy lock retries such errors for a limited
 * time. */
bool pawli_wait_found_no_server(int error);

/* Returns when an acquire times out. That is normally @deadline_ns, its wait timeout.
 *
 * A short wait must not fail on a slow store where a try (PAWL_NO_WAIT) would succeed. So the
 * acquire continues until @attempt_until_ns, the time limit of a try, if no reply has shown that
 * the lock is busy, and the last @error is 0 or one that a try would retry. @searches says that a
 * try would still look for another server after this error. */
int64_t pawli_wait_deadline_ns(int64_t deadline_ns, int64_t attempt_until_ns, bool found_busy,
                               int error, bool searches, bool maybe_granted);

/* Returns when a waiter must send a request to check that the store is alive, so that its timeout
 * can be reported as "busy" and not as an outage. Returns PAWLI_NEVER if the last reply, at
 * @replied_ns, is close enough to the deadline, or if there is no deadline. */
int64_t pawli_wait_probe_ns(int64_t deadline_ns, int64_t replied_ns);

/* The result at the wait timeout: PAWL_EBUSY only if the lock was busy and the store still
 * replies, and otherwise an error. */
int pawli_wait_timeout_result(const struct pawli_wait_status *status, int64_t now_ns);

#endif
