/* Pipelines arbitrary commands on one connection, with priorities and a limit on the number of
 * commands in flight. If the connection fails, the pipeline reports for each command whether the
 * server may have executed it. Runs on the event loop. */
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
    /* Also used for the heartbeats of waiters. If those queued behind a burst of releases, a lock
     * that was handed to a waiter could expire before the waiter confirms it. */
    PAWLI_PRIORITY_EXTEND,
    /* Releases go before acquires, so that a client that releases a lock and acquires it again does
     * not find it busy. */
    PAWLI_PRIORITY_RELEASE,
    PAWLI_PRIORITY_OTHER,
    PAWLI_PRIORITIES
};

/* One command and its callbacks. The submitter sets the callbacks, and must keep the struct alive
 * until on_reply or on_failure has been called. */
struct pawli_pipeline_call {
    /* Appends the command to @out, just before it is sent. Returns 0, or an error code that is then
     * passed to on_failure. */
    int (*encode)(struct pawli_pipeline_call *call, struct pawli_buf *out);
    /* Receives the reply, which may be an error reply. Returns 0, or the result of
     * pawli_conn_error() to drop the connection. */
    int (*on_reply)(struct pawli_pipeline_call *call, const redisReply *reply);
    /* Called if the call ends without a usable reply. With PAWL_EINDETERMINATE, the server may have
     * executed the command. With any other code, it has not. */
    void (*on_failure)(struct pawli_pipeline_call *call, int code);
    /* Consecutive queued calls with the same nonzero batch_key are sent as one command, a batch.
     * The first call encodes the whole batch. Each call receives its own element of the array
     * reply, or the error if the whole command fails. */
    int64_t batch_key;
    /* Calls are batched only if they also have the same batch_name. It need not end with a NUL. */
    const char *batch_name;
    size_t batch_name_len;

    struct pawli_pipeline *pipeline;
    struct pawli_list link;
    int64_t sent_ns;     /* send time, read just before encode() is called */
    uint64_t end_offset; /* position in the connection's output after the command's last byte */
    int error;
    bool withdrawable;
    /* encode() sets this if it has written an extra command, such as ASKING, before the main one.
     * The extra command's reply does not go to on_reply. It is stored in first_reply, as -1 if it
     * is not an integer. */
    bool two_commands;
    int64_t first_reply;
    /* The server can execute a part of this call only once the connection has written this many
     * bytes. If the connection fails earlier, the call is known to have had no effect. */
    uint64_t effect_offset;
    /* Lets encode() walk the calls of its batch. NULL at all other times. */
    struct pawli_pipeline_call *next_in_batch;
    size_t batch_size; /* number of calls in this call's batch; already valid during encode() */
};

struct pawli_pipeline {
    struct pawli_conn conn;
    /* Set by the owner. Called with 0 when the connection is ready, or with an error when it fails.
     * The owner must not set conn.on_state, which the pipeline uses itself. */
    void (*on_state)(struct pawli_pipeline *pipeline, int code);

    struct pawli_list queued[PAWLI_PRIORITIES];
    struct pawli_list in_flight;
    struct pawli_list failed; /* calls whose on_failure is called when failure_timer fires */
    struct pawli_timer failure_timer;
    size_t n_in_flight;
    /* A call of the lowest priority is sent only while fewer calls than this, of any priority, are
     * in flight. Higher priorities may exceed the limit. 0 while disconnected. */
    size_t window;
    bool paused;
    int64_t round_trip_ns; /* how long the most recent reply took */
};

/* Initializes @pipeline, which must be zeroed. To connect, pass its conn to pawli_conn_start(). */
void pawli_pipeline_init(struct pawli_pipeline *pipeline, struct pawli_conn_config *config,
                         const struct pawli_endpoint *endpoint);
/* Closes the connection. Calls on_failure for every outstanding call before it returns. */
void pawli_pipeline_destroy(struct pawli_pipeline *pipeline);

/* Queues a call. If a connection attempt is running, the call waits for its outcome. If the
 * connection is down and waiting to retry, the call fails. Exactly one of on_reply and on_failure
 * is called later, never from inside this function. */
void pawli_pipeline_submit(struct pawli_pipeline *pipeline, struct pawli_pipeline_call *call,
                           enum pawli_priority priority);
/* Pauses or resumes sending. While the pipeline is paused, submitted calls stay queued. */
void pawli_pipeline_set_paused(struct pawli_pipeline *pipeline, bool paused);
/* Writes the commands that were submitted in this loop iteration. */
void pawli_pipeline_flush(struct pawli_pipeline *pipeline);
/* Cancels a call that has not been sent, without calling its callbacks. Returns false, and changes
 * nothing, if the server may already have received it. */
bool pawli_pipeline_withdraw(struct pawli_pipeline_call *call);

/* Sends the call at once, ahead of all queued calls and even if the pipeline is paused. on_reply
 * uses this to repeat a command. */
void pawli_pipeline_resend(struct pawli_pipeline_call *call);
/* Fails a call that is neither queued nor in flight, for example from its on_reply. on_failure is
 * called with @code in the next loop iteration. */
void pawli_pipeline_fail(struct pawli_pipeline_call *call, int code);

/* Estimates how long the server takes to reply. Returns the last round-trip time, or the age of the
 * oldest call in flight if that is longer. */
int64_t pawli_pipeline_reply_time_ns(const struct pawli_pipeline *pipeline);

#endif
