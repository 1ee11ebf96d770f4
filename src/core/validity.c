/* Computes how long a holder may trust its lease, allowing for clock drift. */
#include "core/validity.h"

#include <stdbool.h>
#include <stdint.h>

#include "platform/libc.h"
#include "platform/platform.h"

#define MARGIN_MS INT64_C(50)
/* A waiter may use a grant without renewing it if its last request is younger than 1/15 of the
 * lease and than 2 s. This must cover the time in the store's queue during an overload, which by
 * default is up to 1.25 s (overload.c). Otherwise each grant would need an extra request, and the
 * queue would grow further. */
#define RECENT_PROOF_DIVISOR 15
#define RECENT_PROOF_MAX_MS 2000

/* Returns the safety margin for a lock that has @left_ms to live. Clock drift is computed from
 * @left_ms and not from the lease: if the maximum hold time cuts a one-hour lease to a few seconds,
 * the drift of a whole hour would leave no usable time. */
static int64_t margin_ns(int64_t lease_ms, int64_t left_ms)
{
    int64_t tenth_ns = lease_ms * PAWLI_NS_PER_MS / 10;
    int64_t jitter_ns = MARGIN_MS * PAWLI_NS_PER_MS;
    /* Each of the two clocks, the client's and the store's, may drift by 500 ppm. */
    int64_t drift_ns = left_ms * PAWLI_NS_PER_MS / 1000 + PAWLI_NS_PER_MS;

    return MAX(MIN(jitter_ns, tenth_ns), drift_ns);
}

int64_t pawli_margin_ns(int64_t lease_ms)
{
    return margin_ns(lease_ms, lease_ms);
}

/* model: lease/valid-until */
int64_t pawli_valid_until_ns(int64_t sent_ns, int64_t lease_ms, int64_t ttl_ms)
{
    int64_t left_ms = MAX(MIN(ttl_ms, lease_ms), 0);

    return sent_ns + left_ms * PAWLI_NS_PER_MS - margin_ns(lease_ms, left_ms);
}

bool pawli_is_recent_proof(int64_t age_ns, int64_t lease_ms)
{
    return age_ns < MIN(lease_ms / RECENT_PROOF_DIVISOR, RECENT_PROOF_MAX_MS) * PAWLI_NS_PER_MS;
}

int64_t pawli_grace_ns(int64_t grace_ms, int64_t lease_ms)
{
    return MIN(grace_ms * PAWLI_NS_PER_MS, lease_ms * PAWLI_NS_PER_MS / 3);
}

int64_t pawli_freeze_threshold_ns(int64_t lease_ms)
{
    int64_t half_ns = pawli_margin_ns(lease_ms) / 2;

    return MIN(half_ns, 20 * PAWLI_NS_PER_MS);
}
