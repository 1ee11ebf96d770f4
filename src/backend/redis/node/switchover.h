/* Ends the recovery of a new primary once the old one proves that the failover lost nothing.
 *
 * lua/switchover.lua decides, but a script cannot reach another server. So a client that meets a
 * recovery asks the script which process could be the witness, looks for it among the replicas, and
 * passes its INFO to the script. It repeats that until the recovery is over, because the old
 * primary may become a replica later. Runs on the loop. */
#ifndef PAWLI_REDIS_NODE_SWITCHOVER_H
#define PAWLI_REDIS_NODE_SWITCHOVER_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/conn/pipeline.h"
#include "backend/redis/node/replicas.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/request.h"
#include "util/timers.h"

struct pawli_switchover {
    /* Set by the owner. The recovery has ended, by the proof of this client or of another one. */
    void (*on_recovered)(struct pawli_switchover *switchover);

    /* Read by the owner. No search for the witness has failed yet, so the recovery may end at once.
     */
    bool is_first_search;

    const struct pawli_tenure *tenure;
    uint16_t slot; /* of the lock that was refused */
    bool is_running;
    int64_t started_ns;
    char witness[PAWLI_RUN_ID_SIZE];
    char *witness_info; /* for the call in flight, or NULL */
    struct pawli_pipeline_call call;
    bool is_in_flight;
    struct pawli_replica_survey survey;
    struct pawli_timer timer;
};

/* @switchover must be zeroed. Borrows the other arguments. */
void pawli_switchover_init(struct pawli_switchover *switchover, struct pawli_pipeline *primary,
                           const struct pawli_tenure *tenure);
/* Call it after the primary's pipeline is destroyed. */
void pawli_switchover_destroy(struct pawli_switchover *switchover);
/* Call it whenever a recovery has refused a request for a lock in @slot. It limits its own rate. */
void pawli_switchover_try(struct pawli_switchover *switchover, uint16_t slot);
/* Call it after a reconnect, which may have led to another server. */
void pawli_switchover_reset(struct pawli_switchover *switchover);

#endif
