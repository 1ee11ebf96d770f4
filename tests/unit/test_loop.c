/* Tests of the event loop. */
#include <pthread.h>
#include <sched.h>
#include <stdatomic.h>
#include <sys/socket.h>
#include <unistd.h>

#include "unit.h"

#include "net/loop.h"

struct late {
    struct pawli_loop *loop;
    struct pawli_timer timer;
    int n_flushed;
    int n_fired;
};

static void fired(struct pawli_timer *timer)
{
    PAWLI_CONTAINER(timer, struct late, timer)->n_fired++;
}

/* Sets a retry timer, as a failed write does. */
static void flush(void *arg)
{
    struct late *late = arg;

    if (late->n_flushed++ == 0)
        pawli_loop_timer_set(late->loop, &late->timer, pawli_boot_ns() + 5 * MS);
}

static void timer_set_during_flush_wakes_the_loop(void **state)
{
    struct late late = { .timer.fire = fired };
    int64_t begin_ns;

    (void)state;
    assert_int_equal(pawli_loop_new(&late.loop), 0);
    pawli_loop_on_flush(late.loop, flush, &late);
    begin_ns = pawli_boot_ns();
    pawli_loop_run(late.loop, begin_ns + 20000 * MS);
    assert_true(pawli_boot_ns() - begin_ns < 10000 * MS);
    assert_int_equal(late.n_fired, 1);
    pawli_loop_free(late.loop);
}

static void a_loop_whose_descriptors_were_closed_does_not_spin(void **state)
{
    int first = dup(STDERR_FILENO);
    struct pawli_loop *loop;
    int64_t begin_ns;

    (void)state;
    assert_true(first >= 0);
    (void)close(first);
    assert_int_equal(pawli_loop_new(&loop), 0);
    assert_int_equal(close_range((unsigned)first, ~0u, 0), 0);
    begin_ns = pawli_boot_ns();
    pawli_loop_run(loop, 0);
    assert_true(pawli_boot_ns() - begin_ns > 50 * MS);
    pawli_loop_free(loop);
}

#define N_READERS 20

struct reader {
    struct pawli_watch watch;
    struct reader *victim;
    int n_ready;
};

static void remove_victim(struct pawli_watch *watch, unsigned what)
{
    struct reader *reader = PAWLI_CONTAINER(watch, struct reader, watch);

    assert_int_equal(what, PAWLI_IN);
    reader->n_ready++;
    if (reader->victim != NULL)
        pawli_loop_unwatch(&reader->victim->watch);
}

/* Readers i and i + 10 remove each other, for even i. All others stay. */
static void removing_watches_in_a_callback_skips_no_other(void **state)
{
    struct reader readers[N_READERS] = { 0 };
    struct pawli_loop *loop;
    int ends[2];

    (void)state;
    assert_int_equal(pawli_loop_new(&loop), 0);
    assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, ends), 0);
    (void)close(ends[1]);
    for (int i = 0; i < N_READERS; i++) {
        readers[i].watch.ready = remove_victim;
        readers[i].victim = i % 2 == 0 ? &readers[(i + N_READERS / 2) % N_READERS] : NULL;
        assert_int_equal(pawli_loop_watch(loop, &readers[i].watch, ends[0], PAWLI_IN), 0);
    }
    pawli_loop_run(loop, 0);
    for (int i = 0; i < N_READERS; i++)
        assert_int_equal(readers[i].n_ready + (i % 2 == 0 ? readers[i].victim->n_ready : 0), 1);
    (void)close(ends[0]);
    pawli_loop_free(loop);
}

/* ---- Corking ---- */

#define LONG_NS (20000 * MS)

static struct {
    struct pawli_loop *loop;
    struct pawli_task tasks[32];
    int n_announced;
    int n_run;
} burst;

static void count_run(struct pawli_task *task)
{
    (void)task;
    burst.n_run++;
}

static void count_announcement(void *arg)
{
    (void)arg;
    burst.n_announced++;
}

static void begin_burst(int64_t cork_ns)
{
    memset(&burst, 0, sizeof burst);
    assert_int_equal(pawli_loop_new(&burst.loop), 0);
    pawli_loop_on_post(burst.loop, count_announcement, NULL);
    pawli_loop_cork(burst.loop, pawli_boot_ns() + cork_ns, false);
}

static void post_tasks(size_t from, size_t to)
{
    for (size_t i = from; i < to; i++) {
        burst.tasks[i].run = count_run;
        pawli_loop_post(burst.loop, &burst.tasks[i]);
    }
}

