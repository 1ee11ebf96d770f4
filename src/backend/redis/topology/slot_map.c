/* Reads a cluster's slot map, and decides whether to accept it. See slot_map.h.
 *
 * A lookup is a short connection that sends CLUSTER SLOTS. Each one goes to the next known node, so
 * that no single node can keep a client on an outdated map. */
#include "backend/redis/topology/slot_map.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/topology/topology.h"
#include "backend/url.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* If a node has not sent its slot map after this time, the next node is asked in parallel. */
#define NEXT_NODE_MS 250
/* How long a new client waits for the other hosts of its URL, if fewer than a majority have
 * confirmed the first slot map. */
#define OTHER_SEEDS_MS 500
#define MAX_NODES 4096

#define IN_OTHER_CLUSTER                                                                           \
    "is not in the cluster that this client has used; a rebuilt cluster is accepted once most hosts of the URL have been in it for a recovery period"

/* The elements of a range in the reply to CLUSTER SLOTS. */
enum { FIRST, LAST, PRIMARY, REPLICAS };

struct lookup {
    struct pawli_conn conn;
    struct pawli_slot_reader *reader;
    struct pawli_list link;
    struct pawli_slot_map map;
    int result; /* PAWLI_CONNECTING while the lookup runs, then 0 or an error */
};

/* ---- Parsing ---- */

/* Builds @endpoint from an address that a cluster node has announced, and applies address_map. An
 * empty @host means the host of @from, the node that replied. Returns false if the address is
 * invalid. */
static bool make_endpoint(const struct pawli_slot_reader *reader, const char *host, size_t len,
                          long long port, const struct pawli_endpoint *from,
                          struct pawli_endpoint *endpoint)
{
    if (len >= sizeof endpoint->host || port < 1 || port > UINT16_MAX)
        return false;
    for (size_t i = 0; i < len; i++)
        if (!isalnum((unsigned char)host[i]) && strchr("-._:", host[i]) == NULL)
            return false;
    *endpoint = *from;
    endpoint->port = (uint16_t)port;
    if (len > 0)
        (void)snprintf(endpoint->host, sizeof endpoint->host, "%.*s", (int)len, host);
    pawli_address_map_apply(&reader->address_map, endpoint);
    return true;
}

bool pawli_redirect_target(const struct pawli_slot_reader *reader, const char *error,
                           const struct pawli_endpoint *from, struct pawli_endpoint *ret_target)
{
    const char *space = strrchr(error, ' ');
    const char *colon = space != NULL ? strrchr(space, ':') : NULL;

    return colon != NULL && make_endpoint(reader, space + 1, (size_t)(colon - space - 1),
                                          strtoll(colon + 1, NULL, 10), from, ret_target);
}

static void clear_map(struct pawli_slot_map *map)
{
    free(map->ranges);
    free(map->nodes);
    free(map->ids);
    *map = (struct pawli_slot_map){ 0 };
}

static void move_map(struct pawli_slot_map *to, struct pawli_slot_map *from)
{
    clear_map(to);
    *to = *from;
    *from = (struct pawli_slot_map){ 0 };
}

static bool has_slots(const struct pawli_slot_map *map)
{
    return map->n_ranges > 0;
}

static bool has_id(const struct pawli_slot_map *map, uint64_t id)
{
    for (size_t i = 0; i < map->n_ids; i++)
        if (map->ids[i] == id)
            return true;
    return false;
}

/* Adds a node's id to @map, unless it is already there. @node is an element of CLUSTER SLOTS:
 * [host, port, id, ...]. Returns 0 or PAWL_ENOMEM. */
static int add_id(struct pawli_slot_map *map, const redisReply *node, bool is_primary)
{
    uint64_t id, *ids;

    if (!pawli_reply_has(node, 2, REDIS_REPLY_STRING) || map->n_ids == MAX_NODES)
        return 0;
    id = pawli_hash(PAWLI_HASH_START, node->element[2]->str, node->element[2]->len);
    if (has_id(map, id))
        return 0;
    ids = reallocarray(map->ids, map->n_ids + 1, sizeof *ids);
    if (ids == NULL)
        return PAWL_ENOMEM;
    map->ids = ids;
    ids[map->n_ids++] = id;
    map->n_primaries += is_primary;
    return 0;
}

