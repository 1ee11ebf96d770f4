/* One primary whose address comes from Redis Sentinel.
 *
 * An old primary can stay writable long after a failover, and a sentinel can be stale. The client
 * therefore polls all sentinels, and trusts a primary only for a short time after a majority has
 * named it. Any two majorities share a sentinel, so all clients leave the old primary within that
 * time after the first one has used the new primary. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "backend/url.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

#define POLL_NS (500 * PAWLI_NS_PER_MS)
#define OUTAGE_POLL_NS (200 * PAWLI_NS_PER_MS)
#define CONFIRMED_NS (PAWLI_FAILOVER_MARGIN_MS * PAWLI_NS_PER_MS)
#define SENTINELS_MAX (PAWLI_URL_ENDPOINTS_MAX + 16)
/* A default lease may have only 20 s left, and the failover needs some of that. */
#define DOWN_AFTER_MAX_MS 15000

/* A sentinel's reply to one poll. */
struct view {
    char id[PAWLI_RUN_ID_SIZE];    /* of the sentinel, which may have several addresses */
    struct pawli_endpoint primary; /* the port is 0 if there has been no reply */
    int64_t epoch;
    int64_t age_ms; /* it has named this primary for at least so long */
    int64_t sent_ns;
    int64_t n_sentinels;
    int64_t down_after_ms;
};

struct sentinel {
    struct service *service;
    struct pawli_conn conn;
    enum { EXPECT_NOTHING, EXPECT_PEERS, EXPECT_EPOCH, EXPECT_ADDRESS } expect;
    int status; /* 0 if the last poll succeeded, PAWLI_CONNECTING at first, else an error */
    struct view view;
    struct view next_view; /* of the poll in flight */
};

struct service {
    struct pawli_topology base;
    char *name;
    struct pawli_conn_config config;
    struct pawli_node *node;
    struct pawli_node_events events;
    struct pawli_tenure *tenure; /* of the node */
    bool discovered;             /* the node has an address */
    bool lapsed;                 /* the end of the tenure has been reported */
    bool warned_down_after;
    struct pawli_timer poll_timer;
    struct pawli_address_map address_map;

    struct pawl_client_options sentinel_opts;
    struct pawli_credentials sentinel_credentials;
    struct pawli_conn_config sentinel_config;
    bool shares_password; /* a sentinel that asks for one gets that of the data servers */
    struct pawli_conn_config login_config; /* for those; a shallow copy of sentinel_config */
    size_t n_listed;                       /* these come first, and the discovered ones follow */
    size_t n_sentinels;
    struct sentinel *sentinels[SENTINELS_MAX];
};

static struct sentinel *add_sentinel(struct service *service,
                                     const struct pawli_endpoint *endpoint);

static struct service *service_of(struct pawli_topology *topology)
{
    return PAWLI_CONTAINER(topology, struct service, base);
}

/* ---- Choosing the primary ---- */

static size_t count_status(const struct service *service, int status)
{
    size_t n = 0;

    for (size_t i = 0; i < service->n_sentinels; i++)
        n += service->sentinels[i]->status == status;
    return n;
}

static bool is_recent(const struct view *view)
{
    return view->primary.port != 0 && view->sent_ns + CONFIRMED_NS > pawli_boot_ns();
}

/* The number of sentinels that exist, according to the URL and to those that reply or can vote. */
static size_t total_sentinels(const struct service *service)
{
    size_t total = service->n_listed;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct sentinel *sentinel = service->sentinels[i];

        if ((sentinel->status == 0 || is_recent(&sentinel->view)) &&
            sentinel->view.n_sentinels > (int64_t)total)
            total = (size_t)sentinel->view.n_sentinels;
    }
    return total;
}

/* Counts the sentinels that have confirmed @view in a poll that was sent no earlier. Sets
 * @ret_age_ms to the time for which all of them have named that primary. */
