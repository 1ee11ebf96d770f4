/* The handshake steps that look for the canary script, and replace it. See canary.h. */
#include "backend/redis/node/canary.h"

#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <hiredis/hiredis.h>
#include <openssl/evp.h>
#include <openssl/sha.h>

#include <pawl.h>

#include "backend/redis/conn/connection.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/resp.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/protocol/request.h"
#include "backend/redis/protocol/script_texts.h"
#include "util/hex.h"
#include "util/map.h"

/* Writes the name under which Redis caches the script @text. */
static void format_sha(const char *text, char sha[2 * SHA_DIGEST_LENGTH + 1])
{
    unsigned char digest[SHA_DIGEST_LENGTH] = { 0 };

    (void)EVP_Digest(text, strlen(text), digest, NULL, EVP_sha1(), NULL);
    (void)pawli_hex_encode(sha, digest, sizeof digest);
}

int pawli_canary_encode(const struct pawli_canary *canary, struct pawli_conn *conn)
{
    char marker[PAWLI_DEFAULT_MARKER_SIZE], text[80], sha[2 * SHA_DIGEST_LENGTH + 1];

    pawli_default_marker_name(conn->config->opts->prefix, marker);
    if (canary->step == PAWLI_CANARY_MARK)
        return pawli_command_append(&conn->out, 4,
                                    (const char *[]){ "HDEL", marker, "replid", "checked" });
    if (canary->step == PAWLI_CANARY_PIN_ACQUIRE)
        return pawli_command_append(
            &conn->out, 3, (const char *[]){ "SCRIPT", "LOAD", pawli_script_acquire.text });
    (void)snprintf(text, sizeof text, "return 'pawl canary %lld %016llx'",
                   (long long)conn->config->db,
                   (unsigned long long)pawli_hash(canary->server_hash, marker, strlen(marker)));
    if (canary->step == PAWLI_CANARY_PIN)
        return pawli_command_append(&conn->out, 3, (const char *[]){ "SCRIPT", "LOAD", text });
    if (canary->step == PAWLI_CANARY_LOAD)
        return pawli_command_append(&conn->out, 4, (const char *[]){ "EVAL", text, "1", marker });
    format_sha(text, sha);
    return pawli_command_append(&conn->out, 4, (const char *[]){ "EVALSHA", sha, "1", marker });
}

int pawli_canary_check(struct pawli_canary *canary, struct pawli_conn *conn,
                       const redisReply *reply)
{
    enum pawli_canary_step step = canary->step;

    canary->step = PAWLI_CANARY_DONE;
    if (reply->type != REDIS_REPLY_ERROR) {
        if (step == PAWLI_CANARY_MARK)
            canary->step = canary->can_be_evicted ? PAWLI_CANARY_PIN_ACQUIRE : PAWLI_CANARY_LOAD;
        if (step == PAWLI_CANARY_PIN_ACQUIRE)
            canary->step = PAWLI_CANARY_PIN;
        return 0;
    }
    if (step == PAWLI_CANARY_PIN_ACQUIRE) {
        canary->step = PAWLI_CANARY_LOAD;
        return 0;
    }
    if (pawli_redis_error_kind(reply->str) == PAWLI_ERROR_NOSCRIPT) {
        canary->step = PAWLI_CANARY_MARK;
        return 0;
    }
    /* A server that is loading a snapshot will soon serve this connection, which would then trust
     * the marker of that snapshot. */
    return pawli_redis_error(reply->str) == PAWL_ENOTREADY
               ? pawli_conn_rejected(conn, "checking for a restart", reply)
               : 0;
}
