/* Waits for replicas to acknowledge the writes of lock requests. See barrier.h. */
#include "backend/redis/node/barrier.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/node/info.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/protocol/script_texts.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/printable.h"

/* A request fails if the replicas have not acknowledged it after this time, which is half of the
 * default lease. If replication lags by more than half of its lease, a lock cannot be held
 * anyway. */
#define MAX_LAG_MS 15000

/* ---- Delayed requests ---- */

static struct pawli_request *first_request(const struct pawli_list *list)
{
    return PAWLI_CONTAINER(list->next, struct pawli_request, call.link);
}

bool pawli_barrier_delay(struct pawli_barrier *barrier, struct pawli_request *req)
{
    if (barrier->acks == 0 || !pawli_request_needs_acks(req))
        return false;
    req->awaits_replicas = true;
    req->replication_offset = INT64_MAX;
    pawli_list_append(&barrier->next_batch, &req->call.link);
    if (barrier->conn.state == PAWLI_CONN_DOWN)
        pawli_barrier_abandon(req);
    return true;
}

void pawli_barrier_abandon(struct pawli_request *req)
{
    req->awaits_replicas = false;
    pawli_list_remove(&req->call.link);
    pawli_pipeline_fail(&req->call, PAWL_EINDETERMINATE);
}

static void fail_batch(struct pawli_list *batch)
{
    while (!pawli_list_empty(batch))
        pawli_barrier_abandon(first_request(batch));
}

static void fail_all(struct pawli_barrier *barrier)
{
    fail_batch(&barrier->batch);
    fail_batch(&barrier->next_batch);
}

static int64_t oldest_age_ms(const struct pawli_list *batch)
{
    if (pawli_list_empty(batch))
        return 0;
    return (pawli_boot_ns() - first_request(batch)->sent_ns) / PAWLI_NS_PER_MS;
}

/* Completes the requests in @batch whose writes lie at or before @offset, the replication offset
 * that enough replicas have acknowledged.
 * model: failover/acknowledge */
static void complete_up_to(struct pawli_list *batch, int64_t offset)
{
    while (!pawli_list_empty(batch) && first_request(batch)->replication_offset <= offset) {
        struct pawli_request *req = first_request(batch);

        req->awaits_replicas = false;
        pawli_list_remove(&req->call.link);
        req->done(req);
    }
}

/* ---- The write and the WAIT ---- */

static int64_t wait_timeout_ms(const struct pawli_barrier *barrier)
{
    return barrier->conn.config->opts->command_timeout_ms / 2;
}

static int send_wait(struct pawli_barrier *barrier)
{
    struct pawli_conn *conn = &barrier->conn;
    const char *argv[] = { "WAIT", PAWLI_DECIMAL(barrier->acks),
                           PAWLI_DECIMAL(wait_timeout_ms(barrier)) };

    pawli_conn_expect_reply(conn, pawli_boot_ns());
    return pawli_command_append(&conn->out, 3, argv) < 0
               ? pawli_conn_error(conn, PAWL_ENOMEM, "out of memory")
               : 0;
}

static int send_write(struct pawli_barrier *barrier, uint16_t slot)
{
    struct pawli_buf *out = &barrier->conn.out;
    const char *prefix = barrier->conn.config->opts->prefix;
    const char *argv[] = { "EVAL",
                           pawli_script_barrier.text,
                           "0",
                           prefix != NULL ? prefix : "",
                           pawli_slot_tags[slot],
                           PAWLI_DECIMAL(barrier->cluster ? PAWLI_BARRIER_OTHER_SLOTS : 0),
                           PAWLI_DECIMAL(barrier->acks) };

    /* In a cluster, the dummy write can use any hash slot of this node. But a new shard may have
     * only the slot that it is still importing, and that slot accepts writes only after ASKING. */
    barrier->step = barrier->cluster ? PAWLI_BARRIER_ASKING : PAWLI_BARRIER_WRITE;
    if (barrier->cluster && pawli_command_append(out, 1, (const char *[]){ "ASKING" }) < 0)
        return PAWL_ENOMEM;
    return pawli_command_append(out, 7, argv);
}

static void reconnect(struct pawli_conn *conn)
{
    pawli_conn_retarget(conn, &conn->dialer.endpoint);
}

/* Reconnects the command pipeline. That fails all requests that wait for replicas, and the new
 * connection reads the server's role and replication ID again. */
static void reconnect_commands(struct pawli_barrier *barrier)
{
    if (barrier->commands->conn.state == PAWLI_CONN_READY)
        reconnect(&barrier->commands->conn);
}

