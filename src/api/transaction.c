/* The public functions for transactions. */
#include <stddef.h>

#include <pawl.h>

#include "core/result.h"
#include "engine/context.h"
#include "engine/eager.h"
#include "engine/handle.h"
#include "engine/operation.h"
#include "engine/transaction.h"
#include "engine/turn.h"
#include "platform/platform.h"

static int check_transaction(const struct pawl_transaction *transaction)
{
    return transaction == NULL ? pawli_fail(PAWL_EINVAL, "transaction is NULL")
                               : pawli_client_check(transaction->client);
}

static int run(struct pawli_operation *op)
{
    return pawli_operation_run(op, pawli_after_ns(pawli_transaction_wait_ms(op->client)));
}

int pawl_transaction_new(struct pawl_client *client, struct pawl_transaction **ret_transaction)
{
    struct pawl_transaction *transaction;
    int rc = ret_transaction == NULL ? pawli_fail(PAWL_EINVAL, "ret_transaction is NULL")
                                     : pawli_client_check(client);

    if (rc < 0)
        return rc;
    transaction = pawli_transaction_new(client);
    if (transaction == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    *ret_transaction = transaction;
    return 0;
}

int pawl_transaction_keep(struct pawl_transaction *transaction, struct pawl_lock *lock,
                          unsigned flags)
{
    int rc = check_transaction(transaction);

    if (rc < 0)
        return rc;
    if (lock == NULL || lock->client != transaction->client)
        return pawli_fail(PAWL_EINVAL, "lock is NULL, or belongs to another client");
    if ((flags & ~PAWL_KEEP_WORKING) != 0)
        return pawli_fail(PAWL_EINVAL, "flags=%#x: only the working flag is valid", flags);
    return pawli_status(pawli_transaction_keep(transaction, lock, flags));
}

int pawl_transaction_confirm(struct pawl_transaction *transaction)
{
    struct pawli_operation *op;
    int rc = check_transaction(transaction);

    if (rc < 0)
        return rc;
    op = pawli_transaction_confirm_op(transaction);
    if (op == NULL)
        return PAWL_ENOMEM;
    (void)run(op);
    return pawli_transaction_check(transaction, pawl_lock_check);
}

/* The result is read only now, because a lock can be lost while the callback waits to be run. */
static void deliver_confirmation(struct pawli_operation *op)
{
    op->cb.done(op->arg, pawli_transaction_check(op->transaction, pawl_lock_check));
}

int pawl_transaction_confirm_async(struct pawl_transaction *transaction, pawl_done_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc = cb == NULL ? pawli_fail(PAWL_EINVAL, "cb is NULL") : check_transaction(transaction);

    if (rc < 0)
        return rc;
    op = pawli_transaction_confirm_op(transaction);
    if (op == NULL)
        return PAWL_ENOMEM;
    pawli_operation_post(op, deliver_confirmation, cb, arg);
    return 0;
}

int pawl_transaction_end(struct pawl_transaction *transaction)
{
    struct pawli_operation *op;
    int rc = check_transaction(transaction);

    if (rc < 0)
        return rc;
    op = pawli_transaction_end_op(transaction);
    return op == NULL ? 0 : run(op);
}

int pawl_transaction_end_async(struct pawl_transaction *transaction, pawl_done_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc = check_transaction(transaction);

    if (rc < 0)
        return rc;
    op = pawli_transaction_end_op(transaction);
    if (op == NULL)
        return pawli_fail(PAWL_EINVAL, "the transaction has already ended");
    pawli_operation_post(op, pawli_operation_deliver_result, cb, arg);
    return 0;
}

void pawl_transaction_free(struct pawl_transaction *transaction)
{
    struct pawli_operation *op;

    if (transaction == NULL || pawli_forked(transaction->client->generation))
        return;
    op = pawli_transaction_end_op(transaction);
    if (op != NULL)
        pawli_client_post(transaction->client, &op->start);
    pawli_transaction_unref(transaction);
}
