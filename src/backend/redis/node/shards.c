/* Detects sharding proxies and load balancers with probe scripts. See shards.h. */
#include "backend/redis/node/shards.h"

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "util/printable.h"

/* The distance between the hash slots of consecutive probes: 16384 divided by the golden ratio,
 * which spreads any number of probes evenly. */
#define SLOT_STEP 10125

const char pawli_shard_script[] =
    "local info = redis.pcall('INFO', 'server') "
    "if type(info) ~= 'string' then return '' end "
    "local time = redis.call('TIME') "
    "return (string.match(info, 'run_id:(%w+)') or '') .. ' ' .. "
    "time[1] .. string.sub('00000' .. time[2], -6) .. "
    "(string.find(info, '_mode:standalone', 1, true) and ' standalone' or '')";

uint16_t pawli_shard_key(const char *prefix, size_t probe, char key[PAWL_NAME_MAX])
{
    uint16_t slot = (uint16_t)(probe * SLOT_STEP % PAWLI_SLOTS);

    (void)snprintf(key, PAWL_NAME_MAX, "%s" PAWLI_QUEUE_STEM "{%.4s}", prefix != NULL ? prefix : "",
                   pawli_slot_tags[slot]);
    return slot;
}

void pawli_shard_run_id(const redisReply *reply, char run_id[PAWLI_RUN_ID_SIZE])
{
    const char *text = reply->type == REDIS_REPLY_STRING ? reply->str : "";

    (void)snprintf(run_id, PAWLI_RUN_ID_SIZE, "%.*s", (int)strcspn(text, " "), text);
}

/* Appends the probe script with the key of probe number @probe. An unused argument differs in each
 * repetition. Without it, a load balancer that hashes the whole command would seem to route by
 * key. */
static int encode_probe(struct pawli_conn *conn, size_t probe)
{
    char key[PAWL_NAME_MAX];
    const char *argv[] = { "EVAL", pawli_shard_script, "1", key, PAWLI_DECIMAL(conn->repetition) };

    (void)pawli_shard_key(conn->config->opts->prefix, probe, key);
    return pawli_command_append(&conn->out, 5, argv);
}

/* Appends a probe of the first round. The last one has keys in two hash slots, to find out whether
 * the server refuses such commands. */
int pawli_shards_encode_search(struct pawli_conn *conn)
{
    char first[PAWL_NAME_MAX], second[PAWL_NAME_MAX];
    const char *argv[] = { "EVAL", pawli_shard_script, "2", first, second };

    if (conn->repetition < PAWLI_SHARD_PROBES - 1)
        return encode_probe(conn, conn->repetition);
    (void)pawli_shard_key(conn->config->opts->prefix, conn->repetition, first);
    (void)pawli_shard_key(conn->config->opts->prefix, 0, second);
    return pawli_command_append(&conn->out, 5, argv);
}

void pawli_shards_record(struct pawli_shards *shards, size_t probe, const redisReply *reply)
{
    char run_id[PAWLI_RUN_ID_SIZE];

    shards->n_gaps += shards->was_refused && reply->type != REDIS_REPLY_ERROR;
    shards->was_refused = reply->type == REDIS_REPLY_ERROR;
    if (shards->was_refused) {
        shards->has_refusals = true;
        shards->has_redirects |= pawli_redis_error_kind(reply->str) == PAWLI_ERROR_MOVED;
        shards->enforces_slots |= pawli_redis_error_kind(reply->str) == PAWLI_ERROR_CROSSSLOT;
    }
    pawli_shard_run_id(reply, run_id);
    if (run_id[0] == '\0' || shards->n_servers == 2 ||
        strcmp(run_id, shards->servers[0].run_id) == 0)
        return;
    shards->time_us = strtoll(reply->str + strcspn(reply->str, " "), NULL, 10);
    shards->are_standalone |= strstr(reply->str, " standalone") != NULL;
    memcpy(shards->servers[shards->n_servers].run_id, run_id, sizeof run_id);
    shards->servers[shards->n_servers++].probe = probe;
}

/* Chooses which key to send again while checking that a proxy routes by key. Returns an index into
 * shards->servers: the key that reached this server before must reach it again. The order is
 * irregular, because a round-robin load balancer would pass the check if the two keys simply
 * alternated. */
static size_t repeated_server(const struct pawli_shards *shards, const struct pawli_conn *conn)
{
    static const unsigned char order[PAWLI_SHARD_PROBES] = { 0, 0, 1, 0, 1, 1, 1, 0,
                                                             0, 0, 0, 1, 1, 0, 1, 1 };

    return shards->n_servers > 1 ? order[conn->repetition] : 0;
}

int pawli_shards_encode_repeat(const struct pawli_shards *shards, struct pawli_conn *conn)
{
    return encode_probe(conn, shards->servers[repeated_server(shards, conn)].probe);
}

int pawli_shards_check_repeat(const struct pawli_shards *shards, struct pawli_conn *conn,
                              const redisReply *reply)
{
    char run_id[PAWLI_RUN_ID_SIZE];

    if (reply->type == REDIS_REPLY_ERROR) {
        (void)pawli_conn_rejected(conn, "checking how the proxy routes keys", reply);
        return PAWL_ENOTREADY;
    }
    pawli_shard_run_id(reply, run_id);
    if (strcmp(run_id, shards->servers[repeated_server(shards, conn)].run_id) == 0)
        return 0;
    return pawli_conn_error(
        conn, PAWL_ENOTSUP,
        "requests for one key reach different servers, so two clients could hold the same lock; connect to one primary, or to a proxy that routes by key");
}
