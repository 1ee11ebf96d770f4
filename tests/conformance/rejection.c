/* Losses that the application finds before a renewal does: pawl_lock_confirm(), pawl_reject(). */
#include <stdio.h>

#include "fixture.h"

static struct pawl_lock *acquire_names(const char *first, const char *second)
{
    const char *names[] = { first, second };
    struct pawl_lock_options options = options_for(owner);
    struct pawl_lock *lock = NULL;

    EXPECT(pawl_lock_acquire_many(client_a, names, second != NULL ? 2 : 1, &options, &lock),
           PAWL_OK);
    return lock;
}

static void complete(void *arg, int result)
{
    waiter_complete(arg, result, NULL);
}

TEST(confirm_finds_an_ended_grant_of_any_name)
{
    char earlier[sizeof name + 8];
    struct waiter reply = { 0 };

    (void)snprintf(earlier, sizeof earlier, "0:%s", name);
    struct pawl_lock *lock = acquire_names(earlier, name);

    EXPECT(pawl_lock_confirm(lock), PAWL_OK);
    force_release_now();
    EXPECT(pawl_lock_confirm(lock), PAWL_ENOTLOCKED);
    struct pawl_lock *next = acquire(client_b, options_for(NULL));

    EXPECT(pawl_lock_confirm_async(lock, complete, &reply), PAWL_OK);
    pawl_lock_free(lock);
    EXPECT(waiter_result(&reply), PAWL_ENOTLOCKED);
    EXPECT(pawl_lock_confirm(next), PAWL_OK);
    EXPECT(release(next), PAWL_OK);
}

TEST(rejection_ends_all_handles_of_a_grant_but_keeps_the_lock_until_the_release)
{
    struct events events;
    struct waiter released = { 0 };
    struct pawl_lock *outer = acquire(client_a, with_events(options_for(owner), &events));
    struct pawl_lock *inner = acquire(client_a, options_for(owner));
    uint64_t token = pawl_lock_token(outer);

    EXPECT(pawl_reject(client_a, name, token + 1), PAWL_OK);
    EXPECT(pawl_reject(client_a, "another name", token), PAWL_OK);
    EXPECT(pawl_lock_check(outer), PAWL_OK);
    EXPECT(pawl_reject(client_a, name, token), PAWL_OK);
    EXPECT(pawl_lock_check(inner), PAWL_ELOST_FENCED);
    expect_loss(outer, &events, PAWL_ELOST_FENCED);
    EXPECT(try_acquire(client_a, options_for(owner)), PAWL_ELOST_FENCED);
    EXPECT(try_acquire(client_a, without_renewal(options_for(owner))), PAWL_ELOST_FENCED);
    EXPECT(pawl_lock_release_async(inner, complete, &released), PAWL_OK);
    EXPECT(waiter_result(&released), PAWL_ELOST_FENCED);
    pawl_lock_free(inner);
    EXPECT(try_acquire(client_b, options_for(NULL)), PAWL_EBUSY);
    EXPECT(release(outer), PAWL_ELOST_FENCED);
    EXPECT(release(acquire(client_a, options_for(owner))), PAWL_OK);
}

TEST(rejection_reaches_the_holders_that_a_multi_key_lock_has_reentered)
{
    char second[sizeof name + 8], unrelated[sizeof name + 16];

    (void)snprintf(second, sizeof second, "%s:second", name);
    (void)snprintf(unrelated, sizeof unrelated, "%s:unrelated", name);
    struct pawl_lock *other = acquire_names(unrelated, NULL);
    struct pawl_lock *outer = acquire_names(second, NULL);
    struct pawl_lock *both = acquire_names(name, second);

    EXPECT(pawl_reject(client_a, name, pawl_lock_name_token(both, name)), PAWL_OK);
    EXPECT(release(both), PAWL_ELOST_FENCED);
    EXPECT(release(outer), PAWL_ELOST_FENCED);
    EXPECT(release(other), PAWL_OK);
}

/* The bindings rely on this instead of comparing the tokens. */
TEST(reentry_that_gets_a_new_token_returns_after_the_outer_handle_is_lost)
{
    struct pawl_lock *outer = acquire(client_a, options_for(owner));

    force_release_now();
    struct pawl_lock *inner = acquire(client_a, without_renewal(options_for(owner)));

    EXPECT(pawl_lock_check(outer), PAWL_ELOST_TAKEN);
    assert_true(pawl_lock_token(inner) > pawl_lock_token(outer));
    EXPECT(release(inner), PAWL_OK);
    pawl_lock_free(outer);
}
