/* Thread safety and signals. */
#include "lib/fixture.h"

#include <dirent.h>
#include <signal.h>
#include <stdatomic.h>
#include <time.h>
#include <unistd.h>

static void *open_use_close(void *arg)
{
    const char *url = arg;

    for (int i = 0; i < 10; i++) {
        struct pawl_client *client = NULL;
        struct pawl_lock_options opts = lock_options(1000, 0);
        struct pawl_lock *lock = NULL;
        char key[32];

        if (pawl_client_open(url, NULL, &client) != 0)
            return (void *)url;
        snprintf(key, sizeof key, "own%lx", (unsigned long)pthread_self());
        if (pawl_lock_acquire(client, key, &opts, &lock) != 0)
            return (void *)url;
        if (i % 2 == 0)
            pawl_lock_free(lock);
        pawl_client_close(client);
        if (i % 2 != 0)
            pawl_lock_free(lock);
    }
    return NULL;
}

static size_t entries(const char *path)
{
    DIR *dir = opendir(path);
    size_t n = 0;

    assert_non_null(dir);
    while (readdir(dir) != NULL)
        n++;
    closedir(dir);
    return n;
}

static void open_and_close_leak_nothing(void **state)
{
    enum { N = 8 };
    struct server *s = *state;
    size_t n_fds;
    size_t n_threads;
    pthread_t threads[N];
    void *failed;

    assert_int_equal(leftovers(s), 0); /* opens the admin connection */
    start_sanitizer_thread();
    n_threads = entries("/proc/self/task");
    n_fds = entries("/proc/self/fd");
    for (int i = 0; i < N; i++)
        assert_int_equal(pthread_create(&threads[i], NULL, open_use_close, s->url), 0);
    for (int i = 0; i < N; i++) {
        pthread_join(threads[i], &failed);
        assert_null(failed);
    }
    assert_int_equal(entries("/proc/self/fd"), n_fds);
    EVENTUALLY(2000, entries("/proc/self/task") == n_threads);
    assert_int_equal(leftovers(s), 0);
}

/* Cuts connections at many byte offsets, to expose use-after-free bugs. */
static void connections_that_die_at_any_step(void **state)
{
    int rounds = rounds_of(150, 40, 10000);
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);

    for (int i = 0; i < rounds; i++) {
        struct pawl_client *client = open_only(relay_url(relay), NULL);
        struct done done = { 0 };
        struct pawl_lock_options opts = lock_options(1000, 200);

        relay_cut_after(relay, i % 2 == 0 ? RELAY_UP : RELAY_DOWN, (size_t)(i * 7 % 700 + 1));
        if (i % 3 == 0)
            EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, NULL),
                          0);
        if (i % 5 == 0)
            relay_refuse(relay, true);
        if (i % 2 == 0)
            pause_ms(i % 7);
        pawl_client_close(client);
        assert_int_equal(done.n, i % 3 == 0);
        pawl_lock_free(done.lock);
        relay_refuse(relay, false);
    }
    EVENTUALLY(3000, !exists(s, "job"));
    relay_free(relay);
}

/* ---- the waiting dispatch ---- */

struct dispatcher {
    struct pawl_client *client;
    pthread_t thread;
    _Atomic pid_t tid;
    int result;
};

static void *dispatch_forever(void *arg)
{
    struct dispatcher *d = arg;

    d->tid = gettid();
    d->result = pawl_client_dispatch(d->client, PAWL_FOREVER);
    return NULL;
}

static bool is_asleep(pid_t tid)
{
    char text[256];
    char state = 0;
    FILE *file;

    snprintf(text, sizeof text, "/proc/self/task/%d/stat", (int)tid);
    file = fopen(text, "r");
    assert_non_null(file);
    assert_int_equal(fscanf(file, "%*d %*s %c", &state), 1);
    fclose(file);
    return state == 'S';
}

/* A dispatcher first sleeps in the event loop, and later leaves the loop to the engine thread. */
static const int64_t wait_phases_ms[] = { 5, 200 };

static void start_dispatcher(struct dispatcher *d, struct pawl_client *client, int64_t phase_ms)
{
    *d = (struct dispatcher){ .client = client };
    assert_int_equal(pthread_create(&d->thread, NULL, dispatch_forever, d), 0);
    EVENTUALLY(5000, d->tid != 0 && is_asleep(d->tid));
    pause_ms(phase_ms);
}

static int join_dispatcher(struct dispatcher *d)
{
    EVENTUALLY(10000, pthread_tryjoin_np(d->thread, NULL) == 0);
    return d->result;
}

