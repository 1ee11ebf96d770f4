/* Finds the replicas of a primary, and reads INFO from each. See replicas.h. */
#include "backend/redis/node/replicas.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/conn/resp.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"

#define MAX_VISITS 16
#define LINE_SIZE 1024 /* enough for a line of CLUSTER NODES up to its first hash slot */
#define HOST "%255[-._:0-9A-Za-z]"

struct visit {
    struct pawli_conn conn;
    struct pawli_replica_survey *survey;
    struct pawli_list link;
    bool is_finished;
};

/* ---- Visits: one short connection to each replica ---- */

/* Makes the timer free the finished visits and report the end of the survey. That cannot be done at
 * once, because a connection must not be destroyed from its own callback. */
static void schedule_cleanup(struct pawli_replica_survey *survey)
{
    pawli_loop_timer_set(survey->primary->conn.config->loop, &survey->timer, pawli_boot_ns());
}

static void finish_visit(struct pawli_conn *conn, const redisReply *info)
{
    struct visit *visit = PAWLI_CONTAINER(conn, struct visit, conn);

    if (visit->is_finished)
        return;
    visit->is_finished = true;
    visit->survey->on_replica(visit->survey, conn, info);
    schedule_cleanup(visit->survey);
}

static int on_info(struct pawli_conn *conn, const redisReply *reply)
{
    finish_visit(conn, reply);
    return 0;
}

static void on_visit_state(struct pawli_conn *conn, int code)
{
    if (code == 0)
        return;
    PAWLI_CONTAINER(conn, struct visit, conn)->survey->last_error = code;
    finish_visit(conn, NULL);
}

static void free_visit(struct visit *visit)
{
    pawli_list_remove(&visit->link);
    pawli_conn_destroy(&visit->conn);
    free(visit);
}

static void start_visit(struct pawli_replica_survey *survey, const char *host, const char *port)
{
    static const struct pawli_handshake_step step = { .command = { "INFO", "all" },
                                                      .check = on_info };
    struct pawli_conn_config *config = survey->primary->conn.config;
    struct pawli_endpoint address = { .port = (uint16_t)strtol(port, NULL, 10) };
    struct visit *visit;
    size_t n_visits = 0;

    (void)snprintf(address.host, sizeof address.host, "%s", host);
    pawli_address_map_apply(config->address_map, &address);
    FOR_EACH (struct visit, other, &survey->visits, link)
        if (++n_visits == MAX_VISITS ||
            pawli_endpoint_equal(&other->conn.dialer.endpoint, &address))
            return;
    visit = calloc(1, sizeof *visit);
    if (visit == NULL)
        return;
    pawli_conn_init(&visit->conn, config, &address);
    visit->survey = survey;
    visit->conn.steps = &step;
    visit->conn.n_steps = 1;
    visit->conn.on_state = on_visit_state;
    visit->conn.logged_error = survey->last_error;
    pawli_list_append(&survey->visits, &visit->link);
    pawli_conn_retarget(&visit->conn, &address);
}

static void report_if_done(struct pawli_replica_survey *survey)
{
    if (!survey->is_running || survey->is_listing || !pawli_list_empty(&survey->visits))
        return;
    survey->is_running = false;
    survey->done(survey);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_replica_survey *survey =
        PAWLI_CONTAINER(timer, struct pawli_replica_survey, timer);

    FOR_EACH_SAFE (struct visit, visit, &survey->visits, link)
        if (visit->is_finished)
            free_visit(visit);
    report_if_done(survey);
}

/* ---- Listing the replicas ---- */

/* Copies the line at *@text, and moves to the next one. Returns false at the end. */
static bool next_line(const char **text, char line[LINE_SIZE])
{
    size_t len;

    *text += strspn(*text, "\r\n");
    len = strcspn(*text, "\r\n");
    (void)snprintf(line, LINE_SIZE, "%.*s", (int)len, *text);
    *text += len;
    return len > 0;
}

/* Connects to each replica that the primary lists in INFO replication. Sentinels announce these
 * same addresses, so the client's address_map fits them. */
