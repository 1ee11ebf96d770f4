/* Scenarios that exercise the public API under fault injection. */
#include "platform/failures/checks.h"

/* ---- opening ---- */

static void open_and_close(struct fixture *fx)
{
    struct pawl_client *client = NULL;
    int64_t began_ms = now_ms();
    int rc;

    if (!check_result(fx, TIMED(fx, 100, pawl_client_open(fx->url, &fx->opts, &client)), 0)) {
        assert_null(client);
        return;
    }
    do {
        rc = TIMED(fx, 30, pawl_client_ready(client, 30));
    } while (rc != 0 && !fault_injected(fx) && now_ms() < began_ms + slack_ms(2000));
    (void)check_result(fx, rc, 0);
    pawl_client_close(client);
}

/* ---- one owner ---- */

static void inspect(struct fixture *fx, const struct pawl_lock *lock)
{
    struct pawl_lock_info *info = NULL;
    int rc = TIMED(fx, 2000, pawl_inspect(fx->client, fx->key, &info));

    if (check_result(fx, rc, 0) && !outer_has_expired(fx)) {
        assert_string_equal(info->holders[0]->owner, pawl_lock_owner(lock));
        assert_int_equal(info->holders[0]->count, pawl_lock_hold_count(lock));
        assert_int_equal(info->holders[0]->token, pawl_lock_token(lock));
    }
    pawl_lock_info_free(info);
}

static void reenter(struct fixture *fx)
{
    struct pawl_owner *owner = NULL;
    struct pawl_lock *outer = NULL;
    struct pawl_lock *inner = NULL;

    if (!check_result(fx, pawl_owner_new("twice", &owner), 0))
        return;
    outer = checked_acquire(fx, fx->client, owner, 0);
    if (outer != NULL) {
        check_held(fx, outer, 1);
        inner = checked_acquire(fx, fx->client, owner, 0);
    }
    if (inner != NULL) {
        /* The outer lock is not renewed. If it has expired, the inner one is a new grant. */
        int n_outer_holds = pawl_lock_token(inner) == pawl_lock_token(outer) ? 1 : 0;

        assert_true(n_outer_holds == 1 || pawl_lock_check(outer) == PAWL_ELOST_EXPIRED);
        fx->outer = n_outer_holds == 1 ? outer : NULL;
        check_held(fx, inner, n_outer_holds + 1);
        inspect(fx, inner);
        checked_release(fx, inner, fx->outer);
        fx->outer = NULL;
    }
    checked_release(fx, outer, NULL);
    pawl_owner_free(owner);
}

static void extend(struct fixture *fx)
{
    struct pawl_lock *lock = checked_acquire(fx, fx->client, NULL, 0);

    if (lock == NULL)
        return;
    if (check_result(fx, TIMED(fx, 2000, pawl_lock_extend(lock, 10 * fx->lease_ms)), 0))
        assert_true(pawl_lock_remaining_ms(lock) > 2 * fx->lease_ms);
    check_held(fx, lock, 1);
    checked_release(fx, lock, NULL);
}

static uint64_t renewals(struct pawl_client *client)
{
    struct pawl_stats stats = { .size = sizeof stats };

    (void)pawl_client_stats(client, &stats);
    return stats.renewals;
}

static void renew(struct fixture *fx)
{
    struct pawl_lock *lock;
    int64_t began_ms = now_ms();

    fx->lease_ms = 150;
    fx->short_timeouts = true;
    lock = checked_acquire(fx, fx->client, NULL, 0);
    if (lock == NULL)
        return;
    while (renewals(fx->client) == 0 && !pawl_is_lost(pawl_lock_check(lock))) {
        pause_ms(1);
        (void)check_duration(fx, began_ms, fx->lease_ms, 0, "a renewal or a loss");
    }
    check_held(fx, lock, 1);
    checked_release(fx, lock, NULL);
}

/* ---- two owners ---- */

/* An acquire must not succeed while @held is valid. A busy machine can stall this process for
 * longer than the short lease; the holder must then already report that its lock expired. */
static void expect_excluded(struct fixture *fx, struct pawl_lock *held, int64_t wait_ms)
{
    struct pawl_lock_options opts = lock_options(fx->lease_ms, wait_ms);
    struct pawl_lock *lock = NULL;
    int64_t limit_ms = wait_ms > 0 ? wait_ms : 2000;
    int rc = TIMED(fx, limit_ms, pawl_lock_acquire(fx->client, fx->key, &opts, &lock));
    int held_rc = pawl_lock_check(held);
    bool has_expired = held_rc == PAWL_ELOST_EXPIRED || held_rc == PAWL_ELOST_UNREACHABLE;

    if (rc == PAWL_OK && has_expired) {
        fx->slow = true; /* the sweep repeats this point, and fails if that happens too often */
        checked_release(fx, lock, NULL);
        return;
    }
    (void)check_result(fx, rc, PAWL_EBUSY);
    assert_null(lock);
}

