/* The engine's invariants. Start reading the engine here. docs/engine.md explains handle, part,
 * hold and lease.
 *
 * They hold between two turns of the event loop. Inside a turn, a callback from the backend can see
 * a change that is half done.
 *
 * Holds that the backend has not finished:
 * 1. Each is in client->active_parts, and belongs to a part that is not nested. Close can therefore
 *    find all of them.
 * 2. A hold that is being acquired has no lease. If its name is busy, the handle is about to
 * abandon all names that sort later, or the acquire is about to end. So there is no deadlock. A
 * timer limits how long the handle keeps any other name, unless the acquire is a try or is
 * starving.
 * 3. If that acquire has a wait timeout, a timer of the loop fires by then, or by the end of the
 *    time that a try would get, if that is later.
 * 4. A granted hold is in the holds of its lease, and at least one part relies on it. hold.count is
 *    the number of those parts. So somebody will release it, and not before the last of them.
 * 5. A hold stays granted after its lease has ended only if an operator has revoked the lock. After
 *    any other loss, the engine has passed it to the backend's release.
 * 6. If a handle waits for the release of a hold, the backend has been asked for that release.
 *
 * Live leases:
 * 7. Each has at least one part. All its parts have the same name and owner, and the lease table
 *    finds this lease for them. So a name and an owner have at most one live lease.
 * 8. Each of its parts relies on a granted hold of this lease. n_nested is parts minus holds.
 * 9. Other threads see the deadline that the state machine has, and the lease's timer fires by that
 *    deadline. So the holder is notified of a loss before the store can grant the lock again.
 *
 * The client:
 * 10. While close waits, some hold is unfinished and none is deferred or being acquired.
 *
 * Deferred holds, which wait for admission (admission.h) and are in client->active_parts too:
 * 11. Rule 2 applies, and the hold's own timer fires as in 3.
 * 12. The client has admitted an acquire of the same name, or is about to. So a free lock is never
 *     left unrequested. If the hold may re-enter or will soon time out, a probe is in
 *     flight or scheduled.
 * 13. A try is never deferred. If the owner holds the lock here, the hold is about to be admitted.
 */
#ifndef PAWLI_ENGINE_INVARIANTS_H
#define PAWLI_ENGINE_INVARIANTS_H

#include "engine/context.h"

/* Aborts if an invariant is violated. Call it on the loop, and only if PAWL_CHECK_INVARIANTS. */
void pawli_engine_check(struct pawl_client *client);

#endif
