/* Implements struct pawli_session: runs each administrative request as a job on the event loop,
 * while the caller's thread waits for the result. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/replicas.h"
#include "backend/redis/node/shards.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/printable.h"

#define PRIMARIES_CHANGED "the set of primaries has changed"

static char empty_string[1];
static const redisReply nil_reply = { .type = REDIS_REPLY_NIL, .str = empty_string };

const redisReply *pawli_reply_at(const redisReply *reply, size_t index)
{
    return index < reply->elements ? reply->element[index] : &nil_reply;
}

static void free_reply(redisReply *reply)
{
    for (size_t i = 0; reply != NULL && i < reply->elements; i++)
        free_reply(reply->element[i]);
    free(reply);
}

/* Makes a deep copy of a reply for the caller's thread, because the connection frees the original
 * when the callback returns. Returns false if out of memory. */
static bool copy_reply(const redisReply *from, redisReply **ret_copy)
{
    size_t len = from->str == NULL ? 0 : from->len;
    redisReply *to = calloc(1, sizeof *to + from->elements * sizeof *to->element + len + 1);

    *ret_copy = to;
    if (to == NULL)
        return false;
    *to = *from;
    to->element = (redisReply **)(to + 1);
    to->str = memcpy(to->element + to->elements, len > 0 ? from->str : "", len);
    for (size_t i = 0; i < to->elements; i++)
        if (!copy_reply(from->element[i], &to->element[i]))
            return false;
    return true;
}

/* ---- On the event loop ---- */

static struct pawli_session *begin_job(struct pawli_job *job, struct pawli_store *store)
{
    struct pawli_session *session = PAWLI_CONTAINER(job, struct pawli_session, job);

    session->store = pawli_redis_store_of(store);
    session->store->n_requests++;
    return session;
}

static void end_job(struct pawli_session *session, int code, const char *detail)
{
    struct pawli_topology *topology = session->store->topology;
    struct pawli_node *node =
        code == 0 ? topology->ops->primary(topology, session->n_visited - 1) : NULL;

    if (node != NULL) {
        const struct pawli_dialer *dialer = &pawli_node_conn(node)->dialer;
        struct pawli_key key = { .slot = session->first_slot };

        while (key.slot < PAWLI_SLOTS - 1 && topology->ops->node_for_key(topology, &key) != node)
            key.slot++;
        session->first_slot = key.slot;
        (void)snprintf(session->address, sizeof session->address,
                       pawli_endpoint_is_unix(&dialer->endpoint) ? "%s" : "%s:%u",
                       pawli_dialer_host(dialer), dialer->endpoint.port);
        session->replica_acks = node->config->replica_acks;
        session->recovery_period_ms = session->store->recovery.period_ms;
        session->follows_store = session->store->recovery.follows_store;
        session->has_short_wait =
            session->store->recovery.is_default && pawli_node_allows_default_marker(node);
        session->marker_period_ms = node->server.recovery_period_ms;
        session->tenure = node->tenure;
        session->is_cluster = topology->config->is_cluster;
        session->is_direct = pawli_node_conn(node)->is_direct;
        session->is_sharded = node->server.is_sharded;
        session->enforces_slots = node->server.shards.enforces_slots;
        session->recovery_obstacle = pawli_node_recovery_obstacle(node);
        session->acks_obstacle = pawli_node_acks_obstacle(node);
    }
    session->store->n_requests--;
    session->job.finish(&session->job, code, detail);
}

static void on_reply(struct pawli_request *req)
{
    struct pawli_session *session = PAWLI_CONTAINER(req, struct pawli_session, request);

    if (req->op != PAWLI_OP_COMMAND)
        pawli_redis_request_done(session->store, req);
    else if (req->reply.code == 0 && !copy_reply(req->reply.raw, &session->reply))
        req->reply.code = PAWL_ENOMEM;
    end_job(session, req->reply.code, req->reply.detail);
}

