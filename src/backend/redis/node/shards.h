/* Finds out which servers are behind one address. A proxy answers INFO as it likes, but it must
 * forward a script to the server that has the first key. So each probe is a script that returns the
 * run id of its server.
 *
 * Different run ids show a sharding proxy, or a load balancer that spreads commands over
 * independent primaries. Only the proxy is safe. A second round of probes tells them apart: it
 * repeats two keys that have reached different servers, and each must reach its server every time.
 */
#ifndef PAWLI_REDIS_NODE_SHARDS_H
#define PAWLI_REDIS_NODE_SHARDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/protocol/format.h"

/* Per round. A balancer that picks servers at random passes the second one once in 65,536 times. */
#define PAWLI_SHARD_PROBES 16

/* What the first round has found. Starts as zero. */
struct pawli_shards {
    size_t n_servers; /* at most two are recorded; 0 if scripts cannot read INFO */
    struct {
        char run_id[PAWLI_RUN_ID_SIZE];
        size_t probe; /* the first that has reached it */
    } servers[2];
    int64_t time_us;     /* of one of them; not validated */
    bool are_standalone; /* the servers are not nodes of a Redis Cluster */
    bool has_refusals;   /* a probe got an error */
    bool was_refused;    /* the latest probe did */
    size_t n_gaps;       /* how often an error was followed by a reply */
    bool has_redirects;  /* an error was MOVED */
    bool enforces_slots; /* an error was about keys in two hash slots */
};

/* Takes one key. Replies with "<run id> <time in us>[ standalone]", or "" without INFO. */
extern const char pawli_shard_script[];

/* Writes the key of a probe, and returns its hash slot. The probes from 0 to any number are spread
 * evenly over the slots. @prefix may be NULL. */
uint16_t pawli_shard_key(const char *prefix, size_t probe, char key[PAWL_NAME_MAX]);
/* Copies the run id from the reply to a probe, or "" if it has none. */
void pawli_shard_run_id(const redisReply *reply, char run_id[PAWLI_RUN_ID_SIZE]);

/* The two rounds, as handshake steps that run PAWLI_SHARD_PROBES times. */
int pawli_shards_encode_search(struct pawli_conn *conn);
void pawli_shards_record(struct pawli_shards *shards, size_t probe, const redisReply *reply);
int pawli_shards_encode_repeat(const struct pawli_shards *shards, struct pawli_conn *conn);
int pawli_shards_check_repeat(const struct pawli_shards *shards, struct pawli_conn *conn,
                              const redisReply *reply);

#endif
