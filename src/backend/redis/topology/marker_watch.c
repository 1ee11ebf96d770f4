/* Polls a primary, and runs refresh.lua on it after a change. See marker_watch.h. */
#include "backend/redis/topology/marker_watch.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"

/* The longest pause between two runs of refresh.lua during a recovery period. The watch does not
 * simply wait for the end, because on a cluster a later run can find that the recovery may end
 * sooner. */
#define RECOVERY_RETRY_MS 4000
/* The pause before a retry after an error that needs an operator, such as a missing permission. */
#define DENIED_RETRY_MS 60000
/* CLUSTER NODES is read every NODES_POLL_MS. In a large cluster it is read less often, so that the
 * replies average at most NODES_BYTES_PER_MS. */
#define NODES_POLL_MS 3000
#define NODES_BYTES_PER_MS 2

/* Returns true if refresh.lua should run now, and remembers the values that it has compared. In a
 * cluster, a new primary of any shard makes a refresh due. To prove later that a failover of this
 * shard lost no locks, the marker must account for the elections of all other shards. */
static bool is_refresh_due(struct pawli_marker_watch *watch)
{
    const struct pawli_topology *topology = watch->topology;
    int64_t epoch = watch->node->tenure.epoch;

    if (watch->epoch != epoch || watch->generation != topology->generation ||
        watch->uses_locks != topology->uses_locks)
        watch->refresh_due_ns = 0;
    watch->epoch = epoch;
    watch->generation = topology->generation;
    watch->uses_locks = topology->uses_locks;
    return watch->refresh_due_ns <= pawli_boot_ns();
}

static void submit_request(struct pawli_marker_watch *watch)
{
    watch->is_in_flight = true;
    pawli_node_submit(watch->node, &watch->request);
}

static void on_refreshed(struct pawli_request *req)
{
    struct pawli_marker_watch *watch = PAWLI_CONTAINER(req, struct pawli_marker_watch, request);

    watch->is_in_flight = false;
    if (req->reply.code == 0)
        watch->refresh_due_ns = PAWLI_NEVER;
    else if (pawl_result_class(req->reply.code) == PAWL_CLASS_DENIED)
        watch->refresh_due_ns = pawli_after_ns(DENIED_RETRY_MS);
    else
        watch->refresh_due_ns = pawli_after_ns(MIN(req->reply.recovery_ms, RECOVERY_RETRY_MS));
}

static void send_refresh(struct pawli_marker_watch *watch)
{
    const char *prefix = watch->topology->config->opts->prefix;
    /* Use the first hash tag that this node serves, or 0 if none is known. */
    int tag = (int)strtol(watch->node->tenure.marker_tags, NULL, 10);
    uint16_t slot = pawli_marker_name(prefix, tag, watch->marker);

    watch->key = (struct pawli_key){ .slot = slot,
                                     .name = watch->marker,
                                     .name_len = strlen(watch->marker),
                                     .prefix_len = prefix != NULL ? strlen(prefix) : 0 };
    watch->request = (struct pawli_request){ .op = PAWLI_OP_REFRESH,
                                             .key = &watch->key,
                                             .refresh.uses_locks = watch->uses_locks,
                                             .recovery = watch->topology->recovery,
                                             .done = on_refreshed };
    submit_request(watch);
}

/* Hashes the reply to CLUSTER NODES, except for the ping and pong times, which change
 * constantly. */
static uint64_t hash_layout(const redisReply *nodes)
{
    enum { PING_SENT = 4, PONG_RECEIVED };
    uint64_t hash = PAWLI_HASH_START;
    size_t column = 0;

    for (size_t i = 0; i < nodes->len; i++) {
        column = nodes->str[i] == '\n' ? 0 : column + (nodes->str[i] == ' ');
        if (column != PING_SENT && column != PONG_RECEIVED)
            hash = pawli_hash(hash, &nodes->str[i], 1);
    }
    return hash;
}

static void on_nodes(struct pawli_request *req)
{
    struct pawli_marker_watch *watch = PAWLI_CONTAINER(req, struct pawli_marker_watch, request);
    const redisReply *nodes = req->reply.raw;
    uint64_t layout_hash;

    watch->is_in_flight = false;
    if (req->reply.code != 0)
        return;
    if (nodes->type != REDIS_REPLY_STRING) {
        watch->nodes_due_ns = pawli_after_ns(DENIED_RETRY_MS);
        return;
    }
    watch->nodes_due_ns =
        pawli_after_ns(MAX(NODES_POLL_MS, (int64_t)nodes->len / NODES_BYTES_PER_MS));
    layout_hash = hash_layout(nodes);
    /* If the cluster has changed, run refresh.lua at the next poll rather than at once. The script
     * reuses its last check of the cluster for half a second, and could miss the change. */
    if (layout_hash != watch->layout_hash)
        watch->refresh_due_ns = 0;
    watch->layout_hash = layout_hash;
}

/* Reads CLUSTER NODES to notice a resharding, which INFO does not show. A resharding raises the
 * cluster's epoch, and can move copies of the recovery marker to other nodes. */
static void poll_nodes(struct pawli_marker_watch *watch)
{
    static const char *const argv[] = { "CLUSTER", "NODES" };

    watch->request =
        (struct pawli_request){ .op = PAWLI_OP_COMMAND, .command = { argv, 2 }, .done = on_nodes };
    submit_request(watch);
}

static void on_info(struct pawli_request *req)
{
    struct pawli_marker_watch *watch = PAWLI_CONTAINER(req, struct pawli_marker_watch, request);
    char replid[PAWLI_RUN_ID_SIZE] = "";

    watch->is_in_flight = false;
    if (req->reply.code != 0)
        return; /* the node itself reports a failed connection to the topology */
    if (pawli_reports_role(req->reply.raw, false)) {
        if (watch->on_demoted != NULL)
            watch->on_demoted(watch);
        return;
    }
    pawli_info_field(req->reply.raw, "master_replid:", replid, sizeof replid);
    if (strcmp(replid, watch->replid) != 0)
        watch->refresh_due_ns = 0;
    memcpy(watch->replid, replid, sizeof replid);
    if (is_refresh_due(watch))
        send_refresh(watch);
    else if (watch->topology->config->is_cluster && watch->nodes_due_ns <= pawli_boot_ns())
        poll_nodes(watch);
}

void pawli_marker_watch_poll(struct pawli_marker_watch *watch, int64_t interval_ns)
{
    static const char *const argv[] = { "INFO", "replication" };
    int64_t now_ns = pawli_boot_ns();
    bool is_stale = now_ns - watch->polled_ns >= interval_ns ||
                    pawli_node_conn(watch->node)->ready_ns > watch->polled_ns;

    if (watch->is_in_flight || !(is_refresh_due(watch) || is_stale))
        return;
    watch->polled_ns = now_ns;
    watch->request =
        (struct pawli_request){ .op = PAWLI_OP_COMMAND, .command = { argv, 2 }, .done = on_info };
    submit_request(watch);
}
