/* An attempt to connect: each of the server's addresses in its turn, TLS, and the login sent. */
#include <stdio.h>
#include <string.h>
#include <sys/un.h>

#include "backend/redis/node.h"
#include "net/tls.h"
#include "util/printable.h"

/* ---- how it fails ---- */

/* Put the address before what went wrong there. */
static void say_where(struct pawli_node *node)
{
    char what[PAWLI_REDIS_DETAIL];
    char where[PAWLI_PRINTABLE_LEN];
    const char *name = node->url.path != NULL ? node->url.path : node->url.host;

    memcpy(what, node->detail, sizeof what);
    pawli_printable(name, strlen(name), where);
    if (node->url.path != NULL)
        pawli_redis_why(node, 0, "%s: %.150s", where, what);
    else
        pawli_redis_why(node, 0, "%s port %u: %.150s", where, (unsigned)node->url.port, what);
}

/* Whoever gives up before anything has failed is told how far it had come. */
static void say_step(struct pawli_node *node, const char *what)
{
    if (node->last_detail[0] != '\0' || node->worst != 0)
        return;
    (void)pawli_redis_why(node, 0, "%s", what);
    say_where(node);
}

/* The attempt failed; @node->detail says why. An outage is told once, not with every attempt. */
static void attempt_failed(struct pawli_node *node, int code)
{
    enum pawl_log_level level = node->told == code ? PAWL_LOG_DEBUG : PAWL_LOG_WARN;

    say_where(node);
    pawli_redis_hang_up(node, true);
    node->why = code;
    pawli_redis_retry_later(node);
    pawli_redis_log(node, level, "redis: cannot connect: %s (%s)", node->detail,
                    pawl_strerror(code));
    node->told = code;
    pawli_redis_unusable(node);
    node->events.state(node->events.arg, code, node->detail);
}

/* Where several addresses have failed, the one that a user can do most about is told. */
static int weight(int code)
{
    if (code == PAWL_ECONNECT || code == PAWL_ESYSTEM)
        return 1;
    return code == PAWL_EREPLICA ? 2 : 3;
}

/* Note why an address did not serve, or bring back what says more. Returns what counts. */
static int weigh(struct pawli_node *node, int code)
{
    if (node->worst != 0 && weight(node->worst) > weight(code)) {
        memcpy(node->detail, node->worst_detail, sizeof node->detail);
        return node->worst;
    }
    memcpy(node->worst_detail, node->detail, sizeof node->detail);
    node->worst = code;
    return code;
}

/* ---- addresses ---- */

static int begin_address(struct pawli_node *node, const struct sockaddr *addr, socklen_t len)
{
    int64_t now_ns = pawli_loop_now_ns(node->loop);
    int64_t share_ns = (node->attempt_deadline_ns - now_ns) / (int64_t)node->n_addrs;
    int rc = pawli_stream_open(&node->stream, addr, len);

    if (node->parent == NULL) {
        memcpy(&node->peer, addr, len);
        node->peer_len = len;
    }
    if (rc < 0)
        return pawli_redis_why(node, rc, "%s", node->stream.reason);
    pawli_redis_enter(node, PAWLI_REDIS_CONNECTING);
    say_step(node, "connect: no answer yet");
    pawli_loop_timer_set(node->loop, &node->timer, now_ns + share_ns);
    return pawli_redis_watch(node, PAWLI_OUT);
}

/* Whoever gives up meanwhile is told of a whole attempt, if there was one: one address says little
 * while others may serve. */
static void leave_address(struct pawli_node *node)
{
    if (node->last_detail[0] != '\0')
        memcpy(node->detail, node->last_detail, sizeof node->detail);
    pawli_redis_close_stream(node, true);
    node->addr = node->addr->ai_next;
    node->n_addrs--;
}

/* Try the address at @node->addr, then those behind it. */
static void try_addresses(struct pawli_node *node)
{
    int rc = PAWL_ECONNECT;

    while (node->addr != NULL) {
        rc = begin_address(node, node->addr->ai_addr, node->addr->ai_addrlen);
        if (rc == 0)
            return;
        /* Where there is no way to begin, say for want of IPv6, nothing is learnt of the server. */
        rc = node->worst != 0 ? node->worst : weigh(node, rc);
        leave_address(node);
    }
    memcpy(node->detail, node->worst_detail, sizeof node->detail);
    attempt_failed(node, rc);
}

void pawli_redis_address_failed(struct pawli_node *node, int code)
{
    code = weigh(node, code);
    if (node->addr == NULL || node->addr->ai_next == NULL) {
        attempt_failed(node, code);
        return;
    }
    pawli_redis_log(node, PAWL_LOG_DEBUG, "redis: trying the next address: %s", node->detail);
    leave_address(node);
    try_addresses(node);
}

