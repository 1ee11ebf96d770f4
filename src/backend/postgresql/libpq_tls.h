/* Reads the state of libpq's TLS connections. libpq can use another major version of OpenSSL than
 * pawl, for example if only one of them comes from conda. Passing its objects to pawl's OpenSSL
 * would then crash. */
#ifndef PAWLI_BACKEND_POSTGRESQL_LIBPQ_TLS_H
#define PAWLI_BACKEND_POSTGRESQL_LIBPQ_TLS_H

#include <stdbool.h>

#include <libpq-fe.h>

/* Finds the OpenSSL that libpq uses. Call it before the other functions. */
void pawli_pg_tls_init(void);
/* Returns whether OpenSSL has decrypted input that libpq has not read yet. */
bool pawli_pg_tls_has_input(PGconn *conn);
bool pawli_pg_tls_has_client_certificate(PGconn *conn);

#endif
