/* Finds the primary among the addresses of a URL. See primary_watch.h.
 *
 * Each address has a probe: a connection that polls the server's role. The probes of the node's own
 * server stay closed, so a single server needs no extra connection. */
#include "backend/redis/topology/primary_watch.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/pipeline.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/node/shards.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/topology/topology.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/resolver.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/instant.h"
#include "util/list.h"
#include "util/timers.h"

#define POLL_NS (1000 * PAWLI_NS_PER_MS)
/* How long the watch waits for a server's role or for a DNS lookup before it decides without
 * them. */
#define SETTLE_NS (1000 * PAWLI_NS_PER_MS)
#define LOOKUP_MS 2000
#define LOOKUP_WITHOUT_RECOVERY_MS 10000
/* How long a client may still use the old primary after its host name has moved: one lookup
 * interval to notice the change, plus time for the lookup and for checking the new address. A
 * recovery period lasts this much longer. */
#define MARGIN_MS (LOOKUP_MS + 3000)
/* For how long after a DNS lookup the node may grant and renew locks. This is 1 s less than
 * MARGIN_MS, to allow for clients that see a change of DNS later than others. */
#define PROOF_NS ((MARGIN_MS - 1000) * PAWLI_NS_PER_MS)
/* The most dials in one connection attempt that keeps reaching replicas. A load balancer may pick a
 * replica many times in a row. */
#define REDIALS_MAX 24
#define SAMPLES 8

struct probe {
    struct pawli_list link;
    struct pawli_watched_host *host;
    struct pawli_address address;
    struct pawli_conn conn;
    /* A temporary extra connection to the node's own address, to detect a load balancer. */
    bool is_sample;
    bool open;
    bool pending; /* the probe's first connection attempt has neither read a role nor failed yet */
    bool primary;
    char run_id[PAWLI_RUN_ID_SIZE]; /* run id of the probed server; "" if unknown */
};

/* Iterates over the probes of @watch. The loop body may free the current probe. */
#define FOR_EACH_PROBE(probe_, watch) FOR_EACH_SAFE (struct probe, probe_, &(watch)->probes, link)

static void wake_at(struct pawli_primary_watch *watch, int64_t at_ns)
{
    pawli_loop_timer_set(watch->topology->config->loop, &watch->timer, at_ns);
}

static bool same_address(const struct pawli_address *a, const struct pawli_address *b)
{
    return a->len == b->len && memcmp(a->bytes, b->bytes, a->len) == 0;
}

static bool is_host_name(const struct pawli_endpoint *endpoint)
{
    return !pawli_endpoint_is_unix(endpoint) && !pawli_endpoint_is_ip(endpoint);
}

/* ---- Dialing the primary ---- */

static void switch_to_host(struct pawli_watched_host *host)
{
    host->watch->current = host;
    host->watch->moved = false;
    pawli_conn_retarget(pawli_node_conn(host->watch->node), host->endpoint);
}

/* Called when a dial has failed. Moves to the next host, and returns true if the same connection
 * attempt should continue. Each attempt tries every host once. If the first attempt of an outage
 * finds a replica, it keeps dialing for a while, because a load balancer may lead to the primary
 * next time. */
static bool redial(struct pawli_dialer *dialer, void *arg)
{
    struct pawli_primary_watch *watch = arg;

    if (watch->node->server.cluster)
        return false;
    if (watch->n_hosts > 1) {
        watch->current =
            &watch->hosts[(size_t)(watch->current - watch->hosts + 1) % watch->n_hosts];
        pawli_dialer_reset(dialer);
        dialer->endpoint = *watch->current->endpoint;
    }
    watch->redial_until_ns = MIN(watch->redial_until_ns, dialer->deadline_ns);
    if (++watch->n_failed_dials < watch->n_hosts ||
        (dialer->error == PAWL_ENOTPRIMARY && watch->n_failed_dials < REDIALS_MAX &&
         pawli_boot_ns() < watch->redial_until_ns))
        return true;
    watch->n_failed_dials = 0;
    watch->redial_until_ns = 0;
    return false;
}

/* ---- Probes ---- */

