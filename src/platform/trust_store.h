/* Verification of server certificates against the system's trust store. Call these functions
 * between pawli_openssl_enter() and pawli_openssl_leave(). */
#ifndef PAWLI_PLATFORM_TRUST_STORE_H
#define PAWLI_PLATFORM_TRUST_STORE_H

#include <stdint.h>

#include <pawl.h>

#include "platform/platform.h"

struct ssl_ctx_st;
struct ssl_st;

/* Identifies one version of a file or directory. */
struct pawli_file_version {
    uint64_t inode;
    int64_t size;
    int64_t changed_ns;
};

/* Cache for systems that keep their CA certificates in files. Loading them blocks the loop for tens
 * of milliseconds, so they are reloaded only when they change. A zero-initialized cache is empty.
 * Not thread-safe. */
struct pawli_trust_store {
    struct x509_store_st *store;
    struct pawli_file_version file;
    struct pawli_file_version dir;
};

/* Returns the options for OPENSSL_init_ssl() that select the system's configuration, if any. */
uint64_t pawli_openssl_config_options(void);

typedef void (*pawli_function)(void);
/* Returns the function @name of the OpenSSL that another library uses. @of_library is any function
 * of that library, and @own is the function @name of pawl's OpenSSL, which is the result if no
 * other is found. May be called at any time. */
pawli_function pawli_openssl_function(pawli_function of_library, const char *name,
                                      pawli_function own);

/* Returns the path of the system's CA file, or NULL on Windows. May be called at any time. */
const char *pawli_trust_store_file(void);

/* Loads the system's CA certificates into @roots, unless their files are unchanged since the last
 * load. Returns 0 or PAWL_ENOMEM. */
int pawli_trust_store_load(struct pawli_trust_store *roots);
/* Makes @ctx verify against the trust store, which must be loaded. */
void pawli_trust_store_attach(struct pawli_trust_store *roots, struct ssl_ctx_st *ctx);
/* After SSL_ERROR_WANT_RETRY_VERIFY, returns a descriptor that becomes readable when the handshake
 * can continue. @ssl owns it. */
pawl_fd pawli_trust_store_pending_fd(struct ssl_st *ssl);
void pawli_trust_store_clear(struct pawli_trust_store *roots);

#endif
