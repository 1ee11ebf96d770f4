/* Keeps the recovery marker of one primary up to date while no lock is requested there. The marker
 * is the key by which the scripts detect a restart or a failover, and start a recovery period.
 *
 * Only a running script can start a recovery, trigger the proof that ends it early, or record that
 * it is over. Without this watch, the first acquire after a failover would start the recovery and
 * might have to wait for all of it, even hours later.
 *
 * So the watch polls INFO replication, and in a cluster also CLUSTER NODES. After any change, it
 * sends lua/refresh.lua repeatedly until the primary grants locks. Runs on the event loop. */
#ifndef PAWLI_REDIS_TOPOLOGY_MARKER_WATCH_H
#define PAWLI_REDIS_TOPOLOGY_MARKER_WATCH_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"

/* The watch must outlive its node, because freeing the node completes the watch's request. The
 * node's error hook must not reroute PAWLI_OP_REFRESH to another node. */
struct pawli_marker_watch {
    /* The owner sets this group of members. All others start as zero. */
    const struct pawli_topology *topology;
    struct pawli_node *node;
    /* Called if a poll finds that the server has become a replica. May be NULL. */
    void (*on_demoted)(struct pawli_marker_watch *watch);

    /* The values that the last poll saw. If any of them changes, refresh.lua is sent again. */
    char replid[PAWLI_RUN_ID_SIZE];
    int64_t epoch;
    unsigned generation;
    uint64_t layout_hash; /* hash of the reply to CLUSTER NODES, without its ping and pong times */
    bool uses_locks;

    int64_t polled_ns;
    int64_t nodes_due_ns;
    int64_t refresh_due_ns;
    bool is_in_flight;
    struct pawli_request request;
    struct pawli_key key;
    char marker[PAWL_NAME_MAX];
};

/* Reads INFO from the primary, and then updates its recovery marker if necessary. Does nothing
 * unless an update is due, the node has reconnected, or the last poll is @interval_ns old. */
void pawli_marker_watch_poll(struct pawli_marker_watch *watch, int64_t interval_ns);

#endif
