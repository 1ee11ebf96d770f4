/* Makes fork() wait for pawl's threads that are inside OpenSSL or getaddrinfo(), and exit() for
 * those inside OpenSSL. A mutex held in those libraries during fork() would never be released in
 * the child. And if the application also uses OpenSSL, exit() frees its global state while our
 * threads still run, which would crash a handshake. Any number of threads can be inside. Calls must
 * not nest. */
#ifndef PAWLI_NET_GUARD_H
#define PAWLI_NET_GUARD_H

#include <stdbool.h>

/* Initializes OpenSSL. fork() does not wait for the initialization, so call this on the
 * application's thread before starting a thread that uses OpenSSL. Otherwise the application could
 * fork in the middle of it. */
void pawli_openssl_init(void);
/* Call this before using OpenSSL, so that fork() and exit() wait until pawli_openssl_leave(). The
 * first call initializes OpenSSL. Returns false if OpenSSL has been shut down. In that case, do not
 * use it and do not call pawli_openssl_leave(). */
bool pawli_openssl_enter(void);
void pawli_openssl_leave(void);

/* Installs the fork handlers. Call it before starting a thread that calls pawli_dns_enter(), so
 * that a fork() right afterwards already waits for that thread. */
void pawli_guard_init(void);
void pawli_dns_enter(void);
void pawli_dns_leave(void);

#endif