static void contend(struct fixture *fx)
{
    struct pawl_lock *held = checked_acquire(fx, fx->peer, NULL, 0);

    if (held == NULL)
        return;
    expect_excluded(fx, held, 0);
    fx->short_timeouts = true;
    expect_excluded(fx, held, slack_ms(20)); /* long enough to subscribe and join the queue */
    check_held(fx, held, 1);
    checked_release(fx, held, NULL);
}

static uint64_t start_acquire(struct fixture *fx, struct done *done)
{
    struct pawl_lock_options opts = lock_options(fx->lease_ms, fx->wait_ms);
    uint64_t id = 0;

    memset(done, 0, sizeof *done);
    if (!check_result(
            fx, pawl_lock_acquire_async(fx->client, fx->key, &opts, on_acquired, done, &id), 0))
        return 0;
    return id;
}

/* Waits until the waiter is queued behind @held. After a fault that may never happen. Neither does
 * it if a busy machine has stalled this process until @held expired or a short wait ended; the
 * sweep then repeats. */
static void await_queued(struct fixture *fx, struct pawl_lock *held)
{
    int64_t began_ms = now_ms();

    while (!queued(fx) && !(fault_injected(fx) && now_ms() > began_ms + 30)) {
        if (!fault_injected(fx) && !check_result(fx, pawl_lock_check(held), 0))
            return;
        if (!fault_injected(fx) && fx->short_timeouts && now_ms() > began_ms + fx->wait_ms) {
            fx->slow = true;
            return;
        }
        pause_ms(1);
        (void)check_duration(fx, began_ms, 1000, 0, "a place in the queue");
    }
}

static void handoff(struct fixture *fx)
{
    struct pawl_lock *held = checked_acquire(fx, fx->peer, NULL, 0);
    char peer[PAWL_OWNER_TEXT_MAX + 1];
    struct done done;

    if (held == NULL)
        return;
    snprintf(peer, sizeof peer, "%s", pawl_lock_owner(held));
    if (start_acquire(fx, &done) != 0) {
        await_queued(fx, held);
        checked_release(fx, held, NULL);
        await_completion(fx, &done);
        /* If the release was lost, the lock stays held and the wait times out. */
        if (done.result == PAWL_EBUSY && fault_injected(fx) && holds_of(fx, peer) > 0)
            return;
        if (check_result(fx, done.result, 0)) {
            check_held(fx, done.lock, 1);
            checked_release(fx, done.lock, NULL);
        }
        return;
    }
    checked_release(fx, held, NULL);
}

static void cancel_a_wait(struct fixture *fx)
{
    struct pawl_lock *held = checked_acquire(fx, fx->peer, NULL, 0);
    struct done done;
    uint64_t id;
    int rc;

    if (held == NULL)
        return;
    id = start_acquire(fx, &done);
    if (id != 0) {
        await_queued(fx, held);
        rc = pawl_cancel(fx->client, id);
        await_completion(fx, &done);
        if (rc == 0)
            EXPECT_RESULT(done.result, PAWL_ECANCELED);
        else if (fx->slow) /* the waiter may have got the expired lock */
            checked_release(fx, done.lock, NULL);
        else /* already completed */
            (void)check_result(fx, done.result, PAWL_ECANCELED);
    }
    checked_release(fx, held, NULL);
}

/* ---- asynchronous calls ---- */

static void use_completions(struct fixture *fx)
{
    struct done done;
    struct pawl_lock *lock;

    if (start_acquire(fx, &done) == 0)
        return;
    await_completion(fx, &done);
    if (!check_result(fx, done.result, 0))
        return;
    lock = done.lock;
    check_held(fx, lock, 1);
    memset(&done, 0, sizeof done);
    if (check_result(fx, pawl_lock_extend_async(lock, 2 * fx->lease_ms, on_done, &done), 0)) {
        await_completion(fx, &done);
        (void)check_result(fx, done.result, 0);
    }
    memset(&done, 0, sizeof done);
    if (check_result(fx, pawl_inspect_async(fx->client, fx->key, on_inspected, &done), 0)) {
        await_completion(fx, &done);
        /* A busy machine can stall this process for longer than the short lease. */
        if (done.result == PAWL_ENOTLOCKED && pawl_is_lost(pawl_lock_check(lock)))
            done.result = pawl_lock_check(lock);
        if (check_result(fx, done.result, 0))
            assert_string_equal(done.info->holders[0]->owner, pawl_lock_owner(lock));
        pawl_lock_info_free(done.info);
    }
    memset(&done, 0, sizeof done);
    if (check_result(fx, pawl_lock_release_async(lock, on_done, &done), 0)) {
        await_completion(fx, &done);
        if (check_result(fx, done.result, 0))
            assert_false(lock_exists(fx));
    }
    pawl_lock_free(lock);
}

