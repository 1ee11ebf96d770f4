/* TLS for a stream, with OpenSSL. It uses a custom BIO because OpenSSL's socket BIO calls write(2),
 * which can raise SIGPIPE. */
#include "net/tls.h"

#include <limits.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include "net/guard.h"
#include "net/stream.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "platform/trust_store.h"

#define PRELOAD_FRESH_MS 1000

struct tls {
    SSL *ssl;
    BIO_METHOD *method;
    bool ready;
    bool has_old_files; /* the certificate files were unusable, so the cache took their place */
    /* Application data has arrived, so OpenSSL has processed the messages that follow the
     * handshake. From then on, reads and writes need no global OpenSSL state, and skip
     * pawli_openssl_enter(). Locks can therefore still be released during exit(), after OpenSSL has
     * shut down. */
    bool received_data;
};

static int bio_read(BIO *bio, char *data, int len)
{
    struct pawli_stream *stream = BIO_get_data(bio);
    ptrdiff_t n = pawli_socket_read(stream->fd, data, (size_t)len);

    BIO_clear_retry_flags(bio);
    if (n == 0)
        BIO_set_retry_read(bio);
    if (n == PAWL_ECLOSED)
        return 0;
    return n > 0 ? (int)n : -1;
}

static int bio_write(BIO *bio, const char *data, int len)
{
    struct pawli_stream *stream = BIO_get_data(bio);
    ptrdiff_t n = pawli_socket_write(stream->fd, data, (size_t)len);

    BIO_clear_retry_flags(bio);
    if (n == 0)
        BIO_set_retry_write(bio);
    return n > 0 ? (int)n : -1;
}

static long bio_ctrl(BIO *bio, int cmd, long num, void *ptr)
{
    (void)bio;
    (void)num;
    (void)ptr;
    return cmd == BIO_CTRL_FLUSH ? 1 : 0;
}

static void tls_done(struct pawli_stream *stream)
{
    struct tls *tls = stream->tls;

    if (pawli_openssl_enter()) {
        SSL_free(tls->ssl);
        BIO_meth_free(tls->method);
        pawli_openssl_leave();
    }
    free(tls);
}

static int fail_shut_down(struct pawli_stream *stream)
{
    snprintf(stream->reason, sizeof stream->reason,
             "OpenSSL has been shut down, or was in use during fork()");
    return PAWL_ETLS;
}

/* Returns the root cause, which is the first entry in OpenSSL's error queue. */
static const char *openssl_error_text(char text[PAWLI_ERROR_TEXT_LEN])
{
    unsigned long err = ERR_peek_error();
    const char *reason = err == 0 ? NULL : ERR_reason_error_string(err);

    if (err != 0 && ERR_SYSTEM_ERROR(err))
        reason = pawli_error_text(ERR_GET_REASON(err), text);
    return reason != NULL ? reason : "unknown reason";
}

/* Reports that a certificate or key file could not be loaded. A wrong path or wrong contents give
 * PAWL_EADDRESS, which is not retried. Other causes, such as a lack of file descriptors or memory,
 * may be temporary and give PAWL_ETLS. */
static int fail_file(struct pawli_stream *stream, const char *option, const char *file)
{
    unsigned long err = ERR_peek_error();
    bool is_system = ERR_SYSTEM_ERROR(err);
    bool has_bad_contents = !is_system && err != 0 && !ERR_FATAL_ERROR(err);
    char text[PAWLI_ERROR_TEXT_LEN];

    snprintf(stream->reason, sizeof stream->reason, "%s=%.120s: %s%s", option, file,
             openssl_error_text(text),
             has_bad_contents ? " (expected PEM text with LF or CRLF, not DER, PFX or UTF-16)"
                              : "");
    return has_bad_contents || (is_system && pawli_error_is_bad_path(ERR_GET_REASON(err)))
               ? PAWL_EADDRESS
               : PAWL_ETLS;
}