/* Runs one iteration, which must run @n_tasks without waiting for a timeout. */
static void end_burst(int n_tasks)
{
    int64_t begin_ns = pawli_boot_ns();

    pawli_loop_run(burst.loop, begin_ns + LONG_NS);
    assert_true(pawli_boot_ns() - begin_ns < LONG_NS / 2);
    assert_int_equal(burst.n_run, n_tasks);
    pawli_loop_free(burst.loop);
}

static void a_lone_task_runs_when_the_cork_ends(void **state)
{
    (void)state;
    begin_burst(20 * MS);
    post_tasks(0, 1);
    end_burst(1);
}

static void corked_tasks_are_due_when_uncorked_or_many(void **state)
{
    (void)state;
    begin_burst(LONG_NS);
    post_tasks(0, 1);
    assert_int_equal(burst.n_announced, 0);
    pawli_loop_cork(burst.loop, 0, false);
    assert_int_equal(burst.n_announced, 1);
    end_burst(1);

    begin_burst(LONG_NS);
    post_tasks(0, 32);
    assert_int_equal(burst.n_announced, 1);
    end_burst(32);
}

static void an_urgent_task_is_due_despite_a_cork(void **state)
{
    (void)state;
    begin_burst(LONG_NS);
    burst.tasks[0].is_urgent = true;
    post_tasks(0, 1);
    assert_int_equal(burst.n_announced, 1);
    pawli_loop_work(burst.loop);
    assert_int_equal(burst.n_run, 1);

    post_tasks(1, 2);
    assert_int_equal(burst.n_announced, 1); /* the cork holds later tasks back again */
    burst.tasks[2].is_urgent = true;
    post_tasks(2, 3);
    end_burst(3);
}

/* A thread that sleeps in the loop, and what a borrower's task leaves for it. */
static struct sleeper {
    struct pawli_loop *loop;
    pthread_t thread;
    pthread_t task_thread;
    struct pawli_timer timer;
    struct pawli_watch watch;
    int fds[2];
    atomic_bool is_served;
} sleeper;

static void *sleep_until_served(void *arg)
{
    while (!sleeper.is_served)
        pawli_loop_run(sleeper.loop, PAWLI_NEVER);
    return arg;
}

static void serve_timer(struct pawli_timer *timer)
{
    (void)timer;
    sleeper.is_served = true;
}

static void serve_watch(struct pawli_watch *watch, unsigned what)
{
    (void)what;
    pawli_loop_unwatch(watch);
    sleeper.is_served = true;
}

static void set_timer(struct pawli_task *task)
{
    (void)task;
    sleeper.task_thread = pthread_self();
    pawli_loop_timer_set(sleeper.loop, &sleeper.timer, pawli_boot_ns() + 5 * MS);
}

static void add_watch(struct pawli_task *task)
{
    (void)task;
    sleeper.task_thread = pthread_self();
    assert_int_equal(pawli_loop_watch(sleeper.loop, &sleeper.watch, sleeper.fds[0], PAWLI_OUT), 0);
}

static void borrower_runs_the_task_and_the_sleeper_serves_what_it_leaves(void **state)
{
    struct pawli_task tasks[] = { { .run = set_timer, .is_quiet = true },
                                  { .run = add_watch, .is_quiet = true } };

    (void)state;
    for (size_t i = 0; i < 2; i++) {
        sleeper = (struct sleeper){ .timer.fire = serve_timer, .watch.ready = serve_watch };
        assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, sleeper.fds), 0);
        assert_int_equal(pawli_loop_new(&sleeper.loop), 0);
        assert_false(pawli_loop_borrow(sleeper.loop));
        assert_int_equal(pthread_create(&sleeper.thread, NULL, sleep_until_served, NULL), 0);
        while (!pawli_loop_borrow(sleeper.loop))
            (void)sched_yield();
        pawli_loop_post(sleeper.loop, &tasks[i]);
        assert_true(pawli_loop_borrow(sleeper.loop));
        assert_true(pthread_equal(sleeper.task_thread, pthread_self()));
        assert_int_equal(pthread_join(sleeper.thread, NULL), 0);
        pawli_loop_free(sleeper.loop);
        (void)close(sleeper.fds[0]);
        (void)close(sleeper.fds[1]);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(timer_set_during_flush_wakes_the_loop),
        cmocka_unit_test(a_loop_whose_descriptors_were_closed_does_not_spin),
        cmocka_unit_test(removing_watches_in_a_callback_skips_no_other),
        cmocka_unit_test(a_lone_task_runs_when_the_cork_ends),
        cmocka_unit_test(corked_tasks_are_due_when_uncorked_or_many),
        cmocka_unit_test(an_urgent_task_is_due_despite_a_cork),
        cmocka_unit_test(borrower_runs_the_task_and_the_sleeper_serves_what_it_leaves),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
