/* Finds candidate lock names with SCAN, and evicted ones in the ledger. KEYS would block the
 * server. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/admin/candidates.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "platform/libc.h"
#include "util/printable.h"

#define PAGE_KEYS 1000
#define SCAN_REFUSED 1
/* One page of SCAN costs about as much as this many inspections that search for a wait queue. */
#define INSPECTIONS_PER_PAGE 16
/* Matches pawl's helper keys, such as token counters and recovery markers, which outlast the locks.
 * It allows for a longer prefix than the client's, because the client would list those locks too.
 */
#define TRACES_GLOB "*" PAWLI_RESERVED "?:{*"
#define QUEUES_GLOB "*" PAWLI_QUEUE_STEM "{*"

/* One search for keys, which can cover several servers. */
struct search {
    struct pawli_session *session;
    struct pawli_scan *scan;
    const char *prefix;
    const char *glob;
    bool only_hashes;
    /* Receives each key that matches. Returns 0, or an error that ends the search. */
    int (*on_key)(struct search *search, const char *key, size_t len);
    void *arg;
    size_t n_scanned;
};

/* Returns a glob for the ledger's fields. Without PAWLI_LEDGER_PREFIX, it matches the keys. */
static char *build_glob(const char *prefix, const char *pattern)
{
    char *glob = malloc(sizeof PAWLI_LEDGER_PREFIX + strlen(prefix) * 2 + strlen(pattern));
    char *out;

    if (glob == NULL)
        return NULL;
    out = stpcpy(glob, PAWLI_LEDGER_PREFIX);
    for (; *prefix != '\0'; prefix++) {
        if (strchr("*?[]\\", *prefix) != NULL)
            *out++ = '\\';
        *out++ = *prefix;
    }
    (void)stpcpy(out, pattern);
    return glob;
}

/* Sends one SCAN and returns its reply. If @shard_key is not NULL, wraps it in a script with that
 * key, so that a proxy runs it on that key's shard. */
static const redisReply *send_scan(struct pawli_session *session, const char *shard_key,
                                   const char *cursor, const char *glob, const char *type_option)
{
    enum { SCRIPT_WORDS = 4 };
    const char *argv[] = { "EVAL",      "return redis.pcall('SCAN', unpack(ARGV, 2))",
                           "1",         shard_key,
                           "SCAN",      cursor,
                           "MATCH",     glob,
                           "COUNT",     PAWLI_DECIMAL(PAGE_KEYS),
                           type_option, "hash",
                           NULL };

    return pawli_session_send(session, shard_key != NULL ? argv : argv + SCRIPT_WORDS);
}

/* Scans one server or shard. Returns 0, an error, or SCAN_REFUSED if the server rejects SCAN or
 * sends an invalid reply; session->error then has the reason. */
static int scan_server(struct search *search, const char *shard_key)
{
    struct pawli_session *session = search->session;
    /* NULL ends the argument list before "TYPE hash". */
    const char *type_option = search->only_hashes ? "TYPE" : NULL;
    char cursor[32] = "0";
    int rc = 0;

    do {
        const redisReply *reply, *keys;

        if (search->scan->traces == PAWL_TRACES_FOUND)
            break;
        if (search->n_scanned >= search->scan->max_keys) {
            search->scan->truncated = true;
            break;
        }
        reply = send_scan(session, shard_key, cursor, search->glob, type_option);
        /* Redis 5 and some proxies have no type filter. */
        if (type_option != NULL && reply->type == REDIS_REPLY_ERROR) {
            type_option = NULL;
            reply = send_scan(session, shard_key, cursor, search->glob, NULL);
        }
        keys = pawli_reply_at(reply, 1);
        if (session->error != 0)
            return session->error;
        if (keys->type != REDIS_REPLY_ARRAY ||
            pawli_reply_at(reply, 0)->type != REDIS_REPLY_STRING) {
            pawli_session_fail(session, reply);
            return SCAN_REFUSED;
        }
        for (size_t i = 0; rc == 0 && i < keys->elements; i++)
            rc = search->on_key(search, keys->element[i]->str, keys->element[i]->len);
        (void)snprintf(cursor, sizeof cursor, "%s", pawli_reply_at(reply, 0)->str);
        search->n_scanned += PAGE_KEYS;
    } while (rc == 0 && strcmp(cursor, "0") != 0);
    return rc;
}