static bool is_node_server(const struct pawli_primary_watch *watch, const struct probe *probe)
{
    const struct pawli_address *node_address = &pawli_node_conn(watch->node)->dialer.address;

    if (!pawli_node_is_up(watch->node))
        return false;
    if (!probe->is_sample && same_address(&probe->address, node_address))
        return true;
    return probe->run_id[0] != '\0' && strcmp(probe->run_id, watch->node->server.run_id) == 0;
}

/* Returns true if @probe has found a primary other than the node's server. If the probed server
 * reveals no run id, all addresses of the node's host name are assumed to be the same server. */
static bool is_other_primary(const struct pawli_primary_watch *watch, const struct probe *probe)
{
    return probe->primary && pawli_node_is_up(watch->node) && !is_node_server(watch, probe) &&
           (probe->run_id[0] != '\0' || probe->host != watch->current);
}

/* Returns the command that asks a server for its role, normally INFO replication. An empty @run_id
 * shows that the server refuses INFO, so HELLO is used, which no ACL can deny. A sharding proxy is
 * asked for the run id of a shard instead. */
static const char *const *role_query(const struct pawli_primary_watch *watch, const char *run_id)
{
    static const char *const info[] = { "INFO", "replication" }, *const hello[] = { "HELLO", "2" };

    if (watch->compares_shards)
        return watch->shard_query;
    return run_id[0] != '\0' ? info : hello;
}

static size_t role_query_len(const struct pawli_primary_watch *watch)
{
    return watch->compares_shards ? sizeof watch->shard_query / sizeof *watch->shard_query : 2;
}

static void poll_role(struct probe *probe)
{
    const struct pawli_primary_watch *watch = probe->host->watch;
    struct pawli_conn *conn = &probe->conn;

    if (!probe->open || conn->state != PAWLI_CONN_READY || conn->reply_deadline_ns != PAWLI_NEVER)
        return;
    /* An allocation failure needs no handling here: the command is then not sent, its reply times
     * out, and the connection is opened again. */
    (void)pawli_command_append(&conn->out, role_query_len(watch), role_query(watch, probe->run_id));
    pawli_conn_expect_reply(conn, pawli_boot_ns());
    pawli_conn_flush(conn);
}

static int read_run_id(struct pawli_conn *conn, const redisReply *reply)
{
    struct probe *probe = PAWLI_CONTAINER(conn, struct probe, conn);

    if (!probe->host->watch->compares_shards)
        pawli_info_field(reply, "run_id:", probe->run_id, sizeof probe->run_id);
    return 0;
}

/* Records the role that a probed server has reported. A server that refuses to reveal its role
 * counts as a primary, because overlooking a second primary could give a lock two holders. */
static int read_role(struct pawli_conn *conn, const redisReply *reply)
{
    struct probe *probe = PAWLI_CONTAINER(conn, struct probe, conn);
    struct pawli_primary_watch *watch = probe->host->watch;
    bool was_primary = probe->primary;

    pawli_conn_expect_reply(conn, PAWLI_NEVER);
    wake_at(watch, 0);
    probe->pending = false;
    if (watch->compares_shards) {
        pawli_shard_run_id(reply, probe->run_id);
        probe->primary = reply->type != REDIS_REPLY_ERROR;
    } else if (reply->type != REDIS_REPLY_ERROR) {
        probe->primary = pawli_reports_role(reply, true);
    } else if (pawli_redis_error_kind(reply->str) != PAWLI_ERROR_BUSY) {
        probe->primary = true;
    }
    /* The probed host has just become the primary while the node is disconnected. Switch to it at
     * once: the node may be dialing a host that does not reply, and would first wait for that
     * timeout. */
    if (probe->primary && !was_primary && !pawli_node_is_up(watch->node) &&
        probe->host != watch->current)
        switch_to_host(probe->host);
    return 0;
}

static void on_probe_state(struct pawli_conn *conn, int code)
{
    struct probe *probe = PAWLI_CONTAINER(conn, struct probe, conn);

    /* A primary that closes the probe's connection, or rejects its login, may still grant locks to
     * other clients. So the server stops counting as a primary only when a new connection attempt
     * fails, and for a reason other than authentication. */
    if (code < 0 && conn->dialer.error != 0 && conn->dialer.error != PAWL_EAUTH)
        probe->primary = false;
    probe->pending &= code == 0;
    poll_role(probe);
    wake_at(probe->host->watch, 0);
}

