/* Routes requests to the primaries of a Redis Cluster.
 *
 * This topology also serves redis:// URLs, because only the server can tell whether it belongs to a
 * cluster. Unless the server reports cluster mode, one node gets every key, and primary_watch.c
 * chooses that node's server. A "seed" is a host from the URL.
 *
 * Within one cluster, safety does not depend on the slot map. A server runs a script only if it has
 * the keys, so an outdated map only costs a redirect. A request is sent again only if it is known
 * not to have run. */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/marker_watch.h"
#include "backend/redis/topology/primary_watch.h"
#include "backend/redis/topology/slot_map.h"
#include "backend/redis/topology/topology.h"
#include "backend/scheme.h"
#include "backend/url.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

/* The time between two reads of the slot map: during an outage, after a MOVED reply, and
 * otherwise. */
#define REFRESH_OUTAGE_MS 250
#define REFRESH_MOVED_MS 1000
#define REFRESH_IDLE_MS 30000

/* How often each primary is polled to notice a failover. The interval is short because the old
 * primary may be stopped soon after a planned failover, and only it can prove that no lock was
 * lost. */
#define POLL_MS 1000

#define RETRY_NS (20 * PAWLI_NS_PER_MS)
/* The most redirects in a row that a request follows. Further redirects mean that the nodes still
 * disagree about the slot, so the request is retried after a pause. */
#define MAX_HOPS 4
/* How long a connected node is kept although the slot map gives it no slots. Requests may still be
 * waiting for its replies, or it may be importing its first slot. */
#define LINGER_NS (10000 * PAWLI_NS_PER_MS)

struct shard {
    struct cluster *cluster;
    struct pawli_list link;
    struct pawli_node *node;
    struct pawli_marker_watch marker_watch;
    bool started; /* the node has begun to connect, which it does when first used or polled */
    bool was_up;
    bool has_slots;  /* the latest slot map assigns slots to this shard */
    bool in_new_map; /* the map being applied assigns it slots; valid only during apply_map() */
    /* When the shard last had slots or was the target of a redirect. LINGER_NS counts from here. */
    int64_t needed_ns;
};

struct cluster {
    struct pawli_topology base;
    struct pawli_conn_config config;
    struct pawli_node_events events;
    struct pawli_slot_reader reader;
    struct pawli_primary_watch watch; /* chooses the standalone server; stopped in a cluster */
    /* No request may be sent without a slot map, because the URL has the scheme redis+cluster or
     * lists several nodes of a cluster. */
    bool requires_map;
    bool has_map;
    bool closing;
    int map_error; /* error of the latest attempt to read the slot map, or 0 */
    /* Never empty. The first shard also gets the requests for slots whose shard is unknown. */
    struct pawli_list shards;
    struct shard **owners;      /* the shard of each hash slot; NULL for a standalone server */
    struct pawli_list deferred; /* requests that wait for the first slot map or for a retry */
    struct pawli_list refreshes;
    struct pawli_timer retry_timer;
    struct pawli_timer poll_timer;
};

#define FOR_EACH_SHARD(shard_, self) FOR_EACH (struct shard, shard_, &(self)->shards, link)

static struct shard *shard_for(struct cluster *self, const struct pawli_endpoint *endpoint);

static struct cluster *cluster_of(struct pawli_topology *topology)
{
    return PAWLI_CONTAINER(topology, struct cluster, base);
}

static struct shard *first_shard(const struct cluster *self)
{
    return PAWLI_CONTAINER(self->shards.next, struct shard, link);
}

static const struct pawli_endpoint *endpoint_of(struct pawli_node *node)
{
    return &pawli_node_conn(node)->dialer.endpoint;
}

static bool awaits_first_map(const struct cluster *self)
{
    return self->config.is_cluster && !self->has_map && self->map_error == 0;
}

/* Returns true if requests can be sent. In a cluster they wait for the first slot map: a lock
 * holder that knew only the host in its URL could not follow a failover of that host. If the map
 * cannot be read, the single host of a redis:// URL still gets the requests. */
