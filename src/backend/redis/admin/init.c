/* Implements pawl_store_init() for Redis. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"

static int init_slot(struct pawli_session *session, size_t slot, uint64_t offset, unsigned flags)
{
    struct pawli_key *key;
    char name[16];
    int len = snprintf(name, sizeof name, "{%.8s}", pawli_slot_tags[slot]);
    int rc = pawli_key_new(session->admin->options->prefix, name, (size_t)len, &key);

    if (rc < 0)
        return rc;
    session->request =
        (struct pawli_request){ .op = PAWLI_OP_INIT, .key = key, .init = { offset, flags } };
    pawli_session_request(session);
    free(key);
    return session->error;
}

/* Initializes the current primary. If it is a proxy, initializes every shard, because each has its
 * own recovery period. Sets *@needs_counters if @offset must be written to all token counters. */
static int init_primary(struct pawli_session *session, uint64_t offset, unsigned flags,
                        bool *needs_counters)
{
    struct pawli_shard_walk walk = { 0 };
    int rc = init_slot(session, session->first_slot, offset, flags);

    /* Tokens are at least the server time in microseconds. An offset that is more than a day below
     * that time has no effect, and need not be stored in the counters. */
    *needs_counters |= (int64_t)offset + PAWLI_DAY_US > session->request.server_us;
    while (rc == 0 && pawli_session_next_shard(session, &walk))
        rc = init_slot(session, walk.slot, offset, flags);
    return rc != 0 ? rc : session->error;
}

int pawli_redis_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct pawli_session session = { .admin = admin };
    bool needs_counters = false;
    int rc = 0;

    while (rc == 0 && pawli_session_next(&session))
        rc = init_primary(&session, token_offset, flags, &needs_counters);
    pawli_session_close(&session);
    /* A lock uses the token counter on its own shard. If a proxy does not route by Redis Cluster
     * hash slots, the loop below could raise a slot's counter on a different shard, without
     * effect. */
    if (rc == 0 && needs_counters && session.is_sharded && !session.enforces_slots) {
        (void)snprintf(
            admin->detail, sizeof admin->detail,
            "a token offset cannot be set through a proxy that may not route by hash slot; set it on each shard directly");
        return PAWL_ENOTSUP;
    }
    /* Raise the counter of every slot, without PAWL_INIT_FORCE. The recovery periods were already
     * ended above. One that has started since then may be due to a real data loss, and must not be
     * skipped. */
    for (size_t slot = 0; rc == 0 && needs_counters && slot < PAWLI_SLOTS; slot++)
        rc = init_slot(&session, slot, token_offset, 0);
    return rc;
}
