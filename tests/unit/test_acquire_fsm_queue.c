/* Acquire state machine: wait queue and handoff. */
#include "acquire_fsm_fixture.h"

#define RECENT_MS 2000 /* how much of its lease a handoff may have used */

/* Applies a reply event with its request's send time. */
static void step_sent(enum pawli_wait_event_kind kind, int code, int64_t sent_ns)
{
    struct pawli_wait_event ev = { .kind = kind,
                                   .now_ns = r.now_ns,
                                   .code = code,
                                   .ttl_ms = LEASE_MS,
                                   .sent_ns = sent_ns,
                                   .has_full_lease = true };

    pawli_wait_step(&r.wait, &ev, &r.fx);
}

static void handoff(void)
{
    step_sent(PAWLI_WAIT_HANDOFF, 0, 0);
}

static void checked(int code, int64_t sent_ns)
{
    step_sent(PAWLI_WAIT_HEARTBEAT_REPLY, code, sent_ns);
}

/* Starts an acquire that joins the queue at time 0. */
static void queue(void)
{
    begin(false);
    reply(PAWLI_QUEUED);
    assert_int_equal(r.wait.state, PAWLI_WAIT_QUEUED);
    assert_false(r.fx.report_result || r.fx.send_acquire || r.fx.send_cancel);
    assert_int_equal(r.fx.wake_ns, LIMIT_MS * MS);
}

static void granted_from(int64_t ttl_start_ns)
{
    expect_finished(0);
    assert_int_equal(r.fx.ttl_start_ns, ttl_start_ns);
    assert_int_equal(r.fx.ttl_ms, LEASE_MS);
}

static void asks_first(void)
{
    assert_true(r.fx.send_heartbeat);
    assert_false(r.fx.report_result || r.fx.finished || r.fx.send_acquire);
    assert_int_equal(r.wait.state, PAWLI_WAIT_QUEUED);
}

static void handoff_validity_starts_at_the_last_heartbeat(void **state)
{
    (void)state;
    queue();
    r.now_ns = 300 * MS;
    handoff();
    granted_from(0);

    queue();
    r.now_ns = 700 * MS;
    checked(PAWLI_QUEUED, 700 * MS);
    r.now_ns = (700 + RECENT_MS) * MS - 1;
    handoff();
    granted_from(700 * MS);
}

static void late_handoff_is_confirmed_first(void **state)
{
    (void)state;
    queue();
    r.now_ns = RECENT_MS * MS;
    handoff();
    asks_first();
    checked(0, r.now_ns);
    granted_from(r.now_ns);
}

static void provisional_handoff_is_confirmed_first(void **state)
{
    (void)state;
    queue();
    step(PAWLI_WAIT_HANDOFF, 0, -1);
    asks_first();
}

static void timeout_is_busy_while_replies_are_as_slow_as_before(void **state)
{
    (void)state;
    begin(false);
    r.now_ns = 2500 * MS;
    reply(PAWLI_QUEUED);
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, r.now_ns);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EBUSY);
}

/* In the gap, a grant may have expired, and a duplicate of the acquire may have queued the id
 * again.
 */
static void handoff_after_a_gap_in_the_heartbeats_needs_confirmation(void **state)
{
    (void)state;
    for (int frozen = 0; frozen < 2; frozen++) {
        struct pawli_wait_event late = { .kind = PAWLI_WAIT_HEARTBEAT_REPLY, .code = PAWLI_QUEUED };

        begin_with(false, PAWLI_NEVER);
        reply(PAWLI_QUEUED);
        late.frozen_ns = frozen ? LEASE_MS * MS : 0;
        late.sent_ns = late.now_ns = r.now_ns = (frozen ? 700 : LEASE_MS) * MS;
        pawli_wait_step(&r.wait, &late, &r.fx);
        assert_int_equal(r.wait.ungranted_ns, 0);
        r.now_ns = (LEASE_MS + 10) * MS;
        checked(PAWLI_QUEUED, r.now_ns);
        handoff();
        asks_first();
    }
}

/* A duplicate of the refused attempt may have queued, and may have been granted long ago. */
static void handoff_counts_from_the_first_attempt_with_its_id(void **state)
{
    (void)state;
    begin_with(false, PAWLI_NEVER);
    reply(PAWL_ENOTREADY);
    tick_at(LEASE_MS * MS);
    reply(PAWLI_QUEUED);
    handoff();
    asks_first();
}