static bool can_route(const struct cluster *self)
{
    return self->has_map || !(self->requires_map || awaits_first_map(self));
}

static bool allocate_owners(struct cluster *self)
{
    if (self->owners == NULL)
        self->owners = calloc(PAWLI_SLOTS, sizeof(struct shard *));
    return self->owners != NULL;
}

/* ---- Routing ---- */

/* Returns the shard's node, and starts connecting it if this is its first use. */
static struct pawli_node *use_shard(struct shard *shard)
{
    if (!shard->started && can_route(shard->cluster) && !shard->cluster->closing) {
        shard->started = true;
        pawli_node_conn(shard->node)->dialer.is_slow = shard->cluster->reader.is_slow;
        /* Connect with pawli_conn_retarget(). pawli_conn_start() could run callbacks before it
         * returns, which the callers of this function do not expect. */
        pawli_conn_retarget(pawli_node_conn(shard->node), endpoint_of(shard->node));
    }
    return shard->node;
}

static struct pawli_node *cluster_node_for_key(struct pawli_topology *topology,
                                               const struct pawli_key *key)
{
    struct cluster *self = cluster_of(topology);
    struct shard *owner = self->owners != NULL ? self->owners[key->slot] : NULL;

    return use_shard(owner != NULL ? owner : first_shard(self));
}

static enum pawli_error_action defer_request(struct cluster *self, struct pawli_request *req)
{
    if (pawli_list_empty(&self->deferred))
        pawli_loop_timer_set(self->config.loop, &self->retry_timer, pawli_boot_ns() + RETRY_NS);
    req->routing.hops = 0;
    req->routing.asking = false;
    req->call.withdrawable = true;
    pawli_list_append(&self->deferred, &req->call.link);
    return PAWLI_ACTION_REROUTED;
}

static void resume_deferred(struct cluster *self)
{
    struct pawli_request *req;
    struct pawli_list batch;

    pawli_list_init(&batch);
    pawli_list_splice(&batch, &self->deferred);
    while ((req = PAWLI_LIST_POP(&batch, struct pawli_request, call.link)) != NULL) {
        req->call.withdrawable = false;
        if (can_route(self) && !self->closing) {
            pawli_node_resubmit(cluster_node_for_key(&self->base, req->key), req);
            continue;
        }
        req->reply = (struct pawli_reply){ .code = self->closing ? PAWL_ECLOSED : self->map_error,
                                           .detail = self->closing ? NULL : self->reader.detail };
        req->done(req);
    }
}

static void on_retry_timer(struct pawli_timer *timer)
{
    struct cluster *self = PAWLI_CONTAINER(timer, struct cluster, retry_timer);

    if (!awaits_first_map(self))
        resume_deferred(self);
}

static void cluster_submit(struct pawli_topology *topology, struct pawli_request *req)
{
    struct cluster *self = cluster_of(topology);

    req->routing = (struct pawli_routing){ 0 };
    if (can_route(self) || self->closing)
        pawli_node_submit(cluster_node_for_key(topology, req->key), req);
    else
        (void)defer_request(self, req);
}

/* Schedules a retry of @req, or fails it once it has been retried for one command timeout. The
 * retries hide an ordinary slot migration from the caller. */
static enum pawli_error_action retry_later(struct cluster *self, struct pawli_request *req)
{
    if (req->routing.retry_until_ns == 0)
        req->routing.retry_until_ns = pawli_after_ns(self->config.opts->command_timeout_ms);
    return pawli_boot_ns() < req->routing.retry_until_ns ? defer_request(self, req)
                                                         : PAWLI_ACTION_FAIL;
}

