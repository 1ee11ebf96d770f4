/* Implements replica_acks: delays successful replies until enough replicas have their writes.
 *
 * WAIT blocks its connection, so the barrier has its own and releases are never stalled. Each batch
 * of replies costs one write and one WAIT. Replication is ordered, so a replica that acknowledges
 * that write has all earlier writes with the same replication ID.
 *
 * If replication lags, each WAIT times out, because it asks for the newest write. So a request also
 * completes once INFO shows that the replicas have reached its offset. Runs on the loop. */
#ifndef PAWLI_REDIS_NODE_BARRIER_H
#define PAWLI_REDIS_NODE_BARRIER_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/protocol/request.h"
#include "util/list.h"

#define PAWLI_BARRIER_OTHER_SLOTS 1000 /* to try in a cluster; see barrier.lua */
#define PAWLI_REPLID_SIZE 41

struct pawli_barrier {
    struct pawli_pipeline *commands; /* the connection whose writes are confirmed */
    int64_t acks;                    /* a number of replicas, or 0 */
    char detail[PAWLI_REDIS_DETAIL]; /* why the last WAIT failed, or "" */

    struct pawli_conn conn;
    bool cluster;
    struct pawli_pipeline_call replid_call; /* reads replid before any write of `commands` */
    char replid[PAWLI_REPLID_SIZE];
    enum {
        PAWLI_BARRIER_IDLE,
        PAWLI_BARRIER_AUTH,
        PAWLI_BARRIER_ASKING,
        PAWLI_BARRIER_WRITE,
        PAWLI_BARRIER_WAIT
    } step;
    bool has_enough_replicas; /* online, according to the latest write */
    struct pawli_list batch;  /* requests that the latest write covers, oldest first */
    struct pawli_list next_batch;
};

/* @barrier must be zeroed. */
void pawli_barrier_init(struct pawli_barrier *barrier, struct pawli_pipeline *commands);
/* Fails the delayed requests through the pipeline, so destroy that afterwards. */
void pawli_barrier_destroy(struct pawli_barrier *barrier);
/* Call on each state change of the pipeline, before anything is sent on it. */
void pawli_barrier_reset(struct pawli_barrier *barrier, bool cluster, int64_t acks);
/* Tests whether the server refuses the barrier's commands, so that no grant can be confirmed. */
bool pawli_barrier_is_denied(const struct pawli_barrier *barrier);
/* Explains why replies are delayed or failed; "" if they are not. */
const char *pawli_barrier_detail(const struct pawli_barrier *barrier);

/* Returns false if the reply in @req needs no acknowledgement. Otherwise the barrier completes
 * @req later, with that reply or with PAWL_EINDETERMINATE. */
bool pawli_barrier_delay(struct pawli_barrier *barrier, struct pawli_request *req);
/* Fails a delayed request in the next loop iteration, so that its caller can undo it. */
void pawli_barrier_abandon(struct pawli_request *req);
/* Starts the next batch. Call it once per loop iteration. */
void pawli_barrier_flush(struct pawli_barrier *barrier);

#endif
