/* The scenes: together they use every kind of call of pawl.h; see stage.h. */
#include "failures/stage.h"

/* ---- opening ---- */

static void open_and_close(struct stage *stage)
{
    struct pawl_client *client = NULL;
    int64_t began_ms = now_ms();
    int rc;

    if (!went(stage, LIMITED(stage, 100, pawl_client_open(stage->url, &stage->opts, &client)), 0)) {
        assert_null(client);
        return;
    }
    do {
        rc = LIMITED(stage, 30, pawl_client_ready(client, 30));
    } while (rc != 0 && !struck(stage) && now_ms() < began_ms + slack_ms(2000));
    (void)went(stage, rc, 0);
    pawl_client_close(client);
}

/* ---- one owner ---- */

static void inspect(struct stage *stage, const struct pawl_lock *lock)
{
    struct pawl_lock_info *info = NULL;
    int rc =
        LIMITED(stage, 2000, pawl_inspect(stage->client, stage->key, strlen(stage->key), &info));

    if (went(stage, rc, 0)) {
        assert_string_equal(info->owner, pawl_lock_owner(lock));
        assert_int_equal(info->count, pawl_lock_hold_count(lock));
        assert_int_equal(info->token, pawl_lock_token(lock));
    }
    pawl_lock_info_free(info);
}

static void take_twice(struct stage *stage)
{
    struct pawl_owner *owner = NULL;
    struct pawl_lock *outer = NULL;
    struct pawl_lock *inner = NULL;

    if (!went(stage, pawl_owner_new("twice", &owner), 0))
        return;
    outer = get(stage, stage->client, owner, 0);
    if (outer != NULL) {
        check_held(stage, outer, 1);
        inner = get(stage, stage->client, owner, 0);
    }
    if (inner != NULL) {
        check_held(stage, inner, 2);
        inspect(stage, inner);
        put(stage, inner, 1);
    }
    put(stage, outer, 0);
    pawl_owner_free(owner);
}

static void extend(struct stage *stage)
{
    struct pawl_lock *lock = get(stage, stage->client, NULL, 0);

    if (lock == NULL)
        return;
    if (went(stage, LIMITED(stage, 2000, pawl_lock_extend(lock, 10 * stage->lease_ms)), 0))
        assert_true(pawl_lock_remaining_ms(lock) > 2 * stage->lease_ms);
    check_held(stage, lock, 1);
    put(stage, lock, 0);
}

static uint64_t renewals(struct pawl_client *client)
{
    struct pawl_stats stats = { .size = sizeof stats };

    (void)pawl_client_stats(client, &stats);
    return stats.renewals;
}

static void renew(struct stage *stage)
{
    struct pawl_lock *lock;
    int64_t began_ms = now_ms();

    stage->lease_ms = 150;
    stage->hasty = true;
    lock = get(stage, stage->client, NULL, 0);
    if (lock == NULL)
        return;
    while (renewals(stage->client) == 0 && !pawl_is_lost(pawl_lock_check(lock))) {
        pause_ms(1);
        (void)limited(stage, began_ms, stage->lease_ms, 0, "a renewal or a loss");
    }
    check_held(stage, lock, 1);
    put(stage, lock, 0);
}

static void write_fenced(struct stage *stage)
{
    struct pawl_lock *lock = get(stage, stage->client, NULL, 0);
    char value[64];

    if (lock == NULL)
        return;
    if (went(stage, LIMITED(stage, 2000, pawl_fence_claim(lock, "stock", 5)), 0) &&
        went(stage,
             LIMITED(stage, 2000, pawl_fence_set(lock, "stock", 5, stage->key, strlen(stage->key))),
             0)) {
        assert_string_equal(value_at(stage, "stock", value, sizeof value), stage->key);
    }
    forget_resource(stage, "stock");
    put(stage, lock, 0);
}

/* ---- two owners ---- */

static void refused(struct stage *stage, int64_t wait_ms, int wanted)
{
    struct pawl_lock_options opts = lock_options(stage->lease_ms, wait_ms);
    struct pawl_lock *lock = NULL;

    (void)went(
        stage,
        LIMITED(stage, wait_ms > 0 ? wait_ms : 2000,
                pawl_lock_acquire(stage->client, stage->key, strlen(stage->key), &opts, &lock)),
        wanted);
    assert_null(lock);
}

