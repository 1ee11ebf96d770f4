#include "core/validity.h"

#include <stdbool.h>
#include <stdint.h>

#include "platform/libc.h"
#include "platform/platform.h"

#define MARGIN_MS INT64_C(50)
/* With the defaults, an overloaded lock keeps its queue in the store below 1.25 s (overload.c). If
 * that were not recent, each handoff would need another request, and the queue would grow. */
#define RECENT_PROOF_DIVISOR 15
#define RECENT_PROOF_MAX_MS 2000

/* Drift depends on the remaining time, not on the lease. If the maximum hold caps a one-hour lease
 * at a few seconds, an hour's drift would consume all of it. */
static int64_t margin_ns(int64_t lease_ms, int64_t left_ms)
{
    int64_t tenth_ns = lease_ms * PAWLI_NS_PER_MS / 10;
    int64_t jitter_ns = MARGIN_MS * PAWLI_NS_PER_MS;
    int64_t drift_ns = left_ms * PAWLI_NS_PER_MS / 1000 + PAWLI_NS_PER_MS; /* 2 x 500 ppm */

    return MAX(MIN(jitter_ns, tenth_ns), drift_ns);
}

int64_t pawli_margin_ns(int64_t lease_ms)
{
    return margin_ns(lease_ms, lease_ms);
}

/* model: lease/valid-until */
int64_t pawli_valid_until_ns(int64_t sent_ns, int64_t lease_ms, int64_t ttl_ms)
{
    int64_t left_ms = ttl_ms < lease_ms ? ttl_ms : lease_ms;

    if (left_ms < 0)
        left_ms = 0;
    return sent_ns + left_ms * PAWLI_NS_PER_MS - margin_ns(lease_ms, left_ms);
}

bool pawli_is_recent_proof(int64_t age_ns, int64_t lease_ms)
{
    return age_ns < MIN(lease_ms / RECENT_PROOF_DIVISOR, RECENT_PROOF_MAX_MS) * PAWLI_NS_PER_MS;
}

int64_t pawli_grace_ns(int64_t grace_ms, int64_t lease_ms)
{
    int64_t grace_ns = grace_ms * PAWLI_NS_PER_MS;
    int64_t third_ns = lease_ms * PAWLI_NS_PER_MS / 3;

    return grace_ns < third_ns ? grace_ns : third_ns;
}

int64_t pawli_freeze_threshold_ns(int64_t lease_ms)
{
    int64_t half_ns = pawli_margin_ns(lease_ms) / 2;

    return half_ns < 20 * PAWLI_NS_PER_MS ? half_ns : 20 * PAWLI_NS_PER_MS;
}
