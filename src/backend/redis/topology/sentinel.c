/* One primary whose address comes from Redis Sentinel.
 *
 * An old primary can stay writable long after a failover, and a sentinel can be stale. The client
 * therefore polls all sentinels, and trusts a primary only for a short time after a majority has
 * named it. Any two majorities share a sentinel, so all clients leave the old primary within that
 * time after the first one has used the new primary.
 *
 * The client connects to the address that a majority names. But an address can pass to a new
 * process without a failover, while the old process keeps serving its connections. So the client
 * trusts only the process whose run id a majority names.
 *
 * After a failover, a sentinel knows no run id for up to 10 s. Its vote then counts for the
 * successor: the one process that the failover has promoted. See find_successor(). */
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
#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/format.h"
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
#include "util/buf.h"
#include "util/instant.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

#define POLL_NS (500 * PAWLI_NS_PER_MS)
#define OUTAGE_POLL_NS (200 * PAWLI_NS_PER_MS)
#define CONFIRMED_NS (PAWLI_FAILOVER_MARGIN_MS * PAWLI_NS_PER_MS)
#define SENTINELS_MAX (PAWLI_URL_ENDPOINTS_MAX + 16)
/* A default lease may have only 20 s left, and the failover needs some of that. */
#define DOWN_AFTER_MAX_MS 15000
/* A sentinel learns the primary's run id from INFO, which it sends at this interval. Neither a new
 * connection nor a failover makes it send one sooner. Source: sentinel.c of Redis 7. */
#define INFO_PERIOD_MS 10000
/* A sentinel reconnects within a second, and CLIENT LIST rounds the age of a connection. */
#define LINK_SLACK_MS 2000

/* A sentinel's reply to one poll. */
struct vote {
    char id[PAWLI_RUN_ID_SIZE];    /* of the sentinel, which may have several addresses */
    struct pawli_endpoint primary; /* the port is 0 if there has been no reply */
    int64_t epoch;
    char run_id[PAWLI_RUN_ID_SIZE]; /* of the primary; "" if the sentinel does not know it */
    int64_t address_age_ms;         /* it has named this address for at least so long */
    int64_t process_age_ms;         /* it has named this run id for at least so long */
    bool is_first_run_id;           /* it has named no other run id at this address */
    struct pawli_instant sent;
    int64_t n_sentinels;
    int64_t down_after_ms;
};

struct sentinel {
    struct service *service;
    struct pawli_conn conn;
    enum { EXPECT_NOTHING, EXPECT_PEERS, EXPECT_EPOCH, EXPECT_ADDRESS } expect;
    int status; /* 0 if the last poll succeeded, PAWLI_CONNECTING at first, else an error */
    struct vote vote;
    struct vote next_vote; /* of the poll in flight */
};

struct service {
    struct pawli_topology base;
    char *name;
    struct pawli_conn_config config;
    struct pawli_node *node;
    struct pawli_node_events events;
    struct pawli_tenure *tenure;       /* of the node */
    bool discovered;                   /* the node has an address */
    bool lapsed;                       /* the end of the tenure has been reported */
    char run_id[PAWLI_RUN_ID_SIZE];    /* that a majority has named last */
    char successor[PAWLI_RUN_ID_SIZE]; /* in the tenure's epoch; "" if it has not been found */
    int64_t address_age_ms;            /* according to that majority */
    int64_t named_since_ns;            /* no majority has named another process since then */
    struct pawli_pipeline_call list_links;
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

static bool is_recent(const struct vote *vote)
{
    return vote->primary.port != 0 && pawli_elapsed_ns(vote->sent) < CONFIRMED_NS;
}

/* The number of sentinels that exist, according to the URL and to those that reply or can vote. */
static size_t total_sentinels(const struct service *service)
{
    size_t total = service->n_listed;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct sentinel *sentinel = service->sentinels[i];

        if ((sentinel->status == 0 || is_recent(&sentinel->vote)) &&
            sentinel->vote.n_sentinels > (int64_t)total)
            total = (size_t)sentinel->vote.n_sentinels;
    }
    return total;
}

enum subject { ADDRESS, PROCESS };

/* The sentinels that agree with a vote. The ages are the lowest of theirs. */
struct tally {
    size_t n_voters;
    int64_t address_age_ms;
    int64_t process_age_ms;
};

