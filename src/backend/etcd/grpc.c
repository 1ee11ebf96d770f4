/* A minimal gRPC client on top of nghttp2. The wire format is described in
 * https://github.com/grpc/grpc/blob/master/doc/PROTOCOL-HTTP2.md */
#include "backend/etcd/grpc.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <nghttp2/nghttp2.h>
#include <protobuf-c/protobuf-c.h>

#include <pawl.h>

#include "platform/libc.h"
#include "util/buf.h"
#include "util/list.h"

#define PREFIX_LEN 5 /* each gRPC message begins with a compression flag and a 32-bit length */
#define INPUT_MAX ((size_t)16 << 20)
#define WINDOW_SIZE (1 << 20)

static int to_result(ssize_t rc)
{
    if (rc >= 0)
        return 0;
    return rc == NGHTTP2_ERR_NOMEM ? PAWL_ENOMEM : PAWL_EPROTOCOL;
}

static void mark_ready(struct pawli_grpc *grpc, struct pawli_grpc_call *call)
{
    if (pawli_list_empty(&call->ready_link))
        pawli_list_append(&grpc->ready, &call->ready_link);
}

/* Stores a call's grpc-status and grpc-message. nghttp2 ends `name` and `value` with a NUL, so
 * their lengths are not needed. */
static int on_header(nghttp2_session *session, const nghttp2_frame *frame, const uint8_t *name,
                     size_t name_len, const uint8_t *value, size_t value_len, uint8_t flags,
                     void *arg)
{
    struct pawli_grpc_call *call =
        nghttp2_session_get_stream_user_data(session, frame->hd.stream_id);

    (void)name_len, (void)value_len, (void)flags, (void)arg;
    if (call != NULL && strcmp((const char *)name, "grpc-status") == 0)
        call->status = (int)strtol((const char *)value, NULL, 10);
    else if (call != NULL && strcmp((const char *)name, "grpc-message") == 0)
        (void)snprintf(call->message, sizeof call->message, "%s", (const char *)value);
    return 0;
}

static int on_data(nghttp2_session *session, uint8_t flags, int32_t stream_id, const uint8_t *data,
                   size_t len, void *grpc)
{
    struct pawli_grpc_call *call = nghttp2_session_get_stream_user_data(session, stream_id);

    (void)flags;
    if (call == NULL)
        return 0;
    if (pawli_buf_len(&call->input) > INPUT_MAX || !pawli_buf_append(&call->input, data, len))
        return NGHTTP2_ERR_CALLBACK_FAILURE;
    if (call->method->streaming)
        mark_ready(grpc, call);
    return 0;
}

static int on_stream_close(nghttp2_session *session, int32_t stream_id, uint32_t error, void *grpc)
{
    struct pawli_grpc_call *call = nghttp2_session_get_stream_user_data(session, stream_id);

    (void)error;
    if (call != NULL) {
        call->stream_id = 0;
        mark_ready(grpc, call);
    }
    return 0;
}

static void cancel_stream(nghttp2_session *session, int32_t stream_id)
{
    (void)nghttp2_session_set_stream_user_data(session, stream_id, NULL);
    (void)nghttp2_submit_rst_stream(session, NGHTTP2_FLAG_NONE, stream_id, NGHTTP2_CANCEL);
}

static int on_frame(nghttp2_session *session, const nghttp2_frame *frame, void *arg)
{
    struct pawli_grpc *grpc = arg;
    int32_t stream_id = frame->hd.stream_id;

    if (frame->hd.type == NGHTTP2_GOAWAY)
        grpc->going_away = true;
    /* The server's trailers (its final headers) end a call, even if the client's side of the stream
     * is still open. */
    if (frame->hd.type == NGHTTP2_HEADERS && (frame->hd.flags & NGHTTP2_FLAG_END_STREAM) != 0 &&
        nghttp2_session_get_stream_local_close(session, stream_id) == 0) {
        (void)on_stream_close(session, stream_id, 0, grpc);
        cancel_stream(session, stream_id);
    }
    return 0;
}

static ssize_t read_request(nghttp2_session *session, int32_t stream_id, uint8_t *data, size_t size,
                            uint32_t *flags, nghttp2_data_source *source, void *arg)
{
    struct pawli_grpc_call *call = nghttp2_session_get_stream_user_data(session, stream_id);
    size_t left = call == NULL ? 0 : pawli_buf_len(&call->output) - call->output_sent;
    size_t len = MIN(left, size);

    (void)source, (void)arg;
    if (left == 0)
        return NGHTTP2_ERR_DEFERRED;
    memcpy(data, pawli_buf_data(&call->output) + call->output_sent, len);
    if (call->method->streaming) {
        pawli_buf_consume(&call->output, len);
    } else {
        call->output_sent += len;
        if (len == left)
            *flags |= NGHTTP2_DATA_FLAG_EOF;
    }
    return (ssize_t)len;
}

