/* Inspection and force release of keys that pawl did not write, and the holder info. */
#include "lib/fixture.h"

#include <malloc.h>
#include <unistd.h>

#define POD_NAME "checkout-order-reconciliation-worker-europe-7d9f8b6c5d-x2k4q"

/* Replaces the C library's function, also for libpawl. */
__attribute__((visibility("default"))) int gethostname(char *name, size_t len)
{
    (void)snprintf(name, len, "%s", POD_NAME);
    return 0;
}

static struct pawl_lock_info *inspect(struct pawl_client *client, const char *key)
{
    struct pawl_lock_info *info = NULL;

    EXPECT_RESULT(pawl_inspect(client, key, &info), 0);
    return info;
}

static void inspect_identifies_the_holders_process(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock *lock = acquire_ok(client, "job", 5000, 5000);
    struct pawl_lock_info *info = inspect(client, "job");

    assert_string_equal(info->holders[0]->host, POD_NAME);
    assert_true(info->holders[0]->process_start > 0);
    assert_true(strlen(info->holders[0]->boot_id) > 0);
    assert_in_range(malloc_usable_size(info), 1, 1000); /* "pawl ls" keeps one per lock */
    pawl_lock_info_free(info);
    EXPECT_RESULT(release_and_free(lock), 0);
    pawl_client_close(client);
}

static void inspect_reports_foreign_locks(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_info *info;

    server_do(s, "SET text stranger PX 5000");
    info = inspect(client, "text");
    assert_int_equal(info->kind, PAWL_KIND_AMBIGUOUS);
    assert_string_equal(info->holders[0]->owner, "stranger");
    assert_in_range(info->holders[0]->remaining_ms, 1, 5000);
    pawl_lock_info_free(info);
    server_do(s, "HSET hash 6b1f40e8:7 3");
    info = inspect(client, "hash");
    assert_string_equal(info->layout, "hash");
    assert_string_equal(info->holders[0]->owner, "6b1f40e8:7");
    assert_int_equal(info->holders[0]->count, 3);
    assert_int_equal(info->holders[0]->remaining_ms, -1); /* no TTL */
    pawl_lock_info_free(info);
    server_do(s, "HSET hash other:9 1");
    EXPECT_RESULT(pawl_inspect(client, "hash", &info), PAWL_EWRONGTYPE);
    server_do(s, "RPUSH list x");
    info = NULL;
    EXPECT_RESULT(pawl_inspect(client, "list", &info), PAWL_EWRONGTYPE);
    assert_null(info);
    pawl_client_close(client);
}

static void inspect_escapes_control_characters(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_info *info;

    server_do(s, "SET text %b", "esc\x1b[2J\nnew\0line", (size_t)16);
    info = inspect(client, "text");
    for (const char *c = info->holders[0]->owner; *c != '\0'; c++)
        assert_true((unsigned char)*c >= ' ' && *c != 0x7f);
    pawl_lock_info_free(info);
    pawl_client_close(client);
}

static void foreign_lock_is_freed_only_with_both_flags(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);

    server_do(s, "SET job stranger");
    assert_true(pawl_force_release(client, "job", 0, 0) < 0);
    EXPECT_RESULT(pawl_force_release(client, "job", 0, PAWL_FORCE_NOW), PAWL_EINVAL);
    assert_true(exists(s, "job"));
    EXPECT_RESULT(pawl_force_release(client, "job", 0, PAWL_FORCE_NOW | PAWL_FORCE_FOREIGN), 0);
    assert_false(exists(s, "job"));
    pawl_client_close(client);
}

static void inspect_ignores_out_of_range_metadata(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_lock_info *info;

    write_lock(s, "job", INT64_C(9000000000000000000), INT64_C(9000000000000000000));
    info = inspect(client, "job");
    assert_int_equal(info->holders[0]->hard_deadline_ms, 0);
    pawl_lock_info_free(info);
    pawl_client_close(client);
}

static void list_is_sorted_filtered_and_without_the_prefix(void **state)
{
    struct server *s = *state;
    struct pawl_client_options options = { PAWL_SIZE };
    struct pawl_client *client;
    struct pawl_lock_list *list;
    struct pawl_lock *lock;

    options.prefix = "p*:";
    EXPECT_RESULT(pawl_client_open(s->url, &options, &client), 0);
    EXPECT_RESULT(pawl_lock_acquire(client, "b\xff.", NULL, &lock), 0);
    server_do(s, "SET p*:a x");
    server_do(s, "SET pp:b x");
    EXPECT_RESULT(pawl_list(client, NULL, PAWL_LIST_AMBIGUOUS, 0, &list), 0);
    assert_int_equal(list->n_locks, 2);
    assert_string_equal(list->locks[0]->name, "a");
    assert_int_equal(list->locks[1]->name_len, 3);
    assert_true(list->locks[1]->holders[0]->token == pawl_lock_token(lock));
    assert_false(list->truncated);
    pawl_lock_list_free(list);
    EXPECT_RESULT(pawl_list(client, "a*", 0, 0, &list), 0);
    assert_int_equal(list->n_locks, 0);
    pawl_lock_list_free(list);
    EXPECT_RESULT(pawl_list(client, NULL, ~0u, 0, &list), PAWL_EINVAL);
    pawl_lock_free(lock);
    pawl_client_close(client);
}

static void diagnose_returns_the_message_and_its_arguments(void **state)
{
    struct server *s = *state;
    struct pawl_client *client = open_client(s->url, NULL);
    struct pawl_report *report;
    size_t i = 0;

    server_do(s, "CONFIG SET maxmemory 1gb");
    server_do(s, "CONFIG SET maxmemory-policy allkeys-lru");
    EXPECT_RESULT(pawl_diagnose(client, PAWL_DIAGNOSE_READ_ONLY, &report), 0);
    pawl_client_close(client);
    while (i < report->n_findings && strcmp(report->findings[i]->id, "eviction") != 0)
        i++;
    assert_true(i < report->n_findings);
    assert_int_equal(report->findings[i]->severity, PAWL_SEVERITY_WARN);
    assert_non_null(strstr(report->findings[i]->message, "policy allkeys-lru: a held lock"));
    assert_string_equal(report->findings[i]->args[0], "allkeys-lru");
    pawl_report_free(report);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        SERVED(inspect_identifies_the_holders_process),
        SERVED(inspect_reports_foreign_locks),
        SERVED(inspect_escapes_control_characters),
        SERVED(inspect_ignores_out_of_range_metadata),
        SERVED(list_is_sorted_filtered_and_without_the_prefix),
        SERVED(diagnose_returns_the_message_and_its_arguments),
        SERVED(foreign_lock_is_freed_only_with_both_flags),
    };

    return RUN_SERVED(tests);
}
