/* gRPC calls on one HTTP/2 connection. This layer does no I/O and runs no callbacks: the owner
 * moves bytes, and collects the calls that have news. */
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
    bool streaming; /* in both directions */
};

struct pawli_grpc_call {
    const struct pawli_grpc_method *method;
    struct pawli_list ready_link;
    struct pawli_buf output; /* a unary call keeps its request, so that it can be started again */
    size_t output_sent;
    struct pawli_buf input;
    int32_t stream_id; /* 0 before the start and after the end */
    int status;        /* grpc-status, or -1 */
    char message[128]; /* grpc-message; untrusted */
};

struct pawli_grpc {
    struct nghttp2_session *session;
    struct pawli_buf output;
    struct pawli_list ready; /* calls that have ended, and streaming calls with input */
    bool going_away;
};

/* Unless stated otherwise, the functions return 0, PAWL_ENOMEM or PAWL_EPROTOCOL. */
int pawli_grpc_open(struct pawli_grpc *grpc);
/* May be repeated. Calls that were started can then only be destroyed. */
void pawli_grpc_close(struct pawli_grpc *grpc);
int pawli_grpc_receive(struct pawli_grpc *grpc, const void *data, size_t len);
/* Appends all pending frames to grpc->output. */
int pawli_grpc_produce(struct pawli_grpc *grpc);

void pawli_grpc_call_init(struct pawli_grpc_call *call, const struct pawli_grpc_method *method);
/* Cancels the call if it is still running. */
void pawli_grpc_call_destroy(struct pawli_grpc *grpc, struct pawli_grpc_call *call);
/* Adds a request message. A unary call takes one, before it is started. */
int pawli_grpc_write(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const ProtobufCMessage *message);
/* headers: up to 6 pairs of name and value, then NULL. It begins with :scheme and :authority. */
int pawli_grpc_start(struct pawli_grpc *grpc, struct pawli_grpc_call *call,
                     const char *const *headers);
/* Sets *ret_reply to the next complete message, or to NULL. */
int pawli_grpc_read(struct pawli_grpc_call *call, void **ret_reply);
void pawli_grpc_free_reply(void *reply);

#endif
