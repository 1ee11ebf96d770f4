#include "core/overload.h"

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "platform/libc.h"
#include "platform/platform.h"

/* An overload is a series of at least this many waiters that give up. */
#define SERIES_MIN 4
/* Waiters that give up within this time count as one: they were one burst. */
#define BURST_NS (25 * PAWLI_NS_PER_MS)
/* A longer gap ends the series. */
#define GAP_MAX_NS (2000 * PAWLI_NS_PER_MS)

void pawli_overload_record_give_up(struct pawli_overload *overload, int64_t now_ns, int64_t age_ns,
                                   int64_t first_age_ns)
{
    /* A waiter that leaves far behind the first one wastes no handoff. */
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

/* The windows of many clients can add up to a queue that is too long even for a new waiter. So each
 * client aims at a wait in the store of an eighth to a quarter of the time that a waiter has. */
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
    /* A waiter that has clearly outlasted the others is not about to leave, and must not starve. */
    if (first_age_ns > overload->give_up_age_ns + overload->give_up_age_ns / 8)
        return false;
    return overload->n_give_ups == SERIES_MIN && now_ns - overload->gave_up_ns <= GAP_MAX_NS;
}
