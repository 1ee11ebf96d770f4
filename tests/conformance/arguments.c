/* Invalid arguments are refused with an error that names them, and take no lock. */
#include <string.h>

#include "fixture.h"

static int try_name(struct pawl_client *client, const char *text)
{
    struct pawl_lock *lock = NULL;
    int result = pawl_lock_acquire(client, text, NULL, &lock);

    pawl_lock_free(lock);
    return result;
}

TEST(name_is_limited_in_length_including_the_prefix)
{
    struct pawl_client_options options = { PAWL_SIZE };
    struct pawl_client *prefixed = NULL;
    char text[PAWL_NAME_MAX + 2] = "";

    options.prefix = "app:";
    EXPECT(pawl_client_open(store_url, &options, &prefixed), PAWL_OK);
    memset(text, 'k', PAWL_NAME_MAX + 1);
    memcpy(text + 5, name, strlen(name));
    EXPECT(try_name(client_a, text), PAWL_ENAME);
    EXPECT(try_name(client_a, text + 1), PAWL_OK);
    EXPECT(try_name(prefixed, text + 4), PAWL_ENAME);
    EXPECT(try_name(client_a, ""), PAWL_ENAME);
    EXPECT(try_name(client_a, "pawl:x"), PAWL_ENAME);
    pawl_client_close(prefixed);
}

#define EXPECT_REFUSED(member, value, expected, term)                                              \
    do {                                                                                           \
        struct pawl_lock_options options = options_for(NULL);                                      \
        struct pawl_lock *lock = NULL;                                                             \
                                                                                                   \
        options.member = (value);                                                                  \
        EXPECT(pawl_lock_acquire(client_a, name, &options, &lock), expected);                      \
        assert_non_null(strstr(pawl_error_detail(), term));                                        \
        assert_null(lock);                                                                         \
    } while (0)

TEST(invalid_lock_options_are_refused)
{
    EXPECT_REFUSED(size, (struct pawl_size){ 0 }, PAWL_EINVAL, "size");
    EXPECT_REFUSED(lease_ms, PAWL_LEASE_MIN_MS - 1, PAWL_ERANGE, "lease");
    EXPECT_REFUSED(lease_ms, PAWL_LEASE_MAX_MS + 1, PAWL_ERANGE, "lease");
    EXPECT_REFUSED(wait_ms, -100, PAWL_ERANGE, "wait timeout");
    EXPECT_REFUSED(wait_ms, PAWL_WAIT_MAX_MS + 1, PAWL_ERANGE, "wait timeout");
    EXPECT_REFUSED(max_hold_ms, PAWL_LEASE_MIN_MS - 1, PAWL_ERANGE, "maximum hold time");
    EXPECT_REFUSED(grace_ms, 60001, PAWL_ERANGE, "grace period");
    EXPECT_REFUSED(min_hold_ms, -1, PAWL_ERANGE, "minimum hold time");
    EXPECT_REFUSED(flags, 0x80, PAWL_EINVAL, "flags");
    EXPECT_REFUSED(mode, (enum pawl_mode)3, PAWL_EINVAL, "mode");
    EXPECT_REFUSED(limit, 2, PAWL_EINVAL, "limit");

    struct pawl_lock_options no_limit = options_for(NULL);
    no_limit.mode = PAWL_MODE_SEMAPHORE;
    EXPECT(try_acquire(client_a, no_limit), PAWL_ERANGE);
    assert_false(is_locked());
}

TEST(null_and_unknown_arguments_are_refused)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));
    struct pawl_lock *none = NULL;
    struct pawl_lock_info *info = NULL;
    struct pawl_lock_list *list = NULL;

    EXPECT(pawl_lock_acquire(NULL, "x", NULL, &none), PAWL_EINVAL);
    EXPECT(pawl_lock_acquire(client_a, NULL, NULL, &none), PAWL_ENAME);
    EXPECT(pawl_lock_acquire(client_a, "x", NULL, NULL), PAWL_EINVAL);
    EXPECT(pawl_lock_acquire_async(client_a, "x", NULL, NULL, NULL, NULL), PAWL_EINVAL);
    EXPECT(pawl_lock_release(NULL), PAWL_EINVAL);
    EXPECT(pawl_lock_extend(NULL, 1000), PAWL_EINVAL);
    EXPECT(pawl_lock_extend_async(lock, 1000, NULL, NULL), PAWL_EINVAL);
    EXPECT(pawl_inspect(client_a, "", &info), PAWL_ENAME);
    EXPECT(pawl_inspect(client_a, "x", NULL), PAWL_EINVAL);
    EXPECT(pawl_inspect_async(client_a, "x", NULL, NULL), PAWL_EINVAL);
    EXPECT(pawl_list(client_a, NULL, ~0u, 0, &list), PAWL_EINVAL);
    EXPECT(pawl_force_release(client_a, "x", 0, 0x40), PAWL_EINVAL);
    EXPECT(pawl_client_dispatch(NULL, 0), PAWL_EINVAL);
    EXPECT(pawl_client_fd(NULL), PAWL_EINVAL);
    EXPECT(pawl_client_stats(client_a, NULL), PAWL_EINVAL);
    EXPECT(pawl_client_stats(client_a, &(struct pawl_stats){ 0 }), PAWL_EINVAL);
    pawl_lock_free(NULL);
    pawl_lock_info_free(NULL);
    pawl_owner_free(NULL);
    pawl_client_close(NULL);
    EXPECT(release(lock), PAWL_OK);
}

TEST(invalid_owners_are_refused)
{
    struct pawl_owner *other = NULL;
    char label[PAWL_LABEL_MAX + 2] = "";

    memset(label, 'l', PAWL_LABEL_MAX + 1);
    EXPECT(pawl_owner_new(label, &other), PAWL_EOWNER);
    EXPECT(pawl_owner_new("tab\t", &other), PAWL_EOWNER);
    EXPECT(pawl_owner_parse("short", &other), PAWL_EOWNER);
    EXPECT(pawl_owner_parse("0123456789abcdef0123456789abcdef:a\nb", &other), PAWL_EOWNER);
    assert_null(other);
    EXPECT(pawl_owner_new(label + 1, &other), PAWL_OK);
    assert_int_equal(strlen(pawl_owner_text(other)), PAWL_OWNER_TEXT_MAX);
    pawl_owner_free(other);
}

#define EXPECT_NEW_DETAIL(call, expected)                                                          \
    do {                                                                                           \
        EXPECT(try_name(client_a, ""), PAWL_ENAME);                                                \
        EXPECT(call, expected);                                                                    \
        assert_string_equal(pawl_error_detail(), (expected) == PAWL_EBUSY                          \
                                                     ? PAWL_BUSY_DETAIL                            \
                                                     : pawl_strerror(expected));                   \
    } while (0)

/* Otherwise a program would print "Another owner holds the lock (connection refused)". */
TEST(not_held_result_replaces_the_detail_of_an_earlier_error)
{
    struct pawl_lock *lock = acquire(client_a, options_for(NULL));

    EXPECT_NEW_DETAIL(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
    EXPECT_NEW_DETAIL(pawl_force_release(client_a, name, pawl_lock_token(lock) + 1, 0),
                      PAWL_ENOTHELD);
    EXPECT(pawl_lock_release(lock), PAWL_OK);
    EXPECT_NEW_DETAIL(pawl_force_release(client_a, name, 0, 0), PAWL_ENOTLOCKED);
    EXPECT_NEW_DETAIL(pawl_lock_check(lock), PAWL_ENOTHELD);
    pawl_lock_free(lock);
}
