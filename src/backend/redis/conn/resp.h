/* Encodes RESP2 commands and parses replies, with limits against hostile servers. Does no I/O. */
#ifndef PAWLI_REDIS_CONN_RESP_H
#define PAWLI_REDIS_CONN_RESP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <hiredis/hiredis.h>

#include "util/buf.h"
#include "util/printable.h"

/* A command that is being encoded. The functions that append to it return nothing: the first error
 * is remembered, and pawli_command_end() returns it. */
struct pawli_command {
    struct pawli_buf *buf;
    size_t before; /* length of buf before the command; it is restored after an error */
    int rc;
};

/* Begins a command of @n_args arguments. It may be called several times before pawli_command_end():
 * then either all of those commands are appended, or none. */
void pawli_command_begin(struct pawli_command *cmd, size_t n_args);
void pawli_command_arg(struct pawli_command *cmd, const void *data, size_t len);
void pawli_command_text(struct pawli_command *cmd, const char *text);
/* Appends each string in @texts as a separate argument. The array ends with NULL. */
void pawli_command_texts(struct pawli_command *cmd, const char *const *texts);
/* Appends a single argument that joins all strings in @fields, each followed by a NUL byte. The
 * array ends with NULL. */
void pawli_command_fields(struct pawli_command *cmd, const char *const *fields);
/* Finishes the command. Returns 0, or PAWL_ENOMEM after removing the partial command from the
 * buffer. */
int pawli_command_end(struct pawli_command *cmd);
/* Appends a whole command. Returns 0 or PAWL_ENOMEM. */
int pawli_command_append(struct pawli_buf *buf, size_t argc, const char *const *argv);

/* A hiredis reply parser that limits the size and the depth of each reply. */
struct pawli_replies {
    redisReader *reader;
    /* The original functions with which hiredis creates replies. `bounded` wraps them. */
    const redisReplyObjectFunctions *hiredis;
    redisReplyObjectFunctions bounded;
    uint64_t n_bytes; /* bytes received since the last complete reply */
    uint64_t n_elements;
    bool too_large;
};

int pawli_replies_init(struct pawli_replies *replies);
void pawli_replies_destroy(struct pawli_replies *replies);
/* Passes received bytes to the parser. Returns 0, PAWL_ENOMEM, or PAWL_EPROTOCOL if the reply is
 * too large. */
int pawli_replies_feed(struct pawli_replies *replies, const void *data, size_t len);
/* Stores the next complete reply in *@ret_reply, or NULL if more bytes are needed. The caller frees
 * the reply with freeReplyObject(). Returns 0, PAWL_ENOMEM or PAWL_EPROTOCOL. */
int pawli_replies_next(struct pawli_replies *replies, redisReply **ret_reply);

/* Tests whether @reply is an array that has an element of @type at @index. */
static inline bool pawli_reply_has(const redisReply *reply, size_t index, int type)
{
    return reply->type == REDIS_REPLY_ARRAY && index < reply->elements &&
           reply->element[index]->type == type;
}

#endif
