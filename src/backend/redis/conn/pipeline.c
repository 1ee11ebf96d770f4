/* Queueing, batching and flow control of the commands on one connection. See pipeline.h. */
#include "backend/redis/conn/pipeline.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/timers.h"

/* The window is the limit on the number of calls in flight. Without it, a burst of commands could
 * delay replies beyond command_timeout_ms, and a healthy connection would be dropped. */
#define WINDOW_MIN 16
#define WINDOW_INITIAL 64
#define WINDOW_MAX 512
/* The longest time that a working server is assumed to need for one call. */
#define SLOWEST_CALL_MS 10
/* The most calls in one batch. This bounds the time for which one script blocks the server. */
#define BATCH_MAX 32

static struct pawli_pipeline_call *call_of(struct pawli_list *link)
{
    return link == NULL ? NULL : PAWLI_CONTAINER(link, struct pawli_pipeline_call, link);
}

/* ---- Failures ---- */

void pawli_pipeline_fail(struct pawli_pipeline_call *call, int code)
{
    struct pawli_pipeline *pipeline = call->pipeline;
    struct pawli_loop *loop = pipeline->conn.config->loop;

    call->error = code;
    call->withdrawable = code != PAWL_EINDETERMINATE;
    pawli_list_append(&pipeline->failed, &call->link);
    pawli_loop_timer_set(loop, &pipeline->failure_timer, pawli_boot_ns());
}

static void report_failures(struct pawli_timer *timer)
{
    struct pawli_pipeline *pipeline = PAWLI_CONTAINER(timer, struct pawli_pipeline, failure_timer);
    struct pawli_pipeline_call *call;
    struct pawli_list batch;

    pawli_list_init(&batch);
    pawli_list_splice(&batch, &pipeline->failed);
    while ((call = call_of(pawli_list_pop(&batch))) != NULL) {
        call->withdrawable = false;
        call->on_failure(call, call->error);
    }
}

static void fail_outstanding(struct pawli_pipeline *pipeline)
{
    const struct pawli_conn *conn = &pipeline->conn;
    struct pawli_pipeline_call *call;

    pipeline->n_in_flight = 0;
    pipeline->window = 0;
    /* The server cannot have executed a command that was not completely written to the socket, so
     * such a call has definitely failed. For all other calls in flight, the outcome is unknown. */
    while ((call = call_of(pawli_list_pop(&pipeline->in_flight))) != NULL)
        pawli_pipeline_fail(call, call->effect_offset <= conn->n_written ? PAWL_EINDETERMINATE
                                                                         : PAWL_ECONNECT);
    if (conn->state != PAWLI_CONN_DOWN)
        return; /* a reconnect follows at once, and the queued calls wait for it */
    for (int priority = 0; priority < PAWLI_PRIORITIES; priority++)
        while ((call = call_of(pawli_list_pop(&pipeline->queued[priority]))) != NULL)
            pawli_pipeline_fail(call, conn->status);
}

/* ---- Sending ---- */

static void update_deadline(struct pawli_pipeline *pipeline)
{
    pawli_conn_expect_reply(&pipeline->conn, pipeline->n_in_flight == 0
                                                 ? PAWLI_NEVER
                                                 : call_of(pipeline->in_flight.next)->sent_ns);
}

/* Encodes one command for @call and the calls that are batched with it, and marks them as in
 * flight. Fails all of them if the command cannot be encoded. */
static void send_call(struct pawli_pipeline *pipeline, struct pawli_pipeline_call *call,
                      size_t batch_size)
{
    struct pawli_conn *conn = &pipeline->conn;
    uint64_t start_offset = conn->n_written + pawli_buf_len(&conn->out);
    int64_t sent_ns = pawli_boot_ns();
    int rc;

    call->two_commands = false;
    call->batch_size = batch_size;
    call->sent_ns = sent_ns;
    rc = conn->state == PAWLI_CONN_READY ? call->encode(call, &conn->out) : PAWL_ECONNECT;
    for (struct pawli_pipeline_call *next; call != NULL; call = next) {
        next = call->next_in_batch;
        call->next_in_batch = NULL;
        if (rc < 0) {
            pawli_pipeline_fail(call, rc);
            continue;
        }
        call->withdrawable = false;
        call->batch_size = batch_size;
        call->sent_ns = sent_ns;
        call->end_offset = conn->n_written + pawli_buf_len(&conn->out);
        call->effect_offset = call->two_commands ? start_offset + 1 : call->end_offset;
        pawli_list_append(&pipeline->in_flight, &call->link);
        pipeline->n_in_flight++;
    }
    if (rc == 0) {
        conn->config->n_commands++;
        update_deadline(pipeline);
    }
}

