/* Converts a PostgreSQL address into libpq's connection settings (docs/urls.md, "PostgreSQL"). */
#ifndef PAWLI_BACKEND_POSTGRESQL_ADDRESS_H
#define PAWLI_BACKEND_POSTGRESQL_ADDRESS_H

#include <stddef.h>

#include <pawl.h>

#include "backend/url.h"
#include "net/endpoint.h"

/* Each parameter of the address, and the few settings that pawl always adds. */
#define PAWLI_PG_KEYWORDS_MAX (PAWLI_URL_PARAMS_MAX + 8)
/* A path that cannot exist. It keeps libpq from using a default file. */
#define PAWLI_PG_NO_FILE "/dev/null/none"

/* The hosts and settings with which libpq connects. The struct owns its strings. */
struct pawli_pg_address {
    /* Where to connect. For a Unix socket, the host is the socket's folder, and the port selects
     * the socket file in it. */
    struct pawli_endpoint endpoints[PAWLI_URL_ENDPOINTS_MAX];
    /* libpq's `host` for each endpoint. libpq checks the server's certificate against this name,
     * and looks it up in the password file. */
    const char *names[PAWLI_URL_ENDPOINTS_MAX];
    size_t n_endpoints;
    /* For PQconnectStartParams(). The caller adds host, hostaddr, port, user, password,
     * client_encoding and target_session_attrs, and enforces the connect timeout. */
    const char *keywords[PAWLI_PG_KEYWORDS_MAX];
    const char *values[PAWLI_PG_KEYWORDS_MAX];
    size_t n_keywords;
    /* The user name and the database, if a typing error may have put the password into them.
     * Messages must not show these. Ends with NULL. */
    const char *hidden_names[3];
};

/* Fills @address from the libpq and Npgsql parameters in @url, and marks them as used. @opts is the
 * result of pawli_url_apply_options(). Returns 0, PAWL_EURL or PAWL_ENOMEM. The caller must destroy
 * @address even after an error. */
int pawli_pg_address_init(struct pawli_pg_address *address, struct pawli_url *url,
                          const struct pawl_client_options *opts);
/* Passes the parameter @keyword on to libpq and marks it as used, unless pawl has already handled
 * it. Call it for each keyword that libpq knows. Returns 0 or PAWL_ENOMEM. */
int pawli_pg_address_pass_on(struct pawli_pg_address *address, struct pawli_url *url,
                             const char *keyword);
/* Frees the strings, and first wipes the values, which may be secret. Accepts a zeroed struct. */
void pawli_pg_address_destroy(struct pawli_pg_address *address);

#endif
