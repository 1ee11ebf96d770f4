#include "backend/etcd/channel.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "etcd.pb-c.h"
#include "util/printable.h"

/* A burst waits here instead of in the server, where it would run into the command timeout. */
#define UNARY_MAX 192
#define MEMBER_TIMEOUT_MIN_MS 1000
#define NOT_GRPC "no valid gRPC reply (check the port, and use etcds:// if it has TLS)"

enum grpc_status {
    GRPC_OK = 0,
    GRPC_INVALID_ARGUMENT = 3,
    GRPC_NOT_FOUND = 5,
    GRPC_PERMISSION_DENIED = 7,
    GRPC_RESOURCE_EXHAUSTED = 8,
    GRPC_FAILED_PRECONDITION = 9,
    GRPC_OUT_OF_RANGE = 11,
    GRPC_UNIMPLEMENTED = 12,
    GRPC_UNAVAILABLE = 14,
    GRPC_UNAUTHENTICATED = 16
};

const struct pawli_grpc_method pawli_etcd_range = { "/etcdserverpb.KV/Range",
                                                    &pawli__range_reply__descriptor, false };
const struct pawli_grpc_method pawli_etcd_txn = { "/etcdserverpb.KV/Txn",
                                                  &pawli__txn_reply__descriptor, false };
static const struct pawli_grpc_method authenticate = { "/etcdserverpb.Auth/Authenticate",
                                                       &pawli__authenticate_reply__descriptor,
                                                       false };

static struct pawli_dialer *current_dialer(struct pawli_channel *channel)
{
    return &channel->members[channel->current].dialer;
}

/* ---- Calls ---- */

static void unlink_rpc(struct pawli_channel *channel, struct pawli_rpc *rpc)
{
    pawli_list_remove(&rpc->link);
    if (rpc->deadline_ns != 0)
        channel->n_unary--;
    rpc->deadline_ns = 0;
}

static void finish_rpc(struct pawli_channel *channel, struct pawli_rpc *rpc, int result,
                       void *reply, const char *detail)
{
    unlink_rpc(channel, rpc);
    pawli_grpc_call_destroy(&channel->grpc, &rpc->call);
    if (rpc->cb != NULL)
        rpc->cb(rpc->arg, result, reply, detail);
    else
        pawli_grpc_free_reply(reply);
    free(rpc);
}

/* Spares the calls that the callbacks add. */
static void fail_all(struct pawli_channel *channel, struct pawli_list *list, int error,
                     const char *detail)
{
    struct pawli_list failed;

    pawli_list_init(&failed);
    pawli_list_splice(&failed, list);
    while (!pawli_list_empty(&failed))
        finish_rpc(channel, PAWLI_LIST_POP(&failed, struct pawli_rpc, link), error, NULL, detail);
}

struct pawli_rpc *pawli_rpc_call(struct pawli_channel *channel,
                                 const struct pawli_grpc_method *method,
                                 const ProtobufCMessage *request, pawli_rpc_cb cb, void *arg)
{
    struct pawli_rpc *rpc = channel->state == PAWLI_CHANNEL_CLOSED ? NULL : calloc(1, sizeof *rpc);

    if (rpc == NULL)
        return NULL;
    pawli_grpc_call_init(&rpc->call, method);
    if (pawli_grpc_write(&channel->grpc, &rpc->call, request) < 0) {
        free(rpc);
        return NULL;
    }
    rpc->cb = cb;
    rpc->arg = arg;
    pawli_list_append(&channel->queued, &rpc->link);
    return rpc;
}

static int start_rpc(struct pawli_channel *channel, struct pawli_rpc *rpc)
{
    const struct pawli_store_env *env = channel->store->env;
    /* With hasleader, a member that is cut off fails calls and watches instead of hanging. */
    const char *const headers[] = { ":scheme",
                                    current_dialer(channel)->tls != NULL ? "https" : "http",
                                    ":authority",
                                    channel->authority,
                                    "hasleader",
                                    "true",
                                    channel->token != NULL ? "token" : NULL,
                                    channel->token,
                                    NULL };
    int64_t timeout_ms =
        rpc->handshake ? env->options->connect_timeout_ms : env->options->command_timeout_ms;

    pawli_list_remove(&rpc->link);
    pawli_list_append(&channel->running, &rpc->link);
    if (!rpc->call.method->streaming) {
        rpc->deadline_ns = pawli_loop_now_ns(env->loop) + timeout_ms * PAWLI_NS_PER_MS;
        channel->n_unary++;
    }
    /* Verifying a password is slow by design, so it gets the whole connect timeout. */
    if (rpc->handshake && channel->token == NULL && rpc->call.method != &authenticate)
        rpc->deadline_ns = current_dialer(channel)->step_deadline_ns;
    channel->store->stats.commands++;
    return pawli_grpc_start(&channel->grpc, &rpc->call, headers);
}