/* Refuses to decrypt a private key. OpenSSL's default callback would prompt for the passphrase on
 * the terminal, which would block the event loop and all lease renewals. */
static int reject_passphrase(char *text, int size, int writing, void *encrypted)
{
    (void)text;
    (void)size;
    (void)writing;
    *(bool *)encrypted = true;
    return -1;
}

static int load_key(struct pawli_stream *stream, SSL_CTX *ctx, const char *key)
{
    bool encrypted = false;
    int rc;

    SSL_CTX_set_default_passwd_cb(ctx, reject_passphrase);
    SSL_CTX_set_default_passwd_cb_userdata(ctx, &encrypted);
    rc = SSL_CTX_use_PrivateKey_file(ctx, key, SSL_FILETYPE_PEM);
    SSL_CTX_set_default_passwd_cb_userdata(ctx, NULL);
    if (rc == 1)
        return 0;
    if (!encrypted && ERR_GET_LIB(ERR_peek_error()) != ERR_LIB_X509)
        return fail_file(stream, "key_file", key);
    snprintf(stream->reason, sizeof stream->reason, "key_file=%.120s: %s", key,
             encrypted ? "keys with a passphrase are not supported"
                       : "the key does not belong to the certificate in cert_file");
    return PAWL_EADDRESS;
}

static int load_files(struct pawli_stream *stream, SSL_CTX *ctx,
                      const struct pawli_tls_config *config)
{
    if (config->ca_file != NULL) {
        if (SSL_CTX_load_verify_file(ctx, config->ca_file) != 1)
            return fail_file(stream, "ca_file", config->ca_file);
    } else if (!config->insecure) {
        if (pawli_trust_store_load(&config->cache->roots) < 0)
            return PAWL_ENOMEM;
        pawli_trust_store_attach(&config->cache->roots, ctx);
        ERR_clear_error(); /* ignore unreadable system certificates */
    }
    if (config->cert_file == NULL)
        return 0;
    if (SSL_CTX_use_certificate_chain_file(ctx, config->cert_file) != 1)
        return fail_file(stream, "cert_file", config->cert_file);
    return load_key(stream, ctx, config->key_file);
}

/* Loads the files into a new context, which replaces the cached one only on success. */
static int load_context(struct pawli_stream *stream, const struct pawli_tls_config *config)
{
    SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
    int rc = PAWL_ENOMEM;

    if (ctx != NULL && SSL_CTX_set_min_proto_version(ctx, TLS1_2_VERSION) == 1)
        rc = load_files(stream, ctx, config);
    if (rc < 0) {
        SSL_CTX_free(ctx);
        return rc;
    }
    /* Allow a write to be retried from another address, because the output buffer may be
     * reallocated in between. */
    SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_free(config->cache->ctx);
    config->cache->ctx = ctx;
    return 0;
}

/* Prepares a host name for certificate verification. Strips a trailing dot, which certificates
 * omit. Rejects a leading dot, which OpenSSL treats as matching every subdomain. */
static bool normalize_host_name(const char *name, char ret_name[256])
{
    size_t len = strlen(name);

    if (len > 0 && name[len - 1] == '.')
        len--;
    if (len == 0 || len > 255 || name[0] == '.')
        return false;
    memcpy(ret_name, name, len);
    ret_name[len] = '\0';
    return true;
}

static int set_identity(SSL *ssl, const struct pawli_tls_config *config)
{
    X509_VERIFY_PARAM *param = SSL_get0_param(ssl);
    unsigned char ip[16];
    char name[256];

    if (!normalize_host_name(config->server_name, name))
        return PAWL_ETLS;

    SSL_set_verify(ssl, config->insecure ? SSL_VERIFY_NONE : SSL_VERIFY_PEER, NULL);
    if (pawli_parse_ip(name, ip) != 0)
        return X509_VERIFY_PARAM_set1_ip_asc(param, name) == 1 ? 0 : PAWL_ETLS;
    X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
    if (X509_VERIFY_PARAM_set1_host(param, name, 0) != 1)
        return PAWL_ETLS;
    return SSL_set_tlsext_host_name(ssl, name) == 1 ? 0 : PAWL_ETLS;
}

