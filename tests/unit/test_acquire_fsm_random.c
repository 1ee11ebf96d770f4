/* Acquire state machine: invariants under random event sequences, checked against a model store. */
#include "unit.h"

#include <pawl.h>

#include "backend/redis/lock/acquire_fsm.h"
#include "platform/platform.h"

#define N_RUNS 20000

struct world {
    struct pawli_wait wait;
    struct pawli_wait_effects fx;
    uint64_t seed;
    int64_t now_ns;
    int64_t deadline_ns;
    int64_t lease_ns;
    bool acquire_in_flight;
    bool completed;
    bool finished;
    bool in_doubt;        /* an attempt was indeterminate */
    bool last_reply_busy; /* the last reply was BUSY */
    int result;
    int64_t granted_at_ns; /* at the store, for our id; -1: no */
    int64_t last_sent_ns;
    int n_completions;
    int n_cancels;
};

static uint64_t pick(struct world *w, uint64_t bound)
{
    return pawli_jitter(&w->seed, bound);
}

static void check(struct world *w, enum pawli_wait_event_kind kind)
{
    const struct pawli_wait_effects *fx = &w->fx;

    assert_false(fx->send_acquire && w->acquire_in_flight);
    assert_false(fx->send_cancel && w->acquire_in_flight);
    assert_false(fx->send_acquire && (fx->send_cancel || w->completed || fx->report_result));
    assert_false(w->finished && (fx->report_result || fx->finished));
    if (fx->report_result) {
        w->n_completions++;
        w->completed = true;
        w->result = fx->result;
        /* After an indeterminate attempt, the result must not claim that nothing was executed. */
        if (w->in_doubt && kind == PAWLI_WAIT_TICK)
            assert_true(fx->result == PAWL_EBUSY || fx->result == PAWL_EINDETERMINATE);
        if (fx->result == PAWL_EBUSY)
            assert_true(w->last_reply_busy);
    }
    assert_int_equal(w->n_completions, w->completed ? 1 : 0);
    if (fx->send_acquire) {
        w->acquire_in_flight = true;
        w->last_sent_ns = w->now_ns;
    }
    if (fx->send_cancel) {
        assert_true(w->completed && w->result != 0);
        assert_int_equal(fx->tombstone, w->in_doubt);
        assert_true(fx->finished);
        assert_true(fx->give_up_ns >= w->last_sent_ns + w->lease_ns + PAWLI_WAIT_LATE_MS * MS);
        w->n_cancels++;
    }
    /* The state must outlive every pending reply. */
    if (fx->finished) {
        w->finished = true;
        assert_true(w->completed && !w->acquire_in_flight);
        assert_true(fx->wake_ns == PAWLI_NEVER);
    }
    /* The acquire completes by its deadline, and no wakeup is redundant. */
    if (!w->completed) {
        assert_true(fx->wake_ns <= w->deadline_ns);
        assert_true(kind == PAWLI_WAIT_START || w->now_ns < w->deadline_ns);
    }
    assert_true(fx->wake_ns > w->now_ns || kind == PAWLI_WAIT_START);
}

static void step(struct world *w, enum pawli_wait_event_kind kind, int code, int64_t ttl_ms)
{
    struct pawli_wait_event ev = {
        .kind = kind, .now_ns = w->now_ns, .code = code, .ttl_ms = ttl_ms
    };

    pawli_wait_step(&w->wait, &ev, &w->fx);
    check(w, kind);
}

static void reply(struct world *w)
{
    static const int codes[] = { PAWL_EBUSY,    PAWL_EBUSY,     PAWL_EBUSY,   PAWL_EDEADLINE,
                                 PAWL_ECONNECT, PAWL_ENOTREADY, PAWL_ENOPERM, PAWL_EWRONGTYPE };
    int code = codes[pick(w, N_OF(codes))];

    if (w->granted_at_ns >= 0 && code != PAWL_ECONNECT)
        code = 0; /* its own id is recognised */
    if (pick(w, 4) == 0) {
        code = PAWL_EINDETERMINATE; /* and it may have been executed */
        w->in_doubt = true;
        if (pick(w, 2) == 0)
            w->granted_at_ns = w->now_ns;
    } else if (pick(w, 8) == 0) {
        code = 0;
        w->granted_at_ns = w->now_ns;
    }
    w->acquire_in_flight = false;
    w->last_reply_busy = code == PAWL_EBUSY;
    step(w, PAWLI_WAIT_REPLY, code, (int64_t)pick(w, 2000) - 1);
}

static void advance(struct world *w)
{
    int64_t step_ns = (int64_t)pick(w, 300) * MS;

    /* Deliver wakeups on time, as the engine's timers do. */
    if (w->fx.wake_ns != PAWLI_NEVER && (pick(w, 2) == 0 || w->now_ns + step_ns > w->fx.wake_ns)) {
        if (w->fx.wake_ns > w->now_ns)
            w->now_ns = w->fx.wake_ns;
        step(w, PAWLI_WAIT_TICK, 0, -1);
    } else {
        w->now_ns += step_ns;
    }
}

static void run(uint64_t seed)
{
    struct world w = { .seed = seed, .granted_at_ns = -1 };
    struct pawli_backoff backoff;
    bool once = pick(&w, 3) == 0;

    w.now_ns = (int64_t)pick(&w, 1000000) * MS;
    w.deadline_ns =
        !once && pick(&w, 4) == 0 ? PAWLI_NEVER : w.now_ns + (int64_t)pick(&w, 6000) * MS;
    w.lease_ns = (int64_t)(100 + pick(&w, 5000)) * MS;
    pawli_backoff_init(&backoff, 50, 1000, seed);
    pawli_wait_init(&w.wait, once, w.deadline_ns, 0, w.lease_ns / MS, &backoff);
    step(&w, PAWLI_WAIT_START, 0, -1);
    for (int i = 0; i < 10000 && !w.finished; i++) {
        if (w.fx.wake_ns <= w.now_ns)
            step(&w, PAWLI_WAIT_TICK, 0, -1);
        else if (pick(&w, 40) == 0)
            step(&w, PAWLI_WAIT_SERVER_UP, 0, -1);
        else if (pick(&w, 60) == 0)
            step(&w, PAWLI_WAIT_CANCEL, PAWL_ECANCELED, -1);
        else if (w.acquire_in_flight && pick(&w, 2) == 0)
            reply(&w);
        else
            advance(&w);
    }
    assert_true(w.finished);
    assert_int_equal(w.n_completions, 1);
    /* An abandoned grant must be canceled. */
    if (w.result != 0 && w.granted_at_ns >= 0)
        assert_int_equal(w.n_cancels, 1);
    step(&w, PAWLI_WAIT_TICK, 0, -1);
}

static void every_acquire_completes_once_and_leaks_no_grant(void **state)
{
    uint64_t seed = test_seed("every_wait_is_answered_once_and_leaves_nothing");

    (void)state;
    for (int i = 0; i < N_RUNS; i++)
        run(pawli_jitter(&seed, UINT64_MAX - 1) + 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_acquire_completes_once_and_leaks_no_grant),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