static void wake_and_close_end_a_waiting_dispatch(void **state)
{
    struct server *s = *state;
    struct dispatcher d[2];

    for (size_t i = 0; i < N_OF(wait_phases_ms); i++) {
        struct pawl_client *client = open_client(s->url, NULL);

        /* Just after a blocking call, such as the one in open_client(), pawl_client_dispatch() does
         * not wait in the event loop. Let that time pass, so that the test covers such a wait. */
        pause_ms(60);
        start_dispatcher(&d[0], client, wait_phases_ms[i]);
        EXPECT_RESULT(pawl_client_wake(client), 0);
        EXPECT_RESULT(join_dispatcher(&d[0]), 0);

        start_dispatcher(&d[0], client, 0);
        start_dispatcher(&d[1], client, wait_phases_ms[i]);
        pawl_client_close(client);
        EXPECT_RESULT(join_dispatcher(&d[0]), PAWL_ECLOSED);
        EXPECT_RESULT(join_dispatcher(&d[1]), PAWL_ECLOSED);
    }
}

static void completion_ends_a_waiting_dispatch(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(5000, 5000);
    struct dispatcher d;

    for (size_t i = 0; i < N_OF(wait_phases_ms); i++) {
        struct done done = { 0 };

        pause_ms(60);
        start_dispatcher(&d, client, wait_phases_ms[i]);
        EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, NULL), 0);
        assert_int_equal(join_dispatcher(&d), 1);
        EXPECT_RESULT(release_and_free(done.lock), 0);
    }
    pawl_client_close(client);
}

static void early_wakeups_end_exactly_one_wait(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    int64_t began_ms;

    EXPECT_RESULT(pawl_client_wake(client), 0);
    EXPECT_RESULT(pawl_client_wake(client), 0);
    assert_false(fd_readable(pawl_client_fd(client)));
    assert_int_equal(pawl_client_dispatch(client, 0), 0); /* does not consume the wakeup */
    assert_int_equal(pawl_client_dispatch(client, PAWL_FOREVER), 0);
    began_ms = now_ms();
    assert_int_equal(pawl_client_dispatch(client, 100), 0);
    assert_true(now_ms() - began_ms >= 99);
    EXPECT_RESULT(pawl_client_dispatch(client, -5), PAWL_ERANGE);
    EXPECT_RESULT(pawl_client_wake(NULL), PAWL_EINVAL);
    pawl_client_close(client);
}

static void calls_start_even_if_the_client_stays_corked(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct dispatcher d;

    for (size_t i = 0; i < N_OF(wait_phases_ms); i++) {
        struct done done = { 0 };

        pause_ms(60);
        start_dispatcher(&d, client, wait_phases_ms[i]);
        EXPECT_RESULT(pawl_client_cork(client, 1), 0);
        EXPECT_RESULT(pawl_lock_acquire_async(client, "job", NULL, on_acquired, &done, NULL), 0);
        assert_int_equal(join_dispatcher(&d), 1);
        EXPECT_RESULT(release_and_free(done.lock), 0);
    }
    EXPECT_RESULT(pawl_client_cork(NULL, 1), PAWL_EINVAL);
    pawl_client_close(client);
}

/* ---- slow callbacks and stalled threads ---- */

struct blocked_log {
    atomic_bool entered;
    atomic_bool may_return;
    atomic_bool reported_drops;
};

static void log_when_allowed(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                             const char *line)
{
    struct blocked_log *log = arg;

    (void)level;
    (void)line;
    log->entered = true;
    while (!log->may_return)
        pause_ms(2);
    if (kind == PAWL_LOG_KIND_LINES_DROPPED)
        log->reported_drops = true;
}

static void blocked_log_callback_delays_neither_renewals_nor_events(void **state)
{
    enum { N = 200 };
    static struct blocked_log log;
    static struct events events = EVENTS_INIT;
    struct server *s = *state;
    struct pawl_client_options client_opts = { PAWL_SIZE };
    struct pawl_lock_options opts = lock_options(1500, 5000);
    struct pawl_stats stats = { .size = sizeof stats };
    struct pawl_client *client;
    struct pawl_lock *locks[N];

    client_opts.log = log_when_allowed;
    client_opts.log_arg = &log;
    client_opts.log_level = PAWL_LOG_DEBUG;
    client = open_client(s->url, &client_opts);
    EVENTUALLY(5000, log.entered);
    opts.on_event = on_event;
    opts.on_event_arg = &events;
    for (int i = 0; i < N; i++) {
        char name[16];

        snprintf(name, sizeof name, "job%d", i);
        locks[i] = acquire_with(client, name, &opts);
    }
    /* Each renewal logs a line, so this overflows the queue. */
    EVENTUALLY(20000, pawl_client_stats(client, &stats) == 0 && stats.renewals > 1100);
    assert_int_equal(events_count(&events, PAWL_EVENT_LOST), 0);
    assert_int_equal(server_int(s, "DEL job0"), 1);
    EVENTUALLY(10000, events_count(&events, PAWL_EVENT_LOST) == 1);
    log.may_return = true;
    for (int i = 0; i < N; i++)
        pawl_lock_free(locks[i]);
    pawl_client_close(client);
    assert_true(log.reported_drops);
}