static bool can_share_command(const struct pawli_pipeline_call *a,
                              const struct pawli_pipeline_call *b)
{
    return a->batch_key != 0 && a->batch_key == b->batch_key &&
           a->batch_name_len == b->batch_name_len &&
           (a->batch_name_len == 0 || memcmp(a->batch_name, b->batch_name, a->batch_name_len) == 0);
}

static void send_batch(struct pawli_pipeline *pipeline, struct pawli_list *queue, size_t max_size)
{
    struct pawli_pipeline_call *first = call_of(pawli_list_pop(queue)), *last = first;
    size_t size = 1;

    for (; size < max_size && !pawli_list_empty(queue) &&
           can_share_command(first, call_of(queue->next));
         size++) {
        last->next_in_batch = call_of(pawli_list_pop(queue));
        last = last->next_in_batch;
    }
    send_call(pipeline, first, size);
}

/* Sends queued calls in the order of priority, as far as the in-flight window allows. Each higher
 * priority may exceed the window by a further third, so that a renewal need not wait when acquires
 * have filled it. Without @with_batches, stops at the first call that can be batched. */
static void send_queued(struct pawli_pipeline *pipeline, bool with_batches)
{
    for (size_t priority = 0; priority < PAWLI_PRIORITIES && !pipeline->paused; priority++) {
        size_t limit = pipeline->window + (PAWLI_PRIORITY_OTHER - priority) * pipeline->window / 3;
        struct pawli_list *queue = &pipeline->queued[priority];
        size_t batch_max = pipeline->conn.is_direct ? BATCH_MAX : 1;

        while (pipeline->n_in_flight < limit && !pawli_list_empty(queue)) {
            /* While a call stays queued so that its batch can grow, send nothing of a lower
             * priority. Otherwise an acquire could overtake a release, and find the client's own
             * lock busy. */
            if (!with_batches && call_of(queue->next)->batch_key != 0)
                return;
            send_batch(pipeline, queue, MIN(limit - pipeline->n_in_flight, batch_max));
        }
    }
}

void pawli_pipeline_submit(struct pawli_pipeline *pipeline, struct pawli_pipeline_call *call,
                           enum pawli_priority priority)
{
    call->pipeline = pipeline;
    if (pipeline->conn.state == PAWLI_CONN_DOWN) {
        pawli_pipeline_fail(call, pipeline->conn.status);
        return;
    }
    call->withdrawable = true;
    pawli_list_append(&pipeline->queued[priority], &call->link);
    send_queued(pipeline, false);
}

void pawli_pipeline_flush(struct pawli_pipeline *pipeline)
{
    send_queued(pipeline, true);
    pawli_conn_flush(&pipeline->conn);
}

void pawli_pipeline_set_paused(struct pawli_pipeline *pipeline, bool paused)
{
    pipeline->paused = paused;
    send_queued(pipeline, false);
}

void pawli_pipeline_resend(struct pawli_pipeline_call *call)
{
    send_call(call->pipeline, call, 1);
}

bool pawli_pipeline_withdraw(struct pawli_pipeline_call *call)
{
    if (!call->withdrawable)
        return false;
    call->withdrawable = false;
    pawli_list_remove(&call->link);
    return true;
}

int64_t pawli_pipeline_reply_time_ns(const struct pawli_pipeline *pipeline)
{
    int64_t waited_ns = pipeline->n_in_flight == 0
                            ? 0
                            : pawli_boot_ns() - call_of(pipeline->in_flight.next)->sent_ns;

    return MAX(pipeline->round_trip_ns, waited_ns);
}

/* ---- Connection events ---- */

/* Returns a number of calls in flight that even the slowest working server can answer within the
 * command timeout. */
static size_t safe_window(const struct pawli_pipeline *pipeline)
{
    int64_t n_calls = pipeline->conn.config->opts->command_timeout_ms / SLOWEST_CALL_MS;

    return (size_t)MIN(MAX(n_calls, WINDOW_MIN), WINDOW_MAX);
}

