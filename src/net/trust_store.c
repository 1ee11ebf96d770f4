/* See roots.h. Where the authorities are is OpenSSL's business: SSL_CERT_FILE and SSL_CERT_DIR, or
 * what it was built with. */
#include "net/trust_store.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <openssl/x509.h>

#include "net/openssl_guard.h"
#include "util/clock.h"

/* All zero if there is none. */
static struct pawli_trust_store_mark mark_of(const char *variable, const char *usual)
{
    const char *path = secure_getenv(variable);
    struct stat st;

    if (stat(path != NULL ? path : usual, &st) != 0)
        return (struct pawli_trust_store_mark){ 0 };
    return (struct pawli_trust_store_mark){
        .inode = st.st_ino,
        .size = st.st_size,
        .changed_ns = st.st_ctim.tv_sec * 1000 * PAWLI_NS_PER_MS + st.st_ctim.tv_nsec,
    };
}

static bool same(const struct pawli_trust_store_mark *a, const struct pawli_trust_store_mark *b)
{
    return a->inode == b->inode && a->size == b->size && a->changed_ns == b->changed_ns;
}

static void forget(struct pawli_trust_store *roots)
{
    X509_STORE_free(roots->store);
    memset(roots, 0, sizeof *roots);
}

static void *look(struct pawli_trust_store *roots)
{
    struct pawli_trust_store_mark file;
    struct pawli_trust_store_mark folder;

    /* Before reading: what changes meanwhile is read again the next time. */
    file = mark_of(X509_get_default_cert_file_env(), X509_get_default_cert_file());
    folder = mark_of(X509_get_default_cert_dir_env(), X509_get_default_cert_dir());
    if (roots->store != NULL && same(&file, &roots->file) && same(&folder, &roots->folder))
        return roots->store;
    /* Gone, as after a chroot(): what was read is better than nobody to trust. */
    if (roots->store != NULL && file.inode == 0 && folder.inode == 0)
        return roots->store;
    forget(roots);
    roots->store = X509_STORE_new();
    if (roots->store == NULL)
        return NULL;
    /* Without any, all certificates are refused, with the reason. */
    (void)X509_STORE_set_default_paths(roots->store);
    roots->file = file;
    roots->folder = folder;
    return roots->store;
}

void *pawli_trust_store_get(struct pawli_trust_store *roots)
{
    void *store;

    if (!pawli_openssl_enter())
        return NULL;
    store = look(roots);
    pawli_openssl_leave();
    return store;
}

void pawli_trust_store_destroy(struct pawli_trust_store *roots)
{
    if (roots->store == NULL || !pawli_openssl_enter())
        return;
    forget(roots);
    pawli_openssl_leave();
}
