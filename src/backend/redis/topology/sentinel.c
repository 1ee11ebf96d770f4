/* The topology of a single primary whose address comes from Redis Sentinel. This file polls all
 * sentinels; each reply is a "vote" for a primary. The rules in sentinel_rules.h then decide which
 * server the node connects to, and for how long it may grant locks. */
#include <stdarg.h>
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
#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/marker_watch.h"
#include "backend/redis/topology/sentinel_rules.h"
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
/* The most unanswered polls per sentinel. Polls overlap because a sentinel's vote is valid only for
 * 2 s after the poll was sent. If each poll waited for the previous reply, a round trip of over 1 s
 * would leave gaps without a valid vote. */
#define POLLS_IN_FLIGHT_MAX 8
#define PEERS_POLL_NS (1000 * PAWLI_NS_PER_MS)
/* How often the primary itself is polled, to keep its recovery marker up to date. That can be rare:
 * the sentinels report failovers, so this poll only has to notice a new replication ID of the same
 * primary. */
#define MARKER_POLL_NS (10000 * PAWLI_NS_PER_MS)
/* The highest down-after-milliseconds that causes no warning. When the primary fails, a default
 * lease of 30 s may have only 20 s left, and the failover must be both detected and completed in
 * that time. */
#define DOWN_AFTER_MAX_MS 15000

#define HOW_TO_FORGET                                                                              \
    "If these are gone for good, run SENTINEL RESET on the others, one at a time, 10 s apart: %s"

/* The peers that one sentinel still lists, although neither it nor this client can reach them. They
 * still count in the size of the majority, because they may only be cut off and could elect another
 * primary. Only an operator can remove them, with SENTINEL RESET. */
struct dead_peers {
    size_t count;
    char addresses[160];
};

struct sentinel {
    struct service *service;
    struct pawli_conn conn;
    enum { EXPECT_EPOCH, EXPECT_PEERS, EXPECT_ADDRESS } expect;
    /* Send times of the unanswered polls, oldest first. */
    struct pawli_instant polls[POLLS_IN_FLIGHT_MAX];
    size_t n_polls;
    struct pawli_voter *voter;   /* this sentinel's entry in service->election */
    struct pawli_vote next_vote; /* assembled from the replies to the oldest poll in flight */
    /* The id under which the other sentinels have announced this one. "" for a sentinel from the
     * URL. */
    char announced_id[PAWLI_RUN_ID_SIZE];
    struct dead_peers dead;
    int64_t listed_ns; /* when this sentinel last replied to SENTINEL SENTINELS */
};

struct service {
    struct pawli_topology base;
    char *name;
    struct pawli_conn_config config;
    struct pawli_node *node;
    struct pawli_node_events events;
    struct pawli_tenure *tenure; /* points to node->tenure: until when the node may grant locks */
    bool discovered;  /* the sentinels have named a primary, so the node has an address */
    bool tried_peers; /* the client has begun to dial the peers that the sentinels announce */
    bool lapsed;      /* no majority confirms the primary any more, and the store has been told */
    struct pawli_election election;
    struct pawli_marker_watch marker_watch;
    struct pawli_pipeline_call list_links;
    bool warned_down_after;
    size_t n_dead_warned;
    struct pawli_timer poll_timer;
    struct pawli_address_map address_map;

    struct pawl_client_options sentinel_opts;
    struct pawli_credentials sentinel_credentials;
    struct pawli_conn_config sentinel_config;
    /* If a sentinel requires a password, retry with that of the data servers. */
    bool shares_password;
    /* A shallow copy of sentinel_config with the credentials of the data servers. With
     * shares_password, it is used for the sentinels that require a password. */
    struct pawli_conn_config login_config;
    struct sentinel *sentinels[PAWLI_SENTINELS_MAX]; /* in the same order as election.voters */
};

static struct sentinel *add_sentinel(struct service *service,
                                     const struct pawli_endpoint *endpoint);

static struct service *service_of(struct pawli_topology *topology)
{
    return PAWLI_CONTAINER(topology, struct service, base);
}

