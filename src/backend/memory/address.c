/* The scheme memory://, for locks that exist only inside one process. */
#include <string.h>

#include "backend/scheme.h"
#include "backend/url.h"
#include "util/text.h"

/* Parses the NAME in memory://NAME, which may be empty, and stores it as the URL's host. */
static int parse_store_name(struct pawli_url *url, char *name, char *path)
{
    size_t len = strlen(name);

    if ((path != NULL && path[0] != '\0') || strspn(name, PAWLI_UNRESERVED) != len ||
        len >= sizeof url->endpoints[0].host)
        return pawli_url_error(
            "use memory:// or memory://NAME, with up to 255 letters, digits and -._~ in NAME");
    memcpy(url->endpoints[0].host, name, len + 1);
    url->n_endpoints = len > 0 ? 1 : 0;
    return 0;
}

const struct pawli_scheme pawli_memory_schemes[] = {
    {
        .name = "memory",
        .form = "memory://[NAME]",
        .parse_location = parse_store_name,
    },
    { 0 },
};