static void set_probe_open(struct probe *probe, bool open)
{
    static const struct pawli_handshake_step step = { .command = { "INFO", "server" },
                                                      .check = read_run_id };
    struct pawli_conn *conn = &probe->conn;
    /* Warn of a failed connection only if the URL lists several hosts. Never warn for localhost,
     * which often has an IPv6 address on which nothing listens. */
    bool is_listed = probe->host->watch->n_hosts > 1 && !probe->is_sample &&
                     strcmp(probe->host->endpoint->host, "localhost") != 0;

    if (probe->open && !open)
        pawli_conn_destroy(conn);
    if (open && !probe->open) {
        *conn = (struct pawli_conn){ .steps = &step,
                                     .n_steps = 1,
                                     .on_state = on_probe_state,
                                     .on_reply = read_role,
                                     .logged_error = is_listed ? 0 : PAWL_ECONNECT };
        pawli_conn_init(conn, pawli_node_conn(probe->host->watch->node)->config,
                        probe->host->endpoint);
        conn->dialer.pinned = &probe->address;
        pawli_conn_retarget(conn, probe->host->endpoint);
    }
    probe->open = open;
    probe->pending &= open;
}

static void add_probe(struct pawli_watched_host *host, const struct pawli_address *address,
                      bool is_sample)
{
    struct probe *probe = calloc(1, sizeof *probe);

    if (probe == NULL)
        return; /* out of memory: the next DNS lookup adds the missing probes */
    *probe = (struct probe){
        .host = host, .address = *address, .is_sample = is_sample, .pending = true
    };
    pawli_list_append(&host->watch->probes, &probe->link);
    host->watch->settle_ns = pawli_boot_ns() + SETTLE_NS;
}

static void free_probe(struct probe *probe)
{
    set_probe_open(probe, false);
    pawli_list_remove(&probe->link);
    free(probe);
}

/* ---- Addresses ---- */

static bool has_address(const struct pawli_watched_host *host, const struct pawli_address *address)
{
    FOR_EACH_PROBE (probe, host->watch) {
        if (probe->host == host && same_address(address, &probe->address))
            return true;
    }
    return false;
}

/* Updates the probes of @host after a DNS lookup, so that each address in @list has one. If the
 * host has both IPv4 and IPv6 addresses, only the family that the node uses is probed. The other
 * family is assumed to lead to the same servers. */
static void set_addresses(struct pawli_watched_host *host, const struct pawli_address *list)
{
    struct pawli_primary_watch *watch = host->watch;
    size_t only_len = 0;
    bool has_node = false;

    for (const struct pawli_address *address = list; address != NULL; address = address->next) {
        has_node |= same_address(address, &pawli_node_conn(watch->node)->dialer.address);
        only_len = address->len == watch->address_len ? address->len : only_len;
    }
    if (host == watch->current)
        watch->moved = !has_node;
    FOR_EACH_PROBE (probe, watch) {
        const struct pawli_address *address = list;

        while (address != NULL && !same_address(address, &probe->address))
            address = address->next;
        if (probe->host == host && address == NULL)
            free_probe(probe);
    }
    for (; list != NULL; list = list->next) {
        if ((only_len == 0 || list->len == only_len) && !has_address(host, list))
            add_probe(host, list, false);
    }
}

/* Updates the addresses of @host from a DNS lookup. A failed lookup keeps the old addresses,
 * because locks must keep working during a DNS outage. */
static void apply_lookup(struct pawli_watched_host *host, const struct pawli_resolve *lookup)
{
    const char *reason;
    const struct pawli_address *list =
        lookup != NULL ? pawli_resolve_addresses(lookup, &reason) : NULL;

    if (list != NULL)
        set_addresses(host, list);
}

static void on_resolved(void *arg)
{
    struct pawli_watched_host *host = arg;

    apply_lookup(host, host->lookup);
    host->resolved = host->watch->lookups_started;
    wake_at(host->watch, 0);
}

static bool is_resolving(const struct pawli_watched_host *host)
{
    return host->lookup != NULL && !pawli_resolve_is_done(host->lookup);
}