static size_t count_votes(const struct service *service, const struct view *view,
                          int64_t *ret_age_ms)
{
    const char *voters[SENTINELS_MAX];
    size_t n_voters = 0;

    *ret_age_ms = view->age_ms;
    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct view *other = &service->sentinels[i]->view;
        bool counts = other->epoch == view->epoch && other->sent_ns >= view->sent_ns &&
                      pawli_endpoint_equal(&other->primary, &view->primary);

        for (size_t j = 0; counts && j < n_voters; j++)
            counts = strcmp(voters[j], other->id) != 0;
        if (!counts)
            continue;
        voters[n_voters++] = other->id;
        *ret_age_ms = MIN(*ret_age_ms, other->age_ms);
    }
    return n_voters;
}

/* Returns the latest recent view that has @quorum votes, or NULL. */
static const struct view *latest_view(const struct service *service, size_t quorum)
{
    const struct view *latest = NULL;
    int64_t age_ms;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct view *view = &service->sentinels[i]->view;

        if (is_recent(view) && (latest == NULL || view->sent_ns > latest->sent_ns) &&
            count_votes(service, view, &age_ms) >= quorum)
            latest = view;
    }
    return latest;
}

static void describe_missing_majority(struct service *service)
{
    (void)snprintf(service->tenure->detail, sizeof service->tenure->detail,
                   "no locks are granted or renewed until %zu of the %zu sentinels of \"%.64s\" "
                   "reply and name the same primary",
                   total_sentinels(service) / 2 + 1, total_sentinels(service), service->name);
}

static void report_discovery_failure(struct service *service)
{
    struct pawli_conn *conn = pawli_node_conn(service->node);
    const struct sentinel *chosen = service->sentinels[0];
    char detail[PAWLI_REDIS_DETAIL];

    if (count_status(service, 0) > 0) {
        describe_missing_majority(service);
        pawli_conn_set_down(conn, PAWL_ENOTREADY, service->tenure->detail);
        return;
    }
    /* The sentinels may have failed in different ways. Report one that refused the client, if any:
     * a wrong password helps the user more than an unreachable address. */
    for (size_t i = 1; i < service->n_sentinels && chosen->status == PAWL_ECONNECT; i++)
        chosen = service->sentinels[i];
    (void)snprintf(detail, sizeof detail, "sentinel %.200s%s", pawli_conn_detail(&chosen->conn),
                   chosen->status == PAWL_EAUTH ? " (check sentinel_password)" : "");
    pawli_conn_set_down(conn, chosen->status, detail);
}

/* model: failover/poll */
static void follow_view(struct service *service, const struct view *view)
{
    struct pawli_conn *conn = pawli_node_conn(service->node);
    bool resumes = service->tenure->until_ns <= pawli_boot_ns();
    /* The sentinels can choose the same server again after another one was the primary. Replies
     * from its earlier tenure must not count, so a new epoch drops the connection even for the same
     * address. */
    bool switches = !service->discovered || view->epoch != service->tenure->epoch ||
                    !pawli_endpoint_equal(&view->primary, &conn->dialer.endpoint);

    describe_missing_majority(service); /* for when this confirmation runs out */
    service->lapsed = false;
    service->tenure->epoch = view->epoch;
    service->tenure->down_after_ms = view->down_after_ms;
    service->tenure->until_ns =
        service->base.has_recovery ? view->sent_ns + CONFIRMED_NS : PAWLI_NEVER;
    (void)count_votes(service, view, &service->tenure->age_ms);
    if (switches) {
        pawli_conn_log(conn, service->discovered ? PAWL_LOG_WARN : PAWL_LOG_DEBUG,
                       "the primary of %s is now %s:%u (epoch %lld)", service->name,
                       view->primary.host, view->primary.port, (long long)view->epoch);
        service->discovered = true;
        conn->dialer.unreachable_hint = PAWLI_ANNOUNCED_BY("Sentinel");
        pawli_conn_retarget(conn, &view->primary);
    } else if (resumes && pawli_node_is_up(service->node)) {
        service->events.state(service->events.arg, 0, "");
    }
}

