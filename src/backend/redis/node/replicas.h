/* A survey reads INFO from all replicas of a primary. It opens a short connection to each replica,
 * called a visit, with the primary's credentials and TLS settings. Runs on the event loop. */
#ifndef PAWLI_REDIS_NODE_REPLICAS_H
#define PAWLI_REDIS_NODE_REPLICAS_H

#include <stdbool.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_replica_survey {
    /* Called for each replica with its reply to INFO ALL, which may be an error reply. @info is
     * NULL if the connection has failed. The owner sets the callbacks before it starts the
     * survey. */
    void (*on_replica)(struct pawli_replica_survey *survey, const struct pawli_conn *conn,
                       const redisReply *info);
    /* Called when every replica has replied or failed, but never from inside
     * pawli_replica_survey_start(). */
    void (*done)(struct pawli_replica_survey *survey);
    void *arg;

    bool is_running; /* true from the start until done() is called; the owner may read it */

    struct pawli_pipeline *primary;
    struct pawli_pipeline_call list_call;
    bool is_listing;
    struct pawli_list visits;
    struct pawli_timer timer;
    int last_error; /* the last error of a connection to a replica; a repeat logs no warning */
};

/* Initializes @survey, which must be zeroed, for the replicas of the server behind @primary. */
void pawli_replica_survey_init(struct pawli_replica_survey *survey, struct pawli_pipeline *primary);
/* Closes the connections to the replicas, and calls done() if the survey is running. Call it after
 * the primary's pipeline has been destroyed. */
void pawli_replica_survey_destroy(struct pawli_replica_survey *survey);
/* Asks the primary for its replicas, and reads INFO from each. If the survey is already running, it
 * queries all replicas again except those that have not replied yet, so that one hung replica does
 * not delay the others. */
void pawli_replica_survey_start(struct pawli_replica_survey *survey);

#endif