static int add_ids(struct pawli_slot_map *map, const redisReply *slots)
{
    for (size_t i = 0; i < slots->elements; i++)
        for (size_t j = PRIMARY; j < slots->element[i]->elements; j++)
            if (add_id(map, slots->element[i]->element[j], j == PRIMARY) < 0)
                return PAWL_ENOMEM;
    return 0;
}

/* Adds a node's address to the lookup's map, unless it is already there. @node is an element of
 * CLUSTER SLOTS: [host, port, ...]. Returns its index in map->nodes, or a negative error. */
static int add_node(struct lookup *lookup, const redisReply *node)
{
    struct pawli_slot_map *map = &lookup->map;
    struct pawli_endpoint endpoint, *nodes;

    if (node->elements < 2 || map->n_nodes == MAX_NODES ||
        !make_endpoint(lookup->reader, node->element[0]->str, node->element[0]->len,
                       node->element[1]->integer, &lookup->conn.dialer.endpoint, &endpoint))
        return PAWL_EPROTOCOL;
    for (size_t i = 0; i < map->n_nodes; i++)
        if (pawli_endpoint_equal(&map->nodes[i], &endpoint))
            return (int)i;
    nodes = reallocarray(map->nodes, map->n_nodes + 1, sizeof *nodes);
    if (nodes == NULL)
        return PAWL_ENOMEM;
    map->nodes = nodes;
    nodes[map->n_nodes] = endpoint;
    return (int)map->n_nodes++;
}

/* Adds one slot range from CLUSTER SLOTS to the lookup's map. A range whose primary has no usable
 * address is skipped without an error, so that the other shards keep working. */
static int add_range(struct lookup *lookup, const redisReply *range)
{
    long long first, last;
    int primary;

    if (range->elements < REPLICAS)
        return PAWL_EPROTOCOL;
    first = range->element[FIRST]->integer;
    last = range->element[LAST]->integer;
    if (first < 0 || first > last || last >= PAWLI_SLOTS)
        return PAWL_EPROTOCOL;
    primary = add_node(lookup, range->element[PRIMARY]);
    if (primary < 0)
        return primary == PAWL_ENOMEM ? primary : 0;
    lookup->map.ranges[lookup->map.n_ranges++] =
        (struct pawli_slot_range){ (uint16_t)first, (uint16_t)last, (size_t)primary };
    for (size_t i = REPLICAS; i < range->elements; i++)
        if (add_node(lookup, range->element[i]) == PAWL_ENOMEM)
            return PAWL_ENOMEM;
    return 0;
}

static int check_slots(struct pawli_conn *conn, const redisReply *reply)
{
    struct lookup *lookup = PAWLI_CONTAINER(conn, struct lookup, conn);
    struct pawli_slot_map *map = &lookup->map;
    int rc;

    if (reply->type == REDIS_REPLY_ERROR && strstr(reply->str, "cluster support disabled") != NULL)
        return pawli_conn_error(conn, PAWL_ENOTSUP, "this is not a cluster node; use redis://");
    if (reply->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "CLUSTER SLOTS", reply);
    clear_map(map);
    map->ranges = calloc(reply->elements + 1, sizeof *map->ranges);
    rc = map->ranges == NULL ? PAWL_ENOMEM : add_ids(map, reply);
    for (size_t i = 0; rc == 0 && i < reply->elements; i++)
        rc = add_range(lookup, reply->element[i]);
    if (rc < 0)
        return pawli_conn_error(conn, rc, "cannot read the reply to CLUSTER SLOTS");
    if (map->n_ranges == 0)
        return pawli_conn_error(conn, PAWL_ENOTREADY,
                                "no hash slot is assigned to a node with a known address");
    return 0;
}

/* ---- Telling clusters apart ---- */

/* Returns true if two slot maps share enough node ids to be from the same cluster. Two ids are
 * needed, because a removed node keeps its id and can join another cluster. With fewer than three
 * primaries, one id is enough, because replacing a node of such a small cluster may leave only one
 * known id. If @known has no ids, as from some proxies, any map matches. */
static bool is_same_cluster(const struct pawli_slot_map *known, const struct pawli_slot_map *other)
{
    size_t n_needed = known->n_primaries >= 3 ? 2 : 1;
    size_t n_shared = 0;

    for (size_t i = 0; i < other->n_ids; i++)
        n_shared += has_id(known, other->ids[i]);
    return n_shared >= n_needed || known->n_ids == 0;
}

/* A node of another cluster must be rejected, because it would grant locks that are held in this
 * one.
 * model: trust/member */