/* Appends formatted text to the string in @text. If it does not fit, the result ends with "...". */
__attribute__((format(printf, 3, 4))) static void append_text(char *text, size_t size,
                                                              const char *format, ...)
{
    size_t len = strlen(text);
    va_list args;

    va_start(args, format);
    if ((size_t)vsnprintf(text + len, size - len, format, args) >= size - len)
        memcpy(text + size - sizeof "...", "...", sizeof "...");
    va_end(args);
}

/* ---- Choosing the primary ---- */

static size_t count_status(const struct service *service, int status)
{
    size_t n = 0;

    for (size_t i = 0; i < service->election.n_voters; i++)
        n += service->election.voters[i].status == status;
    return n;
}

static size_t total_sentinels(const struct service *service)
{
    return pawli_election_size(&service->election, pawli_instant_now());
}

static size_t majority(const struct service *service)
{
    return pawli_election_majority(&service->election, pawli_instant_now());
}

static const struct pawli_vote *find_address(const struct service *service, size_t quorum)
{
    return pawli_election_find_address(&service->election, quorum, pawli_instant_now());
}

static bool has_all_votes(const struct service *service)
{
    return find_address(service, total_sentinels(service)) != NULL;
}

/* Returns the longest list of dead peers that any reachable sentinel reports, or NULL if no
 * sentinel is dead. */
static const struct dead_peers *find_dead_peers(const struct service *service)
{
    const struct dead_peers *longest = NULL;

    for (size_t i = 0; i < service->election.n_voters; i++) {
        const struct sentinel *sentinel = service->sentinels[i];

        if (sentinel->voter->status == 0 &&
            sentinel->dead.count > (longest != NULL ? longest->count : 0))
            longest = &sentinel->dead;
    }
    return longest != NULL && !has_all_votes(service) ? longest : NULL;
}

static void describe_missing_majority(struct service *service)
{
    const struct dead_peers *dead = find_dead_peers(service);
    char *detail = service->tenure->detail;

    (void)snprintf(
        detail, PAWLI_REDIS_DETAIL,
        "no locks are granted or renewed until %zu of the %zu sentinels of \"%.64s\" reply",
        majority(service), total_sentinels(service), service->name);

    if (dead != NULL && dead->count + majority(service) > total_sentinels(service))
        append_text(detail, PAWLI_REDIS_DETAIL, ". " HOW_TO_FORGET, dead->addresses);
    else
        append_text(
            detail, PAWLI_REDIS_DETAIL,
            " within 1.5 s and name this server process, which can take 10 s after a restart");
}

static void report_discovery_failure(struct service *service)
{
    struct pawli_conn *conn = pawli_node_conn(service->node);
    const struct sentinel *chosen = service->sentinels[0];
    char detail[PAWLI_REDIS_DETAIL];

    if (count_status(service, 0) > 0) {
        /* Some sentinels reply, but too few agree. Report that only after their peers have been
         * tried: the URL's other sentinels may have been replaced, and the next poll finds the new
         * ones. */
        if (service->tried_peers)
            pawli_conn_set_down(conn, PAWL_ENOTREADY, service->tenure->detail);
        return;
    }
    /* The sentinels may have failed in different ways. Report one that refused the client, if any:
     * a wrong password helps the user more than an unreachable address. */
    for (size_t i = 1; i < service->election.n_voters && chosen->voter->status == PAWL_ECONNECT;
         i++)
        chosen = service->sentinels[i];
    (void)snprintf(detail, sizeof detail, "sentinel %.200s%s", pawli_conn_detail(&chosen->conn),
                   chosen->voter->status == PAWL_EAUTH ? " (check sentinel_password)" : "");
    pawli_conn_set_down(conn, chosen->voter->status, detail);
}

/* Returns true if no majority of sentinels currently confirms the primary. While the node is
 * disconnected, only the expiry is checked, because the run id of the server that it will reach is
 * unknown. */
static bool is_unconfirmed(const struct service *service)
{
    if (pawli_node_is_up(service->node))
        return !pawli_node_is_confirmed(service->node);
    return service->tenure->until_ns <= pawli_boot_ns();
}

