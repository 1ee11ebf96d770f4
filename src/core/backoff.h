/* Exponential backoff with jitter. */
#ifndef PAWLI_CORE_BACKOFF_H
#define PAWLI_CORE_BACKOFF_H

#include <stdint.h>

#define PAWLI_RETRY_MIN_MS 50
#define PAWLI_RETRY_MAX_MS 1000

struct pawli_backoff {
    int64_t min_ms;
    int64_t max_ms;
    int64_t next_ms; /* before jitter */
    uint64_t seed;   /* not 0 */
};

void pawli_backoff_init(struct pawli_backoff *b, int64_t min_ms, int64_t max_ms, uint64_t seed);
/* The backoff for failed requests and connections. A client with short leases has a short command
 * timeout and must also retry soon, so no delay exceeds that timeout. */
void pawli_backoff_init_retry(struct pawli_backoff *b, int64_t command_timeout_ms, uint64_t seed);
void pawli_backoff_reset(struct pawli_backoff *b);
/* Returns a delay chosen uniformly from [step/2, step], then multiplies the step by 1.5, up to
 * max_ms. */
int64_t pawli_backoff_next_ns(struct pawli_backoff *b);

#endif
