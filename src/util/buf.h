/* Growable byte buffer with a read position, used for socket output. */
#ifndef PAWLI_UTIL_BUF_H
#define PAWLI_UTIL_BUF_H

#include <stdbool.h>
#include <stddef.h>
#include <string.h>

#include "util/invariant.h"

/* A zeroed buffer is empty. */
struct pawli_buf {
    char *data;
    size_t start; /* first unconsumed byte */
    size_t end;
    size_t capacity;
};

void pawli_buf_destroy(struct pawli_buf *buf);
char *pawli_buf_grow(struct pawli_buf *buf, size_t len);
void pawli_buf_consume(struct pawli_buf *buf, size_t len);
/* Empties the buffer, but keeps a small allocation for reuse. */
void pawli_buf_clear(struct pawli_buf *buf);

/* Returns space for @len more bytes, or NULL if out of memory (the buffer is unchanged). Call
 * pawli_buf_commit() after writing. */
static inline char *pawli_buf_reserve(struct pawli_buf *buf, size_t len)
{
    if (buf->data != NULL && len <= buf->capacity - buf->end)
        return buf->data + buf->end;
    return pawli_buf_grow(buf, len);
}

static inline void pawli_buf_commit(struct pawli_buf *buf, size_t len)
{
    PAWL_ASSERT(len <= buf->capacity - buf->end);
    buf->end += len;
}

/* Returns false if out of memory. */
static inline bool pawli_buf_append(struct pawli_buf *buf, const void *data, size_t len)
{
    char *space = pawli_buf_reserve(buf, len);

    if (space == NULL)
        return false;
    memcpy(space, data, len);
    buf->end += len;
    return true;
}

static inline size_t pawli_buf_len(const struct pawli_buf *buf)
{
    return buf->end - buf->start;
}

/* Returns the bytes that are not consumed yet, or NULL if the buffer has no allocation. */
static inline const char *pawli_buf_data(const struct pawli_buf *buf)
{
    return buf->data == NULL ? NULL : buf->data + buf->start;
}

#endif
