/* A growable byte buffer that wipes its memory before freeing it. */
#include "util/buf.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "platform/libc.h"
#include "util/invariant.h"

#define INITIAL_CAPACITY ((size_t)512)
#define RETAINED_CAPACITY ((size_t)65536) /* pawli_buf_clear() frees a larger allocation */

void pawli_buf_destroy(struct pawli_buf *buf)
{
    /* Wipe the memory before freeing it, because the buffer may have contained a password. */
    if (buf->data != NULL)
        explicit_bzero(buf->data, buf->capacity);
    free(buf->data);
    *buf = (struct pawli_buf){ 0 };
}

/* Slow path of pawli_buf_reserve(). Avoids realloc(), which could leave a copy of a password in
 * freed memory. */
char *pawli_buf_grow(struct pawli_buf *buf, size_t len)
{
    size_t used = pawli_buf_len(buf);
    size_t capacity = MAX(buf->capacity, INITIAL_CAPACITY);
    char *data;

    if (len > SIZE_MAX / 2 - used)
        return NULL;
    while (capacity < used + len)
        capacity *= 2;
    data = capacity == buf->capacity ? buf->data : malloc(capacity);
    if (data == NULL)
        return NULL;
    if (used > 0)
        memmove(data, pawli_buf_data(buf), used);
    if (data != buf->data)
        pawli_buf_destroy(buf);
    *buf = (struct pawli_buf){ .data = data, .end = used, .capacity = capacity };
    return data + used;
}

void pawli_buf_consume(struct pawli_buf *buf, size_t len)
{
    PAWL_ASSERT(len <= pawli_buf_len(buf));
    buf->start += len;
    if (buf->start == buf->end) {
        buf->start = 0;
        buf->end = 0;
    }
}

void pawli_buf_clear(struct pawli_buf *buf)
{
    if (buf->capacity > RETAINED_CAPACITY)
        pawli_buf_destroy(buf);
    buf->start = 0;
    buf->end = 0;
}
