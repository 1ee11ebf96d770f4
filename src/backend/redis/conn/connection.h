/* A RESP connection to a data server or a sentinel. It authenticates, runs a list of handshake
 * commands, and reconnects with backoff after a failure.
 *
 * The "owner" of a connection is the module that embeds it, such as a pipeline or a subscriber.
 * Except for the config functions, everything runs on the event loop. */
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
#include "util/buf.h"
#include "util/timers.h"

#define PAWLI_REDIS_DETAIL 256

struct pawli_conn;

/* Settings shared by all connections to one group of servers. The config must outlive these
 * connections. */
struct pawli_conn_config {
    /* Set this group of members before pawli_conn_config_init(). All others start as zero. */
    struct pawli_loop *loop;
    const struct pawl_client_options *opts;
    const struct pawli_store_env *env; /* optional; provides pawli_silence_limit_ms() */
    struct pawli_credentials *credentials;
    const struct pawli_address_map *address_map;
    bool use_tls;
    int64_t db;
    int64_t replica_acks;
    bool safety_warnings;  /* URL parameter: log a warning if a server's settings are unsafe */
    const char *log_label; /* starts each log line; NULL means "redis" */
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *log_arg;

    struct pawli_tls_config tls;
    struct pawli_tls_cache tls_cache;
    bool is_sentinel; /* the primary is chosen by Redis Sentinel */
    /* The servers form a Redis Cluster. The topology sets this for all nodes at once, so it is
     * valid even for a node that has not connected yet. */
    bool is_cluster;
    /* In a cluster, each handshake passes the server's reply to CLUSTER SLOTS to this function. It
     * returns an error if the server belongs to a different cluster. */
    int (*check_member)(struct pawli_conn *conn, const redisReply *slots);
    /* '~' followed by the name of this client's Pub/Sub channel. In a wait queue, the '~' marks a
     * waiter that polls instead of subscribing. All nodes use the same name, because resharding
     * moves wait queues from one node to another. */
    char polling_name[PAWL_NAME_MAX];
    bool warned_of_eviction;
    bool has_connected;
    uint64_t n_connects; /* successful connects of all nodes, including nodes that are gone */
    uint64_t n_commands;
};

/* Prepares the TLS settings. May block while it loads the system's CA certificates. */
void pawli_conn_config_init(struct pawli_conn_config *config);
void pawli_conn_config_destroy(struct pawli_conn_config *config);

/* One command of the handshake. All steps are sent in one write, except for those that have an
 * is_needed callback. */
struct pawli_handshake_step {
    const char *command[3]; /* if empty, encode() appends the command to conn->out instead */
    int (*encode)(struct pawli_conn *conn);
    /* Checks the reply. Returns 0, or the result of pawli_conn_error() to reject this server. */
    int (*check)(struct pawli_conn *conn, const redisReply *reply);
    /* How many extra times the command is sent. The callbacks can read conn->repetition to tell the
     * repetitions apart. */
    size_t repeats;
    /* Makes the step conditional, and all later steps must be too. The function is called
     * once all earlier steps have their replies, and the step is sent only if it returns true. */
    bool (*is_needed)(const struct pawli_conn *conn);
};

enum pawli_conn_state {
    PAWLI_CONN_DIALING, /* a connection attempt is running or about to start */
    PAWLI_CONN_HANDSHAKE,
    PAWLI_CONN_READY,
    PAWLI_CONN_DOWN /* waiting to retry, or closed */
};

struct pawli_conn {
    /* The owner sets this group of members before pawli_conn_start(). All others start as zero. */
    const struct pawli_handshake_step *steps; /* run after AUTH, SELECT and CLIENT SETNAME */
    size_t n_steps;
    void *steps_arg;
    /* If set, this connection must reach the same server as the connection `follows`. It dials only
     * while `follows` is ready, uses the same IP address, and does not send SELECT. */
    const struct pawli_conn *follows;
    /* If set, a probe looks after pawli_silence_limit_ms() whether the connection has died. */
    bool may_probe;
    /* Called with code 0 when the connection becomes ready, and with an error code when it is lost
     * or a connection attempt fails. */
    void (*on_state)(struct pawli_conn *conn, int code);
    /* Called for each reply after the handshake. Returns 0, or the result of pawli_conn_error() to
     * drop the connection. NULL if the connection sends only its handshake. */
    int (*on_reply)(struct pawli_conn *conn, const redisReply *reply);

    /* The owner may use this group of members directly. */
    struct pawli_conn_config *config;
    enum pawli_conn_state state;
    int status; /* 0 if ready, PAWLI_CONNECTING during the first attempt, else the last error */
    struct pawli_buf out; /* output buffer; the owner appends commands while the state is READY */
    uint64_t n_written;   /* bytes that the kernel has accepted on the latest socket */
    int64_t handshake_sent_ns;
    unsigned auth_version; /* version of the credentials that the last AUTH sent */
    /* The handshake found no sign of a proxy. Only then are requests batched: a proxy may route a
     * command by its first key alone, and so send the other keys to the wrong shard. */
    bool is_direct;

