/* Keeps one node connected to the primary where no Sentinel or Cluster names it. The URL lists
 * hosts, and each host name can have several addresses and can move. Only the servers' replies tell
 * which of them is the primary. While there are two, the node grants and renews nothing.
 * With a recovery period, it also grants and renews nothing unless its host name was resolved in
 * the last few seconds. Runs on the loop. */
#ifndef PAWLI_REDIS_TOPOLOGY_PRIMARY_WATCH_H
#define PAWLI_REDIS_TOPOLOGY_PRIMARY_WATCH_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "backend/url.h"
#include "net/endpoint.h"
#include "util/instant.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_watched_host {
    struct pawli_primary_watch *watch;
    const struct pawli_endpoint *endpoint;
    struct pawli_resolve *lookup;  /* the latest; NULL before the first */
    struct pawli_instant resolved; /* its addresses, or the failure of DNS, are known as of then */
};

struct pawli_primary_watch {
    /* Set by the owner. Called when holding or conflict changes or the node is confirmed again,
     * or else when it has settled. */
    void (*changed)(struct pawli_primary_watch *watch, bool state_changed);

    /* Read by the owner. */
    bool settled;         /* all servers have replied, or have had enough time */
    bool delays_requests; /* the node has connected, and its requests wait until then */
    bool conflict;        /* there are two primaries */

    bool found_balancer; /* pawli_primary_watch_sample() has reached another primary */
    const struct pawli_topology *topology;
    struct pawli_node *node; /* NULL while stopped */
    struct pawli_watched_host hosts[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_hosts;
    struct pawli_watched_host *current; /* that the node dials */
    bool moved;                         /* it no longer has the node's address */
    size_t address_len;                 /* identifies the node's address family */
    size_t n_failed_dials;              /* in this connection attempt */
    int64_t redial_until_ns;            /* PAWLI_NEVER until the first of them */
    struct pawli_list probes;
    struct pawli_request role_check; /* on the node's own connection */
    bool checking_role;
    /* The node is a sharding proxy. Another address is the same store if it sends shard_key to the
     * same shard, so shard_query takes the place of the query for the role. */
    bool compares_shards;
    char shard_key[PAWL_NAME_MAX];
    const char *shard_query[4];
    bool warned;                          /* of this conflict */
    struct pawli_instant lookups_started; /* the latest round */
    struct pawli_instant proof;           /* the name still led to the node's server then */
    struct pawli_timer timer;
    int64_t poll_ns, lookup_ns, settle_ns;
};

/* Call before the node's first connection attempt. Borrows @endpoints. */
void pawli_primary_watch_start(struct pawli_primary_watch *watch,
                               const struct pawli_topology *topology, struct pawli_node *node,
                               const struct pawli_endpoint *endpoints, size_t n_endpoints);
/* Also accepts a zeroed or stopped watch. */
void pawli_primary_watch_stop(struct pawli_primary_watch *watch);
/* Call on each state change of the node. */
void pawli_primary_watch_node_state(struct pawli_primary_watch *watch, int code);
/* Connects to the node's address several more times, to find a load balancer over primaries. */
void pawli_primary_watch_sample(struct pawli_primary_watch *watch);
void pawli_primary_watch_diagnose(struct pawli_primary_watch *watch, struct pawli_report *report);

#endif
