/* Client statistics. The engine writes them and any thread may read them. */
#ifndef PAWLI_RUNTIME_STATS_H
#define PAWLI_RUNTIME_STATS_H

#include <stdatomic.h>
#include <stdint.h>

#include <pawl_admin.h>

/* Calls X(name) for each counter of struct pawl_stats, except for the histograms. */
/* clang-format off */
#define PAWLI_COUNTER_MAP(X)                                                                      \
    X(acquires) X(reentries) X(waits) X(busy) X(canceled) X(failed) X(releases) X(renewals)       \
    X(late_renewals) X(failed_renewals) X(lost_taken) X(lost_expired) X(lost_unreachable)         \
    X(lost_max_hold) X(lost_revoked) X(connects) X(commands) X(held) X(waiting) X(long_holds)
/* clang-format on */

struct pawli_hist {
    _Atomic uint64_t bucket[PAWL_HIST_BUCKETS];
    _Atomic uint64_t count;
    /* In microseconds, because with 100,000 locks held a sum in nanoseconds would overflow within
     * days. */
    _Atomic uint64_t sum_us;
};

struct pawli_stats {
#define PAWLI_COUNTER(name) _Atomic uint64_t name;
    PAWLI_COUNTER_MAP(PAWLI_COUNTER)
#undef PAWLI_COUNTER
    struct pawli_hist wait_ms;
    struct pawli_hist hold_ms;
};

/* Increments the counter for the PAWL_ELOST_* code @reason. */
void pawli_count_loss(struct pawli_stats *stats, int reason);
void pawli_hist_add(struct pawli_hist *hist, int64_t duration_ns);
/* Copies the statistics into the first @ret_stats->size bytes of @ret_stats. If the caller was
 * compiled with a newer header, the members that this version does not know are set to 0. */
void pawli_stats_read(const struct pawli_stats *stats, struct pawl_stats *ret_stats);

#endif
