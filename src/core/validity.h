/* Computes the local deadline of a lease, on which the loss notification guarantee rests. */
#ifndef PAWLI_CORE_VALIDITY_H
#define PAWLI_CORE_VALIDITY_H

#include <stdbool.h>
#include <stdint.h>

/* Safety margin for clock drift and scheduling delay:
 * max(min(50 ms, lease/10), 2 x 500 ppm x lease + 1 ms). */
int64_t pawli_margin_ns(int64_t lease_ms);

/* Returns sent_ns + min(lease, ttl) - margin. Read @sent_ns before this attempt is written to the
 * output buffer. A negative @ttl_ms counts as 0. */
int64_t pawli_valid_until_ns(int64_t sent_ns, int64_t lease_ms, int64_t ttl_ms);

/* Whether a waiter may start its work on a lease that counts from a request of this age. Otherwise
 * it must first renew the lease. */
bool pawli_is_recent_proof(int64_t age_ns, int64_t lease_ms);

/* Effective grace period: min(grace, lease/3). */
int64_t pawli_grace_ns(int64_t grace_ms, int64_t lease_ms);

/* Threshold for freeze detection (backend/freeze.h): min(20 ms, margin/2). */
int64_t pawli_freeze_threshold_ns(int64_t lease_ms);

#endif