static enum pawli_error_action redirect(struct cluster *self, struct pawli_request *req,
                                        struct pawli_node *target, bool asking)
{
    if (++req->routing.hops > MAX_HOPS)
        return retry_later(self, req);
    /* Subscribe at the target node. A release there skips the waiters whose client has no
     * subscription on that node. */
    if (req->subscriber != NULL)
        (void)pawli_node_subscriber(target);
    req->routing.asking = asking;
    pawli_node_resubmit(target, req);
    return PAWLI_ACTION_REROUTED;
}

static enum pawli_error_action on_redirect(struct cluster *self, struct pawli_node *node,
                                           struct pawli_request *req, bool asking)
{
    struct pawli_endpoint endpoint;
    struct shard *target;

    if (!pawli_redirect_target(&self->reader, req->reply.server_error, endpoint_of(node),
                               &endpoint) ||
        !allocate_owners(self))
        return PAWLI_ACTION_FAIL;
    target = shard_for(self, &endpoint);
    if (target == NULL)
        return PAWLI_ACTION_FAIL;
    if (!asking) {
        self->owners[req->key->slot] = target;
        pawli_slot_reader_request(&self->reader, REFRESH_MOVED_MS);
    }
    return redirect(self, req, use_shard(target), asking);
}

/* Handles TRYAGAIN. While a slot migrates, Redis runs a script with several keys only if one node
 * has all of them. Renewals and ordinary releases cannot wait for the migration to end, so they
 * fall back to requests with one key. All other requests are retried later. */
static enum pawli_error_action on_try_again(struct cluster *self, struct pawli_request *req)
{
    if (req->op == PAWLI_OP_RENEW)
        return PAWLI_ACTION_FAIL; /* renew.c then renews each lock by itself */
    if (req->op != PAWLI_OP_RELEASE || req->release.tombstone ||
        req->hold.waiter.subscriber != NULL)
        return retry_later(self, req);
    req->routing.lock_key_only = true;
    /* A release with only the lock's key cannot grant the lock to a waiter, so it need not check
     * for a recovery period. */
    req->recovery = NULL;
    /* Send the release to the source of the migration, which redirects it if the key has moved. The
     * target would mistake a lock that has not moved yet for a free one. */
    return redirect(self, req, cluster_node_for_key(&self->base, req->key), false);
}

static enum pawli_error_action on_error(void *arg, struct pawli_node *node,
                                        struct pawli_request *req, enum pawli_redis_error_kind kind)
{
    struct cluster *self = arg;
    struct pawli_node *owner;

    /* The server has become a replica, so reconnect. After a failover of a managed service, the
     * same host name resolves to the new primary. */
    if (kind == PAWLI_ERROR_REPLICA)
        return PAWLI_ACTION_RECONNECT;
    /* Outside a cluster, only TRYAGAIN from a sharding proxy is retried. Such a proxy follows the
     * redirects of a slot migration itself, but passes TRYAGAIN on to the client. */
    if (!self->config.is_cluster && !(node->server.is_sharded && kind == PAWLI_ERROR_TRYAGAIN))
        return PAWLI_ACTION_FAIL;
    if (self->closing || pawl_result_class(req->reply.code) == PAWL_CLASS_INDETERMINATE)
        return PAWLI_ACTION_FAIL;
    if (req->op == PAWLI_OP_REFRESH) {
        /* A refresh updates this node's own recovery marker, so it is never redirected. After
         * MOVED, read the slot map again, so that the next refresh uses a slot that the node
         * has. */
        if (kind == PAWLI_ERROR_MOVED && cluster_node_for_key(&self->base, req->key) == node)
            pawli_slot_reader_request(&self->reader, REFRESH_MOVED_MS);
        return PAWLI_ACTION_FAIL;
    }
    switch (kind) {
    case PAWLI_ERROR_MOVED:
    case PAWLI_ERROR_ASK:
        return on_redirect(self, node, req, kind == PAWLI_ERROR_ASK);
    case PAWLI_ERROR_TRYAGAIN:
        return on_try_again(self, req);
    case PAWLI_ERROR_CLUSTERDOWN:
        /* This node may be on the minority side of a partition, so look for a newer slot map. */
        pawli_slot_reader_request(&self->reader, REFRESH_OUTAGE_MS);
        /* If the reply has the server's time, CLUSTERDOWN came from pawl's script, which could not
         * confirm that the node reaches the majority. The next pong between the nodes may fix that,
         * so retry. A CLUSTERDOWN from Redis itself fails the request. */
        return req->server_us > 0 ? retry_later(self, req) : PAWLI_ACTION_FAIL;
    case PAWLI_ERROR_UNSENT:
        if (awaits_first_map(self))
            return defer_request(self, req);
        owner = cluster_node_for_key(&self->base, req->key);
        return owner != node ? redirect(self, req, owner, false) : PAWLI_ACTION_FAIL;
    default:
        return PAWLI_ACTION_FAIL;
    }
}

