/* See slot_map.h. Each lookup is a short connection to the next known node, so that no single node
 * can keep a client on an outdated map. */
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
#include "backend/redis/protocol/keys.h"
#include "backend/redis/topology/topology.h"
#include "backend/url.h"
#include "core/result.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

/* Without a reply for this long, another node is tried in parallel. */
#define NEXT_NODE_MS 250
#define MAX_NODES 4096

struct lookup {
    struct pawli_conn conn;
    struct pawli_slot_reader *reader;
    struct pawli_list link;
    struct pawli_slot_map map;
    int result; /* PAWLI_CONNECTING while it runs */
};

/* ---- Parsing ---- */

/* An empty host stands for the host of the node that replied. */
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
    *map = (struct pawli_slot_map){ 0 };
}

/* @node is [host, port, ...]. Returns its index in the map, or an error. */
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

/* Skips a range without a usable address, which must not affect the other shards. */
static int add_range(struct lookup *lookup, const redisReply *range)
{
    enum { FIRST, LAST, PRIMARY, REPLICAS };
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
    rc = map->ranges == NULL ? PAWL_ENOMEM : 0;
    for (size_t i = 0; rc == 0 && i < reply->elements; i++)
        rc = add_range(lookup, reply->element[i]);
    if (rc < 0)
        return pawli_conn_error(conn, rc, "cannot read the reply to CLUSTER SLOTS");
    if (map->n_ranges == 0)
        return pawli_conn_error(conn, PAWL_ENOTREADY,
                                "no hash slot is assigned to a node with a known address");
    return 0;
}

/* ---- Lookups ---- */

static void on_lookup_state(struct pawli_conn *conn, int code)
{
    struct lookup *lookup = PAWLI_CONTAINER(conn, struct lookup, conn);

    /* A connection cannot be destroyed from its own callback. */
    lookup->result = code;
    pawli_loop_timer_set(conn->config->loop, &lookup->reader->timer, pawli_boot_ns());
}

static int on_lookup_reply(struct pawli_conn *conn, const redisReply *reply)
{
    (void)reply;
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "received a reply without a request");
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
    /* A wrong password says more than another node that is down. */
    if (reader->n_failures++ == 0 || code != PAWL_ECONNECT) {
        reader->error = code;
        (void)snprintf(reader->detail, sizeof reader->detail, "%s", detail);
    }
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

static void start_lookup(struct pawli_slot_reader *reader)
{
    static const struct pawli_handshake_step step = { .command = "CLUSTER",
                                                      .argument = "SLOTS",
                                                      .check = check_slots };
    size_t index = reader->next_node++ % count_candidates(reader);
    const struct pawli_endpoint *endpoint = index < reader->n_seeds
                                                ? &reader->seeds[index]
                                                : &reader->map.nodes[index - reader->n_seeds];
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
    lookup->reader = reader;
    lookup->result = PAWLI_CONNECTING;
    lookup->conn.steps = &step;
    lookup->conn.n_steps = 1;
    lookup->conn.on_state = on_lookup_state;
    lookup->conn.on_reply = on_lookup_reply;
    /* One unreachable node is routine here. Only the first attempt at a seed logs a warning. */
    if (reader->next_node > reader->n_seeds)
        lookup->conn.logged_error = reader->error != 0 ? reader->error : PAWL_ECONNECT;
    pawli_list_append(&reader->lookups, &lookup->link);
    pawli_conn_retarget(&lookup->conn, endpoint);
}

/* Frees the finished lookups. Returns true if one of them has replaced the map. */
static bool collect_lookups(struct pawli_slot_reader *reader)
{
    FOR_EACH_SAFE (struct lookup, lookup, &reader->lookups, link) {
        if (lookup->result == 0) {
            clear_map(&reader->map);
            reader->map = lookup->map;
            lookup->map = (struct pawli_slot_map){ 0 };
            free_lookups(reader);
            return true;
        }
        if (lookup->result < 0) {
            record_failure(reader, lookup->result, pawli_conn_detail(&lookup->conn));
            free_lookup(lookup);
            if (reader->next_node < reader->n_seeds)
                reader->due_ns = 0; /* A dead seed must not delay the start. */
        }
    }
    return false;
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_slot_reader *reader = PAWLI_CONTAINER(timer, struct pawli_slot_reader, timer);
    bool found = collect_lookups(reader);

    if (found) {
        reader->error = 0;
        reader->due_ns = PAWLI_NEVER;
    }
    if (found ||
        (reader->n_failures >= count_candidates(reader) && pawli_list_empty(&reader->lookups))) {
        reader->n_failures = 0;
        reader->done(reader, reader->error);
    }
    if (reader->due_ns <= pawli_boot_ns()) {
        if (reader->n_failures >= count_candidates(reader))
            return; /* The lookups that are still running decide this round. */
        start_lookup(reader);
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
    reader->n_seeds = url->n_endpoints;
    memcpy(reader->seeds, url->endpoints, sizeof reader->seeds);
    pawli_list_init(&reader->lookups);
}

void pawli_slot_reader_destroy(struct pawli_slot_reader *reader)
{
    if (reader->config == NULL)
        return;
    free_lookups(reader);
    clear_map(&reader->map);
    pawli_loop_timer_clear(reader->config->loop, &reader->timer);
}
