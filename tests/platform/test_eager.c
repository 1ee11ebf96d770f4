/* PAWL_EAGER: when an asynchronous call waits for its result, and when it must not. */
#include "lib/fixture.h"

#include <stdatomic.h>
#include <sys/resource.h>

#define LONG_MS 60000
/* Many more than it takes until a lone caller waits. */
#define N_GRANTS 100

static const struct pawl_client_options eager = { PAWL_SIZE, .flags = PAWL_EAGER };

/* Acquires and releases once. Returns how many of the two callbacks ran inside their call. */
static int use_lock(struct pawl_client *client)
{
    struct done acquired = { 0 }, released = { 0 };
    int n_immediate;

    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", NULL, on_acquired, &acquired, NULL), 0);
    n_immediate = acquired.n;
    await_done(client, &acquired, LONG_MS);
    EXPECT_RESULT(acquired.result, 0);
    EXPECT_RESULT(pawl_lock_release_async(acquired.lock, on_done, &released), 0);
    n_immediate += released.n;
    await_done(client, &released, LONG_MS);
    EXPECT_RESULT(released.result, 0);
    assert_int_equal(acquired.n + released.n, 2);
    pawl_lock_free(acquired.lock);
    return n_immediate;
}

static void use_lock_until_immediate(struct pawl_client *client)
{
    for (int64_t end_ms = now_ms() + LONG_MS; use_lock(client) < 2;)
        assert_true(now_ms() < end_ms);
}

static void expect_no_immediate_result(struct pawl_client *client, int n_grants)
{
    for (int i = 0; i < n_grants; i++)
        assert_int_equal(use_lock(client), 0);
}

static void lone_caller_gets_results_at_once_but_not_for_ever(void **state)
{
    struct pawl_client *client = open_client("memory://turns", &eager);

    (void)state;
    for (int i = 0; i < 20; i++) {
        use_lock_until_immediate(client);
        /* A slow machine only ends the turn of 2 ms after fewer calls. */
        for (int64_t first_ms = now_ms(), began_ms = first_ms; use_lock(client) == 2;
             began_ms = now_ms())
            assert_in_range(began_ms - first_ms, 0, 3);
    }
    pawl_client_close(client);
}

static void client_without_the_flag_and_file_store_never_wait(void **state)
{
    char folder[256], url[300];
    struct pawl_client *client = open_client("memory://plain", NULL);

    (void)state;
    expect_no_immediate_result(client, N_GRANTS);
    pawl_client_close(client);
    make_folder(folder, sizeof folder);
    snprintf(url, sizeof url, "file://%s", folder);
    client = open_client(url, &eager);
    expect_no_immediate_result(client, N_GRANTS);
    pawl_client_close(client);
    remove_folder(folder);
}

static void call_beside_another_does_not_wait(void **state)
{
    struct pawl_client *client = open_client("memory://beside", &eager);
    struct pawl_lock *held = acquire_ok(client, "other", 0, 0);
    struct pawl_lock_options opts = lock_options(0, LONG_MS);
    struct done waiter = { 0 };

    (void)state;
    use_lock_until_immediate(client);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "other", &opts, on_acquired, &waiter, NULL), 0);
    expect_no_immediate_result(client, N_GRANTS);
    EXPECT_RESULT(release_and_free(held), 0);
    await_done(client, &waiter, LONG_MS);
    EXPECT_RESULT(release_and_free(waiter.lock), 0);
    use_lock_until_immediate(client);
    pawl_client_close(client);
}

static void call_after_a_pause_or_behind_a_cork_does_not_wait(void **state)
{
    struct pawl_client *client = open_client("memory://pause", &eager);
    unsigned n_immediate = 0;

    (void)state;
    use_lock_until_immediate(client);
    pause_ms(5);
    expect_no_immediate_result(client, 1);
    for (int i = 0; i < 20; i++) {
        struct done done = { 0 };

        use_lock_until_immediate(client);
        EXPECT_RESULT(pawl_client_cork(client, 1), 0);
        EXPECT_RESULT(pawl_lock_acquire_async(client, "job", NULL, on_acquired, &done, NULL), 0);
        n_immediate += done.n != 0;
        EXPECT_RESULT(pawl_client_cork(client, 0), 0);
        await_done(client, &done, LONG_MS);
        EXPECT_RESULT(release_and_free(done.lock), 0);
    }
    assert_in_range(n_immediate, 0, 10); /* a cork expires if this thread is preempted */
    pawl_client_close(client);
}

static long n_sleeps(void)
{
    struct rusage usage;

    assert_int_equal(getrusage(RUSAGE_THREAD, &usage), 0);
    return usage.ru_nvcsw;
}