static bool names_tenure(const struct service *service, const struct vote *vote)
{
    return vote->epoch == service->tenure->epoch &&
           pawli_endpoint_equal(&vote->primary, &pawli_node_conn(service->node)->dialer.endpoint);
}

/* Returns the run id for which a vote counts, or "". */
static const char *named_process(const struct service *service, const struct vote *vote)
{
    return vote->run_id[0] == '\0' && names_tenure(service, vote) ? service->successor
                                                                  : vote->run_id;
}

/* Whether no other process can have had the votes without a run id. In epoch 0, there has been no
 * failover. */
static bool had_early_votes(const struct service *service, const char *run_id)
{
    return service->tenure->epoch == 0 || strcmp(run_id, service->successor) == 0;
}

/* Returns for how long a sentinel's votes have counted for no other process. */
static int64_t named_for_ms(const struct service *service, const struct vote *vote)
{
    return vote->is_first_run_id && had_early_votes(service, named_process(service, vote))
               ? vote->address_age_ms
               : vote->process_age_ms;
}

static bool agrees(const struct service *service, const struct vote *other, const struct vote *vote,
                   enum subject subject)
{
    const char *run_id = named_process(service, vote);

    if (other->epoch != vote->epoch || !pawli_endpoint_equal(&other->primary, &vote->primary))
        return false;
    return subject == ADDRESS ||
           (run_id[0] != '\0' && strcmp(named_process(service, other), run_id) == 0);
}

/* Counts the sentinels that have agreed with @vote in a poll that was sent no earlier. */
static struct tally count_votes(const struct service *service, const struct vote *vote,
                                enum subject subject)
{
    struct tally tally = { 0, vote->address_age_ms, named_for_ms(service, vote) };
    const char *voters[SENTINELS_MAX];

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct vote *other = &service->sentinels[i]->vote;
        bool counts =
            other->sent.boot_ns >= vote->sent.boot_ns && agrees(service, other, vote, subject);

        for (size_t j = 0; counts && j < tally.n_voters; j++)
            counts = strcmp(voters[j], other->id) != 0;
        if (!counts)
            continue;
        voters[tally.n_voters++] = other->id;
        tally.address_age_ms = MIN(tally.address_age_ms, other->address_age_ms);
        tally.process_age_ms = MIN(tally.process_age_ms, named_for_ms(service, other));
    }
    return tally;
}

static size_t majority(const struct service *service)
{
    return total_sentinels(service) / 2 + 1;
}

/* Returns the latest recent vote with which @quorum sentinels agree, or NULL. */
static const struct vote *latest_vote(const struct service *service, size_t quorum,
                                      enum subject subject)
{
    const struct vote *latest = NULL;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct vote *vote = &service->sentinels[i]->vote;

        if (is_recent(vote) && (latest == NULL || vote->sent.boot_ns > latest->sent.boot_ns) &&
            count_votes(service, vote, subject).n_voters >= quorum)
            latest = vote;
    }
    return latest;
}

