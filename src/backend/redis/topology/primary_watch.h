/* Keeps one node connected to the primary in a deployment without Sentinel or Cluster.
 *
 * The URL can list several hosts, and each host name can have several addresses that change over
 * time. Only the servers' own replies tell which of them is the primary. While two servers report
 * that they are primaries, the node grants and renews no locks, because each server could grant the
 * same lock.
 *
 * With a recovery period, the node also grants and renews only if its host name was resolved in the
 * last few seconds, since the name may have moved to a new primary. Runs on the event loop. */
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
    struct pawli_resolve *lookup; /* the latest DNS lookup; NULL before the first */
    /* When the last finished DNS lookup of this host began, even if that lookup failed. What the
     * client knows about the host's addresses is as old as this. */
    struct pawli_instant resolved;
};

struct pawli_primary_watch {
    /* Set by the owner. Called with @state_changed true if delays_requests or conflict has changed,
     * or if the node may grant locks again. Called with false if only `settled` has become true. */
    void (*changed)(struct pawli_primary_watch *watch, bool state_changed);

    /* The owner may read this group of members. */
    bool settled;         /* every server has reported its role, or has had enough time to do so */
    bool delays_requests; /* the node has connected, but sends nothing until `settled` is true */
    bool conflict;        /* two servers both report that they are primaries */

    /* pawli_primary_watch_sample() has reached a second primary through the node's own address. */
    bool found_balancer;
    const struct pawli_topology *topology;
    struct pawli_node *node; /* NULL while the watch is stopped */
    struct pawli_watched_host hosts[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_hosts;
    struct pawli_watched_host *current; /* the host that the node is connected to or dialing */
    bool moved; /* the current host name no longer resolves to the address that the node uses */
    size_t address_len;    /* length of the node's socket address, which tells IPv4 from IPv6 */
    size_t n_failed_dials; /* dials that have failed in the current connection attempt */
    /* Until when a connection attempt that reaches only replicas keeps dialing. PAWLI_NEVER before
     * the first failed dial, and 0 once a whole attempt has failed. */
    int64_t redial_until_ns;
    struct pawli_list probes;
    /* Asks the node's own server whether it is still the primary. */
    struct pawli_request role_check;
    bool checking_role;
    /* True if the node's address is a sharding proxy. Another address then counts as the same store
     * if it routes shard_key to the same shard. So the probes send shard_query, which returns the
     * shard's run id, instead of asking for the role. */
    bool compares_shards;
    char shard_key[PAWL_NAME_MAX];
    const char *shard_query[4];
    bool warned; /* the current conflict between two primaries has been logged */
    struct pawli_instant lookups_started; /* when the latest round of DNS lookups began */
    /* The last time at which the host name counted as leading to the node's server. With a recovery
     * period, locks are granted only for a few seconds after this time. */
    struct pawli_instant proof;
    struct pawli_timer timer;
    int64_t poll_ns, lookup_ns, settle_ns;
};

/* Starts watching @endpoints, which must outlive the watch. Call it before the node's first
 * connection attempt. */
void pawli_primary_watch_start(struct pawli_primary_watch *watch,
                               const struct pawli_topology *topology, struct pawli_node *node,
                               const struct pawli_endpoint *endpoints, size_t n_endpoints);
/* Stops the watch and closes its connections. Does nothing if the watch is zeroed or already
 * stopped. */
void pawli_primary_watch_stop(struct pawli_primary_watch *watch);
/* Tells the watch that its node has connected (@code is 0) or failed. Call it on each such
 * change. */
void pawli_primary_watch_node_state(struct pawli_primary_watch *watch, int code);
/* Opens several more connections to the node's address, to detect a load balancer that spreads
 * connections over different primaries. pawli_primary_watch_diagnose() reports the result. */
void pawli_primary_watch_sample(struct pawli_primary_watch *watch);
void pawli_primary_watch_diagnose(struct pawli_primary_watch *watch, struct pawli_report *report);

#endif
