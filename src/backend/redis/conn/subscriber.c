/* Dispatches Pub/Sub messages, and checks the connection with PING. See subscriber.h. */
#include "backend/redis/conn/subscriber.h"

#include <stdbool.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/resp.h"
#include "net/endpoint.h"
#include "platform/platform.h"
#include "util/list.h"

#define PING_INTERVAL_NS (5000 * PAWLI_NS_PER_MS)

void pawli_subscriber_send(struct pawli_subscriber *subscriber, const char *command,
                           const char *channel)
{
    struct pawli_conn *conn = &subscriber->conn;
    const char *argv[] = { command, channel };

    if (conn->state != PAWLI_CONN_READY)
        return;
    /* An allocation failure needs no handling here: the command is then not sent, its reply times
     * out, and the connection is opened again. */
    (void)pawli_command_append(&conn->out, channel != NULL ? 2 : 1, argv);
    if (conn->reply_deadline_ns == PAWLI_NEVER)
        pawli_conn_expect_reply(conn, pawli_boot_ns());
}

void pawli_subscriber_check(struct pawli_subscriber *subscriber)
{
    if (subscriber->conn.reply_deadline_ns == PAWLI_NEVER &&
        pawli_boot_ns() >= subscriber->ping_due_ns)
        pawli_subscriber_send(subscriber, "PING", NULL);
}

/* Returns true if @reply is a Pub/Sub event of the given @type: an array [type, channel, value]. */
static bool is_event(const redisReply *reply, const char *type)
{
    return reply->elements == 3 && pawli_reply_has(reply, 0, REDIS_REPLY_STRING) &&
           pawli_reply_has(reply, 1, REDIS_REPLY_STRING) &&
           strcmp(reply->element[0]->str, type) == 0;
}

static int on_reply(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_subscriber *subscriber = PAWLI_CONTAINER(conn, struct pawli_subscriber, conn);

    if (is_event(reply, "message") || is_event(reply, "smessage")) {
        if (reply->element[2]->type == REDIS_REPLY_STRING)
            subscriber->on_message(subscriber, reply->element[1], reply->element[2]);
        return 0;
    }
    pawli_conn_expect_reply(conn, PAWLI_NEVER);
    subscriber->ping_due_ns = pawli_boot_ns() + PING_INTERVAL_NS;
    if (is_event(reply, "subscribe"))
        subscriber->on_message(subscriber, reply->element[1], NULL);
    return reply->type == REDIS_REPLY_ERROR ? subscriber->on_error(subscriber, reply) : 0;
}

static void on_state(struct pawli_conn *conn, int code)
{
    struct pawli_subscriber *subscriber = PAWLI_CONTAINER(conn, struct pawli_subscriber, conn);

    subscriber->on_state(subscriber, code);
}

void pawli_subscriber_init(struct pawli_subscriber *subscriber, struct pawli_conn_config *config,
                           const struct pawli_endpoint *endpoint)
{
    subscriber->conn.on_state = on_state;
    subscriber->conn.on_reply = on_reply;
    pawli_conn_init(&subscriber->conn, config, endpoint);
}

void pawli_subscriber_destroy(struct pawli_subscriber *subscriber)
{
    pawli_conn_destroy(&subscriber->conn);
}