static int set_bio(struct pawli_stream *stream, struct tls *tls)
{
    BIO *bio;

    tls->method = BIO_meth_new(BIO_TYPE_SOCKET, "pawl");
    if (tls->method == NULL)
        return PAWL_ENOMEM;
    BIO_meth_set_read(tls->method, bio_read);
    BIO_meth_set_write(tls->method, bio_write);
    BIO_meth_set_ctrl(tls->method, bio_ctrl);
    bio = BIO_new(tls->method);
    if (bio == NULL)
        return PAWL_ENOMEM;
    BIO_set_data(bio, stream);
    BIO_set_init(bio, 1);
    SSL_set_bio(tls->ssl, bio, bio);
    return 0;
}

/* Sets stream->reason and returns the error for a failed OpenSSL call. Call it directly after that
 * call. The error is PAWL_EADDRESS if the configuration is wrong and a retry cannot help: a
 * certificate was refused, or the port does not use TLS. */
static int fail_ssl(struct pawli_stream *stream, int kind)
{
    struct tls *tls = stream->tls;
    const char *old_files =
        tls->has_old_files ? " (the certificate files are unusable now, so older ones were used)"
                           : "";
    char text[PAWLI_ERROR_TEXT_LEN];

    if (SSL_get_verify_mode(tls->ssl) != SSL_VERIFY_NONE &&
        SSL_get_verify_result(tls->ssl) != X509_V_OK) {
        snprintf(stream->reason, sizeof stream->reason, "the server's certificate is refused: %s%s",
                 X509_verify_cert_error_string(SSL_get_verify_result(tls->ssl)), old_files);
        return PAWL_EADDRESS;
    }
    if (kind == SSL_ERROR_SSL) {
        const char *why = openssl_error_text(text);
        bool plain = !tls->ready && (strstr(why, "wrong version number") != NULL ||
                                     strstr(why, "packet length") != NULL);
        bool refuses_client = strstr(why, "alert certificate") != NULL ||
                              strstr(why, "alert bad certificate") != NULL ||
                              strstr(why, "alert unknown ca") != NULL;

        snprintf(stream->reason, sizeof stream->reason, "%s%s%s",
                 tls->ready ? "TLS: " : "TLS handshake: ", why,
                 plain ? " (if the port does not use TLS, use a non-TLS scheme such as redis://)"
                 : refuses_client ? old_files
                                  : "");
        return plain || refuses_client ? PAWL_EADDRESS : PAWL_ETLS;
    }
    snprintf(stream->reason, sizeof stream->reason, "%s",
             tls->ready ? "the server closed the connection"
                        : "the server closed the connection during the TLS handshake (it may be "
                          "down behind a proxy; if the port does not use TLS, use a "
                          "non-TLS scheme such as redis://)");
    return tls->ready ? PAWL_ECONNECT : PAWL_ETLS;
}

/* Translates the return value @n of an unsuccessful OpenSSL call to 0 (wait for stream->want) or an
 * error. Clears the thread's error queue, which is shared with the application's own use of
 * OpenSSL. */
static int handle_ssl_result(struct pawli_stream *stream, int n)
{
    struct tls *tls = stream->tls;
    int kind = SSL_get_error(tls->ssl, n);
    int rc;

    stream->step_fd =
        kind == SSL_ERROR_WANT_RETRY_VERIFY ? pawli_trust_store_pending_fd(tls->ssl) : stream->fd;
    if (kind == SSL_ERROR_WANT_READ || kind == SSL_ERROR_WANT_WRITE ||
        kind == SSL_ERROR_WANT_RETRY_VERIFY) {
        stream->want = kind == SSL_ERROR_WANT_WRITE ? PAWLI_OUT : PAWLI_IN;
        return 0;
    }
    rc = fail_ssl(stream, kind);
    ERR_clear_error();
    return rc;
}