static void handoff_before_the_queued_reply_is_confirmed(void **state)
{
    (void)state;
    begin(false);
    handoff();
    assert_false(r.fx.report_result || r.fx.send_heartbeat);
    r.now_ns = 10 * MS;
    reply(PAWLI_QUEUED);
    asks_first();
}

static void handoff_during_backoff_triggers_an_attempt(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EINDETERMINATE);
    sleeps();
    handoff();
    tries();
}

static void handoff_after_an_indeterminate_attempt_needs_confirmation(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EINDETERMINATE);
    wake();
    reply(PAWLI_QUEUED);
    handoff();
    asks_first();
}

static void grant_in_another_reply_uses_that_send_time(void **state)
{
    (void)state;
    queue();
    r.now_ns = 2100 * MS;
    step_sent(PAWLI_WAIT_HANDOFF, 0, 1900 * MS);
    granted_from(1900 * MS);
}

static void dropped_waiter_rejoins_with_a_new_id(void **state)
{
    (void)state;
    for (int doubt = 0; doubt < 2; doubt++) {
        begin(false);
        if (doubt) {
            reply(PAWL_EINDETERMINATE);
            wake();
        }
        reply(PAWLI_QUEUED);
        checked(PAWL_ENOTLOCKED, r.now_ns);
        tries();
        assert_true(r.fx.new_id);
        assert_int_equal(r.fx.tombstone, doubt);
        assert_int_equal(r.wait.rejoins, 1);
        reply(0);
        expect_finished(0);
        assert_int_equal(r.fx.ttl_start_ns, 0);
    }
}

static void rejoin_resets_handoff_state(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EINDETERMINATE);
    wake();
    handoff();
    reply(PAWLI_QUEUED);
    asks_first();
    r.now_ns = 3000 * MS;
    checked(PAWL_ENOTLOCKED, r.now_ns);
    tries();
    r.now_ns = 3010 * MS;
    reply(PAWLI_QUEUED); /* no handoff for the new ID yet */
    assert_false(r.fx.report_result || r.fx.send_heartbeat);
    handoff(); /* validity starts at the new attempt */
    granted_from(3000 * MS);
}

static void rejoin_clears_indeterminate_state(void **state)
{
    (void)state;
    begin(false);
    reply(PAWL_EINDETERMINATE);
    wake();
    reply(PAWLI_QUEUED);
    checked(PAWL_ENOTLOCKED, r.now_ns);
    assert_true(r.fx.tombstone);
    reply(PAWL_EBUSY);
    cancel();
    expect_finished(PAWL_ECANCELED); /* the old ID has a tombstone; the new one needs none */
}

static void joining_clears_earlier_failures(void **state)
{
    (void)state;
    queue();
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, 1);
    checked(PAWL_ECONNECT, 1);
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, 1);
    checked(PAWL_ENOTLOCKED, 1);
    tries();
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, 1); /* a late heartbeat for other waiters */
    reply(PAWL_ECONNECT);
    wake();
    reply(PAWLI_QUEUED);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EBUSY);
}

static void late_handoff_is_confirmed_by_the_next_attempt(void **state)
{
    (void)state;
    begin(false);
    handoff();
    r.now_ns = 2000 * MS;
    reply(PAWL_EINDETERMINATE);
    sleeps();
    assert_false(r.fx.send_heartbeat);
}

static void failed_heartbeat_keeps_waiting(void **state)
{
    (void)state;
    queue();
    checked(PAWL_ECONNECT, 0);
    assert_int_equal(r.wait.state, PAWLI_WAIT_QUEUED);
    assert_false(r.fx.report_result || r.fx.send_acquire);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EINDETERMINATE);
    cancels(false);
}

static void permanent_heartbeat_error_ends_the_wait(void **state)
{
    static const int codes[] = { PAWL_EWRONGTYPE, PAWL_ENOPERM };

    (void)state;
    for (size_t i = 0; i < N_OF(codes); i++) {
        queue();
        r.now_ns = 1000 * MS;
        checked(codes[i], 900 * MS);
        expect_result(codes[i]);
        cancels(false);
    }
}

