/* Releases or detaches a handle. */
#ifndef PAWLI_ENGINE_RELEASE_H
#define PAWLI_ENGINE_RELEASE_H

#include <stdbool.h>

#include <pawl.h>

#include "backend/backend.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"

/* How often a release or a close that waits checks whether the store is down. */
#define PAWLI_OUTAGE_CHECK_MS 50

/* Marks the handle as released, and returns the operation that releases it, or with @detach leaves
 * it to expire. The caller must start that operation. Returns NULL if the handle was already
 * released or detached. */
struct pawli_operation *pawli_handle_release_op(struct pawl_lock *lock, bool detach);
/* Stops renewing the lock and leaves it in the store, for another process to release. Fails with
 * PAWL_ENOTSUP if this client has another handle with the same name and owner. Blocks, and sets the
 * error detail. */
int pawli_handle_detach_alone(struct pawl_lock *lock);

/* ---- Functions that must run on the event loop ---- */

/* Releases or detaches a handle from inside the event loop, as when the client closes. Returns
 * false if its release or detach had already started. */
bool pawli_handle_release_now(struct pawl_lock *lock, bool detach);
/* Calls pawli_lease_leave(), and lets the next acquire of a kept lock have its turn. */
bool pawli_part_leave_lease(struct pawli_part *part);
/* Returns whether the caller should stop waiting for a release because the store is down. The time
 * counts from the start of the outage, so that several releases in a row do not each wait again. */
bool pawli_release_may_stop_waiting(const struct pawli_part *part);
/* Restarts the timeout of pawl_client_close(). It is called whenever a release makes progress, so
 * that a client with many locks has time to release them all. */
void pawli_release_postpone_close(struct pawl_client *client);
/* Ends pawl_client_close() if the backend has finished with all holds. */
void pawli_release_finish_close(struct pawl_client *client);

/* The callbacks of struct pawli_hold_events that end a hold. */
void pawli_hold_on_release_failed(struct pawli_hold *hold, int error, const char *detail);
void pawli_hold_on_released(struct pawli_hold *hold, int result, int hold_count);
void pawli_hold_on_finished(struct pawli_hold *hold);

#endif
