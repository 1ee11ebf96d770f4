/* Doctor: the server's version, role, replicas, persistence, memory and clients. Only reads. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "doctor/doctor.h"
#include "support/duration.h"
#include "output/i18n.h"

static void check_version(struct doctor *d)
{
    char version[64];
    bool valkey = strcmp(doctor_info(d, "server_name"), "valkey") == 0;
    long major;

    (void)snprintf(version, sizeof version, "%s",
                   doctor_info(d, valkey ? "valkey_version" : "redis_version"));
    major = strtol(version, NULL, 10);
    if (version[0] == '\0')
        doctor_find(d, doctor_unverified(d), "version", NULL, _("INFO does not tell the version"));
    else if (valkey || major >= 7)
        doctor_find(d, LEVEL_OK, "version", NULL, "%s %s", valkey ? "Valkey" : "Redis", version);
    else
        doctor_find(d, major < 6 ? LEVEL_FAIL : LEVEL_WARN, "version",
                    _("use Redis 7 or Valkey: channels in ACLs, and a clock that stands still "
                      "within a script"),
                    "Redis %s", version);
}

/* Redis 6.2.6 was observed to let scripts write despite min-replicas-to-write; 7.0 does not. */
static bool scripts_obey_min_replicas(const struct doctor *d)
{
    return doctor_info_number(d, "redis_version") >= 7;
}

static void check_min_replicas(struct doctor *d, long long n)
{
    const char *advice = _("CONFIG SET min-replicas-to-write 1 and min-replicas-max-lag 10: a "
                           "master that is cut off stops granting");
    char least[32] = "";
    char lag[32] = "";
    bool known = doctor_config(d, "min-replicas-to-write", least, sizeof least) == 0 &&
                 doctor_config(d, "min-replicas-max-lag", lag, sizeof lag) == 0;
    long required = strtol(least, NULL, 10);

    if (n == 0 && required <= 0)
        doctor_find(d, LEVEL_INFO, "replicas", NULL,
                    _("no replicas: no failover; the locks live as long as this server's disk"));
    else if (!scripts_obey_min_replicas(d))
        doctor_find(d, required > 0 ? LEVEL_FAIL : LEVEL_WARN, "min-replicas",
                    _("upgrade to Redis 7 or Valkey"),
                    _("before Redis 7, scripts can ignore min-replicas-to-write: an isolated "
                      "master keeps granting locks"));
    else if (!known)
        doctor_find(d, doctor_unverified(d), "min-replicas", NULL,
                    _("min-replicas-to-write cannot be read; ask the provider"));
    else if (strcmp(lag, "0") == 0)
        doctor_find(d, LEVEL_WARN, "min-replicas", advice,
                    _("min-replicas-max-lag is 0, which disables min-replicas-to-write"));
    else if (n == 0)
        doctor_find(d, LEVEL_FAIL, "min-replicas",
                    _("bring a replica back; to go on without one: CONFIG SET "
                      "min-replicas-to-write 0"),
                    _("min-replicas-to-write is %s, and no replica is there: nothing is granted"),
                    least);
    else
        doctor_find(d,
                    required > n   ? LEVEL_FAIL
                    : required > 0 ? LEVEL_OK
                                   : LEVEL_WARN,
                    "min-replicas", required > 0 ? NULL : advice,
                    _("min-replicas-to-write is %s with %lld replicas"), least, n);
}

static void check_replicas(struct doctor *d)
{
    long long n = doctor_info_number(d, "connected_slaves");

    for (int i = 0; i < n && i < 16; i++) {
        char field[16];
        char line[256];
        const char *lag;

        (void)snprintf(field, sizeof field, "slave%d", i);
        (void)snprintf(line, sizeof line, "%s", doctor_info(d, field));
        lag = strstr(line, "lag=");
        doctor_find(d, lag != NULL && strtol(lag + 4, NULL, 10) > 1 ? LEVEL_WARN : LEVEL_OK,
                    "replica-lag", NULL, "%s: %s", field, line);
    }
    check_min_replicas(d, n);
}

/* pawl does not follow MOVED, so a cluster node is usable only if it serves every slot. */
static void check_cluster(struct doctor *d)
{
    redisReply *r = store_command(d->store, "CLUSTER NODES");
    const char *self = r == NULL || r->str == NULL ? NULL : strstr(r->str, " myself,");
    const char *all_slots = self == NULL ? NULL : strstr(self, " 0-16383\n");
    const char *advice = _("use a standalone server or a cluster with one shard");

    if (self == NULL)
        doctor_find(d, LEVEL_WARN, "cluster", advice,
                    _("cannot read which hash slots this cluster node serves"));
    else if (all_slots == NULL || all_slots > strchr(self, '\n'))
        doctor_find(d, LEVEL_FAIL, "cluster", advice,
                    _("this cluster node does not serve all hash slots: some locks will fail"));
    else
        doctor_find(d, LEVEL_INFO, "cluster", NULL, _("a node of a cluster"));
    freeReplyObject(r);
}

