/* Wraps libmicrohttpd: listening sockets, request bodies, strict framing and graceful shutdown. */
#include "http.h"

#include <errno.h>
#include <microhttpd.h>
#include <netdb.h>
#include <netinet/in.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>
#include <unistd.h>

#include "log.h"

#define THREAD_STACK_BYTES ((size_t)1 << 20)
/* libmicrohttpd counts a replaced connection until its thread has ended. */
#define CLOSING_CONNECTIONS_MAX 100

struct peer {
    int socket;
    bool is_replaced;
    TAILQ_ENTRY(peer) link; /* in idle_peers, unless it is replaced or its handler is running */
};

struct http_server {
    struct http_options options;
    struct MHD_Daemon *daemons[2]; /* one per address */
    size_t n_daemons;
    atomic_int n_active; /* requests that were received and are not fully answered */
    atomic_bool stopping;

    pthread_mutex_t mutex;         /* guards the members below, and all peers */
    TAILQ_HEAD(, peer) idle_peers; /* the longest idle first */
    unsigned n_peers;              /* without the replaced ones */
};

struct exchange {
    struct http_request request; /* must be first */
    struct MHD_Connection *connection;
    struct MHD_Response *response;
    unsigned status;
    char *body;
    bool too_large, active;
};

static struct exchange *exchange_of(struct http_request *request)
{
    return (struct exchange *)request;
}

const char *http_header(struct http_request *request, const char *name)
{
    return MHD_lookup_connection_value(exchange_of(request)->connection, MHD_HEADER_KIND, name);
}

const char *http_query(struct http_request *request, const char *name)
{
    return MHD_lookup_connection_value(exchange_of(request)->connection, MHD_GET_ARGUMENT_KIND,
                                       name);
}

void http_reply_header(struct http_request *request, const char *name, const char *value)
{
    if (exchange_of(request)->response != NULL)
        (void)MHD_add_response_header(exchange_of(request)->response, name, value);
}

void http_reply(struct http_request *request, unsigned status, const char *type, const void *body,
                size_t len)
{
    struct exchange *x = exchange_of(request);

    if (x->response != NULL)
        MHD_destroy_response(x->response);
    x->response = MHD_create_response_from_buffer(len, (void *)body, MHD_RESPMEM_MUST_COPY);
    x->status = status;
    http_reply_header(request, "Content-Type", type);
    http_reply_header(request, "Cache-Control", "no-store");
    http_reply_header(request, "X-Content-Type-Options", "nosniff");
}

void http_reply_json(struct http_request *request, unsigned status, json_t *json)
{
    const char *type =
        status < 400 ? "application/json; charset=utf-8" : "application/problem+json";
    char *text = json_dumps(json, JSON_COMPACT);

    if (text != NULL)
        http_reply(request, status, type, text, strlen(text));
    free(text);
    json_decref(json);
}

bool http_reply_file(struct http_request *request, const struct http_file *files)
{
    while (files->path != NULL && strcmp(files->path, request->path) != 0)
        files++;
    if (files->path == NULL || strcmp(request->method, "GET") != 0)
        return false;
    http_reply(request, 200, files->type, files->data, files->len);
    http_reply_header(request, "Content-Security-Policy",
                      "default-src 'self'; img-src 'self' data:; frame-ancestors 'none'");
    return true;
}

static enum MHD_Result reject(struct exchange *x, unsigned status, const char *code,
                              const char *message)
{
    http_reply_json(
        &x->request, status,
        json_pack("{si ss ss}", "status", (int)status, "code", code, "message", message));
    http_reply_header(&x->request, "Connection", "close");
    return MHD_queue_response(x->connection, status, x->response);
}

struct framing {
    int n_lengths, n_hosts;
    bool invalid;
};

static enum MHD_Result check_header(void *arg, enum MHD_ValueKind kind, const char *name,
                                    const char *value)
{
    struct framing *framing = arg;
    bool is_encoding = strcasecmp(name, "Transfer-Encoding") == 0;

    (void)kind;
    framing->n_lengths += is_encoding || strcasecmp(name, "Content-Length") == 0;
    framing->n_hosts += strcasecmp(name, "Host") == 0;
    if (strpbrk(name, " \t") != NULL || (is_encoding && strcasecmp(value, "chunked") != 0))
        framing->invalid = true;
    return MHD_YES;
}

/* libmicrohttpd accepts some headers that allow request smuggling (RFC 9112, section 11.2). */
static enum MHD_Result check_framing(struct exchange *x)
{
    struct framing framing = { 0 };

