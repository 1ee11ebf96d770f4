/* Detects freezes of a virtual machine by comparing the wall clock with the boot clock. */
#include "backend/freeze.h"

#include <stdint.h>
#include <string.h>

#include "core/validity.h"
#include "platform/platform.h"

#define TOLERANCE_NS (PAWLI_NS_PER_MS / 10)
#define MAX_ATTEMPTS 5

/* Returns REALTIME - BOOTTIME. Repeats the measurement if the thread was preempted between the two
 * reads, because that would look like a clock jump. */
static int64_t measure_offset_ns(void)
{
    int64_t best_ns = INT64_MAX;
    int64_t offset_ns = 0;

    for (int i = 0; i < MAX_ATTEMPTS && best_ns > TOLERANCE_NS; i++) {
        int64_t before_ns = pawli_boot_ns();
        int64_t real_ns = pawli_real_ns();
        int64_t elapsed_ns = pawli_boot_ns() - before_ns;

        if (elapsed_ns >= best_ns)
            continue;
        best_ns = elapsed_ns;
        offset_ns = real_ns - before_ns;
    }
    return offset_ns;
}

/* Cheaper than measure_offset_ns(), but inaccurate if the thread is preempted. */
static int64_t estimate_offset_ns(void)
{
    return pawli_real_ns() - pawli_boot_ns();
}

void pawli_freeze_sample(struct pawli_freeze *freeze)
{
    int64_t change_ns =
        freeze->n == 0 ? INT64_MAX : estimate_offset_ns() - freeze->offset_ns[freeze->n - 1];

    if (change_ns > -PAWLI_NS_PER_MS && change_ns < PAWLI_NS_PER_MS)
        return;
    if (freeze->n == PAWLI_FREEZE_HISTORY) {
        freeze->n--;
        memmove(freeze->at_ns, freeze->at_ns + 1, freeze->n * sizeof *freeze->at_ns);
        memmove(freeze->offset_ns, freeze->offset_ns + 1, freeze->n * sizeof *freeze->offset_ns);
    }
    freeze->offset_ns[freeze->n] = measure_offset_ns();
    freeze->at_ns[freeze->n++] = pawli_boot_ns();
}

int64_t pawli_freeze_grown_ns(int64_t estimate_ns, int64_t previous_ns, int64_t threshold_ns)
{
    int64_t grown_ns = estimate_ns - previous_ns;

    if (grown_ns > threshold_ns)
        grown_ns = measure_offset_ns() - previous_ns;
    return grown_ns > threshold_ns ? grown_ns : 0;
}

/* Finds the last clock offset that was recorded by @sent_ns. If the history does not go back that
 * far, returns its oldest offset. */
int64_t pawli_freeze_offset_at_ns(const struct pawli_freeze *freeze, int64_t sent_ns)
{
    unsigned i = freeze->n;

    if (i == 0)
        return estimate_offset_ns();
    while (i > 1 && freeze->at_ns[i - 1] > sent_ns)
        i--;
    return freeze->offset_ns[i - 1];
}

int64_t pawli_freeze_since_ns(const struct pawli_freeze *freeze, int64_t sent_ns, int64_t lease_ms)
{
    return pawli_freeze_grown_ns(estimate_offset_ns(), pawli_freeze_offset_at_ns(freeze, sent_ns),
                                 pawli_freeze_threshold_ns(lease_ms));
}
