/* Detects an overloaded lock from the timeouts and cancellations of its waiters. */
#include "core/overload.h"

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "platform/libc.h"
#include "platform/platform.h"

/* A lock counts as overloaded once this many waiters have given up in close succession. */
#define SERIES_MIN 4
/* Waiters that give up within this time count as one, so that a single burst of timeouts does not
 * look like a lasting overload. */
#define BURST_NS (25 * PAWLI_NS_PER_MS)
/* An overload ends, and counting starts again, when no waiter has given up for this long. */
#define GAP_MAX_NS (2000 * PAWLI_NS_PER_MS)

void pawli_overload_record_give_up(struct pawli_overload *overload, int64_t now_ns, int64_t age_ns,
                                   int64_t first_age_ns)
{
    /* Ignore a waiter that gives up after less than 80 % of the oldest waiter's time in the queue.
     * It was not near the front, so no grant was about to be wasted on it. */
    if (age_ns < first_age_ns - first_age_ns / 5)
        return;
    overload->give_up_age_ns = age_ns;
    if (now_ns - overload->gave_up_ns < BURST_NS)
        return;
    if (now_ns - overload->gave_up_ns > GAP_MAX_NS)
        overload->n_give_ups = 0;
    overload->n_give_ups = MIN(overload->n_give_ups + 1, SERIES_MIN);
    overload->gave_up_ns = now_ns;
}

/* Adjusts the window: the number of waiters that this client queues in the store. With many
 * clients, the combined queue can be so long that even a new waiter times out in it. So each client
 * aims at a wait in the store of an eighth to a quarter of the time after which waiters give up. */
void pawli_overload_adapt_window(struct pawli_overload *overload, int64_t queued_ns, bool granted)
{
    if (overload->give_up_age_ns == 0)
        return;
    if (queued_ns > overload->give_up_age_ns / 4)
        overload->window = MAX(overload->window / 2, 1);
    else if (granted && queued_ns < overload->give_up_age_ns / 8)
        overload->window = MIN(overload->window + 1, PAWL_FIFO_WAITERS);
}

bool pawli_overload_prefers_newest(const struct pawli_overload *overload, int64_t now_ns,
                                   int64_t first_age_ns)
{
    /* If the oldest waiter has waited clearly longer than those that gave up, it has a longer
     * timeout and is not about to leave. Serve it first, so that it does not starve. */
    if (first_age_ns > overload->give_up_age_ns + overload->give_up_age_ns / 8)
        return false;
    return overload->n_give_ups == SERIES_MIN && now_ns - overload->gave_up_ns <= GAP_MAX_NS;
}