/* Starts a DNS lookup for each host whose previous lookup has finished. A lookup that is still
 * running counts as part of the new round, unless this round is so late that the process must have
 * been paused. Its result could then be from before the pause, so it is started again. */
static void start_lookups(struct pawli_primary_watch *watch)
{
    int64_t interval_ms = watch->topology->has_recovery ? LOOKUP_MS : LOOKUP_WITHOUT_RECOVERY_MS;
    bool was_paused = pawli_elapsed_ns(watch->lookups_started) > 2 * interval_ms * PAWLI_NS_PER_MS;

    watch->lookups_started = pawli_instant_now();
    watch->lookup_ns = watch->lookups_started.boot_ns + interval_ms * PAWLI_NS_PER_MS;
    for (struct pawli_watched_host *host = watch->hosts; host < watch->hosts + watch->n_hosts;
         host++) {
        if (is_resolving(host) && !was_paused)
            continue;
        pawli_resolve_free(host->lookup);
        host->lookup = NULL;
        /* Treat a lookup that cannot start like one that has failed: the old addresses stay
         * valid. */
        if (pawli_resolve_start(watch->topology->config->loop, host->endpoint->host,
                                host->endpoint->port, on_resolved, host, &host->lookup) < 0)
            host->resolved = watch->lookups_started;
    }
}

static int64_t lookup_overdue_ns(const struct pawli_primary_watch *watch)
{
    return watch->lookups_started.boot_ns + SETTLE_NS;
}

/* Treats a DNS lookup that is overdue as failed, which keeps the old addresses valid. In a DNS
 * outage, a lookup can take many seconds to fail, and locks must keep working meanwhile. This does
 * not apply after a pause of the process: the name may have moved long ago, so the client must wait
 * for the lookup to end. */
static void count_overdue_lookup(struct pawli_watched_host *host)
{
    if (is_resolving(host) && pawli_boot_ns() >= lookup_overdue_ns(host->watch) &&
        pawli_elapsed_ns(host->resolved) < PROOF_NS)
        host->resolved = host->watch->lookups_started;
}

/* Adopts the DNS lookup with which the node has just connected. That lookup can be old: the dialer
 * may have reused it, or the process may have been paused since. So host->resolved is set to the
 * start of that lookup, unless a newer lookup of the watch has found the same address. */
static void apply_dialer_lookup(struct pawli_watched_host *host, const struct pawli_dialer *dialer)
{
    struct pawli_instant started;

    if (dialer->last_good == NULL)
        return;
    started = pawli_resolve_started(dialer->last_good);
    if (!has_address(host, &dialer->address) || started.boot_ns > host->resolved.boot_ns)
        host->resolved = started;
    apply_lookup(host, dialer->last_good);
}

/* ---- Decisions ---- */

/* Forgets what the probes have found, and makes them connect again. */
static void restart_probes(struct pawli_primary_watch *watch)
{
    FOR_EACH_PROBE (probe, watch) {
        set_probe_open(probe, false);
        probe->pending = true;
        probe->primary = false;
        probe->run_id[0] = '\0';
    }
    watch->settle_ns = pawli_boot_ns() + SETTLE_NS;
}

/* Behind a sharding proxy, updates the run id of the shard that identifies the store. Returns true
 * if it has changed. The shard can fail over while the connection to the proxy stays open. Compared
 * with the old run id, every other proxy address would then look like a second primary. */
static bool update_shard_id(struct pawli_primary_watch *watch, const redisReply *reply)
{
    char run_id[PAWLI_RUN_ID_SIZE];

    pawli_shard_run_id(reply, run_id);
    if (run_id[0] == '\0' || strcmp(run_id, watch->node->server.run_id) == 0)
        return false;
    memcpy(watch->node->server.run_id, run_id, sizeof run_id);
    restart_probes(watch);
    wake_at(watch, 0);
    return true;
}

