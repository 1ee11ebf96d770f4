/* Encodes RESP commands and parses replies. hiredis is used only for parsing, because its encoder
 * in version 0.14 limits lengths to an int. */
#include "backend/redis/conn/resp.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "platform/libc.h"
#include "util/buf.h"
#include "util/printable.h"

/* The longest RESP header line: a type byte, a number, CR and LF. */
#define HEADER_MAX (PAWLI_DECIMAL_SIZE + 2)

/* Limits on a single reply, so that a faulty server cannot exhaust the client's memory. The largest
 * real replies are CLIENT LIST, with about 400 bytes for each client, and CLUSTER SLOTS, with up to
 * 16,384 ranges and 7 elements for each node of a range. The limits allow 300,000 clients, and 17
 * nodes for each range. */
#define REPLY_BYTES_MAX ((size_t)128 * 1024 * 1024)
#define REPLY_ELEMENTS_MAX ((size_t)2 * 1024 * 1024)
#define REPLY_LINE_MAX ((size_t)64 * 1024) /* for a status, an error or a number */
#define REPLY_DEPTH_MAX 7

/* Appends a RESP header line such as "$5\r\n", followed by room for @len bytes. Returns a pointer
 * to that room, or NULL if this or an earlier allocation has failed. */
static char *append_header(struct pawli_command *cmd, char type, size_t number, size_t len)
{
    char *start = cmd->rc < 0 ? NULL : pawli_buf_reserve(cmd->buf, HEADER_MAX + len);
    char *space = start;

    if (start == NULL) {
        cmd->rc = PAWL_ENOMEM;
        return NULL;
    }
    *space++ = type;
    if (number < 100) { /* fast path: nearly all lengths and counts have one or two digits */
        if (number >= 10)
            *space++ = (char)('0' + number / 10);
        *space++ = (char)('0' + number % 10);
    } else {
        space = stpcpy(space, PAWLI_DECIMAL(number));
    }
    space = mempcpy(space, "\r\n", 2);
    pawli_buf_commit(cmd->buf, (size_t)(space - start) + len);
    return space;
}

void pawli_command_begin(struct pawli_command *cmd, size_t n_args)
{
    (void)append_header(cmd, '*', n_args, 0);
}

void pawli_command_arg(struct pawli_command *cmd, const void *data, size_t len)
{
    char *to = append_header(cmd, '$', len, len + 2);

    if (to != NULL)
        (void)mempcpy(mempcpy(to, data, len), "\r\n", 2);
}

void pawli_command_text(struct pawli_command *cmd, const char *text)
{
    pawli_command_arg(cmd, text, strlen(text));
}

void pawli_command_texts(struct pawli_command *cmd, const char *const *texts)
{
    for (; *texts != NULL; texts++)
        pawli_command_text(cmd, *texts);
}

void pawli_command_fields(struct pawli_command *cmd, const char *const *fields)
{
    size_t len = 0;
    char *to;

    for (size_t i = 0; fields[i] != NULL; i++)
        len += strlen(fields[i]) + 1;
    to = append_header(cmd, '$', len, len + 2);
    if (to == NULL)
        return;
    for (size_t i = 0; fields[i] != NULL; i++)
        to = stpcpy(to, fields[i]) + 1;
    (void)mempcpy(to, "\r\n", 2);
}

int pawli_command_end(struct pawli_command *cmd)
{
    struct pawli_buf *buf = cmd->buf;

    if (cmd->rc < 0)
        buf->end = buf->start + cmd->before;
    return cmd->rc;
}

int pawli_command_append(struct pawli_buf *buf, size_t argc, const char *const *argv)
{
    struct pawli_command cmd = { .buf = buf, .before = pawli_buf_len(buf) };

    pawli_command_begin(&cmd, argc);
    for (size_t i = 0; i < argc; i++)
        pawli_command_text(&cmd, argv[i]);
    return pawli_command_end(&cmd);
}

/* ---- Replies ---- */

#if HIREDIS_MAJOR >= 1
typedef size_t array_len;
#else
typedef int array_len;
#endif

/* Creates an array for hiredis, or returns NULL to fail the parse if the reply is too large. With a
 * few bytes, a hostile server can declare a very long or deeply nested array. hiredis would
 * allocate all of it, and could overflow the stack when it frees the reply recursively. */
static void *create_bounded_array(const redisReadTask *task, array_len len)
{
    struct pawli_replies *replies = task->privdata;

    replies->n_elements += (uint64_t)len;
    if (replies->n_elements > REPLY_ELEMENTS_MAX || replies->reader->ridx > REPLY_DEPTH_MAX) {
        replies->too_large = true;
        return NULL;
    }
    return replies->hiredis->createArray(task, len);
}

int pawli_replies_init(struct pawli_replies *replies)
{
    *replies = (struct pawli_replies){ .reader = redisReaderCreate() };
    if (replies->reader == NULL)
        return PAWL_ENOMEM;
    replies->hiredis = replies->reader->fn;
    replies->bounded = *replies->hiredis;
    replies->bounded.createArray = create_bounded_array;
    replies->reader->fn = &replies->bounded;
    replies->reader->privdata = replies;
    return 0;
}

void pawli_replies_destroy(struct pawli_replies *replies)
{
    if (replies->reader != NULL)
        redisReaderFree(replies->reader);
    replies->reader = NULL;
}

int pawli_replies_feed(struct pawli_replies *replies, const void *data, size_t len)
{
    replies->n_bytes += len;
    if (replies->n_bytes > REPLY_BYTES_MAX)
        return PAWL_EPROTOCOL;
    return redisReaderFeed(replies->reader, data, len) == REDIS_OK ? 0 : PAWL_ENOMEM;
}

/* Tests whether the parser waits for the end of a line that is too long. hiredis searches such a
 * line from its start after every read, which takes quadratic time. A bulk string is not searched,
 * and is recognized by the end of its header. */
static bool has_overlong_line(const redisReader *reader)
{
    if (reader->len - reader->pos <= REPLY_LINE_MAX)
        return false;
    for (size_t i = reader->pos; i < reader->pos + HEADER_MAX; i++)
        if (memcmp(reader->buf + i, "\r\n", 2) == 0)
            return false;
    return true;
}

int pawli_replies_next(struct pawli_replies *replies, redisReply **ret_reply)
{
    void *reply = NULL;

    if (redisReaderGetReply(replies->reader, &reply) != REDIS_OK)
        return replies->reader->err == REDIS_ERR_OOM && !replies->too_large ? PAWL_ENOMEM
                                                                            : PAWL_EPROTOCOL;
    if (reply != NULL)
        replies->n_bytes = replies->n_elements = 0;
    else if (has_overlong_line(replies->reader))
        return PAWL_EPROTOCOL;
    *ret_reply = reply;
    return 0;
}