static void follow_address(struct service *service, const struct pawli_vote *vote)
{
    struct pawli_conn *conn = pawli_node_conn(service->node);

    service->tenure->down_after_ms = vote->down_after_ms;
    if (!pawli_election_follow_address(&service->election, vote))
        return;
    pawli_conn_log(conn, service->discovered ? PAWL_LOG_WARN : PAWL_LOG_DEBUG,
                   "the primary of %s is now %s:%u (epoch %lld)", service->name, vote->primary.host,
                   vote->primary.port, (long long)vote->epoch);
    service->discovered = true;
    service->tenure->epoch = vote->epoch;
    service->tenure->until_ns = service->base.has_recovery ? 0 : PAWLI_NEVER;
    conn->dialer.unreachable_hint = PAWLI_ANNOUNCED_BY("Sentinel");
    /* Reconnect even if only the epoch has changed and the address is the same. Another server may
     * have been the primary in between, so replies to requests from the earlier epoch must not be
     * used. */
    pawli_conn_retarget(conn, &vote->primary);
}

/* Extends the time in which the node may grant locks, if a majority of sentinels agrees on the
 * primary's run id. */
static void follow_process(struct service *service)
{
    struct pawli_election *election = &service->election;
    struct pawli_node *node = service->node;
    struct pawli_conn *conn = pawli_node_conn(node);
    struct pawli_instant now = pawli_instant_now();
    enum pawli_named_process named = pawli_election_follow_process(election, now);
    bool is_new = named == PAWLI_NEW_PROCESS;
    bool is_retry_due =
        service->base.has_recovery && now.boot_ns - conn->ready_ns > PAWLI_VOTE_VALID_NS;

    if (named == PAWLI_NO_PROCESS)
        return;
    if (service->base.has_recovery) {
        service->tenure->age_ms = pawli_election_age_ms(election, now);
        memcpy(service->tenure->run_id, election->run_id, sizeof service->tenure->run_id);
        pawli_node_confirm(node, election->confirmed, PAWLI_VOTE_VALID_NS);
    }
    /* Reconnect if the node's server has a different run id than the sentinels name. Either the
     * address has passed to a new process, or the sentinels have not yet noticed a restart. With a
     * recovery period, repeat this every 2 s, because this client's DNS may lag behind that of the
     * sentinels. */
    if (pawli_node_is_up(node) && !pawli_node_may_be_process(node, election->run_id) &&
        (is_new || is_retry_due)) {
        pawli_conn_log(conn, is_new ? PAWL_LOG_WARN : PAWL_LOG_DEBUG,
                       "the sentinels of %s name another server process; reconnecting",
                       service->name);
        pawli_conn_retarget(conn, &election->primary);
    }
}

static void follow_primary(struct service *service)
{
    const struct pawli_vote *address = find_address(service, majority(service));
    bool must_decide = !service->discovered && count_status(service, PAWLI_CONNECTING) == 0;
    bool was_confirmed = pawli_node_is_confirmed(service->node);

    /* Prepare the message that requests fail with whenever the primary is not confirmed. */
    describe_missing_majority(service);
    /* Without a recovery period, no guarantee depends on a majority of sentinels. So a new client
     * that finds no majority uses the primary that any one sentinel names. */
    if (address == NULL && must_decide && !service->base.has_recovery)
        address = find_address(service, 1);
    if (address == NULL) {
        if (must_decide)
            report_discovery_failure(service);
        return;
    }
    follow_address(service, address);
    follow_process(service);
    if (!is_unconfirmed(service))
        service->lapsed = false;
    if (!was_confirmed && pawli_node_is_confirmed(service->node) && pawli_node_is_up(service->node))
        service->events.state(service->events.arg, 0, "");
}

static void report_lapse(struct service *service)
{
    if (!service->discovered || service->lapsed || !is_unconfirmed(service))
        return;
    /* A step of the wall clock ends a confirmation early, and the next poll renews it. Requests are
     * refused until then, but the sentinels have not failed. */
    if (pawli_boot_ns() < service->tenure->until_ns &&
        pawli_node_may_be_process(service->node, service->tenure->run_id))
        return;
    service->lapsed = true;
    pawli_conn_log(pawli_node_conn(service->node), PAWL_LOG_WARN, "%s", service->tenure->detail);
    service->events.state(service->events.arg, PAWL_ENOTREADY, service->tenure->detail);
}

