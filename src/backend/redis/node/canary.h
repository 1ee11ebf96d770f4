/* Detects a restart or a failover of a server whose scripts cannot read INFO.
 *
 * The recovery marker can survive such an event, in a snapshot or on a replica, but the server's
 * script cache does not. So each marker has a canary: a script that does nothing, and whose text no
 * other marker shares. If a handshake finds the canary missing, it deletes the marker's replication
 * ID, which starts a short wait, and only then loads the canary.
 *
 * Redis 6 and older can keep scripts in snapshots and on replicas. The text therefore also depends
 * on the server's ids, if the client itself may run INFO.
 *
 * From version 7.4, Redis evicts scripts that EVAL has loaded. There the handshake uses SCRIPT LOAD
 * if it may, also for the acquire script, whose absence is another sign of a restart. Older servers
 * get EVAL: before version 7, SCRIPT LOAD would copy the canary to the replicas and into the AOF,
 * where it would hide a data loss. */
#ifndef PAWLI_REDIS_NODE_CANARY_H
#define PAWLI_REDIS_NODE_CANARY_H

#include <stdbool.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"

/* What the handshake has to do next. */
enum pawli_canary_step {
    PAWLI_CANARY_DONE,
    PAWLI_CANARY_LOOK,
    PAWLI_CANARY_MARK,        /* the canary is missing, so invalidate the marker */
    PAWLI_CANARY_PIN_ACQUIRE, /* load the acquire script with SCRIPT LOAD */
    PAWLI_CANARY_PIN,         /* load the canary with SCRIPT LOAD */
    PAWLI_CANARY_LOAD         /* load the canary with EVAL instead */
};

struct pawli_canary {
    enum pawli_canary_step step;
    uint64_t server_hash; /* of the run id and the replication ID in the client's INFO */
    bool can_be_evicted;  /* HELLO reports version 7.4 or later */
};

/* Appends the command of canary->step to the handshake. Returns 0 or PAWL_ENOMEM. */
int pawli_canary_encode(const struct pawli_canary *canary, struct pawli_conn *conn);
/* Advances canary->step. Returns 0, or an error if the handshake must be repeated later. */
int pawli_canary_check(struct pawli_canary *canary, struct pawli_conn *conn,
                       const redisReply *reply);

#endif
