/* An HTTP/1.1 server on libmicrohttpd. Each connection has a thread, so handlers may block. */
#ifndef SUPPORT_HTTP_H
#define SUPPORT_HTTP_H

#include <stdbool.h>
#include <stddef.h>

#include <jansson.h>

#define HTTP_BODY_MAX 65536 /* bytes; a larger request gets status 413 */

/* A complete request. It and all its strings are valid until the handler returns. */
struct http_request {
    const char *method; /* HEAD appears as "GET" */
    const char *path;   /* percent-decoded, without the query */
    const char *body;   /* never NULL, not NUL-terminated */
    size_t body_len;
    int socket; /* only for detecting a disconnect with POLLRDHUP */
};

struct http_options {
    const char *address; /* an IP address, or "localhost" for 127.0.0.1 and, if available, ::1 */
    int port;            /* 0 selects a free port */
    bool reuse_port;     /* share the port with other processes */
    unsigned max_connections; /* a further one replaces the longest idle */
    unsigned idle_timeout_s;
    /* Runs on many threads at once. Without a reply, the client gets status 500. */
    void (*handler)(void *arg, struct http_request *request);
    void *arg;
};

/* A file compiled in by tools/embed_files.py. An array of them ends with a NULL path. */
struct http_file {
    const char *path; /* "/NAME", or "/" for index.html */
    const char *type;
    const void *data;
    size_t len;
};

struct http_server;

/* Starts serving. Logs the reason and returns NULL on failure. The server's threads inherit the
 * caller's signal mask. */
struct http_server *http_server_start(const struct http_options *options);
int http_server_port(const struct http_server *server);
/* Stops accepting, waits for running handlers and their replies, and frees @server (or NULL). */
void http_server_stop(struct http_server *server);

/* Return a request header or a decoded query parameter, or NULL if it is absent. */
const char *http_header(struct http_request *request, const char *name);
const char *http_query(struct http_request *request, const char *name);

/* Sets the reply, which is sent after the handler returns. Copies @body. */
void http_reply(struct http_request *request, unsigned status, const char *type, const void *body,
                size_t len);
/* Takes ownership of @json; NULL gives status 500. Errors are sent as application/problem+json. */
void http_reply_json(struct http_request *request, unsigned status, json_t *json);
/* Replies to a GET of one of @files, or returns false. Pages cannot use inline scripts or styles.
 */
bool http_reply_file(struct http_request *request, const struct http_file *files);
/* Adds a header to the reply that was already set. */
void http_reply_header(struct http_request *request, const char *name, const char *value);

#endif
