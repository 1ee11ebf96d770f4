/* Parses the URL parameters that all Redis topologies share. */
#include "backend/redis/topology/topology.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "backend/backend.h"
#include "backend/redis/conn/address_map.h"
#include "backend/redis/conn/connection.h"
#include "backend/url.h"
#include "net/endpoint.h"
#include "platform/libc.h"

#define ACKS_MAX 64

static int take_address_map(struct pawli_url *url, struct pawli_address_map *map)
{
    const char *value = pawli_url_take(url, "address_map");
    char *copy = strdup(value != NULL ? value : "");
    bool valid = true;

    if (copy == NULL)
        return PAWL_ENOMEM;
    for (char *rest = copy; valid && rest != NULL && *rest != '\0'; map->n++) {
        char *to = strsep(&rest, ",;");
        char *from = strsep(&to, "=");

        valid = map->n < PAWLI_MAPPINGS_MAX && to != NULL &&
                pawli_endpoint_parse(from, 0, &map->mappings[map->n].from) == NULL &&
                pawli_endpoint_parse(to, 0, &map->mappings[map->n].to) == NULL;
    }
    free(copy);
    return valid
               ? 0
               : pawli_url_error(
                     "address_map must be up to 16 pairs host[:port]=host[:port], separated by commas or semicolons");
}

int pawli_topology_configure(struct pawli_url *url, const struct pawli_store_env *env,
                             struct pawli_conn_config *config, struct pawli_address_map *map)
{
    *config = (struct pawli_conn_config){ .loop = env->loop,
                                          .opts = env->options,
                                          .env = env,
                                          .credentials = env->credentials,
                                          .use_tls = url->tls,
                                          .address_map = map,
                                          .safety_warnings = true,
                                          .log = env->log,
                                          .log_arg = env->arg };
    if (pawli_url_take_int(url, "replica_acks", ACKS_MAX, &config->replica_acks) < 0 ||
        pawli_url_take_int(url, "db", INT32_MAX, &config->db) < 0 ||
        pawli_url_take_bool(url, "safety_warnings", &config->safety_warnings) < 0)
        return PAWL_EURL;
    return take_address_map(url, map);
}
