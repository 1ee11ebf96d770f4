/* Pipelines arbitrary commands on one connection, with priorities and flow control. After a failure
 * it reports for each command whether the server may have executed it. Runs on the loop. */
#ifndef PAWLI_REDIS_CONN_PIPELINE_H
#define PAWLI_REDIS_CONN_PIPELINE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "net/endpoint.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/timers.h"

/* Queued calls are sent in this order, and first in, first out within one priority. */
enum pawli_priority {
    PAWLI_PRIORITY_RENEW,
    PAWLI_PRIORITY_EXTEND,  /* also heartbeats: behind a burst of releases, handoffs would expire */
    PAWLI_PRIORITY_RELEASE, /* before acquires: a client must not find its own released lock busy */
    PAWLI_PRIORITY_OTHER,
    PAWLI_PRIORITIES
};

/* One command. The submitter sets the callbacks and keeps the memory until the call completes. */
struct pawli_pipeline_call {
    /* Appends the command, just before it is sent. Returns 0 or an error for on_failure. */
    int (*encode)(struct pawli_pipeline_call *call, struct pawli_buf *out);
    /* Gets any reply, including errors. Returns 0, or pawli_conn_error() to drop the connection. */
    int (*on_reply)(struct pawli_pipeline_call *call, const redisReply *reply);
    /* PAWL_EINDETERMINATE: the command may have been executed. Any other code: it was not. */
    void (*on_failure)(struct pawli_pipeline_call *call, int code);
    /* Consecutive calls of one loop turn share a command if this is equal and not 0. The first one
     * encodes it. Each gets its element of the array reply, or the error of the whole command. */
    int64_t batch_key;
    const char *batch_name; /* must be equal too; need not end with a NUL */
    size_t batch_name_len;
    bool prefers_full_batch; /* it costs the server much less in a large batch */

    struct pawli_pipeline *pipeline;
    struct pawli_list link;
    int64_t sent_ns;     /* taken before encode */
    uint64_t end_offset; /* position in the stream after the command's last byte */
    int error;
    bool withdrawable;
    /* Set by encode if it has put another command first. That command's reply is only stored in
     * first_reply, as -1 unless it is an integer. */
    bool two_commands;
    int64_t first_reply;
    uint64_t effect_offset; /* the server can have executed nothing before it got this far */
    struct pawli_pipeline_call *next_in_batch; /* set only during encode */
    size_t batch_size;                         /* of the latest command; also set for encode */
};

struct pawli_pipeline {
    struct pawli_conn conn;
    /* Set by the owner. Like conn.on_state, which the pipeline uses itself. */
    void (*on_state)(struct pawli_pipeline *pipeline, int code);

    struct pawli_list queued[PAWLI_PRIORITIES];
    struct pawli_list in_flight;
    struct pawli_list failed; /* reported when failure_timer fires */
    struct pawli_timer failure_timer;
    size_t n_in_flight;
    size_t window; /* limit of n_in_flight; 0 while disconnected */
    bool paused;
    bool is_near;          /* this connection has had a short round trip */
    int64_t round_trip_ns; /* of the last reply */
};

/* @pipeline must be zeroed. Start it through its conn. */
void pawli_pipeline_init(struct pawli_pipeline *pipeline, struct pawli_conn_config *config,
                         const struct pawli_endpoint *endpoint);
/* Fails all outstanding calls before it returns. */
void pawli_pipeline_destroy(struct pawli_pipeline *pipeline);

/* Queues a call. It waits for a running connection attempt, but fails between attempts. Exactly one
 * of on_reply and on_failure follows, never from inside this function. */
void pawli_pipeline_submit(struct pawli_pipeline *pipeline, struct pawli_pipeline_call *call,
                           enum pawli_priority priority);
/* While the pipeline is held, calls stay queued. */
void pawli_pipeline_set_paused(struct pawli_pipeline *pipeline, bool paused);
/* Writes the commands of this loop turn. While a nearby server is busy, calls that prefer a full
 * batch can stay queued until a later turn. */
void pawli_pipeline_flush(struct pawli_pipeline *pipeline);
/* Cancels a call without a callback. Returns false if the server may have received it. */
bool pawli_pipeline_withdraw(struct pawli_pipeline_call *call);

/* For on_reply: sends the call again, ahead of all queued calls. */
void pawli_pipeline_resend(struct pawli_pipeline_call *call);
/* For on_reply: passes the call to on_failure in the next loop iteration. */
void pawli_pipeline_fail(struct pawli_pipeline_call *call, int code);

/* The last round trip, or the age of the oldest call in flight if that is longer. */
int64_t pawli_pipeline_reply_time_ns(const struct pawli_pipeline *pipeline);

#endif