/* ---- Status ---- */

/* Returns 0 if the store is usable, PAWLI_CONNECTING, or an error. A cluster counts as usable while
 * any node replies, because a dead shard fails only the requests for its own slots. */
static int cluster_status(struct pawli_topology *topology, const char **ret_detail)
{
    struct cluster *self = cluster_of(topology);
    struct pawli_node *seed = first_shard(self)->node;

    if (!self->config.is_cluster && self->watch.conflict) {
        *ret_detail = seed->tenure.detail;
        return PAWL_ENOTPRIMARY;
    }
    if (!self->config.is_cluster) {
        *ret_detail = pawli_conn_detail(pawli_node_conn(seed));
        return self->watch.delays_requests ? PAWLI_CONNECTING : pawli_node_conn(seed)->status;
    }
    *ret_detail = "";
    FOR_EACH_SHARD (shard, self) {
        if (pawli_node_is_up(shard->node))
            return 0;
    }
    if (awaits_first_map(self)) {
        *ret_detail = "no cluster node has replied yet";
        return PAWLI_CONNECTING;
    }
    if (self->map_error != 0)
        *ret_detail = self->reader.detail;
    return self->map_error;
}

static void finish_refreshes(struct cluster *self, int code, const char *detail)
{
    struct pawli_refresh *refresh;

    while ((refresh = PAWLI_LIST_POP(&self->refreshes, struct pawli_refresh, link)) != NULL) {
        FOR_EACH_SHARD (shard, self) {
            (void)use_shard(shard);
        }
        refresh->done(refresh, code, detail);
    }
}

static void cluster_refresh(struct pawli_topology *topology, struct pawli_refresh *refresh)
{
    struct cluster *self = cluster_of(topology);
    const struct pawli_conn *seed = pawli_node_conn(first_shard(self)->node);

    pawli_list_append(&self->refreshes, &refresh->link);
    if (self->config.is_cluster)
        pawli_slot_reader_request(&self->reader, 0);
    else if (seed->state == PAWLI_CONN_READY && refresh->thorough)
        pawli_primary_watch_sample(&self->watch);
    else if (seed->state == PAWLI_CONN_READY || seed->state == PAWLI_CONN_DOWN)
        finish_refreshes(self, 0, NULL);
}

static void cluster_diagnose(struct pawli_topology *topology, struct pawli_report *report)
{
    struct cluster *self = cluster_of(topology);

    if (!self->config.is_cluster)
        pawli_primary_watch_diagnose(&self->watch, report);
}

static void report_standalone_state(struct cluster *self)
{
    const char *detail;
    int status = cluster_status(&self->base, &detail);

    if (status == PAWLI_CONNECTING)
        return;
    finish_refreshes(self, 0, NULL);
    self->events.state(self->events.arg, status, detail);
}

static void on_watch_changed(struct pawli_primary_watch *watch, bool state_changed)
{
    struct cluster *self = PAWLI_CONTAINER(watch, struct cluster, watch);

    if (state_changed)
        report_standalone_state(self);
    else if (pawli_node_is_up(watch->node))
        finish_refreshes(self, 0, NULL);
}