int pawli_grpc_open(struct pawli_grpc *grpc)
{
    const nghttp2_settings_entry settings[] = {
        { NGHTTP2_SETTINGS_ENABLE_PUSH, 0 }, { NGHTTP2_SETTINGS_INITIAL_WINDOW_SIZE, WINDOW_SIZE }
    };
    nghttp2_session_callbacks *callbacks;
    nghttp2_session *session;
    int rc;

    *grpc = (struct pawli_grpc){ 0 };
    pawli_list_init(&grpc->ready);
    if (nghttp2_session_callbacks_new(&callbacks) != 0)
        return PAWL_ENOMEM;
    nghttp2_session_callbacks_set_on_header_callback(callbacks, on_header);
    nghttp2_session_callbacks_set_on_data_chunk_recv_callback(callbacks, on_data);
    nghttp2_session_callbacks_set_on_stream_close_callback(callbacks, on_stream_close);
    nghttp2_session_callbacks_set_on_frame_recv_callback(callbacks, on_frame);
    rc = nghttp2_session_client_new(&session, callbacks, grpc);
    nghttp2_session_callbacks_del(callbacks);
    if (rc != 0)
        return to_result(rc);
    grpc->session = session;
    rc = nghttp2_submit_settings(session, NGHTTP2_FLAG_NONE, settings, 2);
    if (rc == 0)
        rc = nghttp2_session_set_local_window_size(session, NGHTTP2_FLAG_NONE, 0, WINDOW_SIZE);
    return to_result(rc);
}

void pawli_grpc_ping(struct pawli_grpc *grpc)
{
    (void)nghttp2_submit_ping(grpc->session, NGHTTP2_FLAG_NONE, NULL);
}

void pawli_grpc_close(struct pawli_grpc *grpc)
{
    nghttp2_session_del(grpc->session);
    grpc->session = NULL;
    pawli_buf_destroy(&grpc->output);
}

int pawli_grpc_receive(struct pawli_grpc *grpc, const void *data, size_t len)
{
    return to_result(nghttp2_session_mem_recv(grpc->session, data, len));
}

int pawli_grpc_produce(struct pawli_grpc *grpc)
{
    const uint8_t *data;
    ssize_t len;

    while ((len = nghttp2_session_mem_send(grpc->session, &data)) > 0)
        if (!pawli_buf_append(&grpc->output, data, (size_t)len))
            return PAWL_ENOMEM;
    return nghttp2_session_want_read(grpc->session) ? to_result(len) : PAWL_EPROTOCOL;
}

void pawli_grpc_call_init(struct pawli_grpc_call *call, const struct pawli_grpc_method *method)
{
    *call = (struct pawli_grpc_call){ .method = method };
    pawli_list_init(&call->ready_link);
}

void pawli_grpc_call_destroy(struct pawli_grpc *grpc, struct pawli_grpc_call *call)
{
    if (call->stream_id != 0 && grpc->session != NULL)
        cancel_stream(grpc->session, call->stream_id);
    pawli_list_remove(&call->ready_link);
    pawli_buf_destroy(&call->output);
    pawli_buf_destroy(&call->input);
}

int pawli_grpc_write(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const ProtobufCMessage *message)
{
    size_t len = protobuf_c_message_get_packed_size(message);
    uint8_t *space = (uint8_t *)pawli_buf_reserve(&call->output, PREFIX_LEN + len);

    if (space == NULL)
        return PAWL_ENOMEM;
    space[0] = 0;
    for (int i = 1; i < PREFIX_LEN; i++) /* the message's length, in big-endian order */
        space[i] = (uint8_t)(len >> 8 * (PREFIX_LEN - 1 - i));
    pawli_buf_commit(&call->output,
                     PREFIX_LEN + protobuf_c_message_pack(message, space + PREFIX_LEN));
    /* Make nghttp2 send the new message. This call fails harmlessly if the stream was not
     * paused. */
    if (call->stream_id != 0 && grpc->session != NULL)
        (void)nghttp2_session_resume_data(grpc->session, call->stream_id);
    return 0;
}

static nghttp2_nv header(const char *name, const char *value)
{
    return (nghttp2_nv){ (uint8_t *)name, (uint8_t *)value, strlen(name), strlen(value), 0 };
}

int pawli_grpc_start(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const char *const *headers)
{
    const nghttp2_data_provider body = { .read_callback = read_request };
    nghttp2_nv list[10] = { header(":method", "POST"), header(":path", call->method->path) };
    size_t n = 2;
    int32_t stream_id;

    for (; headers[0] != NULL; headers += 2)
        list[n++] = header(headers[0], headers[1]);
    list[n++] = header("content-type", "application/grpc");
    list[n++] = header("te", "trailers");
    stream_id = nghttp2_submit_request(grpc->session, NULL, list, n, &body, call);
    call->stream_id = MAX(stream_id, 0);
    call->output_sent = 0;
    call->status = -1;
    call->message[0] = '\0';
    return to_result(stream_id);
}

int pawli_grpc_read(struct pawli_grpc_call *call, void **ret_reply)
{
    const uint8_t *data = (const uint8_t *)pawli_buf_data(&call->input);
    uint32_t len = 0;

    *ret_reply = NULL;
    if (pawli_buf_len(&call->input) < PREFIX_LEN)
        return 0;
    for (int i = 1; i < PREFIX_LEN; i++)
        len = len << 8 | data[i];
    if (data[0] != 0)
        return PAWL_EPROTOCOL;
    if (pawli_buf_len(&call->input) - PREFIX_LEN < len)
        return 0;
    *ret_reply = protobuf_c_message_unpack(call->method->reply, NULL, len, data + PREFIX_LEN);
    pawli_buf_consume(&call->input, PREFIX_LEN + len);
    return *ret_reply == NULL ? PAWL_EPROTOCOL : 0;
}

void pawli_grpc_free_reply(void *reply)
{
    if (reply != NULL)
        protobuf_c_message_free_unpacked(reply, NULL);
}