/* ---- Connecting ---- */

static void clear_token(struct pawli_channel *channel)
{
    if (channel->token != NULL)
        explicit_bzero(channel->token, strlen(channel->token));
    free(channel->token);
    channel->token = NULL;
}

static void try_next_member(struct pawli_channel *channel, int64_t delay_ns)
{
    struct pawli_loop *loop = channel->store->env->loop;

    channel->current = (channel->current + 1) % channel->n_members;
    pawli_loop_timer_set(loop, &channel->timer, pawli_loop_now_ns(loop) + delay_ns);
}

/* The store counts as unusable only when every member has failed. */
static void member_failed(struct pawli_channel *channel)
{
    const struct pawli_dialer *worst = current_dialer(channel);

    if (++channel->n_failed < channel->n_members) {
        try_next_member(channel, 0);
        return;
    }
    /* A wrong password or a missing leader explains more than a refused connection. */
    for (size_t i = 0; i < channel->n_members && worst->error == PAWL_ECONNECT; i++)
        if (channel->members[i].reached || channel->members[i].dialer.error != PAWL_ECONNECT)
            worst = &channel->members[i].dialer;
    channel->n_failed = 0;
    channel->store->status = worst->error;
    channel->store->detail = memcpy(channel->detail, worst->detail, sizeof channel->detail);
    try_next_member(channel, pawli_backoff_next_ns(&channel->backoff));
    fail_all(channel, &channel->queued, channel->store->status, channel->detail);
    pawli_ordered_set_state(channel->store, channel->store->status, channel->detail);
}

static void disconnect(struct pawli_channel *channel, int error, const char *reason)
{
    const struct pawli_store_env *env = channel->store->env;
    bool established = channel->state != PAWLI_CHANNEL_HANDSHAKE;
    char detail[256];

    (void)snprintf(detail, sizeof detail, "etcd %.80s: %.160s", channel->authority, reason);
    channel->state = PAWLI_CHANNEL_DOWN;
    pawli_loop_unwatch(&channel->watch);
    pawli_loop_timer_clear(env->loop, &channel->timer);
    pawli_grpc_close(&channel->grpc);
    fail_all(channel, &channel->running, PAWL_EINDETERMINATE, detail);
    if (!established) {
        pawli_dialer_reject(current_dialer(channel),
                            error == PAWL_EINDETERMINATE ? PAWL_ECONNECT : error, reason);
        return;
    }
    env->log(env->arg, PAWL_LOG_WARN, detail);
    pawli_stream_close(&channel->stream, true);
    try_next_member(channel, pawli_backoff_next_ns(&channel->backoff));
}

static void send_handshake(struct pawli_channel *channel, const struct pawli_grpc_method *method,
                           const ProtobufCMessage *request)
{
    struct pawli_rpc *rpc = pawli_rpc_call(channel, method, request, NULL, NULL);

    if (rpc != NULL)
        rpc->handshake = true;
    if (rpc == NULL || start_rpc(channel, rpc) < 0)
        disconnect(channel, PAWL_ENOMEM, pawl_strerror(PAWL_ENOMEM));
}

static void send_password(struct pawli_channel *channel)
{
    Pawli__Authenticate request = PAWLI__AUTHENTICATE__INIT;

    clear_token(channel);
    pawli_credentials_refresh(channel->credentials);
    request.name = (char *)channel->credentials->username;
    request.password = (char *)channel->credentials->password;
    send_handshake(channel, &authenticate, &request.base);
}

static void send_probe(struct pawli_channel *channel)
{
    Pawli__Range request = PAWLI__RANGE__INIT;

    request.key = pawli_etcd_bytes(channel->probe_key);
    send_handshake(channel, &pawli_etcd_range, &request.base);
}

