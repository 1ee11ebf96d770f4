/* Creates a handle, and acquires its names through the backend. */
#ifndef PAWLI_ENGINE_ACQUIRE_H
#define PAWLI_ENGINE_ACQUIRE_H

#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"

/* Creates a handle and prepares its acquire_op. The caller gets one reference to each. @opts must
 * come from pawli_lock_options_read(). On failure, returns an error and sets the error detail. */
int pawli_handle_new(struct pawl_client *client, const char *const *names, size_t n_names,
                     const struct pawl_lock_options *opts, struct pawl_lock **ret_lock);
/* Returns the latest time at which the acquire of this name ends, or PAWLI_NEVER: its wait timeout,
 * or the time limit of one full attempt if that is later. */
int64_t pawli_part_result_deadline_ns(const struct pawli_part *part);

/* ---- Functions that must run on the event loop ---- */

/* Requests one name of a multi-key acquire. The whole acquire can succeed or fail before this call
 * returns. */
void pawli_part_request(struct pawli_part *part);
/* Releases one name of a multi-key acquire, or cancels its request, so that the name can be
 * requested again later. If that fails for lack of resources, the whole acquire ends with the
 * error. */
void pawli_handle_abandon_part(struct pawl_lock *lock, size_t index);
/* Ends the acquire with this result, if it is still pending. */
void pawli_part_cancel(struct pawli_part *part, int result);
/* Extends the time limits of pending acquires while a slow login, begun at @began_ns, makes
 * progress. They need time for the rest of the login and then for their own requests. */
void pawli_handles_allow_for_login(struct pawl_client *client, int64_t began_ns);

#endif
