/* Tests of option validation and size-versioned structs. */
#include "unit.h"

#include <stdbool.h>
#include <stdio.h>

#include <pawl.h>

#include "core/options.h"

typedef struct pawl_client_options client_options;

static const client_options client_defaults = { PAWL_SIZE };
static const struct pawl_lock_options lock_defaults = { PAWL_SIZE };

static client_options resolved;

static int read_client(const client_options *opts)
{
    int rc;

    rc = pawli_client_options_copy(opts, &resolved);
    if (rc == 0)
        rc = pawli_client_options_resolve(&resolved);
    return rc;
}

static int read_lock_for(const client_options *client, const struct pawl_lock_options *opts,
                         struct pawl_lock_options *ret_settings)
{

    assert_int_equal(read_client(client), 0);
    return pawli_lock_options_read(opts, &resolved, ret_settings);
}

static int read_lock(const struct pawl_lock_options *opts, struct pawl_lock_options *ret_settings)
{
    return read_lock_for(NULL, opts, ret_settings);
}

#define C(member) offsetof(client_options, member)
#define L(member) offsetof(struct pawl_lock_options, member)

struct range {
    size_t offset; /* of an int64_t */
    const char *name;
    int64_t min, max;
    const char *suffix;
};

/* Tries the values at and beyond both ends of a range. */
static void check_range(const struct range *range, bool of_lock)
{
    const int64_t values[] = { range->min,     range->max, range->min == 1 ? -3 : range->min - 1,
                               range->max + 1, INT64_MIN,  INT64_MAX };

    for (size_t i = 0; i < N_OF(values); i++) {
        client_options client = client_defaults;
        struct pawl_lock_options lock = lock_defaults;
        struct pawl_lock_options set;
        char expected[128];

        memcpy((of_lock ? (char *)&lock : (char *)&client) + range->offset, &values[i],
               sizeof *values);
        assert_int_equal(of_lock ? read_lock(&lock, &set) : read_client(&client),
                         i < 2 ? 0 : PAWL_ERANGE);
        snprintf(expected, sizeof expected, " to %lld ms%s", (long long)range->max, range->suffix);
        assert_true(i < 2 || (strstr(pawl_error_detail(), range->name) == pawl_error_detail() &&
                              strstr(pawl_error_detail(), expected) != NULL));
    }
}

static void durations_are_range_checked(void **state)
{
    static const struct range client[] = {
        { C(connect_timeout_ms), "connect_timeout", 100, 60000, "" },
        { C(command_timeout_ms), "command_timeout", 50, 60000, "" },
        { C(release_timeout_ms), "release_timeout", 1, 60000, "" },
        { C(lease_ms), "lease", 100, 3600000, "" },
        { C(max_hold_ms), "maximum hold time", 100, 2592000000, ", or unlimited" },
    };
    static const struct range lock[] = {
        { L(lease_ms), "lease", 100, 3600000, "" },
        { L(wait_ms), "wait timeout", 1, 604800000, ", or unlimited" },
        { L(max_hold_ms), "maximum hold time", 100, 2592000000, ", or unlimited" },
        { L(grace_ms), "grace period", 1, 60000, "" },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(client); i++)
        check_range(&client[i], false);
    for (size_t i = 0; i < N_OF(lock); i++)
        check_range(&lock[i], true);
}

static void conflicting_durations_are_refused(void **state)
{
    struct pawl_lock_options lock = { PAWL_SIZE, .lease_ms = 2000, .max_hold_ms = 1999 };
    struct pawl_lock_options set;

    (void)state;
    assert_int_equal(read_lock(&lock, &set), PAWL_ERANGE);
    assert_string_equal(
        pawl_error_detail(),
        "maximum hold time of 1999 ms: must be 2000 to 2592000000 ms, or unlimited");
}

static void zero_selects_a_default_that_fits_the_other_options(void **state)
{
    /* Lease, wait, maximum hold and grace: as set, and their effective values. */
    static const int64_t rows[][2][4] = {
        { { 0, 0, 0, 0 }, { 30000, 5000, 86400000, 5000 } },
        { { 1000, PAWL_NO_WAIT, 0, PAWL_NO_GRACE }, { 1000, 0, 86400000, 0 } },
        { { 0, PAWL_FOREVER, PAWL_UNLIMITED, 1 }, { 30000, PAWL_FOREVER, PAWL_UNLIMITED, 1 } },
        { { 300000, 0, 0, 0 }, { 300000, 5000, 86400000, 5000 } },
        { { 0, 0, 10000, 0 }, { 10000, 5000, 10000, 5000 } },
    };

    (void)state;
    for (size_t i = 0; i < 2 * N_OF(rows); i++) {
        const int64_t *given = rows[i / 2][0], *effective = rows[i / 2][1];
        client_options client = { PAWL_SIZE, .lease_ms = given[0], .wait_ms = given[1],
                                  .max_hold_ms = given[2], .grace_ms = given[3] };
        struct pawl_lock_options lock = { PAWL_SIZE, .lease_ms = given[0], .wait_ms = given[1],
                                          .max_hold_ms = given[2], .grace_ms = given[3] };
        struct pawl_lock_options set;

        assert_int_equal(read_lock_for(i % 2 ? &client : NULL, i % 2 ? NULL : &lock, &set), 0);
        assert_int_equal(set.lease_ms, effective[0]);
        assert_int_equal(set.wait_ms, effective[1]);
        assert_int_equal(set.max_hold_ms, effective[2]);
        assert_int_equal(set.grace_ms, effective[3]);
    }
    assert_int_equal(resolved.release_timeout_ms, 4500);
    assert_int_equal(resolved.log_level, PAWL_LOG_WARN);
    assert_int_equal(
        read_client(&(client_options){ PAWL_SIZE, .release_timeout_ms = PAWL_NO_WAIT }), 0);
    assert_int_equal(resolved.release_timeout_ms, 0);
}

