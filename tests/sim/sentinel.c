/* See sentinel.h. A failover loses the writes since its start. Each sentinel learns of it at
 * another time, and the old primary stays writable until the partition heals. */
#include "sentinel.h"

#include <stdio.h>
#include <string.h>

#define N_SERVERS 2
#define N_SENTINELS 3

/* The primary of an epoch is the server epoch % N_SERVERS. */
static struct {
    int epoch;
    int known_epoch[N_SENTINELS];
    int64_t known_since_ns[N_SENTINELS];
    bool is_replica[N_SERVERS];
    bool in_failover;
    unsigned last_replid;
} service;

static struct sim_node *node_at(int index)
{
    return sim_node_at_port(SIM_FIRST_PORT + index);
}

void sim_sentinel_url(const struct sim_world *w, char *url, size_t size)
{
    int port = SIM_FIRST_PORT + N_SERVERS;

    (void)snprintf(
        url, size,
        "redis+sentinel://127.0.0.1:%d,127.0.0.1:%d,127.0.0.1:%d/s?recovery_period=%lldms", port,
        port + 1, port + 2, (long long)w->plan.recovery_ms);
}

/* ---- commands ---- */

static void reply_text(struct fr_out *out, const char *text)
{
    fr_bulk(out, text, strlen(text));
}

static void reply_field(struct fr_out *out, const char *name, int64_t value)
{
    char text[24];

    (void)snprintf(text, sizeof text, "%lld", (long long)value);
    reply_text(out, name);
    reply_text(out, text);
}

static bool run_sentinel_command(struct fr_server *server, const struct fr_bytes *argv,
                                 struct fr_out *out)
{
    int index = server->run_id - N_SERVERS;
    int port = SIM_FIRST_PORT + service.known_epoch[index] % N_SERVERS;

    if (!fr_is(&argv[0], "SENTINEL"))
        return false;
    if (fr_is(&argv[1], "MASTER")) {
        fr_array(out, 14);
        reply_text(out, "ip");
        reply_text(out, "127.0.0.1");
        reply_field(out, "port", port);
        reply_field(out, "runid", port - SIM_FIRST_PORT);
        reply_field(out, "info-refresh", (sim->now_ns - service.known_since_ns[index]) / SIM_MS);
        reply_field(out, "config-epoch", service.known_epoch[index]);
        reply_field(out, "num-other-sentinels", N_SENTINELS - 1);
        reply_field(out, "role-reported-time",
                    (sim->now_ns - service.known_since_ns[index]) / SIM_MS);
    } else if (fr_is(&argv[1], "GET-MASTER-ADDR-BY-NAME")) {
        fr_array(out, 2);
        reply_field(out, "127.0.0.1", port);
    } else {
        fr_error(out, "ERR unknown subcommand");
    }
    return true;
}

static bool run_server_command(struct fr_server *server, const struct fr_bytes *argv,
                               struct fr_out *out)
{
    if (!service.is_replica[server->run_id] ||
        !(fr_is(&argv[0], "EVALSHA") || fr_is(&argv[0], "EVAL") || fr_is(&argv[0], "HDEL")))
        return false;
    fr_error(out, "READONLY You can't write against a read only replica.");
    return true;
}

void sim_sentinel_start(struct sim_world *w)
{
    memset(&service, 0, sizeof service);
    service.is_replica[1] = true;
    for (int i = 0; i < N_SERVERS + N_SENTINELS; i++) {
        node_at(i)->clock = w->server_clock; /* skew is outside the guarantee */
        node_at(i)->server.intercept = i < N_SERVERS ? run_server_command : run_sentinel_command;
    }
}

/* ---- faults ---- */

static void inform_sentinel(struct sim_world *w, void *arg, int64_t index)
{
    (void)arg;
    sim_log(w, "sentinel switches", index, service.epoch);
    service.known_epoch[index] = service.epoch;
    service.known_since_ns[index] = w->now_ns;
}

static void demote(struct sim_world *w, void *arg, int64_t index)
{
    (void)arg;
    sim_log(w, "demoted", index, 0);
    service.is_replica[index] = true;
    service.in_failover = false;
    sim_conns_break(w, node_at((int)index));
}

static void promote(struct sim_world *w, void *arg, int64_t heal_in_ns)
{
    int primary = ++service.epoch % N_SERVERS;

    (void)arg;
    sim_log(w, "promoted", primary, service.epoch);
    service.is_replica[primary] = false;
    node_at(primary)->server.db.replid = ++service.last_replid;
    inform_sentinel(w, NULL, 0);
    sim_at(w, w->now_ns + sim_below(&w->net_rng, heal_in_ns / 4), inform_sentinel, NULL, 1);
    sim_at(w, w->now_ns + heal_in_ns - 1, inform_sentinel, NULL, 2);
    sim_at(w, w->now_ns + heal_in_ns, demote, NULL, 1 - primary);
}

/* Some clients are cut off together with the old primary and the last sentinel. */
static void start_failover(struct sim_world *w, const struct sim_fault *fault)
{
    int old = service.epoch % N_SERVERS;
    int64_t heal_in_ns = (1 + fault->amount % 5) * w->plan.lease_ms * SIM_MS;
    const int majority_side[] = { 1 - old, N_SERVERS, N_SERVERS + 1 };

    service.in_failover = true;
    sim_copy_db(&node_at(1 - old)->server.db, &node_at(old)->server.db);
    for (int client = 0; client < SIM_CLIENTS_MAX; client++) {
        for (size_t i = 0; (fault->amount >> client & 1) != 0 && i < 3; i++) {
            int64_t *blocked_until_ns = node_at(majority_side[i])->blocked_until_ns[client];

            blocked_until_ns[0] = blocked_until_ns[1] = w->now_ns + fault->for_ns + heal_in_ns;
        }
    }
    sim_at(w, w->now_ns + fault->for_ns, promote, NULL, heal_in_ns);
}

bool sim_sentinel_inject(struct sim_world *w, const struct sim_fault *fault)
{
    if (fault->kind == SIM_FAILOVER && !service.in_failover)
        start_failover(w, fault);
    else if (fault->kind == SIM_RESTART_EMPTY)
        sim_node_restart_empty(w, node_at(service.epoch % N_SERVERS), fault, ++service.last_replid);
    return fault->kind == SIM_FAILOVER || fault->kind == SIM_RESTART_EMPTY;
}
