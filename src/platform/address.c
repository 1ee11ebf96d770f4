/* Resolves and formats socket addresses. One file serves all platforms, because POSIX and Windows
 * have the same functions for this. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifdef _WIN32
#include "platform/windows/win32.h"
#else
#include <arpa/inet.h>
#include <netdb.h>
#include <sys/socket.h>
#include <sys/un.h>
#endif

#include "platform/platform.h"

static bool is_not_found(int error)
{
#ifdef EAI_NODATA
    if (error == EAI_NODATA)
        return true;
#endif
    return error == EAI_NONAME;
}

static void describe_error(int error, char ret_text[PAWLI_ERROR_TEXT_LEN])
{
#ifdef _WIN32
    (void)pawli_error_text(error, ret_text);
#else
    if (error == EAI_SYSTEM)
        (void)pawli_error_text(pawli_last_error(), ret_text);
    else
        (void)snprintf(ret_text, PAWLI_ERROR_TEXT_LEN, "%s", gai_strerror(error));
#endif
}

/* Copies the result of getaddrinfo() into a single allocation, and frees @list. Returns NULL if
 * memory runs out. */
static struct pawli_address *convert_list(struct addrinfo *list)
{
    const struct addrinfo *info = list;
    struct pawli_address *addresses;
    size_t n = 1;

    for (; info->ai_next != NULL; info = info->ai_next)
        n++;
    addresses = calloc(n, sizeof *addresses);
    info = list;
    for (size_t i = 0; addresses != NULL && i < n; i++, info = info->ai_next) {
        addresses[i].next = i + 1 < n ? &addresses[i + 1] : NULL;
        addresses[i].len = info->ai_addrlen;
        memcpy(addresses[i].bytes, info->ai_addr, info->ai_addrlen);
    }
    freeaddrinfo(list);
    return addresses;
}

void pawli_address_lookup(const char *host, uint16_t port, bool numeric,
                          struct pawli_lookup *ret_lookup)
{
    struct addrinfo hints = { .ai_flags =
                                  AI_NUMERICSERV | (numeric ? AI_NUMERICHOST : AI_ADDRCONFIG),
                              .ai_socktype = SOCK_STREAM };
    struct addrinfo *list = NULL;
    char service[8];
    int error;

    (void)snprintf(service, sizeof service, "%u", (unsigned)port);
    error = getaddrinfo(host, service, &hints, &list);
    /* If the name was not found, try again without AI_ADDRCONFIG. That flag ignores the loopback
     * interface, so on an IPv6-only host it hides names that resolve to 127.0.0.1. */
    hints.ai_flags = AI_NUMERICSERV;
    if (!numeric && is_not_found(error))
        error = getaddrinfo(host, service, &hints, &list);
    *ret_lookup = (struct pawli_lookup){ .not_found = is_not_found(error) };
    if (error == 0)
        ret_lookup->addresses = convert_list(list);
    if (ret_lookup->addresses == NULL)
        describe_error(error != 0 ? error : EAI_MEMORY, ret_lookup->reason);
}

void pawli_address_of_path(const char *path, struct pawli_address *ret_address)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };

    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s", path);
    *ret_address = (struct pawli_address){ .len = sizeof address };
    memcpy(ret_address->bytes, &address, sizeof address);
}

bool pawli_address_host(const struct pawli_address *address, char *ret_host, size_t size)
{
    return getnameinfo((const void *)address->bytes, (socklen_t)address->len, ret_host,
                       (unsigned)size, NULL, 0, NI_NUMERICHOST) == 0;
}

size_t pawli_parse_ip(const char *text, unsigned char ret_bytes[16])
{
    if (inet_pton(AF_INET, text, ret_bytes) == 1)
        return 4;
    return inet_pton(AF_INET6, text, ret_bytes) == 1 ? 16 : 0;
}
