/*
 * Usage: [PAWL_TEST_CASE=NAME] conformance URL
 *
 * A controller that can pause the store sets PAWL_TEST_CONTROLLER. It then answers the output lines
 * "store: pause" and "store: resume" with one line of input, once it has done so.
 */
#include "fixture.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TESTS_MAX 256

const char *store_url;
struct pawl_client *client_a;
struct pawl_client *client_b;
struct pawl_owner *owner;
char name[64];

static struct CMUnitTest tests[TESTS_MAX];
static size_t n_tests;

bool supports(unsigned capability)
{
    return (pawl_client_capabilities(client_a) & capability) != 0;
}

static void print_log_line(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                           const char *line)
{
    (void)arg, (void)level, (void)kind;
    (void)fprintf(stderr, "[ LOG      ] %s\n", line);
}

struct pawl_client *open_client(void)
{
    struct pawl_client_options options = { PAWL_SIZE, .log = print_log_line };
    struct pawl_client *client = NULL;

    /* No test here is about a slow store, so a loaded machine must not cause timeouts. */
    options.command_timeout_ms = 5000;
    options.release_timeout_ms = TIMEOUT_MS;
    EXPECT(pawl_client_open(store_url, &options, &client), PAWL_OK);
    EXPECT(pawl_client_ready(client, TIMEOUT_MS), PAWL_OK);
    return client;
}

struct pawl_lock_options options_for(const struct pawl_owner *lock_owner)
{
    return (struct pawl_lock_options){ PAWL_SIZE, .owner = lock_owner, .wait_ms = TIMEOUT_MS };
}

struct pawl_lock_options with_short_lease(struct pawl_lock_options options)
{
    options.lease_ms = SHORT_LEASE_MS;
    return options;
}

struct pawl_lock_options without_renewal(struct pawl_lock_options options)
{
    options.flags = PAWL_NO_RENEW;
    return options;
}

struct pawl_lock_options with_events(struct pawl_lock_options options, struct events *events)
{
    *events = (struct events)EVENTS_INIT;
    options.on_event = on_event;
    options.on_event_arg = events;
    return options;
}

struct pawl_lock *acquire(struct pawl_client *client, struct pawl_lock_options options)
{
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire(client, name, &options, &lock), PAWL_OK);
    return lock;
}

int try_acquire(struct pawl_client *client, struct pawl_lock_options options)
{
    struct pawl_lock *lock = NULL;

    options.wait_ms = PAWL_NO_WAIT;
    int result = pawl_lock_acquire(client, name, &options, &lock);
    if (result == PAWL_OK)
        assert_true(release(lock) >= 0);
    return result;
}

int release(struct pawl_lock *lock)
{
    int result = pawl_lock_release(lock);

    pawl_lock_free(lock);
    return result;
}

void expect_store_error(int result)
{
    enum pawl_class kind = pawl_result_class(result);

    if (kind != PAWL_CLASS_UNAVAILABLE && kind != PAWL_CLASS_INDETERMINATE &&
        kind != PAWL_CLASS_RETRYABLE)
        fail_msg("got %s, expected a store error", pawl_result_name(result));
}

void force_release_now(void)
{
    EXPECT(pawl_force_release(client_b, name, 0, PAWL_FORCE_NOW), PAWL_OK);
}

struct pawl_lock_info *inspect(void)
{
    struct pawl_lock_info *info = NULL;

    EXPECT(pawl_inspect(client_b, name, &info), PAWL_OK);
    return info;
}

bool is_locked(void)
{
    struct pawl_lock_info *info = NULL;
    int result = pawl_inspect(client_b, name, &info);

    pawl_lock_info_free(info);
    return result != PAWL_ENOTLOCKED;
}

size_t count_waiters(void)
{
    struct pawl_lock_info *info = inspect();
    size_t count = info->n_waiters;

    pawl_lock_info_free(info);
    return count;
}

struct pawl_stats stats_of(struct pawl_client *client)
{
    struct pawl_stats stats = { .size = sizeof stats };

    EXPECT(pawl_client_stats(client, &stats), PAWL_OK);
    return stats;
}

