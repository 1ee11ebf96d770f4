/*
 * Fuzzes script reply decoding. Parsing all at once and byte by byte must agree, and decoded values
 * must be in range. Input: operation, number of locks or waiters, RESP data.
 */
#include <jansson.h>
#include <pawl_admin.h>

#include "backend/redis/conn/errors.h"
#include "backend/redis/protocol/operations.h"
#include "backend/redis/conn/resp.h"
#include "core/validity.h"
#include "backend/redis/lock/acquire_fsm.h"
#include "fuzz.h"
#include "util/random.h"

#define N_MAX 8
#define LEASE_MS 30000

struct pending {
    struct pawli_request req;
    struct pawli_renew_item renewals[N_MAX];
    struct pawli_heartbeat_item waiters[N_MAX];
};

static void init_request(struct pending *q, unsigned op, unsigned n)
{
    static struct pawli_key *key;

    if (key == NULL)
        FUZZ_CHECK(pawli_key_new(NULL, "k\n", 2, &key) == 0);
    memset(q, 0, sizeof *q);
    q->req.op = (enum pawli_op)op;
    q->req.key = key;
    q->req.hold.lease_ms = LEASE_MS;
    if (op == PAWLI_OP_RENEW || op == PAWLI_OP_EXTEND) {
        q->req.renew.items = q->renewals;
        q->req.renew.n = n;
    } else if (op == PAWLI_OP_HEARTBEAT) {
        q->req.heartbeat.items = q->waiters;
        q->req.heartbeat.n = n;
    }
    for (unsigned i = 0; i < N_MAX; i++)
        q->renewals[i].lease_ms = LEASE_MS;
}

/* The text must be valid UTF-8 without control characters. */
static void note_shown(uint64_t *hash, const char *text)
{
    json_t *shown = json_string(text);

    FUZZ_CHECK(shown != NULL);
    json_decref(shown);
    for (const char *c = text; *c != '\0'; c++)
        FUZZ_CHECK((unsigned char)*c >= 0x20 && *c != 0x7f);
    fuzz_note_text(hash, text);
}

static void note_info(uint64_t *hash, const struct pawl_lock_info *info)
{
    FUZZ_CHECK(info->holders[0]->count >= 0 && info->holders[0]->lease_ms >= 0);
    FUZZ_CHECK(info->waiters_len <= info->n_waiters);
    note_shown(hash, info->holders[0]->owner);
    note_shown(hash, info->holders[0]->host);
    note_shown(hash, info->holders[0]->boot_id);
    fuzz_note_int(hash, info->holders[0]->remaining_ms);
    fuzz_note_int(hash, info->holders[0]->count);
    fuzz_note_int(hash, (int64_t)info->holders[0]->token);
    fuzz_note_int(hash, (int64_t)info->n_waiters);
    for (size_t i = 0; i < info->waiters_len; i++) {
        note_shown(hash, info->waiters[i]->owner);
        note_shown(hash, info->waiters[i]->host);
        FUZZ_CHECK(info->waiters[i]->waiting_ms >= 0);
    }
}

static int is_token(uint64_t token)
{
    return token > 0 && token <= PAWLI_TOKEN_MAX;
}

static void note_answer(uint64_t *hash, const struct pawli_request *req)
{
    const struct pawli_reply *a = &req->reply;

    FUZZ_CHECK(req->server_us >= 0 && a->count >= 0);
    FUZZ_CHECK(a->token == 0 || is_token(a->token));
    if (req->op == PAWLI_OP_ACQUIRE && a->code == 0)
        FUZZ_CHECK(is_token(a->token) && a->count > 0 && a->ttl_ms >= 0);
    FUZZ_CHECK(req->server_us >= 0 && req->server_us <= PAWLI_TOKEN_MAX);
    if (a->code == PAWLI_QUEUED)
        FUZZ_CHECK(req->op == PAWLI_OP_ACQUIRE && a->ticket > 0);
    if (a->handoff.token != 0)
        FUZZ_CHECK(is_token(a->handoff.token));
    fuzz_note_int(hash, a->ttl_ms);
    fuzz_note_int(hash, (int64_t)a->token);
    fuzz_note_int(hash, a->count);
    fuzz_note(hash, a->handoff.hold_id, sizeof a->handoff.hold_id);
    for (size_t i = 0; req->op == PAWLI_OP_RENEW && i < req->renew.n; i++) {
        fuzz_note_int(hash, req->renew.items[i].code);
        fuzz_note_int(hash, pawli_valid_until_ns(0, req->renew.items[i].lease_ms,
                                                 req->renew.items[i].ttl_ms));
    }
    for (size_t i = 0; req->op == PAWLI_OP_HEARTBEAT && i < req->heartbeat.n; i++) {
        FUZZ_CHECK((req->heartbeat.items[i].code == 0) == is_token(req->heartbeat.items[i].token) ||
                   a->code != 0);
        fuzz_note_int(hash, req->heartbeat.items[i].code);
    }
    if (a->info != NULL)
        note_info(hash, a->info);
}

static void decode(uint64_t *hash, unsigned op, unsigned n, const redisReply *reply)
{
    struct pending q;
    char detail[256];
    int rc;

    init_request(&q, op, n);
    fuzz_note_int(hash, reply->type);
    if (reply->type == REDIS_REPLY_ERROR) {
        int code = pawli_redis_error(reply->str);

        FUZZ_CHECK(code < 0 && pawl_result_name(code) != NULL);
        fuzz_note_int(hash, code);
        return;
    }
    rc = pawli_request_decode(&q.req, reply, detail, sizeof detail);
    FUZZ_CHECK(rc == 0 || rc == PAWL_EPROTOCOL);
    fuzz_note_int(hash, rc);
    note_shown(hash, detail);
    if (rc == 0) {
        fuzz_note_int(hash, q.req.reply.code);
        note_answer(hash, &q.req);
    }
    pawl_lock_info_free(q.req.reply.info);
}

/* Parses the input in chunks of @piece bytes and returns a hash of the results. */
static uint64_t read_all(struct fuzz_input in, unsigned op, unsigned n, size_t piece)
{
    struct pawli_replies replies;
    uint64_t hash = UINT64_C(0xcbf29ce484222325);
    int rc = pawli_replies_init(&replies);

    FUZZ_CHECK(rc == 0);
    while (rc == 0 && in.left > 0) {
        size_t len = in.left < piece ? in.left : piece;
        redisReply *reply = NULL;

        rc = pawli_replies_feed(&replies, in.at, len);
        in.at += len;
        in.left -= len;
        while (rc == 0 && (rc = pawli_replies_next(&replies, &reply)) == 0 && reply != NULL) {
            decode(&hash, op, n, reply);
            freeReplyObject(reply);
        }
    }
    fuzz_note_int(&hash, rc);
    pawli_replies_destroy(&replies);
    return hash;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    unsigned op = fuzz_below(&in, PAWLI_OP_COMMAND);
    unsigned n = fuzz_below(&in, N_MAX + 1);

    FUZZ_CHECK(read_all(in, op, n, len + 1) == read_all(in, op, n, 1));
    return 0;
}