void pawli_barrier_flush(struct pawli_barrier *barrier)
{
    if (barrier->step == PAWLI_BARRIER_IDLE && pawli_conn_needs_auth(&barrier->conn)) {
        barrier->step = PAWLI_BARRIER_AUTH;
        /* An allocation failure needs no handling here: the command is then not sent, its reply
         * times out, and the connection is opened again. */
        (void)pawli_conn_encode_auth(&barrier->conn);
        pawli_conn_expect_reply(&barrier->conn, pawli_boot_ns());
    }
    if (barrier->conn.state == PAWLI_CONN_READY && barrier->step == PAWLI_BARRIER_IDLE &&
        !(pawli_list_empty(&barrier->batch) && pawli_list_empty(&barrier->next_batch))) {
        pawli_list_splice(&barrier->batch, &barrier->next_batch);
        if (send_write(barrier, first_request(&barrier->batch)->key->slot) < 0 ||
            send_wait(barrier) < 0)
            reconnect(&barrier->conn);
    }
    pawli_conn_flush(&barrier->conn);
}

static int on_write_reply(struct pawli_barrier *barrier, const redisReply *reply)
{
    const char *replid = reply->element[0]->str;
    int64_t primary_offset = reply->element[1]->integer;
    int64_t acknowledged_offset = reply->element[2]->integer;

    barrier->step = PAWLI_BARRIER_WAIT;
    barrier->has_enough_replicas = acknowledged_offset >= 0;
    /* If the replication ID has changed since the command pipeline connected, the server may have
     * been a replica in between, and may have discarded the waiting requests' writes.
     * Acknowledgements would then prove nothing, so fail the requests and reconnect. */
    if (replid[0] == '\0' || strcmp(replid, barrier->replid) != 0) {
        reconnect_commands(barrier);
        return 0;
    }
    FOR_EACH (struct pawli_request, req, &barrier->batch, call.link)
        req->replication_offset = MIN(req->replication_offset, primary_offset);
    complete_up_to(&barrier->batch, acknowledged_offset);
    return 0;
}

static void explain_timeout(struct pawli_barrier *barrier)
{
    bool was_failing = barrier->detail[0] != '\0';

    if (barrier->has_enough_replicas)
        (void)snprintf(
            barrier->detail, sizeof barrier->detail,
            "replica_acks: replication lags by at least %lld ms; fix the slow replica, or lower replica_acks",
            (long long)MAX(oldest_age_ms(&barrier->batch), wait_timeout_ms(barrier)));
    else
        (void)snprintf(
            barrier->detail, sizeof barrier->detail,
            "replica_acks: fewer than %lld replicas are online; restore one, or lower replica_acks",
            (long long)barrier->acks);
    if (!was_failing)
        pawli_conn_log(&barrier->conn, PAWL_LOG_WARN, "%s", barrier->detail);
}

static int on_wait_reply(struct pawli_barrier *barrier, long long n_acks)
{
    barrier->step = PAWLI_BARRIER_IDLE;
    pawli_conn_expect_reply(&barrier->conn, PAWLI_NEVER);
    if (n_acks >= barrier->acks) {
        barrier->detail[0] = '\0';
        complete_up_to(&barrier->batch, INT64_MAX);
        return 0;
    }
    explain_timeout(barrier);
    if (!barrier->has_enough_replicas)
        fail_batch(&barrier->batch);
    while (oldest_age_ms(&barrier->batch) >= MAX_LAG_MS)
        pawli_barrier_abandon(first_request(&barrier->batch));
    return 0;
}

static int on_reply(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_barrier *barrier = PAWLI_CONTAINER(conn, struct pawli_barrier, conn);

    if (barrier->step == PAWLI_BARRIER_AUTH) {
        barrier->step = PAWLI_BARRIER_IDLE;
        pawli_conn_expect_reply(conn, PAWLI_NEVER);
        (void)pawli_conn_reauthenticated(conn, reply);
        return 0;
    }
    if (barrier->step == PAWLI_BARRIER_ASKING) {
        /* Ignore the reply to ASKING. If it was needed and refused, the write after it fails. */
        barrier->step = PAWLI_BARRIER_WRITE;
        return 0;
    }
    /* The server has been demoted, so make the command pipeline look for the new primary. That
     * pipeline may never see READONLY itself: a retried acquire that finds its own grant writes
     * nothing, and so succeeds on a replica. */
    if (reply->type == REDIS_REPLY_ERROR &&
        pawli_redis_error_kind(reply->str) == PAWLI_ERROR_REPLICA)
        reconnect_commands(barrier);
    if (reply->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "waiting for replicas", reply);
    if (barrier->step == PAWLI_BARRIER_WRITE && pawli_reply_has(reply, 0, REDIS_REPLY_STRING) &&
        pawli_reply_has(reply, 1, REDIS_REPLY_INTEGER) &&
        pawli_reply_has(reply, 2, REDIS_REPLY_INTEGER))
        return on_write_reply(barrier, reply);
    if (barrier->step == PAWLI_BARRIER_WAIT && reply->type == REDIS_REPLY_INTEGER)
        return on_wait_reply(barrier, reply->integer);
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "unexpected reply while waiting for replicas");
}