/* ---- The sentinels' connections to the primary ----
 *
 * The time for which a server process has been the primary counts toward its recovery period. But
 * for a long-running server, the sentinels' replies only prove the time since their last INFO, at
 * most 10 s. A new client's first lock would then wait for a recovery even on a server that has
 * long been idle. CLIENT LIST on the primary proves more: it shows for how long the sentinels have
 * been connected. */

static int encode_list_links(struct pawli_pipeline_call *call, struct pawli_buf *out)
{
    (void)call;
    return pawli_command_append(out, 4, (const char *[]){ "CLIENT", "LIST", "TYPE", "normal" });
}

static int on_links_listed(struct pawli_pipeline_call *call, const redisReply *reply)
{
    struct service *service = PAWLI_CONTAINER(call, struct service, list_links);
    struct pawli_instant now = pawli_instant_now();

    if (reply->type == REDIS_REPLY_STRING && pawli_node_is_confirmed(service->node)) {
        pawli_election_apply_connection_ages(&service->election, reply->str, now);
        service->tenure->age_ms = pawli_election_age_ms(&service->election, now);
    }
    pawli_pipeline_set_paused(call->pipeline, false);
    return 0;
}

static void on_list_links_failure(struct pawli_pipeline_call *call, int code)
{
    (void)code;
    pawli_pipeline_set_paused(call->pipeline, false);
}

/* Called when the node connects or fails. May send CLIENT LIST, to learn for how long the sentinels
 * have been using this server. That command is slow on a busy server, so it is sent only on the
 * client's first connection, and only if this server process has not written a recovery marker
 * yet. */
static void on_node_state(void *arg, struct pawli_node *node, int code)
{
    struct service *service = arg;

    if (code == 0 && pawli_election_offer_promoted_replica(&service->election, &node->server,
                                                           pawli_instant_now()))
        follow_process(service);
    if (code == 0 && service->config.n_connects == 1 && service->base.has_recovery &&
        !node->server.wrote_marker) {
        service->list_links = (struct pawli_pipeline_call){ .encode = encode_list_links,
                                                            .on_reply = on_links_listed,
                                                            .on_failure = on_list_links_failure,
                                                            .pipeline = &node->pipeline };
        pawli_pipeline_set_paused(&node->pipeline, true);
        /* Bypass the paused queue: the lock requests need the result of CLIENT LIST. */
        pawli_pipeline_resend(&service->list_links);
    }
    service->events.state(service->events.arg, code, pawli_node_detail(node));
}

/* ---- Polling ----
 *
 * A poll reads the epoch with SENTINEL MASTER, and then the address with GET-MASTER-ADDR-BY-NAME.
 * The first command is not enough, because during a failover it pairs the new epoch with the old
 * address. With this order, the address is never older than the epoch. */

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

/* Returns the value of a numeric field in a sentinel's reply, or -1 if it is missing or out of
 * range. */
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

/* Reads the sentinel's id from INFO. The id keeps a sentinel with several addresses from voting
 * twice. The handshake also tries SENTINEL MYID, because either command can fail: MYID needs Redis
 * 6.2, and the usual ACL for sentinel clients lacks INFO. */
static int read_run_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_vote *vote = &sentinel_of(conn)->next_vote;

    pawli_info_field(reply, "run_id:", vote->id, sizeof vote->id);
    return 0;
}

static int read_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct pawli_vote *vote = &sentinel_of(conn)->next_vote;
    const char *announced_id = sentinel_of(conn)->announced_id;

    /* Reject a discovered sentinel whose id is not the one that its peers announced. Its address
     * may have passed to a sentinel of another deployment, which could monitor a service of the
     * same name and would vote for the wrong primary. */
    if (reply->type == REDIS_REPLY_STRING && announced_id[0] != '\0' &&
        strcmp(reply->str, announced_id) != 0)
        return pawli_conn_error(conn, PAWL_ECONNECT,
                                "another sentinel has taken over this address");
    if (reply->type == REDIS_REPLY_STRING)
        (void)snprintf(vote->id, sizeof vote->id, "%s", reply->str);
    else if (reply->type == REDIS_REPLY_ERROR && vote->id[0] == '\0')
        return pawli_conn_rejected(conn, "SENTINEL MYID", reply);
    return 0;
}

