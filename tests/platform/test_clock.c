/* Clock steps on the server (clock_shim.c) and on the client (an interposed clock_gettime). */
#include "lib/fixture.h"

#include <fcntl.h>
#include <stdatomic.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define HOUR_NS (INT64_C(3600) * 1000000000)

/* ---- the client's wall clock ---- */

static _Atomic int64_t wall_offset_ns;

int clock_gettime(clockid_t id, struct timespec *ret_now)
{
    int rc = (int)syscall(SYS_clock_gettime, id, ret_now);

    if (rc == 0 && id == CLOCK_REALTIME) {
        int64_t ns =
            (int64_t)ret_now->tv_sec * 1000000000 + ret_now->tv_nsec + atomic_load(&wall_offset_ns);

        ret_now->tv_sec = ns / 1000000000;
        ret_now->tv_nsec = ns % 1000000000;
    }
    return rc;
}

/* Simulates a VM freeze, which advances REALTIME but not BOOTTIME. */
static void lock_is_unconfirmed_after_freeze(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 20000, 0);

    server_pause(s); /* blocks the confirmation */
    atomic_fetch_add(&wall_offset_ns, HOUR_NS);
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_EUNCONFIRMED);
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_EUNCONFIRMED);
    assert_non_null(strstr(pawl_error_detail(), "this machine was frozen"));
    assert_int_equal(pawl_lock_remaining_ms(lock), 0);
    server_resume(s);
    EVENTUALLY(5000, pawl_lock_check(lock) == 0);
    assert_true(pawl_lock_remaining_ms(lock) > 0);
    assert_int_equal(server_int(s, "EXISTS job"), 1);
    atomic_fetch_add(&wall_offset_ns, HOUR_NS);
    server_do(s, "DEL job"); /* lost during the freeze */
    EVENTUALLY(5000, pawl_lock_check(lock) == PAWL_ELOST_TAKEN);
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

static void step_wall_clock(int64_t by_ms)
{
    atomic_fetch_add(&wall_offset_ns, by_ms * 1000000);
}

/* Steps the clock forward by a tenth of the lease, ten times, while nothing can confirm the lock.
 * Before each step, the clock is set back by @back_ms. */
static void expect_steps_to_add_up(struct server *s, int64_t lease_ms, int64_t back_ms)
{
    struct pawl_client *client = open_client(s->url, NULL);
    int64_t start_ms = now_ms();
    struct pawl_lock *lock = acquire_ok(client, "job", lease_ms, 0);
    int64_t step_ms = lease_ms / 10;

    server_pause(s);
    for (int64_t most_ms = lease_ms - step_ms; most_ms >= 0; most_ms -= step_ms) {
        int64_t left_ms;

        step_wall_clock(-back_ms);
        assert_true(pawl_lock_remaining_ms(lock) <= most_ms + step_ms);
        step_wall_clock(step_ms);
        left_ms = pawl_lock_remaining_ms(lock);
        assert_true(left_ms <= most_ms);
        assert_true(left_ms >= most_ms - (now_ms() - start_ms) - 100);
    }
    assert_true(pawl_lock_check(lock) < 0);
    server_resume(s);
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

static void steps_count_as_elapsed_time(void **state)
{
    expect_steps_to_add_up(*state, 30000, 0);
}

static void steps_count_against_a_lease_of_one_second(void **state)
{
    expect_steps_to_add_up(*state, 1000, 0);
}

static void backward_step_neither_returns_time_nor_hides_a_freeze(void **state)
{
    expect_steps_to_add_up(*state, 30000, 3000);
}

static void step_that_uses_up_much_of_the_lease_starts_a_renewal(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 600000, 0);

    step_wall_clock(400000);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    EVENTUALLY(5000, pawl_lock_remaining_ms(lock) > 500000);
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

/* Another owner may have got the lock during the freeze, and the server has lost that grant. */
static void lease_that_ended_in_a_freeze_is_not_reclaimed(void **state)
{
    struct server *s = *state;
    struct pawl_client *client;
    struct pawl_lock *lock;
    char url[256];

    (void)snprintf(url, sizeof url, "%s?recovery_period=1m", s->url);
    client = open_client(url, NULL);
    EXPECT_RESULT(pawl_store_init(client, 0, PAWL_INIT_FORCE), 0);
    lock = acquire_ok(client, "job", 30000, 0);
    server_do(s, "FLUSHALL");
    atomic_fetch_add(&wall_offset_ns, HOUR_NS);
    EXPECT_RESULT(pawl_lock_extend(lock, 30000), PAWL_EUNCONFIRMED);
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_EUNCONFIRMED);
    assert_false(exists(s, "job"));
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

static void unrenewed_hold_counts_a_freeze_as_time(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(20000, 0);
    struct pawl_lock *lock;

    opts.flags = PAWL_NO_RENEW;
    lock = acquire_with(client, "job", &opts);
    EXPECT_RESULT(pawl_lock_check(lock), 0);
    atomic_fetch_add(&wall_offset_ns, HOUR_NS);
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_ELOST_EXPIRED);
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

/* There are no renewals during the grace period, so the lock cannot be confirmed. */
static void freeze_during_grace_still_reports_expiring(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_options opts = lock_options(3000, 0);
    struct pawl_lock *lock;

    opts.max_hold_ms = 3000;
    lock = acquire_with(client, "job", &opts);
    EVENTUALLY(4000, pawl_lock_check(lock) == PAWL_EXPIRING);
    atomic_fetch_add(&wall_offset_ns, HOUR_NS / 36000); /* 100 ms of 1 s */
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_EXPIRING);
    atomic_fetch_add(&wall_offset_ns, HOUR_NS);
    EXPECT_RESULT(pawl_lock_check(lock), PAWL_ELOST_MAX_HOLD);
    pawl_lock_free(lock);
    pawl_client_close(client);
    atomic_store(&wall_offset_ns, 0);
}

