/* The channel sends gRPC calls to one member of an etcd cluster. It logs in, refreshes the
 * authentication token, and moves to the next endpoint when the member fails, is slow or has no
 * leader. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <protobuf-c/protobuf-c.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/etcd/grpc.h"
#include "backend/etcd/store.h"
#include "backend/ordered/recipe.h"
#include "backend/url.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/hosts.h"
#include "net/loop.h"
#include "net/probe.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

/* The most unary calls in flight. Further calls wait in the client, where their timeout has not
 * started yet. Without this limit, the last calls of a large burst would time out in the server's
 * queue. */
#define UNARY_MAX 192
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

static struct pawli_dialer *current_dialer(struct pawli_etcd *etcd)
{
    return &pawli_hosts_current(&etcd->hosts)->dialer;
}

/* ---- Calls ---- */

static void unlink_rpc(struct pawli_etcd *etcd, struct pawli_rpc *rpc)
{
    pawli_list_remove(&rpc->link);
    if (rpc->deadline_ns != 0)
        etcd->n_unary--;
    rpc->deadline_ns = 0;
}

static void finish_rpc(struct pawli_etcd *etcd, struct pawli_rpc *rpc, int result, void *reply,
                       const char *detail)
{
    unlink_rpc(etcd, rpc);
    pawli_grpc_call_destroy(&etcd->grpc, &rpc->call);
    if (rpc->cb != NULL)
        rpc->cb(rpc->arg, result, reply, detail);
    else
        pawli_grpc_free_reply(reply);
    free(rpc);
}

/* Fails the calls that are in `list` when this function starts. A callback may add a retry to the
 * same list. That retry is left alone, or the loop would never end. */
static void fail_all(struct pawli_etcd *etcd, struct pawli_list *list, int error,
                     const char *detail)
{
    struct pawli_list failed;

    pawli_list_init(&failed);
    pawli_list_splice(&failed, list);
    while (!pawli_list_empty(&failed))
        finish_rpc(etcd, PAWLI_LIST_POP(&failed, struct pawli_rpc, link), error, NULL, detail);
}

struct pawli_rpc *pawli_rpc_call(struct pawli_etcd *etcd, const struct pawli_grpc_method *method,
                                 const ProtobufCMessage *request, pawli_rpc_cb cb, void *arg)
{
    struct pawli_rpc *rpc = etcd->state == PAWLI_CHANNEL_CLOSED ? NULL : calloc(1, sizeof *rpc);

    if (rpc == NULL)
        return NULL;
    pawli_grpc_call_init(&rpc->call, method);
    if (pawli_grpc_write(&etcd->grpc, &rpc->call, request) < 0) {
        free(rpc);
        return NULL;
    }
    rpc->cb = cb;
    rpc->arg = arg;
    pawli_list_append(&etcd->queued, &rpc->link);
    return rpc;
}

static void disconnect(struct pawli_etcd *etcd, int error, const char *reason);

/* A member that is slow to commit would still greet the probe at once. It also answers this. */
static void ping(void *arg)
{
    pawli_grpc_ping(&((struct pawli_etcd *)arg)->grpc);
}

static void replace_dead_connection(void *arg)
{
    disconnect(arg, PAWL_ECONNECT, PAWLI_NO_REPLY);
}

static void schedule_probe(struct pawli_etcd *etcd)
{
    /* The preface of HTTP/2, and an empty SETTINGS frame. */
    static const char preface[] = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0";
    static const struct pawli_probe_protocol http2 = { preface, sizeof preface - 1, ping,
                                                       replace_dead_connection };
    int64_t limit_ms = pawli_silence_limit_ms(etcd->ordered.env);

    if (etcd->probe == NULL && limit_ms < etcd->ordered.env->options->command_timeout_ms)
        etcd->probe =
            pawli_probe_schedule(current_dialer(etcd), pawli_after_ns(limit_ms), &http2, etcd);
}

