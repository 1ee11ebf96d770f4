/* Checks whether each Redis primary is configured safely for locks. */
#include <limits.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/node/barrier.h"
#include "backend/redis/node/info.h"
#include "backend/redis/node/shards.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/protocol/script_texts.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/printable.h"

#define OK PAWL_SEVERITY_OK
#define INFO PAWL_SEVERITY_INFO
#define WARN PAWL_SEVERITY_WARN
#define FAIL PAWL_SEVERITY_FAIL

#define NUMBER_MAX 1000000000000000 /* Keeps arithmetic on untrusted numbers from overflowing. */
#define LATENCY_SAMPLES 20
#define SAMPLING_MAX_US 1000000
#define SLOW_US 100000
#define RECENT_RESTART_S 600
#define ELECTION_MS 2000
/* The range of cluster-node-timeout in which the timing rules of recovery_rules.lua are safe.
 * Outside it, a replaced primary may keep granting locks for too long. */
#define MIN_NODE_TIMEOUT_MS 4000
#define MAX_NODE_TIMEOUT_MS 17000
/* Replication lag from which acquires with replica_acks time out: the default wait timeout. */
#define MAX_LAG_MS 5000
#define LAG_STEP_MS 250
#define MEGABYTE 1000000

struct server {
    struct pawli_session session;
    struct pawli_report *report;
    const char *prefix; /* The client's key prefix, or "". */

    char *info;      /* The reply to INFO ALL, with a NUL after each line. */
    size_t info_len; /* 0 if INFO is denied. */
    /* The server is Redis 5 or 6, where scripts can write despite min-replicas-to-write (seen in
     * 6.2.6, but not in 7.0). */
    bool is_before_7;
    bool is_cluster;
    bool is_promoted;
    bool accepts_writes; /* check_writes() has seen this server accept a write */
    long long n_replicas;
};

#define REPORT(s, ...) pawli_report_add((s)->report, __VA_ARGS__)
#define SEND(s, ...) PAWLI_SEND(&(s)->session, __VA_ARGS__)

/* Returns the rest of the INFO line that starts with `prefix`, or "". */
static const char *info_text(const struct server *s, const char *prefix)
{
    const char *text = pawli_info_find(s->info, s->info_len, prefix);

    return text != NULL ? text : "";
}

static long long parse_number(const char *text)
{
    long long number = strtoll(text, NULL, 10);

    return MIN(MAX(number, 0), NUMBER_MAX);
}

static long long info_number(const struct server *s, const char *prefix)
{
    return parse_number(info_text(s, prefix));
}

static bool info_equals(const struct server *s, const char *prefix, const char *expected)
{
    return strcmp(info_text(s, prefix), expected) == 0;
}

/* Returns the value of a server setting, or "" if CONFIG is denied. The string is valid until the
 * next command. */
static const char *config_get(struct server *s, const char *name)
{
    return pawli_reply_at(SEND(s, "CONFIG", "GET", name), 1)->str;
}

static bool is_error(const redisReply *reply, const char *prefix)
{
    return reply->type == REDIS_REPLY_ERROR && strncasecmp(reply->str, prefix, strlen(prefix)) == 0;
}

/* Returns whether the server has refused a command as not permitted. An unknown command counts as
 * well, because managed services disable commands by renaming them. */
static bool is_denied(const redisReply *reply)
{
    return is_error(reply, "NOPERM") || is_error(reply, "ERR unknown") ||
           is_error(reply, "unsupported");
}

/* Returns whether pawl stops using a primary that a network partition has isolated. That requires a
 * recovery period, and either Cluster or Sentinel. */
static bool survives_partitions(const struct server *s)
{
    return s->session.recovery_period_ms > 0 && (s->is_cluster || s->session.tenure.epoch >= 0);
}