int pawli_slot_reader_check_member(const struct pawli_slot_reader *reader, struct pawli_conn *conn,
                                   const redisReply *slots)
{
    struct pawli_slot_map map = { 0 };
    int rc = add_ids(&map, slots);
    bool is_member = is_same_cluster(&reader->map, &map);

    clear_map(&map);
    if (rc < 0)
        return pawli_conn_error(conn, rc, "no memory for the reply to CLUSTER SLOTS");
    if (is_member)
        return 0;
    if (slots->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "CLUSTER SLOTS", slots);
    return pawli_conn_error(conn, PAWL_ENOTREADY, "this node " IN_OTHER_CLUSTER);
}

/* Returns true if the URL's host number @seed is in the same cluster as the map @offer. Until a
 * first map is accepted, a host that has not replied also counts if @offer lists its address. With
 * IP addresses in the URL, a single reply then gives a majority. */
static bool seed_supports_offer(const struct pawli_slot_reader *reader, size_t seed,
                                const struct pawli_slot_map *offer)
{
    if (has_slots(&reader->offers[seed]))
        return is_same_cluster(offer, &reader->offers[seed]);
    for (size_t i = 0; i < offer->n_nodes; i++)
        if (pawli_endpoint_equal(&offer->nodes[i], &reader->seeds[seed]))
            return !has_slots(&reader->map);
    return false;
}

static struct pawli_slot_map *find_majority_offer(struct pawli_slot_reader *reader)
{
    for (size_t i = 0; i < reader->n_seeds; i++) {
        size_t n_supporters = 0;

        if (!has_slots(&reader->offers[i]))
            continue;
        for (size_t seed = 0; seed < reader->n_seeds; seed++)
            n_supporters += seed_supports_offer(reader, seed, &reader->offers[i]);
        if (2 * n_supporters > reader->n_seeds)
            return &reader->offers[i];
    }
    return NULL;
}

static struct pawli_slot_map *find_undisputed_offer(struct pawli_slot_reader *reader)
{
    struct pawli_slot_map *first = NULL;

    for (size_t i = 0; i < reader->n_seeds; i++) {
        if (!has_slots(&reader->offers[i]))
            continue;
        if (first == NULL)
            first = &reader->offers[i];
        else if (!seed_supports_offer(reader, i, first))
            return NULL;
    }
    return first;
}

static void clear_offers(struct pawli_slot_reader *reader)
{
    for (size_t i = 0; i < reader->n_seeds; i++)
        clear_map(&reader->offers[i]);
}

/* ---- Lookups ---- */

static void on_lookup_state(struct pawli_conn *conn, int code)
{
    struct lookup *lookup = PAWLI_CONTAINER(conn, struct lookup, conn);

    /* Only record the result, and let the timer free the lookup. A connection must not be destroyed
     * from its own callback. */
    lookup->result = code;
    if (code == 0)
        lookup->reader->is_slow = conn->dialer.is_slow;
    pawli_loop_timer_set(conn->config->loop, &lookup->reader->timer, pawli_boot_ns());
}

static void free_lookup(struct lookup *lookup)
{
    pawli_list_remove(&lookup->link);
    pawli_conn_destroy(&lookup->conn);
    clear_map(&lookup->map);
    free(lookup);
}

static void free_lookups(struct pawli_slot_reader *reader)
{
    FOR_EACH_SAFE (struct lookup, lookup, &reader->lookups, link)
        free_lookup(lookup);
}

static void record_failure(struct pawli_slot_reader *reader, int code, const char *detail)
{
    /* Keep the most useful error. An unreachable node must not hide a more specific failure of
     * another node, such as a wrong password. */
    if (reader->n_failures++ == 0 || code != PAWL_ECONNECT) {
        reader->error = code;
        (void)snprintf(reader->detail, sizeof reader->detail, "%s", detail);
    }
}

static void record_other_cluster(struct pawli_slot_reader *reader,
                                 const struct pawli_endpoint *node)
{
    char detail[PAWLI_REDIS_DETAIL];

    (void)snprintf(
        detail, sizeof detail, "%.80s:%u %s", node->host, node->port,
        has_slots(&reader->map)
            ? IN_OTHER_CLUSTER
            : "and another host of the URL are in different clusters; list only nodes of one");
    record_failure(reader, PAWL_ENOTREADY, detail);
}

static bool is_looking_up(struct pawli_slot_reader *reader, const struct pawli_endpoint *endpoint)
{
    FOR_EACH (struct lookup, lookup, &reader->lookups, link)
        if (pawli_endpoint_equal(&lookup->conn.dialer.endpoint, endpoint))
            return true;
    return false;
}

