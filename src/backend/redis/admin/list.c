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

static int scan_primary(struct pawli_session *session, struct pawli_scan *scan, const char *glob,
                        size_t prefix_len, size_t *n_scanned)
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
        reply = PAWLI_SEND(session, "SCAN", cursor, "MATCH", glob, "COUNT",
                           PAWLI_DECIMAL(PAGE_KEYS), type_option, "hash");
        /* Redis 5 has no type filter. The inspection then drops the keys that are not locks. */
        if (type_option != NULL && reply->type == REDIS_REPLY_ERROR &&
            strstr(reply->str, "syntax error") != NULL) {
            type_option = NULL;
            reply = PAWLI_SEND(session, "SCAN", cursor, "MATCH", glob, "COUNT",
                               PAWLI_DECIMAL(PAGE_KEYS));
        }
        keys = pawli_reply_at(reply, 1);
        if (keys->type != REDIS_REPLY_ARRAY) {
            pawli_session_fail(session, reply);
            return session->error;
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

int pawli_redis_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    const char *prefix = admin->options->prefix == NULL ? "" : admin->options->prefix;
    char *glob = build_glob(prefix, scan->pattern);
    struct pawli_session session = { .admin = admin };
    size_t n_scanned = 0;
    int rc = glob == NULL ? PAWL_ENOMEM : 0;

    while (rc == 0 && pawli_session_next(&session))
        rc = scan_primary(&session, scan, glob, strlen(prefix), &n_scanned);
    pawli_session_close(&session);
    free(glob);
    return rc;
}
