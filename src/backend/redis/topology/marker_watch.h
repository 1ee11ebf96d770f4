/* Keeps the recovery marker of one primary up to date while no lock is requested there.
 *
 * Only a script can start a recovery, lead to the switchover proof, or record that a recovery is
 * over. Without the watch, the first lock after a failover would start the wait, however late it
 * comes. So the watch polls INFO replication, and in a cluster CLUSTER NODES. After any change it
 * sends lua/refresh.lua, until the primary grants locks. Runs on the loop. */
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

/* It must outlive its node, whose error hook must not reroute PAWLI_OP_REFRESH. */
struct pawli_marker_watch {
    /* Set by the owner. All other members start as zero. */
    const struct pawli_topology *topology;
    struct pawli_node *node;
    void (*on_demoted)(struct pawli_marker_watch *watch); /* may be NULL */

    /* A change of any of these makes a refresh due. */
    char replid[PAWLI_RUN_ID_SIZE];
    int64_t epoch;
    unsigned generation;
    uint64_t layout_hash; /* a hash of CLUSTER NODES */
    bool uses_locks;

    int64_t polled_ns;
    int64_t nodes_due_ns;
    int64_t refresh_due_ns;
    bool is_in_flight;
    struct pawli_request request;
    struct pawli_key key;
    char marker[PAWL_NAME_MAX];
};

/* Polls the primary if a refresh is due, after a reconnect, or if the last poll is @interval_ns
 * old. */
void pawli_marker_watch_poll(struct pawli_marker_watch *watch, int64_t interval_ns);

#endif
