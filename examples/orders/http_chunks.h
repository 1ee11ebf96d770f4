/* http_chunks.h: finds the end of a body that comes in chunks, strictly: sizes without extensions,
 * and nothing after the last chunk. */
#ifndef ORDERS_HTTP_CHUNKS_H
#define ORDERS_HTTP_CHUNKS_H

#include <stddef.h>
#include <stdint.h>

/* All zero but for @most: before the first byte. */
struct http_chunks {
    enum { CHUNK_SIZE, CHUNK_DATA, CHUNK_LINE_END, CHUNK_LAST_LINE } part;
    int n_chars;   /* of the line or line end so far */
    int64_t left;  /* of the chunk's data */
    int64_t total; /* bytes of data announced so far */
    int64_t most;  /* so many may be */
};

/* Look at the next bytes. 1: the body ends after *ret_used of them; 0: it goes on; -1: this is no
 * body in chunks, or, if @total is above @most, too large a one. */
int http_chunks_feed(struct http_chunks *chunks, const char *data, size_t len, size_t *ret_used);

#endif
