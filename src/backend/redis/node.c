/* The backend's table for Redis, and how a node is made and closed. */
#include "backend/redis/node.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "backend/credentials.h"
#include "util/random.h"

void pawli_redis_log(struct pawli_node *node, enum pawl_log_level level, const char *format, ...)
{
    char line[PAWLI_REDIS_DETAIL + 128];
    va_list args;

    if (node->events.log == NULL || (int)level > node->opts->log_level)
        return;
    va_start(args, format);
    (void)vsnprintf(line, sizeof line, format, args);
    va_end(args);
    node->events.log(node->events.arg, level, line);
}

static void soon_fired(struct pawli_timer *timer)
{
    pawli_redis_answer(PAWLI_CONTAINER(timer, struct pawli_node, soon));
}

static int reserve_timers(struct pawli_node *node)
{
    int rc = pawli_loop_timer_reserve(node->loop);

    if (rc < 0)
        return rc;
    rc = pawli_loop_timer_reserve(node->loop);
    if (rc < 0)
        pawli_loop_timer_unreserve(node->loop);
    return rc;
}

static void node_init(struct pawli_node *node)
{
    uint64_t seed = 0;

    if (pawli_random_bytes(&seed, sizeof seed) < 0 || seed == 0)
        seed = (uint64_t)(uintptr_t)node;
    pawli_backoff_init(&node->backoff, node->opts->retry_min_ms, node->opts->retry_max_ms, seed);
    pawli_stream_init(&node->stream);
    pawli_buf_init(&node->out);
    for (int priority = 0; priority < PAWLI_PRIORITIES; priority++)
        pawli_list_init(&node->waiting[priority]);
    pawli_list_init(&node->inflight);
    pawli_list_init(&node->answered);
    node->watch.ready = pawli_redis_ready;
    node->timer.fire = pawli_redis_timer;
    node->soon.fire = soon_fired;
    node->why = PAWL_BUSY;
    node->at_once = true;
}

struct pawli_node *pawli_redis_node_new(struct pawli_loop *loop,
                                        const struct pawl_client_options *opts)
{
    struct pawli_node *node = calloc(1, sizeof *node);

    if (node == NULL)
        return NULL;
    node->loop = loop;
    node->opts = opts;
    node_init(node);
    if (reserve_timers(node) < 0) {
        free(node);
        return NULL;
    }
    return node;
}

void pawli_redis_node_free(struct pawli_node *node)
{
    if (node == NULL)
        return;
    pawli_loop_timer_clear(node->loop, &node->timer);
    pawli_loop_timer_clear(node->loop, &node->soon);
    pawli_loop_timer_unreserve(node->loop);
    pawli_loop_timer_unreserve(node->loop);
    pawli_resolve_free(node->resolve);
    pawli_resolve_free(node->known);
    pawli_buf_destroy(&node->out);
    pawli_redis_url_destroy(&node->url);
    pawli_trust_store_destroy(&node->roots);
    free(node);
}

/* From here on what the environment or the file says now stands in place of the URL's password. A
 * pipe can be read only once. */
static int keep_secret(struct pawli_node *node, char *detail, size_t detail_len)
{
    const char *env = node->opts->password_env;
    const char *file = node->opts->password_file;
    char *password = NULL;
    int rc = 0;

    if (env != NULL)
        rc = pawli_redis_env_secret(env, detail, detail_len, &password);
    else if (file != NULL)
        rc = pawli_redis_file_secret(file, detail, detail_len, &password);
    if (file != NULL && !pawli_redis_secret_flows(file))
        node->password_file = file;
    if (password != NULL) {
        pawli_secret_free(node->url.password);
        node->url.password = password;
    }
    return rc;
}

/* A user without a password would be left out of the login, which then were somebody else's; and
 * some write redis://password@host. */
static int check_secret(const struct pawli_node *node, char *detail, size_t detail_len)
{
    if ((node->opts->username == NULL && node->url.username == NULL) ||
        node->opts->password != NULL || node->url.password != NULL)
        return 0;
    (void)snprintf(detail, detail_len,
                   "a user name needs a password: by an option, or in the URL after ':' (for a "
                   "password alone write ':password@'; for an empty one 'user:@')");
    return node->opts->username != NULL ? PAWL_EINVAL : PAWL_EURL;
}

