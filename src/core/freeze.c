/* The difference of two clocks over time; see freeze.h. Reads them through their table only. */
#include "core/freeze.h"

#include <string.h>

#include "core/validity.h"

/* Good enough to see that nothing has changed, which is nearly always so: pawli_clock_offset_ns()
 * costs more. */
static int64_t about_now_ns(const struct pawli_clock *clock)
{
    return clock->real_ns(clock) - clock->boot_ns(clock);
}

void pawli_freeze_sample(struct pawli_freeze *freeze, const struct pawli_clock *clock)
{
    int64_t change_ns =
        freeze->n == 0 ? INT64_MAX : about_now_ns(clock) - freeze->difference_ns[freeze->n - 1];

    if (change_ns > -PAWLI_NS_PER_MS && change_ns < PAWLI_NS_PER_MS)
        return;
    if (freeze->n == PAWLI_FREEZE_KEPT) {
        freeze->n--;
        memmove(freeze->at_ns, freeze->at_ns + 1, freeze->n * sizeof *freeze->at_ns);
        memmove(freeze->difference_ns, freeze->difference_ns + 1,
                freeze->n * sizeof *freeze->difference_ns);
    }
    freeze->difference_ns[freeze->n] = pawli_clock_offset_ns(clock);
    freeze->at_ns[freeze->n++] = clock->boot_ns(clock);
}

int64_t pawli_freeze_grown_ns(const struct pawli_clock *clock, int64_t about_ns, int64_t then_ns,
                              int64_t most_ns)
{
    int64_t grown_ns = about_ns - then_ns;

    if (grown_ns > most_ns)
        grown_ns = pawli_clock_offset_ns(clock) - then_ns;
    return grown_ns > most_ns ? grown_ns : 0;
}

/* What was sent before the oldest that is kept is judged by that: it cannot have been larger then
 * unless the clock was set back meanwhile. */
int64_t pawli_freeze_difference_ns(const struct pawli_freeze *freeze,
                                   const struct pawli_clock *clock, int64_t sent_ns)
{
    unsigned i = freeze->n;

    if (i == 0)
        return about_now_ns(clock);
    while (i > 1 && freeze->at_ns[i - 1] > sent_ns)
        i--;
    return freeze->difference_ns[i - 1];
}

int64_t pawli_freeze_since_ns(const struct pawli_freeze *freeze, const struct pawli_clock *clock,
                              int64_t sent_ns, int64_t lease_ms)
{
    return pawli_freeze_grown_ns(clock, about_now_ns(clock),
                                 pawli_freeze_difference_ns(freeze, clock, sent_ns),
                                 pawli_jump_ns(lease_ms));
}
