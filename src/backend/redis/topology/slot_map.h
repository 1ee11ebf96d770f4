/* Reads the slot map of a Redis Cluster from whichever node replies first. Runs on the loop. */
#ifndef PAWLI_REDIS_TOPOLOGY_SLOT_MAP_H
#define PAWLI_REDIS_TOPOLOGY_SLOT_MAP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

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
};

struct pawli_slot_reader {
    /* Set by the owner. Code 0: map is new and not empty. Otherwise every known node has failed,
     * detail explains why, and the reader keeps trying. */
    void (*done)(struct pawli_slot_reader *reader, int code);

    struct pawli_address_map address_map; /* also set by the owner */

    /* Read by the owner. */
    struct pawli_slot_map map;
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_endpoint seeds[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_seeds;

    struct pawli_conn_config *config;
    struct pawli_list lookups;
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

/* Parses the address in a MOVED or ASK error of the node @from. Returns false if it has none. */
bool pawli_redirect_target(const struct pawli_slot_reader *reader, const char *error,
                           const struct pawli_endpoint *from, struct pawli_endpoint *ret_target);

#endif