static size_t count_candidates(const struct pawli_slot_reader *reader)
{
    return reader->n_seeds + reader->map.n_nodes;
}

static const struct pawli_endpoint *next_candidate(struct pawli_slot_reader *reader)
{
    size_t index = reader->next_node++ % count_candidates(reader);

    return index < reader->n_seeds ? &reader->seeds[index]
                                   : &reader->map.nodes[index - reader->n_seeds];
}

static void start_lookup(struct pawli_slot_reader *reader, const struct pawli_endpoint *endpoint)
{
    static const struct pawli_handshake_step step = { .command = { "CLUSTER", "SLOTS" },
                                                      .check = check_slots };
    struct lookup *lookup;

    reader->started_ns = pawli_boot_ns();
    reader->due_ns = reader->started_ns + NEXT_NODE_MS * PAWLI_NS_PER_MS;
    if (is_looking_up(reader, endpoint))
        return;
    lookup = calloc(1, sizeof *lookup);
    if (lookup == NULL) {
        record_failure(reader, PAWL_ENOMEM, "no memory to read the slot map");
        return;
    }
    pawli_conn_init(&lookup->conn, reader->config, endpoint);
    /* Use the longer timeouts for a slow server from the start, because a lookup has only one
     * attempt. That delays nothing: if this node is silent, others are asked in parallel. */
    lookup->conn.dialer.is_slow = true;
    lookup->reader = reader;
    lookup->result = PAWLI_CONNECTING;
    lookup->conn.steps = &step;
    lookup->conn.n_steps = 1;
    lookup->conn.on_state = on_lookup_state;
    /* A single unreachable node is normal in a cluster. So warn only for the first attempt at each
     * host of the URL, and afterwards treat the error as already logged. */
    if (reader->next_node > reader->n_seeds)
        lookup->conn.logged_error = reader->error != 0 ? reader->error : PAWL_ECONNECT;
    pawli_list_append(&reader->lookups, &lookup->link);
    pawli_conn_retarget(&lookup->conn, endpoint);
}

/* Returns the index of @endpoint among the hosts of the URL, or n_seeds if it is not one of
 * them. */
static size_t find_seed(const struct pawli_slot_reader *reader,
                        const struct pawli_endpoint *endpoint)
{
    size_t i = 0;

    while (i < reader->n_seeds && !pawli_endpoint_equal(&reader->seeds[i], endpoint))
        i++;
    return i;
}

static void adopt_map(struct pawli_slot_reader *reader, struct pawli_slot_map *map)
{
    move_map(&reader->map, map);
    free_lookups(reader);
    clear_offers(reader);
    reader->replaced_ns = 0;
}

/* Evaluates and frees the lookups that have finished. Returns true if one of them has provided a
 * new slot map of the known cluster. */
static bool collect_lookups(struct pawli_slot_reader *reader)
{
    FOR_EACH_SAFE (struct lookup, lookup, &reader->lookups, link) {
        size_t seed = find_seed(reader, &lookup->conn.dialer.endpoint);

        if (lookup->result == PAWLI_CONNECTING)
            continue;
        /* A map that shares node ids with the current one is accepted at once.
         * model: trust/map */
        if (lookup->result == 0 && has_slots(&reader->map) &&
            is_same_cluster(&reader->map, &lookup->map)) {
            adopt_map(reader, &lookup->map);
            return true;
        }
        if (lookup->result == 0) {
            record_other_cluster(reader, &lookup->conn.dialer.endpoint);
        } else {
            record_failure(reader, lookup->result, pawli_conn_detail(&lookup->conn));
            clear_map(&lookup->map);
        }
        if (seed < reader->n_seeds)
            move_map(&reader->offers[seed], &lookup->map);
        free_lookup(lookup);
        /* At startup, ask the URL's next host at once, so that a dead host causes no delay. */
        if (reader->next_node < reader->n_seeds)
            reader->due_ns = 0;
    }
    return false;
}

/* Returns true if every host of the URL and every known node has been asked without yielding an
 * acceptable slot map. */
static bool is_round_over(const struct pawli_slot_reader *reader)
{
    return reader->n_failures >= count_candidates(reader) && pawli_list_empty(&reader->lookups);
}

/* Returns the slot map that a new client should accept, or NULL if there is none yet (rule 1 in
 * slot_map.h). A map that most hosts of the URL support is accepted at once. Otherwise the
 * remaining hosts get OTHER_SEEDS_MS to contradict it. */