static void describe_missing_majority(struct service *service)
{
    (void)snprintf(service->tenure->detail, sizeof service->tenure->detail,
                   "no locks are granted or renewed until %zu of the %zu sentinels of \"%.64s\" "
                   "reply and name this server process, which can take 10 s after a restart",
                   majority(service), total_sentinels(service), service->name);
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

/* While the node is down, the process that it will reach is unknown. */
static bool is_unconfirmed(const struct service *service)
{
    if (pawli_node_is_up(service->node))
        return !pawli_node_is_confirmed(service->node);
    return service->tenure->until_ns <= pawli_boot_ns();
}

static void follow_address(struct service *service, const struct vote *vote)
{
    struct pawli_conn *conn = pawli_node_conn(service->node);

    service->tenure->down_after_ms = vote->down_after_ms;
    /* The sentinels can choose the same server again after another one was the primary. Replies
     * from its earlier tenure must not count, so a new epoch drops the connection even for the same
     * address. */
    if (service->discovered && names_tenure(service, vote))
        return;
    pawli_conn_log(conn, service->discovered ? PAWL_LOG_WARN : PAWL_LOG_DEBUG,
                   "the primary of %s is now %s:%u (epoch %lld)", service->name, vote->primary.host,
                   vote->primary.port, (long long)vote->epoch);
    service->discovered = true;
    service->successor[0] = '\0';
    service->tenure->epoch = vote->epoch;
    service->tenure->until_ns = service->base.has_recovery ? 0 : PAWLI_NEVER;
    conn->dialer.unreachable_hint = PAWLI_ANNOUNCED_BY("Sentinel");
    pawli_conn_retarget(conn, &vote->primary);
}

/* Time since the last possible grant on another server counts toward a recovery. A process may have
 * run for long before it took over the address, so neither its uptime nor the age of the address
 * proves that time. Records that no other process has been named for @age_ms. model: trust/age */
static void record_age(struct service *service, int64_t age_ms)
{
    int64_t now_ns = pawli_boot_ns();

    service->named_since_ns = MIN(service->named_since_ns, now_ns - age_ms * PAWLI_NS_PER_MS);
    service->tenure->age_ms =
        MIN(service->address_age_ms, (now_ns - service->named_since_ns) / PAWLI_NS_PER_MS);
}

/* model: failover/poll, trust/poll */
static void follow_process(struct service *service, const struct vote *vote)
{
    struct pawli_node *node = service->node;
    struct pawli_conn *conn = pawli_node_conn(node);
    struct tally tally = count_votes(service, vote, PROCESS);
    const char *run_id = named_process(service, vote);
    bool is_new = strcmp(service->run_id, run_id) != 0;

    memcpy(service->run_id, run_id, sizeof service->run_id);
    if (strcmp(run_id, service->successor) != 0)
        service->successor[0] = '\0';
    if (service->base.has_recovery) {
        /* In a gap between two confirmations, the sentinels may have named another process. */
        if (is_new || service->tenure->until_ns <= pawli_boot_ns())
            service->named_since_ns = PAWLI_NEVER;
        service->address_age_ms = tally.address_age_ms;
        record_age(service, tally.process_age_ms);
        memcpy(service->tenure->run_id, run_id, sizeof service->tenure->run_id);
        pawli_node_confirm(node, vote->sent, CONFIRMED_NS);
    }
    /* Either the address has passed to another process, or the sentinels have not yet noticed a
     * restart. This client's DNS may lag behind theirs, so one reconnect may not be enough. */
    if (pawli_node_is_up(node) && !pawli_node_may_be_process(node, run_id) &&
        (is_new ||
         (service->base.has_recovery && pawli_boot_ns() - conn->ready_ns > CONFIRMED_NS))) {
        pawli_conn_log(conn, is_new ? PAWL_LOG_WARN : PAWL_LOG_DEBUG,
                       "the sentinels of %s name another server process; reconnecting",
                       service->name);
        pawli_conn_retarget(conn, &vote->primary);
    }
}

static void follow_primary(struct service *service)
{
    const struct vote *address = latest_vote(service, majority(service), ADDRESS);
    const struct vote *process = latest_vote(service, majority(service), PROCESS);
    bool must_decide = !service->discovered && count_status(service, PAWLI_CONNECTING) == 0;
    bool was_confirmed = pawli_node_is_confirmed(service->node);

    /* Without a recovery period nothing relies on a majority, so a client can start without one. */
    if (address == NULL && must_decide && !service->base.has_recovery)
        address = latest_vote(service, 1, ADDRESS);
    if (address == NULL) {
        if (must_decide)
            report_discovery_failure(service);
        return;
    }
    describe_missing_majority(service); /* for when the node is not confirmed */
    follow_address(service, address);
    if (process != NULL && names_tenure(service, process))
        follow_process(service, process);
    if (!is_unconfirmed(service))
        service->lapsed = false;
    if (!was_confirmed && pawli_node_is_confirmed(service->node) && pawli_node_is_up(service->node))
        service->events.state(service->events.arg, 0, "");
}

/* A failover promotes one replica. A process that takes over its address afterwards was never a
 * replica, even if it has loaded the same data. A former primary that takes it over has written the
 * recovery marker in an earlier epoch. model: trust/successor */
static void find_successor(struct service *service)
{
    const struct pawli_preflight *server = &service->node->server;
    const struct vote *vote;

    if (service->tenure->epoch == 0 || !server->was_promoted ||
        (server->wrote_marker && server->marker_epoch != service->tenure->epoch))
        return;
    /* SENTINEL RESET also makes a sentinel forget the run id. That must not bring back a successor
     * that another process has replaced. */
    if (service->tenure->until_ns != 0 && strcmp(service->run_id, server->run_id) != 0)
        return;
    memcpy(service->successor, server->run_id, sizeof service->successor);
    vote = latest_vote(service, majority(service), PROCESS);
    if (vote != NULL && names_tenure(service, vote) &&
        strcmp(named_process(service, vote), service->successor) == 0)
        follow_process(service, vote);
}

static void report_lapse(struct service *service)
{
    if (!service->discovered || service->lapsed || !is_unconfirmed(service))
        return;
    service->lapsed = true;
    pawli_conn_log(pawli_node_conn(service->node), PAWL_LOG_WARN, "%s", service->tenure->detail);
    service->events.state(service->events.arg, PAWL_ENOTREADY, service->tenure->detail);
}

/* ---- The sentinels' connections to the primary ----
 *
 * A new client cannot learn from the sentinels for how long they have named the same process,
 * beyond their last INFO. Its first lock on an idle server would then wait for a whole recovery
 * period. But the server knows for how long the sentinels have been connected to it. */

static int encode_list_links(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    (void)call;
    return pawli_command_append(out, 4, (const char *[]){ "CLIENT", "LIST", "TYPE", "normal" });
}

/* Returns the age of the youngest connection of a sentinel, or -1 if there are fewer than
 * @n_needed. An older one may be from the time when the server was a replica. */
static int64_t youngest_link_ms(const char *clients, size_t n_needed)
{
    int64_t youngest_s = INT32_MAX;
    size_t n_links = 0;

    while ((clients = strstr(clients, " name=sentinel-")) != NULL &&
           (clients = strstr(clients, " age=")) != NULL) {
        int64_t age_s = strtoll(clients + strlen(" age="), NULL, 10);

        youngest_s = MIN(youngest_s, MAX(age_s, 0));
        n_links++;
    }
    return n_links >= n_needed ? youngest_s * 1000 : -1;
}

static int on_links_listed(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct service *service = PAWLI_CONTAINER(call, struct service, list_links);
    int64_t link_ms =
        reply->type == REDIS_REPLY_STRING ? youngest_link_ms(reply->str, majority(service)) : -1;

    /* If they connected when they began to name the address, they have named no other run id.
     * Otherwise their votes may have counted for another process until their next INFO. */
    if (link_ms >= 0 && pawli_node_is_confirmed(service->node))
        record_age(service, link_ms + LINK_SLACK_MS >= service->address_age_ms &&
                                    had_early_votes(service, service->run_id)
                                ? service->address_age_ms
                                : MAX(link_ms - INFO_PERIOD_MS - LINK_SLACK_MS, 0));
    pawli_pipeline_hold(call->pipeline, false);
    return 0;
}

static void on_list_links_failure(struct pawli_pipeline_call *call, int code)
{
    (void)code;
    pawli_pipeline_hold(call->pipeline, false);
}

/* CLIENT LIST is slow on a busy server. Only a new client needs it, and only if no script has run
 * in this server process yet. */
static void on_node_state(void *arg, struct pawli_node *node, int code)
{
    struct service *service = arg;

    if (code == 0)
        find_successor(service);
    if (code == 0 && service->config.n_connects == 1 && service->base.has_recovery &&
        !node->server.wrote_marker) {
        service->list_links = (struct pawli_pipeline_call){ .encode = encode_list_links,
                                                            .on_reply = on_links_listed,
                                                            .on_failure = on_list_links_failure,
                                                            .pipeline = &node->pipeline };
        pawli_pipeline_hold(&node->pipeline, true);
        pawli_pipeline_resend(&service->list_links); /* ahead of the held requests */
    }
    service->events.state(service->events.arg, code, pawli_node_detail(node));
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
    sentinel_of(conn)->next_vote.sent = pawli_instant_now();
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
    struct vote *vote = &sentinel_of(conn)->next_vote;

    pawli_info_field(reply, "run_id:", vote->id, sizeof vote->id);
    return 0;
}

static int read_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct vote *vote = &sentinel_of(conn)->next_vote;

    if (reply->type == REDIS_REPLY_STRING)
        (void)snprintf(vote->id, sizeof vote->id, "%s", reply->str);
    else if (reply->type == REDIS_REPLY_ERROR && vote->id[0] == '\0')
        return pawli_conn_rejected(conn, "SENTINEL MYID", reply);
    return 0;
}

