/* Completions run exactly once and only in dispatch. Callbacks may call the API. */
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <string.h>

#include "fixture.h"

static void on_done(void *waiter, int result)
{
    waiter_complete(waiter, result, NULL);
}

static void on_inspected(void *waiter, int result, struct pawl_lock_info *info)
{
    if (result == PAWL_OK)
        assert_string_equal(info->holders[0]->owner, pawl_owner_text(owner));
    pawl_lock_info_free(info);
    on_done(waiter, result);
}

static void start(struct pawl_lock_options options, pawl_acquire_cb callback, void *arg)
{
    EXPECT(pawl_lock_acquire_async(client_a, name, &options, callback, arg, NULL), PAWL_OK);
}

static void start_inspect(pawl_inspect_cb callback, struct waiter *waiter)
{
    EXPECT(pawl_inspect_async(client_a, name, callback, waiter), PAWL_OK);
}

TEST(each_asynchronous_call_completes_in_dispatch)
{
    struct waiter acquired, extended = { 0 }, inspected = { 0 }, released = { 0 };

    waiter_start(&acquired, client_a, options_for(owner));
    EVENTUALLY(TIMEOUT_MS, fd_readable(pawl_client_fd(client_a)));
    assert_false(acquired.done);
    EXPECT(waiter_result(&acquired), PAWL_OK);
    assert_false(fd_readable(pawl_client_fd(client_a)));
    if (supports(PAWL_CAP_EXTEND)) {
        EXPECT(pawl_lock_extend_async(acquired.lock, 20000, on_done, &extended), PAWL_OK);
        EXPECT(waiter_result(&extended), PAWL_OK);
    }
    start_inspect(on_inspected, &inspected);
    EXPECT(waiter_result(&inspected), PAWL_OK);
    EXPECT(pawl_lock_release_async(acquired.lock, on_done, &released), PAWL_OK);
    pawl_lock_free(acquired.lock);
    EXPECT(waiter_result(&released), PAWL_OK);
    assert_false(is_locked());
}

TEST(asynchronous_release_needs_no_completion)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));

    EXPECT(pawl_lock_release_async(lock, NULL, NULL), PAWL_OK);
    EXPECT(release(lock), PAWL_ENOTHELD);
    EVENTUALLY(TIMEOUT_MS, !is_locked());
    assert_int_equal(pawl_client_dispatch(client_a, 0), 0);
}

static void free_and_count(void *n_granted, int result, struct pawl_lock *lock)
{
    EXPECT(result, PAWL_OK);
    pawl_lock_free(lock);
    ++*(int *)n_granted;
}

TEST(load_concurrent_acquires_each_complete_once)
{
    enum { COUNT = 200 };
    size_t base_len = strlen(name);
    int n_granted = 0;

    for (int i = 0; i < COUNT; i++) {
        (void)snprintf(name + base_len, sizeof name - base_len, "/%d", i % (COUNT / 2));
        start(options_for(NULL), free_and_count, &n_granted);
    }
    EVENTUALLY(TIMEOUT_MS, pawl_client_dispatch(client_a, 0) >= 0 && n_granted == COUNT);
    ALWAYS(100, pawl_client_dispatch(client_a, 0) == 0);
}

/* Starts another call, whose completion becomes pending while this one runs. */
static void dispatch_inside(void *inner, int result, struct pawl_lock *lock)
{
    EXPECT(result, PAWL_OK);
    start_inspect(on_inspected, inner);
    EXPECT(release(acquire(client_a, options_for(owner))), PAWL_STILL_HELD);
    EVENTUALLY(TIMEOUT_MS, fd_readable(pawl_client_fd(client_a))); /* For another thread. */
    ALWAYS(100, !waiter_is_done(inner));
    EXPECT(release(lock), PAWL_OK);
}

