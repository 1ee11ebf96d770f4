/* Sends requests to one member of an etcd cluster. Authenticates, refreshes the token, and moves to
 * the next endpoint when the member fails, is slow or has no leader. */
#ifndef PAWLI_BACKEND_ETCD_CHANNEL_H
#define PAWLI_BACKEND_ETCD_CHANNEL_H

#include "backend/etcd/grpc.h"
#include "backend/ordered/recipe.h"
#include "core/backoff.h"
#include "net/dialer.h"

/* With result 0 the callback owns the reply: see pawli_grpc_free_reply(). A streaming call gets any
 * number of replies and then an error. */
typedef void (*pawli_rpc_cb)(void *arg, int result, void *reply, const char *detail);

struct pawli_rpc {
    struct pawli_grpc_call call; /* a streaming call takes more requests with pawli_grpc_write() */
    pawli_rpc_cb cb; /* clear it to abandon the call; for a streaming call, only from cb */
    void *arg;

    /* Private. */
    struct pawli_list link;
    bool handshake; /* the channel's own call */
    bool retried;
    int64_t deadline_ns; /* 0 unless it is a running unary call */
};

struct pawli_channel {
    struct pawli_ordered_store *store;
    const char *probe_key; /* reading it shows that the member has a quorum and accepts the user */
    struct pawli_credentials *credentials;
    struct pawli_tls_config tls;
    struct pawli_trust_store roots;
    struct pawli_channel_member {
        struct pawli_dialer dialer;
        struct pawli_channel *channel;
        bool reached; /* the last attempt got as far as the handshake */
    } members[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_members;
    size_t current;
    size_t n_failed; /* members that have failed in this round of attempts */

    enum {
        PAWLI_CHANNEL_DOWN,
        PAWLI_CHANNEL_HANDSHAKE,
        PAWLI_CHANNEL_UP,
        PAWLI_CHANNEL_REFRESH,
        PAWLI_CHANNEL_CLOSED
    } state;
    struct pawli_stream stream;
    struct pawli_watch watch;
    struct pawli_grpc grpc;
    struct pawli_timer timer;
    struct pawli_backoff backoff;
    char authority[280];
    char *token;

    struct pawli_list queued;
    struct pawli_list running; /* oldest first */
    size_t n_unary;            /* in running */

    char detail[256]; /* why the last round of attempts failed */
};

extern const struct pawli_grpc_method pawli_etcd_range;
extern const struct pawli_grpc_method pawli_etcd_txn;

/* The channel starts as zeroes, with store and probe_key set. Close it even after an error. */
int pawli_channel_open(struct pawli_channel *channel, const struct pawli_url *url, char *detail,
                       size_t detail_len);
void pawli_channel_start(struct pawli_channel *channel);
void pawli_channel_flush(struct pawli_channel *channel);
/* Fails all calls with PAWL_ECLOSED. */
void pawli_channel_close(struct pawli_channel *channel);

/* Copies and queues a request. cb may be NULL, and never runs inside this call. The handle is valid
 * until the last callback. Returns NULL if out of memory or closed. */
struct pawli_rpc *pawli_rpc_call(struct pawli_channel *channel,
                                 const struct pawli_grpc_method *method,
                                 const ProtobufCMessage *request, pawli_rpc_cb cb, void *arg);

static inline ProtobufCBinaryData pawli_etcd_bytes(const char *text)
{
    return (ProtobufCBinaryData){ strlen(text), (uint8_t *)text };
}

#endif
