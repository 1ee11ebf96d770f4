/* gRPC calls on one HTTP/2 connection. This layer does no I/O and runs no callbacks. Its user moves
 * the bytes to and from the socket, and takes the calls that have input or have ended from
 * pawli_grpc.ready. */
#ifndef PAWLI_BACKEND_ETCD_GRPC_H
#define PAWLI_BACKEND_ETCD_GRPC_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <nghttp2/nghttp2.h>
#include <protobuf-c/protobuf-c.h>

#include "util/buf.h"
#include "util/list.h"

struct pawli_grpc_method {
    const char *path;
    const ProtobufCMessageDescriptor *reply;
    bool streaming; /* a bidirectional stream, instead of one request and one reply */
};

struct pawli_grpc_call {
    const struct pawli_grpc_method *method;
    struct pawli_list ready_link;
    /* The encoded requests. A unary call keeps its request after sending it, so that it can be
     * retried. */
    struct pawli_buf output;
    size_t output_sent;
    struct pawli_buf input;
    int32_t stream_id; /* the HTTP/2 stream; 0 before the call starts and after it ends */
    int status;        /* the server's grpc-status header, or -1 if none has arrived */
    char message[128]; /* the server's grpc-message header; untrusted text */
};

struct pawli_grpc {
    struct nghttp2_session *session;
    struct pawli_buf output;
    struct pawli_list ready; /* calls that have ended, and streaming calls with input */
    bool going_away;
};

/* Starts an HTTP/2 session. Like all functions here that return int, it returns 0, PAWL_ENOMEM or
 * PAWL_EPROTOCOL. */
int pawli_grpc_open(struct pawli_grpc *grpc);
/* Ends the HTTP/2 session. Safe to call twice. Afterwards, calls that were started can only be
 * destroyed. */
void pawli_grpc_close(struct pawli_grpc *grpc);
int pawli_grpc_receive(struct pawli_grpc *grpc, const void *data, size_t len);
void pawli_grpc_ping(struct pawli_grpc *grpc);
/* Appends all pending frames to grpc->output. */
int pawli_grpc_produce(struct pawli_grpc *grpc);

void pawli_grpc_call_init(struct pawli_grpc_call *call, const struct pawli_grpc_method *method);
/* Frees the call's buffers, and cancels the call if it is still running. */
void pawli_grpc_call_destroy(struct pawli_grpc *grpc, struct pawli_grpc_call *call);
/* Adds a request message to a call. A unary call takes exactly one, before pawli_grpc_start(). */
int pawli_grpc_write(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const ProtobufCMessage *message);
/* Starts the call on a new stream. `headers` has up to 6 pairs of name and value, and then NULL.
 * The first two names must be :scheme and :authority. */
int pawli_grpc_start(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const char *const *headers);
/* Sets *ret_reply to the call's next reply, or to NULL if no complete reply has arrived. Free it
 * with pawli_grpc_free_reply(). */
int pawli_grpc_read(struct pawli_grpc_call *call, void **ret_reply);
void pawli_grpc_free_reply(void *reply);

#endif