static void meet_a_busy_lock(struct stage *stage)
{
    struct pawl_lock *held = get(stage, stage->rival, NULL, 0);

    if (held == NULL)
        return;
    refused(stage, 0, PAWL_BUSY);
    stage->hasty = true;
    refused(stage, 20, PAWL_TIMEOUT);
    check_held(stage, held, 1);
    put(stage, held, 0);
}

static uint64_t ask_for(struct stage *stage, struct done *done)
{
    struct pawl_lock_options opts = lock_options(stage->lease_ms, stage->wait_ms);
    uint64_t id = 0;

    memset(done, 0, sizeof *done);
    if (!went(stage,
              pawl_lock_acquire_async(stage->client, stage->key, strlen(stage->key), &opts,
                                      on_acquired, done, &id),
              0))
        return 0;
    return id;
}

/* Until the server has the waiter in its queue; after a fault it may do without. */
static void await_queued(const struct stage *stage)
{
    int64_t began_ms = now_ms();

    while (!queued(stage) && !(struck(stage) && now_ms() > began_ms + 30)) {
        pause_ms(1);
        (void)limited(stage, began_ms, 1000, 0, "a place in the queue");
    }
}

static void handoff(struct stage *stage)
{
    struct pawl_lock *held = get(stage, stage->rival, NULL, 0);
    char rival[PAWL_OWNER_TEXT_MAX + 1];
    struct done done;

    if (held == NULL)
        return;
    snprintf(rival, sizeof rival, "%s", pawl_lock_owner(held));
    if (ask_for(stage, &done) != 0) {
        await_queued(stage);
        put(stage, held, 0);
        hear(stage, &done);
        /* A release that never arrived leaves the lock taken until the limit. */
        if (done.result == PAWL_TIMEOUT && struck(stage) && held_by(stage, rival))
            return;
        if (went(stage, done.result, 0)) {
            check_held(stage, done.lock, 1);
            put(stage, done.lock, 0);
        }
        return;
    }
    put(stage, held, 0);
}

static void cancel_a_wait(struct stage *stage)
{
    struct pawl_lock *held = get(stage, stage->rival, NULL, 0);
    struct done done;
    uint64_t id;
    int rc;

    if (held == NULL)
        return;
    id = ask_for(stage, &done);
    if (id != 0) {
        await_queued(stage);
        rc = pawl_cancel(stage->client, id);
        hear(stage, &done);
        if (rc == 0)
            EXPECT_RESULT(done.result, PAWL_CANCELED);
        else /* it was over before */
            (void)went(stage, done.result, PAWL_CANCELED);
    }
    put(stage, held, 0);
}

/* ---- without blocking ---- */

static void use_completions(struct stage *stage)
{
    struct done done;
    struct pawl_lock *lock;

    if (ask_for(stage, &done) == 0)
        return;
    hear(stage, &done);
    if (!went(stage, done.result, 0))
        return;
    lock = done.lock;
    check_held(stage, lock, 1);
    memset(&done, 0, sizeof done);
    if (went(stage, pawl_lock_extend_async(lock, 2 * stage->lease_ms, on_done, &done), 0)) {
        hear(stage, &done);
        (void)went(stage, done.result, 0);
    }
    memset(&done, 0, sizeof done);
    if (went(stage,
             pawl_inspect_async(stage->client, stage->key, strlen(stage->key), on_inspected, &done),
             0)) {
        hear(stage, &done);
        if (went(stage, done.result, 0))
            assert_string_equal(done.info->owner, pawl_lock_owner(lock));
        pawl_lock_info_free(done.info);
    }
    memset(&done, 0, sizeof done);
    if (went(stage, pawl_lock_release_async(lock, on_done, &done), 0)) {
        hear(stage, &done);
        if (went(stage, done.result, 0))
            assert_false(there(stage));
    }
    pawl_lock_free(lock);
}

/* ---- ends ---- */