static void follow_primary(struct service *service)
{
    const struct view *view = latest_view(service, total_sentinels(service) / 2 + 1);
    bool must_decide = !service->discovered && count_status(service, PAWLI_CONNECTING) == 0;

    /* Without a recovery period nothing relies on a majority, so a client can start without one. */
    if (view == NULL && must_decide && !service->base.has_recovery)
        view = latest_view(service, 1);
    if (view != NULL)
        follow_view(service, view);
    else if (must_decide)
        report_discovery_failure(service);
}

static void report_lapse(struct service *service)
{
    if (!service->discovered || service->lapsed || service->tenure->until_ns > pawli_boot_ns())
        return;
    service->lapsed = true;
    pawli_conn_log(pawli_node_conn(service->node), PAWL_LOG_WARN, "%s", service->tenure->detail);
    service->events.state(service->events.arg, PAWL_ENOTREADY, service->tenure->detail);
}

/* ---- Polling ----
 *
 * During a failover, MASTER pairs the new epoch with the old address, so the address comes from a
 * second command. In this order, an address is never older than its epoch. */

static struct sentinel *sentinel_of(struct pawli_conn *conn)
{
    return PAWLI_CONTAINER(conn, struct sentinel, conn);
}

static int encode_query(struct pawli_conn *conn, const char *subcommand)
{
    const char *argv[] = { "SENTINEL", subcommand, sentinel_of(conn)->service->name };

    return pawli_command_append(&conn->out, 3, argv);
}

static int encode_epoch_query(struct pawli_conn *conn)
{
    return encode_query(conn, "MASTER");
}

static int encode_address_query(struct pawli_conn *conn)
{
    return encode_query(conn, "GET-MASTER-ADDR-BY-NAME");
}

static int encode_peers_query(struct pawli_conn *conn)
{
    return encode_query(conn, "SENTINELS");
}

/* Returns -1 if the field is missing or out of range. */
static int64_t number_field(const redisReply *reply, const char *name)
{
    const char *text = pawli_reply_field(reply, name);
    int64_t number = strtoll(text, NULL, 10);

    return *text != '\0' && number >= 0 && number < INT64_MAX ? number : -1;
}

/* Parses an address that a sentinel announces, and applies address_map. */
static bool parse_address(const struct service *service, const char *host, const char *port,
                          struct pawli_endpoint *address)
{
    char text[sizeof address->host + 16];

    (void)snprintf(text, sizeof text, strchr(host, ':') != NULL ? "[%s]:%s" : "%s:%s", host, port);
    if (pawli_endpoint_parse(text, 0, address) != NULL)
        return false;
    pawli_address_map_apply(&service->address_map, address);
    return true;
}

/* Votes are counted by the sentinel's id, which comes from INFO or from SENTINEL MYID. Either can
 * fail: MYID needs Redis 6.2, and the usual ACL for sentinel clients lacks INFO. */
static int read_run_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct view *view = &sentinel_of(conn)->next_view;

    pawli_info_field(reply, "run_id:", view->id, sizeof view->id);
    view->sent_ns = conn->handshake_sent_ns;
    return 0;
}

static int read_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct view *view = &sentinel_of(conn)->next_view;

    if (reply->type == REDIS_REPLY_STRING)
        (void)snprintf(view->id, sizeof view->id, "%s", reply->str);
    else if (reply->type == REDIS_REPLY_ERROR && view->id[0] == '\0')
        return pawli_conn_rejected(conn, "SENTINEL MYID", reply);
    return 0;
}