static void on_role_checked(struct pawli_request *req)
{
    struct pawli_primary_watch *watch =
        PAWLI_CONTAINER(req, struct pawli_primary_watch, role_check);

    watch->checking_role = false;
    if (watch->node == NULL || req->reply.code != 0)
        return;
    if (req->command.argv == watch->shard_query && update_shard_id(watch, req->reply.raw))
        return;
    if (!watch->conflict)
        return;
    if (pawli_reports_role(req->reply.raw, false))
        switch_to_host(watch->current);
    else if (!watch->warned)
        pawli_conn_log(pawli_node_conn(watch->node), PAWL_LOG_WARN, "%s",
                       pawli_node_detail(watch->node));
    watch->warned = watch->conflict;
}

/* Asks the node's own server whether it is still the primary. After a planned failover, a probe
 * finds the new primary before the node has noticed its server's demotion. That case needs a
 * reconnect, not a warning about two primaries. */
static void check_own_role(struct pawli_primary_watch *watch)
{
    if (watch->checking_role)
        return;
    watch->checking_role = true;
    watch->role_check =
        (struct pawli_request){ .op = PAWLI_OP_COMMAND,
                                .command = { role_query(watch, watch->node->server.run_id),
                                             role_query_len(watch) },
                                .done = on_role_checked };
    pawli_node_submit(watch->node, &watch->role_check);
}

static void set_conflict(struct pawli_primary_watch *watch, const struct probe *other)
{
    struct pawli_conn *conn = pawli_node_conn(watch->node);
    struct pawli_tenure *tenure = &watch->node->tenure;
    char hosts[2][64] = { "", "" };

    if (other != NULL && !watch->conflict) {
        (void)pawli_address_host(&conn->dialer.address, hosts[0], sizeof hosts[0]);
        (void)pawli_address_host(&other->address, hosts[1], sizeof hosts[1]);
        (void)snprintf(
            tenure->detail, sizeof tenure->detail,
            "found two primaries, %s port %u and %s port %u: no locks are granted or renewed until one is left%s",
            hosts[0], conn->dialer.endpoint.port, hosts[1], other->host->endpoint->port,
            other->run_id[0] == '\0' ? " (if both are one server, allow INFO)" : "");
        watch->warned = false;
    }
    watch->conflict = other != NULL;
    if (watch->conflict)
        check_own_role(watch);
}

/* Sets until when the node may grant and renew locks. While there are two primaries, the node
 * grants nothing. With a host name and a recovery period, it grants only for PROOF_NS after a DNS
 * lookup. Without that limit, a process that was paused while the name moved would get a lock from
 * the old primary before its next lookup.
 * model: trust/lookup */
static void update_tenure(struct pawli_primary_watch *watch, bool is_connecting)
{
    struct pawli_node *node = watch->node;
    /* A client without recovery_period adopts the period that it finds on the server, but only
     * after the connection has been reported to the store. Until then, use what the handshake has
     * found. */
    bool has_recovery =
        watch->topology->has_recovery || (is_connecting && node->server.recovery_period_ms > 0);

    if (watch->settled && !watch->moved)
        watch->proof = watch->current->resolved;
    node->tenure.error = watch->conflict ? PAWL_ENOTPRIMARY : PAWL_ENOTREADY;
    if (watch->conflict) {
        node->tenure.until_ns = 0;
    } else if (has_recovery && is_host_name(watch->current->endpoint)) {
        pawli_node_confirm(node, watch->proof, PROOF_NS);
        (void)snprintf(
            node->tenure.detail, sizeof node->tenure.detail,
            "no locks are granted or renewed until the host name has been resolved again");
    } else {
        node->tenure.until_ns = PAWLI_NEVER;
    }
}

/* Opens the probes of other servers, closes those of the node's own server, and updates `settled`.
 * Returns a probe that has found a second primary, or NULL. */
