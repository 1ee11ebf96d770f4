/* See cluster.h. The replica receives writes only when a client waits for it, and just before some
 * failovers. An isolated primary keeps serving until the partition heals. */
#include "cluster.h"

#include <stdio.h>
#include <string.h>

#define NODE_TIMEOUT_NS (8 * SIM_SECOND)
#define USUAL_PONG_AGE_MS 500
#define OLDER_PONG_AGE_MS 700
#define CRON_PERIOD_MS 100

enum link { LINK_UP, LINK_SILENT, LINK_CLOSED };

static struct {
    bool is_primary[2]; /* in the node's own view */
    int primary;        /* the source of the replication link */
    enum link link;
    int isolated; /* the node that the other primaries cannot reach, unless the link is up */
    int64_t silent_since_ns;
    int64_t resumes_ns; /* if the isolated primary is also paused; otherwise 0 */
    bool pongs_wait;    /* in the sockets of the paused primary */
    unsigned last_replid;
} shard;

static struct sim_node *node_at(int index)
{
    return sim_node_at_port(SIM_FIRST_PORT + index);
}

void sim_cluster_url(const struct sim_world *w, char *url, size_t size)
{
    (void)snprintf(url, size, "redis+cluster://127.0.0.1:%d,127.0.0.1:%d?recovery_period=%lldms%s",
                   SIM_FIRST_PORT, SIM_FIRST_PORT + 1, (long long)w->plan.recovery_ms,
                   w->plan.recovery_ms > 0 && w->plan.n_faults % 4 == 0 ? "&replica_acks=1" : "");
}

/* ---- commands ---- */

static void describe_replication(int index)
{
    struct fr_db *db = &node_at(index)->server.db;
    int64_t lag_s = shard.link == LINK_UP ? 0 : (sim->now_ns - shard.silent_since_ns) / SIM_SECOND;
    int len = snprintf(db->replication, sizeof db->replication, "role:%s\r\n",
                       shard.is_primary[index] ? "master" : "slave");

    if (index == shard.primary && shard.link != LINK_CLOSED)
        (void)snprintf(db->replication + len, sizeof db->replication - (size_t)len,
                       "slave0:ip=127.0.0.1,port=%d,state=online,offset=1,lag=%lld\r\n",
                       SIM_FIRST_PORT + 1 - index, (long long)lag_s);
}

/* Returns the columns ping-sent and pong-received of CLUSTER NODES. A node pings a peer after half
 * of the node timeout, or with its first timer after a pause. */
static const char *describe_pings(int index, int64_t pong_age_ms, bool has_waiting_pong,
                                  char text[48])
{
    int64_t now_ms = fr_now_ms(&node_at(index)->server.db);
    int64_t pong_ms = now_ms - pong_age_ms;
    int64_t resumed_ms = 0;
    int64_t ping_ms;

    if (index == shard.isolated && shard.link != LINK_UP) {
        pong_ms -= (sim->now_ns - shard.silent_since_ns) / SIM_MS;
        if (shard.resumes_ns != 0)
            resumed_ms = now_ms - (sim->now_ns - shard.resumes_ns) / SIM_MS;
        if (shard.resumes_ns != 0 && has_waiting_pong)
            pong_ms = resumed_ms;
    }
    ping_ms = pong_ms + NODE_TIMEOUT_NS / SIM_MS / 2;
    if (ping_ms < resumed_ms + CRON_PERIOD_MS)
        ping_ms = resumed_ms + CRON_PERIOD_MS;
    (void)snprintf(text, 48, "%lld %lld", ping_ms > now_ms ? 0 : (long long)ping_ms,
                   (long long)pong_ms);
    return text;
}

/* The two other primaries have no server. A promoted replica lists its old primary without slots,
 * and with the last pong from before the link failed. */
static void describe_nodes(int index)
{
    struct fr_db *db = &node_at(index)->server.db;
    bool is_promoted = shard.is_primary[index] && index != shard.primary;
    int64_t silent_ms = (sim->now_ns - shard.silent_since_ns) / SIM_MS;
    char buffers[3][48];

    (void)snprintf(buffers[0], sizeof buffers[0], "1 %lld",
                   (long long)(fr_now_ms(db) - silent_ms - USUAL_PONG_AGE_MS));
    (void)snprintf(db->cluster_nodes, sizeof db->cluster_nodes,
                   "a :0@0 myself,master - 0 0 1 connected 0\n"
                   "d :0@0 %s %s 1 connected\n"
                   "b :0@0 master - %s 2 connected 1\n"
                   "c :0@0 master - %s 3 connected 2\n",
                   !is_promoted              ? "slave a"
                   : index == shard.isolated ? "master -"
                                             : "master,fail -",
                   is_promoted ? buffers[0]
                               : describe_pings(index, USUAL_PONG_AGE_MS, false, buffers[0]),
                   describe_pings(index, OLDER_PONG_AGE_MS, shard.pongs_wait, buffers[1]),
                   describe_pings(index, USUAL_PONG_AGE_MS, shard.pongs_wait, buffers[2]));
}

static void reply_info(const struct fr_db *db, int index, struct fr_out *out)
{
    char text[256];
    int len =
        snprintf(text, sizeof text, "redis_mode:cluster\r\nrun_id:%d\r\n%smaster_replid:%040x\r\n",
                 index, db->replication, db->replid);

    fr_bulk(out, text, (size_t)len);
}

