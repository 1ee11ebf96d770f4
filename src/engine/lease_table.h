/* All holds of a client: found by key and owner, told together what concerns each, and closed. On
 * the loop. */
#ifndef PAWLI_ENGINE_LEASE_TABLE_H
#define PAWLI_ENGINE_LEASE_TABLE_H

#include <stdint.h>

struct pawl_client;
struct pawl_lock;
struct pawli_lease;

/* The hold that @lock's owner has of its key; NULL: none. */
struct pawli_lease *pawli_leases_find(const struct pawl_lock *lock);
/* It can be found from now on, which takes a reference of its own. 0 or PAWL_ENOMEM. */
int pawli_leases_add(struct pawli_lease *held);
/* It has ended: nothing finds it any more but its handles. One that was revoked stands at the store
 * until it is given back, so it is still closed with the others while it has handles. */
void pawli_leases_remove(struct pawli_lease *held);
/* The last handle of a hold that had ended is gone. */
void pawli_leases_forget(struct pawli_lease *held);

/* The store became usable. */
void pawli_leases_up(struct pawl_client *client);
/* The store's clock moved by @by_ms against ours: confirm all. */
void pawli_leases_revalidate(struct pawl_client *client, int64_t by_ms);
/* Release every handle of every hold. */
void pawli_leases_close(struct pawl_client *client);
/* Forget what is left; the client is stopped. */
void pawli_leases_drop(struct pawl_client *client);

#endif
