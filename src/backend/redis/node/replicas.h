/* Reads INFO from the replicas of a primary, over a short connection to each. The connections use
 * the primary's credentials and TLS settings. Runs on the loop. */
#ifndef PAWLI_REDIS_NODE_REPLICAS_H
#define PAWLI_REDIS_NODE_REPLICAS_H

#include <stdbool.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_replica_survey {
    /* Set by the owner before each start. @info is the reply to INFO ALL, which may be an error. It
     * is NULL if the connection has failed. */
    void (*on_replica)(struct pawli_replica_survey *survey, const struct pawli_conn *conn,
                       const redisReply *info);
    /* Every replica has replied or failed. Never runs inside pawli_replica_survey_start(). */
    void (*done)(struct pawli_replica_survey *survey);
    void *arg;

    bool is_running; /* read by the owner */

    struct pawli_pipeline *primary;
    struct pawli_pipeline_call list_call;
    bool is_listing;
    struct pawli_list visits;
    struct pawli_timer timer;
    int last_error; /* of a visit; it is logged only once */
};

/* @survey must be zeroed. */
void pawli_replica_survey_init(struct pawli_replica_survey *survey, struct pawli_pipeline *primary);
/* Call it after the primary's pipeline is destroyed. Calls done if the survey is running. */
void pawli_replica_survey_destroy(struct pawli_replica_survey *survey);
/* If the survey is running, it lists the replicas again, and visits all but those that still owe a
 * reply. So one replica that hangs does not delay the others. */
void pawli_replica_survey_start(struct pawli_replica_survey *survey);

#endif
