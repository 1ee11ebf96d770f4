/* A non-blocking byte stream, plain or TLS. When a call cannot proceed, the caller polls stream->fd
 * for the event in stream->want. Writes never raise SIGPIPE. */
#ifndef PAWLI_NET_STREAM_H
#define PAWLI_NET_STREAM_H

#include <stdbool.h>
#include <stddef.h>

#include <pawl.h>

#include "platform/platform.h"

struct pawli_stream;

struct pawli_stream_ops {
    /* Continues connecting. Returns 1 when ready, 0 to wait for @want, or an error. */
    int (*step)(struct pawli_stream *stream);
    /* read and write return the number of bytes transferred, or an error with stream->reason set.
     * They return 0 if the caller must first wait for the event in stream->want. */
    ptrdiff_t (*read)(struct pawli_stream *stream, void *data, size_t len);
    ptrdiff_t (*write)(struct pawli_stream *stream, const void *data, size_t len);
    void (*done)(struct pawli_stream *stream); /* frees the TLS state on close; may be NULL */
};

struct pawli_stream {
    const struct pawli_stream_ops *ops;
    pawl_fd fd;
    /* The descriptor to poll while connecting. It differs from fd while another thread verifies the
     * server's certificate. */
    pawl_fd step_fd;
    unsigned want;    /* the event to wait for after a call returned 0: PAWLI_IN or PAWLI_OUT */
    void *tls;        /* private to tls.c */
    bool eof;         /* the peer closed the connection normally; never set with TLS */
    char reason[256]; /* last error message */
};

void pawli_stream_init(struct pawli_stream *stream);
/* Starts a TCP or Unix socket connection. Complete it with pawli_stream_step(). Returns 0,
 * PAWL_ECONNECT or PAWL_ESYSTEM. */
int pawli_stream_open(struct pawli_stream *stream, const struct pawli_address *address);
/* Closes the stream. With @reset, aborts the connection with a TCP RST, which discards unsent
 * data. */
void pawli_stream_close(struct pawli_stream *stream, bool reset);

static inline int pawli_stream_step(struct pawli_stream *stream)
{
    return stream->ops->step(stream);
}

static inline ptrdiff_t pawli_stream_read(struct pawli_stream *stream, void *data, size_t len)
{
    return stream->ops->read(stream, data, len);
}

static inline ptrdiff_t pawli_stream_write(struct pawli_stream *stream, const void *data,
                                           size_t len)
{
    return stream->ops->write(stream, data, len);
}

#endif