/* ---- loss and shutdown ---- */

static bool checked_force(struct fixture *fx, unsigned flags, int64_t acquire_began_ms)
{
    int rc = TIMED(fx, 2000, pawl_force_release(fx->client, fx->key, 0, flags));

    /* A busy machine can stall this process for longer than the short lease. */
    if (rc == PAWL_ENOTLOCKED && now_ms() - acquire_began_ms >= fx->lease_ms) {
        fx->slow = true;
        return false;
    }
    return check_result(fx, rc, 0);
}

static void force(struct fixture *fx)
{
    int64_t began_ms = now_ms();
    struct pawl_lock *held = checked_acquire(fx, fx->peer, NULL, 0);

    if (held == NULL)
        return;
    (void)checked_force(fx, 0, began_ms);
    if (checked_force(fx, PAWL_FORCE_NOW, began_ms))
        assert_false(lock_exists(fx));
    pawl_lock_free(held);
}

/* At the maximum hold, events arrive in order and the lock becomes free. */
static void hold_too_long(struct fixture *fx)
{
    struct pawl_lock_options opts = lock_options(100, 0);
    struct events events = EVENTS_INIT;
    struct pawl_lock *lock = NULL;
    int64_t began_ms = now_ms();

    opts.max_hold_ms = 100;
    opts.grace_ms = 10;
    opts.on_event = on_event;
    opts.on_event_arg = &events;
    if (!check_result(fx, TIMED(fx, 2000, pawl_lock_acquire(fx->client, fx->key, &opts, &lock)), 0))
        return;
    (void)check_result(fx, pawl_lock_fd(lock) < 0 ? PAWL_ESYSTEM : 0, 0);
    while (events_count(&events, PAWL_EVENT_LOST) == 0) {
        pause_ms(1);
        (void)check_duration(fx, began_ms, 110, 0, "the end of the maximum hold");
    }
    assert_true(pawl_is_lost(pawl_lock_check(lock)));
    pawl_lock_free(lock);
    assert_int_equal(events_count(&events, PAWL_EVENT_LOST), 1);
}

/* Closes the client with a held lock, a pending acquire and a background release. */
static void close_while_busy(struct fixture *fx)
{
    struct pawl_lock *held = checked_acquire(fx, fx->peer, NULL, 0);
    struct pawl_lock_options opts = lock_options(fx->lease_ms, fx->wait_ms);
    struct pawl_lock *other = NULL;
    char other_key[sizeof fx->key + sizeof ".other"];
    struct done done = { 0 };
    struct done more = { 0 };
    int64_t asked_ms = now_ms();
    uint64_t id;

    if (held == NULL)
        return;
    /* A fault can prevent the release. With a fixed name, the next run would find the lock busy. */
    snprintf(other_key, sizeof other_key, "%s.other", fx->key);
    id = start_acquire(fx, &done);
    if (check_result(fx, pawl_lock_acquire(fx->client, other_key, &opts, &other), 0))
        (void)pawl_lock_extend_async(other, fx->lease_ms, on_done, &more);
    (void)TIMED(fx, fx->opts.release_timeout_ms, (pawl_client_close(fx->client), 0));
    fx->client = NULL;
    if (id != 0) {
        assert_int_equal(done.n, 1);
        /* The wait may have timed out while the other lock was being acquired. */
        if (done.result != PAWL_EBUSY || now_ms() < asked_ms + fx->wait_ms)
            (void)check_result(fx, done.result, PAWL_ECLOSED);
    }
    if (other != NULL)
        EXPECT_RESULT(pawl_lock_check(other), PAWL_ECLOSED);
    pawl_lock_free(other);
    checked_release(fx, held, NULL);
}

const struct scenario scenarios[] = {
    { "open", open_and_close, NO_CLIENT, BY_SOCKET },
    { "open by name", open_and_close, NO_CLIENT, BY_NAME },
    { "open with TLS", open_and_close, NO_CLIENT, BY_TLS },
    { "reentry", reenter, ONE_CLIENT, BY_SOCKET },
    { "extend", extend, ONE_CLIENT, BY_SOCKET },
    { "renew", renew, ONE_CLIENT, BY_SOCKET },
    { "busy", contend, TWO_CLIENTS, BY_SOCKET },
    { "handoff", handoff, TWO_CLIENTS, BY_SOCKET },
    { "cancel", cancel_a_wait, TWO_CLIENTS, BY_SOCKET },
    { "completions", use_completions, ONE_CLIENT, BY_SOCKET },
    { "force", force, TWO_CLIENTS, BY_SOCKET },
    { "hold too long", hold_too_long, ONE_CLIENT, BY_SOCKET },
    { "close", close_while_busy, TWO_CLIENTS, BY_SOCKET },
};
const size_t n_scenarios = N_OF(scenarios);