/* ---- the server's clock ---- */

struct shifted {
    char folder[64];
    int64_t *offset_ns;
    struct server *server;
};

static void shifted_up(struct shifted *sh)
{
    static char shim[512];
    struct server_options opts = { .preload = shim };
    char path[128];
    int fd;

    make_folder(sh->folder, sizeof sh->folder);
    snprintf(shim, sizeof shim, "%s", build_path("libclock_shim.so"));
    snprintf(path, sizeof path, "%s/offset", sh->folder);
    fd = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    assert_int_equal(ftruncate(fd, sizeof(int64_t)), 0);
    sh->offset_ns = mmap(NULL, sizeof(int64_t), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    assert_ptr_not_equal(sh->offset_ns, MAP_FAILED);
    close(fd);
    setenv("PAWL_CLOCK_FILE", path, 1);
    sh->server = server_start(&opts);
    *sh->offset_ns = 0;
}

static void shift(struct shifted *sh, int64_t by_ns)
{
    long long before = server_int(sh->server, "EVAL %s 0", "return redis.call('TIME')[1]");
    long long after;

    *(volatile int64_t *)sh->offset_ns += by_ns;
    after = server_int(sh->server, "EVAL %s 0", "return redis.call('TIME')[1]");
    assert_in_range(llabs(after - before - by_ns / 1000000000), 0, 5); /* the shim works */
}

static void shifted_down(struct shifted *sh)
{
    server_free(sh->server);
    munmap(sh->offset_ns, sizeof(int64_t));
    remove_folder(sh->folder);
    unsetenv("PAWL_CLOCK_FILE");
}

static void forward_step_reports_loss_and_tokens_increase(void **state)
{
    struct events events = EVENTS_INIT;
    struct pawl_lock_options opts = lock_options(3000, 0);
    struct pawl_client *a;
    struct pawl_client *b;
    struct pawl_lock *lock;
    struct pawl_lock *next;
    struct shifted sh;

    (void)state;
    shifted_up(&sh);
    a = open_client(sh.server->url, NULL);
    b = open_client(sh.server->url, NULL);
    opts.on_event = on_event;
    opts.on_event_arg = &events;
    lock = acquire_with(a, "job", &opts);
    shift(&sh, HOUR_NS);
    next = acquire_ok(b, "job", 3000, 0); /* retries with a corrected request deadline */
    assert_true(pawl_lock_token(next) > pawl_lock_token(lock));
    EVENTUALLY(4000, events_count(&events, PAWL_EVENT_LOST) == 1);
    assert_int_equal(events.last[PAWL_EVENT_LOST], PAWL_ELOST_TAKEN);
    EXPECT_RESULT(release_and_free(lock), PAWL_ELOST_TAKEN);
    EXPECT_RESULT(pawl_lock_check(next), 0);
    EXPECT_RESULT(release_and_free(next), 0);
    pawl_client_close(a);
    pawl_client_close(b);
    shifted_down(&sh);
}

/* The step adds an hour to a dead holder's TTL. Waiters must cap it at the lease. */
static void backward_step_does_not_prolong_dead_holder(void **state)
{
    struct pawl_client *b;
    struct pawl_lock *next;
    struct child *holder;
    struct shifted sh;
    uint64_t token;
    int64_t start_ms;

    (void)state;
    shifted_up(&sh);
    b = open_client(sh.server->url, NULL);
    holder = actor_start(sh.server->url);
    child_send(holder, "acq job job 1000 5000 -1 0 -\n");
    token = strtoull(strrchr(child_expect(holder, "got job PAWL_OK", 5000), ' '), NULL, 10);
    child_free(holder); /* killed */
    shift(&sh, -HOUR_NS);
    assert_true(pttl(sh.server, "job") > 3000000);
    start_ms = now_ms();
    next = acquire_ok(b, "job", 1000, 10000);
    assert_true(now_ms() - start_ms < slack_ms(4000));
    assert_true(pawl_lock_token(next) > token); /* from the counter, not the clock */
    EXPECT_RESULT(release_and_free(next), 0);
    pawl_client_close(b);
    shifted_down(&sh);
}

/* The minimum token comes from the server time that the client saw on another lock. */
static void tokens_increase_after_data_loss_and_backward_step(void **state)
{
    struct pawl_client *a;
    struct pawl_client *b;
    struct pawl_lock *lock;
    struct shifted sh;
    uint64_t token;

    (void)state;
    shifted_up(&sh);
    a = open_client(sh.server->url, NULL);
    b = open_client(sh.server->url, NULL);
    lock = acquire_ok(a, "job", 1000, 0);
    token = pawl_lock_token(lock);
    EXPECT_RESULT(release_and_free(lock), 0);
    EXPECT_RESULT(release_and_free(acquire_ok(b, "another", 1000, 0)), 0);
    server_do(sh.server, "FLUSHALL");
    shift(&sh, -HOUR_NS);
    lock = acquire_ok(b, "job", 1000, 0);
    assert_true(pawl_lock_token(lock) > token);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(a);
    pawl_client_close(b);
    shifted_down(&sh);
}

static void step_back_does_not_disturb_a_holder(void **state)
{
    struct pawl_client *a;
    struct pawl_lock *lock;
    struct shifted sh;

    (void)state;
    shifted_up(&sh);
    a = open_client(sh.server->url, NULL);
    lock = acquire_ok(a, "job", 900, 0);
    shift(&sh, -HOUR_NS);
    EVENTUALLY(3000, pttl(sh.server, "job") <= 900); /* the next renewal corrects the TTL */
    pause_ms(900);
    EVENTUALLY(2000, pawl_lock_check(lock) == 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(a);
    shifted_down(&sh);
}

static void clock_far_ahead_for_a_moment(void **state)
{
    static struct log_buffer logs;
    struct pawl_client_options opts = { PAWL_SIZE };
    struct pawl_client *a;
    struct pawl_client *b;
    struct shifted sh;
    uint64_t last = 0;

    (void)state;
    shifted_up(&sh);
    log_buffer_init(&logs);
    opts.log = log_buffer_write;
    opts.log_arg = &logs;
    a = open_client(sh.server->url, &opts);
    b = open_client(sh.server->url, NULL);
    for (int i = 0; i < 6; i++) {
        struct pawl_lock *lock;

        if (i == 2)
            shift(&sh, 48 * HOUR_NS);
        if (i == 4)
            shift(&sh, -48 * HOUR_NS);
        lock = acquire_ok(i % 2 == 0 ? a : b, "job", 1000, slack_ms(3000));
        assert_true(pawl_lock_token(lock) > last);
        last = pawl_lock_token(lock);
        EXPECT_RESULT(release_and_free(lock), 0);
    }
    /* After the counter is lost, a far-future minimum token must be ignored. */
    server_do(sh.server, "FLUSHALL");
    EXPECT_RESULT(release_and_free(acquire_ok(a, "job", 1000, 1000)), 0);
    EXPECT_RESULT(release_and_free(acquire_ok(b, "job", 1000, 1000)), 0);
    pawl_client_close(a);
    pawl_client_close(b);
    assert_int_equal(log_buffer_count(&logs, "a day ahead"), 1); /* logged only once */
    shifted_down(&sh);
}

/* The store ignores a far-future minimum token, so that value must not replace a valid one. */
static void far_future_time_keeps_minimum_token(void **state)
{
    struct pawl_lock_info *info = NULL;
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct shifted sh;
    uint64_t token;

    (void)state;
    shifted_up(&sh);
    client = open_client(sh.server->url, NULL);
    shift(&sh, 48 * HOUR_NS);
    EXPECT_RESULT(pawl_inspect(client, "job", &info), PAWL_ENOTLOCKED);
    shift(&sh, -48 * HOUR_NS);
    lock = acquire_ok(client, "job", 1000, 3000);
    token = pawl_lock_token(lock);
    EXPECT_RESULT(release_and_free(lock), 0);
    server_do(sh.server, "FLUSHALL");
    shift(&sh, -HOUR_NS);
    lock = acquire_ok(client, "job", 1000, 3000);
    assert_true(pawl_lock_token(lock) > token);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
    shifted_down(&sh);
}

/* Tickets are timestamps, and must not grow into the queue's other score ranges. */
static void queue_order_holds_in_twenty_years(void **state)
{
    struct pawl_lock_options opts = lock_options(5000, 20000);
    struct done first = { 0 };
    struct done second = { 0 };
    struct pawl_client *client;
    struct pawl_lock *lock;
    struct shifted sh;

    (void)state;
    shifted_up(&sh);
    shift(&sh, INT64_C(20) * 365 * 24 * HOUR_NS);
    client = open_client(sh.server->url, NULL);
    lock = acquire_ok(client, "job", 5000, 0);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &first, NULL), 0);
    EVENTUALLY(5000, has_heartbeat(sh.server, "job"));
    shift(&sh, -HOUR_NS);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &second, NULL), 0);
    EXPECT_RESULT(release_and_free(lock), 0);
    EVENTUALLY(5000, pawl_client_dispatch(client, 0) >= 0 && first.n + second.n == 1);
    assert_int_equal(first.n, 1);
    pawl_lock_free(first.lock);
    await_done(client, &second, 5000);
    pawl_lock_free(second.lock);
    pawl_client_close(client);
    shifted_down(&sh);
}