static void on_dialed(struct pawli_dialer *dialer, int code)
{
    struct pawli_channel *channel =
        PAWLI_CONTAINER(dialer, struct pawli_channel_member, dialer)->channel;

    if (code != 0) {
        member_failed(channel);
        return;
    }
    channel->state = PAWLI_CHANNEL_HANDSHAKE;
    channel->members[channel->current].reached = true;
    (void)snprintf(channel->authority, sizeof channel->authority,
                   strchr(dialer->endpoint.host, ':') != NULL ? "[%s]:%u" : "%s:%u",
                   dialer->endpoint.host, dialer->endpoint.port);
    pawli_dialer_progress(dialer, "waiting for etcd's first reply", "");
    clear_token(channel);
    if (pawli_grpc_open(&channel->grpc) < 0)
        disconnect(channel, PAWL_ENOMEM, pawl_strerror(PAWL_ENOMEM));
    else if (pawli_credentials_missing(channel->credentials))
        disconnect(channel, PAWL_ENOTREADY, PAWLI_NO_CREDENTIALS_YET);
    else
        send_probe(channel);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_channel *channel = PAWLI_CONTAINER(timer, struct pawli_channel, timer);

    if (channel->state == PAWLI_CHANNEL_DOWN)
        pawli_channel_start(channel);
    else
        disconnect(channel, PAWL_ECONNECT, "no reply within the timeout");
}

/* The steps are: an anonymous probe, which finds an unresponsive member quickly, then the password
 * if there is one, then a probe with the token. */
static void continue_handshake(struct pawli_channel *channel, struct pawli_rpc *rpc, int result,
                               void *reply, const char *detail)
{
    bool was_password = rpc->call.method == &authenticate;
    bool responsive = result == 0 || pawl_result_class(result) == PAWL_CLASS_DENIED;

    if (was_password && result == 0) {
        channel->token = strdup(((Pawli__AuthenticateReply *)reply)->token);
        result = channel->token == NULL ? PAWL_ENOMEM : 0;
    }
    if (was_password && result == PAWL_EAUTH)
        pawli_credentials_rejected(channel->credentials);
    /* Like etcd's own client, allow credentials to be deployed before they are required. */
    if (was_password && strstr(rpc->call.message, "authentication is not enabled") != NULL)
        result = 0;
    finish_rpc(channel, rpc, result, reply, NULL);

    if (!was_password && responsive && channel->token == NULL &&
        channel->credentials->password != NULL) {
        send_password(channel);
    } else if (result < 0) {
        disconnect(channel, result, detail);
    } else if (channel->state == PAWLI_CHANNEL_REFRESH) {
        channel->state = PAWLI_CHANNEL_UP;
    } else if (was_password && channel->token != NULL) {
        send_probe(channel);
    } else {
        pawli_dialer_accept(current_dialer(channel));
        pawli_backoff_reset(&channel->backoff);
        channel->state = PAWLI_CHANNEL_UP;
        channel->store->status = 0;
        channel->store->detail = "";
        channel->n_failed = 0;
        channel->store->stats.connects++;
        pawli_ordered_set_state(channel->store, 0, NULL);
    }
}

/* ---- Replies ---- */

/* The codes and messages are those of etcd's package rpctypes. */
static int classify(const struct pawli_grpc_call *call)
{
    if (strstr(call->message, "authentication failed") != NULL ||
        strstr(call->message, "user name is empty") != NULL ||
        strstr(call->message, "revision of auth store is old") != NULL ||
        strstr(call->message, "revision in header is old") != NULL)
        return PAWL_EAUTH;
    switch (call->status) {
    case GRPC_UNAUTHENTICATED:
        return PAWL_EAUTH;
    case GRPC_PERMISSION_DENIED:
        return PAWL_ENOPERM;
    case GRPC_NOT_FOUND: /* the new lease expired before it was used */
        return PAWL_EDEADLINE;
    case GRPC_RESOURCE_EXHAUSTED:
        return strstr(call->message, "space exceeded") != NULL ? PAWL_ENOSPACE : PAWL_ENOTREADY;
    case GRPC_UNIMPLEMENTED:
        return PAWL_EVERSION;
    case GRPC_INVALID_ARGUMENT:
    case GRPC_FAILED_PRECONDITION:
    case GRPC_OUT_OF_RANGE:
        return PAWL_ESERVER;
    default:
        return PAWL_EINDETERMINATE;
    }
}

