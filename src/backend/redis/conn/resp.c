/* See wire.h. Lengths are formatted by hand: hiredis 0.14 takes them as int. */
#include "backend/redis/conn/resp.h"

#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#define DIGITS_MAX 20             /* of 64 bits */
#define HEAD_MAX (DIGITS_MAX + 3) /* mark, number, CR, LF */

/* Write @number in decimal digits to @to; returns the place behind them. Formatting is a good part
 * of what a call costs here, and snprintf() takes ten times as long. */
static char *put_digits(char *to, uint64_t number)
{
    char text[DIGITS_MAX];
    size_t first = sizeof text;
    size_t len;

    do {
        text[--first] = (char)('0' + number % 10);
        number /= 10;
    } while (number > 0);
    len = sizeof text - first;
    for (size_t i = 0; i < len; i++)
        to[i] = text[first + i];
    return to + len;
}

static char *put_end(char *to)
{
    to[0] = '\r';
    to[1] = '\n';
    return to + 2;
}

static char *put_head(char *to, char mark, uint64_t number)
{
    *to = mark;
    if (number > 9)
        return put_end(put_digits(to + 1, number));
    to[1] = (char)('0' + number);
    return put_end(to + 2);
}

/* Where the next part of the command goes, with room for @len bytes; NULL: it has failed. */
static char *room_for(struct pawli_command *cmd, size_t len)
{
    char *to = cmd->rc < 0 ? NULL : pawli_buf_reserve(cmd->buf, len);

    if (to == NULL)
        cmd->rc = PAWL_ENOMEM;
    return to;
}

static void wrote(struct pawli_command *cmd, const char *from, const char *to)
{
    pawli_buf_commit(cmd->buf, (size_t)(to - from));
}

void pawli_command_begin(struct pawli_command *cmd, struct pawli_buf *buf, size_t n_args)
{
    char *to;

    cmd->buf = buf;
    cmd->before = pawli_buf_len(buf);
    cmd->rc = 0;
    to = room_for(cmd, HEAD_MAX);
    if (to != NULL)
        wrote(cmd, to, put_head(to, '*', n_args));
}

void pawli_command_arg(struct pawli_command *cmd, const void *data, size_t len)
{
    /* A length near SIZE_MAX is asked for as it is, and refused. */
    char *to = room_for(cmd, len > SIZE_MAX / 2 ? len : HEAD_MAX + len + 2);
    char *at;

    if (to == NULL)
        return;
    at = put_head(to, '$', len);
    if (len > 0)
        memcpy(at, data, len);
    wrote(cmd, to, put_end(at + len));
}

void pawli_command_text(struct pawli_command *cmd, const char *text)
{
    pawli_command_arg(cmd, text, strlen(text));
}

void pawli_command_int(struct pawli_command *cmd, int64_t number)
{
    char text[DIGITS_MAX + 1];
    char *at = text;

    if (number < 0)
        *at++ = '-';
    at = put_digits(at, number < 0 ? 0 - (uint64_t)number : (uint64_t)number);
    pawli_command_arg(cmd, text, (size_t)(at - text));
}

int pawli_command_end(struct pawli_command *cmd)
{
    struct pawli_buf *buf = cmd->buf;

    if (cmd->rc < 0)
        buf->end = buf->start + cmd->before;
    return cmd->rc;
}

int pawli_command_append(struct pawli_buf *buf, size_t argc, const char *const *argv,
                         const size_t *argv_len)
{
    struct pawli_command cmd;

    pawli_command_begin(&cmd, buf, argc);
    for (size_t i = 0; i < argc; i++)
        pawli_command_arg(&cmd, argv[i], argv_len != NULL ? argv_len[i] : strlen(argv[i]));
    return pawli_command_end(&cmd);
}

/* ---- replies: hiredis parses, the objects are ours ---- */

#if HIREDIS_MAJOR >= 1
typedef size_t array_len;
#else
typedef int array_len;
#endif

