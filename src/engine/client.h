/* Starts and stops a client, and forwards the store's events, such as a reconnect, to its locks. */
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
/* Implements pawl_client_close(), or with @detach pawl_client_detach(). The caller must have set
 * client->closed. */
void pawli_client_stop(struct pawl_client *client, bool detach);
/* Implements pawl_client_ready(). */
int pawli_client_wait_ready(struct pawl_client *client, int64_t wait_ms);
/* Blocks while a new client makes its first connection. Calls that are not retried, such as
 * pawl_inspect(), use it first, because on a slow store the login alone would use up their timeout.
 * It reports no error: if connecting fails, the request that follows gets the error. */
void pawli_client_await_start(struct pawl_client *client);

#endif
