/* See quorum.h. */
#include "quorum.h"

#include <stdio.h>
#include <string.h>

#include "check_store.h"

#define REPLICATED_LEASE_MS 6000 /* long enough to reclaim after the margin of a recovery */

static struct sim_node nodes[SIM_NODES_MAX]; /* static, to keep compiled scripts between runs */

/* Tokens survive any clock skew, or data loss with skew below the recovery period. */
static bool has_large_skew(const struct sim_plan *plan)
{
    return plan->seed % 3 == 0;
}

void sim_plan_add_quorum(struct sim_plan *plan)
{
    plan->store = SIM_REDLOCK;
    plan->n_nodes = plan->seed % 2 == 0 ? 3 : SIM_NODES_MAX;
    plan->reader_ppm = plan->semaphore_ppm = 0;
    for (int i = 0; i < plan->n_faults; i++) {
        enum sim_fault_kind *kind = &plan->fault[i].kind;

        if (*kind == SIM_FAILOVER || *kind == SIM_FLUSHALL || *kind == SIM_RESTART_EMPTY)
            *kind = has_large_skew(plan) ? SIM_RESTART : SIM_RESTART_EMPTY;
        else if (i % 3 == 1 || *kind == SIM_REPLAY || *kind == SIM_DUPLICATE ||
                 *kind == SIM_PERSIST || *kind == SIM_MISCONF)
            *kind = SIM_PARTITION;
    }
}

void sim_plan_add_replicas(struct sim_plan *plan, enum sim_store store)
{
    int64_t scale = REPLICATED_LEASE_MS / plan->lease_ms;

    plan->store = store;
    plan->n_nodes = store == SIM_CLUSTER ? 2 : SIM_NODES_MAX;
    plan->lease_ms *= scale;
    plan->recovery_ms *= scale;
    plan->run_ns *= scale;
    for (int i = 0; i < plan->n_faults; i++) {
        struct sim_fault *fault = &plan->fault[i];

        fault->at_ns *= scale;
        fault->for_ns *= scale;
        if (fault->kind == SIM_RESTART || fault->kind == SIM_FLUSHALL)
            fault->kind = SIM_RESTART_EMPTY;
        else if (fault->kind == SIM_REPLAY || fault->kind == SIM_DUPLICATE ||
                 fault->kind == SIM_PERSIST || fault->kind == SIM_MISCONF)
            fault->kind = SIM_PARTITION;
    }
}

void sim_quorum_start(struct sim_world *w, struct fr_lua *lua)
{
    int64_t skew_ns = has_large_skew(&w->plan) ? 3600 * SIM_SECOND : w->plan.lease_ms * SIM_MS;

    for (int i = 0; i < w->plan.n_nodes; i++) {
        struct sim_node *node = &nodes[i];

        *node = (struct sim_node){ .server = node->server, .clock = w->server_clock };
        fr_server_reset(&node->server);
        node->server.run_id = i;
        node->server.lua = lua;
        node->server.before = sim_before;
        node->server.watch = sim_watch;
        node->server.watch_arg = w->check;
        node->clock.base_ns += sim_below(&w->net_rng, skew_ns);
        node->clock.ppm = sim_between(&w->net_rng, -w->plan.drift_ppm, w->plan.drift_ppm);
    }
}

void sim_quorum_url(const struct sim_world *w, char *url, size_t size)
{
    size_t len = 0;

    for (int i = 0; i < w->plan.n_nodes; i++)
        len += (size_t)snprintf(url + len, size - len, "%s127.0.0.1:%d",
                                i == 0 ? "redlock://" : ",", SIM_FIRST_PORT + i);
    (void)snprintf(url + len, size - len, "?recovery_period=%lldms",
                   (long long)w->plan.recovery_ms);
}

struct sim_node *sim_node_at_port(int port)
{
    return &nodes[port - SIM_FIRST_PORT];
}

static struct fr_db *current_db(const struct sim_world *w, struct sim_node *node)
{
    node->server.db.now_us = sim_clock_at(&node->clock, w->now_ns) / SIM_US;
    return &node->server.db;
}

