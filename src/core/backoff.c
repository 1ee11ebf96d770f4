/* Computes growing, randomized delays between retries. */
#include "core/backoff.h"

#include <stdint.h>

#include "platform/libc.h"
#include "platform/platform.h"
#include "util/invariant.h"
#include "util/random.h"

void pawli_backoff_init(struct pawli_backoff *b, int64_t min_ms, int64_t max_ms, uint64_t seed)
{
    PAWL_ASSERT(min_ms > 0 && max_ms >= min_ms && seed != 0);
    *b = (struct pawli_backoff){
        .min_ms = min_ms, .max_ms = max_ms, .next_ms = min_ms, .seed = seed
    };
}

void pawli_backoff_init_retry(struct pawli_backoff *b, int64_t command_timeout_ms, uint64_t seed)
{
    pawli_backoff_init(b, PAWLI_RETRY_MIN_MS, MIN(command_timeout_ms, PAWLI_RETRY_MAX_MS), seed);
}

void pawli_backoff_reset(struct pawli_backoff *b)
{
    b->next_ms = b->min_ms;
}

int64_t pawli_backoff_next_ns(struct pawli_backoff *b)
{
    int64_t step_ns = b->next_ms * PAWLI_NS_PER_MS;
    int64_t half_ns = step_ns / 2;
    int64_t delay_ns = half_ns + (int64_t)pawli_jitter(&b->seed, (uint64_t)half_ns + 1);

    b->next_ms = MIN(b->next_ms + (b->next_ms + 1) / 2, b->max_ms);
    return delay_ns;
}
