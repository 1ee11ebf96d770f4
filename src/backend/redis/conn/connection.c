/* A connection: its state, bytes in and out, its end, and when the next attempt is due. What
 * requests mean is request.c's. */
#include <assert.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "backend/redis/node.h"
#include "util/printable.h"

#define READ_SIZE 16384

int pawli_redis_why(struct pawli_node *node, int code, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(node->detail, sizeof node->detail, format, args);
    va_end(args);
    return code;
}

void pawli_redis_enter(struct pawli_node *node, enum pawli_redis_state state)
{
    static const char *const names[] = { "down",  "resolving", "connecting", "tls",
                                         "login", "ready",     "closed" };

    assert(node->state != PAWLI_REDIS_CLOSED);
    pawli_redis_log(node, PAWL_LOG_DEBUG, "redis: %s, was %s", names[state], names[node->state]);
    node->state = state;
}

void pawli_redis_close_stream(struct pawli_node *node, bool reset)
{
    pawli_loop_unwatch(&node->watch);
    pawli_stream_close(&node->stream, reset);
    pawli_replies_destroy(&node->replies);
    pawli_buf_clear(&node->out);
    node->n_queued = 0;
    node->n_handed = 0;
    node->n_passed = 0;
    node->blocked = false;
    node->heard = false;
}

void pawli_redis_hang_up(struct pawli_node *node, bool reset)
{
    pawli_redis_close_stream(node, reset);
    pawli_loop_timer_clear(node->loop, &node->timer);
    node->addr = NULL;
    /* An answered lookup has served; one under way goes on, a slow name server must not be asked
     * anew for each attempt. Nor for the next one, if its answer came while this one was busy with
     * an old address. */
    if (node->resolve != NULL && pawli_resolve_is_done(node->resolve) &&
        (node->looked_up || node->state == PAWLI_REDIS_READY)) {
        pawli_resolve_free(node->resolve);
        node->resolve = NULL;
    }
}

void pawli_redis_retry_later(struct pawli_node *node)
{
    int64_t delay_ns = pawli_backoff_next_ns(&node->backoff);

    pawli_redis_enter(node, PAWLI_REDIS_DOWN);
    pawli_loop_timer_set(node->loop, &node->timer, pawli_loop_now_ns(node->loop) + delay_ns);
}

/* The usable connection is lost; @node->detail says why. Tried again at once, unless it did not
 * live long: a server that drops each login must not be hammered. */
static void connection_lost(struct pawli_node *node, int code)
{
    int64_t lived_ns = pawli_loop_now_ns(node->loop) - node->ready_ns;
    /* Many servers close what is idle. If there is more to it, the next attempt says so. */
    bool idle = pawli_redis_deadline_ns(node) == PAWLI_NEVER;

    pawli_redis_cut(node);
    pawli_redis_hang_up(node, true);
    node->why = code;
    if (lived_ns >= node->opts->retry_max_ms * PAWLI_NS_PER_MS) {
        pawli_backoff_reset(&node->backoff);
        pawli_redis_enter(node, PAWLI_REDIS_DOWN);
        node->at_once = true;
        pawli_loop_timer_set(node->loop, &node->timer, pawli_loop_now_ns(node->loop));
    } else {
        pawli_redis_retry_later(node);
        pawli_redis_unusable(node);
    }
    pawli_redis_log(node, idle ? PAWL_LOG_INFO : PAWL_LOG_WARN, "redis: connection lost: %s",
                    node->detail);
    node->events.state(node->events.arg, code, node->detail);
}

static void failed(struct pawli_node *node, int code)
{
    if (node->state == PAWLI_REDIS_READY)
        connection_lost(node, code);
    else
        pawli_redis_address_failed(node, code);
}

int pawli_redis_watch(struct pawli_node *node, unsigned what)
{
    int rc = pawli_loop_watch(node->loop, &node->watch, node->stream.fd, what);

    return rc < 0 ? pawli_redis_why(node, rc, "the connection cannot be watched") : 0;
}

/* ---- bytes ---- */

/* A read or write failed. Before the peer has said a word, the likely reason is a proxy or tunnel
 * whose server is down, or TLS: a server that wants a client certificate says so only after the
 * handshake, and the alert may be lost in RST. */
static int stream_failed(struct pawli_node *node, int code)
{
    const char *hint = "";

    if (!node->heard && node->url.tls && code == PAWL_ECONNECT) {
        hint = " right after the TLS handshake (is the server behind a proxy down? if it asks "
               "for a client certificate, set cert_file)";
        code = PAWL_ETLS;
    } else if (!node->heard && !node->url.tls && node->url.path == NULL) {
        hint = " (a proxy closes so if the server behind it is down, or at an unknown command; "
               "if the port expects TLS, use rediss://)";
    }
    return pawli_redis_why(node, code, "%s%s", node->stream.reason, hint);
}

int pawli_redis_write_out(struct pawli_node *node)
{
    ssize_t n = 1;

    while (n > 0 && pawli_buf_len(&node->out) > 0) {
        n = pawli_stream_write(&node->stream, pawli_buf_data(&node->out),
                               pawli_buf_len(&node->out));
        if (n < 0)
            return stream_failed(node, (int)n);
        pawli_buf_consume(&node->out, (size_t)n);
        node->n_handed += (uint64_t)n;
    }
    if (pawli_buf_len(&node->out) == 0)
        pawli_buf_clear(&node->out);
    node->blocked = n == 0;
    return pawli_redis_watch(node, PAWLI_IN | (node->blocked ? node->stream.want : 0u));
}