static void visit_listed_replicas(struct pawli_replica_survey *survey, const char *info)
{
    char line[LINE_SIZE], host[256], port[6];

    while (next_line(&info, line))
        if (sscanf(line, "slave%*[0-9]:ip=" HOST ",port=%5[0-9]", host, port) == 2)
            start_visit(survey, host, port);
}

/* Connects to the node at @address, which has the format of CLUSTER NODES: "ip:port@bus-port[,host
 * name]". Uses the host name if the primary is also reached by name. */
static void visit_cluster_node(struct pawli_replica_survey *survey, const char *address)
{
    bool uses_names = !pawli_endpoint_is_ip(&survey->primary->conn.dialer.endpoint);
    char ip[256], name[256];
    int n_parts = sscanf(address, HOST "@%*[0-9]," HOST, ip, name);
    char *colon = n_parts > 0 ? strrchr(ip, ':') : NULL;

    if (colon == NULL || colon == ip)
        return;
    *colon = '\0';
    start_visit(survey, uses_names && n_parts == 2 ? name : ip, colon + 1);
}

/* Connects to this primary's replicas, as listed in @nodes, the reply to CLUSTER NODES. Behind NAT,
 * only that command has the addresses that are meant for clients. Primaries without slots are
 * included, because for a few seconds after a failover the old primary is listed that way. */
static void visit_cluster_replicas(struct pawli_replica_survey *survey, const char *nodes)
{
    char line[LINE_SIZE], own_id[41] = "";

    for (const char *rest = nodes; next_line(&rest, line);)
        if (strstr(line, " myself,") != NULL)
            (void)sscanf(line, "%40s", own_id);
    while (next_line(&nodes, line)) {
        char address[512], flags[64], primary[41], first_slot[2];
        /* The fields of a line are: id address flags primary ping-sent pong-received epoch link
         * slots */
        int n_fields = sscanf(line, "%*s %511s %63s %40s %*s %*s %*s %*s %1s", address, flags,
                              primary, first_slot);

        if (n_fields == 3 && (strcmp(primary, own_id) == 0 || strcmp(flags, "master") == 0))
            visit_cluster_node(survey, address);
    }
}

static int encode_list(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    static const char *const nodes[] = { "CLUSTER", "NODES" };
    static const char *const info[] = { "INFO", "replication" };

    return pawli_command_append(out, 2, call->pipeline->conn.config->is_cluster ? nodes : info);
}

static void finish_listing(struct pawli_pipeline_call *call, int code)
{
    struct pawli_replica_survey *survey =
        PAWLI_CONTAINER(call, struct pawli_replica_survey, list_call);

    (void)code;
    survey->is_listing = false;
    schedule_cleanup(survey);
}

static int on_list(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct pawli_replica_survey *survey =
        PAWLI_CONTAINER(call, struct pawli_replica_survey, list_call);
    const char *text = reply->type == REDIS_REPLY_STRING ? reply->str : "";

    if (call->pipeline->conn.config->is_cluster)
        visit_cluster_replicas(survey, text);
    else
        visit_listed_replicas(survey, text);
    finish_listing(call, 0);
    return 0;
}

/* ---- Lifetime ---- */

void pawli_replica_survey_start(struct pawli_replica_survey *survey)
{
    if (survey->is_listing)
        return;
    survey->is_running = survey->is_listing = true;
    pawli_pipeline_submit(survey->primary, &survey->list_call, PAWLI_PRIORITY_EXTEND);
}

void pawli_replica_survey_init(struct pawli_replica_survey *survey, struct pawli_pipeline *primary)
{
    survey->primary = primary;
    survey->list_call = (struct pawli_pipeline_call){ .encode = encode_list,
                                                      .on_reply = on_list,
                                                      .on_failure = finish_listing };
    survey->timer.fire = on_timer;
    /* Treat PAWL_ECONNECT as already logged, so that a replica that is down causes no warning. */
    survey->last_error = PAWL_ECONNECT;
    pawli_list_init(&survey->visits);
}

void pawli_replica_survey_destroy(struct pawli_replica_survey *survey)
{
    FOR_EACH_SAFE (struct visit, visit, &survey->visits, link)
        free_visit(visit);
    pawli_loop_timer_clear(survey->primary->conn.config->loop, &survey->timer);
    report_if_done(survey);
}