static void handle_end(struct pawli_channel *channel, struct pawli_rpc *rpc)
{
    struct pawli_grpc_call *call = &rpc->call;
    char text[PAWLI_PRINTABLE_LEN];
    const char *detail = NOT_GRPC;
    void *reply = NULL;
    int result = 0;

    if (call->status != GRPC_OK || call->method->streaming || pawli_grpc_read(call, &reply) < 0 ||
        reply == NULL)
        result = classify(call);
    if (call->message[0] != '\0')
        detail = pawli_printable(call->message, strlen(call->message), text);

    if (rpc->handshake) {
        continue_handshake(channel, rpc, result, reply, detail);
    } else if (result == PAWL_EAUTH && channel->credentials->password != NULL && !rpc->retried &&
               !call->method->streaming) {
        rpc->retried = true;
        unlink_rpc(channel, rpc);
        pawli_list_append(channel->queued.next, &rpc->link); /* at the front */
        if (channel->state == PAWLI_CHANNEL_UP) {
            channel->state = PAWLI_CHANNEL_REFRESH;
            send_password(channel);
        }
    } else if (call->status == GRPC_UNAVAILABLE) {
        disconnect(channel, result, detail);
    } else {
        finish_rpc(channel, rpc, result, reply, result < 0 ? detail : NULL);
    }
}

static void dispatch(struct pawli_channel *channel)
{
    struct pawli_rpc *rpc;

    while ((rpc = PAWLI_LIST_POP(&channel->grpc.ready, struct pawli_rpc, call.ready_link)) !=
           NULL) {
        void *reply;
        int rc = 0;

        while (rpc->call.method->streaming && rpc->cb != NULL &&
               (rc = pawli_grpc_read(&rpc->call, &reply)) == 0 && reply != NULL)
            rpc->cb(rpc->arg, 0, reply, NULL);
        if (rpc->call.stream_id == 0)
            handle_end(channel, rpc);
        else if (rc < 0 || rpc->cb == NULL)
            finish_rpc(channel, rpc, PAWL_EPROTOCOL, NULL, NULL);
    }
}

/* ---- Input and output ---- */

static void stream_failed(struct pawli_channel *channel, int error)
{
    char reason[256];
    const char *hint = current_dialer(channel)->tls == NULL
                           ? " (use etcds:// if the port has TLS)"
                           : " (is a client certificate required?)";

    (void)snprintf(reason, sizeof reason, "%.160s%s", channel->stream.reason,
                   channel->state == PAWLI_CHANNEL_HANDSHAKE ? hint : "");
    disconnect(channel, error, reason);
}

static void update_timeout(struct pawli_channel *channel)
{
    struct pawli_loop *loop = channel->store->env->loop;

    pawli_loop_timer_clear(loop, &channel->timer);
    FOR_EACH (struct pawli_rpc, rpc, &channel->running, link) {
        if (rpc->deadline_ns != 0) {
            pawli_loop_timer_set(loop, &channel->timer, rpc->deadline_ns);
            return;
        }
    }
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_channel *channel = PAWLI_CONTAINER(watch, struct pawli_channel, watch);
    char data[16384]; /* a whole TLS record, so that OpenSSL keeps nothing back */
    ptrdiff_t len = 0;
    int rc = 0;

    (void)what;
    for (int i = 0;
         i < 256 && rc == 0 && (len = pawli_stream_read(&channel->stream, data, sizeof data)) > 0;
         i++)
        rc = pawli_grpc_receive(&channel->grpc, data, (size_t)len);
    dispatch(channel);
    if (channel->state == PAWLI_CHANNEL_DOWN)
        return;
    if (channel->grpc.going_away)
        disconnect(channel, PAWL_ECONNECT, "the server is closing the connection");
    else if (rc < 0 || (rc = pawli_grpc_produce(&channel->grpc)) < 0)
        disconnect(channel, rc, NOT_GRPC);
    else if (len < 0)
        stream_failed(channel, (int)len);
    else
        update_timeout(channel);
}

