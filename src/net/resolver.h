/* Asynchronous host name resolution. */
#ifndef PAWLI_NET_RESOLVER_H
#define PAWLI_NET_RESOLVER_H

#include <stdbool.h>
#include <stdint.h>

#include "net/loop.h"
#include "platform/platform.h"
#include "util/instant.h"

struct pawli_resolve;

/* Starts resolving @host. @done runs once on the loop, unless the lookup is freed first. An IP
 * address completes in the next iteration without a thread. Returns 0, PAWL_ENOMEM or
 * PAWL_ESYSTEM. */
int pawli_resolve_start(struct pawli_loop *loop, const char *host, uint16_t port,
                        void (*done)(void *arg), void *arg, struct pawli_resolve **ret_resolve);

bool pawli_resolve_is_done(const struct pawli_resolve *resolve);

/* Returns the addresses, owned by @resolve, or NULL with an error message in @ret_reason. */
const struct pawli_address *pawli_resolve_addresses(const struct pawli_resolve *resolve,
                                                    const char **ret_reason);

/* Returns when the lookup started, which limits the age of its result, apart from DNS caches.
 * Returns a zeroed instant if the host was an IP address. */
struct pawli_instant pawli_resolve_started(const struct pawli_resolve *resolve);

/* True if the name definitely has no address. False after a temporary DNS failure. */
bool pawli_resolve_not_found(const struct pawli_resolve *resolve);

/* Frees @resolve (may be NULL) and discards a pending result. Call on the loop. */
void pawli_resolve_free(struct pawli_resolve *resolve);

#endif
