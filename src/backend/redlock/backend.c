/* Opens one Redis store per node, and derives the status of the quorum from theirs. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/node/preflight.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redlock/ballot.h"
#include "backend/redlock/quorum.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define NODES_MIN 3
#define CAPABILITIES                                                                               \
    (PAWL_CAP_SHARED_OWNER | PAWL_CAP_DETACH | PAWL_CAP_EXTEND | PAWL_CAP_MIN_HOLD |               \
     PAWL_CAP_FAST_TRY)

/* The reason for rejecting a node without a run id. It might be the same server as another node and
 * vote twice, so it counts as one failed node. Any other reason for a rejection proves that the URL
 * is wrong, and makes the whole store fail. */
static const char unidentified[] =
    "it cannot be identified, because INFO is refused or has no run_id";

/* ---- Status ---- */

static void set_status(struct pawli_quorum *quorum, int status, const char *detail)
{
    bool changed = status != quorum->status;

    pawli_loop_timer_clear(quorum->loop, &quorum->startup_timer);
    quorum->status = status;
    (void)snprintf(quorum->detail, sizeof quorum->detail, "%s", detail);
    if (changed || status < 0)
        quorum->env->state(quorum->env->arg, status, quorum->detail);
    if (changed)
        pawli_redlock_acquires_resume(quorum);
}

/* Derives the store's status from those of the nodes: it is usable if a majority is connected. With
 * @wait_for_all, as at startup, it first waits briefly for nodes that are still connecting, so that
 * a duplicate or a cluster node in the URL is detected before the first lock. */
static void update_status(struct pawli_quorum *quorum, bool wait_for_all)
{
    struct pawli_tally tally = { 0 };

    for (size_t i = 0; i < quorum->n_voters; i++) {
        const struct pawli_voter *voter = &quorum->voters[i];

        if (voter->rejected != NULL && voter->rejected != unidentified) {
            (void)snprintf(tally.detail, sizeof tally.detail,
                           "Redlock needs independent primaries; node %zu of the URL: %s", i + 1,
                           voter->rejected);
            set_status(quorum, PAWL_EURL, tally.detail);
            return;
        }
        (void)pawli_tally_add(&tally, voter, pawli_node_conn(pawli_voter_node(voter))->status, 0,
                              pawli_node_detail(pawli_voter_node(voter)));
    }
    if (pawli_quorum_blocked_by(quorum, tally.n_errors))
        set_status(quorum, tally.error, tally.detail);
    else if (pawli_tally_count(&tally, 0) < quorum->majority)
        return;
    else if (wait_for_all && pawli_tally_count(&tally, PAWLI_CONNECTING) > 0)
        pawli_loop_timer_set(quorum->loop, &quorum->startup_timer,
                             pawli_boot_ns() + PAWLI_STRAGGLER_NS);
    else
        set_status(quorum, 0, "");
}

static void on_startup_timer(struct pawli_timer *timer)
{
    update_status(PAWLI_CONTAINER(timer, struct pawli_quorum, startup_timer), false);
}

static const char *check_independence(const struct pawli_voter *voter)
{
    const struct pawli_quorum *quorum = voter->quorum;
    const struct pawli_preflight *server = &pawli_voter_node(voter)->server;

    if (server->cluster)
        return "it is a cluster node";
    if (server->run_id[0] == '\0')
        return unidentified;
    for (size_t i = 0; i < quorum->n_voters; i++)
        if (&quorum->voters[i] != voter &&
            strcmp(pawli_voter_node(&quorum->voters[i])->server.run_id, server->run_id) == 0)
            return "it is the same server as another node";
    return NULL;
}

static void on_probe_reply(struct pawli_request *req)
{
    struct pawli_voter *voter = PAWLI_CONTAINER(req, struct pawli_voter, probe);

    pawli_redis_request_done(voter->store, req);
    voter->probing = false;
    voter->failing = pawli_is_error(req->reply.code);
}

/* Sends an empty renewal to a node that has reconnected. If the node has restarted, its recovery
 * period begins only when a script notices that. Without this request, all nodes that restarted
 * while the client was idle would begin their periods at the next acquire, and block it
 * together. */
static void send_recovery_probe(struct pawli_voter *voter)
{
    if (voter->probing)
        return;
    voter->probing = true;
    voter->probe = (struct pawli_request){ .op = PAWLI_OP_RENEW,
                                           .key = voter->quorum->probe_key,
                                           .done = on_probe_reply };
    pawli_redis_send(voter->store, &voter->probe);
}

