/* Updates and reads the counters and histograms of pawl_client_stats(). */
#include "runtime/stats.h"

#include <stdint.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "platform/platform.h"

/* clang-format off */
static const int64_t bounds_ms[PAWL_HIST_BUCKETS - 1] = {
    1, 2, 5, 10, 20, 50, 100, 200, 500,
    1000, 2000, 5000, 10000, 20000, 50000, 100000, 200000, 500000,
};
/* clang-format on */

int64_t pawl_hist_bound_ms(int bucket)
{
    return bucket >= 0 && bucket < PAWL_HIST_BUCKETS - 1 ? bounds_ms[bucket] : -1;
}

void pawli_count_loss(struct pawli_stats *stats, int reason)
{
    /* The order must match the PAWL_ELOST_* codes, which count down from PAWL_ELOST_TAKEN. */
    _Atomic uint64_t *const counters[] = { &stats->lost_taken, &stats->lost_expired,
                                           &stats->lost_unreachable, &stats->lost_max_hold,
                                           &stats->lost_revoked };

    if (pawl_is_lost(reason) && reason != PAWL_ELOST_FENCED)
        (*counters[PAWL_ELOST_TAKEN - reason])++;
}

void pawli_hist_add(struct pawli_hist *hist, int64_t duration_ns)
{
    int64_t us = duration_ns < 0 ? 0 : duration_ns / 1000;
    int i = 0;

    while (i < PAWL_HIST_BUCKETS - 1 && duration_ns > bounds_ms[i] * PAWLI_NS_PER_MS)
        i++;
    hist->bucket[i]++;
    hist->count++;
    hist->sum_us += (uint64_t)us;
}

static void read_hist(const struct pawli_hist *hist, struct pawl_hist *ret_hist)
{
    for (int i = 0; i < PAWL_HIST_BUCKETS; i++)
        ret_hist->bucket[i] = hist->bucket[i];
    ret_hist->count = hist->count;
    ret_hist->sum_ms = hist->sum_us / 1000;
}

void pawli_stats_read(const struct pawli_stats *stats, struct pawl_stats *ret_stats)
{
    struct pawl_stats all = { .size = ret_stats->size };
    size_t len = ret_stats->size < sizeof all ? ret_stats->size : sizeof all;

#define PAWLI_COUNTER(name) all.name = stats->name;
    PAWLI_COUNTER_MAP(PAWLI_COUNTER)
#undef PAWLI_COUNTER
    read_hist(&stats->wait_ms, &all.wait_ms);
    read_hist(&stats->hold_ms, &all.hold_ms);
    memcpy(ret_stats, &all, len);
    /* Zero any extra members, in case the caller was compiled with a newer header. */
    memset((char *)ret_stats + len, 0, all.size - len);
}