static void check_role(struct doctor *d)
{
    const char *role = doctor_info(d, "role");

    if (role[0] == '\0') {
        doctor_find(d, doctor_unverified(d), "role", NULL, _("INFO does not tell the role"));
        return;
    }
    if (strcmp(role, "master") == 0)
        doctor_find(d, LEVEL_OK, "role", NULL, _("it is the master"));
    else
        doctor_find(d, LEVEL_FAIL, "role", _("name the master in the URL"),
                    _("it is a replica: locks there are copies, and nothing can be granted"));
    if (doctor_info_number(d, "second_repl_offset") > 0)
        doctor_find(d, LEVEL_INFO, "failover",
                    _("a failover: locks that the old master granted last may be missing here"),
                    _("it was a replica before, and was promoted"));
    check_replicas(d);
    if (doctor_info_number(d, "cluster_enabled") == 1)
        check_cluster(d);
}

static void check_fsync(struct doctor *d)
{
    const char *advice = _("appendfsync always if two holders would be worse than slower grants; "
                           "else fence at the resource");
    char when[32] = "";
    char suspended[8] = "";

    if (doctor_config(d, "appendfsync", when, sizeof when) < 0)
        doctor_find(d, doctor_unverified(d), "appendfsync", NULL, _("appendfsync cannot be read"));
    else if (strcmp(when, "always") == 0)
        doctor_find(d, LEVEL_OK, "appendfsync", NULL, "appendfsync always");
    else if (strcmp(when, "everysec") == 0)
        doctor_find(d, LEVEL_WARN, "appendfsync", advice,
                    _("appendfsync %s: a power cut forgets the locks of about two seconds"), when);
    else
        doctor_find(d, LEVEL_FAIL, "appendfsync", advice,
                    _("appendfsync %s: a power cut forgets all locks that the system has not "
                      "written yet"),
                    when);
    if (doctor_config(d, "no-appendfsync-on-rewrite", suspended, sizeof suspended) == 0 &&
        strcmp(suspended, "yes") == 0)
        doctor_find(
            d, LEVEL_WARN, "fsync-on-rewrite", "CONFIG SET no-appendfsync-on-rewrite no",
            _("fsync is suspended during background saves: a power failure can lose locks"));
}

static void check_persistence(struct doctor *d)
{
    const char *aof;

    /* While it reads the AOF it says that there is none. */
    if (doctor_info_number(d, "loading") == 1) {
        doctor_find(d, LEVEL_WARN, "loading", _("wait until it has loaded"),
                    _("the server is loading its data"));
        return;
    }
    aof = doctor_info(d, "aof_enabled");
    if (aof[0] == '\0')
        doctor_find(d, doctor_unverified(d), "aof", NULL,
                    _("INFO does not tell about persistence"));
    else if (aof[0] == '0')
        doctor_find(d, LEVEL_FAIL, "aof",
                    _("CONFIG SET appendonly yes, and in redis.conf; until then a restart frees "
                      "every lock under its holder"),
                    _("no AOF: a restart forgets the locks of today"));
    else {
        doctor_find(d, LEVEL_OK, "aof", NULL, _("AOF is on"));
        check_fsync(d);
        if (strcmp(doctor_info(d, "aof_last_write_status"), "ok") != 0)
            doctor_find(d, LEVEL_FAIL, "aof-write", _("is the disk full?"),
                        _("the last write of the AOF failed: writes are refused"));
    }
    if (strcmp(doctor_info(d, "rdb_last_bgsave_status"), "err") == 0)
        doctor_find(d, LEVEL_FAIL, "rdb", _("is the disk full, is there memory to fork?"),
                    _("the last RDB save failed: writes may be refused"));
}

static double mb(long long bytes)
{
    return (double)bytes / 1e6;
}

static void check_memory(struct doctor *d)
{
    long long most = doctor_info_number(d, "maxmemory");
    long long used = doctor_info_number(d, "used_memory");
    char policy[64];

    (void)snprintf(policy, sizeof policy, "%s", doctor_info(d, "maxmemory_policy"));
    if (policy[0] == '\0') {
        doctor_find(d, doctor_unverified(d), "eviction", NULL, _("INFO does not tell the policy"));
        return;
    }
    if (strcmp(policy, "noeviction") == 0)
        doctor_find(d, LEVEL_OK, "eviction", NULL, _("maxmemory-policy noeviction"));
    else
        doctor_find(d, most > 0 ? LEVEL_FAIL : LEVEL_WARN, "eviction",
                    _("CONFIG SET maxmemory-policy noeviction, or a server of its own for locks"),
                    _("maxmemory-policy %s: a held lock may be evicted when memory is full"),
                    policy);
    if (most > 0 && used * 10 > most * 9)
        doctor_find(d, used >= most ? LEVEL_FAIL : LEVEL_WARN, "memory",
                    _("more memory, or less data: at the limit nothing is granted"),
                    _("%.1f of %.1f MB used"), mb(used), mb(most));
    else if (most > 0)
        doctor_find(d, LEVEL_OK, "memory", NULL, _("%.1f of %.1f MB used"), mb(used), mb(most));
    else
        doctor_find(d, LEVEL_INFO, "memory", NULL,
                    _("no maxmemory: %.1f MB used, the machine is the limit"), mb(used));
}