static int redis_open(const char *url, const struct pawl_client_options *opts,
                      struct pawli_loop *loop, const struct pawli_node_events *events, char *detail,
                      size_t detail_len, struct pawli_node **ret_node)
{
    struct pawli_node *node = pawli_redis_node_new(loop, opts);
    int rc;

    if (node == NULL)
        return PAWL_ENOMEM;
    node->events = *events;
    rc = pawli_redis_url_parse(url, &node->url, detail, detail_len);
    if (rc == 0)
        rc = keep_secret(node, detail, detail_len);
    if (rc == 0)
        rc = check_secret(node, detail, detail_len);
    if (rc < 0) {
        pawli_redis_node_free(node);
        return rc;
    }
    /* Here the caller's thread waits for it, later it would be the one that renews. */
    if (node->url.tls && opts->ca_file == NULL && (opts->flags & PAWL_TLS_INSECURE) == 0)
        (void)pawli_trust_store_get(&node->roots);
    *ret_node = node;
    return 0;
}

static void redis_start(struct pawli_node *node)
{
    pawli_redis_attempt(node);
}

static void redis_flush(struct pawli_node *node)
{
    pawli_redis_write(node);
    if (node->subscriber != NULL)
        pawli_redis_write(node->subscriber);
}

static void redis_await(struct pawli_node *node)
{
    if (node->state != PAWLI_REDIS_READY || node->blocked)
        return;
    node->stream.patient = true;
    pawli_redis_ready(&node->watch, PAWLI_IN);
}

static void redis_close(struct pawli_node *node)
{
    if (node == NULL)
        return;
    pawli_redis_subscriber_close(node);
    pawli_redis_cut(node);
    node->why = PAWL_ECLOSED;
    (void)pawli_redis_why(node, 0, "the client is closed");
    pawli_redis_unusable(node);
    pawli_redis_hang_up(node, false);
    pawli_redis_enter(node, PAWLI_REDIS_CLOSED);
    while (!pawli_list_empty(&node->answered))
        pawli_redis_answer(node);
    pawli_redis_node_free(node);
}

/* ---- the server's clock ---- */

void pawli_redis_saw_time(struct pawli_node *node, int64_t server_us, int64_t sent_ns)
{
    int64_t by_ms = pawli_server_clock_observe(&node->offset, server_us, sent_ns,
                                               pawli_loop_now_ns(node->loop));

    if (by_ms == 0)
        return;
    pawli_redis_log(node, PAWL_LOG_WARN, "redis: the server's clock moved by %lld ms against ours",
                    (long long)by_ms);
    node->events.clock_jump(node->events.arg, by_ms);
}

static int64_t redis_server_us(const struct pawli_node *node, int64_t at_ns)
{
    return pawli_server_clock_us(&node->offset, at_ns, 0);
}

/* ---- the table ---- */

static bool redis_one_slot(const struct pawli_node *node)
{
    return node->one_slot_until_ns != 0 && pawli_loop_now_ns(node->loop) < node->one_slot_until_ns;
}

static int redis_status(const struct pawli_node *node, char *detail, size_t detail_len)
{
    int code = node->state == PAWLI_REDIS_READY ? 0 : node->why;

    (void)snprintf(detail, detail_len, "%s", code < 0 ? node->detail : "");
    return code;
}

static const char *redis_detail(const struct pawli_node *node)
{
    return node->detail;
}

static void redis_stats(const struct pawli_node *node, struct pawli_node_stats *ret_stats)
{
    *ret_stats = node->stats;
}

static const char *const schemes[] = { "redis", "rediss", "redis+unix", NULL };

const struct pawli_node_ops pawli_backend_redis = {
    .schemes = schemes,
    .redact_url = pawli_redis_url_redact,
    .open = redis_open,
    .start = redis_start,
    .submit = pawli_redis_submit,
    .flush = redis_flush,
    .await = redis_await,
    .withdraw = pawli_redis_withdraw,
    .subscriber = pawli_redis_subscriber,
    .listen = pawli_redis_listen,
    .server_us = redis_server_us,
    .one_slot = redis_one_slot,
    .status = redis_status,
    .detail = redis_detail,
    .stats = redis_stats,
    .close = redis_close,
};