static int start_rpc(struct pawli_etcd *etcd, struct pawli_rpc *rpc)
{
    const struct pawli_store_env *env = etcd->ordered.env;
    /* With the header `hasleader`, an etcd member that is cut off from the leader fails calls and
     * watches, instead of letting them hang. */
    const char *const headers[] = { ":scheme",
                                    current_dialer(etcd)->tls != NULL ? "https" : "http",
                                    ":authority",
                                    etcd->authority,
                                    "hasleader",
                                    "true",
                                    etcd->token != NULL ? "token" : NULL,
                                    etcd->token,
                                    NULL };
    int64_t timeout_ms = rpc->handshake ? pawli_dialer_reply_timeout_ms(current_dialer(etcd))
                                        : env->options->command_timeout_ms;

    pawli_list_remove(&rpc->link);
    pawli_list_append(&etcd->running, &rpc->link);
    if (!rpc->call.method->streaming) {
        rpc->deadline_ns = pawli_boot_ns() + timeout_ms * PAWLI_NS_PER_MS;
        etcd->n_unary++;
        if (!rpc->handshake)
            schedule_probe(etcd);
    }
    /* The first request of a connection gets only this member's share of the connect timeout, so
     * that a silent member leaves time to try the other members. Later login steps get a full reply
     * timeout, because the member is then known to be alive. */
    if (rpc->handshake && etcd->token == NULL && rpc->call.method != &authenticate)
        rpc->deadline_ns = current_dialer(etcd)->step_deadline_ns;
    etcd->ordered.stats.commands++;
    return pawli_grpc_start(&etcd->grpc, &rpc->call, headers);
}

/* ---- Connecting ---- */

static void clear_token(struct pawli_etcd *etcd)
{
    if (etcd->token != NULL)
        explicit_bzero(etcd->token, strlen(etcd->token));
    free(etcd->token);
    etcd->token = NULL;
}

static void on_all_failed(struct pawli_hosts *hosts, int error, const char *detail)
{
    struct pawli_etcd *etcd = PAWLI_CONTAINER(hosts, struct pawli_etcd, hosts);

    etcd->ordered.status = error;
    etcd->ordered.detail = detail;
    fail_all(etcd, &etcd->queued, error, detail);
    pawli_ordered_set_state(&etcd->ordered, error, detail);
}

static void disconnect(struct pawli_etcd *etcd, int error, const char *reason)
{
    const struct pawli_store_env *env = etcd->ordered.env;
    bool established = etcd->state != PAWLI_CHANNEL_HANDSHAKE;
    char detail[256];

    (void)snprintf(detail, sizeof detail, "etcd %.80s: %.160s", etcd->authority, reason);
    etcd->state = PAWLI_CHANNEL_DOWN;
    pawli_probe_stop(&etcd->probe);
    pawli_loop_unwatch(&etcd->watch);
    pawli_loop_timer_clear(env->loop, &etcd->timer);
    pawli_grpc_close(&etcd->grpc);
    fail_all(etcd, &etcd->running, PAWL_EINDETERMINATE, detail);
    if (!established) {
        pawli_dialer_reject(current_dialer(etcd),
                            error == PAWL_EINDETERMINATE ? PAWL_ECONNECT : error, reason);
        return;
    }
    pawli_stream_close(&etcd->stream, true);
    /* Continue with the next member, because all members serve the same data. */
    pawli_hosts_lost(&etcd->hosts, detail, true);
}

static void send_handshake(struct pawli_etcd *etcd, const struct pawli_grpc_method *method,
                           const ProtobufCMessage *request)
{
    struct pawli_rpc *rpc = pawli_rpc_call(etcd, method, request, NULL, NULL);

    if (rpc != NULL)
        rpc->handshake = true;
    if (rpc == NULL || start_rpc(etcd, rpc) < 0)
        disconnect(etcd, PAWL_ENOMEM, pawl_strerror(PAWL_ENOMEM));
}

static void send_password(struct pawli_etcd *etcd)
{
    Pawli__Authenticate request = PAWLI__AUTHENTICATE__INIT;

    clear_token(etcd);
    pawli_credentials_refresh(etcd->credentials);
    request.name = (char *)etcd->credentials->username;
    request.password = (char *)etcd->credentials->password;
    send_handshake(etcd, &authenticate, &request.base);
}

/* Tests a new connection with a read. A success shows that the member has a quorum and accepts the
 * user. */