static int read_epoch(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct pawli_vote *vote = &sentinel->next_vote;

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
    (void)snprintf(vote->run_id, sizeof vote->run_id, "%s", pawli_reply_field(reply, "runid"));
    pawli_vote_set_ages(vote, number_field(reply, "role-reported-time"),
                        number_field(reply, "info-refresh"));
    if (vote->epoch >= 0 && parse_address(sentinel->service, pawli_reply_field(reply, "ip"),
                                          pawli_reply_field(reply, "port"), &vote->primary))
        return 0;
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "malformed reply to SENTINEL MASTER");
}

static int read_address(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct pawli_vote *vote = &sentinel->next_vote;
    struct pawli_endpoint primary;

    if (reply->type == REDIS_REPLY_ERROR)
        return pawli_conn_rejected(conn, "SENTINEL GET-MASTER-ADDR-BY-NAME", reply);
    if (!parse_address(sentinel->service, pawli_reply_string(reply, 0),
                       pawli_reply_string(reply, 1), &primary))
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "it announced a malformed address");
    pawli_vote_set_address(vote, &primary);
    sentinel->voter->vote = *vote;
    return 0;
}

/* Connects to a sentinel that another one has announced, unless its address is already known. If
 * the table of sentinels is full, the new sentinel takes the place of a discovered sentinel that is
 * down. */
static void connect_to_peer(struct service *service, const struct pawli_endpoint *address,
                            const char *id)
{
    struct sentinel *peer = NULL;

    for (size_t i = 0; i < service->election.n_voters; i++) {
        if (pawli_endpoint_equal(&service->sentinels[i]->conn.dialer.endpoint, address)) {
            if (i >= service->election.n_listed)
                (void)snprintf(service->sentinels[i]->announced_id, PAWLI_RUN_ID_SIZE, "%s", id);
            return;
        }
        if (i >= service->election.n_listed && service->sentinels[i]->voter->status < 0)
            peer = service->sentinels[i];
    }
    if (service->election.n_voters < PAWLI_SENTINELS_MAX)
        peer = add_sentinel(service, address);
    if (peer == NULL)
        return;
    (void)snprintf(peer->announced_id, sizeof peer->announced_id, "%s", id);
    pawli_conn_retarget(&peer->conn, address);
}

/* Returns true if the sentinel with this @id replies to the client's polls, at any of its
 * addresses. */
static bool is_voting(const struct service *service, const char *id)
{
    for (size_t i = 0; i < service->election.n_voters; i++) {
        const struct pawli_voter *voter = &service->election.voters[i];

        if (voter->status == 0 && strcmp(voter->vote.id, id) == 0)
            return true;
    }
    return false;
}

static void add_dead_peer(struct dead_peers *dead, const struct pawli_endpoint *address)
{
    append_text(dead->addresses, sizeof dead->addresses, "%s%s:%u", dead->count > 0 ? ", " : "",
                address->host, address->port);
    dead->count++;
}

/* Warns that dead sentinels still count in the size of the majority. The warning is repeated only
 * if more sentinels die, or if all of them have been reachable in between. */
static void warn_of_dead_peers(struct sentinel *sentinel)
{
    struct service *service = sentinel->service;

    if (sentinel->dead.count <= service->n_dead_warned)
        return;
    service->n_dead_warned = sentinel->dead.count;
    pawli_conn_log(
        &sentinel->conn, PAWL_LOG_WARN,
        "locks need %zu of the %zu sentinels of \"%.64s\", and dead ones still count. " HOW_TO_FORGET,
        majority(service), total_sentinels(service), service->name, sentinel->dead.addresses);
}

/* Handles the reply to SENTINEL SENTINELS: records the dead peers, and connects to unknown ones.
 * Announced addresses often do not work from the client's network. So if the URL lists as many
 * sentinels as exist, these addresses are dialed only once a sentinel's vote is missing. */