static bool is_production(const struct server *s)
{
    return (s->report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;
}

/* Returns whether the deployment can fail over. A server that was once promoted counts even without
 * replicas, because the old primary may not have rejoined yet. */
static bool can_fail_over(const struct server *s)
{
    return s->n_replicas > 0 || s->is_promoted || s->session.tenure.epoch >= 0;
}

/* Returns whether recovery_period can work on this server. It detects data loss by the replication
 * ID, which some Redis-compatible servers, such as Kvrocks, do not have. */
static bool can_use_recovery(const struct server *s)
{
    return s->session.recovery_obstacle == NULL &&
           (info_equals(s, "role:", "") || !info_equals(s, "master_replid:", ""));
}

/* Returns whether this client keeps a recovery marker, and so notices data losses and evictions. */
static bool has_marker(const struct server *s)
{
    return s->session.has_short_wait || (s->session.recovery_period_ms > 0 && can_use_recovery(s));
}

/* Returns the advice for a client without a recovery marker, whose server can lose locks. */
static const char *data_loss_fix(const struct server *s)
{
    if (!can_use_recovery(s))
        return N_(
            "check fencing tokens where you write, or keep the locks on a Redis instance without shards");
    return s->session.follows_store
               ? N_("allow the keys of the recovery marker: pawl acl prints the required ACL rule")
               : N_("remove recovery_period=0 from the address");
}

enum feature { LOCKING, QUEUEING, NOTIFICATION, INSPECTION };

static void report_denied(struct server *s, const char *command, enum feature feature)
{
    const char *fix = N_("pawl acl prints the required ACL rule");

    if (feature == LOCKING)
        REPORT(s, FAIL, "permission", fix, N_("no permission for %s: locks do not work"), command);
    else if (feature == QUEUEING)
        REPORT(s, WARN, "permission", fix,
               N_("no permission for %s: clients cannot wait for a lock"), command);
    else if (feature == NOTIFICATION)
        REPORT(s, WARN, "permission", fix, N_("no permission for %s: waiters are notified late"),
               command);
    else
        REPORT(s, WARN, "permission", fix,
               N_("no permission for %s: some locks cannot be inspected"), command);
}

/* Tries a write from a script, as a lock does. The settings alone do not show whether the server
 * refuses it: for example, only some releases of Redis 6 apply min-replicas-to-write to scripts.
 * The key does not exist, so SET with XX changes nothing, also in a read-only diagnosis. */
static void check_writes(struct server *s)
{
    const redisReply *reply;
    char key[PAWL_NAME_MAX];

    (void)snprintf(key, sizeof key, "%s{%s}pawl-doctor", s->prefix,
                   pawli_slot_tags[s->session.first_slot]);
    reply = SEND(s, "EVAL", "return redis.pcall('SET', KEYS[1], 'x', 'XX')", "1", key);
    s->accepts_writes = !is_error(reply, "");
    if (s->accepts_writes || is_error(reply, "MOVED") || is_error(reply, "ASK "))
        return;
    if (!is_denied(reply) && pawli_redis_caught_error(reply->str) != PAWL_ENOPERM)
        REPORT(s, FAIL, "writes", N_("fix this first: no lock is granted, and renewals may fail"),
               N_("the server refuses to write: %s"), reply->str);
    else if ((s->report->flags & PAWL_DIAGNOSE_READ_ONLY) != 0) /* check_permissions() is skipped */
        report_denied(s, is_denied(reply) ? "eval" : "set", LOCKING);
}

static void check_version(struct server *s)
{
    bool valkey = info_equals(s, "server_name:", "valkey");
    const char *version = info_text(s, valkey ? "valkey_version:" : "redis_version:");

    if (*version == '\0')
        pawli_report_unverified(s->report, "version", "redis_version");
    else
        REPORT(s, s->is_before_7 ? WARN : OK, "version", N_("upgrade to Redis 7 or Valkey"),
               "%s %s", valkey ? "Valkey" : "Redis", version);
}

static void check_min_replicas(struct server *s)
{
    const char *id = "min-replicas";
    const char *fix = N_(
        "set min-replicas-to-write 1 and min-replicas-max-lag 10, so that an isolated primary stops granting locks");
    long long connected = s->n_replicas;
    long long required = parse_number(config_get(s, "min-replicas-to-write"));
    const char *max_lag = config_get(s, "min-replicas-max-lag");

    /* INFO also shows this if CONFIG is denied, or if the replicas are connected but stalled. */
    if (!s->is_before_7 && info_equals(s, "min_slaves_good_slaves:", "0")) {
        REPORT(s, FAIL, id, N_("restore a replica, or lower min-replicas-to-write"),
               N_("min-replicas-to-write is set, but no replica is in sync: no lock is granted"));
        return;
    }
    if (connected > 0 && required == 0 && survives_partitions(s))
        return;
    if (connected == 0 && required == 0)
        REPORT(s, INFO, "replicas", NULL, N_("no replicas are connected"));
    else if (s->is_before_7)
        REPORT(
            s, WARN, id, N_("upgrade to Redis 7 or Valkey"),
            N_("before Redis 7, scripts can ignore min-replicas-to-write: an isolated primary keeps granting locks"));
    else if (*max_lag == '\0')
        pawli_report_unverified(s->report, id, "min-replicas-to-write");
    else if (connected == 1 && required == 0)
        REPORT(
            s, INFO, id, NULL,
            N_("one replica: min-replicas-to-write is off, and enabling it would stop writes after a failover"));
    else if (strcmp(max_lag, "0") == 0)
        REPORT(s, WARN, id, fix,
               N_("min-replicas-max-lag is 0, which disables min-replicas-to-write"));
    else if (required > connected)
        REPORT(s, FAIL, id, N_("restore a replica, or lower min-replicas-to-write"),
               N_("min-replicas-to-write is %s with %s replicas: no lock is granted"),
               PAWLI_DECIMAL(required), PAWLI_DECIMAL(connected));
    else
        REPORT(s, required > 0 ? OK : WARN, id, fix,
               N_("min-replicas-to-write is %s with %s replicas"), PAWLI_DECIMAL(required),
               PAWLI_DECIMAL(connected));
}

static void check_replication(struct server *s)
{
    const char *role = info_text(s, "role:");

    if (*role == '\0') {
        pawli_report_unverified(s->report, "role", "INFO replication");
        return;
    }
    REPORT(s, strcmp(role, "master") == 0 ? OK : FAIL, "role", N_("connect to the primary"),
           N_("the server's role is %s"), role);
    if (s->is_promoted && !has_marker(s))
        REPORT(s, INFO, "failover", NULL,
               N_("the server was promoted from a replica: the failover may have lost locks"));
    for (int i = 0;; i++) {
        char prefix[32];
        const char *lag;

        (void)snprintf(prefix, sizeof prefix, "slave%d:", i);
        lag = strstr(info_text(s, prefix), "lag=");
        if (lag == NULL)
            break;
        REPORT(s, parse_number(lag + 4) > 1 ? WARN : OK, "replica-lag", NULL, N_("replica %s"),
               info_text(s, prefix));
    }
    check_min_replicas(s);
}

static void check_cluster(struct server *s)
{
    const char *fix = N_("run redis-cli --cluster check");
    const redisReply *state;
    const char *slots_ok, *coverage;

    if (!s->is_cluster || s->session.is_sharded)
        return;
    state = SEND(s, "CLUSTER", "INFO");
    slots_ok = pawli_info_find(state->str, state->len, "cluster_slots_ok:");
    if (slots_ok == NULL) {
        pawli_report_unverified(s->report, "cluster", "CLUSTER INFO");
    } else {
        bool is_up = pawli_info_find(state->str, state->len, "cluster_state:ok") != NULL;
        long long n_served = is_up ? parse_number(slots_ok) : 0;

        REPORT(s, n_served == PAWLI_SLOTS ? OK : FAIL, "cluster", fix,
               N_("the cluster serves %s of 16384 hash slots"), PAWLI_DECIMAL(n_served));
    }
    if (strstr(SEND(s, "CLUSTER", "NODES")->str, "->-") != NULL)
        REPORT(
            s, WARN, "migration", fix,
            N_("a hash slot is migrating: its new locks wait, and a failover can grant them twice"));
    coverage = config_get(s, "cluster-require-full-coverage");
    if (*coverage == '\0')
        pawli_report_unverified(s->report, "coverage", "cluster-require-full-coverage");
    else if (strcmp(coverage, "yes") == 0)
        REPORT(s, WARN, "coverage", N_("set cluster-require-full-coverage no on all nodes"),
               N_("one failed shard stops the locks of all shards"));
    if (is_denied(SEND(s, "ASKING")))
        REPORT(s, FAIL, "permission", N_("pawl acl prints the required ACL rule"),
               N_("no permission for ASKING: resharding can end held locks"));
}

static void check_memory(struct server *s)
{
    const char *fix = N_("set maxmemory-policy noeviction, or use a separate server for locks");
    long long limit = info_number(s, "maxmemory:");
    long long used = info_number(s, "used_memory:");
    enum pawl_severity severity = used * 10 > limit * 9 ? WARN : OK;
    long long evicted = info_number(s, "evicted_keys:");
    const char *policy = info_text(s, "maxmemory_policy:");

    if (*policy == '\0')
        pawli_report_unverified(s->report, "eviction", "maxmemory-policy");
    else if (strcmp(policy, "noeviction") == 0)
        REPORT(s, OK, "eviction", NULL, "maxmemory-policy noeviction");
    else if (has_marker(s))
        REPORT(
            s, limit > 0 ? WARN : INFO, "eviction", fix,
            N_("maxmemory-policy %s: a held lock may be evicted when memory is full; pawl restores it, but can miss a sudden eviction"),
            policy);
    else
        REPORT(
            s, limit > 0 ? FAIL : WARN, "eviction", fix,
            N_("maxmemory-policy %s: a held lock may be evicted when memory is full, and granted twice"),
            policy);
    if (evicted > 0)
        REPORT(s, WARN, "evicted", fix,
               N_("%s keys were evicted since startup, possibly including locks"),
               PAWLI_DECIMAL(evicted));
    if (limit > 0)
        REPORT(s, used >= limit && !s->accepts_writes ? FAIL : severity, "memory",
               N_("raise maxmemory or delete data: no lock is granted at the limit"),
               N_("%s of %s MB used"), PAWLI_DECIMAL(used / MEGABYTE),
               PAWLI_DECIMAL(limit / MEGABYTE));
}

static void check_fsync(struct server *s)
{
    const char *policy = config_get(s, "appendfsync");

    if (*policy == '\0')
        pawli_report_unverified(s->report, "appendfsync", "appendfsync");
    else if (strcmp(policy, "always") == 0)
        REPORT(s, OK, "appendfsync", NULL, "appendfsync always");
    else
        REPORT(s, strcmp(policy, "everysec") == 0 ? WARN : FAIL, "appendfsync", data_loss_fix(s),
               N_("appendfsync %s: a power failure loses recently granted locks"), policy);
    if (strcmp(config_get(s, "no-appendfsync-on-rewrite"), "yes") == 0)
        REPORT(s, WARN, "fsync-on-rewrite", "CONFIG SET no-appendfsync-on-rewrite no",
               N_("fsync is suspended during background saves: a power failure can lose locks"));
}

static void check_persistence(struct server *s)
{
    const char *disk_fix = N_("check the server's free disk space and its log");

    /* A server reports aof_enabled:0 while it is loading its AOF. */
    if (info_equals(s, "loading:", "1")) {
        REPORT(s, WARN, "loading", NULL, N_("the server is loading its data"));
    } else if (info_equals(s, "aof_enabled:", "1")) {
        REPORT(s, OK, "aof", NULL, N_("AOF is enabled"));
        if (!has_marker(s))
            check_fsync(s);
    } else if (s->session.has_short_wait) {
        REPORT(s, OK, "aof", NULL,
               N_("AOF is not needed: running holders restore their locks after a restart"));
    } else if (has_marker(s)) {
        REPORT(s, OK, "aof", NULL, N_("AOF is not needed: recovery_period covers a restart"));
    } else if (info_equals(s, "aof_enabled:", "0")) {
        REPORT(s, FAIL, "aof", data_loss_fix(s), N_("AOF is disabled: a restart loses held locks"));
    } else {
        pawli_report_unverified(s->report, "aof", "appendonly");
    }
    if (info_equals(s, "aof_last_write_status:", "err"))
        REPORT(s, FAIL, "aof-write", disk_fix, N_("the last %s write failed"), "AOF");
    if (info_equals(s, "rdb_last_bgsave_status:", "err"))
        REPORT(s, s->accepts_writes ? WARN : FAIL, "rdb", disk_fix, N_("the last %s write failed"),
               "RDB");
}

static void check_clients(struct server *s)
{
    const char *fix = N_("open one client per process, not one per request");
    long long connected = info_number(s, "connected_clients:");
    long long limit = info_number(s, "maxclients:");
    long long total = info_number(s, "total_connections_received:");
    long long per_second = total / (info_number(s, "uptime_in_seconds:") + 1);

    if (limit > 0)
        REPORT(s, connected * 5 > limit * 4 ? WARN : OK, "clients", fix,
               N_("%s of %s connections in use"), PAWLI_DECIMAL(connected), PAWLI_DECIMAL(limit));
    if (total > 1000 && per_second > 10)
        REPORT(s, WARN, "connects", fix, N_("%s new connections per second since startup"),
               PAWLI_DECIMAL(per_second));
}

/* Reports a recent restart and any flushes, which would explain why a lock has vanished. */
static void check_history(struct server *s)
{
    long long flushes =
        info_number(s, "cmdstat_flushall:calls=") + info_number(s, "cmdstat_flushdb:calls=");
    const char *uptime = info_text(s, "uptime_in_seconds:");

    if (!has_marker(s) && *uptime != '\0' && parse_number(uptime) < RECENT_RESTART_S)
        REPORT(s, INFO, "uptime", NULL,
               N_("the server restarted %s s ago, which may have lost locks"), uptime);
    if (flushes > 0)
        REPORT(s, INFO, "flushed", NULL,
               N_("FLUSHALL or FLUSHDB ran %s times since startup, deleting any held locks"),
               PAWLI_DECIMAL(flushes));
}

static void check_latency_and_clock(struct server *s)
{
    const redisReply *time = NULL;
    int64_t total_us = 0, max_us = 0, n_samples = 0, skew_ms;

    for (; n_samples < LATENCY_SAMPLES && total_us < SAMPLING_MAX_US; n_samples++) {
        int64_t elapsed_us, start_us = pawli_boot_ns() / PAWLI_NS_PER_US;

        time = SEND(s, "TIME");
        elapsed_us = pawli_boot_ns() / PAWLI_NS_PER_US - start_us;
        total_us += elapsed_us;
        max_us = MAX(max_us, elapsed_us);
    }
    if (time->elements != 2) {
        pawli_report_unverified(s->report, "clock", "TIME");
        return;
    }
    skew_ms =
        parse_number(time->element[0]->str) * 1000 +
        (parse_number(time->element[1]->str) % 1000000 - pawli_real_ns() / PAWLI_NS_PER_US) / 1000;
    REPORT(s, max_us > SLOW_US ? WARN : OK, "latency",
           N_("use a lease of at least 100 times the latency"),
           N_("round trip: %s us on average, %s us at most"), PAWLI_DECIMAL(total_us / n_samples),
           PAWLI_DECIMAL(max_us));
    REPORT(s, llabs(skew_ms) > PAWLI_MAX_CLOCK_SKEW_MS + max_us / 1000 ? WARN : OK, "clock",
           N_("run NTP in slew mode on both hosts: a forward step on the server ends leases early"),
           skew_ms < 0 ? N_("the server's clock is %s ms behind this host")
                       : N_("the server's clock is %s ms ahead of this host"),
           PAWLI_DECIMAL(llabs(skew_ms)));
}

static void check_slow_scripts(struct server *s)
{
    enum { ENTRY_DURATION = 2, ENTRY_COMMAND = 3 };
    const redisReply *log = SEND(s, "SLOWLOG", "GET", "32");
    long long max_us = 0;

    for (size_t i = 0; i < log->elements; i++) {
        const redisReply *command = pawli_reply_at(log->element[i], ENTRY_COMMAND);
        long long us = pawli_reply_at(log->element[i], ENTRY_DURATION)->integer;

        if (strncasecmp(pawli_reply_at(command, 0)->str, "eval", 4) == 0 && us > max_us)
            max_us = us;
    }
    if (log->type != REDIS_REPLY_ARRAY)
        REPORT(s, PAWL_SEVERITY_SKIPPED, "slow", NULL, N_("cannot check %s"), "SLOWLOG");
    else if (max_us == 0)
        REPORT(s, OK, "slow", NULL, N_("no scripts in the slow log"));
    else
        REPORT(s, max_us > SLOW_US ? WARN : INFO, "slow",
               N_("see SLOWLOG GET: a slow script delays all renewals"),
               N_("the slowest script in the slow log took %s us"), PAWLI_DECIMAL(max_us));
}

/* Returns the fields replid, start and wait of the recovery marker (lua/lib/marker.lua). A cluster
 * node has several copies; this looks for the first one with the node's own replication ID. */
static const redisReply *read_marker(struct server *s)
{
    char *tags = s->session.tenure.marker_tags;
    const redisReply *marker;

    do {
        char name[PAWL_NAME_MAX];

        (void)pawli_marker_name(s->prefix, (int)strtol(tags, &tags, 10), name);
        marker = SEND(s, "HMGET", name, "replid", "start", "wait");
    } while (!info_equals(s, "master_replid:", pawli_reply_at(marker, 0)->str) && *tags++ == ',');
    return marker;
}

/* Warns if the server is in a recovery period, or would start one at the next acquire. It only
 * reads the recovery marker, so that the diagnosis itself cannot start a recovery. */
static void check_recovery_marker(struct server *s)
{
    const struct pawli_tenure *tenure = &s->session.tenure;
    long long now_ms = parse_number(pawli_reply_at(SEND(s, "TIME"), 0)->str) * 1000;
    long long elapsed_ms = info_number(s, "uptime_in_seconds:") * 1000;
    const redisReply *marker = read_marker(s);
    long long wait_ms = parse_number(pawli_reply_at(marker, 2)->str);

    if (s->is_cluster && s->is_promoted)
        elapsed_ms = 0;
    if (!info_equals(s, "master_replid:", pawli_reply_at(marker, 0)->str))
        wait_ms =
            s->session.recovery_period_ms + tenure->margin_ms - MIN(elapsed_ms, tenure->age_ms);
    else if (wait_ms > 0)
        wait_ms += strtoll(pawli_reply_at(marker, 1)->str, NULL, 10) / 1000 - now_ms;
    if (wait_ms > INT32_MAX) /* the start is NOT_STARTED (recovery_rules.lua) */
        REPORT(
            s, WARN, "recovering",
            N_("restore the failed nodes, or end their processes and only then run CLUSTER FORGET"),
            N_("the node grants no locks until a majority of the primaries has replied to it"));
    else if (wait_ms >= 1000 && s->is_promoted && survives_partitions(s))
        REPORT(
            s, WARN, "recovering",
            N_("after a planned failover, acquire a lock on this server before you stop the old primary"),
            N_("the server grants no locks for about %s s, unless an old primary proves that its failover lost nothing"),
            PAWLI_DECIMAL(wait_ms / 1000));
    else if (wait_ms >= 1000)
        REPORT(s, WARN, "recovering",
               s->is_promoted ? NULL : N_("wait, or run pawl init if this is a new deployment"),
               N_("the server is new or may have lost data: it grants no locks for about %s s"),
               PAWLI_DECIMAL(wait_ms / 1000));
}

/* Estimates the time from a primary's crash to the promotion of a replica. A cluster needs up to
 * 1.5 times cluster-node-timeout to detect the crash, because its ping can be half a timeout
 * later. */
static long long failover_ms(struct server *s)
{
    if (s->is_cluster)
        return parse_number(config_get(s, "cluster-node-timeout")) * 3 / 2 + ELECTION_MS;
    return (s->session.tenure.down_after_ms < NUMBER_MAX ? s->session.tenure.down_after_ms : 0) +
           ELECTION_MS;
}

/* Checks that cluster-node-timeout is in the safe range, and that holders can outlast a failover. A
 * lease is renewed after a third of its time, so two thirds must cover the failover plus the margin
 * during which the new primary does not restore locks yet. */
static void check_node_timeout(struct server *s)
{
    long long outage_ms = failover_ms(s) + s->session.tenure.margin_ms;
    long long lease_ms = s->session.admin->options->lease_ms;
    const char *fix = N_("set cluster-node-timeout to about 5000 on all nodes");
    long long timeout_ms;

    if (!s->is_cluster || s->n_replicas == 0)
        return;
    timeout_ms = parse_number(config_get(s, "cluster-node-timeout"));
    if (timeout_ms <= 0)
        pawli_report_unverified(s->report, "node-timeout", "cluster-node-timeout");
    else if (timeout_ms < MIN_NODE_TIMEOUT_MS || timeout_ms > MAX_NODE_TIMEOUT_MS)
        REPORT(
            s, WARN, "node-timeout", fix,
            N_("cluster-node-timeout is %s ms: outside %s to %s, a replaced primary may stop granting locks too late"),
            PAWLI_DECIMAL(timeout_ms), PAWLI_DECIMAL(MIN_NODE_TIMEOUT_MS),
            PAWLI_DECIMAL(MAX_NODE_TIMEOUT_MS));
    else if (outage_ms > lease_ms * 2 / 3)
        REPORT(s, WARN, "node-timeout", fix,
               N_("a failover can take %s ms: holders with a lease of %s ms can lose their locks"),
               PAWLI_DECIMAL(outage_ms), PAWLI_DECIMAL(lease_ms));
}

static const char use_one_server[] = N_(
    "use one server without shards and without recovery_period; with recovery_period=0, a flush or a failover can give a lock two holders");

/* Some services answer the client's INFO, but refuse it in scripts. The client's cannot replace the
 * script's: a flush or a failover after it would go unnoticed on a connection that stays open. */
static bool check_info_in_scripts(struct server *s)
{
    const redisReply *reply =
        s->session.is_sharded ? NULL : SEND(s, "EVAL", pawli_shard_script, "0");

    if (reply == NULL || reply->type != REDIS_REPLY_STRING || reply->len > 0)
        return true;
    REPORT(s, FAIL, "recovery", use_one_server,
           N_("scripts cannot read INFO, which the recovery period needs: no lock is granted"));
    return false;
}

static void report_no_recovery(struct server *s)
{
    const char *obstacle = s->session.recovery_obstacle;

    if (s->session.recovery_period_ms == 0)
        REPORT(
            s, is_production(s) && can_fail_over(s) ? FAIL : WARN, "recovery", data_loss_fix(s),
            N_("a failover can grant a lock twice, and pawl cannot prevent that on this service"));
    else
        REPORT(s, FAIL, "recovery", obstacle != NULL ? obstacle : use_one_server,
               N_("%s cannot work here: no lock is granted"), "recovery_period");
}

/* Scripts of clients without recovery_period read the marker of the other clients as an undeclared
 * key. Warns if there is such a marker, but the handshake's script could not read it. */
static void check_undeclared_keys(struct server *s)
{
    if (parse_number(SEND(s, "HGET", s->session.store->recovery.marker, "period")->str) > 0 &&
        s->session.marker_period_ms == 0)
        REPORT(
            s, WARN, "same-period", N_("give every client the same recovery_period"),
            N_("other clients have a recovery_period, but this client has not adopted it, and can acquire the locks that they are restoring"));
}

/* Warns if the recovery marker of the default settings shows a recovery period that is running. */
static void check_default_marker(struct server *s)
{
    long long now_ms = parse_number(pawli_reply_at(SEND(s, "TIME"), 0)->str) * 1000;
    const redisReply *marker =
        SEND(s, "HMGET", s->session.store->recovery.default_marker, "start", "wait");
    long long wait_ms = parse_number(pawli_reply_at(marker, 1)->str);

    if (wait_ms > 0)
        wait_ms += strtoll(pawli_reply_at(marker, 0)->str, NULL, 10) / 1000 - now_ms;
    if (wait_ms >= 1000)
        REPORT(s, WARN, "recovering", NULL,
               N_("the server has lost held locks: it grants no locks for about %s s"),
               PAWLI_DECIMAL(wait_ms / 1000));
}

/* Reports what the default settings protect, and a recovery period that is running. */
static void check_short_wait(struct server *s)
{
    char run_id[PAWLI_RUN_ID_SIZE];

    /* What counts is the INFO that scripts get. Some services refuse it only to them. */
    pawli_shard_run_id(
        SEND(s, "EVAL", pawli_shard_script, "1", s->session.store->recovery.default_marker),
        run_id);
    if (run_id[0] != '\0')
        REPORT(
            s, OK, "recovery", NULL,
            N_("locks stay exclusive after a restart, a flush or a failover, if their holders reach the server within 1.5 s"));
    else if (!info_equals(s, "run_id:", ""))
        REPORT(
            s, WARN, "recovery", N_("use fencing tokens"),
            N_("scripts cannot read INFO: locks stay exclusive after a restart or a flush, but pawl can miss a failover that keeps the connections open"));
    else
        REPORT(
            s, can_fail_over(s) || s->info_len == 0 ? WARN : INFO, "recovery",
            s->info_len == 0 ? N_("pawl acl prints the required ACL rule") : NULL,
            N_("without a run id from INFO, locks stay exclusive after a flush, and from Redis 7 after a restart, but pawl can miss a failover"));
    check_undeclared_keys(s);
    check_default_marker(s);
}

static void check_recovery(struct server *s)
{
    long long stall_ms = s->session.recovery_period_ms + s->session.tenure.margin_ms;

    if (s->session.has_short_wait) {
        check_short_wait(s);
        return;
    }
    if (!can_use_recovery(s)) {
        report_no_recovery(s);
        return;
    }
    if (s->session.recovery_period_ms == 0) {
        if (can_fail_over(s))
            REPORT(s, is_production(s) ? FAIL : WARN, "recovery", data_loss_fix(s),
                   N_("recovery is off: a failover can grant a lock twice"));
        else
            REPORT(s, INFO, "recovery", data_loss_fix(s),
                   N_("recovery is off: locks are exclusive only while the server keeps its data"));
        if (strcmp(config_get(s, "replica-read-only"), "no") == 0)
            REPORT(
                s, WARN, "writable-replica", "CONFIG SET replica-read-only yes",
                N_("replica-read-only is off: this server keeps granting locks after a demotion"));
        return;
    }
    if (s->info_len == 0) {
        report_denied(s, "info", LOCKING);
        return;
    }
    if (!check_info_in_scripts(s))
        return;
    if (s->is_cluster && !s->session.is_sharded && is_denied(SEND(s, "CLUSTER", "NODES"))) {
        report_denied(s, "cluster|nodes", LOCKING);
        return;
    }
    if (!survives_partitions(s))
        REPORT(
            s, OK, "recovery", NULL,
            N_("locks stay exclusive after a restart, a flush, or a failover after which the old primary never serves again; each stops new locks for %s s"),
            PAWLI_DECIMAL((stall_ms + 999) / 1000));
    else
        REPORT(
            s, OK, "recovery", NULL,
            N_("locks stay exclusive after a restart or a failover, and in a partition; a crash stops new locks for up to %s s"),
            PAWLI_DECIMAL((failover_ms(s) + stall_ms + 999) / 1000));
    check_recovery_marker(s);
}

/* Warns if this client's recovery_period differs from the one that other clients have recorded on
 * the server. A cluster is skipped, because its clients have a period even without the
 * parameter. */
static void check_same_period(struct server *s)
{
    const char *fix = N_("give every client the same recovery_period");
    const struct pawli_session *session = &s->session;

    if (s->is_cluster || session->is_sharded || session->marker_period_ms == 0)
        return;
    if (session->follows_store)
        REPORT(
            s, WARN, "same-period", fix,
            N_("other clients have a recovery_period of %s ms, but this address has none: after an empty restart, it may wait only 1.5 s"),
            PAWLI_DECIMAL(session->marker_period_ms));
    else if (session->marker_period_ms != session->recovery_period_ms)
        REPORT(s, WARN, "same-period", fix,
               N_("the last clients had a recovery_period of %s ms, but this address has %s ms"),
               PAWLI_DECIMAL(session->marker_period_ms),
               PAWLI_DECIMAL(session->recovery_period_ms));
}

static bool has_flag(const redisReply *flags, const char *name)
{
    for (size_t i = 0; i < flags->elements; i++)
        if (strcmp(pawli_reply_at(flags, i)->str, name) == 0)
            return true;
    return false;
}

/* Reports a server that can be used without a password. In production this includes the user
 * "default": a password for pawl's user protects nothing while anybody can log in as that user. */
static void check_login(struct server *s)
{
    const char *user = s->session.admin->options->username;
    const redisReply *flags;

    if (!s->report->has_login) {
        pawli_report_no_login(s->report);
        return;
    }
    if (!is_production(s) || user == NULL || s->session.admin->options->cert_file != NULL)
        return;
    flags = pawli_reply_at(SEND(s, "ACL", "GETUSER", "default"), 1);
    if (flags->type != REDIS_REPLY_ARRAY)
        REPORT(
            s, WARN, "auth",
            N_("make sure that it is off or has a password; with +acl|getuser, pawl can check that"),
            N_("cannot check whether the user \"default\" needs a password"));
    else if (has_flag(flags, "on") && has_flag(flags, "nopass"))
        pawli_report_no_login(s->report);
}

/* Returns whether the server really implements WAIT, which replica_acks needs. Some proxies just
 * echo the requested number of replicas, which "WAIT -1" exposes. NOPERM counts as implemented,
 * because the operator can grant the permission. */
static bool can_use_acks(struct server *s)
{
    const redisReply *reply;

    if (s->session.acks_obstacle != NULL)
        return false;
    reply = SEND(s, "WAIT", "-1", "1");
    return is_denied(reply) ? is_error(reply, "NOPERM") : reply->integer >= 0;
}

static void check_replica_acks(struct server *s)
{
    const char *id = "replica-acks";
    long long acks = s->session.replica_acks;
    long long connected = s->n_replicas;

    if (acks == 0 && (connected == 0 || survives_partitions(s) || !can_use_acks(s)))
        return;
    if (!can_use_acks(s))
        REPORT(s, FAIL, id,
               s->session.acks_obstacle != NULL
                   ? s->session.acks_obstacle
                   : N_("remove replica_acks, or connect to a primary that supports WAIT"),
               N_("%s cannot work here: no lock is granted"), "replica_acks");
    else if (acks == 0)
        REPORT(
            s, INFO, id,
            N_("if partitions must be safe, set replica_acks to the number of replicas, in addition to recovery_period"),
            N_("replica_acks is off: an old primary can keep granting locks during a partition"));
    else if (s->info_len == 0)
        report_denied(s, "info", LOCKING);
    else if (is_denied(SEND(s, "WAIT", "0", "1")))
        report_denied(s, "wait", LOCKING);
    else if (acks > connected)
        REPORT(s, FAIL, id, N_("restore a replica, or lower replica_acks"),
               N_("replica_acks is %s with %s replicas: no lock is granted"), PAWLI_DECIMAL(acks),
               PAWLI_DECIMAL(connected));
    else if (acks == connected && s->session.recovery_period_ms > 0)
        REPORT(
            s, OK, id, NULL,
            N_("replica_acks is %s: if there are no further replicas, locks stay exclusive also during a partition"),
            PAWLI_DECIMAL(acks));
    else
        REPORT(
            s, INFO, id, NULL,
            N_("replica_acks waits for %s of %s replicas: a failover keeps a lock's record only if the promoted replica has acknowledged it"),
            PAWLI_DECIMAL(acks), PAWLI_DECIMAL(connected));
}

/* Runs barrier.lua, which makes a dummy write for WAIT to wait for. Returns its reply, which has
 * the replication offsets. */
static const redisReply *send_replicated_write(struct server *s)
{
    return SEND(s, "EVAL", pawli_script_barrier.text, "0", s->prefix,
                pawli_slot_tags[s->session.first_slot],
                PAWLI_DECIMAL(s->is_cluster ? PAWLI_BARRIER_OTHER_SLOTS : 0),
                PAWLI_DECIMAL(s->session.replica_acks));
}

/* Measures how long replica_acks replicas take to acknowledge a write. Returns at most MAX_LAG_MS,
 * or -1 if the server refuses the commands. */
static long long measure_lag_ms(struct server *s)
{
    long long step_ms = MIN(LAG_STEP_MS, s->session.admin->options->command_timeout_ms / 2 + 1);
    int64_t started_ns = pawli_boot_ns();
    long long offset = LLONG_MAX;
    long long lag_ms = 0;

    while (lag_ms < MAX_LAG_MS) {
        const redisReply *reply = send_replicated_write(s);

        if (reply->type != REDIS_REPLY_ARRAY)
            return -1;
        offset = MIN(offset, pawli_reply_at(reply, 1)->integer);
        if (pawli_reply_at(reply, 2)->integer >= offset && lag_ms > 0)
            return lag_ms;
        reply = SEND(s, "WAIT", PAWLI_DECIMAL(s->session.replica_acks), PAWLI_DECIMAL(step_ms));
        if (reply->type != REDIS_REPLY_INTEGER)
            return -1;
        lag_ms = (pawli_boot_ns() - started_ns) / PAWLI_NS_PER_MS;
        if (reply->integer >= s->session.replica_acks)
            return lag_ms;
    }
    return MAX_LAG_MS;
}

/* Reports the replication lag, which delays every acquire with replica_acks. It must be measured
 * with a write: "lag" in INFO is only the time since a replica's last message, and is 0 even on a
 * slow link. */
static void check_replication_lag(struct server *s)
{
    const char *id = "replication-lag";
    const char *fix = N_("fix the slow replica, or lower replica_acks");
    long long lag_ms;

    if (s->session.replica_acks == 0 || s->session.replica_acks > s->n_replicas || !can_use_acks(s))
        return;
    lag_ms = (s->report->flags & PAWL_DIAGNOSE_READ_ONLY) != 0 ? -1 : measure_lag_ms(s);
    if (lag_ms < 0)
        pawli_report_unverified(s->report, id, "WAIT");
    else if (lag_ms >= MAX_LAG_MS)
        REPORT(s, FAIL, id, fix, N_("replication lags by more than %s ms: acquires time out"),
               PAWLI_DECIMAL(MAX_LAG_MS));
    else if (lag_ms >= LAG_STEP_MS)
        REPORT(s, WARN, id, fix,
               N_("replication lags by about %s ms: every acquire and renewal waits that long"),
               PAWLI_DECIMAL(lag_ms));
    else
        REPORT(s, OK, id, NULL, N_("the replicas acknowledged a write in %s ms"),
               PAWLI_DECIMAL(lag_ms));
}

/* Compares the replicas' clocks with the primary's. A planned failover can skip the recovery period
 * only if they agree. Only Sentinel and Cluster have that shortcut, so others are not checked. */
static void check_replica_clocks(struct server *s)
{
    if (s->n_replicas > 0 && survives_partitions(s) && !s->session.is_sharded)
        pawli_session_compare_clocks(&s->session, s->report);
}

static void check_topology(struct server *s)
{
    pawli_session_refresh(&s->session, s->report);
}

/* Tries the commands that the connection handshake has not already verified. */
static void check_permissions(struct server *s)
{
    /* Test the SUBSCRIBE permission from a script, because a real SUBSCRIBE would put the
     * connection into Pub/Sub mode. Redis 6 has no acl_check_cmd, so the test always passes
     * there. */
    static const char test_subscribe[] =
        "if redis.acl_check_cmd and not redis.acl_check_cmd('SUBSCRIBE', ARGV[1]) then "
        "return {err = 'NOPERM SUBSCRIBE'} end";
    char key[PAWL_NAME_MAX], channel[PAWL_NAME_MAX];
    const struct {
        const char *name;
        enum feature feature;
        const char *argv[6];
    } probes[] = {
        { "evalsha", LOCKING, { "EVALSHA", "0", "0" } },
        { "set", LOCKING, { "SET", key, "x", "PX", "1000" } },
        { "hset", LOCKING, { "HSET", key, "x", "1" } },
        { "zadd", QUEUEING, { "ZADD", key, "1", "x" } },
        { "pexpireat", LOCKING, { "PEXPIREAT", key, "1" } },
        { "del", LOCKING, { "DEL", key } },
        { "getrange", INSPECTION, { "GETRANGE", key, "0", "1" } },
        { "hlen", INSPECTION, { "HLEN", key } },
        { "hscan", INSPECTION, { "HSCAN", key, "0" } },
        { "ping", NOTIFICATION, { "PING" } },
        { "publish", NOTIFICATION, { "PUBLISH", channel, "x" } },
        { "pubsub|numsub", NOTIFICATION, { "PUBSUB", "NUMSUB", channel } },
        { "subscribe", NOTIFICATION, { "EVAL", test_subscribe, "0", channel } },
    };
    size_t n_before = s->report->result.n_findings;

    if ((s->report->flags & PAWL_DIAGNOSE_READ_ONLY) != 0) {
        pawli_report_unverified(s->report, "permissions", "ACL (read-only)");
        return;
    }
    (void)snprintf(key, sizeof key, "%s{pawl-doctor}", s->prefix);
    (void)snprintf(channel, sizeof channel, "%s" PAWLI_CHANNEL_STEM "doctor", s->prefix);
    for (size_t i = 0; i < sizeof probes / sizeof probes[0]; i++) {
        if (probes[i].feature == NOTIFICATION && s->session.is_sharded)
            continue;
        if (is_denied(pawli_session_send(&s->session, probes[i].argv)))
            report_denied(s, probes[i].name, probes[i].feature);
    }
    if (s->report->result.n_findings == n_before && s->session.error == 0)
        REPORT(s, OK, "permissions", NULL, N_("the user has the required permissions"));
}

static void load_info(struct server *s, const redisReply *info)
{
    free(s->info);
    if (info->type != REDIS_REPLY_STRING && !is_denied(info))
        pawli_session_fail(&s->session, info);
    s->info = strdup(is_denied(info) ? "" : info->str);
    if (s->info == NULL) {
        s->report->out_of_memory = true;
        s->session.error = PAWL_ENOMEM;
        return;
    }
    s->info_len = strlen(s->info);
    for (char *end = s->info; (end = strpbrk(end, "\r\n")) != NULL; end++)
        *end = '\0';
    s->is_before_7 = info_number(s, "redis_version:") == 5 || info_number(s, "redis_version:") == 6;
    s->accepts_writes = false;
    s->is_cluster = info_number(s, "cluster_enabled:") == 1;
    s->is_promoted = info_number(s, "second_repl_offset:") > 0;
    s->n_replicas = info_number(s, "connected_slaves:");
}

/* Moves to the next shard behind a proxy, and loads its INFO through a script. A direct INFO could
 * describe the proxy or any shard. Returns false after the last shard, or after an error. */
static bool load_next_shard(struct server *s, struct pawli_shard_walk *walk)
{
    if (!pawli_session_next_shard(&s->session, walk))
        return false;
    (void)snprintf(s->report->server, sizeof s->report->server, "%.250s#%zu", s->session.address,
                   walk->n_found);
    load_info(s, SEND(s, "EVAL", "return redis.call('INFO', 'ALL')", "1", walk->key));
    return s->session.error == 0;
}

/* Behind a proxy, all checks have already run for the first shard. This repeats, for each remaining
 * shard, the checks whose results can differ between shards. */
static void check_other_shards(struct server *s, struct pawli_shard_walk *walk)
{
    while (load_next_shard(s, walk)) {
        check_memory(s);
        check_persistence(s);
        check_history(s);
    }
    (void)snprintf(s->report->server, sizeof s->report->server, "%s", s->session.address);
    if (walk->n_found == 0)
        REPORT(s, WARN, "proxy", N_("run pawl verify"),
               N_("scripts cannot read INFO: cannot check that this proxy routes by key"));
    else
        REPORT(s, INFO, "proxy", NULL,
               N_("this is a sharding proxy, so waiters poll; shards found: %s"),
               PAWLI_DECIMAL(walk->n_found));
}

static void check_server(struct server *s)
{
    /* The checks for the most serious problems come first. check_topology follows the latency
     * measurement, which gives all sentinels time to reply. */
    static void (*const checks[])(struct server *) = {
        check_writes,
        check_version,
        check_replication,
        check_cluster,
        check_latency_and_clock,
        check_topology,
        check_replica_clocks,
        check_memory,
        check_persistence,
        check_clients,
        check_history,
        check_slow_scripts,
        check_permissions,
        check_recovery,
        check_replica_acks,
        check_replication_lag,
        check_node_timeout,
        check_same_period,
        check_login,
    };
    struct pawli_shard_walk walk = { 0 };

    if (!load_next_shard(s, &walk)) {
        load_info(s, SEND(s, "INFO", "ALL"));
        (void)snprintf(s->report->server, sizeof s->report->server, "%s", s->session.address);
    }
    for (size_t i = 0; i < sizeof checks / sizeof checks[0] && s->session.error == 0; i++)
        checks[i](s);
    if (s->session.is_sharded && s->session.error == 0)
        check_other_shards(s, &walk);
}

/* Runs only the checks that show whether the server grants locks now. Behind a proxy, they reach
 * only one shard. */
static void check_refusals(struct server *s)
{
    (void)snprintf(s->report->server, sizeof s->report->server, "%s", s->session.address);
    load_info(s, SEND(s, "INFO"));
    if (s->session.error == 0)
        check_writes(s);
    if (s->session.error == 0 && s->session.replica_acks > 0)
        check_replica_acks(s);
    if (s->session.error == 0 && s->session.tenure.epoch >= 0) /* the sentinels' majority */
        check_topology(s);
    if (s->session.error != 0)
        return;
    if (s->session.has_short_wait)
        check_default_marker(s);
    else if (s->session.recovery_period_ms > 0 && !can_use_recovery(s))
        report_no_recovery(s);
    else if (s->session.recovery_period_ms > 0 && s->info_len > 0 && check_info_in_scripts(s))
        check_recovery_marker(s);
}

/* Reports the loaded INFO as a history. A restart changes the run id, and a failover the
 * replication ID. The counters show what can remove keys from a running server, as DEBUG RELOAD
 * does. */
static void report_history(struct server *s)
{
    static const char *const counters[] = {
        "evicted_keys:",         "cmdstat_flushall:calls=", "cmdstat_flushdb:calls=",
        "cmdstat_swapdb:calls=", "cmdstat_debug:calls=",    "cmdstat_cluster|flushslot:calls=",
    };
    const char *run_id = info_text(s, "run_id:"), *replid = info_text(s, "master_replid:");
    long long n_losses = 0;
    char text[128] = "";

    for (size_t i = 0; i < sizeof counters / sizeof counters[0]; i++)
        n_losses += info_number(s, counters[i]);
    if (*run_id != '\0' && *replid != '\0')
        (void)snprintf(text, sizeof text, "%.40s %.40s %lld", run_id, replid, n_losses);
    pawli_report_history(s->report, text);
}

static void report_histories(struct server *s)
{
    struct pawli_shard_walk walk = { 0 };

    while (load_next_shard(s, &walk))
        report_history(s);
    if (s->session.is_sharded)
        return;
    load_info(s, SEND(s, "INFO", "ALL"));
    if (s->session.error == 0)
        report_history(s);
}

int pawli_redis_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    const char *prefix = admin->options->prefix == NULL ? "" : admin->options->prefix;
    struct server s = { .session.admin = admin, .report = report, .prefix = prefix };
    bool checked_any = false;
    int error = 0;

    while (error != PAWL_ECLOSED && error != PAWL_ENOMEM && pawli_session_next(&s.session)) {
        size_t n_before = report->result.n_findings;

        if (pawli_report_wants_history(report))
            report_histories(&s);
        else if (pawli_report_wants_refusals(report))
            check_refusals(&s);
        else
            check_server(&s);
        error = s.session.error;
        checked_any |= report->result.n_findings > n_before ||
                       (error == 0 && pawli_report_wants_refusals(report));
        if (error != 0)
            REPORT(&s, FAIL, pawl_result_name(error), NULL, N_("cannot check the server: %s"),
                   admin->detail);
    }
    pawli_session_close(&s.session);
    free(s.info);
    return checked_any ? 0 : error;
}