static void distant_store_is_never_waited_for(void **state)
{
    struct server *s = *state;
    struct relay *relay = relay_start(s->socket);
    struct pawl_client *client;
    unsigned n_blocked = 0;

    relay_delay(relay, RELAY_DOWN, 2, 2);
    client = open_client(relay_url(relay), &eager);
    for (int i = 0; i < N_GRANTS; i++) {
        struct done done = { 0 };
        long before = n_sleeps();

        EXPECT_RESULT(pawl_inspect_async(client, "job", on_inspected, &done), 0);
        n_blocked += n_sleeps() != before;
        await_done(client, &done, LONG_MS);
        pawl_lock_info_free(done.info);
    }
    assert_in_range(n_blocked, 0, N_GRANTS / 2); /* a mutex can put the thread to sleep too */
    pawl_client_close(client);
    relay_free(relay);
}

static void call_returns_if_the_store_falls_silent(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, &eager);
    struct done done = { 0 };

    use_lock_until_immediate(client);
    server_pause(s);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", NULL, on_acquired, &done, NULL), 0);
    assert_int_equal(done.n, 0);
    server_resume(s);
    await_done(client, &done, LONG_MS);
    EXPECT_RESULT(release_and_free(done.lock), 0);
    pawl_client_close(client);
}

/* ---- Callers in several threads, beside a thread that dispatches ---- */

struct crowd {
    struct pawl_client *client;
    atomic_bool is_over;
    atomic_int n_inside;
    atomic_int n_faults;
};

struct result {
    pthread_mutex_t mutex;
    pthread_cond_t arrived;
    int n;
    struct pawl_lock *lock;
};

static void store_result(void *arg, int code, struct pawl_lock *lock)
{
    struct result *result = arg;

    (void)code;
    pthread_mutex_lock(&result->mutex);
    result->n++;
    result->lock = lock;
    pthread_cond_signal(&result->arrived);
    pthread_mutex_unlock(&result->mutex);
}

static void *acquire_and_cancel(void *arg)
{
    struct crowd *crowd = arg;
    struct pawl_lock_options opts = lock_options(0, LONG_MS);
    struct result result = { PTHREAD_MUTEX_INITIALIZER, PTHREAD_COND_INITIALIZER, 0, NULL };

    for (int i = 1; i <= 300; i++) {
        bool cancels = i % 7 == 0;
        uint64_t id;

        if (pawl_lock_acquire_async(crowd->client, "hot", &opts, store_result, &result, &id) != 0)
            abort();
        if (cancels)
            (void)pawl_cancel(crowd->client, id);
        pthread_mutex_lock(&result.mutex);
        while (result.n < i)
            pthread_cond_wait(&result.arrived, &result.mutex);
        pthread_mutex_unlock(&result.mutex);
        crowd->n_faults += result.n != i || (result.lock == NULL && !cancels);
        if (result.lock == NULL)
            continue;
        crowd->n_faults += crowd->n_inside++ != 0;
        crowd->n_inside--;
        crowd->n_faults += release_and_free(result.lock) != 0;
    }
    return NULL;
}

static void *dispatch(void *arg)
{
    struct crowd *crowd = arg;

    while (!crowd->is_over)
        (void)pawl_client_dispatch(crowd->client, PAWL_FOREVER);
    return NULL;
}

static void each_call_of_any_number_of_threads_completes_once(void **state)
{
    struct server *s = *state;
    struct crowd crowd = { .client = open_client(s->url, &eager) };
    pthread_t dispatcher, callers[4];

    assert_int_equal(pthread_create(&dispatcher, NULL, dispatch, &crowd), 0);
    for (size_t n = 1; n <= N_OF(callers); n++) {
        for (size_t i = 0; i < n; i++)
            assert_int_equal(pthread_create(&callers[i], NULL, acquire_and_cancel, &crowd), 0);
        for (size_t i = 0; i < n; i++)
            pthread_join(callers[i], NULL);
    }
    crowd.is_over = true;
    EXPECT_RESULT(pawl_client_wake(crowd.client), 0);
    pthread_join(dispatcher, NULL);
    assert_int_equal(crowd.n_faults, 0);
    pawl_client_close(crowd.client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(lone_caller_gets_results_at_once_but_not_for_ever),
        SERVED(client_without_the_flag_and_file_store_never_wait),
        SERVED(call_beside_another_does_not_wait),
        SERVED(call_after_a_pause_or_behind_a_cork_does_not_wait),
        SERVED(distant_store_is_never_waited_for),
        SERVED(call_returns_if_the_store_falls_silent),
        SERVED(each_call_of_any_number_of_threads_completes_once),
    };

    return RUN_SERVED(tests);
}
