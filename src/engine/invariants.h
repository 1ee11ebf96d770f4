/* The engine's invariants. They refer to four objects, which docs/architecture.md shows in a
 * diagram:
 * - A handle is what an acquire returns to the application.
 * - A part is one lock name of a handle.
 * - A hold is one acquire in the store. A nested part, which is a re-entry that sent no request,
 *   relies on the hold of another part.
 * - A lease has the deadline and the watchdog that all parts with the same name and owner share.
 *
 * The invariants are true between two iterations of the event loop. During an iteration, a callback
 * from the backend can see a change that is half done.
 *
 * Holds that the backend has not finished:
 * 1. Each is in client->active_parts, and belongs to a part that is not nested. Closing the client
 *    can therefore find all of them.
 * 2. A hold that is being acquired has no lease. If its name is busy, the handle is about to
 *    abandon all names that sort later, or the acquire is about to end. This prevents deadlock. A
 *    timer limits how long the handle keeps any other name, unless the acquire is a try or is
 *    starving.
 * 3. If a hold is being acquired with a wait timeout, a timer of the loop fires by that timeout, or
 *    by the time limit of a try if that is later.
 * 4. A granted hold is in the holds of its lease, and at least one part relies on it. hold.count is
 *    the number of those parts. The hold is therefore released with the last of them, and not
 *    before.
 * 5. A hold stays granted after its lease has ended only if an operator has revoked the lock, or
 *    if the backend has set blocks_after_loss. After any other loss, the engine has passed the hold
 *    to the backend's release.
 * 6. If a handle waits for the release of a hold, the backend has been asked for that release.
 *
 * Leases that have not ended:
 * 7. Each has at least one part. All its parts have the same name and owner, and the lease table
 *    finds this lease for them. So a name and an owner have at most one live lease.
 * 8. Each part of a lease relies on a granted hold of the same lease. n_nested is the number of
 *    parts minus the number of holds.
 * 9. Other threads see the deadline that the state machine has, and the lease's timer fires by that
 *    deadline. So the holder is notified of a loss before the store can grant the lock again.
 *
 * The client:
 * 10. While pawl_client_close() waits, some hold is unfinished, and none is deferred or being
 *     acquired.
 *
 * Deferred holds, which wait inside the client (admission.h) and are also in client->active_parts:
 * 11. Rule 2 applies, and the hold's own timer fires as in rule 3.
 * 12. The client has sent an acquire of the same name to the store, or is about to, so its waiters
 *     never miss a free lock. If the hold may be a re-entry or will soon time out, a query for the
 *     lock's holders is in flight or scheduled.
 * 13. A try is never deferred. If the owner holds the lock in this client, the hold is about to be
 *     admitted.
 *
 * Names that a transaction keeps (turn.h):
 * 14. A hold that awaits its turn is in client->active_parts, and rule 2 applies. It is no try, and
 *     its own timer fires by its wait timeout.
 * 15. Of the handles that have entered a lease exclusively, the work of at most one has not
 *     ended. */
#ifndef PAWLI_ENGINE_INVARIANTS_H
#define PAWLI_ENGINE_INVARIANTS_H

#include "engine/context.h"

/* Aborts if an invariant is violated. Call it on the loop, and only if PAWL_CHECK_INVARIANTS. */
void pawli_engine_check(struct pawl_client *client);

#endif
