/* Two clients of one file store, in an exact order. The test controls the clock and the boot id,
 * and lets the second client act between two system calls of the first. */
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <unistd.h>

#include <pawl.h>

#include "backend/file/folder.h"
#include "lib/files.h"
#include "platform/folder.h"
#include "unit/unit.h"

#define BUCKET 0
#define OTHER_BUCKET 1
#define LEASE_NS (30000 * MS)
#define HIGH_TOKEN (INT64_C(1) << 50)
#define ADDS ((struct pawli_bucket_access){ .n_new = 1 })
#define CHANGES ((struct pawli_bucket_access){ 0 })
#define READS ((struct pawli_bucket_access){ .only_reads = true })
#define RENEWS ((struct pawli_bucket_access){ .grants_nothing = true, .is_urgent = true })

static char path[256];
static struct pawli_folder first, second;

/* ---- The platform ---- */

static int64_t now_ns;
static struct pawli_boot boot;
static void (*before_next_lock)(void);
static void (*before_next_rename)(void);
static bool next_write_fails;

__typeof__(pawli_file_lock) __real_pawli_file_lock, __wrap_pawli_file_lock;
__typeof__(pawli_file_rename) __real_pawli_file_rename, __wrap_pawli_file_rename;
__typeof__(pawli_file_write) __real_pawli_file_write, __wrap_pawli_file_write;
__typeof__(pawli_boot_identify) __wrap_pawli_boot_identify;
int64_t __wrap_pawli_boot_ns(void);

static void run_once(void (**hook)(void))
{
    void (*function)(void) = *hook;

    *hook = NULL;
    if (function != NULL)
        function();
}

int __wrap_pawli_file_lock(struct pawli_file file, bool exclusive)
{
    run_once(&before_next_lock);
    return __real_pawli_file_lock(file, exclusive);
}

int __wrap_pawli_file_rename(const char *folder, const char *name, const char *new_name)
{
    run_once(&before_next_rename);
    return __real_pawli_file_rename(folder, name, new_name);
}

int __wrap_pawli_file_write(struct pawli_file file, int64_t offset, const void *data, size_t len)
{
    if (!next_write_fails)
        return __real_pawli_file_write(file, offset, data, len);
    next_write_fails = false;
    errno = ENOSPC;
    return PAWL_ENOSPACE;
}

int __wrap_pawli_boot_identify(struct pawli_boot *ret_boot)
{
    *ret_boot = boot;
    return 0;
}

int64_t __wrap_pawli_boot_ns(void)
{
    return now_ns;
}

/* ---- The clients ---- */

static int set_up(void **state)
{
    (void)state;
    boot = (struct pawli_boot){ .id = "a" };
    make_folder(path, sizeof path);
    pawli_folder_init(&first, path);
    pawli_folder_init(&second, path);
    return pawli_folder_join(&first);
}

static int tear_down(void **state)
{
    (void)state;
    pawli_folder_destroy(&first);
    pawli_folder_destroy(&second);
    remove_folder(path);
    return 0;
}

static void restart_clients(void)
{
    pawli_folder_destroy(&first);
    pawli_folder_destroy(&second);
    pawli_folder_init(&first, path);
    pawli_folder_init(&second, path);
}

static void reboot_machine(void)
{
    restart_clients();
    boot.id[0]++;
}

/* Raises the bucket's revision by `step`. Returns the entry's token, or an error. */
static int64_t add_entry(struct pawli_folder *client, unsigned index, int64_t step)
{
    struct pawli_bucket bucket;
    int rc = pawli_bucket_begin(client, index, ADDS, &bucket);

    bucket.revision += step;
    if (rc == 0)
        bucket.items[bucket.n_items++] = (struct pawli_item){
            .expires_ns = bucket.now_ns + LEASE_NS, .name = "k", .key = "id", .value = ""
        };
    rc = pawli_bucket_finish(client, &bucket, rc);
    pawli_bucket_destroy(&bucket);
    return rc < 0 ? rc : bucket.revision;
}

static size_t count_entries(struct pawli_folder *client)
{
    struct pawli_bucket bucket;

    assert_int_equal(pawli_bucket_begin(client, BUCKET, CHANGES, &bucket), 0);
    assert_int_equal(pawli_bucket_finish(client, &bucket, 0), 0);
    pawli_bucket_destroy(&bucket);
    return bucket.n_items;
}

