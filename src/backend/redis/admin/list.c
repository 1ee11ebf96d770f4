/* Finds candidate lock names with SCAN, and evicted ones in the ledger. KEYS would block the
 * server.
 *
 * The database may also be a cache with millions of hashes. Inspecting one takes a script, which
 * reads its values. So hashes are first ruled out by their field names. Plain commands do that,
 * because a script over many keys does not work on Cluster or behind a proxy. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/operations.h"
#include "platform/libc.h"
#include "util/printable.h"

#define PAGE_KEYS 1000
#define SCAN_REFUSED 1
/* How many keys are checked in one pipelined batch. It is small because the client's lock requests
 * share the connection, and wait behind the batch. */
#define BATCH_KEYS 128
#define MAX_FIELDS 512 /* HKEYS on a larger hash could block the server */
/* Matches pawl's helper keys, such as token counters and recovery markers, which outlast the locks.
 * It allows for a longer prefix than the client's, because the client would list those locks too.
 */
#define TRACES_GLOB "*" PAWLI_RESERVED "?:{*"

/* A batch of keys from SCAN, while HLEN and HKEYS rule out those that cannot be locks. After an
 * unexpected reply, such as a redirect, a key remains a candidate, so that no lock is missed. */
struct candidates {
    bool lists_strings;
    const char *to_check[BATCH_KEYS]; /* NULL if no further command can rule the key out */
    bool is_ruled_out[BATCH_KEYS];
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

static void on_field_count(void *arg, size_t index, const redisReply *reply)
{
    struct candidates *candidates = arg;

    if (reply->type == REDIS_REPLY_ERROR && pawli_redis_caught_error(reply->str) == PAWL_EWRONGTYPE)
        candidates->is_ruled_out[index] = !candidates->lists_strings;
    if (reply->type != REDIS_REPLY_INTEGER || reply->integer > MAX_FIELDS)
        candidates->to_check[index] = NULL;
}

static void on_field_names(void *arg, size_t index, const redisReply *reply)
{
    struct candidates *candidates = arg;

    for (size_t i = 0; i < reply->elements; i++)
        if (reply->element[i]->str == NULL || pawli_redis_is_lock_field(reply->element[i]->str))
            return;
    candidates->is_ruled_out[index] = reply->elements > 0;
}

/* Checks up to BATCH_KEYS keys, and calls scan->add() for each one that may be a lock. */
static int add_candidates(struct pawli_session *session, struct pawli_scan *scan,
                          redisReply *const *keys, size_t n_keys, size_t prefix_len)
{
    struct candidates candidates = { .lists_strings = (scan->flags & PAWL_LIST_AMBIGUOUS) != 0 };
    int rc;

    for (size_t i = 0; i < n_keys; i++) {
        /* Never list pawl's helper keys. An operator could mistake a token counter for a stuck
         * lock, and delete it. */
        if (keys[i]->len <= prefix_len || pawli_key_is_auxiliary(keys[i]->str))
            candidates.is_ruled_out[i] = true;
        else if (strlen(keys[i]->str) == keys[i]->len) /* commands take C strings */
            candidates.to_check[i] = keys[i]->str;
    }
    pawli_session_send_each(session, "HLEN", candidates.to_check, n_keys, on_field_count,
                            &candidates);
    pawli_session_send_each(session, "HKEYS", candidates.to_check, n_keys, on_field_names,
                            &candidates);
    rc = session->error;
    for (size_t i = 0; rc == 0 && i < n_keys; i++)
        if (!candidates.is_ruled_out[i])
            rc = scan->add(scan, keys[i]->str + prefix_len, keys[i]->len - prefix_len);
    return rc;
}

/* Scans one server or shard for locks. Returns 0, an error, or SCAN_REFUSED if the server rejects
 * SCAN or sends an invalid reply; session->error then has the reason. */
static int scan_server(struct pawli_session *session, struct pawli_scan *scan,
                       const char *shard_key, const char *glob, size_t prefix_len,
                       size_t *n_scanned)
{
    bool seeks_traces = scan->add == NULL;
    /* Normally scan only hashes. To include strings, pass NULL, which ends the argument list before
     * "TYPE hash". */
    const char *type_option =
        seeks_traces || (scan->flags & PAWL_LIST_AMBIGUOUS) != 0 ? NULL : "TYPE";
    char cursor[32] = "0";
    int rc = 0;

    do {
        const redisReply *reply, *keys;

        if (scan->traces == PAWL_TRACES_FOUND)
            break;
        if (*n_scanned >= scan->max_keys) {
            scan->truncated = true;
            break;
        }
        reply = send_scan(session, shard_key, cursor, glob, type_option);
        /* Redis 5 and some proxies have no type filter. */
        if (type_option != NULL && reply->type == REDIS_REPLY_ERROR) {
            type_option = NULL;
            reply = send_scan(session, shard_key, cursor, glob, NULL);
        }
        keys = pawli_reply_at(reply, 1);
        if (session->error != 0)
            return session->error;
        if (keys->type != REDIS_REPLY_ARRAY ||
            pawli_reply_at(reply, 0)->type != REDIS_REPLY_STRING) {
            pawli_session_fail(session, reply);
            return SCAN_REFUSED;
        }
        if (seeks_traces && keys->elements > 0)
            scan->traces = PAWL_TRACES_FOUND;
        for (size_t i = 0; !seeks_traces && rc == 0 && i < keys->elements; i += BATCH_KEYS)
            rc = add_candidates(session, scan, keys->element + i,
                                MIN(keys->elements - i, BATCH_KEYS), prefix_len);
        (void)snprintf(cursor, sizeof cursor, "%s", pawli_reply_at(reply, 0)->str);
        *n_scanned += PAGE_KEYS;
    } while (rc == 0 && strcmp(cursor, "0") != 0);
    return rc;
}

/* Adds the locks that the ledger of the current primary lists (lua/lib/ledger.lua). SCAN misses
 * those whose key was evicted. @glob matches the ledger's fields. A user who may not read the
 * recovery marker has no ledger, so an error reply is ignored. */
static int scan_ledger(struct pawli_session *session, struct pawli_scan *scan, const char *prefix,
                       const char *glob, size_t *n_scanned)
{
    char marker[PAWL_NAME_MAX + sizeof PAWLI_DEFAULT_MARKER_SUFFIX], cursor[32] = "0";
    size_t name_at = strlen(PAWLI_LEDGER_PREFIX) + strlen(prefix);
    int rc = 0;

    /* In a cluster, the ledger is in the marker's first copy. Elsewhere there are no tags. */
    (void)pawli_marker_name(prefix, (int)strtol(session->tenure.marker_tags, NULL, 10), marker);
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

            if (field->len > name_at && !pawli_key_is_auxiliary(field->str))
                rc = scan->add(scan, field->str + name_at, field->len - name_at);
        }
        (void)snprintf(cursor, sizeof cursor, "%s", pawli_reply_at(reply, 0)->str);
        if (rc != 0 || strcmp(cursor, "0") == 0)
            return rc;
        *n_scanned += PAGE_KEYS;
        if (*n_scanned >= scan->max_keys) {
            scan->truncated = true;
            return 0;
        }
    }
}

