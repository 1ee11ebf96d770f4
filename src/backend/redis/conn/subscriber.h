/* A Pub/Sub connection that detects a dead server with PING. Subscriptions do not survive a
 * reconnect, so the owner must subscribe again in on_state. Runs on the event loop. */
#ifndef PAWLI_REDIS_CONN_SUBSCRIBER_H
#define PAWLI_REDIS_CONN_SUBSCRIBER_H

#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "net/endpoint.h"

struct pawli_subscriber {
    struct pawli_conn conn;
    /* Set by the owner. Called with 0 when the connection is ready, or with an error when it fails.
     * The owner must not set conn.on_state, which the subscriber uses itself. */
    void (*on_state)(struct pawli_subscriber *subscriber, int code);
    /* Called for each published message; @channel and @payload are string replies. Also called with
     * a NULL @payload when the server confirms a SUBSCRIBE to @channel. */
    void (*on_message)(struct pawli_subscriber *subscriber, const redisReply *channel,
                       const redisReply *payload);
    /* Called for an error reply. Returns 0, or the result of pawli_conn_error() to drop the
     * connection. */
    int (*on_error)(struct pawli_subscriber *subscriber, const redisReply *reply);

    int64_t ping_due_ns;
};

/* Initializes @subscriber, which must be zeroed. To connect and to write, pass its conn to
 * pawli_conn_start() and pawli_conn_flush(). */
void pawli_subscriber_init(struct pawli_subscriber *subscriber, struct pawli_conn_config *config,
                           const struct pawli_endpoint *endpoint);
void pawli_subscriber_destroy(struct pawli_subscriber *subscriber);

/* Sends a command such as SUBSCRIBE. @channel may be NULL. Does nothing while disconnected. */
void pawli_subscriber_send(struct pawli_subscriber *subscriber, const char *command,
                           const char *channel);
/* Sends a PING if the last reply is 5 s old, to detect a dead connection. Call it regularly while
 * messages are expected. */
void pawli_subscriber_check(struct pawli_subscriber *subscriber);

#endif