static const struct probe *update_probes(struct pawli_primary_watch *watch)
{
    bool is_alone = watch->n_hosts == 1 && watch->probes.next == watch->probes.prev;
    bool in_time = pawli_boot_ns() < watch->settle_ns;
    const struct probe *other = NULL;

    watch->settled = true;
    for (size_t i = 0; i < watch->n_hosts && watch->n_hosts > 1; i++)
        watch->settled &= !(in_time && is_resolving(&watch->hosts[i]));
    FOR_EACH_PROBE (probe, watch) {
        bool is_own = is_node_server(watch, probe);

        if (probe->is_sample && !(probe->pending && in_time)) {
            watch->found_balancer |= is_other_primary(watch, probe);
            free_probe(probe);
            continue;
        }
        if (is_own) {
            /* Record the node's own server as a primary. If the node moves to another server, this
             * one keeps counting as a primary until its probe finds otherwise. */
            probe->primary = true;
            memcpy(probe->run_id, watch->node->server.run_id, sizeof probe->run_id);
            /* A host name that rotates among the addresses of one server has not moved. */
            watch->moved &= probe->host != watch->current;
        }
        set_probe_open(probe, !is_own && (pawli_node_is_up(watch->node) || !is_alone));
        watch->settled &= !(in_time && probe->pending);
        if (!probe->is_sample && is_other_primary(watch, probe))
            other = probe;
    }
    return other;
}

static void apply_probe_results(struct pawli_primary_watch *watch)
{
    bool was_settled = watch->settled, was_delaying = watch->delays_requests,
         had_conflict = watch->conflict;
    bool was_confirmed = pawli_node_is_confirmed(watch->node);
    const struct probe *other = update_probes(watch);

    /* The host name no longer leads to the node's server, so reconnect. The old server may stay a
     * writable primary, in which case no error would ever end the connection. */
    if (watch->moved && pawli_node_is_up(watch->node) && (watch->settled || other != NULL)) {
        pawli_conn_log(pawli_node_conn(watch->node), PAWL_LOG_WARN,
                       "%s has a new address; reconnecting", watch->current->endpoint->host);
        switch_to_host(watch->current);
        return;
    }
    set_conflict(watch, other);
    update_tenure(watch, was_delaying);
    watch->delays_requests &= !watch->settled;
    if (watch->delays_requests != was_delaying || watch->conflict != had_conflict ||
        (!was_confirmed && pawli_node_is_up(watch->node) && pawli_node_is_confirmed(watch->node)))
        watch->changed(watch, true);
    else if (watch->settled && !was_settled)
        watch->changed(watch, false);
    pawli_pipeline_set_paused(&watch->node->pipeline, watch->delays_requests);
}

static void schedule_next_check(struct pawli_primary_watch *watch)
{
    int64_t at_ns = watch->settled ? watch->lookup_ns : MIN(watch->lookup_ns, watch->settle_ns);

    FOR_EACH_PROBE (probe, watch) {
        at_ns = probe->open ? MIN(at_ns, watch->poll_ns) : at_ns;
    }
    if (is_resolving(watch->current) && pawli_boot_ns() < lookup_overdue_ns(watch))
        at_ns = MIN(at_ns, lookup_overdue_ns(watch));
    if (at_ns != PAWLI_NEVER)
        wake_at(watch, at_ns);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_primary_watch *watch = PAWLI_CONTAINER(timer, struct pawli_primary_watch, timer);

    count_overdue_lookup(watch->current);
    if (pawli_boot_ns() >= watch->lookup_ns)
        start_lookups(watch);
    if (pawli_boot_ns() >= watch->poll_ns) {
        watch->poll_ns = pawli_boot_ns() + POLL_NS;
        FOR_EACH_PROBE (probe, watch)
            poll_role(probe);
    }
    apply_probe_results(watch);
    schedule_next_check(watch);
}

static void choose_role_query(struct pawli_primary_watch *watch)
{
    const struct pawli_preflight *server = &watch->node->server;
    const char *query[] = { "EVAL", pawli_shard_script, "1", watch->shard_key };

    if (!watch->compares_shards && !pawli_is_known_by_shard(server))
        return;
    watch->compares_shards = pawli_is_known_by_shard(server);
    (void)pawli_shard_key(watch->topology->config->opts->prefix, server->shards.servers[0].probe,
                          watch->shard_key);
    memcpy(watch->shard_query, query, sizeof query);
    restart_probes(watch);
}

