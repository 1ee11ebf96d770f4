/* Running the completions of a client that wait for pawl_client_dispatch(). */
#ifndef PAWLI_API_DISPATCH_H
#define PAWLI_API_DISPATCH_H

#include <stdbool.h>

struct pawl_client;

/* Is this thread inside pawl_client_dispatch() of that client? */
bool pawli_dispatching(const struct pawl_client *client);
/* Run one completion; false if none waits. */
bool pawli_dispatch_one(struct pawl_client *client);

#endif