static void first_adds_an_entry(void)
{
    assert_true(add_entry(&first, BUCKET, 1) > 0);
}

static void second_adds_an_entry(void)
{
    assert_true(add_entry(&second, BUCKET, 1) > 0);
}

static void second_has_to_wait(void)
{
    assert_int_equal(add_entry(&second, BUCKET, 1), PAWL_EBUSY);
}

static void second_sees_the_entry_expire(void)
{
    now_ns += LEASE_NS - 1;
    assert_int_equal(count_entries(&second), 1);
    now_ns++;
    assert_int_equal(count_entries(&second), 0);
}

/* ---- Races and failures ---- */

static void bucket_that_another_client_has_just_created_is_kept(void **state)
{
    (void)state;
    before_next_lock = second_adds_an_entry;
    first_adds_an_entry();
    assert_int_equal(count_entries(&first), 2);
}

static void one_client_at_a_time_creates_a_bucket(void **state)
{
    (void)state;
    before_next_rename = second_has_to_wait;
    first_adds_an_entry();
    assert_true(before_next_rename == NULL);
}

static void one_client_at_a_time_uses_a_bucket(void **state)
{
    struct pawli_bucket bucket;
    int inherited; /* as by a forked child */

    (void)state;
    assert_int_equal(pawli_bucket_begin(&first, BUCKET, ADDS, &bucket), 0);
    second_has_to_wait();
    inherited = dup((int)bucket.file.handle);
    assert_int_equal(pawli_bucket_finish(&first, &bucket, 0), 0);
    pawli_bucket_destroy(&bucket);
    second_adds_an_entry();
    assert_int_equal(close(inherited), 0);
}

static void entry_that_one_client_saw_expire_is_gone_for_a_slower_one(void **state)
{
    (void)state;
    first_adds_an_entry();
    before_next_lock = second_sees_the_entry_expire;
    assert_int_equal(count_entries(&first), 0);
}

static void bucket_is_not_written_after_an_error(void **state)
{
    struct pawli_bucket bucket;

    (void)state;
    first_adds_an_entry();
    assert_int_equal(pawli_bucket_begin(&first, BUCKET, CHANGES, &bucket), 0);
    bucket.n_items = 0; /* as after a failed read */
    bucket.revision++;
    assert_int_equal(pawli_bucket_finish(&first, &bucket, PAWL_ESYSTEM), PAWL_ESYSTEM);
    pawli_bucket_destroy(&bucket);
    assert_int_equal(count_entries(&second), 1);
}

static void failed_write_changes_nothing(void **state)
{
    (void)state;
    first_adds_an_entry();
    next_write_fails = true;
    assert_int_equal(add_entry(&first, BUCKET, 1), PAWL_ENOSPACE);
    assert_int_equal(count_entries(&second), 1);
}

/* ---- Holders and waiters ---- */

static int try_access(struct pawli_folder *client, struct pawli_bucket_access access)
{
    struct pawli_bucket bucket;
    int rc = pawli_bucket_begin(client, BUCKET, access, &bucket);

    rc = pawli_bucket_finish(client, &bucket, rc);
    pawli_bucket_destroy(&bucket);
    return rc;
}

/* Returns the result of the second client's access while the first has the bucket locked. */
static int try_access_while_locked(struct pawli_bucket_access access)
{
    struct pawli_bucket bucket;
    int rc;

    assert_int_equal(pawli_bucket_begin(&first, BUCKET, CHANGES, &bucket), 0);
    rc = try_access(&second, access);
    assert_int_equal(pawli_bucket_finish(&first, &bucket, 0), 0);
    pawli_bucket_destroy(&bucket);
    return rc;
}

static void reader_needs_the_file_lock_only_to_see_an_entry_expire(void **state)
{
    (void)state;
    first_adds_an_entry();
    assert_int_equal(try_access_while_locked(READS), 0);
    now_ns += LEASE_NS;
    assert_int_equal(try_access_while_locked(READS), PAWL_EBUSY);
    assert_int_equal(try_access(&second, READS), 0);
}

static void waiters_yield_until_a_blocked_holder_has_had_its_turn(void **state)
{
    (void)state;
    first_adds_an_entry();
    assert_int_equal(try_access_while_locked(RENEWS), PAWL_EBUSY);
    assert_int_equal(try_access(&first, ADDS), PAWL_EBUSY);
    assert_true(add_entry(&first, OTHER_BUCKET, 1) > 0);
    assert_int_equal(try_access(&first, RENEWS), 0);
    assert_int_equal(try_access(&second, RENEWS), 0);
    assert_int_equal(try_access(&first, ADDS), 0);
}

