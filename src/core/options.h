/* Validates client and lock options and applies defaults. */
#ifndef PAWLI_CORE_OPTIONS_H
#define PAWLI_CORE_OPTIONS_H

#include <stddef.h>

#include <pawl.h>

/* Effective lock options, with defaults applied. */
struct pawli_lock_settings {
    int64_t lease_ms;
    int64_t wait_ms;     /* PAWL_FOREVER: no limit */
    int64_t max_hold_ms; /* PAWL_UNLIMITED: none */
    int64_t grace_ms;
    unsigned flags;
};

/* Validates @opts (NULL for defaults) and copies it to @ret_opts. Returns 0, or PAWL_ERANGE or
 * PAWL_EINVAL with the value and the rule in @detail. */
int pawli_client_options_read(const struct pawl_client_options *opts, char *detail,
                              size_t detail_len, struct pawl_client_options *ret_opts);

/* Validates lock options in the same way. @ret_settings takes PAWL_DEFAULT values from @client. */
int pawli_lock_options_read(const struct pawl_lock_options *opts,
                            const struct pawl_client_options *client, char *detail,
                            size_t detail_len, struct pawl_lock_options *ret_opts,
                            struct pawli_lock_settings *ret_settings);

/* Copies a size-versioned struct over the defaults in @ret_known. An older struct must have at
 * least @first_size bytes. In a newer one, all bytes beyond @known_size must be zero. Returns 0 or
 * PAWL_EINVAL. */
int pawli_struct_read(const void *given, size_t given_size, size_t first_size, size_t known_size,
                      char *detail, size_t detail_len, void *ret_known);

/* Returns 0 or PAWL_ERANGE. */
int pawli_lease_ms_validate(int64_t lease_ms, char *detail, size_t detail_len);

#endif
