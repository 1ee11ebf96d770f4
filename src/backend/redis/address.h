/* The parts of Redis addresses that Redlock shares. */
#ifndef PAWLI_BACKEND_REDIS_ADDRESS_H
#define PAWLI_BACKEND_REDIS_ADDRESS_H

#include "backend/scheme.h"
#include "backend/url.h"

#define PAWLI_REDIS_PORT 6379

extern const struct pawli_dialect pawli_redis_dialect;

/* A parse_location for "host,host/db". The database becomes the parameter db. */
int pawli_redis_parse_hosts_and_db(struct pawli_url *url, char *hosts, char *path);

#endif