void expect_loss(struct pawl_lock *lock, struct events *events, int reason)
{
    EVENTUALLY(TIMEOUT_MS, events_count(events, PAWL_EVENT_LOST) == 1);
    EXPECT(events->last[PAWL_EVENT_LOST], reason);
    EXPECT(pawl_lock_check(lock), reason);
    assert_int_equal(pawl_lock_remaining_ms(lock), 0);
    /* On Windows, a loopback datagram makes the descriptor readable, and it can arrive late. */
    EVENTUALLY(TIMEOUT_MS, fd_readable(pawl_lock_fd(lock)));
}

void expect_lost_before_next_grant(struct pawl_lock *old, struct events *events, int reason)
{
    struct pawl_lock *next = acquire(client_b, options_for(NULL));

    EXPECT(pawl_lock_check(old), reason);
    assert_true(pawl_lock_token(next) > pawl_lock_token(old));
    expect_loss(old, events, reason);
    EXPECT(release(old), reason);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(next), PAWL_OK);
    assert_int_equal(events_count(events, PAWL_EVENT_LOST), 1);
}

void waiter_complete(void *arg, int result, struct pawl_lock *lock)
{
    struct waiter *waiter = arg;

    assert_false(waiter->done);
    waiter->done = true;
    waiter->result = result;
    waiter->lock = lock;
}

void waiter_start(struct waiter *waiter, struct pawl_client *client,
                  struct pawl_lock_options options)
{
    *waiter = (struct waiter){ 0 };
    EXPECT(pawl_lock_acquire_async(client, name, &options, waiter_complete, waiter, &waiter->id),
           PAWL_OK);
}

void enqueue(struct waiter *waiter, struct pawl_client *client, struct pawl_lock_options options)
{
    size_t before = count_waiters();

    waiter_start(waiter, client, options);
    EVENTUALLY(TIMEOUT_MS, count_waiters() == before + 1);
}

bool waiter_is_done(const struct waiter *waiter)
{
    assert_true(pawl_client_dispatch(client_a, 0) >= 0);
    assert_true(pawl_client_dispatch(client_b, 0) >= 0);
    return waiter->done;
}

int waiter_result(const struct waiter *waiter)
{
    EVENTUALLY(TIMEOUT_MS, waiter_is_done(waiter));
    return waiter->result;
}

void expect_grant_and_release(const struct waiter *waiter)
{
    EXPECT(waiter_result(waiter), PAWL_OK);
    EXPECT(release(waiter->lock), PAWL_OK);
}

static void control_store(const char *command)
{
    char reply[16];

    assert_non_null(getenv("PAWL_TEST_CONTROLLER"));
    (void)printf("store: %s\n", command);
    (void)fflush(stdout);
    assert_non_null(fgets(reply, sizeof reply, stdin));
}

void pause_store(void)
{
    control_store("pause");
}

void resume_store(void)
{
    control_store("resume");
}

static int setup(void **state)
{
    (void)state;
    client_a = open_client();
    client_b = open_client();
    EXPECT(pawl_owner_new("conformance", &owner), PAWL_OK);
    (void)snprintf(name, sizeof name, "conformance:%.16s", pawl_owner_text(owner));
    return 0;
}

static int teardown(void **state)
{
    (void)state;
    pawl_client_close(client_a);
    pawl_client_close(client_b);
    pawl_owner_free(owner);
    return 0;
}

static void skip_case(void **state)
{
    (void)state;
    skip();
}

void register_test(const char *test_name, CMUnitTestFunction function)
{
    if (n_tests == TESTS_MAX)
        abort();
    /* Without a controller, skip an outage case before it starts. A skip in the middle would leave
     * its waiters queued, and their callbacks would write to a stack frame that no longer exists.
     */
    if (strncmp(test_name, "outage_", 7) == 0 && getenv("PAWL_TEST_CONTROLLER") == NULL)
        function = skip_case;
    tests[n_tests++] = (struct CMUnitTest){ test_name, function, setup, teardown, NULL };
}

int main(int argc, char **argv)
{
    if (argc != 2) {
        (void)fputs("usage: conformance URL\n", stderr);
        return 2;
    }
    store_url = argv[1];
    return _cmocka_run_group_tests("tests", tests, n_tests, NULL, NULL) != 0;
}
