/* Lets the libpq in the self-contained libraries use the system's root certificates. Their OpenSSL
 * knows no place for those, and on Windows they are not in a file. tools/dist/libpq.py makes libpq
 * call this function. The system's libpq never calls it. */
#include <openssl/err.h>
#include <openssl/ssl.h>

#include "platform/platform.h"
#include "platform/trust_store.h"

/* Returns 1, or 0 if out of memory, like SSL_CTX_set_default_verify_paths(), which it replaces. It
 * runs in PQconnectPoll(), and so between pawli_openssl_enter() and pawli_openssl_leave(). */
int pawli_pg_use_system_roots(SSL_CTX *ctx);

int pawli_pg_use_system_roots(SSL_CTX *ctx)
{
    /* libpq does not say which client is connecting, so they all share one cache. */
    static struct pawli_mutex mutex = PAWLI_MUTEX_INIT;
    static struct pawli_trust_store roots;
    int rc;

    pawli_mutex_lock(&mutex);
    rc = pawli_trust_store_load(&roots);
    if (rc == 0)
        pawli_trust_store_attach(&roots, ctx);
    pawli_mutex_unlock(&mutex);
    ERR_clear_error(); /* ignore unreadable system certificates */
    return rc == 0;
}
