/* Detects a virtual machine pause (a freeze), during which CLOCK_BOOTTIME does not advance. When
 * the guest corrects CLOCK_REALTIME afterwards, the offset REALTIME - BOOTTIME grows by the length
 * of the pause.
 *
 * All offsets here leave out the backward steps of the wall clock that the client has seen. Such a
 * step could otherwise cancel out a freeze, and an expired lease would look valid. */
#ifndef PAWLI_BACKEND_FREEZE_H
#define PAWLI_BACKEND_FREEZE_H

#include <stdint.h>

#include "platform/platform.h"

/* The recent values of the offset between the wall clock and the boot clock, with the time of each
 * change. A zeroed struct is an empty history. */
#define PAWLI_FREEZE_HISTORY 16
struct pawli_freeze {
    int64_t at_ns[PAWLI_FREEZE_HISTORY]; /* when each offset was measured, oldest first */
    int64_t offset_ns[PAWLI_FREEZE_HISTORY];
    unsigned n;
    /* Any thread that reads the offset updates these two. They only grow. */
    _Atomic int64_t latest_offset_ns;
    _Atomic int64_t set_back_ns; /* the sum of the backward steps */
};

/* Records the current offset between the wall clock and the boot clock. Call it before sending a
 * request, so that a freeze of the machine after the request can be detected. */
void pawli_freeze_sample(struct pawli_freeze *freeze);

/* Returns how long the machine was frozen: how much the offset REALTIME - BOOTTIME has grown since
 * it was @previous_ns. Returns 0 if the growth is within @threshold_ns. @now_ns is a recent reading
 * of the boot clock. Any thread may call it. */
int64_t pawli_freeze_grown_ns(struct pawli_freeze *freeze, int64_t now_ns, int64_t previous_ns,
                              int64_t threshold_ns);

/* Returns the offset REALTIME - BOOTTIME that was in effect at @sent_ns. */
int64_t pawli_freeze_offset_at_ns(struct pawli_freeze *freeze, int64_t sent_ns);

/* Returns how long the machine was frozen since @sent_ns, or 0 if that is too short to matter for a
 * lease of @lease_ms (see pawli_freeze_threshold_ns()). */
int64_t pawli_freeze_since_ns(struct pawli_freeze *freeze, int64_t sent_ns, int64_t lease_ms);

#endif