static void reply_slots(int primary, struct fr_out *out)
{
    fr_array(out, 1);
    fr_array(out, 4);
    fr_int(out, 0);
    fr_int(out, 16383);
    for (int i = 0; i < 2; i++) {
        fr_array(out, 3);
        fr_bulk(out, "127.0.0.1", strlen("127.0.0.1"));
        fr_int(out, SIM_FIRST_PORT + (primary + i) % 2);
        fr_bulk(out, primary == i ? "a" : "d", 1);
    }
}

static void replicate(void)
{
    sim_copy_db(&node_at(1 - shard.primary)->server.db, &node_at(shard.primary)->server.db);
}

/* A WAIT that cannot succeed times out at once. */
static void reply_wait(int index, struct fr_out *out)
{
    bool acknowledges = index == shard.primary && shard.link == LINK_UP;

    if (acknowledges)
        replicate();
    fr_int(out, acknowledges);
}

static bool run_command(struct fr_server *server, const struct fr_bytes *argv, struct fr_out *out)
{
    int index = server->run_id;
    int primary = shard.is_primary[index] ? index : 1 - index;
    char moved[48];

    describe_replication(index);
    describe_nodes(index);
    (void)snprintf(moved, sizeof moved, "MOVED 0 127.0.0.1:%d", SIM_FIRST_PORT + primary);
    if (fr_is(&argv[0], "INFO"))
        reply_info(&server->db, index, out);
    else if (fr_is(&argv[0], "CLUSTER"))
        reply_slots(primary, out);
    else if (fr_is(&argv[0], "ASKING"))
        fr_status(out, "OK");
    else if (fr_is(&argv[0], "WAIT"))
        reply_wait(index, out);
    else if (primary != index && !fr_is(&argv[0], "TIME") && !fr_is(&argv[0], "CLIENT"))
        fr_error(out, moved);
    else
        return false;
    return true;
}

void sim_cluster_start(struct sim_world *w)
{
    memset(&shard, 0, sizeof shard);
    shard.is_primary[0] = true;
    for (int i = 0; i < 2; i++) {
        node_at(i)->clock = w->server_clock; /* skew is outside the guarantee */
        node_at(i)->server.intercept = run_command;
    }
}

/* ---- faults ---- */

static void rejoin(struct sim_world *w, void *arg, int64_t number)
{
    (void)arg;
    (void)number;
    sim_log(w, "old primary rejoins", shard.primary, 0);
    shard.is_primary[shard.primary] = false;
    shard.primary = 1 - shard.primary;
    shard.link = LINK_UP;
    replicate();
}

static void promote(struct sim_world *w, void *arg, int64_t rejoin_in_ns)
{
    (void)arg;
    sim_log(w, "promoted", 1 - shard.primary, shard.link);
    shard.is_primary[1 - shard.primary] = true;
    node_at(1 - shard.primary)->server.db.replid = ++shard.last_replid;
    sim_at(w, w->now_ns + rejoin_in_ns, rejoin, NULL, 0);
}

/* Requests wait in the sockets until the primary resumes. It is still cut off then. */
static void pause_primary(int64_t until_ns, bool pong_waits)
{
    shard.resumes_ns = until_ns;
    shard.pongs_wait = pong_waits;
    for (int i = 0; i < SIM_CLIENTS_MAX; i++) {
        int64_t *blocked_until_ns = node_at(shard.primary)->blocked_until_ns[i];

        if (blocked_until_ns[0] < until_ns)
            blocked_until_ns[0] = until_ns;
    }
}

/* Each client ends up on one side of the partition. A replica that has disconnected wins an
 * election, or takes over while it is isolated. Any other may be forced. */
static void start_failover(struct sim_world *w, const struct sim_fault *fault)
{
    bool is_closed = fault->amount % 3 == 0;
    bool takes_over = fault->amount % 6 == 0;
    int64_t promote_in_ns = is_closed && !takes_over ? NODE_TIMEOUT_NS : fault->for_ns;
    int64_t rejoin_in_ns = (1 + fault->amount % 5) * w->plan.lease_ms * SIM_MS;

    if (fault->amount % 7 < 4)
        replicate();
    shard.resumes_ns = 0;
    shard.link = is_closed ? LINK_CLOSED : LINK_SILENT;
    shard.isolated = takes_over ? 1 - shard.primary : shard.primary;
    shard.silent_since_ns = w->now_ns;
    for (int i = 0; i < SIM_CLIENTS_MAX; i++) {
        int64_t *blocked_until_ns = node_at((int)(fault->amount >> i & 1))->blocked_until_ns[i];

        blocked_until_ns[0] = blocked_until_ns[1] = w->now_ns + promote_in_ns + rejoin_in_ns;
    }
    if (!takes_over && fault->amount % 11 < 5)
        pause_primary(w->now_ns + promote_in_ns + rejoin_in_ns * 3 / 4, fault->amount % 11 < 2);
    sim_at(w, w->now_ns + promote_in_ns, promote, NULL, rejoin_in_ns);
}

bool sim_cluster_inject(struct sim_world *w, const struct sim_fault *fault)
{
    if (fault->kind == SIM_FAILOVER && shard.link == LINK_UP)
        start_failover(w, fault);
    else if (fault->kind == SIM_RESTART_EMPTY && shard.link == LINK_UP)
        sim_node_restart_empty(w, node_at(shard.primary), fault, ++shard.last_replid);
    return fault->kind == SIM_FAILOVER || fault->kind == SIM_RESTART_EMPTY;
}