static void read_process(const redisReply *reply, struct vote *vote)
{
    int64_t address_ms = number_field(reply, "role-reported-time");
    int64_t info_ms = number_field(reply, "info-refresh");

    (void)snprintf(vote->run_id, sizeof vote->run_id, "%s", pawli_reply_field(reply, "runid"));
    /* A sentinel resets this time, and forgets the run id, when it switches to another address. */
    vote->address_age_ms = MIN(MAX(address_ms, 0), INT32_MAX);
    /* It has named this run id at least since its last INFO. If that was its first INFO after the
     * switch, or came before the switch, it has named no other. */
    vote->process_age_ms = MIN(MAX(info_ms, 0), vote->address_age_ms);
    vote->is_first_run_id = info_ms >= 0 && address_ms - info_ms < INFO_PERIOD_MS;
}

static int read_epoch(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct vote *vote = &sentinel->next_vote;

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
    vote->epoch = number_field(reply, "config-epoch");
    vote->n_sentinels = number_field(reply, "num-other-sentinels") + 1;
    vote->down_after_ms = number_field(reply, "down-after-milliseconds");
    read_process(reply, vote);
    if (vote->epoch >= 0 && parse_address(sentinel->service, pawli_reply_field(reply, "ip"),
                                          pawli_reply_field(reply, "port"), &vote->primary))
        return 0;
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "malformed reply to SENTINEL MASTER");
}

