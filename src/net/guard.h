/* Makes fork() and exit() wait for our threads that are inside OpenSSL or getaddrinfo(). A lock
 * held there during fork() would never be released in the child. And if the application also uses
 * OpenSSL, exit() frees its global state while our threads still run, which would crash a
 * handshake. Any number of threads can be inside. Calls must not nest. */
#ifndef PAWLI_NET_GUARD_H
#define PAWLI_NET_GUARD_H

#include <stdbool.h>

/* Initialization is not guarded. Call this before starting a thread that uses OpenSSL, so that the
 * caller can fork at once. */
void pawli_openssl_init(void);
/* The first call initializes OpenSSL. Returns false if it has been shut down: do not use it or call
 * leave. */
bool pawli_openssl_enter(void);
void pawli_openssl_leave(void);

/* Call this before starting a thread that enters, for the same reason. */
void pawli_guard_init(void);
void pawli_dns_enter(void);
void pawli_dns_leave(void);

#endif