static void hold_up(int sig)
{
    struct timespec two_seconds = { .tv_sec = 2 };

    (void)sig;
    while (nanosleep(&two_seconds, &two_seconds) != 0)
        ;
}

static void *wait_for_job(void *client)
{
    struct pawl_lock_options opts = lock_options(5000, 60000);
    struct pawl_lock *lock = NULL;

    EXPECT_RESULT(pawl_lock_acquire(client, "job", &opts, &lock), 0);
    return lock;
}

/*
 * A signal handler, debugger or garbage collector can stall a waiting thread. Other locks must
 * still be renewed.
 */
static void stalled_waiter_does_not_delay_renewal(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 900, 0);
    struct sigaction slow = { .sa_handler = hold_up };
    struct sigaction before;
    pthread_t thread;
    void *next = NULL;

    sigaction(SIGUSR1, &slow, &before);
    pthread_create(&thread, NULL, wait_for_job, client);
    EVENTUALLY(5000, n_queued(s, "job") == 1);
    pause_ms(200);
    pthread_kill(thread, SIGUSR1);
    ALWAYS(1500, pawl_lock_check(lock) == 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pthread_join(thread, &next);
    EXPECT_RESULT(release_and_free(next), 0);
    sigaction(SIGUSR1, &before, NULL);
    pawl_client_close(client);
}

static atomic_int n_reports;

static void report_crash(int sig)
{
    (void)sig;
    atomic_fetch_add(&n_reports, 1);
}

static void crash_once(void *crashed, enum pawl_log_level level, enum pawl_log_kind kind,
                       const char *line)
{
    (void)level;
    (void)kind;
    (void)line;
    if (!atomic_exchange((atomic_bool *)crashed, true))
        raise(SIGSEGV);
}

/* Library threads must not block SIGSEGV, or the application's handler would not run. */
static void crash_in_a_callback_is_reported(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct sigaction report = { .sa_handler = report_crash };
    struct sigaction before;
    atomic_bool crashed = false;

    opts.log = crash_once;
    opts.log_arg = &crashed;
    opts.log_level = PAWL_LOG_DEBUG;
    sigaction(SIGSEGV, &report, &before);
    pawl_client_close(open_client(s->url, &opts));
    sigaction(SIGSEGV, &before, NULL);
    assert_true(crashed);
    assert_int_equal(n_reports, 1);
}

static void need_stack(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                       const char *line)
{
    volatile char room[100 * 1024];

    (void)level;
    (void)kind;
    for (size_t i = 0; i < sizeof room; i += 1024)
        room[i] = line[0];
    atomic_store((atomic_bool *)arg, room[0] == line[0]);
}

/* The log thread needs enough stack even if the process default is small. */
static void callback_stack_ignores_small_default(void **state)
{
    struct server *s = *state;
    struct pawl_client_options opts = { PAWL_SIZE };
    atomic_bool called = false;
    pthread_attr_t before;
    pthread_attr_t small;

    opts.log = need_stack;
    opts.log_arg = &called;
    opts.log_level = PAWL_LOG_DEBUG;
    assert_int_equal(pthread_getattr_default_np(&before), 0);
    pthread_attr_init(&small);
    assert_int_equal(pthread_attr_setstacksize(&small, 64 * 1024), 0);
    assert_int_equal(pthread_setattr_default_np(&small), 0);
    pawl_client_close(open_client(s->url, &opts));
    assert_int_equal(pthread_setattr_default_np(&before), 0);
    pthread_attr_destroy(&small);
    pthread_attr_destroy(&before);
    assert_true(called);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(open_and_close_leak_nothing),
        SERVED(connections_that_die_at_any_step),
        SERVED(wake_and_close_end_a_waiting_dispatch),
        SERVED(completion_ends_a_waiting_dispatch),
        SERVED(early_wakeups_end_exactly_one_wait),
        SERVED(calls_start_even_if_the_client_stays_corked),
        SERVED(blocked_log_callback_delays_neither_renewals_nor_events),
        SERVED(stalled_waiter_does_not_delay_renewal),
        SERVED(crash_in_a_callback_is_reported),
        SERVED(callback_stack_ignores_small_default),
    };

    return RUN_SERVED(tests);
}