static void force(struct stage *stage)
{
    struct pawl_lock *held = get(stage, stage->rival, NULL, 0);
    size_t len = strlen(stage->key);

    if (held == NULL)
        return;
    (void)went(stage,
               LIMITED(stage, 2000, pawl_force_release(stage->client, stage->key, len, 0, 0)), 0);
    if (went(stage,
             LIMITED(stage, 2000,
                     pawl_force_release(stage->client, stage->key, len, 0, PAWL_FORCE_NOW)),
             0))
        assert_false(there(stage));
    pawl_lock_free(held);
}

/* The maximum hold ends it: told in order, then the lock is free. */
static void hold_too_long(struct stage *stage)
{
    struct pawl_lock_options opts = lock_options(100, 0);
    struct events events = EVENTS_INIT;
    struct pawl_lock *lock = NULL;
    int64_t began_ms = now_ms();

    opts.max_hold_ms = 100;
    opts.grace_ms = 10;
    opts.on_event = on_event;
    opts.on_event_arg = &events;
    if (!went(
            stage,
            LIMITED(stage, 2000,
                    pawl_lock_acquire(stage->client, stage->key, strlen(stage->key), &opts, &lock)),
            0))
        return;
    (void)went(stage, pawl_lock_fd(lock) < 0 ? PAWL_ESYSTEM : 0, 0);
    while (events_count(&events, PAWL_EVENT_LOST) == 0) {
        pause_ms(1);
        (void)limited(stage, began_ms, 110, 0, "the end of the maximum hold");
    }
    assert_true(pawl_is_lost(pawl_lock_check(lock)));
    pawl_lock_free(lock);
    assert_int_equal(events_count(&events, PAWL_EVENT_LOST), 1);
}

/* With a lock that is held, one that is waited for, and a release that nobody awaits. */
static void close_in_the_middle(struct stage *stage)
{
    struct pawl_lock *held = get(stage, stage->rival, NULL, 0);
    struct pawl_lock_options opts = lock_options(stage->lease_ms, stage->wait_ms);
    struct pawl_lock *other = NULL;
    struct done done = { 0 };
    struct done more = { 0 };
    int64_t asked_ms = now_ms();
    uint64_t id;

    if (held == NULL)
        return;
    id = ask_for(stage, &done);
    if (went(stage, pawl_lock_acquire(stage->client, "other", 5, &opts, &other), 0))
        (void)pawl_lock_extend_async(other, stage->lease_ms, on_done, &more);
    (void)LIMITED(stage, stage->opts.release_timeout_ms, (pawl_client_close(stage->client), 0));
    stage->client = NULL;
    if (id != 0) {
        assert_int_equal(done.n, 1);
        /* To ask for the other lock may have taken as long as this one was waited for. */
        if (done.result != PAWL_TIMEOUT || now_ms() < asked_ms + stage->wait_ms)
            (void)went(stage, done.result, PAWL_ECLOSED);
    }
    if (other != NULL)
        EXPECT_RESULT(pawl_lock_check(other), PAWL_ECLOSED);
    pawl_lock_free(other);
    put(stage, held, 0);
}

const struct scene scenes[] = {
    { "open", open_and_close, NOBODY, BY_SOCKET },
    { "open by name", open_and_close, NOBODY, BY_NAME },
    { "open with TLS", open_and_close, NOBODY, BY_TLS },
    { "take twice", take_twice, ONE_CLIENT, BY_SOCKET },
    { "extend", extend, ONE_CLIENT, BY_SOCKET },
    { "renew", renew, ONE_CLIENT, BY_SOCKET },
    { "write fenced", write_fenced, ONE_CLIENT, BY_SOCKET },
    { "busy", meet_a_busy_lock, TWO_CLIENTS, BY_SOCKET },
    { "hand over", handoff, TWO_CLIENTS, BY_SOCKET },
    { "cancel", cancel_a_wait, TWO_CLIENTS, BY_SOCKET },
    { "completions", use_completions, ONE_CLIENT, BY_SOCKET },
    { "force", force, TWO_CLIENTS, BY_SOCKET },
    { "hold too long", hold_too_long, ONE_CLIENT, BY_SOCKET },
    { "close", close_in_the_middle, TWO_CLIENTS, BY_SOCKET },
};
const size_t n_scenes = N_OF(scenes);