static void use_addresses(struct pawli_node *node, const struct addrinfo *list)
{
    node->addr = list;
    node->n_addrs = 0;
    for (const struct addrinfo *addr = list; addr != NULL; addr = addr->ai_next)
        node->n_addrs++;
    try_addresses(node);
}

/* The name did not resolve, for this reason. */
static void not_resolved(struct pawli_node *node, const char *reason)
{
    char host[PAWLI_PRINTABLE_LEN];
    int rc;

    if (node->known != NULL) {
        use_addresses(node, pawli_resolve_addresses(node->known, &reason));
        return;
    }
    rc = pawli_redis_why(node, PAWL_ERESOLVE, "host %s: %s",
                         pawli_printable(node->url.host, strlen(node->url.host), host), reason);
    attempt_failed(node, rc);
}

static void resolved(void *arg)
{
    struct pawli_node *node = arg;
    const struct addrinfo *list;
    const char *reason;

    if (node->state != PAWLI_REDIS_RESOLVING)
        return; /* late: kept for the next attempt */
    node->looked_up = true;
    list = pawli_resolve_addresses(node->resolve, &reason);
    if (pawli_resolve_not_found(node->resolve)) {
        /* Where containers come and go, its address may be another server's by now. */
        pawli_resolve_free(node->known);
        node->known = NULL;
    }
    if (list == NULL)
        not_resolved(node, reason);
    else
        use_addresses(node, list);
}

/* What has worked serves as long as the name cannot be looked up: name servers have outages of
 * their own, and a program may have moved to where it finds none. Not once they say that it is
 * gone. */
void pawli_redis_keep_addresses(struct pawli_node *node)
{
    const char *reason;

    node->addr = NULL;
    if (!node->looked_up || pawli_resolve_addresses(node->resolve, &reason) == NULL)
        return;
    pawli_resolve_free(node->known);
    node->known = node->resolve;
    node->resolve = NULL;
}

/* ---- step by step ---- */

static void connect_unix(struct pawli_node *node)
{
    struct sockaddr_un addr = { .sun_family = AF_UNIX };
    int rc;

    memcpy(addr.sun_path, node->url.path, strlen(node->url.path) + 1);
    node->n_addrs = 1;
    rc = begin_address(node, (const struct sockaddr *)&addr, sizeof addr);
    if (rc < 0)
        attempt_failed(node, rc);
}

/* The subscriber goes where the commands go: what a server tells is heard there only, and there may
 * be several behind a name. Without a connection for commands it waits for one. */
static void connect_subscriber(struct pawli_node *node)
{
    const struct pawli_node *parent = node->parent;
    int rc;

    if (parent->state != PAWLI_REDIS_READY) {
        pawli_redis_enter(node, PAWLI_REDIS_DOWN);
        pawli_loop_timer_clear(node->loop, &node->timer);
        return;
    }
    memcpy(node->run_id, parent->run_id, sizeof node->run_id);
    node->n_addrs = 1;
    rc = begin_address(node, (const struct sockaddr *)&parent->peer, parent->peer_len);
    if (rc < 0)
        attempt_failed(node, rc);
}

void pawli_redis_attempt(struct pawli_node *node)
{
    int64_t now_ns = pawli_loop_now_ns(node->loop);
    int rc = 0;

    node->attempt_deadline_ns = now_ns + node->opts->connect_timeout_ms * PAWLI_NS_PER_MS;
    node->at_once = false;
    node->looked_up = false;
    node->worst = 0;
    memcpy(node->last_detail, node->detail, sizeof node->detail);
    pawli_redis_enter(node, PAWLI_REDIS_RESOLVING);
    say_step(node, "no answer yet to the lookup of its name");
    /* Where there is an address that has worked, a slow name server gets a quarter of the time. */
    pawli_loop_timer_set(node->loop, &node->timer,
                         node->known == NULL
                             ? node->attempt_deadline_ns
                             : now_ns + node->opts->connect_timeout_ms * PAWLI_NS_PER_MS / 4);
    if (node->parent != NULL) {
        connect_subscriber(node);
        return;
    }
    if (node->url.path != NULL) {
        connect_unix(node);
        return;
    }
    if (node->resolve != NULL && pawli_resolve_is_done(node->resolve)) {
        resolved(node);
        return;
    }
    if (node->resolve == NULL)
        rc = pawli_resolve_start(node->loop, node->url.host, node->url.port, resolved, node,
                                 &node->resolve);
    if (rc < 0 && node->known == NULL)
        attempt_failed(node, pawli_redis_why(node, rc, "the name lookup could not be started"));
    else if (rc < 0)
        not_resolved(node, "");
}