void pawli_redis_write(struct pawli_node *node)
{
    int rc;

    if (node->state != PAWLI_REDIS_READY || node->blocked || pawli_buf_len(&node->out) == 0)
        return;
    rc = pawli_redis_write_out(node);
    if (rc < 0)
        failed(node, rc);
}

static int logged_in(struct pawli_node *node)
{
    pawli_redis_enter(node, PAWLI_REDIS_READY);
    pawli_redis_keep_addresses(node);
    node->ready_ns = pawli_loop_now_ns(node->loop);
    node->stats.connects++;
    node->why = 0;
    node->told = 0;
    node->detail[0] = '\0';
    pawli_loop_timer_clear(node->loop, &node->timer);
    /* A jump may end holds, which are given back at once: the timer is theirs from here. */
    pawli_redis_saw_time(node, node->login_us, node->login_sent_ns);
    pawli_redis_subscriber_follow(node);
    /* The engine resubmits failed renewals and releases here. Open the window afterwards, so that
     * they precede the acquires that were queued during the reconnect. */
    node->events.state(node->events.arg, 0, "");
    pawli_redis_usable(node);
    return 0;
}

static int use_reply(struct pawli_node *node, redisReply *reply)
{
    int rc;

    if (node->state == PAWLI_REDIS_READY)
        return pawli_redis_replied(node, reply);
    rc = pawli_redis_login_reply(node, reply);
    return rc == 1 ? logged_in(node) : rc;
}

static int use_replies(struct pawli_node *node)
{
    redisReply *reply;
    int rc;

    for (;;) {
        rc = pawli_replies_next(&node->replies, &reply);
        if (rc < 0)
            return pawli_redis_why(node, rc,
                                   rc == PAWL_ENOMEM
                                       ? "no memory for a reply"
                                       : "the peer does not speak the Redis protocol");
        if (reply == NULL)
            return 0;
        rc = use_reply(node, reply);
        pawli_replies_drop(&node->replies);
        if (rc < 0)
            return rc;
    }
}

/* The first bytes tell what sits behind a port. */
static int check_first(struct pawli_node *node, const char *data, size_t len)
{
    char text[PAWLI_PRINTABLE_LEN];

    if (node->heard)
        return 0;
    node->heard = true;
    if (strchr("+-:$*", data[0]) != NULL && data[0] != '\0')
        return 0;
    if (data[0] == 0x15 && !node->url.tls)
        return pawli_redis_why(node, PAWL_EPROTOCOL, "the port speaks TLS; use rediss://");
    return pawli_redis_why(node, PAWL_EPROTOCOL,
                           "the peer does not speak the Redis protocol; it said %s",
                           pawli_printable(data, len < 24 ? len : 24, text));
}

int pawli_redis_read_in(struct pawli_node *node)
{
    char data[READ_SIZE];
    ssize_t n;
    int rc;

    for (;;) {
        n = pawli_stream_read(&node->stream, data, sizeof data);
        if (n == 0)
            return 0;
        if (n < 0)
            return stream_failed(node, (int)n);
        rc = check_first(node, data, (size_t)n);
        if (rc == 0) {
            rc = pawli_replies_feed(&node->replies, data, (size_t)n);
            if (rc < 0)
                pawli_redis_why(node, rc,
                                rc == PAWL_ENOMEM ? "no memory for a reply"
                                                  : "a reply is larger than any that pawl asks "
                                                    "for");
        }
        if (rc == 0)
            rc = use_replies(node);
        if (rc < 0)
            return rc;
        if ((size_t)n < sizeof data && node->stream.tls == NULL)
            return 0; /* drained; level-triggered if not */
    }
}

/* ---- what the loop tells ---- */

static void check_deadline(struct pawli_node *node)
{
    int64_t deadline_ns = pawli_redis_deadline_ns(node);

    if (deadline_ns > pawli_loop_now_ns(node->loop)) {
        if (deadline_ns != PAWLI_NEVER)
            pawli_loop_timer_set(node->loop, &node->timer, deadline_ns);
        return;
    }
    connection_lost(node, pawli_redis_why(node, PAWL_ECONNECT, "no answer within %lld ms",
                                          (long long)node->opts->command_timeout_ms));
}

void pawli_redis_timer(struct pawli_timer *timer)
{
    struct pawli_node *node = PAWLI_CONTAINER(timer, struct pawli_node, timer);

    if (node->state == PAWLI_REDIS_DOWN)
        pawli_redis_attempt(node);
    else if (node->state == PAWLI_REDIS_READY)
        check_deadline(node);
    else
        pawli_redis_attempt_late(node);
}

void pawli_redis_ready(struct pawli_watch *watched, unsigned what)
{
    struct pawli_node *node = PAWLI_CONTAINER(watched, struct pawli_node, watch);
    int rc = 0;

    (void)what;
    if (node->state == PAWLI_REDIS_CONNECTING || node->state == PAWLI_REDIS_TLS) {
        pawli_redis_go_on(node);
        return;
    }
    rc = pawli_redis_read_in(node);
    if (rc == 0 && node->blocked)
        rc = pawli_redis_write_out(node);
    if (rc < 0)
        failed(node, rc);
}
