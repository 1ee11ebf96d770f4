/* Implements the URL parameter address_map. Servers and sentinels may announce addresses that the
 * client cannot reach, for example behind NAT. The map translates them into addresses that work. */
#ifndef PAWLI_REDIS_CONN_ADDRESS_MAP_H
#define PAWLI_REDIS_CONN_ADDRESS_MAP_H

#include <stddef.h>

#include "net/endpoint.h"

#define PAWLI_MAPPINGS_MAX 16

struct pawli_address_map {
    struct pawli_mapping {
        /* Port 0 in `from` matches any port. Port 0 in `to` keeps the announced port. */
        struct pawli_endpoint from, to;
    } mappings[PAWLI_MAPPINGS_MAX];
    size_t n;
};

/* Rewrites @address with the first mapping that matches it, if there is one. */
void pawli_address_map_apply(const struct pawli_address_map *map, struct pawli_endpoint *address);

#endif