/* A new object of a reply, put into the array that it belongs to. NULL: hiredis gives up. */
static redisReply *add_object(const redisReadTask *task)
{
    struct pawli_replies *replies = task->privdata;
    redisReply *reply = pawli_arena_alloc(&replies->memory, sizeof *reply);

    if (reply == NULL)
        return NULL;
    *reply = (redisReply){ .type = task->type };
    if (task->parent != NULL) {
        redisReply *array = task->parent->obj;

        array->element[task->idx] = reply;
    }
    return reply;
}

static void *add_string(const redisReadTask *task, char *text, size_t len)
{
    struct pawli_replies *replies = task->privdata;
    char *copy = pawli_arena_alloc(&replies->memory, len + 1);
    redisReply *reply = copy == NULL ? NULL : add_object(task);

    if (reply == NULL)
        return NULL;
    memcpy(copy, text, len);
    copy[len] = '\0';
    reply->str = copy;
    reply->len = len;
    return reply;
}

/* hiredis 0.14 passes on whatever length an array claims to have. */
static void *add_array(const redisReadTask *task, array_len len)
{
    struct pawli_replies *replies = task->privdata;
    redisReply *reply;

    if (len > PAWLI_REPLY_ELEMENTS_MAX)
        return NULL;
    reply = add_object(task);
    if (reply == NULL)
        return NULL;
    reply->elements = (size_t)len;
    reply->element = pawli_arena_alloc(&replies->memory, reply->elements * sizeof reply);
    return reply->element == NULL ? NULL : reply;
}

static void *add_integer(const redisReadTask *task, long long number)
{
    redisReply *reply = add_object(task);

    if (reply != NULL)
        reply->integer = number;
    return reply;
}

/* Of a text or an array that is none: the task's type is what it would have been. */
static void *add_nil(const redisReadTask *task)
{
    redisReply *reply = add_object(task);

    if (reply != NULL)
        reply->type = REDIS_REPLY_NIL;
    return reply;
}

/* They go together, with pawli_replies_drop(). */
static void free_none(void *reply)
{
    (void)reply;
}

#if HIREDIS_MAJOR >= 1
/* RESP2, which is all that pawl asks for, does not have these. */
static void *refuse_double(const redisReadTask *task, double number, char *text, size_t len)
{
    (void)task;
    (void)number;
    (void)text;
    (void)len;
    return NULL;
}

static void *refuse_bool(const redisReadTask *task, int value)
{
    (void)task;
    (void)value;
    return NULL;
}
#endif

static redisReplyObjectFunctions functions = {
#if HIREDIS_MAJOR >= 1
    .createDouble = refuse_double,
    .createBool = refuse_bool,
#endif
    .createString = add_string,
    .createArray = add_array,
    .createInteger = add_integer,
    .createNil = add_nil,
    .freeObject = free_none,
};

int pawli_replies_init(struct pawli_replies *replies)
{
    memset(replies, 0, sizeof *replies);
    pawli_arena_init(&replies->memory, PAWLI_REPLY_MEMORY_MAX);
    replies->reader = redisReaderCreateWithFunctions(&functions);
    if (replies->reader == NULL)
        return PAWL_ENOMEM;
    replies->reader->privdata = replies;
    return 0;
}

void pawli_replies_destroy(struct pawli_replies *replies)
{
    if (replies->reader != NULL)
        redisReaderFree(replies->reader);
    replies->reader = NULL;
    pawli_arena_destroy(&replies->memory);
}

int pawli_replies_feed(struct pawli_replies *replies, const void *data, size_t len)
{
    replies->pending += len;
    if (replies->pending > PAWLI_REPLY_MAX)
        return PAWL_EPROTOCOL;
    return redisReaderFeed(replies->reader, data, len) == REDIS_OK ? 0 : PAWL_ENOMEM;
}

int pawli_replies_next(struct pawli_replies *replies, redisReply **ret_reply)
{
    void *reply = NULL;

    if (redisReaderGetReply(replies->reader, &reply) != REDIS_OK)
        return replies->memory.starved ? PAWL_ENOMEM : PAWL_EPROTOCOL;
    if (reply != NULL)
        replies->pending = 0;
    *ret_reply = reply;
    return 0;
}

void pawli_replies_drop(struct pawli_replies *replies)
{
    pawli_arena_reset(&replies->memory);
}
