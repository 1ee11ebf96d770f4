/* The rules that all backends share while an acquire waits: which errors are retried, and whether a
 * wait that times out found a busy lock or an outage. */
#ifndef PAWLI_CORE_WAIT_POLICY_H
#define PAWLI_CORE_WAIT_POLICY_H

#include <stdbool.h>
#include <stdint.h>

#include "platform/platform.h"

/* A request that has had no reply for two round trips and this time suggests an outage. */
#define PAWLI_STALLED_NS (200 * PAWLI_NS_PER_MS)
/* A waiter needs a reply from this last part of its wait. A silent store that is not asked looks
 * the same as a busy lock. */
#define PAWLI_PROBE_NS (500 * PAWLI_NS_PER_MS)

/* What an acquire knows when its wait timeout expires. */
struct pawli_wait_status {
    bool saw_busy;            /* a reply showed that the lock was not available */
    int error;                /* of the last completed request or of the connection, or 0 */
    int64_t pending_since_ns; /* since when a reply is outstanding, or PAWLI_NEVER */
    int64_t round_trip_ns;    /* of the last reply */
    bool maybe_granted;       /* the store may have granted the lock without a reply */
};

/* Whether an acquire goes on after @error. An acquire that does not wait (@try_once) retries only
 * to find out whether it has the lock. */
bool pawli_wait_retries(int error, bool try_once, bool maybe_granted);

/* Whether @error means that no usable server was reached, and that this may soon change. An acquire
 * that does not wait treats it like a waiter, for a limited time. */
bool pawli_wait_found_no_server(int error);

/* When an acquire times out, given what it has seen so far. The wait timeout (@deadline_ns) limits
 * only queueing, because a short wait must not fail where a try would succeed. So the acquire goes
 * on until @attempt_until_ns while a try would: no reply has shown that the lock is busy, and the
 * last @error is 0, or is one that a try retries. @searches: a try would look for another server.
 */
int64_t pawli_wait_deadline_ns(int64_t deadline_ns, int64_t attempt_until_ns, bool found_busy,
                               int error, bool searches, bool maybe_granted);

/* When a waiter must send a request at the latest, if the store last replied at @replied_ns.
 * PAWLI_NEVER if that reply is recent enough, or if there is no deadline. */
int64_t pawli_wait_probe_ns(int64_t deadline_ns, int64_t replied_ns);

/* The result at the wait timeout: PAWL_EBUSY only if the lock was busy and the store still
 * replies, and otherwise an error. */
int pawli_wait_timeout_result(const struct pawli_wait_status *status, int64_t now_ns);

#endif