static int read_peers(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    struct service *service = sentinel->service;
    bool is_poll = conn->state == PAWLI_CONN_READY;
    bool uses_peers = is_poll || reply->elements >= service->election.n_listed;
    size_t n_dead_before = sentinel->dead.count;
    struct pawli_endpoint address;

    sentinel->dead = (struct dead_peers){ 0 };
    sentinel->listed_ns = pawli_boot_ns();
    service->tried_peers |= uses_peers;
    for (size_t i = 0; i < reply->elements; i++) {
        const redisReply *peer = reply->element[i];
        const char *id = pawli_reply_field(peer, "runid");
        const char *flags = pawli_reply_field(peer, "flags");

        if (is_voting(service, id) || !parse_address(service, pawli_reply_field(peer, "ip"),
                                                     pawli_reply_field(peer, "port"), &address))
            continue;
        if (strstr(flags, "s_down") != NULL || strstr(flags, "disconnected") != NULL)
            add_dead_peer(&sentinel->dead, &address);
        if (uses_peers)
            connect_to_peer(service, &address, id);
    }
    /* Warn only if two lists in a row have the same number of dead peers. A sentinel also lists a
     * healthy peer as disconnected just after it has discovered that peer. */
    if (is_poll && sentinel->dead.count == n_dead_before)
        warn_of_dead_peers(sentinel);
    return 0;
}

/* Returns true if the next poll should also ask @sentinel for its peers. The client asks as soon as
 * any vote is missing, and not only when the majority is lost. While sentinels are replaced one by
 * one, the client must find the new ones before the last old one stops. */
static bool needs_peers(const struct sentinel *sentinel)
{
    const struct service *service = sentinel->service;

    if (count_status(service, PAWLI_CONNECTING) == 0 &&
        find_address(service, majority(service)) == NULL)
        return true;
    return pawli_boot_ns() - sentinel->listed_ns >= PEERS_POLL_NS &&
           (sentinel->dead.count > 0 || !has_all_votes(service));
}

static void poll_sentinel(struct sentinel *sentinel)
{
    struct pawli_conn *conn = &sentinel->conn;

    if (conn->state != PAWLI_CONN_READY || sentinel->n_polls == POLLS_IN_FLIGHT_MAX)
        return;
    if (sentinel->n_polls == 0 && needs_peers(sentinel) && encode_peers_query(conn) == 0)
        sentinel->expect = EXPECT_PEERS;
    if (encode_query(conn, "MASTER") < 0)
        return;
    sentinel->polls[sentinel->n_polls++] = pawli_instant_now();
    /* An allocation failure needs no handling here: the command is then not sent, its reply times
     * out, and the connection is opened again. */
    (void)encode_address_query(conn);
    pawli_conn_expect_reply(conn, sentinel->polls[0].boot_ns);
}

static int on_poll_reply(struct pawli_conn *conn, const redisReply *reply)
{
    struct sentinel *sentinel = sentinel_of(conn);
    int rc;

    if (sentinel->n_polls == 0)
        return pawli_conn_error(conn, PAWL_EPROTOCOL, "received a reply without a request");
    if (sentinel->expect == EXPECT_PEERS) {
        sentinel->expect = EXPECT_EPOCH;
        return read_peers(conn, reply);
    }
    if (sentinel->expect == EXPECT_EPOCH) {
        sentinel->expect = EXPECT_ADDRESS;
        sentinel->next_vote.sent = sentinel->polls[0];
        return read_epoch(conn, reply);
    }
    rc = read_address(conn, reply);
    if (rc < 0)
        return rc;
    sentinel->expect = EXPECT_EPOCH;
    sentinel->n_polls--;
    memmove(sentinel->polls, sentinel->polls + 1, sentinel->n_polls * sizeof *sentinel->polls);
    pawli_conn_expect_reply(conn, sentinel->n_polls > 0 ? sentinel->polls[0].boot_ns : PAWLI_NEVER);
    follow_primary(sentinel->service);
    return 0;
}