/* A missed request deadline is retried with the updated server time. A repeated miss fails. */
static void repeatedly_missed_deadline_is_reported(void **state)
{
    struct pawl_lock_options opts = lock_options(1000, 0);
    struct pawl_client *client;
    struct relay *relay;
    struct shifted sh;
    struct done done = { 0 };

    (void)state;
    shifted_up(&sh);
    relay = relay_start(sh.server->socket);
    client = open_client(relay_url(relay), NULL);
    EXPECT_RESULT(release_and_free(acquire_ok(client, "warm", 1000, 0)), 0);
    relay_delay(relay, RELAY_UP, 300, 300);
    EXPECT_RESULT(pawl_lock_acquire_async(client, "job", &opts, on_acquired, &done, NULL), 0);
    for (int i = 0; i < 8 && done.n == 0; i++) {
        size_t n = relay_bytes(relay, RELAY_UP);

        dispatch_for(client, 50);
        shift(&sh, HOUR_NS); /* while the request is in flight */
        EVENTUALLY(2000, relay_bytes(relay, RELAY_UP) != n || fd_readable(pawl_client_fd(client)));
        dispatch_for(client, 20);
    }
    await_done(client, &done, 0);
    EXPECT_RESULT(done.result, PAWL_EDEADLINE);
    assert_int_equal(pawl_result_class(PAWL_EDEADLINE), PAWL_CLASS_RETRYABLE);
    relay_delay(relay, RELAY_UP, 0, 0);
    assert_false(exists(sh.server, "job"));
    EXPECT_RESULT(release_and_free(acquire_ok(client, "job", 1000, 3000)), 0);
    pawl_client_close(client);
    relay_free(relay);
    shifted_down(&sh);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(lock_is_unconfirmed_after_freeze),
        SERVED(steps_count_as_elapsed_time),
        SERVED(steps_count_against_a_lease_of_one_second),
        SERVED(backward_step_neither_returns_time_nor_hides_a_freeze),
        SERVED(step_that_uses_up_much_of_the_lease_starts_a_renewal),
        SERVED(lease_that_ended_in_a_freeze_is_not_reclaimed),
        SERVED(unrenewed_hold_counts_a_freeze_as_time),
        SERVED(freeze_during_grace_still_reports_expiring),
        cmocka_unit_test(forward_step_reports_loss_and_tokens_increase),
        cmocka_unit_test(tokens_increase_after_data_loss_and_backward_step),
        cmocka_unit_test(backward_step_does_not_prolong_dead_holder),
        cmocka_unit_test(step_back_does_not_disturb_a_holder),
        cmocka_unit_test(clock_far_ahead_for_a_moment),
        cmocka_unit_test(far_future_time_keeps_minimum_token),
        cmocka_unit_test(queue_order_holds_in_twenty_years),
        cmocka_unit_test(repeatedly_missed_deadline_is_reported),
    };

    return RUN_SERVED(tests);
}