/* Sets what the recovery scripts need to know about a cluster node. A cluster does not tell its
 * clients for how long a node has been the primary. So the client reports the highest possible age,
 * and the scripts find out themselves whether the node has been promoted. */
static void set_cluster_tenure(struct pawli_node *node)
{
    struct pawli_tenure *tenure = &node->tenure;

    tenure->age_ms = INT32_MAX;
    tenure->margin_ms = PAWLI_FAILOVER_MARGIN_MS;
    /* Until the slot map is known, the scripts search all hash tags for the node's marker key. */
    (void)snprintf(tenure->marker_tags, sizeof tenure->marker_tags, "0 0");
}

/* Makes the store renew all leases at once if @node has reconnected, because its server may have
 * restarted and lost locks. This is skipped for a node's first connection, on which no lease
 * depends yet. */
static void revalidate_after_reconnect(struct cluster *self, const struct pawli_node *node)
{
    FOR_EACH_SHARD (shard, self) {
        if (shard->node == node && shard->was_up && self->base.has_recovery)
            self->events.failover(self->events.arg, 0);
        shard->was_up |= shard->node == node;
    }
}

static void enter_cluster_mode(struct cluster *self, struct pawli_node *seed)
{
    self->config.is_cluster = true;
    pawli_primary_watch_stop(&self->watch);
    pawli_preflight_install(pawli_node_conn(seed), &seed->subscriber.conn, &seed->server);
    set_cluster_tenure(seed);
    pawli_slot_reader_request(&self->reader, 0);
    /* The URL lists several hosts, and most of them may be in a different cluster than this seed.
     * So the seed must grant no locks until the first slot map has settled which cluster is
     * meant. */
    if (self->reader.n_seeds > 1) {
        self->requires_map = true;
        seed->tenure.until_ns = 0;
    }
}

static void on_node_state(void *arg, struct pawli_node *node, int code)
{
    struct cluster *self = arg;

    if (!self->config.is_cluster && node->server.cluster)
        enter_cluster_mode(self, node);
    if (!self->config.is_cluster) {
        pawli_primary_watch_node_state(&self->watch, code);
        report_standalone_state(self);
        return;
    }
    if (code < 0)
        pawli_slot_reader_request(&self->reader, REFRESH_OUTAGE_MS);
    else
        self->events.state(self->events.arg, code, pawli_node_detail(node));
    if (code == 0)
        revalidate_after_reconnect(self, node);
}

/* ---- Following failovers while no lock is requested ---- */

static void on_demoted(struct pawli_marker_watch *watch)
{
    struct shard *shard = PAWLI_CONTAINER(watch, struct shard, marker_watch);

    pawli_slot_reader_request(&shard->cluster->reader, REFRESH_OUTAGE_MS);
}

static void on_poll_timer(struct pawli_timer *timer)
{
    struct cluster *self = PAWLI_CONTAINER(timer, struct cluster, poll_timer);

    FOR_EACH_SHARD (shard, self) {
        if (!shard->has_slots || !self->base.has_recovery)
            continue;
        (void)use_shard(shard);
        pawli_marker_watch_poll(&shard->marker_watch, 0);
    }
    pawli_loop_timer_set(self->config.loop, timer, pawli_after_ns(POLL_MS));
}

/* ---- Shards and the slot map ---- */

/* Returns the shard at @endpoint, and adds it if it is new. Returns NULL if memory runs out. */
static struct shard *shard_for(struct cluster *self, const struct pawli_endpoint *endpoint)
{
    const struct pawli_error_hook hook = { .decide = on_error,
                                           .state = on_node_state,
                                           .arg = self };
    struct shard *added;