TEST(completion_can_make_calls_but_a_nested_dispatch_runs_nothing)
{
    struct waiter inner = { 0 };

    start(options_for(owner), dispatch_inside, &inner);
    EXPECT(waiter_result(&inner), PAWL_OK);
}

TEST(grant_that_expires_before_dispatch_fails)
{
    struct pawl_lock_options options = with_short_lease(options_for(NULL));
    struct waiter late;

    options.flags = PAWL_NO_RENEW;
    waiter_start(&late, client_a, options);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).acquires == 1);
    struct pawl_lock *next = acquire(client_b, options_for(NULL));
    EXPECT(waiter_result(&late), PAWL_EINDETERMINATE);
    assert_null(late.lock);
    EXPECT(release(next), PAWL_OK);
}

TEST(closing_a_client_fails_and_releases_an_undelivered_grant)
{
    struct pawl_client *client = open_client();
    struct pawl_lock_options options = options_for(NULL);
    struct waiter waiter;

    if (supports(PAWL_CAP_MIN_HOLD))
        options.min_hold_ms = 600000; /* Does not apply, because no work was done. */
    waiter_start(&waiter, client, options);
    EVENTUALLY(TIMEOUT_MS, stats_of(client).acquires == 1);
    pawl_client_close(client);
    EXPECT(waiter.result, PAWL_ECLOSED);
    assert_null(waiter.lock);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

static void complete_slowly(void *has_begun, int result, struct pawl_lock *lock)
{
    (void)result;
    atomic_store((atomic_bool *)has_begun, true);
    pause_ms(300);
    pawl_lock_free(lock);
}

static void *dispatch_one(void *client)
{
    assert_int_equal(pawl_client_dispatch(client, PAWL_FOREVER), 1);
    return NULL;
}

TEST(client_can_be_closed_while_another_thread_runs_a_completion)
{
    atomic_bool has_begun = false;
    pthread_t thread;

    start(options_for(NULL), complete_slowly, &has_begun);
    assert_int_equal(pthread_create(&thread, NULL, dispatch_one, client_a), 0);
    EVENTUALLY(TIMEOUT_MS, has_begun);
    pawl_client_close(client_a);
    client_a = NULL;
    pthread_join(thread, NULL);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
}

static void work_until_lost(void *events, int result, struct pawl_lock *lock)
{
    EXPECT(result, PAWL_OK);
    expect_loss(lock, events, PAWL_ELOST_MAX_HOLD);
    pawl_lock_free(lock);
}

TEST(events_are_held_back_until_the_completion_and_delivered_during_it)
{
    struct events events;
    struct pawl_lock_options options = with_events(options_for(NULL), &events);

    options.lease_ms = options.max_hold_ms = 4500;
    start(options, work_until_lost, &events);
    EVENTUALLY(TIMEOUT_MS, stats_of(client_a).acquires == 1);
    ALWAYS(options.max_hold_ms + 100, events_count(&events, PAWL_EVENT_EXPIRING) == 0);
    assert_int_equal(pawl_client_dispatch(client_a, 0), 1);
    assert_string_equal(events.order, "EL");
}

static void record_and_free(void *events, struct pawl_lock *lock, enum pawl_event event, int result)
{
    (void)release(lock);
    on_event(events, NULL, event, result);
}

TEST(event_callback_can_free_its_lock)
{
    struct events events;
    struct pawl_lock_options options = with_events(with_short_lease(options_for(NULL)), &events);

    options.max_hold_ms = SHORT_LEASE_MS;
    options.on_event = record_and_free;
    (void)acquire(client_a, options);
    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_EXPIRING) == 1);
    ALWAYS(SHORT_LEASE_MS / 2, events_count(&events, PAWL_EVENT_LOST) == 0);

    options.max_hold_ms = PAWL_UNLIMITED;
    (void)acquire(client_a, options);
    force_release_now();
    EVENTUALLY(TIMEOUT_MS, events_count(&events, PAWL_EVENT_LOST) == 1);
}