/* Connected: until when this address may take for what comes next. */
static void limit_step(struct pawli_node *node)
{
    int64_t now_ns = pawli_loop_now_ns(node->loop);
    int64_t left_ns = node->attempt_deadline_ns - now_ns;

    pawli_loop_timer_set(node->loop, &node->timer,
                         now_ns + (node->n_addrs > 1 ? left_ns / 2 : left_ns));
}

static int begin_tls(struct pawli_node *node)
{
    const struct pawl_client_options *opts = node->opts;
    const struct pawli_tls_config config = {
        .server_name = opts->server_name != NULL ? opts->server_name : node->url.host,
        .ca_file = opts->ca_file,
        .roots = node->parent != NULL ? &node->parent->roots : &node->roots,
        .cert_file = opts->cert_file,
        .key_file = opts->key_file,
        .insecure = (opts->flags & PAWL_TLS_INSECURE) != 0,
    };
    int rc = pawli_tls_start(&node->stream, &config);

    if (rc < 0)
        return pawli_redis_why(node, rc, "%s", node->stream.reason);
    if (config.insecure)
        pawli_redis_log(node, PAWL_LOG_WARN,
                        "redis: PAWL_TLS_INSECURE: the server's certificate is not checked");
    pawli_redis_enter(node, PAWLI_REDIS_TLS);
    say_step(node, "the TLS handshake is not answered yet (if the port speaks plain Redis, use "
                   "redis://)");
    limit_step(node);
    return 0;
}

static int begin_login(struct pawli_node *node)
{
    int rc = pawli_replies_init(&node->replies);
    int said;

    if (rc == 0)
        rc = pawli_redis_login(node);
    if (rc < 0)
        return rc == PAWL_ENOMEM ? pawli_redis_why(node, rc, "no memory for the login") : rc;
    node->n_queued = pawli_buf_len(&node->out); /* requests are counted behind it */
    pawli_redis_enter(node, PAWLI_REDIS_LOGIN);
    say_step(node, node->url.tls ? "connected, but the login is not answered yet"
                                 : "connected, but the login is not answered yet (if the port "
                                   "expects TLS, use rediss://)");
    limit_step(node);
    rc = pawli_redis_write_out(node);
    if (rc != PAWL_ECONNECT)
        return rc;
    /* A server that has no room says so and closes before it has read a word. */
    said = pawli_redis_read_in(node);
    return said < 0 ? said : rc;
}

/* Connecting or shaking hands: one step. 0, 1 (what was under way is done) or a failure. */
static int take_step(struct pawli_node *node)
{
    int rc = pawli_stream_step(&node->stream);

    if (rc < 0)
        return pawli_redis_why(node, rc, "%s", node->stream.reason);
    return rc == 0 ? pawli_redis_watch(node, node->stream.want) : 1;
}

/* Connected, or hands shaken: as far as it goes without waiting. */
void pawli_redis_go_on(struct pawli_node *node)
{
    int rc = take_step(node);

    if (rc == 1 && node->state == PAWLI_REDIS_CONNECTING && node->url.tls) {
        rc = begin_tls(node);
        if (rc == 0)
            rc = take_step(node);
    }
    if (rc == 1)
        rc = begin_login(node);
    if (rc < 0)
        pawli_redis_address_failed(node, rc);
}

void pawli_redis_attempt_late(struct pawli_node *node)
{
    long long ms = (long long)node->opts->connect_timeout_ms;
    char reason[48];
    int rc;

    switch (node->state) {
    case PAWLI_REDIS_RESOLVING:
        (void)snprintf(reason, sizeof reason, "no answer within %lld ms", ms);
        not_resolved(node, reason);
        return;
    case PAWLI_REDIS_CONNECTING:
        rc = pawli_redis_why(node, PAWL_ECONNECT, "connect: no answer within %lld ms", ms);
        break;
    case PAWLI_REDIS_TLS:
        rc = pawli_redis_why(node, PAWL_ETLS,
                             "the TLS handshake was not answered within %lld ms (if the port "
                             "speaks plain Redis, use redis://)",
                             ms);
        break;
    default:
        rc = pawli_redis_why(
            node, PAWL_ECONNECT, "connected, but the login was not answered within %lld ms%s", ms,
            node->heard || node->url.tls ? "" : " (if the port expects TLS, use rediss://)");
        break;
    }
    pawli_redis_address_failed(node, rc);
}