/* Called when the connection to a sentinel becomes ready or fails. The handshake includes the first
 * poll, so a sentinel that is ready has already voted. */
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
    sentinel->voter->status = code;
    sentinel->expect = EXPECT_EPOCH;
    sentinel->n_polls = 0;
    if (code == 0 && sentinel->voter->vote.down_after_ms > DOWN_AFTER_MAX_MS &&
        !service->warned_down_after) {
        service->warned_down_after = true;
        pawli_conn_log(conn, PAWL_LOG_WARN,
                       "down-after-milliseconds is %lld: holders will lose their locks in a "
                       "failover; set it to about 5000",
                       (long long)sentinel->voter->vote.down_after_ms);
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

    /* Copy the current command timeout of the data servers. The engine lowers it for a short lease,
     * and the sentinels need the same limit, because a renewal depends on their votes. */
    service->sentinel_opts.command_timeout_ms = service->config.opts->command_timeout_ms;
    for (size_t i = 0; i < service->election.n_voters; i++)
        poll_sentinel(service->sentinels[i]);
    schedule_poll(service);
    report_lapse(service);
    if (service->n_dead_warned > 0 && count_status(service, 0) >= total_sentinels(service) &&
        has_all_votes(service))
        service->n_dead_warned = 0;
    if (service->base.has_recovery && pawli_node_is_up(service->node) && !is_unconfirmed(service))
        pawli_marker_watch_poll(&service->marker_watch, MARKER_POLL_NS);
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
    for (size_t i = 0; i < service->election.n_listed; i++)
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
    const struct dead_peers *dead = find_dead_peers(service);
    int64_t down_after_ms = 0;
    /* The last vote of a sentinel that has since failed must not count. */
    size_t n_agree =
        MIN(pawli_election_count_supporters(&service->election), count_status(service, 0));
    bool is_enough = total_sentinels(service) >= 3 && n_agree >= majority(service);

    for (size_t i = 0; i < service->election.n_voters; i++) {
        const struct sentinel *sentinel = service->sentinels[i];
        const struct pawli_endpoint *address = &sentinel->conn.dialer.endpoint;

        /* Do not report an unreachable sentinel that the URL does not list, if all current
         * sentinels have voted. It has been removed from the deployment. */
        if (sentinel->voter->status != 0 && i >= service->election.n_listed &&
            has_all_votes(service))
            continue;
        if (sentinel->voter->status != 0)
            pawli_report_add(report,
                             sentinel->voter->status == PAWLI_CONNECTING ? PAWL_SEVERITY_INFO
                                                                         : PAWL_SEVERITY_WARN,
                             "sentinel", NULL, N_("cannot use sentinel %s"),
                             pawli_conn_detail(&sentinel->conn));
        else if (!pawli_endpoint_equal(&sentinel->voter->vote.primary, primary))
            pawli_report_add(report, PAWL_SEVERITY_WARN, "sentinel", NULL,
                             N_("sentinel %s:%s names another primary"), address->host,
                             PAWLI_DECIMAL(address->port));
        down_after_ms = MAX(down_after_ms, sentinel->voter->vote.down_after_ms);
    }
    /* Without a recovery period no majority is needed, but a new client needs one sentinel. */
    if (service->lapsed || n_agree == 0)
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "majority",
                         N_("make a majority of the sentinels reachable"),
                         N_("too few sentinels confirm the primary: acquires fail"));
    pawli_report_add(report, is_enough ? PAWL_SEVERITY_OK : PAWL_SEVERITY_WARN, "sentinels",
                     N_("run at least three sentinels, and list all of them in the URL"),
                     N_("sentinels that name this primary: %s"), PAWLI_DECIMAL(n_agree));
    if (dead != NULL)
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "dead-sentinels",
            N_("restart them. If they are gone for good, run SENTINEL RESET on each live sentinel, one at a time and 10 s apart"),
            N_("locks need %s of the %s sentinels, and these dead ones still count: %s"),
            PAWLI_DECIMAL(majority(service)), PAWLI_DECIMAL(total_sentinels(service)),
            dead->addresses);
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

    for (size_t i = 0; i < service->election.n_voters; i++)
        pawli_conn_flush(&service->sentinels[i]->conn);
    pawli_node_flush(service->node);
}