static int tls_step(struct pawli_stream *stream)
{
    struct tls *tls = stream->tls;
    int n;

    if (!pawli_openssl_enter())
        return fail_shut_down(stream);
    ERR_clear_error();
    n = SSL_connect(tls->ssl);
    if (n == 1)
        tls->ready = true;
    else
        n = handle_ssl_result(stream, n);
    pawli_openssl_leave();
    return n;
}

static ptrdiff_t tls_read(struct pawli_stream *stream, void *data, size_t len)
{
    struct tls *tls = stream->tls;
    const bool received_data = tls->received_data;
    int n;

    if (!received_data && !pawli_openssl_enter())
        return fail_shut_down(stream);
    ERR_clear_error();
    n = SSL_read(tls->ssl, data, (int)MIN(len, INT_MAX));
    if (n <= 0)
        n = handle_ssl_result(stream, n);
    else
        tls->received_data = true;
    if (!received_data)
        pawli_openssl_leave();
    return n;
}

static ptrdiff_t tls_write(struct pawli_stream *stream, const void *data, size_t len)
{
    struct tls *tls = stream->tls;
    const bool received_data = tls->received_data;
    int n;

    if (!received_data && !pawli_openssl_enter())
        return fail_shut_down(stream);
    ERR_clear_error();
    n = SSL_write(tls->ssl, data, (int)MIN(len, INT_MAX));
    if (n <= 0)
        n = handle_ssl_result(stream, n);
    if (!received_data)
        pawli_openssl_leave();
    return n;
}

static const struct pawli_stream_ops tls_ops = {
    .step = tls_step,
    .read = tls_read,
    .write = tls_write,
    .done = tls_done,
};

static int make_ssl(struct pawli_stream *stream, struct tls *tls,
                    const struct pawli_tls_config *config)
{
    struct pawli_tls_cache *cache = config->cache;
    int rc = pawli_boot_ns() < cache->fresh_until_ns ? 0 : load_context(stream, config);

    cache->fresh_until_ns = 0;
    if (cache->ctx == NULL)
        return rc;
    tls->has_old_files = rc < 0;
    stream->reason[0] = '\0';
    tls->ssl = SSL_new(cache->ctx);
    if (tls->ssl == NULL)
        return PAWL_ENOMEM;
    if (config->http2 && SSL_set_alpn_protos(tls->ssl, (const unsigned char *)"\2h2", 3) != 0)
        return PAWL_ENOMEM;
    rc = set_identity(tls->ssl, config);
    if (rc < 0) {
        snprintf(stream->reason, sizeof stream->reason, "server_name=%.120s: not a usable name",
                 config->server_name);
        return rc;
    }
    return set_bio(stream, tls);
}

int pawli_tls_start(struct pawli_stream *stream, const struct pawli_tls_config *config)
{
    int rc = PAWL_ENOMEM;

    if (!pawli_openssl_enter())
        return fail_shut_down(stream);
    ERR_clear_error();
    stream->tls = calloc(1, sizeof(struct tls));
    if (stream->tls != NULL) {
        stream->ops = &tls_ops;
        rc = make_ssl(stream, stream->tls, config);
    }
    ERR_clear_error();
    pawli_openssl_leave();
    return rc;
}

void pawli_tls_preload(const struct pawli_tls_config *config)
{
    struct pawli_stream unused; /* receives the reason of an error */

    if (!pawli_openssl_enter())
        return;
    if (load_context(&unused, config) == 0)
        config->cache->fresh_until_ns = pawli_after_ns(PRELOAD_FRESH_MS);
    ERR_clear_error();
    pawli_openssl_leave();
}

void pawli_tls_cache_clear(struct pawli_tls_cache *cache)
{
    if ((cache->ctx == NULL && cache->roots.store == NULL) || !pawli_openssl_enter())
        return;
    SSL_CTX_free(cache->ctx);
    cache->ctx = NULL;
    pawli_trust_store_clear(&cache->roots);
    pawli_openssl_leave();
}
