/* Waits for a lock on behalf of an HTTP client. Thread-safe. */
#ifndef ORDERS_ACQUIRE_H
#define ORDERS_ACQUIRE_H

#include "app.h"

/* Like pawl_lock_acquire(). Also returns PAWL_ECANCELED if the peer closes @socket or the service
 * stops during the wait, and PAWL_ESYSTEM if this instance has too many waiters. Another thread
 * must run pawl_client_dispatch(). */
int acquire_while_connected(struct app *app, int socket, const char *name,
                            const struct pawl_owner *owner, struct pawl_lock **ret_lock);

/* Converts the result of a failed acquire. Stores it in *@ret_result for the reply. */
enum outcome acquire_failure(const struct app *app, int result, int *ret_result);

#endif
