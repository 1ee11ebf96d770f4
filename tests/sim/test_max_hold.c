/* The default maximum hold times, in simulated time. Client 0 holds a lock, and client 1 wants it.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include <pawl_admin.h>

#include "sim.h"

#define CHECK(condition)                                                                           \
    ((condition) ? (void)0 : sim_fail(sim, "line %d: %s", __LINE__, #condition))
#define DAY_S 86400

static struct pawl_owner *owner;
static int64_t start_ns;
static int n_long_hold_events;

struct reply {
    int result;
    void *object;
};

static void run_until_s(int64_t seconds)
{
    sim_run_until(sim, start_ns + seconds * SIM_SECOND);
}

static void run_ms(int64_t duration_ms)
{
    sim_run_until(sim, sim->now_ns + duration_ms * SIM_MS);
}

static void on_event(void *arg, struct pawl_lock *lock, enum pawl_event event, int result)
{
    (void)arg;
    (void)lock;
    (void)result;
    n_long_hold_events += event == PAWL_EVENT_LONG_HOLD;
}

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    *(struct reply *)arg = (struct reply){ result, lock };
}

static void on_inspected(void *arg, int result, struct pawl_lock_info *info)
{
    *(struct reply *)arg = (struct reply){ result, info };
}

/* Makes a call in the process of a client. */
#define IN(number, call)                                                                           \
    do {                                                                                           \
        sim_client_enter(&sim->client[number]);                                                    \
        call;                                                                                      \
        sim_client_leave(&sim->client[number]);                                                    \
    } while (0)

static struct pawl_lock *acquire(int number, struct pawl_lock_options options)
{
    static struct reply reply;

    reply = (struct reply){ PAWL_EINDETERMINATE, NULL };
    IN(number, CHECK(pawl_lock_acquire_async(sim->client[number].pawl, sim_lock_name(0), &options,
                                             on_acquired, &reply, NULL) == PAWL_OK));
    while (reply.result == PAWL_EINDETERMINATE && !sim_failed(sim))
        run_ms(10);
    CHECK(reply.result == PAWL_OK || reply.result == PAWL_EBUSY);
    return reply.object;
}

static struct pawl_lock *hold(unsigned flags, int64_t max_hold_ms)
{
    return acquire(0,
                   (struct pawl_lock_options){ PAWL_SIZE, .owner = owner, .flags = flags,
                                               .max_hold_ms = max_hold_ms, .on_event = on_event });
}

static void release(int number, struct pawl_lock *lock)
{
    IN(number, pawl_lock_free(lock));
    run_ms(100);
}

static bool other_gets_it(int64_t wait_ms)
{
    struct pawl_lock *lock =
        acquire(1, (struct pawl_lock_options){ PAWL_SIZE, .wait_ms = wait_ms });

    release(1, lock);
    return lock != NULL;
}

static int state_at(int64_t seconds, struct pawl_lock *lock)
{
    int result;

    run_until_s(seconds);
    IN(0, result = pawl_lock_check(lock));
    return result;
}

/* Returns whether the store shows a long hold. The holder's statistics must agree. */
static bool is_long_hold(void)
{
    struct pawl_stats stats = { .size = sizeof stats };
    struct reply reply = { 0 };
    struct pawl_lock_info *info;
    bool is_long;

    IN(1, CHECK(pawl_inspect_async(sim->client[1].pawl, sim_lock_name(0), on_inspected, &reply) ==
                PAWL_OK));
    run_ms(5000);
    IN(0, CHECK(pawl_client_stats(sim->client[0].pawl, &stats) == PAWL_OK));
    info = reply.object;
    is_long = info != NULL && info->holders[0]->long_hold;
    CHECK(stats.long_holds == (uint64_t)is_long);
    pawl_lock_info_free(info);
    return is_long;
}

static void check_end(struct pawl_lock *lock, int64_t seconds)
{
    CHECK(state_at(seconds - 1, lock) == PAWL_OK);
    CHECK(state_at(seconds + 2, lock) == PAWL_EXPIRING);
    CHECK(state_at(seconds + 7, lock) == PAWL_ELOST_MAX_HOLD);
    CHECK(other_gets_it(PAWL_NO_WAIT));
    CHECK(!is_long_hold());
    release(0, lock);
}

/* ---- Workloads ---- */

static void work_has_24_hours_and_is_reported_once_others_want_it(void)
{
    struct pawl_lock *lock = hold(0, 0);

    run_until_s(170);
    CHECK(!other_gets_it(PAWL_NO_WAIT) && n_long_hold_events == 0);
    run_until_s(200);
    CHECK(!is_long_hold() && n_long_hold_events == 1);
    CHECK(!other_gets_it(PAWL_NO_WAIT));
    CHECK(is_long_hold());
    check_end(lock, DAY_S);
    CHECK(n_long_hold_events == 1);
}

static void explicit_limit_applies_and_is_not_reported(void)
{
    struct pawl_lock *lock = hold(PAWL_SHORT_HOLD, 600000);

    run_until_s(200);
    IN(0, CHECK(pawl_lock_set_short_hold(lock, 0) == PAWL_OK));
    CHECK(!other_gets_it(PAWL_NO_WAIT) && !other_gets_it(5000));
    CHECK(!is_long_hold() && n_long_hold_events == 0);
    check_end(lock, 600);
}

static void request_has_3_minutes(void)
{
    check_end(hold(PAWL_SHORT_HOLD, 0), 180);
    CHECK(n_long_hold_events == 0);
}

