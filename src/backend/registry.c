/* Finds the backend for a URL. */
#include <string.h>

#include "backend/backend.h"
#include "backend/url.h"
#include "backends.h"

static const struct pawli_backend *const backends[] = {
    &pawli_redis_backend,     &pawli_redlock_backend, &pawli_memory_backend,
#ifdef PAWL_WITH_ETCD
    &pawli_etcd_backend,
#endif
#ifdef PAWL_WITH_ZOOKEEPER
    &pawli_zookeeper_backend,
#endif
};

/* The parser has validated the scheme. It is a backend's name, with an optional "+topology". */
const struct pawli_backend *pawli_backend_for(const struct pawli_url *url)
{
    for (size_t i = 0; i < sizeof backends / sizeof backends[0]; i++)
        if (strncmp(url->scheme, backends[i]->name, strlen(backends[i]->name)) == 0)
            return backends[i];
    return NULL;
}
