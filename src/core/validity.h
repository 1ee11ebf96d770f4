/* Computes the local deadline of a lease: the time until which a holder may trust its lock. It must
 * come before the lock expires in the store, so that the holder learns of a loss before anybody
 * else can get the lock. */
#ifndef PAWLI_CORE_VALIDITY_H
#define PAWLI_CORE_VALIDITY_H

#include <stdbool.h>
#include <stdint.h>

/* Returns the safety margin by which the local deadline precedes the expiry in the store. It covers
 * scheduling delay and the drift of both clocks:
 * max(min(50 ms, lease/10), 2 x 500 ppm x lease + 1 ms). */
int64_t pawli_margin_ns(int64_t lease_ms);

/* Returns the local deadline of a lease: sent_ns + min(lease, ttl) - margin. Read @sent_ns before
 * the request is written to the output buffer, so that it cannot be later than the start of the TTL
 * in the store. A negative @ttl_ms counts as 0. */
int64_t pawli_valid_until_ns(int64_t sent_ns, int64_t lease_ms, int64_t ttl_ms);

/* Returns whether a waiter that was just granted the lock may start work without renewing first.
 * Its lease counts from its last request, sent @age_ns ago. If that was long ago, too much of the
 * lease is already used up. */
bool pawli_is_recent_proof(int64_t age_ns, int64_t lease_ms);

/* Returns the grace period that applies after the maximum hold time: @grace_ms, but at most a third
 * of the lease. The lock is no longer renewed then, so the period must fit into the remaining
 * lease. */
int64_t pawli_grace_ns(int64_t grace_ms, int64_t lease_ms);

/* Returns how far the wall clock must jump ahead of the boot clock before pawl assumes that the
 * machine was frozen (backend/freeze.h): min(20 ms, half of the lease's safety margin). */
int64_t pawli_freeze_threshold_ns(int64_t lease_ms);

#endif
