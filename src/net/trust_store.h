/* The authorities that the system trusts. Reading them takes tens of milliseconds, too long for the
 * thread that renews; so they are read once, and again only when they change on disk. */
#ifndef PAWLI_NET_TRUST_STORE_H
#define PAWLI_NET_TRUST_STORE_H

#include <stdint.h>

/* What tells that a file or folder is another one than before. */
struct pawli_trust_store_mark {
    uint64_t inode;
    int64_t size;
    int64_t changed_ns;
};

/* Zero-initialised is "nothing read yet". One thread at a time. */
struct pawli_trust_store {
    void *store; /* OpenSSL's X509_STORE */
    struct pawli_trust_store_mark file;
    struct pawli_trust_store_mark folder;
};

/* The authorities as they are on disk now, valid until the next call: an X509_STORE; NULL: out of
 * memory, or OpenSSL has ended. */
void *pawli_trust_store_get(struct pawli_trust_store *roots);
void pawli_trust_store_destroy(struct pawli_trust_store *roots);

#endif
