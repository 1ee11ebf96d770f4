/* A topology finds the primaries of a deployment and maps keys to them. It reacts to redirects and
 * demotions through each node's error hook. cluster.c and sentinel.c are the two implementations.
 * Except for opening, everything runs on the event loop. */
#ifndef PAWLI_REDIS_TOPOLOGY_TOPOLOGY_H
#define PAWLI_REDIS_TOPOLOGY_TOPOLOGY_H

#include <stdbool.h>
#include <stddef.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/url.h"
#include "util/list.h"

#define PAWLI_ANNOUNCED_BY(who)                                                                    \
    " (" who                                                                                       \
    " announced this address: wait for a failover, or set address_map if it cannot work from here)"

/* The part that all topologies have in common. Each implementation embeds it in its own struct. */
struct pawli_topology {
    const struct pawli_topology_ops *ops;
    const struct pawli_conn_config *config; /* settings of the connections to the primaries */
    unsigned generation;                    /* increases whenever the set of primaries changes */

    /* The Redis store that owns the topology sets this group of members. */
    bool has_recovery; /* a recovery period is in effect */
    const struct pawli_recovery *recovery;
    bool uses_locks; /* the client has requested a lock, unlike one that only inspects locks */
};

struct pawli_refresh {
    /* Called with 0 or an error when the refresh of the set of primaries has ended. It may be
     * called before the function that starts the refresh returns. */
    void (*done)(struct pawli_refresh *refresh, int code, const char *detail);
    bool thorough; /* for pawl_diagnose(): open extra connections to detect a load balancer */
    struct pawli_list link;
};

struct pawli_topology_ops {
    /* Starts connecting. Nodes reconnect by themselves afterwards. */
    void (*start)(struct pawli_topology *topology);
    /* Returns the node that serves @key. Never returns NULL: a disconnected node queues or fails
     * the request. Do not keep the pointer, because the node may be freed in a later loop
     * iteration. */
    struct pawli_node *(*node_for_key)(struct pawli_topology *topology,
                                       const struct pawli_key *key);
    /* Returns primary number @index, or NULL after the last one. There is always at least one. */
    struct pawli_node *(*primary)(struct pawli_topology *topology, size_t index);
    /* Returns 0 if the store is usable, PAWLI_CONNECTING during the first connection attempt, or an
     * error. *@ret_detail receives an explanation, which is valid until the event loop runs
     * again. */
    int (*status)(struct pawli_topology *topology, const char **ret_detail);
    /* Adds findings to @report about servers other than the primaries in use, such as sentinels. */
    void (*diagnose)(struct pawli_topology *topology, struct pawli_report *report);
    /* Writes the output of all connections. */
    void (*flush)(struct pawli_topology *topology);
    /* Fails all outstanding requests and frees the topology. */
    void (*close)(struct pawli_topology *topology);

    /* The remaining functions are NULL in a topology that always has exactly one node. */
    /* Sends @req to the node that serves req->key. If that node is not known yet, the request waits
     * for the slot map. */
    void (*submit)(struct pawli_topology *topology, struct pawli_request *req);
    /* Brings the set of primaries up to date, and connects to all of them. */
    void (*refresh)(struct pawli_topology *topology, struct pawli_refresh *refresh);
};

/* Creates a topology, without network I/O, from the parameters in @url. @url is valid only during
 * the call, but @env must outlive the topology. The rules for a backend's open() in backend.h
 * apply. */
typedef int pawli_topology_open_fn(struct pawli_url *url, const struct pawli_store_env *env,
                                   const struct pawli_node_events *events,
                                   struct pawli_topology **ret_topology);

pawli_topology_open_fn pawli_cluster_open; /* also opens a standalone server */
pawli_topology_open_fn pawli_sentinel_open;

/* Fills in @config and @map from @env and from the URL parameters that all topologies share. @map
 * must be zeroed. Returns 0 or an error. */
int pawli_topology_configure(struct pawli_url *url, const struct pawli_store_env *env,
                             struct pawli_conn_config *config, struct pawli_address_map *map);

#endif