static void on_node_state(void *arg, int result, const char *detail)
{
    struct pawli_voter *voter = arg;
    struct pawli_quorum *quorum = voter->quorum;
    bool starting = quorum->status == PAWLI_CONNECTING;

    (void)detail;
    if (quorum->closing)
        return;
    if (result == 0) {
        voter->rejected = check_independence(voter);
        if (!starting)
            send_recovery_probe(voter);
        pawli_ballots_node_up(quorum);
    }
    update_status(quorum, starting);
}

/* Passes on a node's request to check all leases, but only if its clock has stepped, which can make
 * locks expire early there. A reconnect of one node is ignored, because leases rest on a
 * majority. */
static void on_node_revalidate(void *arg, const char *doubt, int64_t clock_step_ms)
{
    const struct pawli_store_env *env = ((struct pawli_voter *)arg)->quorum->env;

    if (clock_step_ms != 0)
        env->revalidate(env->arg, doubt, clock_step_ms);
}

static void on_node_log(void *arg, enum pawl_log_level level, const char *line)
{
    const struct pawli_store_env *env = ((struct pawli_voter *)arg)->quorum->env;

    env->log(env->arg, level, line);
}

/* ---- The store ---- */

static void redlock_close(struct pawli_store *store)
{
    struct pawli_quorum *quorum = pawli_quorum_of(store);

    quorum->closing = true;
    pawli_redlock_acquires_close(quorum);
    for (size_t i = 0; i < quorum->n_voters; i++)
        pawli_redis_backend.close(&quorum->voters[i].store->base);
    pawli_ballots_drop(quorum);
    pawli_loop_timer_clear(quorum->loop, &quorum->startup_timer);
    pawli_map_destroy(&quorum->granted);
    pawli_map_destroy(&quorum->releasing);
    free(quorum->probe_key);
    free(quorum);
}

static int check_url(struct pawli_url *url)
{
    if (url->n_endpoints < NODES_MIN)
        return pawli_url_error("Redlock needs at least %d nodes, but the URL has %zu", NODES_MIN,
                               url->n_endpoints);
    for (size_t i = 0; i < url->n_endpoints; i++)
        for (size_t j = 0; j < i; j++)
            if (url->endpoints[i].port == url->endpoints[j].port &&
                strcasecmp(url->endpoints[i].host, url->endpoints[j].host) == 0)
                return pawli_url_error("nodes %zu and %zu of the URL are the same server", j + 1,
                                       i + 1);
    if (pawli_url_take(url, "replica_acks") != NULL)
        return pawli_fail(PAWL_ENOTSUP, "Redlock does not support replica_acks");
    return 0;
}

static int add_voter(struct pawli_quorum *quorum, struct pawli_url *url)
{
    struct pawli_voter *voter = &quorum->voters[quorum->n_voters];
    struct pawli_url node_url = *url;
    struct pawli_store *store;
    int rc;

    node_url.endpoints[0] = url->endpoints[quorum->n_voters];
    node_url.n_endpoints = 1;
    voter->quorum = quorum;
    voter->env = *quorum->env;
    voter->env.state = on_node_state;
    voter->env.revalidate = on_node_revalidate;
    voter->env.log = on_node_log;
    voter->env.arg = voter;
    rc = pawli_redis_backend.open(&node_url, &voter->env, &store);
    if (rc < 0)
        return rc;
    /* Copy back the marks of the parameters that the Redis backend has used, so that they are not
     * reported as unknown. */
    memcpy(url->params, node_url.params, sizeof url->params);
    voter->store = pawli_redis_store_of(store);
    quorum->base.max_lease_ms = store->max_lease_ms;
    quorum->base.crash_cover_ms = store->crash_cover_ms;
    quorum->n_voters++;
    return 0;
}

static int redlock_open(struct pawli_url *url, const struct pawli_store_env *env,
                        struct pawli_store **ret_store)
{
    struct pawli_quorum *quorum;
    int rc = check_url(url);

    if (rc < 0)
        return rc;
    quorum = calloc(1, sizeof *quorum);
    if (quorum == NULL)
        return PAWL_ENOMEM;
    quorum->base = (struct pawli_store){ .backend = &pawli_redlock_backend,
                                         .capabilities = CAPABILITIES,
                                         .hold_size = pawli_redlock_hold_size };
    quorum->env = env;
    quorum->loop = env->loop;
    quorum->majority = url->n_endpoints / 2 + 1;
    quorum->status = PAWLI_CONNECTING;
    (void)snprintf(quorum->detail, sizeof quorum->detail, "connecting to a majority of the nodes");
    quorum->startup_timer.fire = on_startup_timer;
    pawli_list_init(&quorum->acquiring);
    pawli_list_init(&quorum->ballots);
    rc = pawli_key_new(NULL, "probe", strlen("probe"), &quorum->probe_key);
    while (rc == 0 && quorum->n_voters < url->n_endpoints)
        rc = add_voter(quorum, url);
    if (rc < 0)
        redlock_close(&quorum->base);
    else
        *ret_store = &quorum->base;
    return rc;
}

