/* The URL parameter address_map: replaces the addresses that sentinels and cluster nodes announce.
 */
#ifndef PAWLI_REDIS_TOPOLOGY_ADDRESS_MAP_H
#define PAWLI_REDIS_TOPOLOGY_ADDRESS_MAP_H

#include "backend/url.h"

#define PAWLI_MAPPINGS_MAX 16
#define PAWLI_ANNOUNCED_BY(who)                                                                    \
    " (" who                                                                                       \
    " announced this address: wait for a failover, or set address_map if it cannot work from here)"

struct pawli_address_map {
    struct pawli_mapping {
        struct pawli_endpoint from, to; /* a port of 0 matches any port, or keeps it */
    } mappings[PAWLI_MAPPINGS_MAX];
    size_t n;
};

/* @map must be zeroed. Returns 0, PAWL_EURL or PAWL_ENOMEM. */
int pawli_address_map_take(struct pawli_url *url, struct pawli_address_map *map);
void pawli_address_map_apply(const struct pawli_address_map *map, struct pawli_endpoint *address);

#endif
