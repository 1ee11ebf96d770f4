/* One primary as the lock protocol sees it: script requests, handoff notifications and the server's
 * clock. A topology owns the nodes. Except for pawli_node_new(), everything runs on the loop. */
#ifndef PAWLI_REDIS_NODE_NODE_H
#define PAWLI_REDIS_NODE_NODE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/conn/server_clock.h"
#include "backend/redis/conn/subscriber.h"
#include "backend/redis/node/barrier.h"
#include "backend/redis/node/switchover.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/node/replicas.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "net/endpoint.h"
#include "util/instant.h"

struct pawli_node;

enum pawli_error_action {
    PAWLI_ACTION_FAIL,      /* complete the request with the error */
    PAWLI_ACTION_RECONNECT, /* the same, and drop the connection */
    PAWLI_ACTION_REROUTED   /* the hook has taken over the request and will submit it again */
};

/* Decides what follows a server error, whose text is in req->reply.server_error. Rerouting is safe
 * only if the class of req->reply.code is not PAWL_CLASS_INDETERMINATE. */
struct pawli_error_hook {
    enum pawli_error_action (*decide)(void *arg, struct pawli_node *node, struct pawli_request *req,
                                      enum pawli_redis_error_kind kind);
    /* If set, it replaces the state event. */
    void (*state)(void *arg, struct pawli_node *node, int code);
    void *arg;
};

enum pawli_subscription {
    PAWLI_SUBSCRIPTION_UNUSED,
    PAWLI_SUBSCRIPTION_PENDING,
    PAWLI_SUBSCRIPTION_ACTIVE,
    PAWLI_SUBSCRIPTION_POLLING /* SUBSCRIBE is refused, or the scripts would not see it */
};

struct pawli_node {
    struct pawli_conn_config *config;
    struct pawli_node_events events;
    struct pawli_error_hook hook;
    struct pawli_tenure tenure; /* the topology keeps it up to date */

    struct pawli_pipeline pipeline;
    struct pawli_pipeline_call auth;
    bool authenticating;
    struct pawli_barrier barrier;
    struct pawli_switchover switchover;
    struct pawli_replica_survey survey;      /* for diagnose */
    struct pawli_preflight server;           /* of the latest handshake */
    char previous_run_id[PAWLI_RUN_ID_SIZE]; /* to which a new handshake is compared */
    struct pawli_server_clock clock;
    int64_t max_deadline_us;          /* of all requests sent so far, in server time */
    uint64_t resent_release_offset;   /* end_offset of the last release that was resent */
    uint64_t eval_offsets[PAWLI_OPS]; /* end_offset of the last request with its script's text */
    int64_t refusing_since_ns; /* every acquire on this connection since then was refused; or 0 */
    bool saw_crossslot; /* Sharding proxies enforce hash slots without reporting cluster mode. */

    struct pawli_subscriber subscriber;
    enum pawli_subscription subscription;
    int64_t subscription_ns; /* when that last changed */
    const char *channel;     /* points into config->polling_name */
    /* The channel or the polling name, even while disconnected. NULL before the first wait. */
    const char *subscriber_name;
    uint8_t shard_channels[PAWLI_SLOTS / 8]; /* one bit for each subscribed slot */
    size_t n_shard_channels;
};

/* ---- For the lock protocol ---- */

/* Sends @req. It waits for a running connection attempt, but fails between attempts. */
void pawli_node_submit(struct pawli_node *node, struct pawli_request *req);
/* Cancels @req without calling done. Returns false if the server may have received it. */
bool pawli_request_withdraw(struct pawli_request *req);

/* Returns the channel on which this client's waiters are notified, valid as long as the config. It
 * has a leading '~' if waiters must poll. Returns NULL until the
 * subscriber event reports the subscription, which the first call starts. */
const char *pawli_node_subscriber(struct pawli_node *node);
/* Tests whether pawli_node_subscriber() would return a name, without starting the subscription. */
bool pawli_node_is_subscribed(const struct pawli_node *node);
/* In a cluster, subscribes to the shard channel of @slot. Repeat it after each subscriber event. */
void pawli_node_subscribe_to_slot(struct pawli_node *node, uint16_t slot);

/* Returns an upper bound of the server time at CLOCK_BOOTTIME @at_ns, or 0 if it is unknown. */
int64_t pawli_node_server_us(const struct pawli_node *node, int64_t at_ns);
/* Returns the last round trip if it was so slow that the wait queue must allow for it, or 0. */
int64_t pawli_node_latency_us(const struct pawli_node *node);
/* Tests whether all keys of a request must be in the same hash slot. */
bool pawli_node_enforces_slots(const struct pawli_node *node);
/* These explain why the URL parameter cannot work on this node, or return NULL. Static strings. */
const char *pawli_node_recovery_obstacle(const struct pawli_node *node);
const char *pawli_node_acks_obstacle(const struct pawli_node *node);
bool pawli_node_is_up(const struct pawli_node *node);
/* Explains why the node is not connected or not confirmed, or waits for replicas; otherwise "". */
const char *pawli_node_detail(const struct pawli_node *node);

/* ---- For topologies ---- */

/* On Sentinel and Cluster, how long clients may still use an old primary after the first request
 * to the new one. A recovery lasts this much longer than the period. */
#define PAWLI_FAILOVER_MARGIN_MS 2000

/* Borrows @config, copies the other arguments and does no I/O. Returns NULL if memory runs out. */
struct pawli_node *pawli_node_new(struct pawli_conn_config *config,
                                  const struct pawli_endpoint *endpoint,
                                  const struct pawli_node_events *events,
                                  struct pawli_error_hook hook);
/* Fails all outstanding requests, then frees the node. */
void pawli_node_free(struct pawli_node *node);
/* Returns the command connection, to start it, retarget it or read its status. The subscriber
 * follows it automatically. */
struct pawli_conn *pawli_node_conn(struct pawli_node *node);
/* Lets the node grant and renew locks for @duration_ns after @proof, the time at which the topology
 * requested its evidence that this server is the primary. */
void pawli_node_confirm(struct pawli_node *node, struct pawli_instant proof, int64_t duration_ns);
/* Tests whether the tenure lets the node grant and renew locks now. */
bool pawli_node_is_confirmed(const struct pawli_node *node);
/* Returns false if the latest handshake found another process than @run_id, which may be "". */
bool pawli_node_may_be_process(const struct pawli_node *node, const char *run_id);
/* Submits a request that the error hook has taken over, and keeps req->routing. */
void pawli_node_resubmit(struct pawli_node *node, struct pawli_request *req);
/* Writes what was submitted in this loop iteration. */
void pawli_node_flush(struct pawli_node *node);

#endif
