/* Classifies the error replies of Redis 5.0 to 8.0 and Valkey 7.2 to 8.1. */
#ifndef PAWLI_REDIS_CONN_ERRORS_H
#define PAWLI_REDIS_CONN_ERRORS_H

/* The kinds of error reply that nodes and topologies react to. The public result codes are too
 * coarse for that: MOVED and LOADING, for example, are both PAWL_ENOTREADY. */
enum pawli_redis_error_kind {
    PAWLI_ERROR_OTHER,
    PAWLI_ERROR_NOSCRIPT,
    PAWLI_ERROR_NOAUTH,
    PAWLI_ERROR_BUSY, /* the server replied BUSY (a script is running) or LOADING */
    /* The server is a replica: it replied READONLY, even from inside a script, or MASTERDOWN. */
    PAWLI_ERROR_REPLICA,
    PAWLI_ERROR_MOVED,
    PAWLI_ERROR_ASK,
    PAWLI_ERROR_TRYAGAIN,
    PAWLI_ERROR_CLUSTERDOWN,
    PAWLI_ERROR_CROSSSLOT,
    /* Not a reply: the request was not sent, for example because the connection was down or the
     * server was not confirmed as the primary. */
    PAWLI_ERROR_UNSENT
};

enum pawli_redis_error_kind pawli_redis_error_kind(const char *text);

/* Returns the result code for an error reply. An error raised inside a script is always
 * PAWL_EPARTIAL, because the script may already have written. */
int pawli_redis_error(const char *text);

/* Returns the result code for an error reply, if the caller knows that nothing was written before
 * the error. Unlike pawli_redis_error(), it never returns PAWL_EPARTIAL. */
int pawli_redis_caught_error(const char *text);

/* Returns advice to append to the server's message, or "". */
const char *pawli_redis_error_hint(const char *text);

#endif