void pawli_primary_watch_node_state(struct pawli_primary_watch *watch, int code)
{
    const struct pawli_dialer *dialer = &pawli_node_conn(watch->node)->dialer;

    watch->moved = false;
    watch->delays_requests = code == 0;
    if (code == 0) {
        watch->n_failed_dials = 0;
        watch->redial_until_ns = PAWLI_NEVER;
        watch->address_len = dialer->address.len;
        watch->proof = (struct pawli_instant){ 0 };
        choose_role_query(watch);
        apply_dialer_lookup(watch->current, dialer);
        /* The handshake may show that other clients use a recovery period, which this client then
         * adopts. With a recovery period, it grants locks only for PROOF_NS after each DNS lookup.
         * So the next lookup must not wait for the longer LOOKUP_WITHOUT_RECOVERY_MS. */
        if (is_host_name(watch->current->endpoint))
            watch->lookup_ns = MIN(watch->lookup_ns, pawli_after_ns(LOOKUP_MS));
    }
    set_conflict(watch, update_probes(watch));
    update_tenure(watch, code == 0);
    watch->delays_requests &= !watch->settled;
    pawli_pipeline_set_paused(&watch->node->pipeline, watch->delays_requests);
    schedule_next_check(watch);
}

void pawli_primary_watch_sample(struct pawli_primary_watch *watch)
{
    watch->found_balancer = false;
    if (watch->compares_shards)
        check_own_role(watch);
    for (int i = 0; i < SAMPLES && pawli_node_is_up(watch->node); i++)
        add_probe(watch->current, &pawli_node_conn(watch->node)->dialer.address, true);
    watch->settled = false;
    wake_at(watch, 0);
}

void pawli_primary_watch_diagnose(struct pawli_primary_watch *watch, struct pawli_report *report)
{
    const char *fix = N_("make all but one a replica, or use Sentinel, Cluster or redlock://");

    if (watch->conflict)
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "primaries", fix, "%s",
                         pawli_node_detail(watch->node));
    else if (watch->found_balancer)
        pawli_report_add(
            report, PAWL_SEVERITY_FAIL, "primaries", fix,
            N_("connections to this address reach different primaries: two clients can hold the same lock"));
    FOR_EACH_PROBE (probe, watch) {
        if (probe->open && probe->conn.status < 0 && pawli_node_is_up(watch->node))
            pawli_report_add(report, PAWL_SEVERITY_WARN, "primaries", NULL,
                             N_("cannot check for a second primary at %s"),
                             pawli_conn_detail(&probe->conn));
    }
}

void pawli_primary_watch_start(struct pawli_primary_watch *watch,
                               const struct pawli_topology *topology, struct pawli_node *node,
                               const struct pawli_endpoint *endpoints, size_t n_endpoints)
{
    struct pawli_dialer *dialer = &pawli_node_conn(node)->dialer;

    watch->topology = topology;
    watch->node = node;
    watch->n_hosts = n_endpoints;
    watch->current = watch->hosts;
    watch->redial_until_ns = watch->lookup_ns = PAWLI_NEVER;
    watch->timer.fire = on_timer;
    pawli_list_init(&watch->probes);
    dialer->redial = redial;
    dialer->redial_arg = watch;
    for (size_t i = 0; i < n_endpoints; i++) {
        watch->hosts[i] = (struct pawli_watched_host){ .watch = watch, .endpoint = &endpoints[i] };
        if (!is_host_name(&endpoints[i]))
            continue;
        node->tenure.margin_ms = MARGIN_MS;
        watch->lookup_ns = pawli_boot_ns() + LOOKUP_MS * PAWLI_NS_PER_MS;
    }
    if (n_endpoints > 1) {
        /* Resolve all hosts for their probes. The node resolves only the host that it dials. */
        watch->settle_ns = pawli_boot_ns() + SETTLE_NS;
        start_lookups(watch);
    }
    schedule_next_check(watch);
}

void pawli_primary_watch_stop(struct pawli_primary_watch *watch)
{
    struct pawli_node *node = watch->node;

    if (node == NULL)
        return;
    FOR_EACH_PROBE (probe, watch) {
        free_probe(probe);
    }
    for (size_t i = 0; i < watch->n_hosts; i++)
        pawli_resolve_free(watch->hosts[i].lookup);
    pawli_loop_timer_clear(watch->topology->config->loop, &watch->timer);
    pawli_node_conn(node)->dialer.redial = NULL;
    node->tenure.until_ns = PAWLI_NEVER;
    watch->node = NULL;
}