static void send_probe(struct pawli_etcd *etcd)
{
    Pawli__Range request = PAWLI__RANGE__INIT;

    request.key = pawli_etcd_bytes(etcd->offset_key);
    send_handshake(etcd, &pawli_etcd_range, &request.base);
}

static void on_dialed(struct pawli_hosts *hosts)
{
    struct pawli_etcd *etcd = PAWLI_CONTAINER(hosts, struct pawli_etcd, hosts);
    struct pawli_dialer *dialer = current_dialer(etcd);

    if (etcd->ordered.status == PAWLI_CONNECTING)
        etcd->ordered.detail = dialer->detail;
    etcd->state = PAWLI_CHANNEL_HANDSHAKE;
    pawli_hosts_current(hosts)->was_reached = true;
    (void)snprintf(etcd->authority, sizeof etcd->authority,
                   strchr(dialer->endpoint.host, ':') != NULL ? "[%s]:%u" : "%s:%u",
                   dialer->endpoint.host, dialer->endpoint.port);
    pawli_dialer_progress(dialer, "waiting for etcd's first reply", "");
    clear_token(etcd);
    if (pawli_grpc_open(&etcd->grpc) < 0)
        disconnect(etcd, PAWL_ENOMEM, pawl_strerror(PAWL_ENOMEM));
    else if (pawli_credentials_missing(etcd->credentials))
        disconnect(etcd, PAWL_ENOTREADY, PAWLI_NO_CREDENTIALS_YET);
    else
        send_probe(etcd);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_etcd *etcd = PAWLI_CONTAINER(timer, struct pawli_etcd, timer);

    if (etcd->state != PAWLI_CHANNEL_HANDSHAKE)
        pawli_hosts_hurry(&etcd->hosts);
    disconnect(etcd, PAWL_ECONNECT, PAWLI_NO_REPLY);
}

/* Handles the reply to one login step, and sends the next. The first step is a read without
 * credentials, which detects a silent member quickly. If there is a password, the second step
 * exchanges it for a token, and the third repeats the read with that token. */
static void continue_handshake(struct pawli_etcd *etcd, struct pawli_rpc *rpc, int result,
                               void *reply, const char *detail)
{
    bool was_password = rpc->call.method == &authenticate;
    bool responsive = result == 0 || pawl_result_class(result) == PAWL_CLASS_DENIED;

    if (responsive && etcd->state == PAWLI_CHANNEL_HANDSHAKE)
        etcd->ordered.env->login_progress(etcd->ordered.env->arg, etcd->hosts.round_began_ns);
    if (was_password && result == 0) {
        etcd->token = strdup(((Pawli__AuthenticateReply *)reply)->token);
        result = etcd->token == NULL ? PAWL_ENOMEM : 0;
    }
    if (was_password && result == PAWL_EAUTH)
        pawli_credentials_rejected(etcd->credentials);
    /* Operators deploy passwords to the clients first, and then turn authentication on. Until then
     * etcd refuses the login. Like etcd's own client, continue without a token. */
    if (was_password && strstr(rpc->call.message, "authentication is not enabled") != NULL)
        result = 0;
    finish_rpc(etcd, rpc, result, reply, NULL);

    if (!was_password && responsive && etcd->token == NULL && etcd->credentials->password != NULL) {
        send_password(etcd);
    } else if (result < 0) {
        disconnect(etcd, result, detail);
    } else if (etcd->state == PAWLI_CHANNEL_REFRESH) {
        etcd->state = PAWLI_CHANNEL_UP;
    } else if (was_password && etcd->token != NULL) {
        send_probe(etcd);
    } else {
        pawli_hosts_accept(&etcd->hosts);
        pawli_backoff_reset(&etcd->hosts.backoff);
        etcd->state = PAWLI_CHANNEL_UP;
        etcd->ordered.status = 0;
        etcd->ordered.detail = "";
        etcd->ordered.stats.connects++;
        pawli_ordered_set_state(&etcd->ordered, 0, NULL);
    }
}

/* ---- Replies ---- */

/* Returns the pawl error for a failed call. The codes and messages are those of etcd's Go package
 * rpctypes. */
