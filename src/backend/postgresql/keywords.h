/* Matches an address with the connection parameters that the installed libpq knows. */
#ifndef PAWLI_BACKEND_POSTGRESQL_KEYWORDS_H
#define PAWLI_BACKEND_POSTGRESQL_KEYWORDS_H

#include "backend/postgresql/address.h"

/* Fails if the installed libpq is too old for one of the address's settings. Without this check,
 * the client would open successfully and then fail at every login. */
int pawli_pg_keywords_check(const struct pawli_pg_address *address);

#endif
