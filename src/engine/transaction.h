/* Keeps handles until a transaction ends, and confirms them before its commit. turn.h defines the
 * transaction, and lends the names that it keeps. All functions are thread-safe.
 *
 * A handle has one claim for the application, and one for each transaction that keeps it. Whoever
 * drops the last claim releases the handle. */
#ifndef PAWLI_ENGINE_TRANSACTION_H
#define PAWLI_ENGINE_TRANSACTION_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "engine/context.h"

/* Returns NULL if there is no memory. */
struct pawl_transaction *pawli_transaction_new(struct pawl_client *client);
/* Implements pawl_transaction_keep(). */
int pawli_transaction_keep(struct pawl_transaction *transaction, struct pawl_lock *lock,
                           unsigned flags);
/* Drops the application's claim on a handle, and returns the operation that releases the handle or
 * leaves it to its transactions. The caller must start that operation. Returns NULL if the
 * application has released or detached the handle before. */
struct pawli_operation *pawli_transaction_release_op(struct pawl_lock *lock);

/* Creates the operation for pawl_transaction_confirm(), which the caller must start. Returns NULL
 * and sets the error detail if there is no memory. */
struct pawli_operation *pawli_transaction_confirm_op(struct pawl_transaction *transaction);
/* Returns the most serious result of @check for the handles that the transaction keeps. */
int pawli_transaction_check(struct pawl_transaction *transaction,
                            int (*check)(struct pawl_lock *lock));
/* Marks the transaction as ended, and returns the operation that releases its handles, which the
 * caller must start. Needs no memory. Returns NULL if the transaction had already ended. */
struct pawli_operation *pawli_transaction_end_op(struct pawl_transaction *transaction);
/* Returns how long a confirmation or an end waits for the store at most. */
int64_t pawli_transaction_wait_ms(const struct pawl_client *client);

/* Returns whether an inspection leaves it possible that the grant with this token still exists. */
bool pawli_info_may_hold(const struct pawl_lock_info *info, uint64_t token);

#endif