static void start_request(struct pawli_job *job, struct pawli_store *store)
{
    struct pawli_session *session = begin_job(job, store);
    struct pawli_topology *topology = session->store->topology;
    struct pawli_request *req = &session->request;

    req->done = on_reply;
    if (topology->generation != session->generation)
        end_job(session, PAWL_ENOTREADY, PRIMARIES_CHANGED);
    else if (req->op == PAWLI_OP_COMMAND)
        pawli_node_submit(topology->ops->primary(topology, session->n_visited - 1), req);
    else
        pawli_redis_send(session->store, req);
}

struct queued_command {
    const char *argv[4];
    size_t argc;
    pawli_reply_cb on_reply;
    void *arg;
};

struct sent_command {
    struct pawli_request req;
    struct pawli_session *session;
};

struct pawli_command_batch {
    int error; /* the first error of any command, or 0 */
    char detail[PAWLI_REDIS_DETAIL];
    size_t n_pending, n_commands, capacity;
    struct sent_command *sent; /* one for each command, while the batch runs */
    struct queued_command commands[];
};

static void count_batch_reply(struct pawli_session *session)
{
    if (--session->batch->n_pending == 0)
        end_job(session, session->batch->error, session->batch->detail);
}

static void on_batch_reply(struct pawli_request *req)
{
    const struct sent_command *sent = PAWLI_CONTAINER(req, struct sent_command, req);
    struct pawli_command_batch *batch = sent->session->batch;
    const struct queued_command *command = &batch->commands[sent - batch->sent];

    if (req->reply.code == 0) {
        command->on_reply(command->arg, req->reply.raw);
    } else if (batch->error == 0) {
        batch->error = req->reply.code;
        (void)snprintf(batch->detail, sizeof batch->detail, "%s",
                       req->reply.detail != NULL ? req->reply.detail : "");
    }
    count_batch_reply(sent->session);
}

static void start_batch(struct pawli_job *job, struct pawli_store *store)
{
    struct pawli_session *session = begin_job(job, store);
    struct pawli_topology *topology = session->store->topology;
    struct pawli_command_batch *batch = session->batch;

    if (topology->generation != session->generation) {
        end_job(session, PAWL_ENOTREADY, PRIMARIES_CHANGED);
        return;
    }
    /* Count one extra pending reply until all commands are submitted. The job could otherwise end,
     * and the caller's thread free the batch, while the loop below still reads it. */
    batch->n_pending = batch->n_commands + 1;
    for (size_t i = 0; i < batch->n_commands; i++) {
        struct sent_command *sent = &batch->sent[i];

        sent->session = session;
        sent->req =
            (struct pawli_request){ .op = PAWLI_OP_COMMAND,
                                    .command = { batch->commands[i].argv, batch->commands[i].argc },
                                    .done = on_batch_reply };
        pawli_node_submit(topology->ops->primary(topology, session->n_visited - 1), &sent->req);
    }
    count_batch_reply(session);
}

static void on_refreshed(struct pawli_refresh *refresh, int code, const char *detail)
{
    struct pawli_session *session = PAWLI_CONTAINER(refresh, struct pawli_session, refresh);
    struct pawli_topology *topology = session->store->topology;

    if (session->n_visited == 1)
        session->generation = topology->generation;
    if (code == 0 && session->report != NULL)
        topology->ops->diagnose(topology, session->report);
    end_job(session, code, detail);
}

static void start_refresh(struct pawli_job *job, struct pawli_store *store)
{
    struct pawli_session *session = begin_job(job, store);
    struct pawli_topology *topology = session->store->topology;

    if (session->n_visited == 1 && topology->ops->refresh != NULL)
        topology->ops->refresh(topology, &session->refresh);
    else
        on_refreshed(&session->refresh, 0, NULL);
}

/* Returns how far a replica's clock is ahead of its primary's (negative: behind). The replica read
 * @replica_us at an unknown moment during the handshake, so this returns the smallest difference
 * that is certain. */
