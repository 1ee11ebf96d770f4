/* Exponential backoff with jitter. */
#ifndef PAWLI_CORE_BACKOFF_H
#define PAWLI_CORE_BACKOFF_H

#include <stdint.h>

struct pawli_backoff {
    int64_t min_ms;
    int64_t max_ms;
    int64_t next_ms; /* before jitter */
    uint64_t seed;   /* not 0 */
};

void pawli_backoff_init(struct pawli_backoff *b, int64_t min_ms, int64_t max_ms, uint64_t seed);
void pawli_backoff_reset(struct pawli_backoff *b);
/* Returns a delay chosen uniformly from [step/2, step], then multiplies the step by 1.5, up to
 * max_ms. */
int64_t pawli_backoff_next_ns(struct pawli_backoff *b);

#endif