    FOR_EACH_SHARD (shard, self) {
        if (pawli_endpoint_equal(endpoint_of(shard->node), endpoint)) {
            shard->needed_ns = pawli_boot_ns();
            return shard;
        }
    }
    added = malloc(sizeof *added);
    if (added == NULL)
        return NULL;
    *added = (struct shard){ .cluster = self,
                             .needed_ns = pawli_boot_ns(),
                             .node = pawli_node_new(&self->config, endpoint, &self->events, hook) };
    if (added->node == NULL) {
        free(added);
        return NULL;
    }
    added->marker_watch = (struct pawli_marker_watch){ .topology = &self->base,
                                                       .node = added->node,
                                                       .on_demoted = on_demoted };
    if (self->config.is_cluster)
        set_cluster_tenure(added->node);
    if (!pawli_list_empty(&self->shards))
        pawli_node_conn(added->node)->dialer.unreachable_hint = PAWLI_ANNOUNCED_BY("the cluster");
    pawli_list_append(&self->shards, &added->link);
    return added;
}

/* Frees the shards without slots, except for connected ones that were needed recently. The requests
 * that a freed shard has not sent yet are rerouted to the shards that have their slots. */
static void free_unused_shards(struct cluster *self)
{
    FOR_EACH_SAFE (struct shard, shard, &self->shards, link) {
        if (shard->has_slots ||
            (pawli_node_is_up(shard->node) && pawli_boot_ns() - shard->needed_ns < LINGER_NS))
            continue;
        pawli_list_remove(&shard->link);
        pawli_node_free(shard->node);
        free(shard);
    }
}

static int assign_slots(struct cluster *self, const struct pawli_slot_map *map)
{
    /* In a cluster of one node, keep using the address from the URL. It may be a Unix socket or a
     * tunnel, and the address that the node announces may not be reachable. */
    bool use_seed = map->n_nodes == 1 && !self->requires_map && self->reader.n_seeds == 1;

    if (!allocate_owners(self))
        return PAWL_ENOMEM;
    memset(self->owners, 0, PAWLI_SLOTS * sizeof(struct shard *));
    FOR_EACH_SHARD (shard, self) {
        shard->in_new_map = false;
        use_seed &= pawli_endpoint_equal(endpoint_of(shard->node), &self->reader.seeds[0]);
    }
    for (size_t i = 0; i < map->n_ranges; i++) {
        const struct pawli_slot_range *range = &map->ranges[i];
        struct shard *shard =
            use_seed ? first_shard(self) : shard_for(self, &map->nodes[range->primary]);

        if (shard == NULL)
            return PAWL_ENOMEM;
        shard->in_new_map = true;
        for (size_t slot = range->first; slot <= range->last; slot++)
            self->owners[slot] = shard;
    }
    return 0;
}

/* Writes the list of hash tags that this shard serves to its tenure.marker_tags. The scripts keep
 * the copies of the node's recovery marker (the key that detects data loss) under these tags. The
 * list saves them from trying the tags of other nodes. */
static void list_marker_tags(const struct cluster *self, struct shard *shard,
                             const uint16_t slot_of_tag[PAWLI_MARKER_TAGS])
{
    char *text = shard->node->tenure.marker_tags;
    size_t size = sizeof shard->node->tenure.marker_tags, len = 0;
    int first_slot = 0, last_slot = PAWLI_SLOTS - 1, n_tags = 0;

    for (int tag = 0; tag < PAWLI_MARKER_TAGS && n_tags < PAWLI_MARKER_COPIES; tag++)
        if (self->owners[slot_of_tag[tag]] == shard)
            len += (size_t)snprintf(text + len, size - len, "%s%d", n_tags++ > 0 ? "," : "", tag);
    while (first_slot < last_slot && self->owners[first_slot] != shard)
        first_slot++;
    while (first_slot < last_slot && self->owners[last_slot] != shard)
        last_slot--;
    (void)snprintf(text + len, size - len, "%s %.4s,%.4s", n_tags == 0 ? "0" : "",
                   pawli_slot_tags[first_slot], pawli_slot_tags[last_slot]);
}

