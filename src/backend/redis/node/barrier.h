/* Implements the URL parameter replica_acks. The barrier holds back the reply to a lock request
 * until enough replicas have acknowledged the request's writes.
 *
 * WAIT blocks its connection, so the barrier has a connection of its own and never stalls a
 * release. For each batch of held-back replies, it sends one dummy write and one WAIT. Replication
 * is ordered, so a replica that acknowledges the dummy write also has all earlier writes with the
 * same replication ID.
 *
 * If replication lags steadily, every WAIT times out, because it always waits for the newest write.
 * So a request also completes once INFO shows that the replicas have reached the request's own
 * replication offset. Runs on the event loop. */
#ifndef PAWLI_REDIS_NODE_BARRIER_H
#define PAWLI_REDIS_NODE_BARRIER_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/protocol/request.h"
#include "util/list.h"

/* In a cluster, how many other hash tags barrier.lua tries for its dummy write if the node does not
 * accept a write to the lock's own slot. */
#define PAWLI_BARRIER_OTHER_SLOTS 1000
#define PAWLI_REPLID_SIZE 41

struct pawli_barrier {
    struct pawli_pipeline *commands; /* the pipeline whose writes the replicas must acknowledge */
    int64_t acks; /* how many replicas must acknowledge a write; 0 disables the barrier */
    char detail[PAWLI_REDIS_DETAIL]; /* why the last WAIT failed, or "" */

    struct pawli_conn conn;
    bool cluster;
    /* Reads the server's replication ID into `replid` after each connect of `commands`, before that
     * pipeline sends any lock request. */
    struct pawli_pipeline_call replid_call;
    char replid[PAWLI_REPLID_SIZE];
    enum {
        PAWLI_BARRIER_IDLE,
        PAWLI_BARRIER_AUTH,
        PAWLI_BARRIER_ASKING,
        PAWLI_BARRIER_WRITE,
        PAWLI_BARRIER_WAIT
    } step;
    bool has_enough_replicas; /* at least `acks` replicas were online at the last dummy write */
    /* The requests that ran before the last dummy write, oldest first. They complete if its WAIT
     * succeeds. Newer requests collect in next_batch. */
    struct pawli_list batch;
    struct pawli_list next_batch;
};

/* Initializes @barrier, which must be zeroed, to confirm the writes of the pipeline @commands. */
void pawli_barrier_init(struct pawli_barrier *barrier, struct pawli_pipeline *commands);
/* Closes the barrier and fails the requests that wait for replicas. The command pipeline delivers
 * these failures, so it must be destroyed after the barrier. */
void pawli_barrier_destroy(struct pawli_barrier *barrier);
/* Fails the requests that wait for replicas, and reconnects the barrier if the command pipeline is
 * ready. Call it whenever that pipeline connects or disconnects, before anything is sent on it. */
void pawli_barrier_reset(struct pawli_barrier *barrier, bool cluster, int64_t acks);
/* Returns true if replica_acks is set but the server refuses a command that the barrier needs, such
 * as WAIT or INFO. No grant can then be confirmed. */
bool pawli_barrier_is_denied(const struct pawli_barrier *barrier);
/* Returns a message that explains why requests are waiting for replicas or have failed to get their
 * acknowledgements. Returns "" if there is no such problem. */
const char *pawli_barrier_detail(const struct pawli_barrier *barrier);

/* Holds back the reply in @req until the replicas have acknowledged its write. Returns false if the
 * reply needs no acknowledgement; the caller then completes @req. Otherwise the barrier completes
 * @req later, with that reply or with PAWL_EINDETERMINATE. */
bool pawli_barrier_delay(struct pawli_barrier *barrier, struct pawli_request *req);
/* Stops waiting for the replicas to acknowledge @req. The request fails with PAWL_EINDETERMINATE in
 * the next loop iteration, so that its caller can undo a possible grant. */
void pawli_barrier_abandon(struct pawli_request *req);
/* Sends the dummy write and the WAIT for the requests that need acknowledgements, unless an earlier
 * WAIT is still running. Call it once per loop iteration. */
void pawli_barrier_flush(struct pawli_barrier *barrier);

#endif
