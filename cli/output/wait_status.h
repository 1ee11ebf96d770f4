/* What to say when a lock does not come at once, or is hardly the one that is meant. */
#ifndef CLI_OUTPUT_WAIT_STATUS_H
#define CLI_OUTPUT_WAIT_STATUS_H

#include <stddef.h>

#include <pawl.h>

#define WAITING_SAY_AFTER_MS 2000

/* On stderr: who holds the lock, but not with --quiet; or why the store does not give it.
 * @result  of a look at the lock: PAWL_OK with @info, or a failure */
void waiting_note(const char *key, size_t key_len, int result, const struct pawl_lock_info *info);

/* A note if the owner of --owner, who was granted @lock, did not hold it before: whoever means to
 * renew by hand came too late, and others may have been in. */
void waiting_gap(const struct pawl_lock *lock);

/* A note if the name looks like an accident. Whoever says it rightly takes another lock, and both
 * work at once. @prefix may be NULL. */
void waiting_name(const char *prefix, const char *key);

#endif
