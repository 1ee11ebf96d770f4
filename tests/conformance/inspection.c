/* Capabilities, inspect, list, diagnose and statistics. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "fixture.h"

TEST(capabilities_match_the_documentation)
{
    const char *documented = getenv("PAWL_TEST_CAPABILITIES");

    if (documented == NULL)
        skip();
    else
        assert_int_equal(pawl_client_capabilities(client_a), strtoul(documented, NULL, 10));
}

TEST(inspect_reports_the_holder)
{
    struct pawl_lock_info *info = NULL;

    EXPECT(pawl_inspect(client_b, name, &info), PAWL_ENOTLOCKED);
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    struct pawl_lock *inner = acquire(client_a, without_renewal(options_for(owner)));

    EXPECT(pawl_inspect(client_b, name, &info), PAWL_OK);
    assert_string_equal(info->name, name);
    assert_int_equal(info->kind, PAWL_KIND_PAWL);
    assert_int_equal(info->mode, PAWL_MODE_EXCLUSIVE);
    assert_int_equal(info->n_holders, 1);
    assert_string_equal(info->holders[0]->owner, pawl_owner_text(owner));
    assert_int_equal(info->holders[0]->count, 2);
    assert_int_equal(info->holders[0]->token, pawl_lock_token(outer));
    assert_int_equal(info->holders[0]->pid, getpid());
    assert_int_equal(info->holders[0]->lease_ms, pawl_lock_lease_ms(outer));
    assert_true(info->holders[0]->remaining_ms > 0);
    assert_in_range(info->holders[0]->held_ms, 0, TIMEOUT_MS);
    assert_true(info->holders[0]->since_ms > INT64_C(1700000000000));
    assert_string_not_equal(info->holders[0]->host, "");
    assert_false(info->holders[0]->revoked);
    pawl_lock_info_free(info);
    EXPECT(release(inner), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
}

TEST(inspect_reports_the_waiters_in_queue_order)
{
    struct waiter first, second;

    REQUIRE(PAWL_CAP_FIFO);
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    enqueue(&first, client_b, options_for(NULL));
    pause_ms(200);
    enqueue(&second, client_a, options_for(owner));

    struct pawl_lock_info *info = inspect();
    assert_int_equal(info->waiters_len, 2);
    assert_string_equal(info->waiters[1]->owner, pawl_owner_text(owner));
    assert_int_equal(info->waiters[1]->pid, getpid());
    assert_true(info->waiters[0]->waiting_ms >= info->waiters[1]->waiting_ms + 190);
    assert_true(info->waiters[0]->waiting_ms <= info->holders[0]->held_ms + 200);
    pawl_lock_info_free(info);
    EXPECT(release(lock), PAWL_OK);
    expect_grant_and_release(&first);
    expect_grant_and_release(&second);
}

static size_t count_listed(const char *pattern)
{
    struct pawl_lock_list *list = NULL;

    EXPECT(pawl_list(client_b, pattern, 0, 0, &list), PAWL_OK);
    size_t count = list->n_locks;
    pawl_lock_list_free(list);
    return count;
}

TEST(list_finds_each_matching_lock_once)
{
    enum { COUNT = 20 };
    struct pawl_lock *locks[COUNT];
    size_t base_len = strlen(name);

    name[base_len] = '/';
    name[base_len + 2] = '\0';
    for (int i = 0; i < COUNT; i++) {
        name[base_len + 1] = (char)('a' + i);
        locks[i] = acquire(client_a, options_for(NULL));
    }
    assert_int_equal(count_listed(name), 1);
    name[base_len + 1] = '*';
    assert_int_equal(count_listed(name), COUNT);
    for (int i = 0; i < COUNT; i++)
        EXPECT(release(locks[i]), PAWL_OK);
    assert_int_equal(count_listed(name), 0);
}

TEST(list_returns_distinct_non_ascii_names_unchanged)
{
    size_t base_len = strlen(name);

    memcpy(name + base_len, "/订单-ü-🔒", sizeof "/订单-ü-🔒");
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_lock_info *info = inspect();

    assert_string_equal(pawl_lock_name(lock), name);
    assert_string_equal(info->name, name);
    pawl_lock_info_free(info);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    memcpy(name + base_len, "/定单-ü-🔒", sizeof "/定单-ü-🔒");
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_OK);
    memcpy(name + base_len, "/订*", sizeof "/订*");
    assert_int_equal(count_listed(name), 1);
    EXPECT(release(lock), PAWL_OK);
}

TEST(diagnose_finds_no_failure_in_a_healthy_store)
{
    struct pawl_report *report = NULL;

    EXPECT(pawl_diagnose(client_a, 0, &report), PAWL_OK);
    assert_true(report->n_findings > 0);
    for (size_t i = 0; i < report->n_findings; i++) {
        if (report->findings[i]->severity == PAWL_SEVERITY_FAIL)
            fail_msg("%s: %s", report->findings[i]->id, report->findings[i]->message);
    }
    pawl_report_free(report);
}

TEST(statistics_count_what_happened)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));

    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    struct pawl_stats stats = stats_of(client_a);
    assert_int_equal(stats.acquires, 2);
    assert_int_equal(stats.reentries, 1);
    assert_int_equal(stats.waits, 1);
    assert_int_equal(stats.busy, 1);
    assert_int_equal(stats.held, 1);
    assert_int_equal(stats.waiting, 0);
    assert_int_equal(stats.wait_ms.count, 2);
    assert_true(stats.connects >= 1);
    assert_true(stats.commands >= 2);

    pause_ms(60);
    EXPECT(release(inner), PAWL_STILL_HELD);
    EXPECT(release(outer), PAWL_OK);
    stats = stats_of(client_a);
    assert_int_equal(stats.held, 0);
    assert_int_equal(stats.releases, 2);
    assert_int_equal(stats.hold_ms.count, 1);
    assert_true(stats.hold_ms.sum_ms >= 55);
    int bucket = 0;
    while (pawl_hist_bound_ms(bucket) < (int64_t)stats.hold_ms.sum_ms)
        bucket++;
    assert_int_equal(stats.hold_ms.bucket[bucket] + stats.hold_ms.bucket[bucket + 1], 1);
    assert_int_equal(pawl_hist_bound_ms(PAWL_HIST_BUCKETS - 1), -1);
    assert_int_equal(pawl_hist_bound_ms(PAWL_HIST_BUCKETS + 5), -1);
}

TEST(statistics_fit_into_the_shorter_struct_of_an_older_caller)
{
    struct pawl_stats stats = { .size = offsetof(struct pawl_stats, reentries), .reentries = 77 };

    EXPECT(release(acquire(client_a, options_for(NULL))), PAWL_OK);
    EXPECT(pawl_client_stats(client_a, &stats), PAWL_OK);
    assert_int_equal(stats.acquires, 1);
    assert_int_equal(stats.reentries, 77);
}
