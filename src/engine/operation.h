/* An operation is one public call in progress. It gets exactly one result, which goes to a blocked
 * thread or through the completion queue to a callback. All functions are thread-safe. */
#ifndef PAWLI_ENGINE_OPERATION_H
#define PAWLI_ENGINE_OPERATION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "engine/context.h"
#include "net/loop.h"

/* Initializes a zeroed operation that is embedded in another object. Its one reference belongs to
 * the @start task. That task runs even if the client has been closed, so it must not assume that
 * the store exists. */
void pawli_operation_init(struct pawli_operation *op, struct pawl_client *client,
                          void (*start)(struct pawli_task *task),
                          void (*cleanup)(struct pawli_operation *op));
/* Allocates @size zeroed bytes that begin with an operation. When the operation starts, @request
 * runs on the loop, unless the store is closed. A nonzero return value of @request ends the
 * operation with that result. If it returns 0, it must arrange a call of pawli_operation_end().
 * Returns NULL and sets the error detail if there is no memory. */
void *pawli_operation_new(struct pawl_client *client, size_t size,
                          int (*request)(struct pawli_operation *op),
                          void (*cleanup)(struct pawli_operation *op));
struct pawli_operation *pawli_operation_ref(struct pawli_operation *op);
void pawli_operation_unref(struct pawli_operation *op);

/* Starts an operation, blocks until it has finished, and returns its result. The operation is
 * aborted shortly after @deadline_ns. It may be freed on return, so a caller that uses @op
 * afterwards needs its own reference. For asynchronous calls, see engine/eager.h. */
int pawli_operation_run(struct pawli_operation *op, int64_t deadline_ns);
/* The usual @deliver for pawli_operation_post(): passes the result to cb unchanged. */
void pawli_operation_deliver_result(struct pawli_operation *op);
/* Gives the operation an id for pawl_cancel(). @ret_id may be NULL. Returns 0 or PAWL_ENOMEM. */
int pawli_operation_assign_id(struct pawli_operation *op, uint64_t *ret_id);
/* Ends the pending operation with this id with PAWL_ECANCELED. Returns false if there is none. */
bool pawli_operation_cancel(struct pawl_client *client, uint64_t id);

/* Sets the result and notifies the caller. Returns false if there already is a result. */
bool pawli_operation_finish(struct pawli_operation *op, int result, const char *detail);
/* Queues the callback of a finished operation. The caller must hold completions.mutex. */
void pawli_operation_queue_locked(struct pawli_operation *op);
/* Finishes the operation and drops one reference. */
void pawli_operation_end(struct pawli_operation *op, int result, const char *detail);
/* Returns the result of a finished operation and sets pawl_error_detail() for this thread. */
int pawli_operation_result(const struct pawli_operation *op);

/* Implements pawl_client_dispatch(). */
int pawli_completions_dispatch(struct pawl_client *client, int64_t wait_ms);
/* Returns whether this thread is inside pawl_client_dispatch() for @client. Such a thread runs new
 * tasks and completion callbacks itself, so it need not wake another thread for them. */
bool pawli_dispatching(const struct pawl_client *client);
/* Runs the callback of the oldest finished asynchronous call. Returns false if there is none. */
bool pawli_completions_run_one(struct pawli_completions *queue);
/* If completion callbacks are queued, makes pawl_client_fd() readable and wakes the threads that
 * wait in pawl_client_dispatch(). */
void pawli_completions_signal(struct pawl_client *client);
/* Makes a waiting pawl_client_dispatch() return. If none is waiting, the next one does not wait. */
void pawli_completions_wake(struct pawl_client *client);

#endif
