/* Calls the OpenSSL that libpq uses. See libpq_tls.h. */
#include "backend/postgresql/libpq_tls.h"

#include <stdbool.h>
#include <stddef.h>

#include <libpq-fe.h>
#include <openssl/ssl.h>

#include "platform/libpq.h"
#include "platform/platform.h"
#include "platform/trust_store.h"

#define LIBPQ_VERSION_OF(function)                                                                 \
    pawli_openssl_function(pawli_libpq_load().inside, #function, (pawli_function)(function))

static int (*count_pending)(const SSL *ssl);
static X509 *(*get_certificate)(const SSL *ssl);

static void find_functions(void)
{
    count_pending = (int (*)(const SSL *))LIBPQ_VERSION_OF(SSL_pending);
    get_certificate = (X509 * (*)(const SSL *)) LIBPQ_VERSION_OF(SSL_get_certificate);
}

void pawli_pg_tls_init(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    pawli_once(&once, find_functions);
}

bool pawli_pg_tls_has_input(PGconn *conn)
{
    const SSL *ssl = PQsslStruct(conn, "OpenSSL");

    return ssl != NULL && count_pending(ssl) > 0;
}

bool pawli_pg_tls_has_client_certificate(PGconn *conn)
{
    const SSL *ssl = PQsslStruct(conn, "OpenSSL");

    return ssl != NULL && get_certificate(ssl) != NULL;
}
