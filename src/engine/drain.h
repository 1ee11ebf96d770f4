/* Ends all handles when the client closes. Both functions must run on the event loop. */
#ifndef PAWLI_ENGINE_DRAIN_H
#define PAWLI_ENGINE_DRAIN_H

#include <pawl.h>

/* Begins closing the client: cancels all acquires, and releases or detaches all handles.
 * client->close_op finishes when the backend has completed that work. */
void pawli_handles_drain(struct pawl_client *client);
/* Makes the backend forget the locks that are still held, without releasing them. A store can be
 * closed only when it has no held locks. */
void pawli_handles_detach_remaining(struct pawl_client *client);

#endif