/* ---- Connections ---- */

static void on_state(struct pawli_conn *conn, int code)
{
    struct pawli_barrier *barrier = PAWLI_CONTAINER(conn, struct pawli_barrier, conn);

    barrier->step = PAWLI_BARRIER_IDLE;
    barrier->detail[0] = '\0';
    if (code == 0)
        return;
    (void)snprintf(barrier->detail, sizeof barrier->detail, "replica_acks: %.240s",
                   pawli_conn_detail(conn));
    fail_all(barrier);
}

static int check_permitted(struct pawli_conn *conn, const redisReply *reply)
{
    int code;

    if (reply->type != REDIS_REPLY_ERROR)
        return 0;
    code = pawli_conn_rejected(conn, "INFO and WAIT are required unless replica_acks=0", reply);
    return strstr(reply->str, "unknown command") != NULL ? PAWL_ENOPERM : code;
}

/* Checks the reply to WAIT for -1 replicas, to detect a proxy that fakes WAIT. Such a proxy echoes
 * the requested number, whereas Redis replies with a real count, which is never negative. */
static int check_not_echoed(struct pawli_conn *conn, const redisReply *reply)
{
    if (reply->type != REDIS_REPLY_INTEGER || reply->integer >= 0)
        return 0;
    return pawli_conn_error(
        conn, PAWL_ENOPERM,
        "a proxy replies to WAIT without asking the replicas; connect to the primary, or remove replica_acks");
}

bool pawli_barrier_is_denied(const struct pawli_barrier *barrier)
{
    return barrier->acks != 0 && barrier->conn.status == PAWL_ENOPERM;
}

const char *pawli_barrier_detail(const struct pawli_barrier *barrier)
{
    if (barrier->detail[0] == '\0' && barrier->step != PAWLI_BARRIER_IDLE)
        return "replica_acks: the replicas have not acknowledged the write yet";
    return barrier->detail;
}

static int encode_replid_query(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    (void)call;
    return pawli_command_append(out, 2, (const char *[]){ "INFO", "replication" });
}

static int on_replid_reply(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct pawli_barrier *barrier = PAWLI_CONTAINER(call, struct pawli_barrier, replid_call);

    pawli_info_field(reply, "master_replid:", barrier->replid, sizeof barrier->replid);
    return 0;
}

/* Clears the replication ID if it could not be read. The next dummy write then finds a different
 * ID, which fails its requests and reconnects the command pipeline. */
static void on_replid_failure(struct pawli_pipeline_call *call, int code)
{
    (void)code;
    PAWLI_CONTAINER(call, struct pawli_barrier, replid_call)->replid[0] = '\0';
}

void pawli_barrier_reset(struct pawli_barrier *barrier, bool cluster, int64_t acks)
{
    fail_all(barrier);
    if (barrier->commands->conn.state != PAWLI_CONN_READY)
        return;
    barrier->cluster = cluster;
    barrier->acks = acks;
    if (barrier->acks == 0)
        return;
    reconnect(&barrier->conn);
    barrier->detail[0] = '\0';
    /* Bypass the queue: the replication ID must be read before any lock request runs. */
    pawli_pipeline_resend(&barrier->replid_call);
}

void pawli_barrier_init(struct pawli_barrier *barrier, struct pawli_pipeline *commands)
{
    static const struct pawli_handshake_step steps[] = {
        { .command = { "INFO", "replication" }, .check = check_permitted },
        { .command = { "WAIT", "0", "1" }, .check = check_permitted },
        { .command = { "WAIT", "-1", "1" }, .check = check_not_echoed },
    };

    barrier->commands = commands;
    barrier->replid_call = (struct pawli_pipeline_call){ .encode = encode_replid_query,
                                                         .on_reply = on_replid_reply,
                                                         .on_failure = on_replid_failure,
                                                         .pipeline = commands };
    pawli_list_init(&barrier->batch);
    pawli_list_init(&barrier->next_batch);
    barrier->conn.steps = steps;
    barrier->conn.n_steps = sizeof steps / sizeof steps[0];
    barrier->conn.follows = &commands->conn;
    barrier->conn.on_state = on_state;
    barrier->conn.on_reply = on_reply;
    pawli_conn_init(&barrier->conn, commands->conn.config, &commands->conn.dialer.endpoint);
}

void pawli_barrier_destroy(struct pawli_barrier *barrier)
{
    fail_all(barrier);
    pawli_conn_destroy(&barrier->conn);
}
