/* Decides when a client without Pub/Sub next polls a lock that it waits for. The functions do no
 * I/O and read no clock. Their result affects only speed, never safety.
 *
 * A released lock stays unused until its first waiter polls, but many waiters that poll often would
 * load the server. So each waiter estimates the grant interval, the time from one grant of the lock
 * to the next. It multiplies that by its position in the queue, and sleeps for that long. */
#ifndef PAWLI_REDIS_LOCK_POLL_PACE_H
#define PAWLI_REDIS_LOCK_POLL_PACE_H

#include <stdint.h>

#include "backend/redis/protocol/request.h"

/* What one polling waiter has observed of its queue. Initialize it to zero. */
struct pawli_poll_pace {
    int64_t n_ahead;  /* waiters and holder ahead, as last reported */
    int64_t moved_ns; /* since when the waiter has had that position */
    /* The estimated time between two grants of the lock. 0 until the first position is reported. */
    int64_t grant_interval_ns;
};

/* Updates the client's running estimate of the time between two grants of a lock. Takes the old
 * estimate @usual_ns (0 if there is none) and a new measurement, and returns the new estimate. */
int64_t pawli_poll_usual_interval_ns(int64_t usual_ns, int64_t grant_interval_ns);

/* Records the queue position that the server has just reported, and returns how long to sleep
 * before the next poll. @usual_interval_ns is from pawli_poll_usual_interval_ns(), or 0. */
int64_t pawli_poll_delay_ns(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_interval_ns, int64_t round_trip_ns, int64_t now_ns);

#endif
