/* Finds candidate lock names with SCAN. KEYS would block the server. */
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"
#include "backend/redis/protocol/keys.h"
#include "platform/libc.h"
#include "util/printable.h"

#define PAGE_KEYS 1000
#define SCAN_REFUSED 1

static char *build_glob(const char *prefix, const char *pattern)
{
    char *glob = malloc(strlen(prefix) * 2 + strlen(pattern) + 1);
    char *out = glob;

    if (glob == NULL)
        return NULL;
    for (; *prefix != '\0'; prefix++) {
        if (strchr("*?[]\\", *prefix) != NULL)
            *out++ = '\\';
        *out++ = *prefix;
    }
    (void)stpcpy(out, pattern);
    return glob;
}

/* With @shard_key, a script runs the command on the shard that has that key. */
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

/* Returns 0, an error, or SCAN_REFUSED after a reply that has set the session's error. */
static int scan_server(struct pawli_session *session, struct pawli_scan *scan,
                       const char *shard_key, const char *glob, size_t prefix_len,
                       size_t *n_scanned)
{
    /* NULL ends the command before the type filter. */
    const char *type_option = (scan->flags & PAWL_LIST_AMBIGUOUS) != 0 ? NULL : "TYPE";
    char cursor[32] = "0";
    int rc = 0;

    do {
        const redisReply *reply, *keys;

        if (*n_scanned >= scan->max_keys) {
            scan->truncated = true;
            break;
        }
        reply = send_scan(session, shard_key, cursor, glob, type_option);
        /* Redis 5 and some proxies have no type filter. The inspection then drops the keys that are
         * not locks. */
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
        for (size_t i = 0; rc == 0 && i < keys->elements; i++) {
            const redisReply *key = keys->element[i];

            /* An operator could take a token counter for a stuck lock, and delete it. */
            if (key->len > prefix_len && !pawli_key_is_auxiliary(key->str))
                rc = scan->add(scan, key->str + prefix_len, key->len - prefix_len);
        }
        (void)snprintf(cursor, sizeof cursor, "%s", pawli_reply_at(reply, 0)->str);
        *n_scanned += PAGE_KEYS;
    } while (rc == 0 && strcmp(cursor, "0") != 0);
    return rc;
}

/* A proxy's own SCAN may cover all shards, or only one, and its replies do not show which. So each
 * shard is also scanned by a script. That alone could miss a shard that has very few slots. */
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
    scan->truncated |= !has_all_shards;
    rc = scan_server(session, scan, NULL, glob, prefix_len, &n_by_proxy);
    return rc == SCAN_REFUSED && has_all_shards ? 0 : rc;
}

int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    const char *prefix = admin->options->prefix == NULL ? "" : admin->options->prefix;
    char *glob = build_glob(prefix, scan->pattern);
    struct pawli_session session = { .admin = admin };
    size_t n_scanned = 0;
    int rc = glob == NULL ? PAWL_ENOMEM : 0;

    while (rc == 0 && pawli_session_next(&session))
        rc = session.is_sharded
                 ? scan_proxy(&session, scan, glob, strlen(prefix))
                 : scan_server(&session, scan, NULL, glob, strlen(prefix), &n_scanned);
    if (rc == SCAN_REFUSED)
        rc = session.error;
    pawli_session_close(&session);
    free(glob);
    return rc;
}