static void assign_marker_tags(struct cluster *self)
{
    uint16_t slot_of_tag[PAWLI_MARKER_TAGS];
    char name[PAWL_NAME_MAX];

    for (int tag = 0; tag < PAWLI_MARKER_TAGS; tag++)
        slot_of_tag[tag] = pawli_marker_name(self->config.opts->prefix, tag, name);
    FOR_EACH_SHARD (shard, self) {
        list_marker_tags(self, shard, slot_of_tag);
    }
}

static int check_member(struct pawli_conn *conn, const redisReply *slots)
{
    const struct cluster *self = PAWLI_CONTAINER(conn->config, struct cluster, config);

    return pawli_slot_reader_check_member(&self->reader, conn, slots);
}

/* Reconnects the nodes that may be in a different cluster than the slot map, so that a new
 * handshake checks their membership. These are a host of the URL that connected before the first
 * map was read, and all nodes once the URL's hosts have moved to a rebuilt cluster. */
static void recheck_members(struct cluster *self)
{
    FOR_EACH_SHARD (shard, self) {
        struct pawli_node *node = shard->node;
        bool is_unchecked = self->has_map && node->tenure.until_ns == 0;

        if (is_unchecked || (self->reader.replaced_ns != 0 && pawli_node_is_up(node))) {
            node->tenure.until_ns = PAWLI_NEVER;
            pawli_conn_retarget(pawli_node_conn(node), endpoint_of(node));
        }
    }
}

static int apply_map(struct cluster *self)
{
    bool failover = false;
    int rc = assign_slots(self, &self->reader.map);

    if (rc < 0)
        return rc;
    FOR_EACH_SHARD (shard, self) {
        if (shard->has_slots != shard->in_new_map)
            self->base.generation++;
        if (shard->has_slots && !shard->in_new_map) {
            failover |= self->has_map && shard->started;
            shard->needed_ns = pawli_boot_ns();
        }
        shard->has_slots = shard->in_new_map;
        if (shard->has_slots && pawli_node_conn(shard->node)->status < 0)
            pawli_slot_reader_request(&self->reader, REFRESH_OUTAGE_MS);
    }
    /* Poll the primaries at once after a failover. After the first map, wait for one interval: a
     * poll connects to every shard, and a short-lived client should connect only to those that it
     * uses. */
    if (failover || !self->has_map)
        pawli_loop_timer_set(self->config.loop, &self->poll_timer,
                             pawli_after_ns(failover ? 0 : POLL_MS));
    self->has_map = true;
    assign_marker_tags(self);
    free_unused_shards(self);
    /* A promoted replica may lack some locks. Report the failover, so that all holders check their
     * locks at once. */
    if (failover)
        self->events.failover(self->events.arg, 0);
    return 0;
}

static void on_slot_map(struct pawli_slot_reader *reader, int code)
{
    struct cluster *self = PAWLI_CONTAINER(reader, struct cluster, reader);
    unsigned old_generation = self->base.generation;
    const char *detail;
    int old_status = cluster_status(&self->base, &detail);
    int status;

    self->map_error = code < 0 ? code : apply_map(self);
    recheck_members(self);
    pawli_slot_reader_request(reader, self->map_error < 0 ? REFRESH_OUTAGE_MS : REFRESH_IDLE_MS);
    resume_deferred(self);
    finish_refreshes(self, self->map_error, code < 0 ? reader->detail : NULL);
    status = cluster_status(&self->base, &detail);
    if (status < 0 || status != old_status || self->base.generation != old_generation)
        self->events.state(self->events.arg, status, detail);
}

static struct pawli_node *cluster_primary(struct pawli_topology *topology, size_t index)
{
    struct cluster *self = cluster_of(topology);

    FOR_EACH_SHARD (shard, self) {
        if (shard->has_slots && index-- == 0)
            return shard->node;
    }
    return NULL;
}

/* ---- Lifetime ---- */

