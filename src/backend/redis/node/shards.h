/* Finds out which servers are behind one address.
 *
 * A proxy can make up its reply to INFO, but it must forward a script to the server that has the
 * script's first key. So each probe is a script that returns the run id of its server, and the
 * first round sends probes with different keys.
 *
 * Different run ids show either a sharding proxy, or a load balancer that spreads commands over
 * independent primaries. The load balancer is unsafe, because each primary could grant the same
 * lock. A second round tells the two apart: it repeats two keys that have reached different
 * servers, and each key must reach the same server every time. */
#ifndef PAWLI_REDIS_NODE_SHARDS_H
#define PAWLI_REDIS_NODE_SHARDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/protocol/format.h"

/* The number of probe scripts in each of the two rounds. A load balancer that picks one of two
 * servers at random is mistaken for a sharding proxy only once in 65,536 times. */
#define PAWLI_SHARD_PROBES 16

/* What the first round of probe scripts has found out about the servers behind an address. Starts
 * as zero. */
struct pawli_shards {
    size_t n_servers; /* different servers found, up to 2; 0 if scripts cannot read INFO */
    struct {
        char run_id[PAWLI_RUN_ID_SIZE];
        size_t probe; /* number of the first probe that reached this server */
    } servers[2];
    /* The time that one of the servers has reported. Check that it is plausible before using it. */
    int64_t time_us;
    bool are_standalone; /* the servers are not nodes of a Redis Cluster */
    bool has_refusals;   /* at least one probe got an error reply */
    bool was_refused;    /* the most recent probe got an error reply */
    /* How often a failed probe was followed by a successful one. More than once suggests a proxy
     * with one failed shard among working ones. */
    size_t n_gaps;
    bool has_redirects;  /* at least one probe got MOVED */
    bool enforces_slots; /* a probe was refused because its keys were in two hash slots */
};

/* A Lua script that identifies the server on which it runs. Its key only serves to route it. It
 * replies "<run id> <time in microseconds>[ standalone]", or "" if it may not call INFO. */
extern const char pawli_shard_script[];

/* Writes the key for probe number @probe, and returns its hash slot. However many probes are used,
 * their keys are spread evenly over the slots, so that they reach different shards. @prefix may be
 * NULL. */
uint16_t pawli_shard_key(const char *prefix, size_t probe, char key[PAWL_NAME_MAX]);
/* Copies the run id from the reply to a probe, or "" if it has none. */
void pawli_shard_run_id(const redisReply *reply, char run_id[PAWLI_RUN_ID_SIZE]);

/* Handshake steps that detect a sharding proxy; each runs PAWLI_SHARD_PROBES times. The "search"
 * round records whether different keys reach different servers. The "repeat" round checks that a
 * key always reaches the same server. */
int pawli_shards_encode_search(struct pawli_conn *conn);
void pawli_shards_record(struct pawli_shards *shards, size_t probe, const redisReply *reply);
int pawli_shards_encode_repeat(const struct pawli_shards *shards, struct pawli_conn *conn);
int pawli_shards_check_repeat(const struct pawli_shards *shards, struct pawli_conn *conn,
                              const redisReply *reply);

#endif
