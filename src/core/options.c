/* The valid ranges and the defaults of the client and lock options. */
#include "core/options.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <pawl.h>

#include "core/result.h"

#define SECOND_MS INT64_C(1000)
#define MINUTE_MS (60 * SECOND_MS)
/* The default command timeout. A slow server that replies in 4 s must keep its connection, because
 * reconnecting would take several such round trips. A longer timeout would delay the switch away
 * from a server that hangs. */
#define REPLY_TIMEOUT_MS 4500

/* The sizes of the options structs in the first release, without trailing padding. No valid caller
 * passes a smaller struct. */
#define END_OF(type, member) (offsetof(type, member) + sizeof(((type *)0)->member))
#define CLIENT_FIRST_SIZE END_OF(struct pawl_client_options, grace_ms)
#define LOCK_FIRST_SIZE END_OF(struct pawl_lock_options, min_hold_ms)

/* The valid values of one duration option, and its name for error messages. */
struct duration {
    const char *name;
    int64_t min_ms;
    int64_t max_ms;
    bool allows_unlimited; /* accepts PAWL_FOREVER or PAWL_UNLIMITED */
    bool allows_zero;      /* accepts PAWL_NO_WAIT or PAWL_NO_GRACE, which stand for 0 ms */
};

static const struct duration lease_rule = { "lease", PAWL_LEASE_MIN_MS, PAWL_LEASE_MAX_MS, false,
                                            false };
static const struct duration wait_rule = { "wait timeout", 1, PAWL_WAIT_MAX_MS, true, true };
static const struct duration grace_rule = { "grace period", 1, MINUTE_MS, false, true };

static const struct pawl_client_options default_times = { .lease_ms = 30 * SECOND_MS,
                                                          .wait_ms = 5 * SECOND_MS,
                                                          .grace_ms = 5 * SECOND_MS };

/* Checks *value_ms against @rule. Replaces 0 by @default_ms, and PAWL_NO_WAIT or PAWL_NO_GRACE by
 * 0. */
static int read_duration(const struct duration *rule, int64_t default_ms, int64_t *value_ms)
{
    if (*value_ms == 0) {
        *value_ms = default_ms;
        return 0;
    }
    if (*value_ms == PAWL_NO_WAIT && rule->allows_zero) {
        *value_ms = 0;
        return 0;
    }
    if ((*value_ms >= rule->min_ms && *value_ms <= rule->max_ms) ||
        (*value_ms == PAWL_FOREVER && rule->allows_unlimited))
        return 0;
    return pawli_fail(PAWL_ERANGE, "%s of %lld ms: must be %lld to %lld ms%s", rule->name,
                      (long long)*value_ms, rule->allows_zero ? 0 : (long long)rule->min_ms,
                      (long long)rule->max_ms, rule->allows_unlimited ? ", or unlimited" : "");
}

static int64_t clamp(int64_t value, int64_t min, int64_t max)
{
    return value < min ? min : value > max ? max : value;
}

int pawli_lease_ms_read(int64_t default_ms, int64_t *lease_ms)
{
    return read_duration(&lease_rule, default_ms, lease_ms);
}

/* Validates the durations of a lock and fills in their defaults. The lease must not exceed the
 * maximum hold time, so if the caller sets only one of the two, the default of the other is
 * adjusted to fit. The maximum hold time stays 0 if neither the lock nor its client sets one. */
static int read_lock_times(const struct pawl_client_options *defaults, int64_t *lease_ms,
                           int64_t *max_hold_ms, int64_t *wait_ms, int64_t *grace_ms)
{
    struct duration max_hold = { "maximum hold time", 0, PAWL_MAX_HOLD_MAX_MS, true, false };
    int64_t default_ms = defaults->lease_ms;
    int rc;

    if (*max_hold_ms > 0)
        default_ms = clamp(*max_hold_ms, PAWL_LEASE_MIN_MS, default_ms);
    rc = read_duration(&lease_rule, default_ms, lease_ms);
    max_hold.min_ms = *lease_ms;
    default_ms = defaults->max_hold_ms;
    if (default_ms > 0 && default_ms < *lease_ms)
        default_ms = *lease_ms;
    if (rc == 0)
        rc = read_duration(&max_hold, default_ms, max_hold_ms);
    if (rc == 0)
        rc = read_duration(&wait_rule, defaults->wait_ms, wait_ms);
    if (rc == 0)
        rc = read_duration(&grace_rule, defaults->grace_ms, grace_ms);
    return rc;
}

static int read_connection_times(struct pawl_client_options *opts)
{
    const struct {
        struct duration rule;
        int64_t default_ms;
        int64_t *value_ms;
    } rows[] = {
        { { "connect_timeout", 100, MINUTE_MS, false, false }, 2000, &opts->connect_timeout_ms },
        { { "command_timeout", 50, MINUTE_MS, false, false },
          REPLY_TIMEOUT_MS,
          &opts->command_timeout_ms },
        { { "release_timeout", 1, MINUTE_MS, false, true },
          clamp(opts->command_timeout_ms, REPLY_TIMEOUT_MS, MINUTE_MS),
          &opts->release_timeout_ms },
    };
    int rc = 0;

    for (size_t i = 0; rc == 0 && i < sizeof rows / sizeof rows[0]; i++)
        rc = read_duration(&rows[i].rule, rows[i].default_ms, rows[i].value_ms);
    return rc;
}

