/* The URL parameter address_map: replaces the addresses that servers and sentinels announce. */
#ifndef PAWLI_REDIS_CONN_ADDRESS_MAP_H
#define PAWLI_REDIS_CONN_ADDRESS_MAP_H

#include <stddef.h>

#include "net/endpoint.h"

#define PAWLI_MAPPINGS_MAX 16

struct pawli_address_map {
    struct pawli_mapping {
        struct pawli_endpoint from, to; /* a port of 0 matches any port, or keeps it */
    } mappings[PAWLI_MAPPINGS_MAX];
    size_t n;
};

void pawli_address_map_apply(const struct pawli_address_map *map, struct pawli_endpoint *address);

#endif