/* Adjusts the window, the limit on calls in flight, after a reply.
 *
 * A full window grows by one call with each reply. It grows beyond safe_window() only while the
 * round trip is below 1/8 of the command timeout.
 *
 * A round trip above 1/4 of the timeout sets the window to safe_window(), which can shrink or
 * enlarge it. If the server is slow, a larger window would lead to a timeout and drop the
 * connection. If the network is slow, growing one call at a time would take longer than the callers
 * wait. */
static void adapt_window(struct pawli_pipeline *pipeline, int64_t sent_ns)
{
    const struct pawli_conn_config *config = pipeline->conn.config;
    int64_t rtt_ns = pawli_boot_ns() - sent_ns;
    int64_t timeout_ns = config->opts->command_timeout_ms * PAWLI_NS_PER_MS;
    size_t growth_limit = rtt_ns < timeout_ns / 8 ? WINDOW_MAX : safe_window(pipeline);
    bool is_full = pipeline->n_in_flight >= pipeline->window;

    pipeline->round_trip_ns = rtt_ns;
    if (rtt_ns > timeout_ns / 4)
        pipeline->window = safe_window(pipeline);
    else if (is_full && pipeline->window < growth_limit)
        pipeline->window++;
}

static int on_reply(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_pipeline *pipeline = PAWLI_CONTAINER(conn, struct pawli_pipeline, conn);
    struct pawli_pipeline_call *call;
    size_t batch_size;
    bool is_split;
    int rc = 0;

    if (pipeline->n_in_flight == 0)
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "received a reply without a request");
    call = call_of(pipeline->in_flight.next);
    if (call->two_commands) {
        call->two_commands = false;
        call->first_reply = reply->type == REDIS_REPLY_INTEGER ? reply->integer : -1;
        return 0;
    }
    batch_size = call->batch_size;
    is_split = batch_size > 1 && reply->type != REDIS_REPLY_ERROR;
    if (is_split && (reply->type != REDIS_REPLY_ARRAY || reply->elements != batch_size))
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "malformed reply to a batch");
    /* Pass each call of the batch its reply. If a callback closes the connection, the remaining
     * calls have already been failed and n_in_flight is 0, so the loop must stop. */
    for (size_t i = 0; i < batch_size && rc == 0 && pipeline->n_in_flight > 0; i++) {
        call = call_of(pawli_list_pop(&pipeline->in_flight));
        adapt_window(pipeline, call->sent_ns);
        pipeline->n_in_flight--;
        rc = call->on_reply(call, is_split ? reply->element[i] : reply);
    }
    if (rc == 0) {
        update_deadline(pipeline);
        send_queued(pipeline, false);
    }
    return rc;
}

static void on_state(struct pawli_conn *conn, int code)
{
    struct pawli_pipeline *pipeline = PAWLI_CONTAINER(conn, struct pawli_pipeline, conn);

    if (code < 0)
        fail_outstanding(pipeline);
    /* After a reconnect, the owner resubmits its failed renewals and releases from this callback.
     * Sending resumes only afterwards, so that they go out before the acquires that were queued
     * during the reconnect. */
    pipeline->on_state(pipeline, code);
    if (conn->state == PAWLI_CONN_READY) {
        pipeline->window = WINDOW_INITIAL;
        send_queued(pipeline, false);
    }
}

void pawli_pipeline_init(struct pawli_pipeline *pipeline, struct pawli_conn_config *config,
                         const struct pawli_endpoint *endpoint)
{
    for (int priority = 0; priority < PAWLI_PRIORITIES; priority++)
        pawli_list_init(&pipeline->queued[priority]);
    pawli_list_init(&pipeline->in_flight);
    pawli_list_init(&pipeline->failed);
    pipeline->failure_timer.fire = report_failures;
    pipeline->conn.on_state = on_state;
    pipeline->conn.on_reply = on_reply;
    pawli_conn_init(&pipeline->conn, config, endpoint);
    pipeline->conn.may_probe = true;
}

void pawli_pipeline_destroy(struct pawli_pipeline *pipeline)
{
    struct pawli_loop *loop = pipeline->conn.config->loop;

    pawli_conn_destroy(&pipeline->conn);
    fail_outstanding(pipeline);
    while (!pawli_list_empty(&pipeline->failed))
        report_failures(&pipeline->failure_timer);
    pawli_loop_timer_clear(loop, &pipeline->failure_timer);
}
