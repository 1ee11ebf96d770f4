/* The address of a server, before name resolution. */
#ifndef PAWLI_NET_ENDPOINT_H
#define PAWLI_NET_ENDPOINT_H

#include <stdbool.h>
#include <stdint.h>

struct pawli_endpoint {
    char host[256]; /* host name, IP address without brackets, or absolute path of a Unix socket */
    uint16_t port;
};

static inline bool pawli_endpoint_is_unix(const struct pawli_endpoint *endpoint)
{
    return endpoint->host[0] == '/';
}

#endif
