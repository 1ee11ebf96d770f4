/* Validates client and lock options and applies defaults. */
#ifndef PAWLI_CORE_OPTIONS_H
#define PAWLI_CORE_OPTIONS_H

#include <stdint.h>

#include <pawl.h>

/* The default maximum hold time, and that with PAWL_SHORT_HOLD. */
#define PAWLI_DEFAULT_HOLD_MS INT64_C(86400000)
#define PAWLI_SHORT_HOLD_MS INT64_C(180000)
/* A lock flag that pawli_lock_options_read() sets if neither the lock nor its client has a limit.
 */
#define PAWLI_HAS_DEFAULT_HOLD 0x80000000u

/* All functions in this file return 0 on success. For invalid options they return PAWL_ERANGE or
 * PAWL_EINVAL, and set the error detail. */

/* Copies the caller's options, which may be NULL or from another version of pawl.h. */
int pawli_client_options_copy(const struct pawl_client_options *opts,
                              struct pawl_client_options *ret_opts);
/* Validates the options and fills in the defaults. PAWL_NO_WAIT and PAWL_NO_GRACE become 0, so
 * afterwards a duration of 0 means 0 ms and no longer "use the default". */
int pawli_client_options_resolve(struct pawl_client_options *opts);

/* Copies and validates the caller's lock options, which may be NULL. Durations that are not set get
 * their values from @client, whose own defaults must already be filled in. */
int pawli_lock_options_read(const struct pawl_lock_options *opts,
                            const struct pawl_client_options *client,
                            struct pawl_lock_options *ret_opts);

/* Validates a lease, and replaces 0 by default_ms. */
int pawli_lease_ms_read(int64_t default_ms, int64_t *lease_ms);

#endif