    (void)MHD_get_connection_values(x->connection, MHD_HEADER_KIND, check_header, &framing);
    if (framing.invalid || framing.n_lengths > 1 || framing.n_hosts > 1)
        return reject(x, 400, "bad_request", "Invalid or conflicting request headers");
    return MHD_YES;
}

/* An oversized body is read and discarded, so that the client receives the error reply. */
static enum MHD_Result append_body(struct exchange *x, const char *data, size_t *len)
{
    x->too_large |= *len > HTTP_BODY_MAX - x->request.body_len;
    if (!x->too_large) {
        char *body = realloc(x->body, x->request.body_len + *len);

        if (body == NULL)
            return MHD_NO;
        memcpy(body + x->request.body_len, data, *len);
        x->request.body = x->body = body;
        x->request.body_len += *len;
    }
    *len = 0;
    return MHD_YES;
}

/* ---- Connections. Idle ones need no token, so they must not be able to keep others out. ---- */

static void replace_longest_idle(struct http_server *server)
{
    struct peer *peer = TAILQ_FIRST(&server->idle_peers);

    TAILQ_REMOVE(&server->idle_peers, peer, link);
    peer->is_replaced = true;
    server->n_peers--;
    (void)shutdown(peer->socket, SHUT_RDWR);
}

/* libmicrohttpd closes a socket only after it has reported the end of its connection. */
static void on_connection(void *arg, struct MHD_Connection *connection, void **context,
                          enum MHD_ConnectionNotificationCode event)
{
    struct http_server *server = arg;
    struct peer *peer = *context;

    pthread_mutex_lock(&server->mutex);
    if (event == MHD_CONNECTION_NOTIFY_STARTED && (peer = calloc(1, sizeof *peer)) != NULL) {
        *context = peer;
        peer->socket =
            MHD_get_connection_info(connection, MHD_CONNECTION_INFO_CONNECTION_FD)->connect_fd;
        TAILQ_INSERT_TAIL(&server->idle_peers, peer, link);
        if (++server->n_peers > server->options.max_connections)
            replace_longest_idle(server);
    } else if (peer != NULL) {
        if (!peer->is_replaced) {
            TAILQ_REMOVE(&server->idle_peers, peer, link);
            server->n_peers--;
        }
        free(peer);
    }
    pthread_mutex_unlock(&server->mutex);
}

/* Returns false if the connection was replaced, so that no reply can reach the client. */
static bool run_handler(struct http_server *server, struct exchange *x)
{
    struct peer *peer =
        MHD_get_connection_info(x->connection, MHD_CONNECTION_INFO_SOCKET_CONTEXT)->socket_context;
    bool is_open;

    pthread_mutex_lock(&server->mutex);
    is_open = peer != NULL && !peer->is_replaced;
    if (is_open)
        TAILQ_REMOVE(&server->idle_peers, peer, link);
    pthread_mutex_unlock(&server->mutex);
    if (!is_open)
        return false;
    x->request.socket = peer->socket;
    server->options.handler(server->options.arg, &x->request);
    pthread_mutex_lock(&server->mutex);
    TAILQ_INSERT_TAIL(&server->idle_peers, peer, link);
    pthread_mutex_unlock(&server->mutex);
    return true;
}

/* ---- Requests ---- */

/* Called once for the headers, once for each part of the body, and once at the end. */
static enum MHD_Result on_request(void *arg, struct MHD_Connection *connection, const char *path,
                                  const char *method, const char *version, const char *data,
                                  size_t *len, void **state)
{
    struct http_server *server = arg;
    struct exchange *x = *state;

    (void)version;
    if (x == NULL) {
        *state = x = calloc(1, sizeof *x);
        if (x == NULL)
            return MHD_NO;
        x->connection = connection;
        x->request.body = "";
        return check_framing(x);
    }
    if (*len > 0)
        return append_body(x, data, len);
    if (x->too_large)
        return reject(x, 413, "body_too_large", "The request body is larger than 64 KiB");
    server->n_active += !x->active;
    x->active = true;
    x->request.method = strcmp(method, "HEAD") == 0 ? "GET" : method;
    x->request.path = path;
    if (!run_handler(server, x))
        return MHD_NO;
    if (x->response == NULL)
        return reject(x, 500, "internal_error", "The reply could not be created");
    if (server->stopping)
        http_reply_header(&x->request, "Connection", "close");
    return MHD_queue_response(connection, x->status, x->response);
}

static void on_completed(void *arg, struct MHD_Connection *connection, void **state,
                         enum MHD_RequestTerminationCode reason)
{
    struct http_server *server = arg;
    struct exchange *x = *state;

    (void)connection;
    (void)reason;
    if (x == NULL)
        return;
    server->n_active -= x->active;
    if (x->response != NULL)
        MHD_destroy_response(x->response);
    free(x->body);
    free(x);
    *state = NULL;
}

