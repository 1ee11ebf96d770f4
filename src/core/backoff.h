/* Exponential backoff with jitter. */
#ifndef PAWLI_CORE_BACKOFF_H
#define PAWLI_CORE_BACKOFF_H

#include <stdint.h>

#define PAWLI_RETRY_MIN_MS 50
#define PAWLI_RETRY_MAX_MS 1000

struct pawli_backoff {
    int64_t min_ms;
    int64_t max_ms;
    int64_t next_ms; /* the next delay, before jitter is applied */
    uint64_t seed;   /* state of the jitter generator; must not be 0 */
};

void pawli_backoff_init(struct pawli_backoff *b, int64_t min_ms, int64_t max_ms, uint64_t seed);
/* Initializes the standard backoff for failed requests and connections: from 50 ms up to 1 s, but
 * never above @command_timeout_ms. A client with short leases has a short command timeout, and must
 * retry before those leases expire. */
void pawli_backoff_init_retry(struct pawli_backoff *b, int64_t command_timeout_ms, uint64_t seed);
void pawli_backoff_reset(struct pawli_backoff *b);
/* Returns a random delay between half of next_ms and next_ms. Then multiplies next_ms by 1.5, up to
 * max_ms. */
int64_t pawli_backoff_next_ns(struct pawli_backoff *b);

#endif
