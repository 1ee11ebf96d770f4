/* A topology finds the primaries of a deployment and maps keys to them. It reacts to redirects and
 * demotions through each node's error hook. Except for opening, everything runs on the loop. */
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

/* Embedded in each implementation's own struct. */
struct pawli_topology {
    const struct pawli_topology_ops *ops;
    const struct pawli_conn_config *config; /* of the primaries */
    unsigned generation;                    /* changes with the set of primaries */

    /* Set by the store. */
    bool has_recovery; /* recovery_period is on */
    const struct pawli_recovery *recovery;
    bool uses_locks; /* the client has requested a lock */
};

struct pawli_refresh {
    /* Gets 0 or an error. May run inside the call that starts the refresh. */
    void (*done)(struct pawli_refresh *refresh, int code, const char *detail);
    bool thorough; /* spend extra connections on what diagnose reports */
    struct pawli_list link;
};

struct pawli_topology_ops {
    /* Starts connecting. Nodes reconnect by themselves afterwards. */
    void (*start)(struct pawli_topology *topology);
    /* Never returns NULL: a disconnected node queues or fails the request. A node may be freed
     * in a later turn of the loop. */
    struct pawli_node *(*node_for_key)(struct pawli_topology *topology,
                                       const struct pawli_key *key);
    /* Enumerates the primaries, of which there is at least one. Returns NULL after the last. */
    struct pawli_node *(*primary)(struct pawli_topology *topology, size_t index);
    /* Returns 0 if usable, PAWLI_CONNECTING during the first attempt, or an error. *ret_detail
     * explains it and is valid until the loop runs again. */
    int (*status)(struct pawli_topology *topology, const char **ret_detail);
    /* Reports on servers other than the primaries. */
    void (*diagnose)(struct pawli_topology *topology, struct pawli_report *report);
    /* Writes the output of all connections. */
    void (*flush)(struct pawli_topology *topology);
    /* Fails all outstanding requests and frees the topology. */
    void (*close)(struct pawli_topology *topology);

    /* The rest is NULL if there is always one node. */
    /* Like pawli_node_submit() on the node for req->key, once that node is known. */
    void (*submit)(struct pawli_topology *topology, struct pawli_request *req);
    /* Brings the set of primaries up to date, and connects to all of them. */
    void (*refresh)(struct pawli_topology *topology, struct pawli_refresh *refresh);
};

/* Creates a topology without network I/O and takes its parameters from @url, which is valid only
 * during the call. @env must outlive the topology. See open in backend.h. */
typedef int pawli_topology_open_fn(struct pawli_url *url, const struct pawli_store_env *env,
                                   const struct pawli_node_events *events,
                                   struct pawli_topology **ret_topology);

pawli_topology_open_fn pawli_cluster_open; /* also for a standalone server */
pawli_topology_open_fn pawli_sentinel_open;

/* Fills in the settings that all topologies have. @map must be zeroed. */
int pawli_topology_configure(struct pawli_url *url, const struct pawli_store_env *env,
                             struct pawli_conn_config *config, struct pawli_address_map *map);

#endif
