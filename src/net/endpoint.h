/* The address of a server, before name resolution. */
#ifndef PAWLI_NET_ENDPOINT_H
#define PAWLI_NET_ENDPOINT_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include "platform/platform.h"

struct pawli_endpoint {
    char host[256]; /* host name, IP address without brackets, or absolute path of a Unix socket */
    uint16_t port;
    /* The host came from a bare word in a connection string, which may be a misplaced password.
     * Messages hide it until DNS has resolved it. */
    bool may_be_secret;
};

static inline bool pawli_endpoint_is_unix(const struct pawli_endpoint *endpoint)
{
    return endpoint->host[0] == '/';
}

static inline bool pawli_endpoint_is_ip(const struct pawli_endpoint *endpoint)
{
    unsigned char bytes[16];

    return pawli_parse_ip(endpoint->host, bytes) != 0;
}

static inline bool pawli_endpoint_equal(const struct pawli_endpoint *a,
                                        const struct pawli_endpoint *b)
{
    return a->port == b->port && strcmp(a->host, b->host) == 0;
}

#endif
