/* Lets the libpq that is bundled in pawl's self-contained libraries use the system's root
 * certificates. The bundled OpenSSL does not know where the system keeps them, and on Windows they
 * are not in a file. tools/dist/libpq.py patches libpq to call the function below. The system's
 * libpq never calls it. */
#include <openssl/err.h>
#include <openssl/ssl.h>

#include "platform/platform.h"
#include "platform/trust_store.h"

/* Adds the system's root certificates to `ctx`, in place of SSL_CTX_set_default_verify_paths().
 * Returns 1, or 0 if out of memory. It runs inside PQconnectPoll(), whose caller has already called
 * pawli_openssl_enter(). */
int pawli_pg_use_system_roots(SSL_CTX *ctx);

int pawli_pg_use_system_roots(SSL_CTX *ctx)
{
    /* libpq does not say which pawl client is connecting, so all clients share one cache of the
     * roots. */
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