static int on_trace(struct search *search, const char *key, size_t len)
{
    (void)key;
    (void)len;
    search->scan->traces = PAWL_TRACES_FOUND;
    return 0;
}

static int on_candidate(struct search *search, const char *key, size_t len)
{
    size_t prefix_len = strlen(search->prefix);

    /* Never list pawl's helper keys. An operator could mistake a token counter for a stuck lock,
     * and delete it. */
    if (len <= prefix_len || pawli_key_is_auxiliary(key))
        return 0;
    return pawli_candidates_add(search->arg, key + prefix_len, len - prefix_len);
}

static int on_queue(struct search *search, const char *key, size_t len)
{
    bool *slots_with_queue = search->arg;

    slots_with_queue[pawli_slot(key, len)] = true;
    return 0;
}

/* Adds the locks that the ledger of the current primary lists (lua/lib/ledger.lua). SCAN misses
 * those whose key was evicted. @glob matches the ledger's fields. A user who may not read the
 * recovery marker has no ledger, so an error reply is ignored. */
static int scan_ledger(struct search *search, const char *glob)
{
    struct pawli_session *session = search->session;
    char marker[PAWL_NAME_MAX + sizeof PAWLI_DEFAULT_MARKER_SUFFIX], cursor[32] = "0";
    size_t key_at = strlen(PAWLI_LEDGER_PREFIX);
    int rc = 0;

    /* In a cluster, the ledger is in the marker's first copy. Elsewhere there are no tags. */
    (void)pawli_marker_name(search->prefix, (int)strtol(session->tenure.marker_tags, NULL, 10),
                            marker);
    if (session->has_short_wait)
        (void)stpcpy(marker + strlen(marker), PAWLI_DEFAULT_MARKER_SUFFIX);
    else if (session->recovery_period_ms == 0)
        return 0;
    for (;;) {
        const redisReply *reply = PAWLI_SEND(session, "HSCAN", marker, cursor, "MATCH", glob,
                                             "COUNT", PAWLI_DECIMAL(PAGE_KEYS));
        const redisReply *entries = pawli_reply_at(reply, 1);

        if (session->error != 0 || entries->type != REDIS_REPLY_ARRAY)
            return session->error;
        for (size_t i = 0; rc == 0 && i < entries->elements; i += 2) {
            const redisReply *field = entries->element[i];

            if (field->len > key_at)
                rc = on_candidate(search, field->str + key_at, field->len - key_at);
        }
        (void)snprintf(cursor, sizeof cursor, "%s", pawli_reply_at(reply, 0)->str);
        if (rc != 0 || strcmp(cursor, "0") == 0)
            return rc;
        search->n_scanned += PAGE_KEYS;
        if (search->n_scanned >= search->scan->max_keys) {
            search->scan->truncated = true;
            return 0;
        }
    }
}

/* Scans the shards behind a proxy in two ways, because each can miss keys. A script scans every
 * shard that probing finds, but probing can miss a shard with very few slots. The proxy's own SCAN
 * may cover all shards or only one, and its replies do not show which. */
static int scan_proxy(const struct search *search)
{
    struct search by_script = *search, by_proxy = *search;
    struct pawli_shard_walk walk = { 0 };
    bool has_all_shards;
    int rc = 0;

    while (rc == 0 && pawli_session_next_shard(search->session, &walk))
        rc = scan_server(&by_script, walk.key);
    if (rc < 0)
        return rc;
    if (rc == SCAN_REFUSED)
        search->session->error = 0;
    has_all_shards = rc == 0 && walk.n_found > 0;
    search->scan->may_miss_shards |= !has_all_shards;
    rc = scan_server(&by_proxy, NULL);
    if (rc != SCAN_REFUSED || !has_all_shards)
        return rc;
    search->session->error = 0;
    return 0;
}