void pawli_channel_flush(struct pawli_channel *channel)
{
    struct pawli_buf *output = &channel->grpc.output;
    ptrdiff_t len = 0;
    int rc = 0;

    if (channel->state == PAWLI_CHANNEL_DOWN)
        return;
    while (rc == 0 && channel->state == PAWLI_CHANNEL_UP && channel->n_unary < UNARY_MAX &&
           !pawli_list_empty(&channel->queued))
        rc = start_rpc(channel, PAWLI_LIST_POP(&channel->queued, struct pawli_rpc, link));
    if (rc == 0)
        rc = pawli_grpc_produce(&channel->grpc);
    while (pawli_buf_len(output) > 0 &&
           (len = pawli_stream_write(&channel->stream, pawli_buf_data(output),
                                     pawli_buf_len(output))) > 0)
        pawli_buf_consume(output, (size_t)len);
    if (rc == 0)
        rc = pawli_loop_watch(channel->store->env->loop, &channel->watch, channel->stream.fd,
                              PAWLI_IN | (pawli_buf_len(output) > 0 ? channel->stream.want : 0));
    if (rc < 0)
        disconnect(channel, rc, pawl_strerror(rc));
    else if (len < 0)
        stream_failed(channel, (int)len);
    else
        update_timeout(channel);
}

/* ---- The channel ---- */

int pawli_channel_open(struct pawli_channel *channel, const struct pawli_url *url, char *detail,
                       size_t detail_len)
{
    struct pawli_loop *loop = channel->store->env->loop;
    const struct pawl_client_options *opts = channel->store->env->options;
    int64_t share_ms =
        MAX(opts->connect_timeout_ms / (int64_t)url->n_endpoints, MEMBER_TIMEOUT_MIN_MS);

    pawli_list_init(&channel->queued);
    pawli_list_init(&channel->running);
    pawli_stream_init(&channel->stream);
    pawli_backoff_init(&channel->backoff, opts->retry_min_ms, opts->retry_max_ms,
                       (uint64_t)pawli_loop_now_ns(loop) | 1);
    channel->store->status = PAWLI_CONNECTING;
    channel->watch.ready = on_socket_ready;
    channel->tls = (struct pawli_tls_config){ .server_name = opts->server_name,
                                              .ca_file = opts->ca_file,
                                              .roots = &channel->roots,
                                              .cert_file = opts->cert_file,
                                              .key_file = opts->key_file,
                                              .insecure = (opts->flags & PAWL_TLS_INSECURE) != 0,
                                              .http2 = true };
    channel->credentials = channel->store->env->credentials;
    if (channel->credentials->password != NULL && channel->credentials->username == NULL) {
        (void)snprintf(detail, detail_len, "url: etcd needs a user name with the password");
        return PAWL_EURL;
    }
    if (url->tls && opts->ca_file == NULL && !channel->tls.insecure)
        pawli_tls_load_roots(&channel->roots); /* slow, so keep it off the loop */
    channel->timer.fire = on_timer;
    for (; channel->n_members < url->n_endpoints; channel->n_members++) {
        struct pawli_channel_member *member = &channel->members[channel->n_members];

        member->channel = channel;
        member->dialer =
            (struct pawli_dialer){ .loop = loop,
                                   .endpoint = url->endpoints[channel->n_members],
                                   .stream = &channel->stream,
                                   .tls = url->tls ? &channel->tls : NULL,
                                   .timeout_ms = MIN(share_ms, opts->connect_timeout_ms),
                                   .tls_hint = " (use etcd:// if the port has no TLS)",
                                   .done = on_dialed };
    }
    return 0;
}

void pawli_channel_start(struct pawli_channel *channel)
{
    if (channel->store->status == PAWLI_CONNECTING)
        channel->store->detail = current_dialer(channel)->detail;
    channel->members[channel->current].reached = false;
    pawli_dialer_start(current_dialer(channel), NULL);
}

void pawli_channel_close(struct pawli_channel *channel)
{
    channel->state = PAWLI_CHANNEL_CLOSED;
    pawli_loop_unwatch(&channel->watch);
    pawli_grpc_close(&channel->grpc);
    fail_all(channel, &channel->running, PAWL_ECLOSED, NULL);
    fail_all(channel, &channel->queued, PAWL_ECLOSED, NULL);
    for (size_t i = 0; i < channel->n_members; i++)
        pawli_dialer_reset(&channel->members[i].dialer);
    pawli_stream_close(&channel->stream, false);
    pawli_loop_timer_clear(channel->store->env->loop, &channel->timer);
    clear_token(channel);
    pawli_tls_free_roots(&channel->roots);
}
