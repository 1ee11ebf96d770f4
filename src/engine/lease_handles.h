/* A handle in the hold that it shares with its owner's others: it joins by its grant, changes the
 * lease by an extend, and leaves by its release. On the loop. */
#ifndef PAWLI_ENGINE_LEASE_HANDLES_H
#define PAWLI_ENGINE_LEASE_HANDLES_H

#include <stdbool.h>
#include <stdint.h>

#include "engine/lease.h"

/* @lock was granted: it joins its owner's hold of that token, or the one that is made for it. 0, or
 * PAWL_ENOMEM and the grant must be given back. */
int pawli_lock_granted(struct pawl_lock *lock, const struct pawli_grant *grant);

/* The release of @lock begins: it leaves its hold, which ends with its last handle. */
void pawli_lock_leave(struct pawl_lock *lock);

/* The store executed an extend of @lock that was sent at @sent_ns. */
void pawli_lock_extend_done(struct pawl_lock *lock, int64_t sent_ns, int64_t lease_ms,
                            int64_t ttl_ms);
/* The store does not know @lock's id, or it is revoked: @code. */
void pawli_lock_extend_refused(struct pawl_lock *lock, int code);

#endif
