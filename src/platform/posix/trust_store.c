/* Loads the system's CA certificates on Linux and macOS. They are in one file and one directory,
 * whose paths the variables SSL_CERT_FILE and SSL_CERT_DIR can override. */
#include "platform/trust_store.h"

#include <dlfcn.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <openssl/ssl.h>

#include <pawl.h>

#include "platform/platform.h"

#ifdef __APPLE__
#define st_ctim st_ctimespec
#define secure_getenv(name) (issetugid() ? NULL : getenv(name))
#endif

#ifdef PAWLI_BUNDLED_OPENSSL

/* Looks for the system's CA file in the usual places. The default path of a bundled OpenSSL is of
 * no use, because it is that of the machine that built it. */
static const char *default_file(void)
{
    static const char *const files[] = {
        "/etc/ssl/certs/ca-certificates.crt",                /* Debian, Ubuntu, Alpine, Arch */
        "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem", /* Fedora, RHEL */
        "/etc/pki/tls/certs/ca-bundle.crt",                  /* older Fedora and RHEL */
        "/etc/ssl/ca-bundle.pem",                            /* SUSE */
    };

    for (size_t i = 0; i < sizeof files / sizeof files[0]; i++)
        if (pawli_is_regular_file(files[i]))
            return files[i];
    return "/etc/ssl/cert.pem"; /* macOS */
}

#define DEFAULT_FILE default_file()
#define DEFAULT_DIR "/etc/ssl/certs"
#define CONFIG_OPTIONS OPENSSL_INIT_NO_LOAD_CONFIG
#else
#define DEFAULT_FILE X509_get_default_cert_file()
#define DEFAULT_DIR X509_get_default_cert_dir()
#define CONFIG_OPTIONS OPENSSL_INIT_LOAD_CONFIG
#endif

uint64_t pawli_openssl_config_options(void)
{
    return CONFIG_OPTIONS;
}

pawli_function pawli_openssl_function(pawli_function of_library, const char *name,
                                      pawli_function own)
{
#ifdef PAWLI_BUNDLED_OPENSSL
    (void)of_library;
    (void)name;
    return own;
#else
    union {
        pawli_function function;
        void *address;
    } inside = { of_library }, found = { NULL };
    Dl_info info;
    void *library =
        dladdr(inside.address, &info) != 0 ? dlopen(info.dli_fname, RTLD_LAZY | RTLD_NOLOAD) : NULL;

    if (library != NULL) {
        found.address = dlsym(library, name); /* also searches the library's dependencies */
        (void)dlclose(library);
    }
    return found.address != NULL ? found.function : own;
#endif
}

static const char *choose_path(const char *variable, const char *default_path)
{
    const char *path = secure_getenv(variable);

    return path != NULL ? path : default_path;
}

const char *pawli_trust_store_file(void)
{
    return choose_path("SSL_CERT_FILE", DEFAULT_FILE);
}

/* Returns the inode, size and change time of @path, to detect a later change. All are 0 if the path
 * does not exist. */
static struct pawli_file_version file_version(const char *path)
{
    struct stat st;

    if (stat(path, &st) != 0)
        return (struct pawli_file_version){ 0 };
    return (struct pawli_file_version){
        .inode = st.st_ino,
        .size = st.st_size,
        .changed_ns = st.st_ctim.tv_sec * 1000 * PAWLI_NS_PER_MS + st.st_ctim.tv_nsec,
    };
}

int pawli_trust_store_load(struct pawli_trust_store *roots)
{
    const char *file_path = pawli_trust_store_file();
    const char *dir_path = choose_path("SSL_CERT_DIR", DEFAULT_DIR);
    /* Read the files' versions before loading them. If they change during the load, the next call
     * then sees a new version and loads them again. */
    struct pawli_file_version file = file_version(file_path);
    struct pawli_file_version dir = file_version(dir_path);

    if (roots->store != NULL && memcmp(&file, &roots->file, sizeof file) == 0 &&
        memcmp(&dir, &roots->dir, sizeof dir) == 0)
        return 0;
    /* Keep the loaded certificates if their files have disappeared, for example after chroot(). */
    if (roots->store != NULL && file.inode == 0 && dir.inode == 0)
        return 0;
    pawli_trust_store_clear(roots);
    roots->store = X509_STORE_new();
    if (roots->store == NULL)
        return PAWL_ENOMEM;
    /* Ignore failures here. Without CA certificates, verifying the server fails later and reports
     * the error. */
    (void)X509_STORE_load_file(roots->store, file_path);
    (void)X509_STORE_load_path(roots->store, dir_path);
    roots->file = file;
    roots->dir = dir;
    return 0;
}

void pawli_trust_store_attach(struct pawli_trust_store *roots, SSL_CTX *ctx)
{
    SSL_CTX_set1_cert_store(ctx, roots->store);
}

/* Always returns -1. On POSIX systems, OpenSSL verifies certificates synchronously, so there is
 * nothing to wait for. */
pawl_fd pawli_trust_store_pending_fd(SSL *ssl)
{
    (void)ssl;
    return -1;
}

void pawli_trust_store_clear(struct pawli_trust_store *roots)
{
    X509_STORE_free(roots->store);
    memset(roots, 0, sizeof *roots);
}