const struct fr_db *sim_server_db(struct sim_world *w, int index)
{
    if (w->plan.n_nodes > 0)
        return current_db(w, &nodes[index]);
    w->server.db.now_us = sim_server_us(w);
    return &w->server.db;
}

void sim_node_serve(struct sim_world *w, struct sim_node *node, struct fr_conn *conn)
{
    (void)current_db(w, node);
    w->serving = (int)(node - nodes);
    while (fr_execute_one(&node->server, conn))
        w->n_served++;
    sim_conns_send(w);
}

static void restart(struct sim_world *w, struct sim_node *node, const struct sim_fault *fault)
{
    node->down_until_ns = w->now_ns + fault->for_ns / 4;
    node->server.db.replid++;
    fr_script_flush(&node->server);
    sim_conns_break(w, node);
    if (fault->kind == SIM_RESTART_EMPTY) {
        fr_db_clear(&node->server.db);
        node->recovering_until_ns = w->now_ns + w->plan.recovery_ms * SIM_MS;
    }
}

void sim_node_restart_empty(struct sim_world *w, struct sim_node *node,
                            const struct sim_fault *fault, unsigned replid)
{
    restart(w, node, fault);
    node->server.db.replid = replid;
}

static void end_oom(struct sim_world *w, void *node, int64_t number)
{
    (void)w;
    (void)number;
    ((struct sim_node *)node)->server.db.oom = false;
}

bool sim_quorum_inject(struct sim_world *w, const struct sim_fault *fault)
{
    int64_t first = fault->at_ns % w->plan.n_nodes;
    struct sim_node *node = &nodes[first];

    switch (fault->kind) {
    case SIM_PARTITION: /* the client keeps a bare majority */
        for (int i = 0; i < w->plan.n_nodes / 2; i++)
            nodes[(first + i) % w->plan.n_nodes]
                .blocked_until_ns[fault->client][fault->amount % 3 == 0] =
                w->now_ns + 3 * fault->for_ns;
        return true;
    case SIM_SERVER_PAUSE:
        for (int i = 0; i < SIM_CLIENTS_MAX; i++)
            node->blocked_until_ns[i][0] = w->now_ns + fault->for_ns;
        return true;
    case SIM_RESTART:
    case SIM_RESTART_EMPTY:
        restart(w, node, fault);
        return true;
    case SIM_SCRIPT_FLUSH:
        fr_script_flush(&node->server);
        return true;
    case SIM_OOM:
        node->server.db.oom = true;
        sim_at(w, w->now_ns + fault->for_ns, end_oom, node, 0);
        return true;
    default:
        return false;
    }
}

/* In both forms of the record, the field with the count starts with the owner. */
static bool has_owner(const struct fr_entry *entry, const char *owner)
{
    for (size_t i = 0; entry->type == FR_HASH && i < entry->n; i++)
        if (strncmp(entry->pair[i].field.data, owner, strlen(owner)) == 0 &&
            !fr_is(&entry->pair[i].value, "0"))
            return true;
    return false;
}

void sim_quorum_check_held(struct sim_world *w, const struct sim_handle *handle)
{
    struct fr_bytes key = fr_text(sim_lock_name(handle->lock_number));
    int64_t remaining_ms = pawl_lock_remaining_ms(handle->lock);
    int n_protecting = 0;

    for (int i = 0; i < w->plan.n_nodes; i++) {
        const struct fr_db *db = current_db(w, &nodes[i]);
        const struct fr_entry *entry = fr_peek(db, &key);

        n_protecting += nodes[i].recovering_until_ns >= w->now_ns + remaining_ms * SIM_MS ||
                        (entry != NULL && has_owner(entry, pawl_lock_owner(handle->lock)) &&
                         entry->expire_ms >= fr_now_ms(db) + remaining_ms);
    }
    if (n_protecting <= w->plan.n_nodes / 2)
        sim_fail(w,
                 "no majority: client %d reports %lld ms left, which only %d of %d nodes protect",
                 handle->client->number, (long long)remaining_ms, n_protecting, w->plan.n_nodes);
}
