/* The subscriber: a connection of its own on which the server tells this client's waiters of their
 * grants. It is a node like the one for commands, made by the same steps, that carries one
 * subscription instead of requests. */
#include "backend/redis/node.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/redis/conn/errors.h"
#include "backend/redis/lock/redisson.h"
#include "util/printable.h"
#include "util/random.h"

#define PING_NS INT64_C(5000000000) /* a dead peer is noticed by then and command_timeout_ms */

static void set_up(struct pawli_node *parent, bool up)
{
    if (parent->subscriber_up == up)
        return;
    parent->subscriber_up = up;
    parent->events.subscriber(parent->events.arg, up);
}

static int say(struct pawli_node *subscriber, const char *word, const char *arg, size_t arg_len)
{
    struct pawli_command cmd;

    pawli_command_begin(&cmd, &subscriber->out, arg == NULL ? 1 : 2);
    pawli_command_text(&cmd, word);
    if (arg != NULL)
        pawli_command_arg(&cmd, arg, arg_len);
    if (pawli_command_end(&cmd) < 0)
        return PAWL_ENOMEM;
    if (subscriber->subscriber_deadline_ns != PAWLI_NEVER)
        return 0; /* an older one is unanswered: its time counts */
    subscriber->subscriber_deadline_ns = pawli_loop_now_ns(subscriber->loop) +
                                         subscriber->opts->command_timeout_ms * PAWLI_NS_PER_MS;
    pawli_loop_timer_set(subscriber->loop, &subscriber->timer, subscriber->subscriber_deadline_ns);
    return 0;
}

static void ping(struct pawli_timer *timer)
{
    struct pawli_node *subscriber = PAWLI_CONTAINER(timer, struct pawli_node, soon);

    if (subscriber->state == PAWLI_REDIS_READY)
        (void)say(subscriber, "PING", NULL, 0);
}

/* ---- what the connection tells ---- */

static void on_state(void *arg, int code, const char *detail)
{
    struct pawli_node *subscriber = arg;

    (void)detail;
    if (code == 0) {
        (void)say(subscriber, "SUBSCRIBE", subscriber->parent->subscriber_name,
                  strlen(subscriber->parent->subscriber_name));
        return;
    }
    pawli_loop_timer_clear(subscriber->loop, &subscriber->soon);
    subscriber->subscriber_deadline_ns = PAWLI_NEVER;
    subscriber->parent->subscriber_refused = false;
    set_up(subscriber->parent, false);
}

static void on_clock_jump(void *arg, int64_t by_ms)
{
    (void)arg; /* the other connection notices it as well */
    (void)by_ms;
}

static void on_log(void *arg, enum pawl_log_level level, const char *line)
{
    const struct pawli_node *subscriber = arg;

    subscriber->parent->events.log(subscriber->parent->events.arg, level, line);
}

/* ---- replies and messages ---- */

static bool is_text(const redisReply *reply, size_t i)
{
    return i < reply->elements && reply->element[i]->type == REDIS_REPLY_STRING;
}

static bool says(const redisReply *reply, const char *word)
{
    return reply->type == REDIS_REPLY_ARRAY && is_text(reply, 0) &&
           strcmp(reply->element[0]->str, word) == 0;
}

static void freed(struct pawli_node *parent, const char *name, size_t len)
{
    parent->events.freed(parent->events.arg, name, len);
}

/* "<hold id> <token>": granted; "try <name>": look. What does not look like that is not for us:
 * anybody may publish. */
static void read_message(struct pawli_node *parent, const redisReply *payload)
{
    char id[PAWLI_ID_LEN + 1];
    char *end;
    unsigned long long token;

    if (payload->len > 4 && memcmp(payload->str, "try ", 4) == 0) {
        freed(parent, payload->str + 4, payload->len - 4);
        return;
    }
    if (payload->len < PAWLI_ID_LEN + 2 || payload->str[PAWLI_ID_LEN] != ' ')
        return;
    memcpy(id, payload->str, PAWLI_ID_LEN);
    id[PAWLI_ID_LEN] = '\0';
    token = strtoull(payload->str + PAWLI_ID_LEN + 1, &end, 10);
    if (*end == '\0' && token > 0)
        parent->events.granted(parent->events.arg, id, token);
}

/* Redisson's clients say that a lock was released; or we can hear them from now on, and may have
 * missed it. */
static void read_channel(struct pawli_node *parent, const redisReply *channel)
{
    struct pawli_redisson_name names[2];
    int n = pawli_redisson_names(channel->str, channel->len, names);

    for (int i = 0; i < n; i++)
        freed(parent, names[i].at, names[i].len);
}

static bool is_subscriber(const struct pawli_node *parent, const redisReply *channel)
{
    return strlen(parent->subscriber_name) == channel->len &&
           memcmp(parent->subscriber_name, channel->str, channel->len) == 0;
}

static void answered(struct pawli_node *subscriber)
{
    subscriber->subscriber_deadline_ns = PAWLI_NEVER;
    pawli_loop_timer_clear(subscriber->loop, &subscriber->timer);
    pawli_loop_timer_set(subscriber->loop, &subscriber->soon,
                         pawli_loop_now_ns(subscriber->loop) + PING_NS);
}

/* Once it stands: to a ping, which is answered by that as well, or to a channel of Redisson's. */
static void refused_later(struct pawli_node *subscriber, const redisReply *reply)
{
    char text[PAWLI_PRINTABLE_LEN];

    answered(subscriber);
    if ((subscriber->opts->flags & PAWL_INTEROP_REDISSON) != 0)
        pawli_redis_log(subscriber->parent, PAWL_LOG_WARN,
                        "redis: Redisson's channels cannot be heard (%s); waiters ask instead",
                        pawli_printable(reply->str, reply->len, text));
}