static int scan_primary(struct search *search)
{
    int rc = search->session->is_sharded ? scan_proxy(search) : scan_server(search, NULL);

    return rc == SCAN_REFUSED ? search->session->error : rc;
}

/* The name of a lock's wait queue depends on the waiters' key prefix, so an inspection tests one
 * name for each byte of the lock's name. This function finds the queues of all locks with one scan
 * instead, and then reports the candidates. A queue is in the hash slot of its lock. */
static int report_after_queue_scan(struct pawli_candidates *candidates, const char *prefix)
{
    struct pawli_scan scan = { .max_keys = candidates->scan->max_keys };
    bool *slots_with_queue = calloc(PAWLI_SLOTS, sizeof *slots_with_queue);
    char *glob = build_glob(prefix, QUEUES_GLOB);
    struct search search = {
        .session = candidates->session, .scan = &scan, .on_key = on_queue, .arg = slots_with_queue
    };
    int rc = PAWL_ENOMEM;

    if (slots_with_queue != NULL && glob != NULL) {
        search.glob = glob + strlen(PAWLI_LEDGER_PREFIX);
        rc = scan_primary(&search);
    }
    if (rc == 0)
        rc = pawli_candidates_report(candidates, scan.truncated ? NULL : slots_with_queue);
    free(glob);
    free(slots_with_queue);
    return rc;
}

/* Returns whether a second scan, for wait queues, costs less than the inspections that it saves. */
static bool should_scan_queues(const struct pawli_candidates *candidates, size_t n_pages)
{
    const struct pawli_session *session = candidates->session;

    /* admin->store is set for a node of a Redlock. One node cannot show that such a lock is held,
     * so all nodes must be inspected. Behind a proxy, each shard has its own clock. */
    if (session->admin->store != NULL || !session->is_direct || candidates->scan->truncated)
        return false;
    return candidates->len > (n_pages - 1) * INSPECTIONS_PER_PAGE;
}

static int list_primary(struct search *search, const char *ledger_glob)
{
    struct pawli_candidates candidates = { .session = search->session, .scan = search->scan };
    size_t n_before = search->n_scanned, n_pages;
    int rc;

    search->arg = &candidates;
    rc = scan_primary(search);
    n_pages = (search->n_scanned - n_before) / PAGE_KEYS;
    if (rc == 0 && !search->session->is_sharded)
        rc = scan_ledger(search, ledger_glob);
    if (rc == 0)
        rc = pawli_candidates_finish(&candidates);
    if (rc == 0)
        rc = should_scan_queues(&candidates, n_pages)
                 ? report_after_queue_scan(&candidates, search->prefix)
                 : pawli_candidates_report(&candidates, NULL);
    search->arg = NULL;
    pawli_candidates_destroy(&candidates);
    return rc;
}

int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    bool seeks_traces = scan->add == NULL;
    struct pawli_session session = { .admin = admin };
    struct search search = {
        .session = &session,
        .scan = scan,
        .prefix = admin->options->prefix == NULL ? "" : admin->options->prefix,
        .only_hashes = !seeks_traces && (scan->flags & PAWL_LIST_AMBIGUOUS) == 0,
        .on_key = seeks_traces ? on_trace : on_candidate,
    };
    char *glob = build_glob(search.prefix, seeks_traces ? TRACES_GLOB : scan->pattern);
    int rc = 0;

    if (glob == NULL)
        return PAWL_ENOMEM;
    search.glob = glob + strlen(PAWLI_LEDGER_PREFIX);
    while (rc == 0 && pawli_session_next(&session))
        rc = seeks_traces ? scan_primary(&search) : list_primary(&search, glob);
    pawli_session_close(&session);
    free(glob);
    return rc;
}