    struct pawli_dialer dialer;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_replies replies;
    struct pawli_backoff backoff;
    /* Fires for the next connection attempt, the handshake timeout or the reply timeout, depending
     * on the state. */
    struct pawli_timer timer;
    int64_t reply_deadline_ns;
    int64_t oldest_sent_ns;
    struct pawli_probe *probe; /* or NULL */
    int64_t ready_ns;
    /* When the current outage began, or 0 while the connection is ready. If a reply was missing
     * when the connection failed, this is the send time of that command. */
    int64_t unusable_ns;
    bool attempt_failed; /* a connection attempt has failed during the current outage */
    size_t step;         /* index of the handshake step whose reply arrives next */
    /* Which repetition of a handshake step is being encoded or checked, from 0. */
    size_t repetition;
    bool write_blocked;
    bool received_data;
    unsigned n_silent_closes; /* handshakes in a row that the peer closed without a reply */
    /* Chooses the error message for a peer that keeps disconnecting during the handshake. The
     * client then sends PING first. A peer that replies and still disconnects is an unsupported
     * proxy, such as twemproxy. A peer that does not reply may be a proxy whose server is down. */
    enum { PAWLI_PING_NONE, PAWLI_PING_SENT, PAWLI_PING_ANSWERED } proxy_test;
    /* The error of the last failed connection attempt. The same error is logged again only at debug
     * level, so an owner can preset this to silence an error that it expects. */
    int logged_error;
    char reason[PAWLI_REDIS_DETAIL]; /* text of the latest error; set by pawli_conn_error() */
    char detail[PAWLI_REDIS_DETAIL]; /* error message that belongs to the code in `status` */
};

/* Initializes @conn without any I/O. Call pawli_conn_start() to connect. */
void pawli_conn_init(struct pawli_conn *conn, struct pawli_conn_config *config,
                     const struct pawli_endpoint *endpoint);
/* Closes the connection without calling on_state, and sets its status to PAWL_ECLOSED. Must not be
 * called from the connection's own callbacks. */
void pawli_conn_destroy(struct pawli_conn *conn);

void pawli_conn_start(struct pawli_conn *conn);
/* Closes the current socket and dials @endpoint without any backoff. May be called from on_reply,
 * and from on_state after a failure. A caller that does so must limit the rate of attempts itself,
 * or it would reconnect in a tight loop. */
void pawli_conn_retarget(struct pawli_conn *conn, const struct pawli_endpoint *endpoint);
/* Reports an error for a connection that has no address to dial yet, as when no sentinel replies.
 * The connection stays down until pawli_conn_retarget(). */
void pawli_conn_set_down(struct pawli_conn *conn, int code, const char *detail);
/* Writes the commands in conn->out to the socket. Call it once per loop iteration. */
void pawli_conn_flush(struct pawli_conn *conn);
/* Sets the reply timeout. @sent_ns is the send time of the oldest command that still has no reply,
 * or PAWLI_NEVER if there is none. The connection is dropped command_timeout_ms after @sent_ns. */
void pawli_conn_expect_reply(struct pawli_conn *conn, int64_t sent_ns);

/* Returns true if the connection is ready but the credentials have changed since its last AUTH. The
 * owner should then send AUTH again. */
bool pawli_conn_needs_auth(const struct pawli_conn *conn);
int pawli_conn_encode_auth(struct pawli_conn *conn);
/* Checks the reply to an AUTH that was sent after a change of credentials. Returns false if the
 * server rejected it. The connection then stays open with its previous login. */
bool pawli_conn_reauthenticated(struct pawli_conn *conn, const redisReply *reply);

/* Describes the current outage. Its error stays 0 until a connection attempt has failed, because a
 * connection that was merely dropped is usually back at once. */
struct pawli_outage pawli_conn_outage(const struct pawli_conn *conn);
/* Returns a message that explains why the connection is not ready, or "" if it is ready. */
const char *pawli_conn_detail(const struct pawli_conn *conn);
/* Records the reason for an error that a callback is about to return. Returns @code. */
int pawli_conn_error(struct pawli_conn *conn, int code, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
/* Like pawli_conn_error(), with the code and text of an error reply to @command. */
int pawli_conn_rejected(struct pawli_conn *conn, const char *command, const redisReply *reply);
void pawli_conn_log(const struct pawli_conn *conn, enum pawl_log_level level, const char *format,
                    ...) __attribute__((format(printf, 3, 4)));

#endif
