/* Detects that callers arrive faster than one lock can serve them. It is pure: calls carry the
 * time.
 *
 * If such a queue is served in order, its first waiter is always about to give up, and each handoff
 * goes to a waiter that has just left. So during an overload a client prefers its newest waiters,
 * and keeps the store's queue short. See docs/overload.md.
 *
 * A waiter gives up when it times out or is canceled. The time of a cancellation is not known in
 * advance, so these rules use only the ages at which earlier waiters gave up. */
#ifndef PAWLI_CORE_OVERLOAD_H
#define PAWLI_CORE_OVERLOAD_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

/* The state of one lock in one client. */
struct pawli_overload {
    int n_give_ups;         /* in the current series */
    int64_t gave_up_ns;     /* when the last of them was counted */
    int64_t give_up_age_ns; /* the age at which waiters give up; 0: unknown */
    int window;             /* how many waiters may be in the store during an overload */
};

#define PAWLI_OVERLOAD_INIT ((struct pawli_overload){ .window = PAWL_FIFO_WAITERS })

/* Records that a waiter gave up at @age_ns, while the first waiter had waited for @first_age_ns. */
void pawli_overload_record_give_up(struct pawli_overload *overload, int64_t now_ns, int64_t age_ns,
                                   int64_t first_age_ns);

/* Adapts the window after a waiter has left the store's queue, where it spent @queued_ns. */
void pawli_overload_adapt_window(struct pawli_overload *overload, int64_t queued_ns, bool granted);

/* Whether newer waiters may overtake the first one, which has waited for @first_age_ns. */
bool pawli_overload_prefers_newest(const struct pawli_overload *overload, int64_t now_ns,
                                   int64_t first_age_ns);

#endif
