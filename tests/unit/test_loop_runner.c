/* Tests of event loop ownership. */
#include "unit.h"

#include <pthread.h>
#include <stdatomic.h>
#include <time.h>

#include "runtime/loop_runner.h"
#include "net/loop.h"

struct fixture {
    struct pawli_loop *loop;
    struct pawli_runner runner;
    atomic_bool stopped;
};

static bool is_idle(void *arg)
{
    (void)arg;
    return true;
}

static void pause_ms(long ms)
{
    const struct timespec time = { .tv_nsec = ms * 1000000 };

    nanosleep(&time, NULL);
}

static void fixture_init(struct fixture *fx)
{
    assert_int_equal(pawli_loop_new(&fx->loop), 0);
    pawli_runner_init(&fx->runner, fx->loop, is_idle, NULL);
    atomic_init(&fx->stopped, false);
}

static void fixture_done(struct fixture *fx)
{
    pawli_runner_destroy(&fx->runner);
    pawli_loop_free(fx->loop);
}

/* Takes loop ownership from the engine thread. */
static void take(struct fixture *fx)
{
    bool took = false;

    for (int i = 0; i < 2000 && !took; i++) {
        took = pawli_runner_try_enter(&fx->runner);
        if (!took) {
            pawli_loop_wake(fx->loop);
            pause_ms(1);
        }
    }
    assert_true(took);
}

static void *stop(void *arg)
{
    struct fixture *fx = arg;

    pawli_runner_stop(&fx->runner);
    atomic_store(&fx->stopped, true);
    return NULL;
}

static void stop_waits_for_the_loop_owner(void **state)
{
    struct fixture fx;
    pthread_t thread;

    (void)state;
    fixture_init(&fx);
    assert_int_equal(pawli_runner_start(&fx.runner), 0);
    take(&fx);
    assert_int_equal(pthread_create(&thread, NULL, stop, &fx), 0);
    /* Stopping must wake a caller that is blocked in the loop. */
    while (!fx.runner.stop)
        pawli_loop_run(fx.loop, PAWLI_NEVER);
    pause_ms(50);
    assert_false(atomic_load(&fx.stopped));
    pawli_runner_leave(&fx.runner);
    pthread_join(thread, NULL);
    assert_true(atomic_load(&fx.stopped));
    assert_false(pawli_runner_try_enter(&fx.runner));
    fixture_done(&fx);
}

static void wakeup_before_blocking_is_not_lost(void **state)
{
    struct fixture fx;
    int64_t began_ns;

    (void)state;
    fixture_init(&fx);
    began_ns = pawli_boot_ns();
    pawli_loop_wake(fx.loop);
    pawli_loop_run(fx.loop, began_ns + 2000 * PAWLI_NS_PER_MS);
    assert_true(pawli_boot_ns() - began_ns < 1000 * PAWLI_NS_PER_MS);
    /* The wakeup was consumed, so the next iteration blocks. */
    began_ns = pawli_boot_ns();
    pawli_loop_run(fx.loop, began_ns + 20 * PAWLI_NS_PER_MS);
    assert_true(pawli_boot_ns() - began_ns >= 20 * PAWLI_NS_PER_MS);
    fixture_done(&fx);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(stop_waits_for_the_loop_owner),
        cmocka_unit_test(wakeup_before_blocking_is_not_lost),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
