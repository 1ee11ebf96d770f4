/* Matches an address with the connection parameters that the installed libpq knows. */
#ifndef PAWLI_BACKEND_POSTGRESQL_KEYWORDS_H
#define PAWLI_BACKEND_POSTGRESQL_KEYWORDS_H

#include "backend/postgresql/address.h"
#include "backend/url.h"

/* Adds to @address the remaining parameters of @url that libpq knows. Fails if libpq is too old for
 * a setting or rejects its value: the client would otherwise open, and then fail at every login.
 * Returns 0, PAWL_EURL or PAWL_ENOMEM. */
int pawli_pg_keywords_complete(struct pawli_pg_address *address, struct pawli_url *url);

#endif