static void work_that_outlives_its_request_goes_on(void)
{
    struct pawl_lock *lock = hold(PAWL_SHORT_HOLD, 0);

    run_until_s(179);
    IN(0, CHECK(pawl_lock_set_short_hold(lock, 0) == PAWL_OK));
    CHECK(state_at(1000, lock) == PAWL_OK && n_long_hold_events == 1);
    CHECK(!other_gets_it(5000));
    release(0, lock);
}

static void dropped_handle_gets_its_grace_period(void)
{
    struct pawl_lock *lock = hold(0, 0);

    run_until_s(300);
    IN(0, CHECK(pawl_lock_set_short_hold(lock, 1) == PAWL_OK));
    CHECK(state_at(304, lock) == PAWL_EXPIRING);
    CHECK(state_at(306, lock) == PAWL_ELOST_MAX_HOLD);
    release(0, lock);
}

static void dropped_reentry_ends_only_after_the_outer_work(void)
{
    struct pawl_lock *outer = hold(0, 0), *inner = hold(0, 0);

    run_until_s(200);
    IN(0, CHECK(pawl_lock_set_short_hold(inner, 1) == PAWL_OK));
    CHECK(state_at(400, outer) == PAWL_OK);
    release(0, outer);
    CHECK(state_at(407, inner) == PAWL_ELOST_MAX_HOLD);
    release(0, inner);
}

static void late_reentry_learns_of_the_long_hold_once_it_is_alone(void)
{
    struct pawl_lock *outer = hold(0, 0), *inner;

    run_until_s(200);
    inner = hold(0, 0);
    CHECK(n_long_hold_events == 1);
    release(0, outer);
    CHECK(n_long_hold_events == 2);
    release(0, inner);
}

static void check_kept_lock_ends_at_a_try(unsigned flags)
{
    struct pawl_lock *lock = hold(flags, 0);

    IN(0, CHECK(pawl_lock_keep(lock) == PAWL_OK));
    run_until_s(170);
    CHECK(!other_gets_it(PAWL_NO_WAIT));
    CHECK(state_at(500, lock) == PAWL_OK && n_long_hold_events == 0);
    CHECK(!other_gets_it(PAWL_NO_WAIT));
    CHECK(state_at(507, lock) == PAWL_ELOST_MAX_HOLD);
    release(0, lock);
}

static void kept_lock_ends_at_a_try_after_3_minutes(void)
{
    check_kept_lock_ends_at_a_try(0);
}

static void kept_lock_of_a_request_ends_at_a_try_after_3_minutes(void)
{
    check_kept_lock_ends_at_a_try(PAWL_SHORT_HOLD);
}

static void commit_after_long_work_has_3_minutes_although_others_want_the_lock(void)
{
    struct pawl_lock *lock = hold(0, 0);

    run_until_s(200);
    CHECK(!other_gets_it(PAWL_NO_WAIT));
    run_until_s(400);
    IN(0, CHECK(pawl_lock_keep(lock) == PAWL_OK));
    check_end(lock, 580);
}

static void long_work_that_enters_a_kept_lock_goes_on(void)
{
    struct pawl_lock *kept = hold(0, 0), *working;

    IN(0, CHECK(pawl_lock_keep(kept) == PAWL_OK));
    run_until_s(100);
    working = hold(0, 0);
    run_until_s(200);
    CHECK(!other_gets_it(PAWL_NO_WAIT));
    CHECK(is_long_hold() && state_at(1000, working) == PAWL_OK);
    release(0, working);
    check_end(kept, 1180);
}

/* ---- Running ---- */

struct workload {
    void (*run)(void);
};

static struct fr_lua *lua;
static const struct workload *workload;

static void drive(struct sim_world *w)
{
    run_ms(1000);
    start_ns = w->now_ns;
    n_long_hold_events = 0;
    IN(0, CHECK(pawl_owner_new(NULL, &owner) == PAWL_OK));
    workload->run();
    pawl_owner_free(owner);
}

static void run_workload(void **state)
{
    struct sim_plan plan = { .seed = 1,
                             .n_clients = 2,
                             .n_locks = 1,
                             .lease_ms = 30000,
                             .latency_ns = 200 * SIM_US,
                             .drive = drive };
    struct sim_result result;

    workload = *state;
    sim_run(&plan, lua, false, &result);
    if (result.failure[0] != '\0')
        fail_msg("%s", result.failure);
}

#define WORKLOAD(run)                                                                              \
    ((struct CMUnitTest){ #run, run_workload, NULL, NULL, &(struct workload){ run } })

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORKLOAD(work_has_24_hours_and_is_reported_once_others_want_it),
        WORKLOAD(explicit_limit_applies_and_is_not_reported),
        WORKLOAD(request_has_3_minutes),
        WORKLOAD(work_that_outlives_its_request_goes_on),
        WORKLOAD(dropped_handle_gets_its_grace_period),
        WORKLOAD(dropped_reentry_ends_only_after_the_outer_work),
        WORKLOAD(late_reentry_learns_of_the_long_hold_once_it_is_alone),
        WORKLOAD(kept_lock_ends_at_a_try_after_3_minutes),
        WORKLOAD(kept_lock_of_a_request_ends_at_a_try_after_3_minutes),
        WORKLOAD(commit_after_long_work_has_3_minutes_although_others_want_the_lock),
        WORKLOAD(long_work_that_enters_a_kept_lock_goes_on),
    };
    int n_failed;

    lua = fr_lua_new();
    n_failed = cmocka_run_group_tests(tests, NULL, NULL);
    fr_lua_free(lua);
    return n_failed;
}
