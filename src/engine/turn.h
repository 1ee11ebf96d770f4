/* Lends the names that a transaction keeps, to one handle at a time.
 *
 * A kept name is still held in the store, so an acquire gets it only by re-entering as the owner
 * that holds it. The store cannot keep such acquires apart, so each must wait for its turn: until
 * the work of all other handles of that owner has ended. transaction.h has the other operations of
 * a transaction, and docs/architecture.md the rules. */
#ifndef PAWLI_ENGINE_TURN_H
#define PAWLI_ENGINE_TURN_H

#include <stdatomic.h>
#include <stdbool.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"

struct pawl_transaction {
    atomic_uint refs;
    struct pawl_client *client;
    atomic_uint n_acquires;   /* pending acquires that may enter this transaction's locks */
    struct pawli_mutex mutex; /* guards the remaining members */
    bool has_ended;
    struct pawli_list claims; /* one for each kept handle; only the event loop removes them */
    struct pawli_map names;   /* of struct pawli_kept_name, by the hash of the name */
};

struct pawli_kept_name {
    struct pawli_map_node node;
    struct pawli_part *part;
};

/* ---- Functions that any thread may call ---- */

struct pawl_transaction *pawli_transaction_ref(struct pawl_transaction *transaction);
void pawli_transaction_unref(struct pawl_transaction *transaction);

/* Records which transactions' locks a new handle may enter, and gives each name that it re-enters
 * the owner that holds it. Returns 0, or PAWL_ENOMEM and sets the error detail. */
int pawli_turns_prepare(struct pawl_lock *lock, const struct pawl_lock_options *opts);
/* Drops the handle's references to transactions, once its acquire has ended. */
void pawli_turns_finish(struct pawl_lock *lock);

/* ---- Functions that must run on the event loop ---- */

enum { PAWLI_TURN_WAIT = 1 };

/* Call it before a name is requested. Returns:
 * - 0 if the request may proceed, possibly with the owner of a kept lock.
 * - PAWLI_TURN_WAIT if another handle is using the kept lock. turn.resume ends that wait. It is
 *   also called if one of the handle's transactions begins to keep the name during the request.
 * - PAWL_EBUSY if the acquire may not wait for its turn, or PAWL_ENOMEM.
 * - PAWL_ELOST_* if the kept lock is lost. With a new grant, the caller would continue with data
 *   that it read before the loss. */
int pawli_turn_take(struct pawli_part *part);
/* Call it when the part has been granted or abandoned. */
void pawli_turn_withdraw(struct pawli_part *part);
/* Wakes the acquires that wait for their turn at @name. If @transaction is not NULL, it has begun
 * to keep that name, so also wakes its acquires that wait in the store. */
void pawli_turns_wake(struct pawl_client *client, const struct pawli_name *name,
                      const struct pawl_transaction *transaction);

#define PAWLI_TURN_BUSY_DETAIL                                                                     \
    "the transaction keeps it, and another handle or a minimum hold time is still using it"

#endif