/* Scheduled jobs skip a missed run if this time has changed. */
static void creation_time_changes_with_the_files_and_not_under_contention(void **state)
{
    int64_t created_at = pawli_folder_created_at(&first);

    (void)state;
    assert_true(created_at != 0);
    usleep(20000); /* file times advance in ticks of up to 10 ms */
    first_adds_an_entry();
    assert_int_equal(try_access_while_locked(RENEWS), PAWL_EBUSY);
    assert_int_equal(pawli_folder_created_at(&second), created_at);
    remove_folder(path);
    assert_int_equal(pawli_folder_created_at(&second), 0);
    restart_clients();
    first_adds_an_entry();
    assert_true(pawli_folder_created_at(&second) > created_at);
}

static void waiters_yield_only_briefly_to_a_holder_that_never_returns(void **state)
{
    (void)state;
    first_adds_an_entry();
    assert_int_equal(try_access_while_locked(RENEWS), PAWL_EBUSY);
    now_ns += 1000 * MS;
    assert_int_equal(try_access(&first, ADDS), 0);
}

static void waiters_do_not_yield_to_a_holder_of_an_earlier_boot(void **state)
{
    (void)state;
    now_ns += LEASE_NS;
    first_adds_an_entry();
    assert_int_equal(try_access_while_locked(RENEWS), PAWL_EBUSY);
    reboot_machine();
    now_ns -= LEASE_NS;
    first_adds_an_entry();
}

/* ---- Boots ---- */

static void reboot_discards_entries_only_once(void **state)
{
    (void)state;
    first_adds_an_entry();
    reboot_machine();
    assert_int_equal(count_entries(&first), 0);
    first_adds_an_entry();
    restart_clients();
    assert_int_equal(count_entries(&first), 1);
}

static void deleted_state_is_no_reboot(void **state)
{
    (void)state;
    first_adds_an_entry();
    restart_clients();
    assert_int_equal(pawli_file_delete(path, "pawl-state"), 0);
    assert_int_equal(count_entries(&first), 1);
}

static void running_client_disproves_a_reboot_in_a_recreated_folder(void **state)
{
    (void)state;
    remove_folder(path);
    first_adds_an_entry();
    boot.id[0]++;
    assert_int_equal(count_entries(&second), 1);
}

/* ---- Tokens ---- */

static void low_offset_lowers_no_token_after_a_reboot(void **state)
{
    (void)state;
    assert_int_equal(add_entry(&first, BUCKET, HIGH_TOKEN), HIGH_TOKEN);
    assert_int_equal(pawli_folder_raise_floor(&first, 5), 0);
    reboot_machine();
    assert_true(add_entry(&first, BUCKET, 1) > HIGH_TOKEN);
}

static void offset_between_two_reservations_reaches_a_new_bucket(void **state)
{
    (void)state;
    first_adds_an_entry();
    assert_int_equal(pawli_folder_raise_floor(&first, 5), 0);
    assert_true(add_entry(&first, BUCKET, HIGH_TOKEN) > 0);
    assert_true(add_entry(&second, OTHER_BUCKET, 1) > 5);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, set_up, tear_down)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(bucket_that_another_client_has_just_created_is_kept),
        TEST(one_client_at_a_time_creates_a_bucket),
        TEST(one_client_at_a_time_uses_a_bucket),
        TEST(entry_that_one_client_saw_expire_is_gone_for_a_slower_one),
        TEST(bucket_is_not_written_after_an_error),
        TEST(failed_write_changes_nothing),
        TEST(reader_needs_the_file_lock_only_to_see_an_entry_expire),
        TEST(waiters_yield_until_a_blocked_holder_has_had_its_turn),
        TEST(creation_time_changes_with_the_files_and_not_under_contention),
        TEST(waiters_yield_only_briefly_to_a_holder_that_never_returns),
        TEST(waiters_do_not_yield_to_a_holder_of_an_earlier_boot),
        TEST(reboot_discards_entries_only_once),
        TEST(deleted_state_is_no_reboot),
        TEST(running_client_disproves_a_reboot_in_a_recreated_folder),
        TEST(low_offset_lowers_no_token_after_a_reboot),
        TEST(offset_between_two_reservations_reaches_a_new_bucket),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
