/* State machine of a held lock. It decides when to renew, when to notify the holder and when the
 * lock is lost. It is pure: events carry the time, and the caller performs the I/O. */
#ifndef PAWLI_CORE_LEASE_FSM_H
#define PAWLI_CORE_LEASE_FSM_H

#include <stdbool.h>
#include <stdint.h>

#include "core/backoff.h"

enum pawli_lease_fsm_state {
    PAWLI_LEASE_HELD,
    PAWLI_LEASE_EXPIRING,  /* maximum hold reached; in the grace period */
    PAWLI_LEASE_RELEASING, /* the last handle is being released; loss is not reported */
    PAWLI_LEASE_ENDED      /* released or lost */
};

enum pawli_lease_fsm_event_kind {
    PAWLI_LEASE_TICK,
    PAWLI_LEASE_RENEWED,    /* sent_ns, ttl_ms */
    PAWLI_LEASE_FAILED,     /* renewal timed out or failed temporarily: code */
    PAWLI_LEASE_REFUSED,    /* code is PAWL_ELOST_TAKEN or PAWL_ELOST_REVOKED */
    PAWLI_LEASE_UP,         /* the store became usable */
    PAWLI_LEASE_REVALIDATE, /* a clock jumped: renew at once; clock_step_ms */
    PAWLI_LEASE_CHANGED, /* reentry, partial release or extend: lease_ms, renew, and the fields of
                            RENEWED if the store replied */
    PAWLI_LEASE_RELEASE, /* the release of the last handle begins */
    PAWLI_LEASE_LOST     /* the caller's thread noticed the loss: code */
};

struct pawli_lease_fsm_event {
    enum pawli_lease_fsm_event_kind kind;
    int64_t now_ns;
    int64_t sent_ns;
    int64_t ttl_ms;
    int64_t lease_ms;
    int64_t clock_step_ms; /* size of a forward step of the store's clock */
    int code;
    bool renew;
    bool exact; /* after a freeze: replace the deadline even with an earlier one */
};

/* What the caller must do, in this order. */
struct pawli_lease_fsm_effects {
    bool renew;          /* send a renewal, then report RENEWED, FAILED or REFUSED */
    bool notify_at_risk; /* result: the failure */
    bool notify_recovered;
    bool notify_expiring;
    bool notify_lost; /* result: PAWL_ELOST_... */
    int result;
    int64_t wake_ns; /* time of the next TICK, or PAWLI_NEVER */
};

struct pawli_lease_fsm {
    enum pawli_lease_fsm_state state;
    int64_t lease_ms;
    int64_t grace_ms;         /* already at most a third of the first lease */
    int64_t valid_until_ns;   /* only moves forward, except after a clock jump */
    int64_t clock_step_ns;    /* deducted for store clock steps since the last success */
    int64_t max_hold_end_ns;  /* end of the maximum hold, or PAWLI_NEVER */
    int64_t renew_at_ns;      /* PAWLI_NEVER: renewal is off */
    int64_t last_renewed_ns;  /* sent_ns of the last success */
    int64_t renew_started_ns; /* start of the renewal in flight */
    bool renew_on;
    bool renewing;   /* a renewal is in flight */
    bool retry_now;  /* UP arrived during the renewal: skip the backoff */
    bool revalidate; /* REVALIDATE arrived during the renewal: send another */
    bool at_risk;
    int last_failure;
    struct pawli_backoff backoff;
};

/* The lease and the maximum hold start at @base_ns, which must not be later than the grant
 * (normally the request's send time). @max_hold_ms may be PAWL_UNLIMITED. */
void pawli_lease_fsm_init(struct pawli_lease_fsm *fsm, int64_t base_ns, int64_t ttl_ms,
                          int64_t lease_ms, int64_t max_hold_ms, int64_t grace_ms, bool renew,
                          const struct pawli_backoff *backoff);

/* Applies one event. The rules are tested in tests/unit/test_lease_fsm*.c:
 * - Renew every lease/3, with at most one renewal in flight. Retry a failure with backoff, at most
 *   lease/6 apart. UP retries immediately.
 * - RENEWED and CHANGED never move valid_until back, unless @ev->exact is set.
 * - The lock is at risk when a renewal has failed or has been pending for lease/6, and less than
 *   the grace period remains. This is reported once, and the next success clears it.
 * - At the maximum hold, stop renewing and report EXPIRING. Report LOST_MAX_HOLD after the grace
 *   period, or at valid_until if that is earlier.
 * - Otherwise, at valid_until report LOST_UNREACHABLE if the last renewal failed or is pending, and
 *   LOST_EXPIRED if not.
 * - REVALIDATE renews immediately. A lock that is not being renewed has its deadline shortened.
 * - A loss is reported exactly once. Nothing is renewed or reported after a loss or RELEASE. */
void pawli_lease_fsm_step(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev,
                          struct pawli_lease_fsm_effects *ret_effects);

#endif
