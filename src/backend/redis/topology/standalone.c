/* One primary at a fixed host name or socket path. */
#include <stdio.h>
#include <stdlib.h>

#include "backend/redis/barrier.h"
#include "backend/redis/topology/topology.h"

struct standalone {
    struct pawli_topology base;
    struct pawli_conn_config config;
    struct pawli_node *node;
};

static struct pawli_node *only_node(struct pawli_topology *topology)
{
    return PAWLI_CONTAINER(topology, struct standalone, base)->node;
}

static void standalone_start(struct pawli_topology *topology)
{
    pawli_conn_start(pawli_node_conn(only_node(topology)));
}

static struct pawli_node *standalone_node_for_key(struct pawli_topology *topology,
                                                  const struct pawli_key *key)
{
    (void)key;
    return only_node(topology);
}

static struct pawli_node *standalone_primary(struct pawli_topology *topology, size_t index)
{
    return index == 0 ? only_node(topology) : NULL;
}

static int standalone_status(struct pawli_topology *topology, const char **ret_detail)
{
    *ret_detail = pawli_node_detail(only_node(topology));
    return pawli_node_conn(only_node(topology))->status;
}

static void standalone_flush(struct pawli_topology *topology)
{
    pawli_node_flush(only_node(topology));
}

static void standalone_close(struct pawli_topology *topology)
{
    struct standalone *self = PAWLI_CONTAINER(topology, struct standalone, base);

    if (self->node != NULL)
        pawli_node_free(self->node);
    pawli_conn_config_destroy(&self->config);
    free(self);
}

/* After a managed failover, the same host name leads to the new primary. */
static enum pawli_error_action on_error(void *arg, struct pawli_node *node,
                                        struct pawli_request *req, enum pawli_redis_error_kind kind)
{
    (void)arg;
    (void)node;
    (void)req;
    return kind == PAWLI_ERROR_REPLICA ? PAWLI_ACTION_RECONNECT : PAWLI_ACTION_FAIL;
}

static const struct pawli_topology_ops standalone_ops = {
    .start = standalone_start,
    .node_for_key = standalone_node_for_key,
    .primary = standalone_primary,
    .status = standalone_status,
    .flush = standalone_flush,
    .close = standalone_close,
};

int pawli_standalone_open(struct pawli_url *url, const struct pawl_client_options *opts,
                          struct pawli_loop *loop, const struct pawli_node_events *events,
                          char *detail, size_t detail_len, struct pawli_topology **ret_topology)
{
    const struct pawli_error_hook hook = { .decide = on_error };
    struct standalone *self = calloc(1, sizeof *self);
    int rc;

    if (self == NULL)
        return PAWL_ENOMEM;
    self->base.ops = &standalone_ops;
    self->config = (struct pawli_conn_config){
        .loop = loop, .opts = opts, .use_tls = url->tls, .log = events->log, .log_arg = events->arg
    };
    rc = pawli_url_take_int(url, "db", INT32_MAX, &self->config.db);
    if (rc == 0)
        rc = pawli_replica_acks_take(url, &self->config);
    if (rc < 0)
        (void)snprintf(detail, detail_len, "%s", url->error);
    else
        rc = pawli_conn_config_init(&self->config, detail, detail_len);
    if (rc == 0)
        self->node = pawli_node_new(&self->config, &url->endpoints[0], events, hook);
    if (self->node == NULL) {
        standalone_close(&self->base);
        return rc < 0 ? rc : PAWL_ENOMEM;
    }
    *ret_topology = &self->base;
    return 0;
}
