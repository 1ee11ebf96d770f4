/* Cache of the system CA certificates. Loading them blocks the loop for tens of milliseconds, so
 * they are reloaded only when they change on disk. */
#ifndef PAWLI_NET_TRUST_STORE_H
#define PAWLI_NET_TRUST_STORE_H

#include <stdint.h>

/* Identifies one version of a file or directory. */
struct pawli_file_version {
    uint64_t inode;
    int64_t size;
    int64_t changed_ns;
};

/* A zero-initialized cache is empty. Not thread-safe. */
struct pawli_trust_store {
    void *store; /* OpenSSL's X509_STORE */
    struct pawli_file_version file;
    struct pawli_file_version dir;
};

/* Returns an X509_STORE that is valid until the next call, or NULL if out of memory or after
 * OpenSSL has been shut down. */
void *pawli_trust_store_get(struct pawli_trust_store *roots);
void pawli_trust_store_destroy(struct pawli_trust_store *roots);

#endif
