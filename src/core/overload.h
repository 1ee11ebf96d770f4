/* Detects an overload: callers arrive faster than one lock can serve them. The functions read no
 * clock and do no I/O.
 *
 * If an overloaded queue is served in order, its oldest waiter is always about to give up, and the
 * store keeps passing the lock to waiters that have just left. So during an overload a client
 * prefers its newest waiters, and keeps the store's queue short. See docs/modes.md#overload.
 *
 * A waiter gives up when it times out or is canceled. The time of a cancellation is not known in
 * advance, so these rules use only the ages at which earlier waiters gave up. */
#ifndef PAWLI_CORE_OVERLOAD_H
#define PAWLI_CORE_OVERLOAD_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

/* What one client knows about the overload of one lock. */
struct pawli_overload {
    /* How many of the oldest waiters have timed out or been canceled in close succession. Four
     * indicate an overload. */
    int n_give_ups;
    int64_t gave_up_ns;     /* when a timeout or cancellation was last counted in n_give_ups */
    int64_t give_up_age_ns; /* how long waiters currently wait before they give up; 0: unknown */
    /* How many of the client's waiters may be in the store's queue during an overload. */
    int window;
};

#define PAWLI_OVERLOAD_INIT ((struct pawli_overload){ .window = PAWL_FIFO_WAITERS })

/* Records that a waiter timed out or was canceled after waiting for @age_ns. @first_age_ns is how
 * long the waiter at the front of the queue has waited. */
void pawli_overload_record_give_up(struct pawli_overload *overload, int64_t now_ns, int64_t age_ns,
                                   int64_t first_age_ns);

/* Adjusts how many waiters the client may queue in the store during an overload. Call it when a
 * waiter leaves the store's queue, where it spent @queued_ns. */
void pawli_overload_adapt_window(struct pawli_overload *overload, int64_t queued_ns, bool granted);

/* Returns whether the lock is overloaded, so that the newest waiter should be served first.
 * @first_age_ns is how long the oldest waiter has waited. */
bool pawli_overload_prefers_newest(const struct pawli_overload *overload, int64_t now_ns,
                                   int64_t first_age_ns);

#endif
