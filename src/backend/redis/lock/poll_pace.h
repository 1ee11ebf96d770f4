/* When a client without Pub/Sub sends its next heartbeat for a lock. Pure: the caller passes the
 * time.
 *
 * A free lock idles until its first waiter polls, but a crowd that polls often loads the server. So
 * a waiter predicts when its turn comes, and sleeps until then. A turn is the time from one grant
 * to the next. The delay affects only speed. */
#ifndef PAWLI_REDIS_LOCK_POLL_PACE_H
#define PAWLI_REDIS_LOCK_POLL_PACE_H

#include <stdint.h>

#include "backend/redis/protocol/request.h"

/* For one waiter. Starts as zero. */
struct pawli_poll_pace {
    int64_t n_ahead;           /* in the latest position */
    int64_t moved_ns;          /* since when the waiter has had that position */
    int64_t grant_interval_ns; /* the estimate; 0 before the first position */
};

/* Returns the client's usual turn on a lock, after one of @grant_interval_ns. @usual_ns is 0 at
 * first. */
int64_t pawli_poll_usual_interval_ns(int64_t usual_ns, int64_t grant_interval_ns);

/* Records a position that a reply has just reported. Returns the delay until the next heartbeat. */
int64_t pawli_poll_delay_ns(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_interval_ns, int64_t round_trip_ns, int64_t now_ns);

#endif
