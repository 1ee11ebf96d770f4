/* Fixture and assertions for the acquire state machine. */
#ifndef TESTS_UNIT_ACQUIRE_FSM_FIXTURE_H
#define TESTS_UNIT_ACQUIRE_FSM_FIXTURE_H

#include "unit.h"

#include <pawl.h>

#include "backend/redis/lock/acquire_fsm.h"
#include "platform/platform.h"

#define LEASE_MS 30000
#define LIMIT_MS 5000
#define MIN_MS 50
#define MAX_MS 1000
#define EXPIRED_MS (LEASE_MS + PAWLI_WAIT_LATE_MS) /* any late grant has expired by then */

/* An acquire that starts at time 0, and the effects of its last step. */
static struct {
    struct pawli_wait wait;
    struct pawli_wait_effects fx;
    int64_t now_ns;
} r;

static inline void step(enum pawli_wait_event_kind kind, int code, int64_t ttl_ms)
{
    struct pawli_wait_event ev = {
        .kind = kind, .now_ns = r.now_ns, .code = code, .ttl_ms = ttl_ms
    };

    pawli_wait_step(&r.wait, &ev, &r.fx);
}

static inline void begin_with(bool once, int64_t limit_ns)
{
    struct pawli_backoff backoff;

    pawli_backoff_init(&backoff, MIN_MS, MAX_MS, 1);
    r.now_ns = 0;
    pawli_wait_init(&r.wait, once, limit_ns, 0, LEASE_MS, &backoff);
    step(PAWLI_WAIT_START, 0, -1);
    assert_true(r.fx.send_acquire);
}

static inline void begin(bool once)
{
    begin_with(once, LIMIT_MS * MS);
}

static inline void reply(int code)
{
    step(PAWLI_WAIT_REPLY, code, -1);
}

static inline void up(void)
{
    step(PAWLI_WAIT_SERVER_UP, 0, -1);
}

static inline void cancel(void)
{
    step(PAWLI_WAIT_CANCEL, PAWL_ECANCELED, -1);
}

static inline void tick_at(int64_t now_ns)
{
    r.now_ns = now_ns;
    step(PAWLI_WAIT_TICK, 0, -1);
}

/* Advances time to the next attempt. */
static inline void wake(void)
{
    tick_at(r.fx.wake_ns);
}

static inline void expect_result(int result)
{
    assert_true(r.fx.report_result);
    assert_int_equal(r.fx.result, result);
}

/* Asserts completion with no cleanup pending. */
static inline void expect_finished(int result)
{
    expect_result(result);
    assert_true(r.fx.finished);
    assert_false(r.fx.send_cancel);
    assert_true(r.fx.wake_ns == PAWLI_NEVER);
}

static inline void sleeps(void)
{
    assert_int_equal(r.wait.state, PAWLI_WAIT_SLEEPING);
    assert_false(r.fx.report_result || r.fx.send_acquire || r.fx.send_cancel || r.fx.finished);
}

static inline void tries(void)
{
    assert_int_equal(r.wait.state, PAWLI_WAIT_TRYING);
    assert_true(r.fx.send_acquire);
    assert_false(r.fx.report_result || r.fx.send_cancel || r.fx.finished);
}

static inline void cancels(bool tombstone)
{
    assert_int_equal(r.wait.state, PAWLI_WAIT_FINISHED);
    assert_true(r.fx.send_cancel);
    assert_int_equal(r.fx.tombstone, tombstone);
    assert_true(r.fx.finished);
    assert_true(r.fx.wake_ns == PAWLI_NEVER);
}

#endif