static void service_close(struct pawli_topology *topology)
{
    struct service *service = service_of(topology);

    if (service->node != NULL)
        pawli_node_free(service->node);
    for (size_t i = 0; i < service->election.n_voters; i++) {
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

/* Stores a copy of the URL parameter @name in *@ret_copy, or NULL if the URL lacks it. Returns
 * false if memory runs out. */
static bool take_copy(struct pawli_url *url, const char *name, const char **ret_copy)
{
    const char *value = pawli_url_take(url, name);

    *ret_copy = value != NULL ? strdup(value) : NULL;
    return value == NULL || *ret_copy != NULL;
}

/* Reads the sentinel_* parameters of the URL. Connections to sentinels use the same timeouts and
 * certificate files as those to data servers. They fall back to the same password only if the
 * address is a StackExchange.Redis connection string, because that library does so. */
static int take_sentinel_options(struct service *service, struct pawli_url *url)
{
    struct pawl_client_options *opts = &service->sentinel_opts;
    bool copied, is_complete;
    int n_passwords;

    *opts = *service->config.opts;
    opts->credentials = NULL;
    copied = take_copy(url, "sentinel_username", &opts->username);
    copied &= take_copy(url, "sentinel_password_file", &opts->password_file);
    copied &= take_copy(url, "sentinel_server_name", &opts->server_name);
    if (!copied)
        return PAWL_ENOMEM;
    /* password and password_env need no copy: they are read only while the topology is being
     * opened, when the URL is still valid. */
    opts->password = pawli_url_take(url, "sentinel_password");
    opts->password_env = pawli_url_take(url, "sentinel_password_env");
    is_complete = pawli_login_resolve_empty(opts);
    n_passwords =
        (opts->password != NULL) + (opts->password_env != NULL) + (opts->password_file != NULL);
    if (!is_complete || n_passwords > 1)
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

/* Adds a sentinel to the service without connecting to it. Returns NULL if memory runs out. */
static struct sentinel *add_sentinel(struct service *service, const struct pawli_endpoint *endpoint)
{
    static const struct pawli_handshake_step steps[] = {
        { .command = { "INFO", "server" }, .check = read_run_id },
        { .encode = encode_epoch_query, .check = read_epoch },
        { .command = { "SENTINEL", "MYID" }, .check = read_id },
        { .encode = encode_peers_query, .check = read_peers },
        { .encode = encode_address_query, .check = read_address },
    };
    struct sentinel *sentinel = calloc(1, sizeof *sentinel);

    if (sentinel == NULL)
        return NULL;
    pawli_conn_init(&sentinel->conn, &service->sentinel_config, endpoint);
    sentinel->service = service;
    sentinel->voter = &service->election.voters[service->election.n_voters];
    sentinel->voter->status = PAWLI_CONNECTING;
    sentinel->conn.logged_error = service->shares_password ? PAWL_EAUTH : 0;
    sentinel->conn.steps = steps;
    sentinel->conn.n_steps = sizeof steps / sizeof steps[0];
    sentinel->conn.on_state = on_sentinel_state;
    sentinel->conn.on_reply = on_poll_reply;
    sentinel->conn.dialer.tls_hint = " (if the port does not use TLS, set sentinel_tls=false)";
    service->sentinels[service->election.n_voters++] = sentinel;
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
    service->election.n_listed = url->n_endpoints;
    service->poll_timer.fire = on_poll_timer;
    rc = pawli_topology_configure(url, env, &service->config, &service->address_map);
    service->config.is_sentinel = true;
    if (rc == 0)
        rc = configure(service, url);
    for (size_t i = 0; rc == 0 && i < url->n_endpoints; i++)
        rc = add_sentinel(service, &url->endpoints[i]) != NULL ? 0 : PAWL_ENOMEM;
    /* The node starts with the first sentinel's address as a placeholder for messages. It dials
     * nothing until the sentinels have named the primary. */
    if (rc == 0)
        service->node = pawli_node_new(&service->config, &url->endpoints[0], events, hook);
    if (service->node == NULL) {
        service_close(&service->base);
        return rc < 0 ? rc : PAWL_ENOMEM;
    }
    service->marker_watch.topology = &service->base;
    service->marker_watch.node = service->node;
    service->tenure = &service->node->tenure;
    service->tenure->margin_ms = PAWLI_FAILOVER_MARGIN_MS;
    *ret_topology = &service->base;
    return 0;
}
