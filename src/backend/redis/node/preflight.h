/* Handshake steps that verify that a server can hold locks: a primary whose scripts can do what
 * those of Redis 5.0 can, with the necessary permissions. TIME, ROLE, HELLO and INFO may be
 * disabled. */
#ifndef PAWLI_REDIS_NODE_PREFLIGHT_H
#define PAWLI_REDIS_NODE_PREFLIGHT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/node/shards.h"
#include "backend/redis/protocol/format.h"

/* Ends each warning about an unsafe server. */
#define PAWLI_HOW_TO_SILENCE " To accept the risk, add safety_warnings=false to the address"

/* Describes the server while the connection is ready. */
struct pawli_preflight {
    int64_t time_us;                /* during the handshake */
    char run_id[PAWLI_RUN_ID_SIZE]; /* "" if unknown */
    int64_t recovery_period_ms;     /* that other clients use, or 0 */
    bool wrote_marker;              /* the recovery marker is from this process */
    int64_t marker_epoch;           /* or -1 */
    bool was_promoted;              /* this process has been a replica */
    char version[32];               /* "" if unknown */
    bool reports_cluster;           /* Envoy reports that for any server */
    bool cluster;                   /* also valid after a failed handshake */
    int role_error;
    int probe_error; /* counts unless another shard replies */
    bool has_replicas;
    struct pawli_shards shards;
    bool is_sharded; /* a proxy sends each script to the shard of its first key */
};

/* Makes every handshake of @conn run the checks and fill in @result. That of @subscriber only
 * checks that a node is of the right cluster. Call it again when is_cluster changes. */
void pawli_preflight_install(struct pawli_conn *conn, struct pawli_conn *subscriber,
                             struct pawli_preflight *result);

/* Several proxies can serve the same shards, and each may report another run id. So run_id is that
 * of the first shard instead, if this returns true. */
bool pawli_is_known_by_shard(const struct pawli_preflight *server);

/* Copies the value after @label in an INFO reply, or "" if there is none. */
void pawli_info_field(const redisReply *info, const char *label, char *value, size_t size);
/* These return "" if the array has no such string. A field is the element after its name. */
const char *pawli_reply_string(const redisReply *reply, size_t index);
const char *pawli_reply_field(const redisReply *reply, const char *name);
/* Tests a reply to INFO replication or to HELLO. A sentinel is neither a primary nor a replica. */
bool pawli_reports_role(const redisReply *reply, bool primary);

#endif
