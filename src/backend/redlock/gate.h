/* The gate orders the waiters of a Redlock. It is an ordinary queued lock on one node, and only its
 * holder polls the nodes. Losing it, or granting it twice, costs fairness but not safety. */
#ifndef PAWLI_REDLOCK_GATE_H
#define PAWLI_REDLOCK_GATE_H

#include "backend/redlock/quorum.h"

struct pawli_gate;

/* Returns the name of a lock's gate, or NULL if there is no memory. */
struct pawli_name *pawli_gate_name(const struct pawli_name *lock_name);

/* Queues on the first healthy node in an order that depends on the name. Calls on_turn once, also
 * if the gate fails. Returns NULL if no node is healthy or there is no memory. */
struct pawli_gate *pawli_gate_enter(struct pawli_quorum *quorum, struct pawli_hold *waiter,
                                    void (*on_turn)(struct pawli_hold *waiter));
bool pawli_gate_is_queued(const struct pawli_gate *gate);
/* True if another waiter was ahead. */
bool pawli_gate_was_busy(const struct pawli_gate *gate);
bool pawli_gate_is_healthy(const struct pawli_gate *gate);
/* Keeps the turn, which otherwise ends after PAWLI_PROVISIONAL_MS. */
void pawli_gate_renew(struct pawli_gate *gate);
/* Leaves the queue or passes the turn on, and frees the gate in the background. Accepts NULL. */
void pawli_gate_leave(struct pawli_gate *gate);

#endif