static int read_epoch(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct view *view = &sentinel->next_view;

    if (reply->type == REDIS_REPLY_ERROR) {
        if (strstr(reply->str, "No such") != NULL)
            return pawli_conn_error(conn, PAWL_ENOTPRIMARY, "it monitors no service named \"%s\"",
                                    sentinel->service->name);
        if (strstr(reply->str, "unknown command") != NULL)
            return pawli_conn_error(
                conn, PAWL_EPROTOCOL,
                "this is not a sentinel; for a data server, use redis://, or remove serviceName");
        return pawli_conn_rejected(conn, "SENTINEL MASTER", reply);
    }
    view->epoch = number_field(reply, "config-epoch");
    view->n_sentinels = number_field(reply, "num-other-sentinels") + 1;
    view->down_after_ms = number_field(reply, "down-after-milliseconds");
    /* A sentinel resets this time whenever it switches to another primary. */
    view->age_ms = number_field(reply, "role-reported-time");
    if (view->epoch >= 0 && parse_address(sentinel->service, pawli_reply_field(reply, "ip"),
                                          pawli_reply_field(reply, "port"), &view->primary))
        return 0;
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "malformed reply to SENTINEL MASTER");
}

static int read_address(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct pawli_endpoint primary;

    if (reply->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "SENTINEL GET-MASTER-ADDR-BY-NAME", reply);
    if (!parse_address(sentinel->service, pawli_reply_string(reply, 0),
                       pawli_reply_string(reply, 1), &primary))
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "it announced a malformed address");
    sentinel->view = sentinel->next_view;
    if (sentinel->view.age_ms < 0 || !pawli_endpoint_equal(&primary, &sentinel->view.primary))
        sentinel->view.age_ms = 0;
    sentinel->view.primary = primary;
    return 0;
}

/* Once the table is full, a new sentinel replaces a discovered one that is down. */
static void connect_to_peer(struct service *service, const struct pawli_endpoint *address)
{
    struct sentinel *peer = NULL;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        if (pawli_endpoint_equal(&service->sentinels[i]->conn.dialer.endpoint, address))
            return;
        if (i >= service->n_listed && service->sentinels[i]->conn.state == PAWLI_CONN_DOWN)
            peer = service->sentinels[i];
    }
    if (service->n_sentinels < SENTINELS_MAX)
        peer = add_sentinel(service, address);
    if (peer != NULL)
        pawli_conn_retarget(&peer->conn, address);
}

/* The addresses that sentinels announce often do not work from the client's network. If the URL
 * lists as many sentinels as exist, these addresses are therefore used only once the majority is
 * lost. */
static int read_peers(struct pawli_conn *conn, const redisReply *reply)
{
    struct service *service = sentinel_of(conn)->service;
    struct pawli_endpoint address;

    if (reply->type != REDIS_REPLY_ARRAY ||
        (conn->state != PAWLI_CONN_READY && reply->elements < service->n_listed))
        return 0;
    for (size_t i = 0; i < reply->elements; i++)
        if (parse_address(service, pawli_reply_field(reply->element[i], "ip"),
                          pawli_reply_field(reply->element[i], "port"), &address))
            connect_to_peer(service, &address);
    return 0;
}

static void poll_sentinel(struct sentinel *sentinel)
{
    struct pawli_conn *conn = &sentinel->conn;
    const struct service *service = sentinel->service;
    bool needs_peers = count_status(service, PAWLI_CONNECTING) == 0 &&
                       latest_view(service, total_sentinels(service) / 2 + 1) == NULL;

    if (conn->state != PAWLI_CONN_READY || sentinel->expect != EXPECT_NOTHING)
        return;
    sentinel->expect = needs_peers && encode_peers_query(conn) == 0 ? EXPECT_PEERS : EXPECT_EPOCH;
    sentinel->next_view.sent_ns = pawli_boot_ns();
    /* If memory runs out, the missing reply causes a reconnect. */
    if (encode_epoch_query(conn) == 0)
        (void)encode_address_query(conn);
    pawli_conn_expect_reply(conn, pawli_boot_ns());
}

static int on_poll_reply(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    int rc;

    if (sentinel->expect == EXPECT_NOTHING)
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "received a reply without a request");
    if (sentinel->expect == EXPECT_PEERS) {
        sentinel->expect = EXPECT_EPOCH;
        return read_peers(conn, reply);
    }
    if (sentinel->expect == EXPECT_EPOCH) {
        sentinel->expect = EXPECT_ADDRESS;
        return read_epoch(conn, reply);
    }
    rc = read_address(conn, reply);
    if (rc < 0)
        return rc;
    sentinel->expect = EXPECT_NOTHING;
    pawli_conn_expect_reply(conn, PAWLI_NEVER);
    follow_primary(sentinel->service);
    return 0;
}

