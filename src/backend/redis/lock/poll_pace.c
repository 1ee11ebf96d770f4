#include "backend/redis/lock/poll_pace.h"

#include <stdint.h>

#include "backend/redis/protocol/request.h"
#include "platform/libc.h"
#include "platform/platform.h"

#define MIN_DELAY_NS PAWLI_NS_PER_MS
#define DEFAULT_GRANT_INTERVAL_NS (2 * PAWLI_NS_PER_MS)
#define MAX_GRANT_INTERVAL_NS (1000 * PAWLI_NS_PER_MS)
/* These limit the cost of a wrong prediction. The first waiter polls at least every 50 ms. */
#define MAX_DELAY_NS (40 * PAWLI_NS_PER_MS)
#define MAX_DELAY_PER_POSITION_NS (10 * PAWLI_NS_PER_MS)

/* An early poll costs one request, and a late one delays the whole queue. So it rises slowly. */
int64_t pawli_poll_usual_interval_ns(int64_t usual_ns, int64_t grant_interval_ns)
{
    return usual_ns == 0 ? grant_interval_ns : MIN(grant_interval_ns, usual_ns + usual_ns / 4);
}

/* The speed of the queue includes the time that late polls have wasted. If waiters relied on it, a
 * queue that was slow once would stay slow. So they rely on the length of their own work, and the
 * observed speed only corrects an estimate that is too long, or less than half as long. */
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
    /* Each of the waiters before this one will be a little late. */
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
    /* Back off while the current turn lasts longer than predicted. */
    delay_ns = MAX(delay_ns, MAX(at_position_ns / 4, MIN_DELAY_NS));
    return MIN(delay_ns, MAX_DELAY_NS + pace->n_ahead * MAX_DELAY_PER_POSITION_NS);
}
