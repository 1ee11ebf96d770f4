/* Translates the addresses that servers announce. See address_map.h. */
#include "backend/redis/conn/address_map.h"

#include <string.h>

#include "net/endpoint.h"
#include "platform/libc.h"

void pawli_address_map_apply(const struct pawli_address_map *map, struct pawli_endpoint *address)
{
    for (const struct pawli_mapping *mapping = map->mappings; mapping < map->mappings + map->n;
         mapping++) {
        if (strcasecmp(mapping->from.host, address->host) != 0 ||
            (mapping->from.port != 0 && mapping->from.port != address->port))
            continue;
        memcpy(address->host, mapping->to.host, sizeof address->host);
        if (mapping->to.port != 0)
            address->port = mapping->to.port;
        return;
    }
}
