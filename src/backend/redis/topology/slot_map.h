/* Reads the slot map of a Redis Cluster from whichever of its nodes replies first. Runs on the
 * event loop.
 *
 * An address can pass to a node of another cluster, which would grant locks that are held in this
 * one. So a client recognizes its cluster by the node ids in the map. A "seed" is a host from the
 * URL, and an "offer" is a seed's map that has not been accepted yet.
 *
 * 1. The first map must come from the cluster of a majority of the seeds. If too few seeds reply,
 *    all that do must be in the same cluster.
 * 2. A later map, or a new connection, is accepted only if it shares node ids with the last map.
 * 3. A rebuilt cluster has only new ids. Its map is accepted once a majority of the seeds has
 *    reported it for a whole recovery period, in which no node of the old cluster has replied. */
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
    uint16_t last;  /* the last hash slot that belongs to the range */
    size_t primary; /* index of the range's primary in pawli_slot_map.nodes */
};

struct pawli_slot_map {
    struct pawli_slot_range *ranges;
    size_t n_ranges;
    struct pawli_endpoint *nodes; /* addresses of all primaries and replicas */
    size_t n_nodes;
    uint64_t *ids; /* hashes of all node ids, including nodes that announce no usable address */
    size_t n_ids;
    size_t n_primaries; /* how many of the ids belong to primaries */
};

struct pawli_slot_reader {
    /* Set by the owner. Called with code 0 when `map` has been replaced; it is then never empty.
     * Called with an error when every known node has failed: `detail` then explains why, and the
     * reader keeps trying. */
    void (*done)(struct pawli_slot_reader *reader, int code);

    struct pawli_address_map address_map;  /* set by the owner; translates announced addresses */
    const struct pawli_topology *topology; /* set by the owner; provides the recovery period */

    /* The owner may read this group of members. */
    struct pawli_slot_map map;
    char detail[PAWLI_REDIS_DETAIL];
    struct pawli_endpoint seeds[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_seeds;
    /* The last successful read of the map took longer than the connect timeout, so connections to
     * the nodes should be given more time. */
    bool is_slow;
    /* Since when a majority of the URL's hosts has been in a different cluster than `map`, or 0.
     * While it is set, the owner must drop its connections to the old cluster, whose locks would
     * not exclude the clients of the new one. */
    int64_t replaced_ns;

    struct pawli_conn_config *config;
    struct pawli_list lookups;
    /* The latest map from each host of the URL, for as long as it has not been accepted. */
    struct pawli_slot_map offers[PAWLI_URL_ENDPOINTS_MAX];
    /* Until when the URL's other hosts can contradict the first map that has arrived. If none has
     * done so by then, the map is accepted without a majority. 0 until that wait begins. */
    int64_t offers_due_ns;
    struct pawli_timer timer;
    int64_t started_ns; /* when the reader last began to ask a node for the map */
    int64_t due_ns;     /* when to ask the next node, or PAWLI_NEVER */
    size_t next_node;
    size_t n_failures; /* attempts without an accepted map since done() was last called */
    int error;
};

/* Initializes @reader, which must be zeroed, with the hosts of @url. Does no I/O. */
void pawli_slot_reader_init(struct pawli_slot_reader *reader, struct pawli_conn_config *config,
                            const struct pawli_url *url);
/* Closes the reader's connections and frees its maps. Does nothing if @reader is still zeroed. */
void pawli_slot_reader_destroy(struct pawli_slot_reader *reader);
/* Schedules a read of the slot map for @interval_ms after the previous one began. Does nothing if a
 * read is running or is due earlier. */
void pawli_slot_reader_request(struct pawli_slot_reader *reader, int64_t interval_ms);

/* Checks during a handshake that the server belongs to the same cluster as the reader's map. @slots
 * is the server's reply to CLUSTER SLOTS. Returns 0 if it does, and otherwise the result of
 * pawli_conn_error(). */
int pawli_slot_reader_check_member(const struct pawli_slot_reader *reader, struct pawli_conn *conn,
                                   const redisReply *slots);

/* Parses the target address in a MOVED or ASK @error that the node @from has sent. Returns false if
 * the error has no valid address. */
bool pawli_redirect_target(const struct pawli_slot_reader *reader, const char *error,
                           const struct pawli_endpoint *from, struct pawli_endpoint *ret_target);

#endif
