/* An operation is one public call in progress. It gets exactly one result, which goes to a blocked
 * thread or through the completion queue to a callback. All functions are thread-safe. */
#ifndef PAWLI_ENGINE_OPERATION_H
#define PAWLI_ENGINE_OPERATION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "engine/context.h"
#include "net/loop.h"

/* Initializes a zeroed operation that is part of another object. It has one reference, which
 * belongs to the start task. That task always runs, but may find the client stopped. */
void pawli_operation_init(struct pawli_operation *op, struct pawl_client *client,
                          void (*start)(struct pawli_task *task),
                          void (*cleanup)(struct pawli_operation *op));
/* Allocates size zeroed bytes that begin with an operation. request runs on the loop unless the
 * store is closed. It either returns the result, or returns 0 and has the operation ended later.
 * Returns NULL and sets the error detail if there is no memory. */
void *pawli_operation_new(struct pawl_client *client, size_t size,
                          int (*request)(struct pawli_operation *op),
                          void (*cleanup)(struct pawli_operation *op));
struct pawli_operation *pawli_operation_ref(struct pawli_operation *op);
void pawli_operation_unref(struct pawli_operation *op);

/* Starts an operation and returns its result. Shortly after deadline_ns it is aborted. A caller
 * that uses op afterwards needs its own reference. An asynchronous call posts op->start instead. */
int pawli_operation_run(struct pawli_operation *op, int64_t deadline_ns);
/* Makes the operation cancelable. ret_id may be NULL. Returns 0 or PAWL_ENOMEM. */
int pawli_operation_assign_id(struct pawli_operation *op, uint64_t *ret_id);
/* Returns false if no pending operation has this id. */
bool pawli_operation_cancel(struct pawl_client *client, uint64_t id);

/* Sets the result and notifies the caller. Returns false if there already is a result. */
bool pawli_operation_finish(struct pawli_operation *op, int result, const char *detail);
/* Finishes the operation and drops one reference. */
void pawli_operation_end(struct pawli_operation *op, int result, const char *detail);
/* Returns the result of a finished operation and sets pawl_error_detail() for this thread. */
int pawli_operation_result(const struct pawli_operation *op);

/* Implements pawl_client_dispatch(). */
int pawli_completions_dispatch(struct pawl_client *client, int64_t wait_ms);
/* True if this thread is inside that function, which makes wakeups unnecessary. */
bool pawli_dispatching(const struct pawl_client *client);
/* Runs the oldest completion. Returns false if there is none. */
bool pawli_completions_run_one(struct pawli_completions *queue);
/* Signals the descriptor and the waiting threads if completions are queued. */
void pawli_completions_signal(struct pawl_client *client);
/* Ends the current wait of a dispatch, or else the next one. */
void pawli_completions_wake(struct pawl_client *client);

#endif
