/* Redlock URLs. They accept the parameters of Redis URLs. */
#include "backend/redis/address.h"
#include "backend/scheme.h"

const struct pawli_scheme pawli_redlock_schemes[] = {
    {
        .name = "redlock",
        .tls_name = "redlocks",
        .form = "redlock[s]://[user:password@]host[:port],...[/db]",
        .port = PAWLI_REDIS_PORT,
        .parse_location = pawli_redis_parse_hosts_and_db,
        .dialect = &pawli_redis_dialect,
    },
    { 0 },
};
