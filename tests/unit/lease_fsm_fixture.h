/* Fixture and assertions for the lease state machine. */
#ifndef TESTS_UNIT_LEASE_FSM_FIXTURE_H
#define TESTS_UNIT_LEASE_FSM_FIXTURE_H

#include "unit.h"

#include <pawl.h>

#include "core/lease_fsm.h"
#include "core/validity.h"
#include "platform/platform.h"

#define BASE_MS 1000 /* send time of the granted request */
#define LEASE_MS 30000
#define MARGIN_MS 50
#define MAX_HOLD_MS 180000
#define GRACE_MS 5000

static struct {
    struct pawli_lease_fsm hold;
    struct pawli_lease_fsm_effects fx;
    int64_t now_ns;
} r;

static inline void feed(struct pawli_lease_fsm_event ev)
{
    ev.now_ns = r.now_ns;
    pawli_lease_fsm_step(&r.hold, &ev, &r.fx);
}

static inline void tick_at(int64_t now_ns)
{
    r.now_ns = now_ns;
    feed((struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_TICK });
}

static inline void begin_with(int64_t ttl_ms, int64_t lease_ms, int64_t max_hold_ms,
                              int64_t grace_ms, bool renew)
{
    struct pawli_backoff backoff;

    pawli_backoff_init(&backoff, 50, 1000, 1);
    pawli_lease_fsm_init(&r.hold, BASE_MS * MS, ttl_ms, lease_ms, max_hold_ms, grace_ms, renew,
                         &backoff);
    tick_at(BASE_MS * MS);
}

static inline void begin(void)
{
    begin_with(LEASE_MS, LEASE_MS, MAX_HOLD_MS, GRACE_MS, true);
}

static inline void wake(void)
{
    tick_at(r.fx.wake_ns);
}

static inline void renewed(int64_t sent_ns, int64_t ttl_ms)
{
    feed((struct pawli_lease_fsm_event){
        .kind = PAWLI_LEASE_RENEWED, .sent_ns = sent_ns, .ttl_ms = ttl_ms });
}

static inline void send_event(enum pawli_lease_fsm_event_kind kind, int code)
{
    feed((struct pawli_lease_fsm_event){ .kind = kind, .code = code });
}

static inline void change_lease(int64_t sent_ns, int64_t lease_ms, bool renew, bool exact)
{
    feed((struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_CHANGED,
                                         .sent_ns = sent_ns,
                                         .ttl_ms = sent_ns > 0 ? lease_ms : 0,
                                         .lease_ms = lease_ms,
                                         .renew = renew,
                                         .exact = exact });
}

/* Advances time until a renewal is requested. */
static inline void advance_to_renewal(void)
{
    for (int i = 0; i < 10 && !r.fx.renew; i++)
        wake();
    assert_true(r.fx.renew);
}

static inline bool notifies(void)
{
    return r.fx.notify_at_risk || r.fx.notify_recovered || r.fx.notify_expiring || r.fx.notify_lost;
}

static inline void expect_lost(int reason)
{
    assert_true(r.fx.notify_lost);
    assert_int_equal(r.fx.result, reason);
    assert_int_equal(r.hold.state, PAWLI_LEASE_ENDED);
    assert_true(r.fx.wake_ns == PAWLI_NEVER);
    assert_false(r.fx.renew || r.fx.notify_at_risk || r.fx.notify_recovered);
}

#endif
