/* Remembers the client's unattended holds. A hold is unattended if it is still in the server but
 * has no handle any more: a released lock during its minimum hold time, or a detached lock during
 * its lease. Nobody renews such a hold, so after a data loss only this client can restore it
 * (lua/unattended.lua). call_in.c sends the requests. Runs on the event loop. */
#ifndef PAWLI_REDIS_LOCK_UNATTENDED_H
#define PAWLI_REDIS_LOCK_UNATTENDED_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/lock/store.h"
#include "backend/redis/protocol/request.h"
#include "util/list.h"

struct pawli_unattended_hold {
    struct pawli_redis_hold hold; /* a copy, because the engine frees the original */
    struct pawli_list link;       /* in the store's list, least recently checked first */
    int64_t lease_end_ns;         /* 0 if the hold was released */
    int64_t end_ns;               /* of the lease or the minimum hold time, whichever is later */
    char owner[];
};

/* Copies @hold, whose lease ends at @lease_end_ns. The caller must add the copy's claim. Returns
 * NULL if the lock ends too soon to need that, or if memory runs out. */
struct pawli_unattended_hold *pawli_unattended_new(const struct pawli_redis_hold *hold,
                                                   int64_t lease_end_ns);
/* Forgets an unattended hold and its claim. Does nothing if that has already happened. */
void pawli_unattended_drop(struct pawli_unattended_hold *unattended);
/* Forgets the unattended hold with this id, if there is one. */
void pawli_unattended_drop_id(struct pawli_redis_store *store, const char *id);
/* Returns whether it is time to ask the server whether it still has the hold. */
bool pawli_unattended_is_due(const struct pawli_unattended_hold *unattended);
/* Returns the request that checks or restores the hold. It points to @holds. */
struct pawli_request pawli_unattended_request(struct pawli_unattended_hold *unattended,
                                              char holds[PAWLI_HOLD_TEXT_SIZE],
                                              void (*done)(struct pawli_request *req));
/* Reports to the server that a hold which is being detached is no longer renewed, so that the
 * ledger lists it. Closing the client waits for the reply. */
void pawli_redis_fix_lease(struct pawli_redis_hold *hold);

#endif
