/* Finds the backend for a URL. */
#include "backend/registry.h"

#include <string.h>
#include <strings.h>

#include "backend/redis/backend.h"

static const struct pawli_backend *const backends[] = {
    &pawli_redis_backend,
};

static bool serves(const struct pawli_backend *backend, const char *url, size_t scheme_len)
{
    const char *const *scheme;

    for (scheme = backend->schemes; *scheme != NULL; scheme++)
        if (strlen(*scheme) == scheme_len && strncasecmp(*scheme, url, scheme_len) == 0)
            return true;
    return false;
}

const struct pawli_backend *pawli_backend_for(const char *url)
{
    const char *end = strstr(url, "://");
    size_t i;

    if (end == NULL)
        return NULL;
    for (i = 0; i < sizeof backends / sizeof backends[0]; i++)
        if (serves(backends[i], url, (size_t)(end - url)))
            return backends[i];
    return NULL;
}