static int error_of_call(const struct pawli_grpc_call *call)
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
    case GRPC_NOT_FOUND: /* the lease of a write has expired or was revoked */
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

static void handle_call_end(struct pawli_etcd *etcd, struct pawli_rpc *rpc)
{
    struct pawli_grpc_call *call = &rpc->call;
    char text[PAWLI_PRINTABLE_LEN];
    const char *detail = NOT_GRPC;
    void *reply = NULL;
    int result = 0;

    if (call->status != GRPC_OK || call->method->streaming || pawli_grpc_read(call, &reply) < 0 ||
        reply == NULL)
        result = error_of_call(call);
    if (call->message[0] != '\0')
        detail = pawli_printable(call->message, strlen(call->message), text);

    if (rpc->handshake) {
        continue_handshake(etcd, rpc, result, reply, detail);
    } else if (result == PAWL_EAUTH && etcd->credentials->password != NULL && !rpc->retried &&
               !call->method->streaming) {
        rpc->retried = true;
        unlink_rpc(etcd, rpc);
        /* Put the call at the front of the queue, to repeat it with a new authentication token. */
        pawli_list_append(etcd->queued.next, &rpc->link);
        if (etcd->state == PAWLI_CHANNEL_UP) {
            etcd->state = PAWLI_CHANNEL_REFRESH;
            send_password(etcd);
        }
    } else if (call->status == GRPC_UNAVAILABLE) {
        disconnect(etcd, result, detail);
    } else {
        finish_rpc(etcd, rpc, result, reply, result < 0 ? detail : NULL);
    }
}

static void dispatch(struct pawli_etcd *etcd)
{
    struct pawli_rpc *rpc;

    while ((rpc = PAWLI_LIST_POP(&etcd->grpc.ready, struct pawli_rpc, call.ready_link)) != NULL) {
        void *reply;
        int rc = 0;

        while (rpc->call.method->streaming && rpc->cb != NULL &&
               (rc = pawli_grpc_read(&rpc->call, &reply)) == 0 && reply != NULL)
            rpc->cb(rpc->arg, 0, reply, NULL);
        if (rpc->call.stream_id == 0)
            handle_call_end(etcd, rpc);
        else if (rc < 0 || rpc->cb == NULL)
            finish_rpc(etcd, rpc, PAWL_EPROTOCOL, NULL, NULL);
    }
}

/* ---- Input and output ---- */

static void stream_failed(struct pawli_etcd *etcd, int error)
{
    char reason[256];
    const char *hint = current_dialer(etcd)->tls == NULL ? " (use etcds:// if the port has TLS)"
                                                         : " (is a client certificate required?)";

    if (etcd->state != PAWLI_CHANNEL_HANDSHAKE || *current_dialer(etcd)->has_connected)
        hint = "";
    (void)snprintf(reason, sizeof reason, "%.160s%s", etcd->stream.reason, hint);
    disconnect(etcd, error, reason);
}

static void update_timeout(struct pawli_etcd *etcd)
{
    struct pawli_loop *loop = etcd->ordered.env->loop;

    pawli_loop_timer_clear(loop, &etcd->timer);
    FOR_EACH (struct pawli_rpc, rpc, &etcd->running, link) {
        if (rpc->deadline_ns != 0) {
            pawli_loop_timer_set(loop, &etcd->timer, rpc->deadline_ns);
            return;
        }
    }
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_etcd *etcd = PAWLI_CONTAINER(watch, struct pawli_etcd, watch);
    /* Room for a whole TLS record. Input that stayed inside OpenSSL would not wake the event
     * loop. */
    char data[16384];
    ptrdiff_t len = 0;
    int rc = 0;

    if ((what & PAWLI_IN) != 0)
        pawli_probe_stop(&etcd->probe);
    for (int i = 0;
         i < 256 && rc == 0 && (len = pawli_stream_read(&etcd->stream, data, sizeof data)) > 0; i++)
        rc = pawli_grpc_receive(&etcd->grpc, data, (size_t)len);
    dispatch(etcd);
    if (etcd->state == PAWLI_CHANNEL_DOWN)
        return;
    if (etcd->grpc.going_away)
        disconnect(etcd, PAWL_ECONNECT, "the server is closing the connection");
    else if (rc < 0 || (rc = pawli_grpc_produce(&etcd->grpc)) < 0)
        disconnect(etcd, rc, NOT_GRPC);
    else if (len < 0)
        stream_failed(etcd, (int)len);
    else
        update_timeout(etcd);
}

