/* The administrative functions of the Redis backend (list, diagnose and init), and the session
 * through which they send commands. All of them block the calling thread. */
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

/* These implement list and find_traces, diagnose and init of struct pawli_backend. */
int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan);
int pawli_redis_diagnose(struct pawli_admin *admin, struct pawli_report *report);
int pawli_redis_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags);

/* Lets the caller's thread visit each primary, and send it blocking requests through the event
 * loop. To initialize a session, set `admin` and zero the rest. */
struct pawli_session {
    struct pawli_admin *admin;
    /* The first error on the current primary, or 0. Once it is set, further requests to that
     * primary are skipped. */
    int error;

    /* A copy of what the client knows about the current primary, updated after each reply. */
    char address[280];
    uint16_t first_slot; /* The lowest hash slot that the primary serves. */
    int64_t replica_acks;
    int64_t recovery_period_ms;
    bool follows_store;  /* The URL is redis:// and has no recovery_period. */
    bool has_short_wait; /* It follows the store, and uses the marker of the default settings. */
    /* The recovery period of other clients, as found on the server when this client connected, or
     * 0. */
    int64_t marker_period_ms;
    struct pawli_tenure tenure;
    bool is_cluster;
    bool is_direct;                /* The server behaves like Redis itself, not like a proxy. */
    bool is_sharded;               /* The server is a proxy in front of several shards. */
    bool enforces_slots;           /* The server refuses a script with keys in two hash slots. */
    const char *recovery_obstacle; /* Why recovery_period cannot work here, or NULL. */
    const char *acks_obstacle;     /* Why replica_acks cannot work here, or NULL. */

    size_t n_visited; /* The number of primaries so far, including the current one. */
    /* The topology's generation when the session began. If the set of primaries changes, requests
     * fail, because the session could otherwise skip a primary. */
    unsigned generation;
    struct pawli_job job;
    struct pawli_redis_store *store; /* Valid only during the job. */
    struct pawli_refresh refresh;
    struct pawli_report *report;
    struct pawli_request request;
    redisReply *reply;
    struct pawli_command_batch *batch; /* NULL if no command is queued */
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

/* Receives a command's reply, on the event loop. The reply is valid during the call. */
typedef void (*pawli_reply_cb)(void *arg, const redisReply *reply);

/* Adds a NULL-terminated command of up to four words to the session's batch. The words must stay
 * valid until pawli_session_run_batch() returns. */
void pawli_session_queue(struct pawli_session *session, pawli_reply_cb cb, void *arg,
                         const char *const *argv);
#define PAWLI_QUEUE_COMMAND(session, cb, arg, ...)                                                 \
    pawli_session_queue(session, cb, arg, (const char *[]){ __VA_ARGS__, NULL })

/* Sends the queued commands in order, without waiting for the replies in between. Returns when all
 * have arrived, or sets the session's error. */
void pawli_session_run_batch(struct pawli_session *session);

#define PAWLI_SHARDS_MAX 256

/* An iterator over the shards behind a proxy, for pawli_session_next_shard(). Initialize it to
 * zero. */
struct pawli_shard_walk {
    char key[PAWL_NAME_MAX]; /* A script with this key runs on the current shard. */
    uint16_t slot;           /* The hash slot of `key`. */
    size_t n_found;
    size_t n_probes;
    uint64_t run_id_hashes[PAWLI_SHARDS_MAX];
};

/* Moves to the first or the next shard behind a proxy. Returns false after the last one, or if the
 * session has an error. Finds no shard if scripts cannot read INFO, and can miss one that has very
 * few slots. */
bool pawli_session_next_shard(struct pawli_session *session, struct pawli_shard_walk *walk);

/* Sets the session's error from an unexpected reply, unless it already has one. */
void pawli_session_fail(struct pawli_session *session, const redisReply *reply);

/* Returns an element of an array reply, or a nil reply if there is none. */
const redisReply *pawli_reply_at(const redisReply *reply, size_t index);

#endif
