/* Decisions of one hold, from its grant to its end: when to renew, what to tell, when it is lost.
 * Pure: the time is in the event, the I/O is the caller's. */
#ifndef PAWLI_CORE_LEASE_FSM_H
#define PAWLI_CORE_LEASE_FSM_H

#include <stdbool.h>
#include <stdint.h>

#include "core/backoff.h"

enum pawli_lease_fsm_state {
    PAWLI_LEASE_HELD,
    PAWLI_LEASE_EXPIRING,  /* maximum hold reached; the grace runs */
    PAWLI_LEASE_RELEASING, /* the last handle is being released: nothing is a loss any more */
    PAWLI_LEASE_ENDED      /* released or lost */
};

enum pawli_lease_fsm_event_kind {
    PAWLI_LEASE_TICK,
    PAWLI_LEASE_RENEWED,    /* sent_ns, ttl_ms */
    PAWLI_LEASE_FAILED,     /* the renewal was not answered or refused for a passing reason: code */
    PAWLI_LEASE_REFUSED,    /* "not yours": code is PAWL_LOST_TAKEN or PAWL_LOST_REVOKED */
    PAWLI_LEASE_UP,         /* the store became usable */
    PAWLI_LEASE_REVALIDATE, /* a clock jumped: renew at once; gone_ms */
    PAWLI_LEASE_CHANGED,    /* lease_ms, renew: after a re-entry, a partial release or an extend;
                              sent_ns, ttl_ms and exact as with RENEWED */
    PAWLI_LEASE_RELEASE,    /* the release of the last handle begins */
    PAWLI_LEASE_LOST        /* the caller's thread noticed the loss: code */
};

struct pawli_lease_fsm_event {
    enum pawli_lease_fsm_event_kind kind;
    int64_t now_ns;
    int64_t sent_ns;
    int64_t ttl_ms;
    int64_t lease_ms;
    int64_t gone_ms; /* by so much the store's clock was set on: leases end sooner there */
    int code;
    bool renew;
    bool exact; /* the machine was frozen, so what was believed before is too long */
};

/* What the caller must do, in this order. */
struct pawli_lease_fsm_effects {
    bool renew;          /* send a renewal; answer with RENEWED, FAILED or REFUSED */
    bool notify_at_risk; /* result: the failure */
    bool notify_recovered;
    bool notify_expiring;
    bool notify_lost; /* result: PAWL_LOST_... */
    int result;
    bool release_all; /* remove all ids of this token at the store, without waiting */
    int64_t wake_ns;  /* send TICK then; PAWLI_NEVER: no need */
};

struct pawli_lease_fsm {
    enum pawli_lease_fsm_state state;
    int64_t lease_ms;
    int64_t grace_ms;        /* already at most a third of the first lease */
    int64_t valid_until_ns;  /* only moves forward, except after a clock jump */
    int64_t gone_ns;         /* off valid_until since the last success: the store's clock */
    int64_t max_end_ns;      /* PAWLI_NEVER: none */
    int64_t renew_at_ns;     /* PAWLI_NEVER: renewal is off */
    int64_t last_renewed_ns; /* sent_ns of the last success */
    int64_t asked_ns;        /* when the renewal in flight was asked for */
    bool renew_on;
    bool unconfirmed; /* granted from the queue: what the store gave is only a claim */
    bool renewing;    /* one in flight */
    bool again;       /* UP came while one was in flight: if it fails, retry at once */
    bool confirm;     /* DOUBT came while one was in flight: renew again in any case */
    bool at_risk;
    int last_failure;
    struct pawli_backoff backoff;
};

/* @base_ns  send time of the granting request (or the base of a queued grant): lease and maximum
 *           hold count from it. @max_hold_ms PAWL_UNLIMITED: none. */
void pawli_lease_fsm_init(struct pawli_lease_fsm *h, int64_t base_ns, int64_t ttl_ms,
                          int64_t lease_ms, int64_t max_hold_ms, int64_t grace_ms, bool renew,
                          const struct pawli_backoff *backoff);

/* The grant came from the queue at @now_ns and is a short claim until it is confirmed. The confirm
 * is a renewal, sent also with renewal off, but not at once: a section that is over within
 * PAWLI_CONFIRM_NS needs none. Call it right after pawli_lease_fsm_init(). */
#define PAWLI_CONFIRM_NS INT64_C(10000000)
void pawli_lease_fsm_set_provisional(struct pawli_lease_fsm *h, int64_t now_ns);

/* Rules, each with its test in tests/unit/test_hold.c:
 * - Renews every lease/3 after the last success was sent, with up to a tenth of it less as jitter,
 *   and sooner if a grant has less than the lease left;
 *   a failed one is retried with backoff (at most lease/6 apart) until valid_until. Never two in
 *   flight. UP retries a failed one at once.
 * - a claim is confirmed after PAWLI_CONFIRM_NS, or half of what is left of it if that is sooner;
 *   retried like a renewal; once confirmed, a hold with renewal off asks no more.
 * - RENEWED moves valid_until forward to the larger of the two; never back, unless it is exact.
 * - at risk: a renewal has failed or is unanswered for longer than lease/6, and now is past
 *   valid_until - grace, grace = min(grace, lease/3); withdrawn by the next success. Told once
 *   until withdrawn.
 * - maximum hold: EXPIRING at max_end: told once, no renewal any more; at min(max_end + grace,
 *   valid_until): lost (MAX_HOLD) is told and release_all asked, in one step. valid_until never
 *   passes max_end + grace.
 * - valid_until reached: lost: LOST_UNREACHABLE if the last renewal failed or is unanswered, else
 *   LOST_EXPIRED; release_all too (by hold id it can do no harm, and frees the store early).
 * - REFUSED: lost with its code. Exactly one notify_lost per hold; nothing is told after it. Late
 *   replies of an ended hold do nothing. LOST from the caller's thread is told like any other.
 * - DOUBT renews at once. Where nothing is renewed, gone_ms counts as time that passed.
 * - RELEASE: RELEASING; no renewal, nothing told any more.
 * - CHANGED: later renewals use the new lease; valid_until moves as with RENEWED. */
void pawli_lease_fsm_step(struct pawli_lease_fsm *h, const struct pawli_lease_fsm_event *ev,
                          struct pawli_lease_fsm_effects *ret_do);

#endif
