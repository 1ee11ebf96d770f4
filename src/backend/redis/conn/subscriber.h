/* A pub/sub connection that detects a dead server with PING. Subscriptions do not survive a
 * reconnect: the owner subscribes again in on_state. Runs on the loop. */
#ifndef PAWLI_REDIS_CONN_SUBSCRIBER_H
#define PAWLI_REDIS_CONN_SUBSCRIBER_H

#include <stdint.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "net/endpoint.h"

struct pawli_subscriber {
    struct pawli_conn conn;
    /* Set by the owner. Like conn.on_state, which the subscriber uses itself. */
    void (*on_state)(struct pawli_subscriber *subscriber, int code);
    /* Both replies are strings. A NULL @payload confirms the subscription to @channel. */
    void (*on_message)(struct pawli_subscriber *subscriber, const redisReply *channel,
                       const redisReply *payload);
    /* Gets an error reply. Returns 0, or pawli_conn_error() to drop the connection. */
    int (*on_error)(struct pawli_subscriber *subscriber, const redisReply *reply);

    int64_t ping_due_ns;
};

/* @subscriber must be zeroed. Start and flush it through its conn. */
void pawli_subscriber_init(struct pawli_subscriber *subscriber, struct pawli_conn_config *config,
                           const struct pawli_endpoint *endpoint);
void pawli_subscriber_destroy(struct pawli_subscriber *subscriber);

/* Sends a command such as SUBSCRIBE. @channel may be NULL. Does nothing while disconnected. */
void pawli_subscriber_send(struct pawli_subscriber *subscriber, const char *command,
                           const char *channel);
/* Sends a PING if one is due. Call it regularly while messages are expected. */
void pawli_subscriber_check(struct pawli_subscriber *subscriber);

#endif