void pawli_channel_flush(struct pawli_store *store)
{
    struct pawli_etcd *etcd = pawli_etcd_of(store);
    struct pawli_buf *output = &etcd->grpc.output;
    ptrdiff_t len = 0;
    int rc = 0;

    if (etcd->state == PAWLI_CHANNEL_DOWN)
        return;
    while (rc == 0 && etcd->state == PAWLI_CHANNEL_UP && etcd->n_unary < UNARY_MAX &&
           !pawli_list_empty(&etcd->queued))
        rc = start_rpc(etcd, PAWLI_LIST_POP(&etcd->queued, struct pawli_rpc, link));
    if (rc == 0)
        rc = pawli_grpc_produce(&etcd->grpc);
    while (pawli_buf_len(output) > 0 &&
           (len = pawli_stream_write(&etcd->stream, pawli_buf_data(output),
                                     pawli_buf_len(output))) > 0)
        pawli_buf_consume(output, (size_t)len);
    if (rc == 0)
        rc = pawli_loop_watch(etcd->ordered.env->loop, &etcd->watch, etcd->stream.fd,
                              PAWLI_IN | (pawli_buf_len(output) > 0 ? etcd->stream.want : 0));
    if (rc < 0)
        disconnect(etcd, rc, pawl_strerror(rc));
    else if (len < 0)
        stream_failed(etcd, (int)len);
    else
        update_timeout(etcd);
}

/* ---- The channel ---- */

int pawli_channel_open(struct pawli_etcd *etcd, const struct pawli_url *url)
{
    const struct pawli_store_env *env = etcd->ordered.env;
    const struct pawl_client_options *opts = env->options;
    const struct pawli_dialer dialer = { .loop = env->loop,
                                         .stream = &etcd->stream,
                                         .tls = url->tls ? &etcd->tls : NULL,
                                         .tls_hint = " (use etcd:// if the port has no TLS)" };

    pawli_list_init(&etcd->queued);
    pawli_list_init(&etcd->running);
    pawli_stream_init(&etcd->stream);
    etcd->ordered.status = PAWLI_CONNECTING;
    etcd->watch.ready = on_socket_ready;
    etcd->tls = pawli_tls_config_of(opts, &etcd->tls_cache);
    etcd->tls.http2 = true;
    etcd->credentials = etcd->ordered.env->credentials;
    if (etcd->credentials->password != NULL && etcd->credentials->username == NULL)
        return pawli_url_error("etcd needs a user name with the password");
    if (url->tls)
        pawli_tls_preload(&etcd->tls);
    etcd->timer.fire = on_timer;
    etcd->hosts = (struct pawli_hosts){
        .dialed = on_dialed, .failed = on_all_failed, .log = env->log, .log_arg = env->arg
    };
    pawli_hosts_init(&etcd->hosts, &dialer, url->endpoints, url->n_endpoints, opts);
    return 0;
}

void pawli_channel_start(struct pawli_store *store)
{
    struct pawli_etcd *etcd = pawli_etcd_of(store);

    etcd->ordered.detail = current_dialer(etcd)->detail;
    pawli_hosts_start(&etcd->hosts);
}

void pawli_channel_close(struct pawli_etcd *etcd)
{
    etcd->state = PAWLI_CHANNEL_CLOSED;
    pawli_probe_stop(&etcd->probe);
    pawli_loop_unwatch(&etcd->watch);
    pawli_grpc_close(&etcd->grpc);
    fail_all(etcd, &etcd->running, PAWL_ECLOSED, NULL);
    fail_all(etcd, &etcd->queued, PAWL_ECLOSED, NULL);
    pawli_hosts_stop(&etcd->hosts);
    pawli_stream_close(&etcd->stream, false);
    pawli_loop_timer_clear(etcd->ordered.env->loop, &etcd->timer);
    clear_token(etcd);
    pawli_tls_cache_clear(&etcd->tls_cache);
}
