#include "core/freeze.h"

#include <string.h>

#include "core/validity.h"

/* Cheaper than pawli_clock_offset_ns(), but inaccurate if the thread is preempted. */
static int64_t estimate_offset_ns(const struct pawli_clock *clock)
{
    return clock->real_ns(clock) - clock->boot_ns(clock);
}

void pawli_freeze_sample(struct pawli_freeze *freeze, const struct pawli_clock *clock)
{
    int64_t change_ns =
        freeze->n == 0 ? INT64_MAX : estimate_offset_ns(clock) - freeze->offset_ns[freeze->n - 1];

    if (change_ns > -PAWLI_NS_PER_MS && change_ns < PAWLI_NS_PER_MS)
        return;
    if (freeze->n == PAWLI_FREEZE_HISTORY) {
        freeze->n--;
        memmove(freeze->at_ns, freeze->at_ns + 1, freeze->n * sizeof *freeze->at_ns);
        memmove(freeze->offset_ns, freeze->offset_ns + 1, freeze->n * sizeof *freeze->offset_ns);
    }
    freeze->offset_ns[freeze->n] = pawli_clock_offset_ns(clock);
    freeze->at_ns[freeze->n++] = clock->boot_ns(clock);
}

int64_t pawli_freeze_grown_ns(const struct pawli_clock *clock, int64_t estimate_ns,
                              int64_t previous_ns, int64_t threshold_ns)
{
    int64_t grown_ns = estimate_ns - previous_ns;

    if (grown_ns > threshold_ns)
        grown_ns = pawli_clock_offset_ns(clock) - previous_ns;
    return grown_ns > threshold_ns ? grown_ns : 0;
}

/* A request that predates the history uses the oldest sample. */
int64_t pawli_freeze_difference_ns(const struct pawli_freeze *freeze,
                                   const struct pawli_clock *clock, int64_t sent_ns)
{
    unsigned i = freeze->n;

    if (i == 0)
        return estimate_offset_ns(clock);
    while (i > 1 && freeze->at_ns[i - 1] > sent_ns)
        i--;
    return freeze->offset_ns[i - 1];
}

int64_t pawli_freeze_since_ns(const struct pawli_freeze *freeze, const struct pawli_clock *clock,
                              int64_t sent_ns, int64_t lease_ms)
{
    return pawli_freeze_grown_ns(clock, estimate_offset_ns(clock),
                                 pawli_freeze_difference_ns(freeze, clock, sent_ns),
                                 pawli_jump_ns(lease_ms));
}
