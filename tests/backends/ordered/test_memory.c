/* What memory:// promises beyond the conformance suite. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <string.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>
#include <pawl_admin.h>

static atomic_int n_warnings;

static void count_warnings(void *arg, enum pawl_log_level level, enum pawl_log_kind kind,
                           const char *line)
{
    (void)arg;
    n_warnings += level == PAWL_LOG_WARN && kind == PAWL_LOG_KIND_STORE &&
                  strstr(line, "not exclude other processes") != NULL;
}

static struct pawl_client *open_client(const char *url)
{
    const struct pawl_client_options options = { PAWL_SIZE, .log = count_warnings };
    struct pawl_client *client = NULL;

    assert_int_equal(pawl_client_open(url, &options, &client), PAWL_OK);
    return client;
}

/* Leaves the lock held when the client closes. Returns its token, or 0 if it was busy. */
static uint64_t try_and_detach(const char *url)
{
    const struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    struct pawl_client *client = open_client(url);
    struct pawl_lock *lock = NULL;
    uint64_t token = 0;

    if (pawl_lock_acquire(client, "k", &options, &lock) == PAWL_OK) {
        token = pawl_lock_token(lock);
        assert_int_equal(pawl_lock_detach(lock, NULL, 0), PAWL_OK);
    }
    pawl_client_close(client);
    return token;
}

static void clients_share_locks_by_store_name_and_one_warning_is_logged(void **state)
{
    (void)state;
    assert_true(try_and_detach("memory://") != 0);
    assert_true(try_and_detach("memory://a") != 0);
    assert_true(try_and_detach("memory://a?prefix=p:") != 0);
    assert_true(try_and_detach("memory://ab") != 0);
    assert_int_equal(try_and_detach("memory://"), 0);
    assert_int_equal(try_and_detach("memory://a"), 0);
    assert_int_equal(n_warnings, 1);
}

static void tokens_start_from_the_wall_clock(void **state)
{
    uint64_t before_us = (uint64_t)time(NULL) * 1000000;

    (void)state;
    assert_in_range(try_and_detach("memory://tokens"), before_us, before_us + 600000000);
}

static void forked_child_starts_without_locks(void **state)
{
    int status;

    (void)state;
    assert_true(try_and_detach("memory://fork") != 0);
    pid_t child = fork();
    if (child == 0)
        _exit(try_and_detach("memory://fork") == 0);
    assert_int_equal(waitpid(child, &status, 0), child);
    assert_int_equal(status, 0);
}

static void address_with_a_port_or_a_path_is_refused(void **state)
{
    const char *const urls[] = { "memory://a:1", "memory://a/b", "memory://a,b", "memory://?db=1" };
    struct pawl_client *client = NULL;

    (void)state;
    for (size_t i = 0; i < sizeof urls / sizeof urls[0]; i++)
        assert_int_equal(pawl_client_open(urls[i], NULL, &client), PAWL_EURL);
}

static void expect_closed(void *arg, int result, struct pawl_lock *lock)
{
    (void)arg, (void)lock;
    assert_int_equal(result, PAWL_ECLOSED);
}

/* The limit is the same on every store. */
static void number_of_waiters_in_a_client_is_limited_for_each_lock(void **state)
{
    const struct pawl_lock_options forever = { PAWL_SIZE, .wait_ms = PAWL_FOREVER };
    struct pawl_client *client = open_client("memory://crowd");
    struct pawl_lock *held = NULL, *other = NULL;

    (void)state;
    assert_int_equal(pawl_lock_acquire(client, "sku", NULL, &held), PAWL_OK);
    for (int i = 0; i < PAWL_WAITERS_MAX; i++)
        assert_int_equal(
            pawl_lock_acquire_async(client, "sku", &forever, expect_closed, NULL, NULL), PAWL_OK);
    assert_int_equal(pawl_lock_acquire(client, "sku",
                                       &(struct pawl_lock_options){ PAWL_SIZE, .wait_ms = 60000 },
                                       &other),
                     PAWL_EQUEUEFULL);
    assert_non_null(strstr(pawl_error_detail(), "100000 waiters for \"sku\""));
    assert_int_equal(pawl_lock_acquire(client, "other", NULL, &other), PAWL_OK);
    pawl_client_close(client);
    pawl_lock_free(other);
    pawl_lock_free(held);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(clients_share_locks_by_store_name_and_one_warning_is_logged),
        cmocka_unit_test(tokens_start_from_the_wall_clock),
        cmocka_unit_test(forked_child_starts_without_locks),
        cmocka_unit_test(address_with_a_port_or_a_path_is_refused),
        cmocka_unit_test(number_of_waiters_in_a_client_is_limited_for_each_lock),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
