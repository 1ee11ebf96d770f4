/* Detects a virtual machine pause (a freeze), during which CLOCK_BOOTTIME does not advance. When
 * the guest corrects CLOCK_REALTIME afterwards, the offset REALTIME - BOOTTIME grows by the length
 * of the pause. */
#ifndef PAWLI_BACKEND_FREEZE_H
#define PAWLI_BACKEND_FREEZE_H

#include <stdint.h>

#include "platform/platform.h"

/* History of changes in the offset. A zero-initialized history is empty. */
#define PAWLI_FREEZE_HISTORY 16
struct pawli_freeze {
    int64_t at_ns[PAWLI_FREEZE_HISTORY]; /* oldest first */
    int64_t offset_ns[PAWLI_FREEZE_HISTORY];
    unsigned n;
};

/* Records the current offset. Call it before sending a request. */
void pawli_freeze_sample(struct pawli_freeze *freeze);

/* Returns the growth of the offset since it was @previous_ns, or 0 if that is within @threshold_ns.
 * @estimate_ns is a quick reading of the current offset. It is measured again accurately before a
 * freeze is reported. */
int64_t pawli_freeze_grown_ns(int64_t estimate_ns, int64_t previous_ns, int64_t threshold_ns);

/* Returns the offset that was in effect at @sent_ns. */
int64_t pawli_freeze_offset_at_ns(const struct pawli_freeze *freeze, int64_t sent_ns);

/* Returns the time spent frozen since @sent_ns, or 0 if it is within
 * pawli_freeze_threshold_ns(@lease_ms). */
int64_t pawli_freeze_since_ns(const struct pawli_freeze *freeze, int64_t sent_ns, int64_t lease_ms);

#endif