static int flags_check(unsigned flags, unsigned known)
{
    if ((flags & ~known) == 0)
        return 0;
    return pawli_fail(PAWL_EINVAL, "flags=0x%x: 0x%x is not a known flag", flags, flags & ~known);
}

/* Validates the client's name. It is sent to the store to label the connections, and some stores
 * reject spaces in it. */
static int name_check(const char *name)
{
    size_t len = strlen(name);

    if (len > 32)
        return pawli_fail(PAWL_EINVAL, "name of %zu bytes: must have at most 32", len);
    for (size_t i = 0; i < len; i++) {
        if (name[i] <= 0x20 || name[i] > 0x7e)
            return pawli_fail(PAWL_EINVAL,
                              "name: must be printable ASCII without spaces (byte %zu)", i + 1);
    }
    return 0;
}

static int texts_check(const struct pawl_client_options *opts)
{
    int n_passwords = (opts->password != NULL) + (opts->password_env != NULL) +
                      (opts->password_file != NULL) + (opts->credentials != NULL);

    if (n_passwords > 1)
        return pawli_fail(PAWL_EINVAL,
                          "set only one of password, password_env, password_file and credentials");
    if ((opts->cert_file == NULL) != (opts->key_file == NULL))
        return pawli_fail(PAWL_EINVAL, "%s: requires %s",
                          opts->cert_file != NULL ? "cert_file" : "key_file",
                          opts->cert_file != NULL ? "key_file" : "cert_file");
    return opts->name == NULL ? 0 : name_check(opts->name);
}

/* Copies an options struct, which may come from another version of pawl.h, into the zeroed
 * @ret_known. A struct from an older version has at least @first_size bytes. In one from a newer
 * version, all bytes beyond @known_size must be zero, so that no option is silently ignored. */
static int copy_struct(const void *given, size_t given_size, size_t first_size, size_t known_size,
                       void *ret_known)
{
    const unsigned char *bytes = given;

    if (given_size < first_size)
        return pawli_fail(PAWL_EINVAL, "size=%zu: the options must be initialized with PAWL_SIZE",
                          given_size);
    for (size_t i = known_size; i < given_size; i++) {
        if (bytes[i] != 0)
            return pawli_fail(PAWL_EINVAL,
                              "size=%zu: an option is set that this version (%s) does not know",
                              given_size, PAWL_VERSION);
    }
    memcpy(ret_known, given, given_size < known_size ? given_size : known_size);
    return 0;
}

int pawli_client_options_copy(const struct pawl_client_options *opts,
                              struct pawl_client_options *ret_opts)
{
    *ret_opts = (struct pawl_client_options){ PAWL_SIZE };
    return opts == NULL ? 0
                        : copy_struct(opts, opts->size.client_options, CLIENT_FIRST_SIZE,
                                      sizeof *ret_opts, ret_opts);
}

int pawli_client_options_resolve(struct pawl_client_options *opts)
{
    int rc = texts_check(opts);

    if (rc == 0)
        rc = flags_check(opts->flags, PAWL_CLIENT_FLAGS_ALL);
    if (opts->log_level == 0)
        opts->log_level = PAWL_LOG_WARN;
    if (rc == 0 && (opts->log_level < PAWL_LOG_ERROR || opts->log_level > PAWL_LOG_DEBUG))
        rc = pawli_fail(PAWL_ERANGE, "log level %d: must be 1 (error) to 4 (debug)",
                        opts->log_level);
    if (rc == 0)
        rc = read_connection_times(opts);
    if (rc == 0)
        rc = read_lock_times(&default_times, &opts->lease_ms, &opts->max_hold_ms, &opts->wait_ms,
                             &opts->grace_ms);
    return rc;
}

int pawli_lock_options_read(const struct pawl_lock_options *opts,
                            const struct pawl_client_options *client,
                            struct pawl_lock_options *ret_opts)
{
    int rc = 0;

    *ret_opts = (struct pawl_lock_options){ PAWL_SIZE };
    if (opts != NULL)
        rc =
            copy_struct(opts, opts->size.lock_options, LOCK_FIRST_SIZE, sizeof *ret_opts, ret_opts);
    if (rc == 0)
        rc = flags_check(ret_opts->flags, PAWL_LOCK_FLAGS_ALL);
    if (rc == 0)
        rc = read_lock_times(client, &ret_opts->lease_ms, &ret_opts->max_hold_ms,
                             &ret_opts->wait_ms, &ret_opts->grace_ms);
    if (ret_opts->max_hold_ms == 0) {
        ret_opts->max_hold_ms = PAWLI_DEFAULT_HOLD_MS;
        ret_opts->flags |= PAWLI_HAS_DEFAULT_HOLD;
    }
    return rc;
}
