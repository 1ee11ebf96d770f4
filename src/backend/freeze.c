/* Detects freezes of a virtual machine by comparing the wall clock with the boot clock. */
#include "backend/freeze.h"

#include <stdatomic.h>
#include <stdint.h>
#include <string.h>

#include "core/validity.h"
#include "platform/platform.h"

#define TOLERANCE_NS (PAWLI_NS_PER_MS / 10)
#define MAX_ATTEMPTS 5
/* A smaller change of the offset may be an error of measurement. */
#define STEP_MIN_NS PAWLI_NS_PER_MS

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

static void raise_to(_Atomic int64_t *value, int64_t least)
{
    int64_t seen = atomic_load(value);

    while (seen < least && !atomic_compare_exchange_weak(value, &seen, least))
        continue;
}

/* Returns the current offset, which never decreases. @now_ns is a recent reading of the boot clock,
 * which saves an accurate measurement while the offset is unchanged. */
static int64_t read_offset_ns(struct pawli_freeze *freeze, int64_t now_ns)
{
    /* Load these before reading the wall clock. If another thread recorded a backward step between
     * an earlier reading and the loads, that step would look like a forward step here. */
    int64_t latest_ns = atomic_load(&freeze->latest_offset_ns);
    int64_t set_back_ns = atomic_load(&freeze->set_back_ns);
    int64_t step_ns = pawli_real_ns() - now_ns + set_back_ns - latest_ns;

    if (step_ns >= STEP_MIN_NS || step_ns <= -STEP_MIN_NS)
        step_ns = measure_offset_ns() + set_back_ns - latest_ns;
    if (step_ns >= STEP_MIN_NS)
        raise_to(&freeze->latest_offset_ns, latest_ns + step_ns);
    else if (step_ns <= -STEP_MIN_NS)
        raise_to(&freeze->set_back_ns, set_back_ns - step_ns);
    return atomic_load(&freeze->latest_offset_ns);
}

void pawli_freeze_sample(struct pawli_freeze *freeze)
{
    int64_t offset_ns = read_offset_ns(freeze, pawli_boot_ns());

    if (freeze->n > 0 && offset_ns == freeze->offset_ns[freeze->n - 1])
        return;
    if (freeze->n == PAWLI_FREEZE_HISTORY) {
        freeze->n--;
        memmove(freeze->at_ns, freeze->at_ns + 1, freeze->n * sizeof *freeze->at_ns);
        memmove(freeze->offset_ns, freeze->offset_ns + 1, freeze->n * sizeof *freeze->offset_ns);
    }
    freeze->offset_ns[freeze->n] = offset_ns;
    freeze->at_ns[freeze->n++] = pawli_boot_ns();
}

int64_t pawli_freeze_grown_ns(struct pawli_freeze *freeze, int64_t now_ns, int64_t previous_ns,
                              int64_t threshold_ns)
{
    int64_t grown_ns = read_offset_ns(freeze, now_ns) - previous_ns;

    return grown_ns > threshold_ns ? grown_ns : 0;
}

/* Finds the last clock offset that was recorded by @sent_ns. If the history does not go back that
 * far, returns its oldest offset. */
int64_t pawli_freeze_offset_at_ns(struct pawli_freeze *freeze, int64_t sent_ns)
{
    unsigned i = freeze->n;

    if (i == 0)
        return read_offset_ns(freeze, pawli_boot_ns());
    while (i > 1 && freeze->at_ns[i - 1] > sent_ns)
        i--;
    return freeze->offset_ns[i - 1];
}

int64_t pawli_freeze_since_ns(struct pawli_freeze *freeze, int64_t sent_ns, int64_t lease_ms)
{
    return pawli_freeze_grown_ns(freeze, pawli_boot_ns(),
                                 pawli_freeze_offset_at_ns(freeze, sent_ns),
                                 pawli_freeze_threshold_ns(lease_ms));
}
