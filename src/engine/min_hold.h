/* Stores the minimum hold time of a grant, before the application gets the lock.
 *
 * This is a second request after the grant. A grant can go to a waiter that has died, or its reply
 * can be lost. If the grant itself started the minimum hold, the lock would then stay taken
 * although no job has started. */
#ifndef PAWLI_ENGINE_MIN_HOLD_H
#define PAWLI_ENGINE_MIN_HOLD_H

#include <stdbool.h>

#include "engine/lease.h"

/* Returns whether a crash could end the minimum hold of @part, which has just been granted. */
bool pawli_min_hold_outlasts_lease(const struct pawli_part *part);
/* Calls @done once, with 0 if the store has confirmed the minimum hold, or with an error. The
 * result is also 0 if the lock was lost or released meanwhile, because the delivery of a handle
 * checks for that. @done may run inside the call. */
void pawli_min_hold_store(struct pawli_part *part,
                          void (*done)(struct pawli_part *part, int result, const char *detail));

#endif
