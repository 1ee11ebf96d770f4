/* Did the machine stand still where CLOCK_BOOTTIME did not see it? A virtual machine that was
 * frozen goes on with its clocks as they were, until CLOCK_REALTIME is set right: then their
 * difference has grown by the time that is missing. */
#ifndef PAWLI_CORE_FREEZE_H
#define PAWLI_CORE_FREEZE_H

#include <stdint.h>

#include "util/clock.h"

/* REALTIME - BOOTTIME when requests were sent. Only changes are kept; all zero: none yet. */
#define PAWLI_FREEZE_KEPT 16
struct pawli_freeze {
    int64_t at_ns[PAWLI_FREEZE_KEPT]; /* the latest at n - 1 */
    int64_t difference_ns[PAWLI_FREEZE_KEPT];
    unsigned n;
};

/* Call it before a request is sent, so that a freeze between this and the sending counts too. */
void pawli_freeze_sample(struct pawli_freeze *freeze, const struct pawli_clock *clock);

/* How much the difference has grown since it was @then_ns; 0 if by no more than @most_ns. @about_ns
 * is what it seems to be now, by one clock read after the other: where that has grown too much,
 * both are read well, which costs more. */
int64_t pawli_freeze_grown_ns(const struct pawli_clock *clock, int64_t about_ns, int64_t then_ns,
                              int64_t most_ns);

/* The difference as it was when the request was sent whose sent_ns is @sent_ns. */
int64_t pawli_freeze_difference_ns(const struct pawli_freeze *freeze,
                                   const struct pawli_clock *clock, int64_t sent_ns);

/* For how long the machine was frozen since then; 0 if what is missing is too little to tell, given
 * a lease of @lease_ms. */
int64_t pawli_freeze_since_ns(const struct pawli_freeze *freeze, const struct pawli_clock *clock,
                              int64_t sent_ns, int64_t lease_ms);

#endif