static int64_t clock_lead_ms(const struct pawli_node *node, const struct pawli_conn *conn,
                             int64_t replica_us)
{
    int64_t earliest_us = pawli_node_server_us(node, conn->handshake_sent_ns);
    int64_t latest_us = pawli_node_server_us(node, pawli_boot_ns());

    return (replica_us - MIN(MAX(replica_us, earliest_us), latest_us)) / 1000;
}

static void report_replica_clock(struct pawli_replica_survey *survey, const struct pawli_conn *conn,
                                 const redisReply *info)
{
    const struct pawli_session *session = survey->arg;
    const struct pawli_endpoint *address = &conn->dialer.endpoint;
    char time_us[18] = "";
    int64_t lead_ms;

    if (info != NULL)
        pawli_info_field(info, "server_time_usec:", time_us, sizeof time_us);
    if (time_us[0] == '\0') {
        pawli_report_add(
            session->report, PAWL_SEVERITY_INFO, "replica-clock",
            N_("let clients run INFO on all replicas; the time in it needs Redis 6.2"),
            N_("cannot read the clock of replica %s:%s: a planned failover may need the whole recovery period"),
            address->host, PAWLI_DECIMAL(address->port));
        return;
    }
    lead_ms = clock_lead_ms(PAWLI_CONTAINER(survey, struct pawli_node, survey), conn,
                            strtoll(time_us, NULL, 10));
    pawli_report_add(
        session->report,
        llabs(lead_ms) > PAWLI_MAX_CLOCK_SKEW_MS ? PAWL_SEVERITY_WARN : PAWL_SEVERITY_OK,
        "replica-clock",
        N_("run NTP on all servers: after a failover, leases end by the new primary's clock"),
        lead_ms < 0 ? N_("the clock of replica %s:%s is %s ms behind its primary")
                    : N_("the clock of replica %s:%s is %s ms ahead of its primary"),
        address->host, PAWLI_DECIMAL(address->port), PAWLI_DECIMAL(llabs(lead_ms)));
}

/* Ends the job that compares the replicas' clocks. It does not use end_job(), which reads the
 * primary's node, because that node may be closing. */
static void on_survey_done(struct pawli_replica_survey *survey)
{
    struct pawli_session *session = survey->arg;

    session->store->n_requests--;
    session->job.finish(&session->job, 0, NULL);
}

static void start_survey(struct pawli_job *job, struct pawli_store *store)
{
    struct pawli_session *session = begin_job(job, store);
    struct pawli_topology *topology = session->store->topology;
    struct pawli_node *node = topology->ops->primary(topology, session->n_visited - 1);

    /* A node runs one survey of its replicas at a time, and another thread may have started one. */
    if (node == NULL || node->survey.is_running) {
        pawli_report_unverified(session->report, "replica-clock", "server_time_usec");
        end_job(session, 0, NULL);
        return;
    }
    node->survey.on_replica = report_replica_clock;
    node->survey.done = on_survey_done;
    node->survey.arg = session;
    pawli_replica_survey_start(&node->survey);
}

/* ---- On the caller's thread ---- */

void pawli_session_compare_clocks(struct pawli_session *session, struct pawli_report *report)
{
    session->report = report;
    session->job.start = start_survey;
    session->error = session->admin->run(session->admin, &session->job);
}

void pawli_session_refresh(struct pawli_session *session, struct pawli_report *report)
{
    session->report = report;
    session->refresh = (struct pawli_refresh){ .done = on_refreshed, .thorough = report != NULL };
    session->job.start = start_refresh;
    session->error = session->admin->run(session->admin, &session->job);
}

bool pawli_session_next(struct pawli_session *session)
{
    session->n_visited++;
    session->address[0] = '\0';
    session->first_slot = 0;
    pawli_session_refresh(session, NULL);
    return session->error != 0 || session->address[0] != '\0';
}