/* Scans the shards behind a proxy in two ways, because each can miss keys. A script scans every
 * shard that probing finds, but probing can miss a shard with very few slots. The proxy's own SCAN
 * may cover all shards or only one, and its replies do not show which. */
static int scan_proxy(struct pawli_session *session, struct pawli_scan *scan, const char *glob,
                      size_t prefix_len)
{
    struct pawli_shard_walk walk = { 0 };
    size_t n_by_script = 0, n_by_proxy = 0;
    bool has_all_shards;
    int rc = 0;

    while (rc == 0 && pawli_session_next_shard(session, &walk))
        rc = scan_server(session, scan, walk.key, glob, prefix_len, &n_by_script);
    if (rc < 0)
        return rc;
    if (rc == SCAN_REFUSED)
        session->error = 0;
    has_all_shards = rc == 0 && walk.n_found > 0;
    scan->may_miss_shards |= !has_all_shards;
    rc = scan_server(session, scan, NULL, glob, prefix_len, &n_by_proxy);
    return rc == SCAN_REFUSED && has_all_shards ? 0 : rc;
}

int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    const char *prefix = admin->options->prefix == NULL ? "" : admin->options->prefix;
    char *glob = build_glob(prefix, scan->add == NULL ? TRACES_GLOB : scan->pattern);
    struct pawli_session session = { .admin = admin };
    size_t n_scanned = 0;
    int rc = glob == NULL ? PAWL_ENOMEM : 0;

    while (rc == 0 && pawli_session_next(&session)) {
        const char *key_glob = glob + strlen(PAWLI_LEDGER_PREFIX);

        rc = session.is_sharded
                 ? scan_proxy(&session, scan, key_glob, strlen(prefix))
                 : scan_server(&session, scan, NULL, key_glob, strlen(prefix), &n_scanned);
        if (rc == 0 && !session.is_sharded && scan->add != NULL)
            rc = scan_ledger(&session, scan, prefix, glob, &n_scanned);
    }
    if (rc == SCAN_REFUSED)
        rc = session.error;
    pawli_session_close(&session);
    free(glob);
    return rc;
}
