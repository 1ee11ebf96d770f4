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

int pawli_redis_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct pawli_session session = { .admin = admin };
    bool needs_counters = false;
    int rc = 0;

    while (rc == 0 && pawli_session_next(&session)) {
        rc = init_slot(&session, session.first_slot, token_offset, flags);
        /* Tokens are at least the server time, so a much smaller offset has no effect. */
        needs_counters |= (int64_t)token_offset + PAWLI_DAY_US > session.request.server_us;
    }
    /* Force only once per primary: a recovery that starts meanwhile is a real one. */
    for (size_t slot = 0; rc == 0 && needs_counters && slot < PAWLI_SLOTS; slot++)
        rc = init_slot(&session, slot, token_offset, 0);
    return rc;
}
