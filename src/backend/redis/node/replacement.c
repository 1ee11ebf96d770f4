/* Probes a silent node's address through further connections. See replacement.h. */
#include "backend/redis/node/replacement.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/operations.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "util/list.h"

static struct pawli_replacement_probe *probe_of(struct pawli_conn *conn)
{
    return PAWLI_CONTAINER(conn, struct pawli_replacement_probe, conn);
}

static int encode_announcement(struct pawli_conn *conn)
{
    return pawli_announce_encode(conn->config->opts->prefix, &conn->out);
}

static int read_wait(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_replacement_probe *probe = probe_of(conn);

    (void)snprintf(probe->server_id, sizeof probe->server_id, "%s",
                   reply->type == REDIS_REPLY_STRING ? reply->str : "");
    return 0;
}

static int read_run_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_replacement_probe *probe = probe_of(conn);

    probe->server_id[0] = '\0';
    if (pawli_reports_role(reply, true))
        pawli_info_field(reply, "run_id:", probe->server_id, sizeof probe->server_id);
    return 0;
}

static void on_state(struct pawli_conn *conn, int code)
{
    struct pawli_replacement_probe *probe = probe_of(conn);
    struct pawli_replacement *search = probe->search;
    struct pawli_conn *node_conn = pawli_node_conn(search->node);
    struct pawli_endpoint endpoint = conn->dialer.endpoint;

    if (code != 0 || probe->server_id[0] == '\0' ||
        strcmp(probe->server_id, search->node->server.run_id) == 0 ||
        strcmp(probe->server_id, search->followed_id) == 0 ||
        !pawli_endpoint_equal(&endpoint, &node_conn->dialer.endpoint))
        return;
    memcpy(search->followed_id, probe->server_id, sizeof probe->server_id);
    if (node_conn->state == PAWLI_CONN_READY)
        pawli_conn_log(node_conn, PAWL_LOG_WARN,
                       "the connection is silent, and another server may have its address now");
    pawli_conn_retarget(node_conn, &endpoint);
}

static void stop_probe(struct pawli_replacement_probe *probe)
{
    if (probe->search != NULL)
        pawli_conn_destroy(&probe->conn);
    probe->search = NULL;
}

/* model: short_wait/probe */
static void start_probe(struct pawli_replacement *search)
{
    static const struct pawli_handshake_step steps[] = {
        { .encode = encode_announcement, .check = read_wait },
        { .command = { "INFO" }, .check = read_run_id },
    };
    struct pawli_replacement_probe *probe =
        &search->probes[search->n_started++ % PAWLI_REPLACEMENT_PROBES];
    struct pawli_conn *node_conn = pawli_node_conn(search->node);

    stop_probe(probe);
    probe->search = search;
    probe->conn = (struct pawli_conn){ .steps = steps,
                                       .n_steps = search->node->server.run_id[0] != '\0' ? 2 : 1,
                                       .on_state = on_state,
                                       .logged_error = PAWL_ECONNECT };
    pawli_conn_init(&probe->conn, node_conn->config, &node_conn->dialer.endpoint);
    pawli_conn_start(&probe->conn);
}

void pawli_replacement_look(struct pawli_replacement *search, struct pawli_node *node,
                            bool is_silent)
{
    struct pawli_conn *node_conn = pawli_node_conn(node);

    /* Close the probes that have their reply or have failed. */
    for (size_t i = 0; i < PAWLI_REPLACEMENT_PROBES; i++) {
        struct pawli_replacement_probe *probe = &search->probes[i];

        if (!is_silent || probe->conn.status != PAWLI_CONNECTING || node != search->node)
            stop_probe(probe);
    }
    search->node = node;
    /* The backoff between connection attempts could use up most of the short wait. */
    if (node_conn->state == PAWLI_CONN_DOWN)
        pawli_loop_timer_set(node_conn->config->loop, &node_conn->timer, 0);
    else if (is_silent)
        start_probe(search);
}

void pawli_replacement_stop(struct pawli_replacement *search)
{
    for (size_t i = 0; i < PAWLI_REPLACEMENT_PROBES; i++)
        stop_probe(&search->probes[i]);
}