static int read_address(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct vote *vote = &sentinel->next_vote;
    struct pawli_endpoint primary;

    if (reply->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "SENTINEL GET-MASTER-ADDR-BY-NAME", reply);
    if (!parse_address(sentinel->service, pawli_reply_string(reply, 0),
                       pawli_reply_string(reply, 1), &primary))
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "it announced a malformed address");
    if (!pawli_endpoint_equal(&primary, &vote->primary)) {
        vote->primary = primary;
        vote->run_id[0] = '\0';
        vote->address_age_ms = vote->process_age_ms = 0;
    }
    sentinel->vote = *vote;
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
                       latest_vote(service, majority(service), ADDRESS) == NULL;

    if (conn->state != PAWLI_CONN_READY || sentinel->expect != EXPECT_NOTHING)
        return;
    sentinel->expect = needs_peers && encode_peers_query(conn) == 0 ? EXPECT_PEERS : EXPECT_EPOCH;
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
    if (code == 0 && sentinel->vote.down_after_ms > DOWN_AFTER_MAX_MS &&
        !service->warned_down_after) {
        service->warned_down_after = true;
        pawli_conn_log(conn, PAWL_LOG_WARN,
                       "down-after-milliseconds is %lld: holders will lose their locks in a "
                       "failover; set it to about 5000",
                       (long long)sentinel->vote.down_after_ms);
    }
    follow_primary(service);
}

static void schedule_poll(struct service *service)
{
    int64_t delay_ns =
        pawli_node_is_up(service->node) && !service->lapsed ? POLL_NS : OUTAGE_POLL_NS;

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
    struct vote named = { .primary = *primary, .epoch = service->tenure->epoch };
    long long n_agree = (long long)count_votes(service, &named, ADDRESS).n_voters;

    for (size_t i = 0; i < service->n_sentinels; i++) {
        const struct sentinel *sentinel = service->sentinels[i];
        const struct pawli_endpoint *address = &sentinel->conn.dialer.endpoint;

        if (sentinel->status != 0)
            pawli_report_add(
                report,
                sentinel->status == PAWLI_CONNECTING ? PAWL_SEVERITY_INFO : PAWL_SEVERITY_WARN,
                "sentinel", NULL, N_("cannot use sentinel %s"), pawli_conn_detail(&sentinel->conn));
        else if (!pawli_endpoint_equal(&sentinel->vote.primary, primary))
            pawli_report_add(report, PAWL_SEVERITY_WARN, "sentinel", NULL,
                             N_("sentinel %s:%s names another primary"), address->host,
                             PAWLI_DECIMAL(address->port));
        down_after_ms = MAX(down_after_ms, sentinel->vote.down_after_ms);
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
    const struct pawli_error_hook hook = { .decide = on_node_error,
                                           .state = on_node_state,
                                           .arg = service };
    int rc;

    if (service == NULL)
        return PAWL_ENOMEM;
    service->base = (struct pawli_topology){ .ops = &service_ops, .config = &service->config };
    service->events = *events;
    service->n_listed = url->n_endpoints;
    service->poll_timer.fire = on_poll_timer;
    rc = pawli_topology_configure(url, env, &service->config, &service->address_map);
    service->config.is_sentinel = true;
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