static void check_clients(struct doctor *d)
{
    long long n = doctor_info_number(d, "connected_clients");
    long long most = doctor_info_number(d, "maxclients");
    char text[32];

    if (most == 0 && doctor_config(d, "maxclients", text, sizeof text) == 0)
        most = strtoll(text, NULL, 10);
    if (most == 0)
        return;
    doctor_find(d, n * 5 > most * 4 ? LEVEL_WARN : LEVEL_OK, "clients",
                n * 5 > most * 4 ? _("one client per process, not per request; or raise "
                                     "maxclients")
                                 : NULL,
                _("%lld connections of at most %lld"), n, most);
}

/* Some hundred clients that come and go are fewer than a request each. */
#define CONNECTS_LEAST 1000
#define CONNECTS_A_SECOND 10

static void check_connects(struct doctor *d)
{
    long long n = doctor_info_number(d, "total_connections_received");
    long long seconds = doctor_info_number(d, "uptime_in_seconds") + 1;

    if (n > CONNECTS_LEAST && n / seconds > CONNECTS_A_SECOND)
        doctor_find(d, LEVEL_WARN, "connects",
                    _("one client per process, not per request: connecting costs more than a lock"),
                    _("%lld new connections a second since it started"), n / seconds);
}

static void check_uptime(struct doctor *d)
{
    long long seconds = doctor_info_number(d, "uptime_in_seconds");
    char text[DURATION_TEXT];

    if (doctor_info(d, "uptime_in_seconds")[0] == '\0')
        return;
    (void)duration_text(seconds * 1000, text, sizeof text);
    if (seconds < 600)
        doctor_find(d, LEVEL_INFO, "uptime",
                    _("a restart is what happened to locks that vanished before that"),
                    _("restarted %s ago"), text);
    else
        doctor_find(d, LEVEL_OK, "uptime", NULL, _("up for %s"), text);
}

static long long calls_of(const char *stats, const char *field)
{
    const char *at = strstr(stats, field);

    return at == NULL ? 0 : strtoll(at + strlen(field), NULL, 10);
}

/* What else frees locks under their holders, and leaves no trace in the keys. */
static void check_wipes(struct doctor *d)
{
    long long evicted = doctor_info_number(d, "evicted_keys");
    redisReply *r = store_command(d->store, "INFO commandstats");
    const char *stats = r != NULL && r->str != NULL ? r->str : "";
    long long flushes =
        calls_of(stats, "cmdstat_flushall:calls=") + calls_of(stats, "cmdstat_flushdb:calls=");

    if (evicted > 0)
        doctor_find(d, LEVEL_WARN, "evicted",
                    _("CONFIG SET maxmemory-policy noeviction, or a server of its own for locks"),
                    _("%lld keys were evicted since it started, perhaps locks among them"),
                    evicted);
    if (flushes > 0)
        doctor_find(d, LEVEL_INFO, "flushed",
                    _("each time all locks were gone while their holders worked"),
                    _("FLUSHALL or FLUSHDB was called %lld times since it started"), flushes);
    freeReplyObject(r);
}

/* Memory or disk full, replicas missing: whatever it is, the server says it best. The role is told
 * elsewhere. */
void doctor_writes(struct doctor *d)
{
    const char *prefix = d->opt->prefix == NULL ? "" : d->opt->prefix;
    redisReply *r = store_command(d->store, "SET %s{pawl-doctor} x PX 1", prefix);
    char why[256];

    if (store_is_error(r, "") && !store_is_error(r, "NOPERM") && !store_is_error(r, "MOVED") &&
        !store_is_error(r, "READONLY") &&
        (!store_is_error(r, "NOREPLICAS") || d->info[0] == '\0' || scripts_obey_min_replicas(d)))
        doctor_find(d, LEVEL_FAIL, "writes",
                    _("until it writes again nobody gets a lock, and renewals may fail"),
                    _("the server refuses to write: %s"), store_text(r, why, sizeof why));
    freeReplyObject(r);
}

void doctor_server(struct doctor *d)
{
    char notify[32];

    doctor_step(d, "server", _("6. Redis itself"));
    check_version(d);
    check_role(d);
    check_memory(d); /* what stops every grant comes before what endangers a restart */
    check_persistence(d);
    check_clients(d);
    check_connects(d);
    check_uptime(d);
    check_wipes(d);
    if (doctor_config(d, "notify-keyspace-events", notify, sizeof notify) == 0)
        doctor_find(d, LEVEL_INFO, "notify", NULL,
                    _("notify-keyspace-events '%s': pawl does not need it"), notify);
    if (d->production && d->opt->insecure && strncasecmp(d->opt->url, "rediss://", 9) == 0)
        doctor_find(d, LEVEL_WARN, "tls", _("rediss:// with a certificate that is checked"),
                    _("--insecure: the server certificate is not verified"));
    if (d->production && strncasecmp(d->opt->url, "redis://", 8) == 0 &&
        !store_is_local(d->opt->url))
        doctor_find(d, LEVEL_WARN, "tls", _("rediss:// with a certificate that is checked"),
                    _("the connection is not encrypted: passwords and locks are for all to read"));
}