static void timeout_leaves_the_queue(void **state)
{
    (void)state;
    queue();
    r.now_ns = (LIMIT_MS - 199) * MS;
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, r.now_ns);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EBUSY);
    cancels(false);

    queue();
    r.now_ns = (LIMIT_MS - 200) * MS;
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, r.now_ns);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EINDETERMINATE);
    cancels(false);
}

static void completed_heartbeat_is_no_longer_pending(void **state)
{
    (void)state;
    queue();
    step_sent(PAWLI_WAIT_HEARTBEAT_PENDING, 0, 1);
    checked(PAWLI_QUEUED, 1);
    tick_at(LIMIT_MS * MS);
    expect_result(PAWL_EBUSY);
}

static void cancel_leaves_the_queue(void **state)
{
    (void)state;
    queue();
    cancel();
    expect_result(PAWL_ECANCELED);
    cancels(false);
}

static void an_abandoned_attempt_that_joined_leaves_the_queue(void **state)
{
    (void)state;
    begin(false);
    cancel();
    handoff();
    assert_false(r.fx.send_cancel || r.fx.report_result);
    reply(PAWLI_QUEUED);
    cancels(false);
}

static void cleanup_outlasts_any_grant_to_the_queue_entry(void **state)
{
    (void)state;
    queue();
    r.now_ns = 1000 * MS;
    checked(PAWLI_QUEUED, 900 * MS);
    cancel();
    assert_int_equal(r.fx.give_up_ns, (EXPIRED_MS + 900) * MS);
}

static void subscription_ends_backoff_except_for_try_acquire(void **state)
{
    (void)state;
    for (int once = 0; once < 2; once++) {
        begin(once != 0);
        reply(once ? PAWL_EINDETERMINATE : PAWL_EBUSY);
        sleeps();
        step_sent(PAWLI_WAIT_SUBSCRIBED, 0, 0);
        if (once)
            sleeps();
        else
            tries();
    }
}

/* As after a SIGSTOP between sending and reading. */
static void grant_that_expired_in_transit_is_not_accepted(void **state)
{
    (void)state;
    begin_with(false, PAWLI_NEVER);
    reply(PAWLI_QUEUED);
    r.now_ns = (300 + LEASE_MS) * MS;
    checked(0, 300 * MS);
    asks_first();
    checked(PAWL_ENOTLOCKED, r.now_ns);
    assert_true(r.fx.send_acquire && r.fx.new_id);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(grant_that_expired_in_transit_is_not_accepted),
        cmocka_unit_test(handoff_validity_starts_at_the_last_heartbeat),
        cmocka_unit_test(late_handoff_is_confirmed_first),
        cmocka_unit_test(provisional_handoff_is_confirmed_first),
        cmocka_unit_test(timeout_is_busy_while_replies_are_as_slow_as_before),
        cmocka_unit_test(handoff_after_a_gap_in_the_heartbeats_needs_confirmation),
        cmocka_unit_test(handoff_counts_from_the_first_attempt_with_its_id),
        cmocka_unit_test(handoff_before_the_queued_reply_is_confirmed),
        cmocka_unit_test(handoff_during_backoff_triggers_an_attempt),
        cmocka_unit_test(handoff_after_an_indeterminate_attempt_needs_confirmation),
        cmocka_unit_test(grant_in_another_reply_uses_that_send_time),
        cmocka_unit_test(dropped_waiter_rejoins_with_a_new_id),
        cmocka_unit_test(rejoin_resets_handoff_state),
        cmocka_unit_test(rejoin_clears_indeterminate_state),
        cmocka_unit_test(joining_clears_earlier_failures),
        cmocka_unit_test(late_handoff_is_confirmed_by_the_next_attempt),
        cmocka_unit_test(failed_heartbeat_keeps_waiting),
        cmocka_unit_test(permanent_heartbeat_error_ends_the_wait),
        cmocka_unit_test(timeout_leaves_the_queue),
        cmocka_unit_test(completed_heartbeat_is_no_longer_pending),
        cmocka_unit_test(cancel_leaves_the_queue),
        cmocka_unit_test(an_abandoned_attempt_that_joined_leaves_the_queue),
        cmocka_unit_test(cleanup_outlasts_any_grant_to_the_queue_entry),
        cmocka_unit_test(subscription_ends_backoff_except_for_try_acquire),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
