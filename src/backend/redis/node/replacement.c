/* Probes a silent node's address through a second connection. See replacement.h. */
#include "backend/redis/node/replacement.h"

#include <stdbool.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "util/list.h"

static int read_identity(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_replacement_probe *probe =
        PAWLI_CONTAINER(conn, struct pawli_replacement_probe, conn);

    if (pawli_reports_role(reply, true))
        pawli_info_field(reply, "run_id:", probe->run_id, sizeof probe->run_id);
    return 0;
}

static int reject_reply(struct pawli_conn *conn, const redisReply *reply)
{
    (void)reply;
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "a reply without a request");
}

static void on_state(struct pawli_conn *conn, int code)
{
    struct pawli_replacement_probe *probe =
        PAWLI_CONTAINER(conn, struct pawli_replacement_probe, conn);
    struct pawli_conn *node_conn = pawli_node_conn(probe->node);
    struct pawli_endpoint endpoint = conn->dialer.endpoint;

    if (code != 0 || probe->run_id[0] == '\0' ||
        strcmp(probe->run_id, probe->node->server.run_id) == 0 ||
        strcmp(probe->run_id, probe->followed_run_id) == 0 ||
        !pawli_endpoint_equal(&endpoint, &node_conn->dialer.endpoint))
        return;
    memcpy(probe->followed_run_id, probe->run_id, sizeof probe->run_id);
    pawli_conn_log(node_conn, PAWL_LOG_WARN, "another server has taken over the address");
    pawli_conn_retarget(node_conn, &endpoint);
}

void pawli_replacement_look(struct pawli_replacement_probe *probe, struct pawli_node *node,
                            bool is_silent)
{
    static const struct pawli_handshake_step step = { .command = "INFO", .check = read_identity };
    struct pawli_conn *node_conn = pawli_node_conn(node);

    /* The backoff between connection attempts could use up most of the short wait. */
    if (node_conn->state == PAWLI_CONN_DOWN)
        pawli_loop_timer_set(node_conn->config->loop, &node_conn->timer, 0);
    /* Without a run id, which needs INFO, all servers look alike. */
    if (node_conn->state == PAWLI_CONN_DOWN || !is_silent || node->server.run_id[0] == '\0')
        return;
    probe->node = node;
    probe->run_id[0] = '\0';
    probe->conn = (struct pawli_conn){ .steps = &step,
                                       .n_steps = 1,
                                       .on_state = on_state,
                                       .on_reply = reject_reply,
                                       .logged_error = PAWL_ECONNECT };
    pawli_conn_init(&probe->conn, node_conn->config, &node_conn->dialer.endpoint);
    pawli_conn_start(&probe->conn);
}

void pawli_replacement_probe_stop(struct pawli_replacement_probe *probe)
{
    if (probe->node != NULL)
        pawli_conn_destroy(&probe->conn);
    probe->node = NULL;
}