/* The handshake includes the first poll. */
static void on_sentinel_state(struct pawli_conn *conn, int code)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct service *service = sentinel->service;

    if (code == PAWL_EAUTH && service->shares_password && conn->config != &service->login_config) {
        conn->config = &service->login_config;
        conn->logged_error = 0;
        pawli_conn_retarget(conn, &conn->dialer.endpoint);
        return;
    }
    sentinel->status = code;
    sentinel->expect = EXPECT_NOTHING;
    if (code == 0 && sentinel->view.down_after_ms > DOWN_AFTER_MAX_MS &&
        !service->warned_down_after) {
        service->warned_down_after = true;
        pawli_conn_log(conn, PAWL_LOG_WARN,
                       "down-after-milliseconds is %lld: holders will lose their locks in a "
                       "failover; set it to about 5000",
                       (long long)sentinel->view.down_after_ms);
    }
    follow_primary(service);
}

static void schedule_poll(struct service *service)
{
    int64_t delay_ns = pawli_node_is_up(service->node) ? POLL_NS : OUTAGE_POLL_NS;

    pawli_loop_timer_set(service->config.loop, &service->poll_timer, pawli_boot_ns() + delay_ns);
}

static void on_poll_timer(struct pawli_timer *timer)
{
    struct service *service = PAWLI_CONTAINER(timer, struct service, poll_timer);

    for (size_t i = 0; i < service->n_sentinels; i++)
        poll_sentinel(service->sentinels[i]);
    schedule_poll(service);
    report_lapse(service);
}

static enum pawli_error_action on_node_error(void *arg, struct pawli_node *node,
                                             struct pawli_request *req,
                                             enum pawli_redis_error_kind kind)
{
    struct service *service = arg;

    (void)node;
    (void)req;
    if (kind != PAWLI_ERROR_REPLICA)
        return PAWLI_ACTION_FAIL;
    pawli_loop_timer_set(service->config.loop, &service->poll_timer, pawli_boot_ns());
    return PAWLI_ACTION_RECONNECT;
}

/* ---- The topology interface ---- */

static void service_start(struct pawli_topology *topology)
{
    struct service *service = service_of(topology);

    pawli_dialer_progress(&pawli_node_conn(service->node)->dialer,
                          "waiting for the sentinels to name the primary", "");
    for (size_t i = 0; i < service->n_listed; i++)
        pawli_conn_start(&service->sentinels[i]->conn);
    schedule_poll(service);
}

static struct pawli_node *service_node_for_key(struct pawli_topology *topology,
                                               const struct pawli_key *key)
{
    (void)key;
    return service_of(topology)->node;
}

static struct pawli_node *service_primary(struct pawli_topology *topology, size_t index)
{
    return index == 0 ? service_of(topology)->node : NULL;
}

static int service_status(struct pawli_topology *topology, const char **ret_detail)
{
    const struct service *service = service_of(topology);
    const struct pawli_conn *conn = pawli_node_conn(service->node);

    *ret_detail = service->lapsed ? service->tenure->detail : pawli_conn_detail(conn);
    return service->lapsed ? PAWL_ENOTREADY : conn->status;
}

