/* A refused request leaves the lock as it was. */
#include <stdio.h>
#include <string.h>

#include "fixture.h"

/* Frees `before`. The remaining time is not compared, because the holder may renew meanwhile. */
static void expect_unchanged(struct pawl_lock_info *before)
{
    EVENTUALLY(TIMEOUT_MS, count_waiters() == before->n_waiters);
    struct pawl_lock_info *after = inspect();
    const struct pawl_owner_info *old = before->holders[0], *new = after->holders[0];

    assert_int_equal(after->kind, before->kind);
    assert_int_equal(after->mode, before->mode);
    assert_int_equal(after->n_holders, before->n_holders);
    assert_string_equal(new->owner, old->owner);
    assert_int_equal(new->token, old->token);
    assert_int_equal(new->count, old->count);
    assert_int_equal(new->lease_ms, old->lease_ms);
    assert_int_equal(new->revoked, old->revoked);
    pawl_lock_info_free(before);
    pawl_lock_info_free(after);
}

#define EXPECT_REFUSAL(call, expected)                                                             \
    do {                                                                                           \
        struct pawl_lock_info *before_ = inspect();                                                \
        EXPECT(call, expected);                                                                    \
        expect_unchanged(before_);                                                                 \
    } while (0)

/* A lease or a minimum hold of this request must not reach the store. */
static int request(struct pawl_client *client, const struct pawl_owner *lock_owner,
                   enum pawl_mode mode, int64_t wait_ms)
{
    struct pawl_lock_options options = options_for(lock_owner);
    struct pawl_lock *lock = NULL;

    options.mode = mode;
    options.limit = mode == PAWL_MODE_SEMAPHORE ? 2 : 0;
    options.wait_ms = wait_ms;
    options.lease_ms = TIMEOUT_MS + 5000;
    options.min_hold_ms = supports(PAWL_CAP_MIN_HOLD) ? options.lease_ms : 0;
    int result = pawl_lock_acquire(client, name, &options, &lock);
    pawl_lock_free(lock);
    return result;
}

TEST(refused_acquires_change_nothing)
{
    struct pawl_lock *lock = acquire(client_a, options_for(owner));

    EXPECT_REFUSAL(request(client_b, NULL, PAWL_MODE_EXCLUSIVE, PAWL_NO_WAIT), PAWL_EBUSY);
    EXPECT_REFUSAL(request(client_b, NULL, PAWL_MODE_EXCLUSIVE, 1), PAWL_EBUSY);
    if (supports(PAWL_CAP_SEMAPHORE)) {
        EXPECT_REFUSAL(request(client_b, NULL, PAWL_MODE_SEMAPHORE, TIMEOUT_MS), PAWL_EMODE);
        EXPECT_REFUSAL(request(client_b, owner, PAWL_MODE_SEMAPHORE, TIMEOUT_MS), PAWL_EMODE);
    }
    EXPECT(release(lock), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}

TEST(refused_upgrades_change_nothing)
{
    struct pawl_lock_options reading = options_for(owner);

    REQUIRE(PAWL_CAP_SHARED);
    reading.mode = PAWL_MODE_SHARED;
    struct pawl_lock *lock = acquire(client_a, reading);
    EXPECT_REFUSAL(request(client_a, owner, PAWL_MODE_EXCLUSIVE, TIMEOUT_MS), PAWL_EUPGRADE);
    EXPECT_REFUSAL(request(client_b, owner, PAWL_MODE_EXCLUSIVE, TIMEOUT_MS),
                   supports(PAWL_CAP_SHARED_OWNER) ? PAWL_EUPGRADE : PAWL_ENOTSUP);
    EXPECT(release(lock), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}

/* The successor has the same owner, so only the token and the hold id tell them apart. */
static void expect_successor_to_be_spared(bool extends)
{
    struct pawl_lock *old = acquire(client_a, options_for(owner));
    uint64_t token = pawl_lock_token(old);

    force_release_now();
    struct pawl_lock *lock = acquire(client_b, options_for(owner));
    EXPECT_REFUSAL(pawl_force_release(client_b, name, token, 0), PAWL_ENOTHELD);
    EXPECT_REFUSAL(pawl_force_release(client_b, name, token, PAWL_FORCE_NOW), PAWL_ENOTHELD);
    if (extends)
        EXPECT_REFUSAL(pawl_lock_extend(old, TIMEOUT_MS), PAWL_ELOST_TAKEN);
    struct pawl_lock_info *before = inspect();
    assert_true(release(old) < 0);
    expect_unchanged(before);
    EXPECT(release(lock), PAWL_OK);
}

TEST(refused_releases_of_an_earlier_grant_change_nothing)
{
    expect_successor_to_be_spared(false);
}

TEST(refused_extension_of_an_earlier_grant_changes_nothing)
{
    REQUIRE(PAWL_CAP_EXTEND);
    expect_successor_to_be_spared(true);
}

TEST(refused_releases_with_a_damaged_text_change_nothing)
{
    char text[PAWL_DETACHED_SIZE], damaged[sizeof text];

    REQUIRE(PAWL_CAP_DETACH);
    EXPECT(pawl_lock_detach(acquire(client_a, options_for(owner)), text, sizeof text), PAWL_OK);
    const char *hold_id = strchr(text, '.') + 1, *owner_id = strrchr(text, '.') + 1;
    const char *places[] = { hold_id, hold_id + 31, owner_id, owner_id + 31,
                             strchr(text, '\0') - 1 };

    for (size_t i = 0; i < sizeof places / sizeof *places; i++) {
        (void)snprintf(damaged, sizeof damaged, "%s", text);
        damaged[places[i] - text] = *places[i] == '0' ? '1' : '0';
        EXPECT_REFUSAL(pawl_release_detached(client_b, name, damaged), PAWL_ENOTHELD);
    }
    EXPECT(pawl_release_detached(client_b, name, text), PAWL_OK);
    EXPECT(release(acquire(client_b, options_for(NULL))), PAWL_OK);
}
