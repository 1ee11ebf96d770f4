/* TLS client layer for a connected stream. */
#ifndef PAWLI_NET_TLS_H
#define PAWLI_NET_TLS_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "net/stream.h"
#include "platform/trust_store.h"

/* What the connections with one configuration have loaded from files. A zero-initialized cache is
 * empty. Not thread-safe. */
struct pawli_tls_cache {
    struct pawli_trust_store roots; /* system CA certificates */
    struct ssl_ctx_st *ctx;         /* has the certificate files as they were last usable */
    int64_t fresh_until_ns;         /* until then, the first connection does not load them again */
};

struct pawli_tls_config {
    const char *server_name; /* host name or IP address to verify */
    const char *name_for_ip; /* default server_name when dialing an IP address, or NULL */
    const char *ca_file;     /* CA certificates to trust; NULL for the system's */
    struct pawli_tls_cache *cache;
    const char *cert_file; /* client certificate, or NULL */
    const char *key_file;
    bool insecure; /* accept any certificate */
    bool http2;    /* offer HTTP/2 through ALPN */
};

/* Returns the TLS settings from a client's options. The result points into @opts and to @cache, so
 * both must outlive it. */
static inline struct pawli_tls_config pawli_tls_config_of(const struct pawl_client_options *opts,
                                                          struct pawli_tls_cache *cache)
{
    return (struct pawli_tls_config){ .server_name = opts->server_name,
                                      .ca_file = opts->ca_file,
                                      .cache = cache,
                                      .cert_file = opts->cert_file,
                                      .key_file = opts->key_file,
                                      .insecure = (opts->flags & PAWL_TLS_INSECURE) != 0 };
}

/* Starts TLS on a connected stream. Complete the handshake with pawli_stream_step(). Certificate
 * files are read on every call, so rotation takes effect on the next connection. If they have
 * become unusable, for example after a daemon has dropped its privileges, their last usable version
 * is kept. Returns 0, PAWL_ENOMEM, or another error with @stream->reason set. Close the stream
 * after an error. */
int pawli_tls_start(struct pawli_stream *stream, const struct pawli_tls_config *config);

/* Loads the certificates in advance. During the first connection, that would block the event loop,
 * and the process may have lost its access to them. The first connection reports any error. */
void pawli_tls_preload(const struct pawli_tls_config *config);
void pawli_tls_cache_clear(struct pawli_tls_cache *cache);

#endif
