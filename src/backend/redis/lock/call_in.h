/* Calls in at the server twice a second while the client holds locks. After a possible data loss or
 * an eviction, the server grants nothing for a short wait (lua/lib/short_wait.lua). The call-in
 * notices that in time, and then claims each hold. If a claim shows that a lock was lost, the wait
 * becomes a recovery period, and this module restores all holds, also those that are not renewed.
 * Runs on the event loop. */
#ifndef PAWLI_REDIS_LOCK_CALL_IN_H
#define PAWLI_REDIS_LOCK_CALL_IN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/backend.h"
#include "backend/redis/node/replacement.h"
#include "backend/redis/protocol/keys.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_unattended_hold;
struct pawli_redis_hold;
struct pawli_redis_store;

/* A hold that one server has granted. Its owner initializes `link`, and removes it from its list
 * when the hold ends. Requests copy what they need, so the claim may be freed at any time. */
struct pawli_claim {
    struct pawli_list link; /* in pawli_call_in.claims */
    struct pawli_hold *hold;
    const struct pawli_key *key;
    const char *id;
    uint64_t token;
    struct pawli_unattended_hold *unattended; /* NULL while the hold has a handle */
    /* When the last request was sent that showed this hold to the server, or that was granted. */
    int64_t proven_ns;
    /* 0 unless the hold was evicted and reported as lost. Its holder may still be working, so it is
     * claimed until this time, or an eviction of the ledger would free the lock. */
    int64_t busy_until_ns;
    /* The claim was sent, so the ledger may list the hold, and only the release script removes
     * it. */
    bool was_sent;
    bool is_reclaiming;
};

struct pawli_call_in {
    struct pawli_list claims; /* newest first, because a lagging replica lacks those */
    struct pawli_timer timer;
    size_t n_pending;  /* claims and reclaims without a reply */
    bool has_more;     /* the limit on pending claims has delayed some */
    bool has_failed;   /* a claim may not have arrived, so all must be sent again */
    bool awaits_reply; /* the server has not replied since the last call-in */
    bool is_in_wait;   /* a short wait may be running, so call in even without claims */
    struct pawli_replacement replacement;
};

void pawli_call_in_init(struct pawli_redis_store *store);
/* Call before the nodes are closed. */
void pawli_call_in_destroy(struct pawli_redis_store *store);
/* Fills in @claim, and starts to call in for @hold, which the server has stored under @id. @hold,
 * @key and @id must stay valid while the claim is in the list. */
void pawli_call_in_add(struct pawli_redis_store *store, struct pawli_claim *claim,
                       struct pawli_hold *hold, const struct pawli_key *key, const char *id,
                       const struct pawli_grant *grant);
/* Goes on calling in for @hold after its handle has ended: see unattended.h. @lease_end_ns is 0
 * unless the hold was detached. */
void pawli_call_in_add_unattended(const struct pawli_redis_hold *hold, int64_t lease_end_ns);
/* Call after each connect of a client with the default settings. */
void pawli_call_in_connected(struct pawli_redis_store *store);
/* Shows the client's stamp to the node for @key, if that can end a recovery period there. */
void pawli_call_in_at(struct pawli_redis_store *store, const struct pawli_key *key);

#endif
