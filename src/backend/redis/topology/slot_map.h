/* Reads the slot map of a Redis Cluster from whichever of its nodes replies first. Runs on the
 * loop.
 *
 * An address can pass to a node of another cluster, which would grant the locks that are held in
 * this one. So a client knows its cluster by the node ids in the map. Seeds are the URL's hosts.
 *
 * 1. The first map is that of most seeds, or else one that no seed contradicts.
 * 2. A later map counts only if it shares node ids with the last one. So does a new connection.
 * 3. A rebuilt cluster has only new ids. Its map counts once most seeds have given it for a whole
 *    recovery period, in which no node of the old cluster has replied. */
#ifndef PAWLI_REDIS_TOPOLOGY_SLOT_MAP_H
#define PAWLI_REDIS_TOPOLOGY_SLOT_MAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/topology/topology.h"
#include "backend/url.h"
#include "net/endpoint.h"
#include "util/list.h"
#include "util/timers.h"

struct pawli_slot_range {
    uint16_t first;
    uint16_t last;  /* inclusive */
    size_t primary; /* index in nodes */
};

struct pawli_slot_map {
    struct pawli_slot_range *ranges;
    size_t n_ranges;
    struct pawli_endpoint *nodes; /* primaries and replicas */
    size_t n_nodes;
    uint64_t *ids; /* hashes of the node ids, also of nodes without an address */
    size_t n_ids;
    size_t n_primaries; /* among the ids */
};

struct pawli_slot_reader {
    /* Set by the owner. Code 0: map is new and not empty. Otherwise every known node has failed,
     * detail explains why, and the reader keeps trying. */
    void (*done)(struct pawli_slot_reader *reader, int code);

    struct pawli_address_map address_map;  /* also set by the owner */
    const struct pawli_topology *topology; /* the same */

    /* Read by the owner. */
    struct pawli_slot_map map;
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_endpoint seeds[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_seeds;
    bool is_slow; /* the last lookup that succeeded took longer than the connect timeout */
    /* Since when most seeds are in another cluster, or 0. The owner must then leave the old one. */
    int64_t replaced_ns;

    struct pawli_conn_config *config;
    struct pawli_list lookups;
    /* The latest map of each seed, while it does not count. */
    struct pawli_slot_map offers[PAWLI_URL_ENDPOINTS_MAX];
    int64_t offers_due_ns; /* until then, a seed can contradict the first offer; 0 before it */
    struct pawli_timer timer;
    int64_t started_ns; /* of the latest lookup */
    int64_t due_ns;     /* of the next one */
    size_t next_node;
    size_t n_failures; /* since done was called */
    int error;
};

/* @reader must be zeroed. Does no I/O. */
void pawli_slot_reader_init(struct pawli_slot_reader *reader, struct pawli_conn_config *config,
                            const struct pawli_url *url);
/* Also accepts a zeroed reader. */
void pawli_slot_reader_destroy(struct pawli_slot_reader *reader);
/* Reads the map as soon as the previous lookup is @interval_ms old. */
void pawli_slot_reader_request(struct pawli_slot_reader *reader, int64_t interval_ms);

/* For a handshake: returns 0, or pawli_conn_error() unless @slots, the server's reply to CLUSTER
 * SLOTS, shows that it is in the cluster of the map. */
int pawli_slot_reader_check_member(const struct pawli_slot_reader *reader, struct pawli_conn *conn,
                                   const redisReply *slots);

/* Parses the address in a MOVED or ASK error of the node @from. Returns false if it has none. */
bool pawli_redirect_target(const struct pawli_slot_reader *reader, const char *error,
                           const struct pawli_endpoint *from, struct pawli_endpoint *ret_target);

#endif
