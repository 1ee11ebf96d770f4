/* A RESP connection to a data server or a sentinel. It authenticates, runs its owner's handshake
 * steps and reconnects with backoff. Pipelines and subscribers are built on it. Except for the
 * config functions, everything runs on the loop. */
#ifndef PAWLI_REDIS_CONN_CONNECTION_H
#define PAWLI_REDIS_CONN_CONNECTION_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/resp.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/trust_store.h"
#include "util/buf.h"
#include "util/timers.h"

#define PAWLI_REDIS_DETAIL 256

struct pawli_conn;

/* Settings shared by all connections to one group of servers. It must outlive them. */
struct pawli_conn_config {
    /* Set before pawli_conn_config_init(). All other members start as zero. */
    struct pawli_loop *loop;
    const struct pawl_client_options *opts;
    struct pawli_credentials *credentials;
    const struct pawli_address_map *address_map;
    bool use_tls;
    int64_t db;
    int64_t replica_acks;
    bool safety_warnings;  /* the URL parameter */
    const char *log_label; /* NULL: "redis" */
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *log_arg;

    struct pawli_tls_config tls;
    struct pawli_trust_store roots;
    bool is_sentinel; /* sentinels choose the primary */
    bool is_cluster;  /* set by the topology; also covers nodes that have not connected yet */
    /* In a cluster: the handshake's check of the reply to CLUSTER SLOTS. */
    int (*check_member)(struct pawli_conn *conn, const redisReply *slots);
    /* '~' and the client's channel. All nodes share it, because wait queues move between them. */
    char polling_name[PAWL_NAME_MAX];
    bool warned_of_eviction;
    bool has_connected;
    uint64_t n_connects; /* of all pipelines, present and former */
    uint64_t n_commands;
};

/* Loads the trust store, and may block. */
void pawli_conn_config_init(struct pawli_conn_config *config);
void pawli_conn_config_destroy(struct pawli_conn_config *config);

/* One command of the handshake. The steps are sent in one write, except for is_needed. */
struct pawli_handshake_step {
    const char *command; /* NULL: call encode, which appends one command to conn->out */
    const char *argument;
    int (*encode)(struct pawli_conn *conn);
    /* Returns 0, or pawli_conn_error() to reject this server. */
    int (*check)(struct pawli_conn *conn, const redisReply *reply);
    size_t repeats; /* it runs this many more times; conn->run tells the runs apart */
    /* Only for the last step. If set, it is called after all earlier replies, and the step is sent
     * only if it returns true. */
    bool (*is_needed)(const struct pawli_conn *conn);
};

enum pawli_conn_state {
    PAWLI_CONN_DIALING, /* an attempt is running or about to start */
    PAWLI_CONN_HANDSHAKE,
    PAWLI_CONN_READY,
    PAWLI_CONN_DOWN /* waiting to retry, or closed */
};

struct pawli_conn {
    /* Set by the owner before pawli_conn_start(). All other members start as zero. */
    const struct pawli_handshake_step *steps; /* run after AUTH, SELECT and CLIENT SETNAME */
    size_t n_steps;
    void *steps_arg;
    /* If set, dial only while that connection is ready, use its IP address and skip SELECT. */
    const struct pawli_conn *follows;
    /* Code 0: ready. Otherwise the connection was lost or an attempt failed. */
    void (*on_state)(struct pawli_conn *conn, int code);
    /* Returns 0, or pawli_conn_error() to drop the connection. */
    int (*on_reply)(struct pawli_conn *conn, const redisReply *reply);

    /* Used by the owner. */
    struct pawli_conn_config *config;
    enum pawli_conn_state state;
    int status; /* 0 if ready, PAWLI_CONNECTING during the first attempt, else the last error */
    struct pawli_buf out; /* append commands here while ready */
    uint64_t n_written;   /* bytes that the kernel has accepted on the latest socket */
    int64_t handshake_sent_ns;
    unsigned auth_version; /* of the credentials in the last AUTH */
    /* The handshake found no sign of a proxy, which may route a command by its first key alone. */
    bool is_direct;

    struct pawli_dialer dialer;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_replies replies;
    struct pawli_backoff backoff;
    struct pawli_timer timer; /* next attempt, handshake deadline or reply deadline */
    int64_t reply_deadline_ns;
    int64_t ready_ns;
    int64_t unusable_ns; /* since when it is not ready, or its server has not replied; or 0 */
    bool attempt_failed; /* since then */
    size_t step;         /* the handshake step whose reply is next */
    size_t repetition;   /* of the step that is being encoded or checked, from 0 */
    bool write_blocked;
    bool received_data;
    unsigned n_silent_closes; /* handshakes in a row that the peer closed without a reply */
    enum { PAWLI_PING_NONE, PAWLI_PING_SENT, PAWLI_PING_ANSWERED } proxy_test;
    int logged_error;
    char reason[PAWLI_REDIS_DETAIL]; /* set by pawli_conn_error() */
    char detail[PAWLI_REDIS_DETAIL]; /* explains status */
};

/* Does no I/O. */
void pawli_conn_init(struct pawli_conn *conn, struct pawli_conn_config *config,
                     const struct pawli_endpoint *endpoint);
/* Closes without calling on_state and sets status to PAWL_ECLOSED. Not from its own callbacks. */
void pawli_conn_destroy(struct pawli_conn *conn);

void pawli_conn_start(struct pawli_conn *conn);
/* Abandons the current socket and dials @endpoint without delay. Allowed in on_reply, and in
 * on_state after a failure; the caller must then limit the rate of attempts. */
void pawli_conn_retarget(struct pawli_conn *conn, const struct pawli_endpoint *endpoint);
/* Fails a connection that has no address to dial yet. It stays down until it is retargeted. */
void pawli_conn_set_down(struct pawli_conn *conn, int code, const char *detail);
/* Writes conn->out. Call it once per loop iteration. */
void pawli_conn_flush(struct pawli_conn *conn);
/* Sets the send time of the oldest command without a reply, or PAWLI_NEVER if there is none. The
 * connection is dropped command_timeout_ms after that time. */
void pawli_conn_expect_reply(struct pawli_conn *conn, int64_t sent_ns);

/* Tests whether the owner of a ready connection should send AUTH again. */
bool pawli_conn_needs_auth(const struct pawli_conn *conn);
int pawli_conn_encode_auth(struct pawli_conn *conn);
/* Returns false if that AUTH has failed. The connection then keeps its previous login. */
bool pawli_conn_reauthenticated(struct pawli_conn *conn, const redisReply *reply);

/* An outage needs a failed attempt: a connection that was merely dropped is usually back at once.
 */
struct pawli_outage pawli_conn_outage(const struct pawli_conn *conn);
/* Explains why the connection is not ready; "" if it is. */
const char *pawli_conn_detail(const struct pawli_conn *conn);
/* Records the reason for an error that a callback is about to return. Returns @code. */
int pawli_conn_error(struct pawli_conn *conn, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Like pawli_conn_error(), with the code and text of an error reply to @command. */
int pawli_conn_rejected(struct pawli_conn *conn, const char *command, const redisReply *reply);
void pawli_conn_log(const struct pawli_conn *conn, enum pawl_log_level level, const char *format,
                    ...) __attribute__((format(printf, 3, 4)));

#endif
