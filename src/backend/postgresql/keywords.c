/* Asks libpq about its connection parameters (see keywords.h). */
#include "backend/postgresql/keywords.h"

#include <stdbool.h>
#include <stddef.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "backend/postgresql/address.h"
#include "backend/url.h"

#define INVALID_PORT "pawl-probe"

static int check_known(const PQconninfoOption *known, const char *keyword)
{
    for (; known->keyword != NULL; known++)
        if (strcmp(known->keyword, keyword) == 0)
            return 0;
    return pawli_url_error(
        "libpq %d does not support %s; upgrade libpq, or remove the setting from the address and the environment",
        PQlibVersion() / 10000, keyword);
}

/* Returns whether libpq accepts the values of the first @count settings. libpq checks values only
 * when it connects, and the port last, so an invalid port stops it before it opens a socket. */
static bool accepts_values(const struct pawli_pg_address *address, size_t count)
{
    enum { N_OWN = 4 };
    const char *keywords[N_OWN + PAWLI_PG_KEYWORDS_MAX + 1] = { "host", "hostaddr", "port",
                                                                "password" };
    const char *values[N_OWN + PAWLI_PG_KEYWORDS_MAX + 1] = { "none", "none", INVALID_PORT,
                                                              "none" };
    PGconn *conn;
    bool is_accepted;

    memcpy(keywords + N_OWN, address->keywords, count * sizeof *keywords);
    memcpy(values + N_OWN, address->values, count * sizeof *values);
    conn = PQconnectStartParams(keywords, values, 0);
    is_accepted = conn == NULL || strstr(PQerrorMessage(conn), INVALID_PORT) != NULL;
    PQfinish(conn);
    return is_accepted;
}

int pawli_pg_keywords_complete(struct pawli_pg_address *address, struct pawli_url *url)
{
    PQconninfoOption *known = PQconninfoParse("", NULL);
    size_t n_checked = address->n_keywords; /* address.c has checked these values */
    int rc = known != NULL ? 0 : PAWL_ENOMEM;

    for (size_t i = 0; rc == 0 && i < n_checked; i++)
        rc = check_known(known, address->keywords[i]);
    for (size_t i = 0; rc == 0 && known[i].keyword != NULL; i++)
        rc = pawli_pg_address_pass_on(address, url, known[i].keyword);
    PQconninfoFree(known);
    /* libpq's own error is not shown, because it quotes the value, which may hold a password. */
    for (size_t i = n_checked; rc == 0 && i < address->n_keywords; i++)
        if (!accepts_values(address, i + 1) && accepts_values(address, i))
            rc = pawli_url_error("libpq rejects the value of %s", address->keywords[i]);
    /* A libpq that does not know this parameter speaks only the oldest protocol, so it obeys it. */
    (void)pawli_url_take(url, "max_protocol_version");
    return rc;
}
