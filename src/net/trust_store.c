/* OpenSSL locates the certificates through SSL_CERT_FILE, SSL_CERT_DIR or its built-in paths. */
#include "net/trust_store.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include <openssl/x509.h>

#include "net/openssl_guard.h"
#include "util/clock.h"

/* Returns all zeros if the path does not exist. */
static struct pawli_file_version file_version(const char *variable, const char *default_path)
{
    const char *path = secure_getenv(variable);
    struct stat st;

    if (stat(path != NULL ? path : default_path, &st) != 0)
        return (struct pawli_file_version){ 0 };
    return (struct pawli_file_version){
        .inode = st.st_ino,
        .size = st.st_size,
        .changed_ns = st.st_ctim.tv_sec * 1000 * PAWLI_NS_PER_MS + st.st_ctim.tv_nsec,
    };
}

static bool same_version(const struct pawli_file_version *a, const struct pawli_file_version *b)
{
    return a->inode == b->inode && a->size == b->size && a->changed_ns == b->changed_ns;
}

static void clear_cache(struct pawli_trust_store *roots)
{
    X509_STORE_free(roots->store);
    memset(roots, 0, sizeof *roots);
}

static void *reload_if_changed(struct pawli_trust_store *roots)
{
    struct pawli_file_version file;
    struct pawli_file_version dir;

    /* Stat before loading, so that a concurrent update triggers another reload. */
    file = file_version(X509_get_default_cert_file_env(), X509_get_default_cert_file());
    dir = file_version(X509_get_default_cert_dir_env(), X509_get_default_cert_dir());
    if (roots->store != NULL && same_version(&file, &roots->file) &&
        same_version(&dir, &roots->dir))
        return roots->store;
    /* Keep the cache if the files have disappeared, for example after chroot(). */
    if (roots->store != NULL && file.inode == 0 && dir.inode == 0)
        return roots->store;
    clear_cache(roots);
    roots->store = X509_STORE_new();
    if (roots->store == NULL)
        return NULL;
    /* On failure the store is empty, and certificate verification reports the error. */
    (void)X509_STORE_set_default_paths(roots->store);
    roots->file = file;
    roots->dir = dir;
    return roots->store;
}

void *pawli_trust_store_get(struct pawli_trust_store *roots)
{
    void *store;

    if (!pawli_openssl_enter())
        return NULL;
    store = reload_if_changed(roots);
    pawli_openssl_leave();
    return store;
}

void pawli_trust_store_destroy(struct pawli_trust_store *roots)
{
    if (roots->store == NULL || !pawli_openssl_enter())
        return;
    clear_cache(roots);
    pawli_openssl_leave();
}