static void service_diagnose(struct pawli_topology *topology, struct pawli_report *report)
{
    const struct service *service = service_of(topology);
    const struct pawli_endpoint *primary = &pawli_node_conn(service->node)->dialer.endpoint;
    int64_t down_after_ms = 0;
    struct view named = { .primary = *primary, .epoch = service->tenure->epoch };
    long long n_agree = (long long)count_votes(service, &named, &named.age_ms);

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct sentinel *sentinel = service->sentinels[i];
        const struct pawli_endpoint *address = &sentinel->conn.dialer.endpoint;

        if (sentinel->status != 0)
            pawli_report_add(
                report,
                sentinel->status == PAWLI_CONNECTING ? PAWL_SEVERITY_INFO : PAWL_SEVERITY_WARN,
                "sentinel", NULL, N_("cannot use sentinel %s"), pawli_conn_detail(&sentinel->conn));
        else if (!pawli_endpoint_equal(&sentinel->view.primary, primary))
            pawli_report_add(report, PAWL_SEVERITY_WARN, "sentinel", NULL,
                             N_("sentinel %s:%s names another primary"), address->host,
                             PAWLI_DECIMAL(address->port));
        down_after_ms = MAX(down_after_ms, sentinel->view.down_after_ms);
    }
    pawli_report_add(report, total_sentinels(service) >= 3 ? PAWL_SEVERITY_OK : PAWL_SEVERITY_WARN,
                     "sentinels",
                     N_("run at least three sentinels, and list all of them in the URL"),
                     N_("sentinels that name this primary: %s"), PAWLI_DECIMAL(n_agree));
    if (down_after_ms > DOWN_AFTER_MAX_MS)
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "down-after",
            N_("set down-after-milliseconds to about 5000 on all sentinels"),
            N_("a failover starts only after %s ms: a 30 s lease can end before it completes"),
            PAWLI_DECIMAL(down_after_ms));
}

static void service_flush(struct pawli_topology *topology)
{
    struct service *service = service_of(topology);

    for (size_t i = 0; i < service->n_sentinels; i++)
        pawli_conn_flush(&service->sentinels[i]->conn);
    pawli_node_flush(service->node);
}

static void service_close(struct pawli_topology *topology)
{
    struct service *service = service_of(topology);

    if (service->node != NULL)
        pawli_node_free(service->node);
    for (size_t i = 0; i < service->n_sentinels; i++) {
        pawli_conn_destroy(&service->sentinels[i]->conn);
        free(service->sentinels[i]);
    }
    pawli_loop_timer_clear(service->config.loop, &service->poll_timer);
    pawli_conn_config_destroy(&service->config);
    pawli_conn_config_destroy(&service->sentinel_config);
    pawli_credentials_destroy(&service->sentinel_credentials);
    free((char *)service->sentinel_opts.username);
    free((char *)service->sentinel_opts.password_file);
    free((char *)service->sentinel_opts.server_name);
    free(service->name);
    free(service);
}

static const struct pawli_topology_ops service_ops = {
    .start = service_start,
    .node_for_key = service_node_for_key,
    .primary = service_primary,
    .status = service_status,
    .diagnose = service_diagnose,
    .flush = service_flush,
    .close = service_close,
};

/* ---- Opening ---- */

/* Returns false if memory runs out. */
static bool take_copy(struct pawli_url *url, const char *name, const char **ret_copy)
{
    const char *value = pawli_url_take(url, name);

    *ret_copy = value != NULL ? strdup(value) : NULL;
    return value == NULL || *ret_copy != NULL;
}

/* Sentinels share the timeouts and certificate files of the data servers. Only in a connection
 * string do they share the password, as in StackExchange.Redis. */
static int take_sentinel_options(struct service *service, struct pawli_url *url)
{
    struct pawl_client_options *opts = &service->sentinel_opts;
    bool copied;
    int n_passwords;

    *opts = *service->config.opts;
    opts->credentials = NULL;
    copied = take_copy(url, "sentinel_username", &opts->username);
    copied &= take_copy(url, "sentinel_password_file", &opts->password_file);
    copied &= take_copy(url, "sentinel_server_name", &opts->server_name);
    if (!copied)
        return PAWL_ENOMEM;
    /* These two are only read while the topology is opened. */
    opts->password = pawli_url_take(url, "sentinel_password");
    opts->password_env = pawli_url_take(url, "sentinel_password_env");
    n_passwords =
        (opts->password != NULL) + (opts->password_env != NULL) + (opts->password_file != NULL);
    if (n_passwords > 1 || (n_passwords == 0 && opts->username != NULL))
        return pawli_url_error("give exactly one of sentinel_password, sentinel_password_file and "
                               "sentinel_password_env");
    service->shares_password = url->separator == ',' && n_passwords == 0;
    return pawli_url_take_bool(url, "sentinel_tls", &service->sentinel_config.use_tls);
}

