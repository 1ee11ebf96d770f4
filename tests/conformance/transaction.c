/* struct pawl_transaction: it keeps handles, lends their names, confirms them, and ends. */
#include <stdio.h>

#include "fixture.h"

static struct pawl_transaction *transaction;

static void begin(void)
{
    struct pawl_client_options patient = { PAWL_SIZE, .release_timeout_ms = TIMEOUT_MS };

    pawl_client_close(client_a);
    EXPECT(pawl_client_open(store_url, &patient, &client_a), PAWL_OK);
    EXPECT(pawl_transaction_new(client_a, &transaction), PAWL_OK);
}

static void end(void)
{
    EXPECT(pawl_transaction_end(transaction), PAWL_OK);
    pawl_transaction_free(transaction);
}

static struct pawl_lock_options in_transaction(void)
{
    struct pawl_lock_options options = options_for(NULL);

    options.transactions = &transaction;
    options.n_transactions = 1;
    return options;
}

static void keep_and_release(struct pawl_lock *lock)
{
    EXPECT(pawl_transaction_keep(transaction, lock, 0), PAWL_OK);
    EXPECT(release(lock), PAWL_STILL_HELD);
}

static void expect_lost(int result)
{
    if (result != PAWL_ELOST_REVOKED)
        EXPECT(result, PAWL_ELOST_TAKEN);
}

TEST(transaction_keeps_a_lock_until_its_end)
{
    struct pawl_transaction *second;

    begin();
    struct pawl_lock *lock = acquire(client_a, in_transaction());

    EXPECT(pawl_transaction_new(client_a, &second), PAWL_OK);
    EXPECT(pawl_transaction_keep(second, lock, 0), PAWL_OK);
    keep_and_release(lock);
    EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT(pawl_transaction_confirm(transaction), PAWL_OK);
    end();
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(pawl_transaction_end(second), PAWL_OK);
    EXPECT(pawl_transaction_confirm(second), PAWL_ENOTHELD);
    lock = acquire(client_a, options_for(NULL));
    EXPECT(pawl_transaction_keep(second, lock, 0), PAWL_ALREADY_COMPLETED);
    EXPECT(release(lock), PAWL_OK);
    pawl_transaction_free(second);
}

TEST(transaction_lends_a_kept_name_to_one_handle_at_a_time)
{
    struct waiter waiter;

    begin();
    struct pawl_lock *lock = acquire(client_a, in_transaction());
    uint64_t token = pawl_lock_token(lock);

    /* This one begins to wait in the store, before the transaction keeps the lock. */
    waiter_start(&waiter, client_a, in_transaction());
    keep_and_release(lock);
    EXPECT(waiter_result(&waiter), PAWL_OK);
    assert_int_equal(pawl_lock_token(waiter.lock), token);
    EXPECT(try_acquire(client_a, in_transaction()), PAWL_EBUSY);
    EXPECT(pawl_transaction_keep(transaction, waiter.lock, 0), PAWL_STILL_HELD);
    EXPECT(release(waiter.lock), PAWL_STILL_HELD);
    EXPECT(try_acquire(client_a, in_transaction()), PAWL_OK);
    end();
    assert_false(is_locked());
}

TEST(transaction_combines_the_names_of_separate_acquires)
{
    struct pawl_lock_options options = in_transaction();
    struct pawl_lock *other, *both, *nested;
    char second[sizeof name + 2];
    const char *names[] = { name, second };

    (void)snprintf(second, sizeof second, "%s:2", name);
    begin();
    keep_and_release(acquire(client_a, options));
    EXPECT(pawl_lock_acquire(client_a, second, &options, &other), PAWL_OK);
    keep_and_release(other);
    EXPECT(pawl_lock_acquire_many(client_a, names, 2, &options, &both), PAWL_OK);
    assert_string_not_equal(pawl_lock_name_owner(both, name), pawl_lock_name_owner(both, second));
    options.outer = (const struct pawl_lock *[]){ both };
    options.n_outer = 1;
    EXPECT(pawl_lock_acquire(client_a, second, &options, &nested), PAWL_OK);
    assert_int_equal(pawl_lock_token(nested), pawl_lock_name_token(both, second));
    EXPECT(release(nested), PAWL_STILL_HELD);
    EXPECT(release(both), PAWL_STILL_HELD);
    end();
    assert_false(is_locked());
}

TEST(transaction_finds_a_deleted_lock_before_its_commit)
{
    begin();
    keep_and_release(acquire(client_a, in_transaction()));
    force_release_now();
    expect_lost(pawl_transaction_confirm(transaction));
    expect_lost(try_acquire(client_a, in_transaction()));
    end();
}

TEST(transaction_gets_no_new_grant_of_a_deleted_lock)
{
    begin();
    keep_and_release(acquire(client_a, in_transaction()));
    force_release_now();
    expect_lost(try_acquire(client_a, without_renewal(in_transaction())));
    end();
    assert_false(is_locked());
}

TEST(transaction_confirms_more_locks_than_it_inspects_at_once)
{
    struct pawl_lock_options options = in_transaction();
    char other[sizeof name + 8];

    begin();
    for (int i = 0; i < 70; i++) {
        struct pawl_lock *lock;

        (void)snprintf(other, sizeof other, "%s:%d", name, i);
        EXPECT(pawl_lock_acquire(client_a, other, &options, &lock), PAWL_OK);
        keep_and_release(lock);
    }
    keep_and_release(acquire(client_a, options));
    EXPECT(pawl_transaction_confirm(transaction), PAWL_OK);
    force_release_now();
    expect_lost(pawl_transaction_confirm(transaction));
    end();
}
