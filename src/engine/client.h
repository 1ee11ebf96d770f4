/* Starts and stops a client, and passes the store's events on. */
#ifndef PAWLI_ENGINE_CLIENT_H
#define PAWLI_ENGINE_CLIENT_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/url.h"
#include "engine/context.h"
#include "engine/operation.h"

/* Copies the validated options, opens the store and starts the threads. Sets the error detail. */
int pawli_client_start(const struct pawli_backend *backend, struct pawli_url *url,
                       const struct pawl_client_options *opts,
                       struct pawli_default_timeouts is_default, struct pawl_client **ret_client);
/* Implements pawl_client_close(), after client->closed was set. */
void pawli_client_stop(struct pawl_client *client, bool detach);
/* Implements pawl_client_ready(). */
int pawli_client_wait_ready(struct pawl_client *client, int64_t wait_ms);
/* Waits while a new client is connecting. A request that is not retried calls this first: on a slow
 * store, the login alone would use up its time. If connecting fails, that request gets the error.
 */
void pawli_client_await_start(struct pawl_client *client);

#endif