static void password_sources_are_mutually_exclusive(void **state)
{
    static const size_t at[] = { C(password), C(password_env), C(password_file) };
    const char *text = "secret";

    (void)state;
    for (size_t i = 0; i < 3; i++) {
        client_options opts = client_defaults;

        memcpy((char *)&opts + at[i], &text, sizeof text);
        assert_int_equal(read_client(&opts), 0);
        memcpy((char *)&opts + at[(i + 1) % 3], &text, sizeof text);
        assert_int_equal(read_client(&opts), PAWL_EINVAL);
        assert_string_equal(
            pawl_error_detail(),
            "set only one of password, password_env, password_file and credentials");
    }
}

static void certificate_and_key_come_together(void **state)
{
    client_options opts = client_defaults;

    (void)state;
    opts.cert_file = "c.pem";
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(), "cert_file: requires key_file");
    opts.key_file = "k.pem";
    assert_int_equal(read_client(&opts), 0);
    opts.cert_file = NULL;
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(), "key_file: requires cert_file");
}

static void a_name_is_printable_and_short(void **state)
{
    static const char *const bad[] = { "a b", "a\n", "\x7f", "\xc3\xa4", "\t" };
    client_options opts = client_defaults;

    (void)state;
    for (size_t i = 0; i < N_OF(bad); i++) {
        opts.name = bad[i];
        assert_int_equal(read_client(&opts), PAWL_EINVAL);
        assert_memory_equal(pawl_error_detail(), "name: must be printable ASCII without spaces",
                            44);
    }
    opts.name = "12345678901234567890123456789012";
    assert_int_equal(read_client(&opts), 0);
    opts.name = "123456789012345678901234567890123";
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(), "name of 33 bytes: must have at most 32");
    opts.name = "";
    assert_int_equal(read_client(&opts), 0);
}

static void unknown_flags_and_levels_are_refused(void **state)
{
    client_options opts = client_defaults;
    struct pawl_lock_options lock = lock_defaults;
    struct pawl_lock_options set;

    (void)state;
    opts.flags = PAWL_TLS_INSECURE;
    opts.log_level = PAWL_LOG_DEBUG;
    assert_int_equal(read_client(&opts), 0);
    opts.log_level = 5;
    assert_int_equal(read_client(&opts), PAWL_ERANGE);
    assert_string_equal(pawl_error_detail(), "log level 5: must be 1 (error) to 4 (debug)");
    opts.log_level = -1;
    assert_int_equal(read_client(&opts), PAWL_ERANGE);
    opts.log_level = 0;
    opts.flags = PAWL_TLS_INSECURE | 0x80u;
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(), "flags=0x81: 0x80 is not a known flag");
    lock.flags = PAWL_NO_RENEW;
    assert_int_equal(read_lock(&lock, &set), 0);
    assert_int_equal(set.flags, PAWL_NO_RENEW | PAWLI_HAS_DEFAULT_HOLD);
    lock.flags = 0x80;
    assert_int_equal(read_lock(&lock, &set), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(), "flags=0x80: 0x80 is not a known flag");
}

static void sizes_below_the_first_release_are_refused(void **state)
{
    client_options opts = client_defaults;
    struct pawl_lock_options lock = lock_defaults;
    struct pawl_lock_options set;

    (void)state;
    opts.size.client_options = 0;
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    assert_string_equal(pawl_error_detail(),
                        "size=0: the options must be initialized with PAWL_SIZE");
    opts.size.client_options = C(grace_ms);
    assert_int_equal(read_client(&opts), PAWL_EINVAL);
    opts.size.client_options = C(grace_ms) + sizeof opts.grace_ms;
    assert_int_equal(read_client(&opts), 0);
    lock.size.lock_options = 0;
    assert_int_equal(read_lock(&lock, &set), PAWL_EINVAL);
    lock.size.lock_options = L(on_event_arg);
    assert_int_equal(read_lock(&lock, &set), PAWL_EINVAL);
}

static void larger_structs_pass_if_the_rest_is_zero(void **state)
{
    struct {
        client_options opts;
        int64_t next;
    } newer;

    (void)state;
    memset(&newer, 0, sizeof newer);
    newer.opts = client_defaults;
    newer.opts.size.client_options = sizeof newer;
    assert_int_equal(read_client(&newer.opts), 0);
    newer.next = INT64_C(1) << 56;
    assert_int_equal(read_client(&newer.opts), PAWL_EINVAL);
    assert_non_null(
        strstr(pawl_error_detail(), "that this version (" PAWL_VERSION ") does not know"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(durations_are_range_checked),
        cmocka_unit_test(conflicting_durations_are_refused),
        cmocka_unit_test(zero_selects_a_default_that_fits_the_other_options),
        cmocka_unit_test(password_sources_are_mutually_exclusive),
        cmocka_unit_test(certificate_and_key_come_together),
        cmocka_unit_test(a_name_is_printable_and_short),
        cmocka_unit_test(unknown_flags_and_levels_are_refused),
        cmocka_unit_test(sizes_below_the_first_release_are_refused),
        cmocka_unit_test(larger_structs_pass_if_the_rest_is_zero),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