static void cluster_start(struct pawli_topology *topology)
{
    struct cluster *self = cluster_of(topology);
    struct shard *seed = first_shard(self);

    if (self->requires_map) {
        pawli_slot_reader_request(&self->reader, 0);
        return;
    }
    pawli_primary_watch_start(&self->watch, topology, seed->node, self->reader.seeds,
                              self->reader.n_seeds);
    pawli_conn_start(pawli_node_conn(seed->node));
}

static void cluster_flush(struct pawli_topology *topology)
{
    struct cluster *self = cluster_of(topology);

    FOR_EACH_SHARD (shard, self) {
        pawli_node_flush(shard->node);
    }
}

static void cluster_close(struct pawli_topology *topology)
{
    struct cluster *self = cluster_of(topology);

    self->closing = true;
    pawli_primary_watch_stop(&self->watch);
    finish_refreshes(self, PAWL_ECLOSED, NULL);
    free(self->owners);
    self->owners = NULL;
    resume_deferred(self);
    /* Free each node before its shard leaves the list. Freeing a node fails its requests, and their
     * callbacks may still look up a node, so the list must not be empty yet. */
    FOR_EACH_SAFE (struct shard, shard, &self->shards, link) {
        pawli_node_free(shard->node);
        pawli_list_remove(&shard->link);
        free(shard);
    }
    pawli_slot_reader_destroy(&self->reader);
    pawli_loop_timer_clear(self->config.loop, &self->retry_timer);
    pawli_loop_timer_clear(self->config.loop, &self->poll_timer);
    pawli_conn_config_destroy(&self->config);
    free(self);
}

static const struct pawli_topology_ops cluster_ops = {
    .start = cluster_start,
    .node_for_key = cluster_node_for_key,
    .primary = cluster_primary,
    .status = cluster_status,
    .diagnose = cluster_diagnose,
    .flush = cluster_flush,
    .close = cluster_close,
    .submit = cluster_submit,
    .refresh = cluster_refresh,
};

static int configure(struct cluster *self, struct pawli_url *url)
{
    struct pawli_conn_config *config = &self->config;
    struct shard *seed;

    config->is_cluster = self->requires_map = strcmp(url->scheme->name, "redis+cluster") == 0;
    if (self->requires_map && config->db != 0)
        return pawli_url_error("a cluster has only database 0; use prefix to separate locks");
    config->check_member = check_member;
    pawli_conn_config_init(config);
    pawli_slot_reader_init(&self->reader, config, url);
    /* Managed clusters announce IP addresses, but their certificates are for the host name in the
     * URL. So verify those nodes against that name. */
    if (!pawli_endpoint_is_ip(&url->endpoints[0]))
        config->tls.name_for_ip = self->reader.seeds[0].host;
    seed = shard_for(self, &url->endpoints[0]);
    if (seed == NULL)
        return PAWL_ENOMEM;
    seed->has_slots = true;
    /* Unless a map is required, cluster_start() connects this node. */
    seed->started = !self->requires_map;
    return 0;
}

int pawli_cluster_open(struct pawli_url *url, const struct pawli_store_env *env,
                       const struct pawli_node_events *events, struct pawli_topology **ret_topology)
{
    struct cluster *self = calloc(1, sizeof *self);
    int rc;

    if (self == NULL)
        return PAWL_ENOMEM;
    self->base = (struct pawli_topology){ .ops = &cluster_ops, .config = &self->config };
    self->events = *events;
    self->reader.done = on_slot_map;
    self->reader.topology = &self->base;
    self->watch.changed = on_watch_changed;
    self->retry_timer.fire = on_retry_timer;
    self->poll_timer.fire = on_poll_timer;
    pawli_list_init(&self->shards);
    pawli_list_init(&self->deferred);
    pawli_list_init(&self->refreshes);
    rc = pawli_topology_configure(url, env, &self->config, &self->reader.address_map);
    if (rc == 0)
        rc = configure(self, url);
    if (rc < 0)
        cluster_close(&self->base);
    else
        *ret_topology = &self->base;
    return rc;
}
