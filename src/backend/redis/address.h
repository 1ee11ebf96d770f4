/* The parts of Redis addresses that Redlock shares. */
#ifndef PAWLI_BACKEND_REDIS_ADDRESS_H
#define PAWLI_BACKEND_REDIS_ADDRESS_H

#include "backend/scheme.h"
#include "backend/url.h"

#define PAWLI_REDIS_PORT 6379

extern const struct pawli_dialect pawli_redis_dialect;

/* Parses the part "host,host/db" of a URL, and stores the database number as the parameter "db".
 * For use as pawli_scheme.parse_location. */
int pawli_redis_parse_hosts_and_db(struct pawli_url *url, char *hosts, char *path);

#endif