/* Returns false if the walk has already visited this shard. */
static bool add_shard(struct pawli_shard_walk *walk, const char *run_id)
{
    uint64_t hash = pawli_hash(PAWLI_HASH_START, run_id, strlen(run_id));

    for (size_t i = 0; i < walk->n_found; i++)
        if (walk->run_id_hashes[i] == hash)
            return false;
    walk->run_id_hashes[walk->n_found++] = hash;
    return true;
}

/* Finds shards by running a script with keys in different slots until a new run id appears. Each
 * shard found allows PAWLI_SHARD_PROBES more probes, because with more shards each is harder to
 * hit. */
bool pawli_session_next_shard(struct pawli_session *session, struct pawli_shard_walk *walk)
{
    while (session->is_sharded && session->error == 0 && walk->n_found < PAWLI_SHARDS_MAX &&
           walk->n_probes <= walk->n_found * PAWLI_SHARD_PROBES) {
        char run_id[PAWLI_RUN_ID_SIZE];
        const redisReply *reply;

        walk->slot = pawli_shard_key(session->admin->options->prefix, walk->n_probes++, walk->key);
        reply = PAWLI_SEND(session, "EVAL", pawli_shard_script, "1", walk->key);
        if (reply->type == REDIS_REPLY_ERROR)
            pawli_session_fail(session, reply);
        pawli_shard_run_id(reply, run_id);
        if (run_id[0] != '\0' && add_shard(walk, run_id))
            return true;
    }
    return false;
}

void pawli_session_close(struct pawli_session *session)
{
    free_reply(session->reply);
}

void pawli_session_request(struct pawli_session *session)
{
    session->job.start = start_request;
    if (session->error == 0)
        session->error = session->admin->run(session->admin, &session->job);
}

const redisReply *pawli_session_send(struct pawli_session *session, const char *const *argv)
{
    session->request = (struct pawli_request){ .op = PAWLI_OP_COMMAND, .command.argv = argv };
    while (argv[session->request.command.argc] != NULL)
        session->request.command.argc++;
    free_reply(session->reply);
    session->reply = NULL;
    pawli_session_request(session);
    return session->error == 0 ? session->reply : &nil_reply;
}

void pawli_session_queue(struct pawli_session *session, pawli_reply_cb cb, void *arg,
                         const char *const *argv)
{
    struct pawli_command_batch *batch = session->batch;
    size_t n_queued = batch != NULL ? batch->n_commands : 0;
    struct queued_command command = { .on_reply = cb, .arg = arg };

    if (batch == NULL || n_queued == batch->capacity) {
        size_t capacity = 2 * n_queued + 64;

        batch = realloc(batch, sizeof *batch + capacity * sizeof *batch->commands);
        if (batch == NULL) {
            session->error = PAWL_ENOMEM;
            return;
        }
        *batch = (struct pawli_command_batch){ .n_commands = n_queued, .capacity = capacity };
        session->batch = batch;
    }
    for (; argv[command.argc] != NULL; command.argc++)
        command.argv[command.argc] = argv[command.argc];
    batch->commands[batch->n_commands++] = command;
}

void pawli_session_run_batch(struct pawli_session *session)
{
    struct pawli_command_batch *batch = session->batch;

    if (batch == NULL)
        return;
    batch->sent = reallocarray(NULL, batch->n_commands, sizeof *batch->sent);
    session->job.start = start_batch;
    if (session->error == 0)
        session->error =
            batch->sent == NULL ? PAWL_ENOMEM : session->admin->run(session->admin, &session->job);
    session->batch = NULL;
    free(batch->sent);
    free(batch);
}

void pawli_session_fail(struct pawli_session *session, const redisReply *reply)
{
    char text[PAWLI_PRINTABLE_LEN];

    if (session->error != 0)
        return;
    session->error =
        reply->type == REDIS_REPLY_ERROR ? pawli_redis_caught_error(reply->str) : PAWL_EPROTOCOL;
    (void)snprintf(session->admin->detail, sizeof session->admin->detail, "%.128s replied %s",
                   session->address, pawli_printable(reply->str, reply->len, text));
}