static struct pawli_slot_map *choose_first_map(struct pawli_slot_reader *reader)
{
    struct pawli_slot_map *offer = find_majority_offer(reader);

    if (offer != NULL)
        return offer;
    offer = find_undisputed_offer(reader);
    if (offer != NULL && reader->offers_due_ns == 0) {
        reader->offers_due_ns = pawli_after_ns(OTHER_SEEDS_MS);
        for (size_t i = 0; i < reader->n_seeds; i++)
            if (!has_slots(&reader->offers[i]))
                start_lookup(reader, &reader->seeds[i]);
    }
    return pawli_list_empty(&reader->lookups) || pawli_boot_ns() >= reader->offers_due_ns ? offer
                                                                                          : NULL;
}

/* Returns the slot map of a rebuilt cluster once most hosts of the URL have reported it for a whole
 * recovery period, and NULL until then (rule 3 in slot_map.h). The wait lets the leases of the old
 * cluster expire. The new cluster's own recovery period is no substitute, because that period may
 * have ended long ago.
 * model: trust/rebuilt */
static struct pawli_slot_map *choose_rebuilt_map(struct pawli_slot_reader *reader)
{
    struct pawli_slot_map *offer = find_majority_offer(reader);
    int64_t wait_ms = reader->topology->recovery->period_ms + PAWLI_FAILOVER_MARGIN_MS;

    if (offer == NULL)
        reader->replaced_ns = 0;
    if (offer == NULL || !is_round_over(reader))
        return NULL;
    if (reader->replaced_ns == 0)
        reader->replaced_ns = pawli_boot_ns();
    return pawli_boot_ns() - reader->replaced_ns >= wait_ms * PAWLI_NS_PER_MS ? offer : NULL;
}

/* Accepts the slot map from one of the URL's hosts as the first map, or as that of a rebuilt
 * cluster, if the rules allow it. Returns true if it has done so. */
static bool collect_offers(struct pawli_slot_reader *reader)
{
    struct pawli_slot_map *offer =
        has_slots(&reader->map) ? choose_rebuilt_map(reader) : choose_first_map(reader);

    if (offer != NULL)
        adopt_map(reader, offer);
    return offer != NULL;
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_slot_reader *reader = PAWLI_CONTAINER(timer, struct pawli_slot_reader, timer);
    bool found = collect_lookups(reader) || collect_offers(reader);

    if (found) {
        reader->error = 0;
        reader->due_ns = PAWLI_NEVER;
    }
    if (found || is_round_over(reader)) {
        reader->n_failures = 0;
        reader->done(reader, reader->error);
    }
    if (reader->due_ns <= pawli_boot_ns()) {
        if (reader->n_failures < count_candidates(reader))
            start_lookup(reader, next_candidate(reader));
        else /* all nodes have been asked: only wait for the lookups that are still running */
            reader->due_ns = pawli_after_ns(NEXT_NODE_MS);
    }
    if (reader->due_ns != PAWLI_NEVER)
        pawli_loop_timer_set(reader->config->loop, timer, reader->due_ns);
}

void pawli_slot_reader_request(struct pawli_slot_reader *reader, int64_t interval_ms)
{
    int64_t due_ns = reader->started_ns + interval_ms * PAWLI_NS_PER_MS;

    if (due_ns >= reader->due_ns || !pawli_list_empty(&reader->lookups))
        return;
    reader->due_ns = due_ns;
    pawli_loop_timer_set(reader->config->loop, &reader->timer, pawli_boot_ns());
}

void pawli_slot_reader_init(struct pawli_slot_reader *reader, struct pawli_conn_config *config,
                            const struct pawli_url *url)
{
    reader->config = config;
    reader->timer.fire = on_timer;
    reader->due_ns = PAWLI_NEVER;
    for (size_t i = 0; i < url->n_endpoints; i++)
        if (find_seed(reader, &url->endpoints[i]) == reader->n_seeds)
            reader->seeds[reader->n_seeds++] = url->endpoints[i];
    pawli_list_init(&reader->lookups);
}

void pawli_slot_reader_destroy(struct pawli_slot_reader *reader)
{
    if (reader->config == NULL)
        return;
    free_lookups(reader);
    clear_offers(reader);
    clear_map(&reader->map);
    pawli_loop_timer_clear(reader->config->loop, &reader->timer);
}
