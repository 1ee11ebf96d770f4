/* Whether OpenSSL may be called. Where the program uses it as well, it frees its tables in exit(),
 * while threads of ours go on: unguarded, one exit in ten during a handshake ended in a crash. */
#ifndef PAWLI_NET_OPENSSL_GUARD_H
#define PAWLI_NET_OPENSSL_GUARD_H

#include <stdbool.h>

/* Round all that calls it. False: it has ended, for good; then there is nothing to leave. */
bool pawli_openssl_enter(void);
void pawli_openssl_leave(void);

#endif
