/* Times the polls of a waiter that cannot use Pub/Sub. poll_pace.h explains the method. */
#include "backend/redis/lock/poll_pace.h"

#include <stdint.h>

#include "backend/redis/protocol/request.h"
#include "platform/libc.h"
#include "platform/platform.h"

#define MIN_DELAY_NS PAWLI_NS_PER_MS
#define DEFAULT_GRANT_INTERVAL_NS (2 * PAWLI_NS_PER_MS)
#define MAX_GRANT_INTERVAL_NS (1000 * PAWLI_NS_PER_MS)
/* A waiter sleeps for at most 40 ms, plus 10 ms for each waiter or holder ahead of it. This limits
 * how long a free lock stays unused if the estimate of the wait is too high. */
#define MAX_DELAY_NS (40 * PAWLI_NS_PER_MS)
#define MAX_DELAY_PER_POSITION_NS (10 * PAWLI_NS_PER_MS)

/* The estimate falls at once, but rises by at most a quarter per measurement. An estimate that is
 * too low costs only an extra poll, while one that is too high delays the whole queue. */
int64_t pawli_poll_usual_interval_ns(int64_t usual_ns, int64_t grant_interval_ns)
{
    return usual_ns == 0 ? grant_interval_ns : MIN(grant_interval_ns, usual_ns + usual_ns / 4);
}

/* Corrects the estimated time between grants, after the queue has advanced by @n_passed positions
 * in @elapsed_ns. The estimate changes only if it is above the observed interval, or below about
 * half of it. The observed interval is not used directly, because it includes time lost to late
 * polls: a queue that was slow once would stay slow. */
static int64_t correct_grant_interval_ns(int64_t grant_interval_ns, int64_t elapsed_ns,
                                         int64_t n_passed)
{
    return MIN(MAX(grant_interval_ns, elapsed_ns / (2 * n_passed + 1)), elapsed_ns / n_passed);
}

static void record_position(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_interval_ns, int64_t now_ns)
{
    int64_t moved_ns = now_ns - position->held_ms * PAWLI_NS_PER_MS;
    int64_t n_passed = pace->n_ahead - position->n_ahead;
    /* Add an eighth to the usual interval, because each waiter ahead will poll a little late. */
    int64_t grant_interval_ns = usual_interval_ns > 0 ? usual_interval_ns + usual_interval_ns / 8
                                                      : DEFAULT_GRANT_INTERVAL_NS;

    if (n_passed > 0)
        grant_interval_ns =
            correct_grant_interval_ns(grant_interval_ns, moved_ns - pace->moved_ns, n_passed);
    pace->n_ahead = position->n_ahead;
    pace->moved_ns = moved_ns;
    pace->grant_interval_ns = MIN(MAX(grant_interval_ns, MIN_DELAY_NS), MAX_GRANT_INTERVAL_NS);
}

int64_t pawli_poll_delay_ns(struct pawli_poll_pace *pace, const struct pawli_position *position,
                            int64_t usual_interval_ns, int64_t round_trip_ns, int64_t now_ns)
{
    int64_t at_position_ns, delay_ns;

    if (pace->grant_interval_ns == 0 || position->n_ahead != pace->n_ahead)
        record_position(pace, position, usual_interval_ns, now_ns);
    at_position_ns = now_ns - pace->moved_ns;
    delay_ns = pace->n_ahead * pace->grant_interval_ns -
               MIN(at_position_ns, pace->grant_interval_ns) - round_trip_ns;
    /* If the queue stands still for longer than predicted, poll less and less often: sleep for at
     * least a quarter of the time spent at this position. */
    delay_ns = MAX(delay_ns, MAX(at_position_ns / 4, MIN_DELAY_NS));
    return MIN(delay_ns, MAX_DELAY_NS + pace->n_ahead * MAX_DELAY_PER_POSITION_NS);
}
