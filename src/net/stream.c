/* A non-blocking stream over a plain socket. tls.c adds encryption on top. */
#include "net/stream.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

#include "platform/platform.h"

/* Writes @what and the text of the last system error to stream->reason, and returns @rc. */
static int fail(struct pawli_stream *stream, int rc, const char *what)
{
    char text[PAWLI_ERROR_TEXT_LEN];

    snprintf(stream->reason, sizeof stream->reason, "%s: %s", what,
             pawli_error_text(pawli_last_error(), text));
    return rc;
}

static int plain_step(struct pawli_stream *stream)
{
    int rc = pawli_socket_check_connected(stream->fd);

    if (rc == 0)
        stream->want = PAWLI_OUT;
    return rc < 0 ? fail(stream, rc, "connect") : rc;
}

static ptrdiff_t plain_read(struct pawli_stream *stream, void *data, size_t len)
{
    ptrdiff_t n = pawli_socket_read(stream->fd, data, len);

    if (n == 0)
        stream->want = PAWLI_IN;
    if (n != PAWL_ECLOSED)
        return n < 0 ? fail(stream, PAWL_ECONNECT, "read") : n;
    stream->eof = true;
    snprintf(stream->reason, sizeof stream->reason, "the server closed the connection");
    return PAWL_ECONNECT;
}

static ptrdiff_t plain_write(struct pawli_stream *stream, const void *data, size_t len)
{
    ptrdiff_t n = pawli_socket_write(stream->fd, data, len);

    if (n == 0)
        stream->want = PAWLI_OUT;
    return n < 0 ? fail(stream, PAWL_ECONNECT, "write") : n;
}

static const struct pawli_stream_ops plain_ops = {
    .step = plain_step,
    .read = plain_read,
    .write = plain_write,
};

void pawli_stream_init(struct pawli_stream *stream)
{
    *stream = (struct pawli_stream){ .ops = &plain_ops, .fd = -1 };
}

int pawli_stream_open(struct pawli_stream *stream, const struct pawli_address *address)
{
    int rc = pawli_socket_connect(address, &stream->fd);

    if (rc < 0)
        return fail(stream, rc, rc == PAWL_ESYSTEM ? "socket" : "connect");
    stream->ops = &plain_ops;
    stream->step_fd = stream->fd;
    stream->want = PAWLI_OUT;
    stream->eof = false;
    stream->reason[0] = '\0';
    return 0;
}

void pawli_stream_close(struct pawli_stream *stream, bool reset)
{
    if (stream->ops->done != NULL)
        stream->ops->done(stream);
    stream->ops = &plain_ops;
    if (stream->fd >= 0)
        pawli_socket_close(stream->fd, reset ? PAWLI_CLOSE_RESET : PAWLI_CLOSE_ORDERLY);
    stream->fd = -1;
}