static void redlock_start(struct pawli_store *store)
{
    const struct pawli_quorum *quorum = pawli_quorum_of(store);

    for (size_t i = 0; i < quorum->n_voters; i++)
        pawli_redis_backend.start(&quorum->voters[i].store->base);
}

static void redlock_flush(struct pawli_store *store)
{
    const struct pawli_quorum *quorum = pawli_quorum_of(store);

    for (size_t i = 0; i < quorum->n_voters; i++)
        pawli_redis_backend.flush(&quorum->voters[i].store->base);
}

/* Returns whether nobody is waiting for a reply. Acquires and releases that a majority has already
 * decided do not count, even if some nodes have yet to reply: watching the sockets for those
 * replies would cost a thread switch per call. */
static bool redlock_is_idle(const struct pawli_store *store)
{
    const struct pawli_quorum *quorum = pawli_quorum_of(store);

    for (size_t i = 0; i < quorum->n_voters; i++)
        if (quorum->voters[i].store->n_requests > quorum->voters[i].n_ballot_requests)
            return false;
    return quorum->status == 0 && quorum->n_unreported_releases == 0 &&
           pawli_list_empty(&quorum->acquiring);
}

static int redlock_status(const struct pawli_store *store, const char **ret_detail)
{
    *ret_detail = pawli_quorum_of(store)->detail;
    return pawli_quorum_of(store)->status;
}

/* Describes the current outage, if any. It began at the first moment when so many of the nodes that
 * are down now had failed that no majority was left. */
static struct pawli_outage redlock_outage(struct pawli_store *store, const struct pawli_name *name)
{
    const struct pawli_quorum *quorum = pawli_quorum_of(store);
    struct pawli_outage outage = { .since_ns = PAWLI_NEVER, .detail = quorum->detail };
    int64_t down_ns[PAWLI_QUORUM_MAX];
    size_t n_down = 0;

    (void)name;
    for (size_t i = 0; i < quorum->n_voters && quorum->status < 0; i++) {
        struct pawli_outage node =
            pawli_conn_outage(pawli_node_conn(pawli_voter_node(&quorum->voters[i])));

        if (node.error != 0)
            down_ns[n_down++] = node.since_ns;
    }
    for (size_t i = 0; i < n_down; i++) {
        size_t n_down_by_then = 0;

        for (size_t j = 0; j < n_down; j++)
            n_down_by_then += down_ns[j] <= down_ns[i];
        if (pawli_quorum_blocked_by(quorum, n_down_by_then)) {
            outage.error = quorum->status;
            outage.since_ns = MIN(outage.since_ns, down_ns[i]);
        }
    }
    return outage;
}

static struct pawli_store_stats redlock_stats(const struct pawli_store *store)
{
    const struct pawli_quorum *quorum = pawli_quorum_of(store);
    struct pawli_store_stats total = { 0 };

    for (size_t i = 0; i < quorum->n_voters; i++) {
        struct pawli_store_stats node = pawli_redis_backend.stats(&quorum->voters[i].store->base);

        total.connects += node.connects;
        total.commands += node.commands;
    }
    return total;
}

const struct pawli_backend pawli_redlock_backend = {
    .name = "redlock",
    .open = redlock_open,
    .start = redlock_start,
    .flush = redlock_flush,
    .is_idle = redlock_is_idle,
    .status = redlock_status,
    .outage = redlock_outage,
    .stats = redlock_stats,
    .close = redlock_close,
    .acquire = pawli_redlock_acquire,
    .cancel = pawli_redlock_cancel,
    .detach = pawli_redlock_detach,
    .release = pawli_redlock_release,
    .release_detached = pawli_redlock_release_detached,
    .renew = pawli_redlock_renew,
    .extend = pawli_redlock_extend,
    .query = pawli_redlock_query,
    .list = pawli_redlock_list,
    .find_traces = pawli_redlock_list,
    .diagnose = pawli_redlock_diagnose,
    .init = pawli_redlock_init,
};
