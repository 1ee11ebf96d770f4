/* The state machine of a held lock (the watchdog). It decides when to renew, when to notify the
 * holder and when the lock is lost. It reads no clock and does no I/O: each event carries the
 * current time, and the caller carries out the returned effects. */
#ifndef PAWLI_CORE_LEASE_FSM_H
#define PAWLI_CORE_LEASE_FSM_H

#include <stdbool.h>
#include <stdint.h>

#include "core/backoff.h"

enum pawli_lease_fsm_state {
    PAWLI_LEASE_HELD,
    PAWLI_LEASE_EXPIRING,  /* past the maximum hold time; the grace period is running */
    PAWLI_LEASE_RELEASING, /* the last handle is being released, so a loss is no longer reported */
    PAWLI_LEASE_ENDED      /* released or lost */
};

enum pawli_lease_fsm_event_kind {
    /* Time has passed, so check the deadlines. */
    PAWLI_LEASE_TICK,
    PAWLI_LEASE_RENEWED, /* A renewal succeeded. The event has sent_ns and ttl_ms. */
    /* A renewal timed out or failed temporarily. The event's code is the error. */
    PAWLI_LEASE_FAILED,
    /* The store reports that the lock is lost. The event's code is the PAWL_ELOST_* reason. */
    PAWLI_LEASE_REFUSED,
    /* The store became usable, so a failed renewal can be retried without waiting. */
    PAWLI_LEASE_UP,
    /* Renew at once, for example to check the lock after a failover or a clock jump. The event may
     * have clock_step_ms. */
    PAWLI_LEASE_REVALIDATE,
    /* A handle re-entered or extended the lock, or one of several handles was released. The event
     * has the new lease_ms and renew. If the store confirmed the change, it also has sent_ns and
     * ttl_ms. */
    PAWLI_LEASE_CHANGED,
    PAWLI_LEASE_RELEASE, /* the release of the last handle begins */
    /* A loss was already recorded, as by pawl_lock_check() on an application thread. The event's
     * code is the PAWL_ELOST_* reason. */
    PAWLI_LEASE_LOST,
    /* The maximum hold time now ends at the event's max_hold_end_ns, which may be PAWLI_NEVER or
     * the present. It is ignored once the lock is expiring. See pawl_lock_keep(). */
    PAWLI_LEASE_LIMIT_MOVED
};

struct pawli_lease_fsm_event {
    enum pawli_lease_fsm_event_kind kind;
    int64_t now_ns;
    int64_t sent_ns;
    int64_t ttl_ms;
    int64_t lease_ms;
    int64_t clock_step_ms; /* how far the store's clock has jumped forward */
    int64_t max_hold_end_ns;
    int code;
    bool renew;
    /* Replace the deadline even if the new one is earlier. Set after the machine was frozen: the
     * local clock stood still, so the old deadline is too late. */
    bool exact;
};

/* What the caller of pawli_lease_fsm_step() must do after an event, in the order of the members. */
struct pawli_lease_fsm_effects {
    bool renew;          /* send a renewal, then report RENEWED, FAILED or REFUSED */
    bool notify_at_risk; /* report PAWL_EVENT_AT_RISK; `result` is the renewal's error */
    bool notify_recovered;
    bool notify_expiring;
    bool notify_lost; /* report PAWL_EVENT_LOST; `result` is the PAWL_ELOST_* reason */
    int result;
    int64_t wake_ns; /* when to send the next PAWLI_LEASE_TICK, or PAWLI_NEVER */
};

struct pawli_lease_fsm {
    enum pawli_lease_fsm_state state;
    int64_t lease_ms;
    int64_t grace_ms; /* the grace period, capped at a third of the initial lease */
    /* The local deadline, at which the lock counts as lost. It only moves later, except after a
     * clock jump, or when the maximum hold time is moved to the present. */
    int64_t valid_until_ns;
    /* How much was subtracted from valid_until_ns since the last successful renewal, because the
     * store's clock jumped forward. */
    int64_t clock_step_ns;
    int64_t max_hold_end_ns;  /* when the maximum hold time ends, or PAWLI_NEVER */
    int64_t renew_at_ns;      /* when to renew next; PAWLI_NEVER if renewal is off */
    int64_t last_renewed_ns;  /* when the last request that confirmed the lease was sent */
    int64_t renew_started_ns; /* start of the renewal in flight */
    bool renew_on;
    bool has_moved_limit; /* PAWLI_LEASE_LIMIT_MOVED has changed max_hold_end_ns */
    bool renewing;        /* a renewal is in flight */
    /* The store reconnected while a renewal was in flight. If that renewal fails, retry it without
     * backoff. */
    bool retry_now;
    /* PAWLI_LEASE_REVALIDATE arrived while a renewal was in flight. That renewal's reply may be
     * outdated, so send another one right after it. */
    bool revalidate;
    bool at_risk;
    /* The error of the last renewal, or 0 if the store has confirmed the lease since. */
    int last_failure;
    struct pawli_backoff backoff;
};

/* Starts the state machine for a new grant. The lease and the maximum hold time count from
 * @base_ns, normally the time when the request was sent. It must not be later than the grant, or
 * the holder would trust the lock after its expiry. @max_hold_ms may be PAWL_UNLIMITED. */
void pawli_lease_fsm_init(struct pawli_lease_fsm *fsm, int64_t base_ns, int64_t ttl_ms,
                          int64_t lease_ms, int64_t max_hold_ms, int64_t grace_ms, bool renew,
                          const struct pawli_backoff *backoff);

/* Applies one event to the state machine, and returns what the caller must do in @ret_effects. It
 * follows these rules, which tests/unit/test_lease_fsm*.c check:
 * - Renew every lease/3, with at most one renewal in flight. Retry a failure with backoff, at most
 *   lease/6 apart. When the store reconnects (UP), retry immediately.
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
