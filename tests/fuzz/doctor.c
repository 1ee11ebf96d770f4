/* Fuzzes the Redis backend's diagnose and list functions with arbitrary replies.
 * Input: the INFO text up to a NUL, then the other replies in RESP. */
#include <jansson.h>

#include "backend/redis/admin/admin.h"
#include "backend/redis/conn/resp.h"
#include "fuzz.h"

static char empty_string[1];
static struct pawli_replies replies;
static redisReply info_reply, *last_reply;

bool __wrap_pawli_session_next(struct pawli_session *session);
const redisReply *__wrap_pawli_session_send(struct pawli_session *session, const char *const *argv);

bool __wrap_pawli_session_next(struct pawli_session *session)
{
    session->replica_acks = 1;
    return ++session->n_visited == 1;
}

/* A session never returns a NULL string. */
static const redisReply *fill_strings(redisReply *reply)
{
    if (reply->str == NULL)
        reply->str = empty_string;
    for (size_t i = 0; i < reply->elements; i++)
        (void)fill_strings(reply->element[i]);
    return reply;
}

const redisReply *__wrap_pawli_session_send(struct pawli_session *session, const char *const *argv)
{
    if (strcmp(argv[0], "INFO") == 0)
        return &info_reply;
    freeReplyObject(last_reply);
    last_reply = NULL;
    if (pawli_replies_next(&replies, &last_reply) == 0 && last_reply != NULL)
        return fill_strings(last_reply);
    session->error = PAWL_ECONNECT;
    return pawli_reply_at(&info_reply, 0);
}

/* There is no store to run a job on. */
static int skip_job(struct pawli_admin *admin, struct pawli_job *job)
{
    (void)admin;
    (void)job;
    return 0;
}

static int check_name(struct pawli_scan *scan, const char *name, size_t len)
{
    (void)scan;
    FUZZ_CHECK(len > 0 && name[len] == '\0');
    return 0;
}

static void check_printable(const char *text)
{
    json_t *utf8 = json_string(text);

    FUZZ_CHECK(utf8 != NULL);
    json_decref(utf8);
    for (; *text != '\0'; text++)
        FUZZ_CHECK((unsigned char)*text >= ' ' && *text != '\x7f');
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    struct fuzz_input in = { data, len };
    struct pawl_client_options options = { .prefix = "p:" };
    struct pawli_admin admin = { .options = &options, .run = skip_job };
    struct pawli_scan scan = { .pattern = "*", .max_keys = SIZE_MAX, .add = check_name };
    struct pawli_report *report = calloc(1, sizeof *report);

    FUZZ_CHECK(report != NULL && pawli_replies_init(&replies) == 0);
    last_reply = NULL;
    info_reply = (redisReply){ .type = REDIS_REPLY_STRING, .str = fuzz_text(&in, '\0') };
    if (in.left > 0)
        (void)pawli_replies_feed(&replies, in.at, in.left);
    (void)pawli_redis_diagnose(&admin, report);
    FUZZ_CHECK(report->result.n_findings > 0);
    for (size_t i = 0; i < report->result.n_findings; i++)
        check_printable(report->result.findings[i]->message);
    (void)pawli_redis_list(&admin, &scan);
    check_printable(admin.detail);
    pawl_report_free(&report->result);
    freeReplyObject(last_reply);
    pawli_replies_destroy(&replies);
    free(info_reply.str);
    return 0;
}
