/* The blocking functions of the Redis backend, and the session through which they send commands. */
#ifndef PAWLI_REDIS_ADMIN_ADMIN_H
#define PAWLI_REDIS_ADMIN_ADMIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"

/* Clocks that differ by more get a warning. The switchover proof has the same limit. */
#define PAWLI_MAX_CLOCK_SKEW_MS 1000

/* See struct pawli_backend. */
int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redis_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redis_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

/* Visits the primaries in turn, and sends one request at a time. Starts as zero except for admin.
 */
struct pawli_session {
    struct pawli_admin *admin;
    int error; /* The first one on this primary. Later requests are not sent. */

    /* The current primary, as of its latest reply. */
    char address[280];
    uint16_t first_slot;
    int64_t replica_acks;
    int64_t recovery_period_ms;
    bool follows_store;       /* The URL has no recovery_period. */
    int64_t marker_period_ms; /* Of other clients, when this one connected; otherwise 0. */
    struct pawli_tenure tenure;
    bool is_sharded; /* It is a sharding proxy. */
    bool enforces_slots;
    const char *recovery_obstacle; /* See pawli_node_recovery_obstacle(). */
    const char *acks_obstacle;

    size_t n_visited;    /* Including the current primary. */
    unsigned generation; /* Of the topology. If it changes, a primary could be skipped. */
    struct pawli_job job;
    struct pawli_redis_store *store; /* Valid only during the job. */
    struct pawli_refresh refresh;
    struct pawli_report *report;
    struct pawli_request request;
    redisReply *reply;
    struct pawli_key_batch *batch; /* during pawli_session_send_each() */
};

/* Moves to the first or the next primary. Returns false after the last one. */
bool pawli_session_next(struct pawli_session *session);
void pawli_session_close(struct pawli_session *session);
/* Brings the set of primaries up to date. With a report, also diagnoses the topology. */
void pawli_session_refresh(struct pawli_session *session, struct pawli_report *report);

/* Reports how far the clock of each replica of the current primary is from the primary's. */
void pawli_session_compare_clocks(struct pawli_session *session, struct pawli_report *report);

/* Runs session->request: a command on the current primary, or a script on the node for its key. */
void pawli_session_request(struct pawli_session *session);
/* Sends a NULL-terminated command. The reply is valid until the next command. It is never NULL, nor
 * is its `str`: after a connection error it is a nil reply. */
const redisReply *pawli_session_send(struct pawli_session *session, const char *const *argv);
#define PAWLI_SEND(session, ...) pawli_session_send(session, (const char *[]){ __VA_ARGS__, NULL })

/* Receives the reply for keys[@index], on the event loop. The reply is valid during the call. */
typedef void (*pawli_key_reply_cb)(void *arg, size_t index, const redisReply *reply);

/* Sends "@command KEY" for each key that is not NULL, without waiting for the replies in between.
 * Returns when all have arrived, or sets the session's error. */
void pawli_session_send_each(struct pawli_session *session, const char *command,
                             const char *const *keys, size_t n_keys, pawli_key_reply_cb on_each,
                             void *arg);

#define PAWLI_SHARDS_MAX 256

/* Visits the shards behind a proxy. Starts as zero. */
struct pawli_shard_walk {
    char key[PAWL_NAME_MAX]; /* A script with this key runs on the current shard. */
    uint16_t slot;           /* Of that key. */
    size_t n_found;
    size_t n_probes;
    uint64_t run_id_hashes[PAWLI_SHARDS_MAX];
};

/* Moves to the first or the next shard. Returns false after the last one, or if the session has an
 * error. It finds none if scripts cannot read INFO, and can miss a shard that has very few slots.
 */
bool pawli_session_next_shard(struct pawli_session *session, struct pawli_shard_walk *walk);

/* Sets the session's error from an unexpected reply, unless it already has one. */
void pawli_session_fail(struct pawli_session *session, const redisReply *reply);

/* Returns an element of an array reply, or a nil reply if there is none. */
const redisReply *pawli_reply_at(const redisReply *reply, size_t index);

#endif