/* The server does not let this user subscribe: waiters have to ask. */
static int refused(struct pawli_node *subscriber, const redisReply *reply)
{
    struct pawli_node *parent = subscriber->parent;
    char text[PAWLI_PRINTABLE_LEN];
    int code = pawli_redis_error(reply->str, reply->len);

    if (parent->subscriber_up) {
        refused_later(subscriber, reply);
        return 0;
    }
    /* A proxy that knows no channels says so in words of its own. */
    if (code != PAWL_ENOPERM && code != PAWL_ESERVER)
        return pawli_redis_why(subscriber, code, "SUBSCRIBE was refused");
    pawli_redis_log(parent, PAWL_LOG_WARN,
                    "redis: SUBSCRIBE is not permitted (%s); waiters ask instead of being told",
                    pawli_printable(reply->str, reply->len, text));
    answered(subscriber);
    parent->subscriber_refused = true;
    set_up(parent, true);
    return 0;
}

int pawli_redis_subscriber_reply(struct pawli_node *subscriber, const redisReply *reply)
{
    if (reply->type == REDIS_REPLY_ERROR)
        return refused(subscriber, reply);
    if (says(reply, "message") && reply->elements == 3 && is_text(reply, 1) && is_text(reply, 2)) {
        if (is_subscriber(subscriber->parent, reply->element[1]))
            read_message(subscriber->parent, reply->element[2]);
        else
            read_channel(subscriber->parent, reply->element[1]);
    } else if (says(reply, "subscribe") && is_text(reply, 1)) {
        answered(subscriber);
        if (is_subscriber(subscriber->parent, reply->element[1]))
            set_up(subscriber->parent, true);
        else
            read_channel(subscriber->parent, reply->element[1]);
    } else if (says(reply, "pong") || says(reply, "unsubscribe") ||
               reply->type == REDIS_REPLY_STATUS) { /* PONG, where nothing is subscribed */
        answered(subscriber);
    }
    return 0;
}

/* ---- making and ending it ---- */

static int make_name(struct pawli_node *parent)
{
    const char *prefix = parent->opts->prefix == NULL ? "" : parent->opts->prefix;
    char id[PAWLI_ID_LEN + 1];
    size_t len = strlen(prefix) + 7 + PAWLI_ID_LEN + 2;
    int rc = pawli_random_id(id);

    if (rc < 0)
        return rc;
    parent->polling_name = malloc(len);
    if (parent->polling_name == NULL)
        return PAWL_ENOMEM;
    (void)snprintf(parent->polling_name, len, "~%spawl:i:%s", prefix, id);
    parent->subscriber_name = parent->polling_name + 1;
    return 0;
}

static void begin(struct pawli_node *parent)
{
    struct pawli_node *subscriber;

    if (parent->subscriber_name == NULL && make_name(parent) < 0)
        return;
    subscriber = pawli_redis_node_new(parent->loop, parent->opts);
    if (subscriber == NULL)
        return;
    subscriber->parent = parent;
    subscriber->url = parent->url; /* the parent's: it lives longer */
    subscriber->password_file = parent->password_file;
    subscriber->events.state = on_state;
    subscriber->events.clock_jump = on_clock_jump;
    subscriber->events.log = on_log;
    subscriber->events.arg = subscriber;
    subscriber->soon.fire = ping;
    subscriber->subscriber_deadline_ns = PAWLI_NEVER;
    parent->subscriber = subscriber;
    pawli_redis_attempt(subscriber);
}

const char *pawli_redis_subscriber(struct pawli_node *node)
{
    if (node->subscriber == NULL && node->state == PAWLI_REDIS_READY)
        begin(node);
    if (!node->subscriber_up)
        return NULL;
    return node->subscriber_refused ? node->polling_name : node->subscriber_name;
}

/* After a failover the old server may live on as a replica, and so would a connection to it: but
 * whoever frees a lock at the new one finds nobody there to be told. */
void pawli_redis_subscriber_follow(struct pawli_node *node)
{
    struct pawli_node *subscriber = node->subscriber;

    if (subscriber == NULL || (subscriber->state == PAWLI_REDIS_READY && node->run_id[0] != '\0' &&
                               strcmp(subscriber->run_id, node->run_id) == 0))
        return;
    pawli_redis_hang_up(subscriber, true);
    on_state(subscriber, PAWL_ECONNECT, "");
    pawli_redis_attempt(subscriber);
}

void pawli_redis_listen(struct pawli_node *node, const struct pawli_key *key, bool on)
{
    char channel[PAWLI_REDISSON_CHANNEL];
    size_t len;

    if ((node->opts->flags & PAWL_INTEROP_REDISSON) == 0 || !node->subscriber_up ||
        node->subscriber_refused)
        return;
    len = pawli_redisson_channel(key->name, key->name_len, channel);
    /* Without memory its waiters ask, as they do anyway. */
    (void)say(node->subscriber, on ? "SUBSCRIBE" : "UNSUBSCRIBE", channel, len);
}

void pawli_redis_subscriber_close(struct pawli_node *node)
{
    struct pawli_node *subscriber = node->subscriber;

    if (subscriber != NULL) {
        pawli_redis_hang_up(subscriber, false);
        memset(&subscriber->url, 0, sizeof subscriber->url);
        pawli_redis_node_free(subscriber);
        node->subscriber = NULL;
    }
    free(node->polling_name);
    node->polling_name = NULL;
    node->subscriber_name = NULL;
}