static int configure(struct service *service, struct pawli_url *url)
{
    int rc;

    if (url->path[0] == '\0')
        return pawli_url_error("the service name is missing; use "
                               "redis+sentinel://host:port,host:port/SERVICE[/db]");
    service->sentinel_config = service->config;
    service->sentinel_config.db = 0;
    service->sentinel_config.opts = &service->sentinel_opts;
    service->sentinel_config.credentials = &service->sentinel_credentials;
    service->sentinel_config.log_label = "sentinel";
    service->name = strdup(url->path);
    rc = service->name != NULL ? take_sentinel_options(service, url) : PAWL_ENOMEM;
    if (rc == 0)
        rc = pawli_credentials_init(&service->sentinel_credentials, &service->sentinel_opts);
    if (rc < 0)
        return rc;
    pawli_conn_config_init(&service->config);
    pawli_conn_config_init(&service->sentinel_config);
    service->login_config = service->sentinel_config;
    service->login_config.credentials = service->config.credentials;
    return 0;
}

/* Returns NULL if memory runs out. */
static struct sentinel *add_sentinel(struct service *service, const struct pawli_endpoint *endpoint)
{
    static const struct pawli_handshake_step steps[] = {
        { .command = "INFO", .argument = "server", .check = read_run_id },
        { .encode = encode_epoch_query, .check = read_epoch },
        { .command = "SENTINEL", .argument = "MYID", .check = read_id },
        { .encode = encode_peers_query, .check = read_peers },
        { .encode = encode_address_query, .check = read_address },
    };
    struct sentinel *sentinel = calloc(1, sizeof *sentinel);

    if (sentinel == NULL)
        return NULL;
    pawli_conn_init(&sentinel->conn, &service->sentinel_config, endpoint);
    sentinel->service = service;
    sentinel->status = PAWLI_CONNECTING;
    sentinel->conn.logged_error = service->shares_password ? PAWL_EAUTH : 0;
    sentinel->conn.steps = steps;
    sentinel->conn.n_steps = sizeof steps / sizeof steps[0];
    sentinel->conn.on_state = on_sentinel_state;
    sentinel->conn.on_reply = on_poll_reply;
    sentinel->conn.dialer.tls_hint = " (if the port does not use TLS, set sentinel_tls=false)";
    service->sentinels[service->n_sentinels++] = sentinel;
    return sentinel;
}

int pawli_sentinel_open(struct pawli_url *url, const struct pawli_store_env *env,
                        const struct pawli_node_events *events,
                        struct pawli_topology **ret_topology)
{
    struct service *service = calloc(1, sizeof *service);
    const struct pawli_error_hook hook = { .decide = on_node_error, .arg = service };
    int rc;

    if (service == NULL)
        return PAWL_ENOMEM;
    service->base = (struct pawli_topology){ .ops = &service_ops, .config = &service->config };
    service->events = *events;
    service->n_listed = url->n_endpoints;
    service->poll_timer.fire = on_poll_timer;
    rc = pawli_topology_configure(url, env, &service->config, &service->address_map);
    if (rc == 0)
        rc = configure(service, url);
    for (size_t i = 0; rc == 0 && i < url->n_endpoints; i++)
        rc = add_sentinel(service, &url->endpoints[i]) != NULL ? 0 : PAWL_ENOMEM;
    if (rc == 0) /* Until discovery, the node's address only appears in messages. */
        service->node = pawli_node_new(&service->config, &url->endpoints[0], events, hook);
    if (service->node == NULL) {
        service_close(&service->base);
        return rc < 0 ? rc : PAWL_ENOMEM;
    }
    service->tenure = &service->node->tenure;
    service->tenure->margin_ms = PAWLI_FAILOVER_MARGIN_MS;
    *ret_topology = &service->base;
    return 0;
}
