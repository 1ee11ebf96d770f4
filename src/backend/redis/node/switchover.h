/* Ends a new primary's recovery period early after a switchover: a planned failover that lost no
 * writes. The proof is in the INFO of the old primary, which is called the witness.
 *
 * lua/switchover.lua checks the proof, but a script cannot contact another server. So when a
 * recovery refuses a request, the client asks the script for the run id of the witness, looks for
 * that process among the replicas, and passes its INFO to the script. The client repeats this until
 * the recovery is over, because the old primary may become a replica only later. Runs on the event
 * loop. */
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
    /* Set by the owner. Called when the recovery period has ended early, because this client or
     * another one has proved that the failover lost no writes. */
    void (*on_recovered)(struct pawli_switchover *switchover);

    /* True during the first search for the old primary, whose INFO could end the recovery period at
     * any moment. Even a try-lock keeps retrying during that search. */
    bool is_first_search;

    const struct pawli_tenure *tenure;
    uint16_t slot; /* hash slot of the lock whose refusal started the search */
    bool is_running;
    int64_t started_ns;
    char witness[PAWLI_RUN_ID_SIZE];
    char *witness_info; /* the old primary's INFO while it is being sent to the script, or NULL */
    struct pawli_pipeline_call call;
    bool is_in_flight;
    struct pawli_replica_survey survey;
    struct pawli_timer timer;
};

/* Initializes @switchover, which must be zeroed. @primary and @tenure must outlive it. */
void pawli_switchover_init(struct pawli_switchover *switchover, struct pawli_pipeline *primary,
                           const struct pawli_tenure *tenure);
/* Stops the search for the old primary. Call it after the primary's pipeline has been destroyed. */
void pawli_switchover_destroy(struct pawli_switchover *switchover);
/* Starts trying to prove that the failover lost no writes, unless an attempt is running or began
 * less than 1 s ago. Call it whenever the recovery period has refused a request for a lock in
 * @slot. */
void pawli_switchover_try(struct pawli_switchover *switchover, uint16_t slot);
/* Restarts a running attempt from the beginning, and lets a new one start at once. Call it after a
 * reconnect, which may have reached another server. */
void pawli_switchover_reset(struct pawli_switchover *switchover);

#endif
