/* Asks libpq about its connection parameters (see keywords.h). */
#include "backend/postgresql/keywords.h"

#include <stddef.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "backend/postgresql/address.h"
#include "backend/url.h"

int pawli_pg_keywords_check(const struct pawli_pg_address *address)
{
    PQconninfoOption *known = PQconninfoParse("", NULL);
    int rc = known != NULL ? 0 : PAWL_ENOMEM;

    for (size_t i = 0; rc == 0 && i < address->n_keywords; i++) {
        const PQconninfoOption *option = known;

        while (option->keyword != NULL && strcmp(option->keyword, address->keywords[i]) != 0)
            option++;
        if (option->keyword == NULL)
            rc = pawli_url_error(
                "libpq %d does not support %s; upgrade libpq, or remove the setting from the address and the environment",
                PQlibVersion() / 10000, address->keywords[i]);
    }
    PQconninfoFree(known);
    return rc;
}