/* Returns a listening socket and updates options->port, or returns a negative errno value. */
static int open_listener(struct http_options *options, const char *address)
{
    const struct addrinfo hints = { .ai_flags = AI_NUMERICHOST, .ai_socktype = SOCK_STREAM };
    const int on = 1, reuse_port = options->reuse_port;
    struct sockaddr_in6 bound = { 0 }; /* the port has the same offset in sockaddr_in */
    socklen_t bound_len = sizeof bound;
    struct addrinfo *info;
    char port[16];
    int fd, error = 0;

    (void)snprintf(port, sizeof port, "%d", options->port);
    if (getaddrinfo(address, port, &hints, &info) != 0)
        return -EINVAL;
    fd = socket(info->ai_family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof on) < 0 ||
        setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &reuse_port, sizeof reuse_port) < 0 ||
        bind(fd, info->ai_addr, info->ai_addrlen) < 0 || listen(fd, SOMAXCONN) < 0 ||
        getsockname(fd, (struct sockaddr *)&bound, &bound_len) < 0)
        error = errno;
    freeaddrinfo(info);
    if (error == 0)
        options->port = ntohs(bound.sin6_port);
    else if (fd >= 0)
        (void)close(fd);
    return error == 0 ? fd : -error;
}

static int start_daemon(struct http_server *server, const char *address)
{
    struct http_options *o = &server->options;
    int fd = open_listener(o, address);
    struct MHD_OptionItem items[] = {
        { MHD_OPTION_LISTEN_SOCKET, fd, NULL },
        { MHD_OPTION_CONNECTION_LIMIT, o->max_connections + CLOSING_CONNECTIONS_MAX, NULL },
        { MHD_OPTION_CONNECTION_TIMEOUT, o->idle_timeout_s, NULL },
        { MHD_OPTION_THREAD_STACK_SIZE, THREAD_STACK_BYTES, NULL },
        { MHD_OPTION_STRICT_FOR_CLIENT, 1, NULL },
        { MHD_OPTION_END, 0, NULL },
    };
    struct MHD_Daemon *daemon;

    if (fd < 0)
        return fd;
    daemon = MHD_start_daemon(
        MHD_USE_THREAD_PER_CONNECTION | MHD_USE_POLL_INTERNAL_THREAD | MHD_USE_ITC, 0, NULL, NULL,
        on_request, server, MHD_OPTION_ARRAY, items, MHD_OPTION_NOTIFY_COMPLETED, on_completed,
        server, MHD_OPTION_NOTIFY_CONNECTION, on_connection, server, MHD_OPTION_END);
    if (daemon == NULL)
        return -EAGAIN;
    server->daemons[server->n_daemons++] = daemon;
    return 0;
}

struct http_server *http_server_start(const struct http_options *options)
{
    bool localhost = strcmp(options->address, "localhost") == 0;
    struct http_server *server = calloc(1, sizeof *server);
    int rc = -ENOMEM;

    if (server != NULL) {
        server->options = *options;
        server->mutex = (pthread_mutex_t)PTHREAD_MUTEX_INITIALIZER;
        TAILQ_INIT(&server->idle_peers);
        rc = start_daemon(server, localhost ? "127.0.0.1" : options->address);
    }
    if (rc < 0) {
        log_line(LOG_ERROR, "cannot listen on %s port %d: %s", options->address, options->port,
                 rc == -EINVAL ? "expected an IP address or localhost" : strerror(-rc));
        free(server);
        return NULL;
    }
    if (localhost && (rc = start_daemon(server, "::1")) < 0)
        log_line(LOG_DEBUG, "not listening on ::1: %s", strerror(-rc));
    return server;
}

int http_server_port(const struct http_server *server)
{
    return server->options.port;
}

void http_server_stop(struct http_server *server)
{
    int listeners[2];
    size_t n_daemons;

    if (server == NULL)
        return;
    n_daemons = server->n_daemons;
    server->stopping = true;
    for (size_t i = 0; i < n_daemons; i++) {
        /* The descriptor must stay open until the daemon stops. shutdown() frees the port now. */
        listeners[i] = MHD_quiesce_daemon(server->daemons[i]);
        (void)shutdown(listeners[i], SHUT_RDWR);
    }
    do /* the first pause lets connections that were just accepted send their request */
        (void)poll(NULL, 0, 20);
    while (server->n_active > 0);
    for (size_t i = 0; i < n_daemons; i++) {
        MHD_stop_daemon(server->daemons[i]);
        (void)close(listeners[i]);
    }
    free(server);
}
