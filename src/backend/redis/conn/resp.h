/* Encodes RESP2 commands and parses replies, with limits against hostile servers. Does no I/O. */
#ifndef PAWLI_REDIS_CONN_RESP_H
#define PAWLI_REDIS_CONN_RESP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "util/buf.h"
#include "util/printable.h"

/* A command being encoded. pawli_command_end() reports any error. */
struct pawli_command {
    struct pawli_buf *buf;
    size_t before; /* length of the buffer at the start */
    int rc;
};

/* Begins a command. If there are several, either all of them are appended or none. */
void pawli_command_begin(struct pawli_command *cmd, size_t n_args);
void pawli_command_arg(struct pawli_command *cmd, const void *data, size_t len);
void pawli_command_text(struct pawli_command *cmd, const char *text);
/* One argument for each text. @texts ends with NULL. */
void pawli_command_texts(struct pawli_command *cmd, const char *const *texts);
/* One argument that consists of several texts, each with its NUL. @fields ends with NULL. */
void pawli_command_fields(struct pawli_command *cmd, const char *const *fields);
/* Returns 0, or PAWL_ENOMEM after removing the partial command from the buffer. */
int pawli_command_end(struct pawli_command *cmd);
/* Appends a whole command. Returns 0 or PAWL_ENOMEM. */
int pawli_command_append(struct pawli_buf *buf, size_t argc, const char *const *argv);

struct pawli_replies {
    redisReader *reader;
    const redisReplyObjectFunctions *hiredis; /* the reader's own constructors */
    redisReplyObjectFunctions bounded;
    uint64_t n_bytes; /* since the last complete reply */
    uint64_t n_elements;
    bool too_large;
};

int pawli_replies_init(struct pawli_replies *replies);
void pawli_replies_destroy(struct pawli_replies *replies);
/* Returns 0, PAWL_ENOMEM or PAWL_EPROTOCOL. */
int pawli_replies_feed(struct pawli_replies *replies, const void *data, size_t len);
/* Gets the next complete reply, for freeReplyObject(), or NULL. Results: as above. */
int pawli_replies_next(struct pawli_replies *replies, redisReply **ret_reply);

/* Tests whether @reply is an array that has an element of @type at @index. */
static inline bool pawli_reply_has(const redisReply *reply, size_t index, int type)
{
    return reply->type == REDIS_REPLY_ARRAY && index < reply->elements &&
           reply->element[index]->type == type;
}

#endif
