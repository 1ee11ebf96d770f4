/* Verifies TLS certificates on Windows. Windows decides whether it trusts the server's certificate
 * chain, and OpenSSL then checks the host name.
 *
 * Windows may have to download a root certificate, so it is asked on a helper thread while the TLS
 * handshake pauses. The event loop never blocks on that thread, and the connect timeout limits the
 * pause. */
#include "platform/trust_store.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "platform/platform.h"
#include "platform/windows/win32.h"

#include <wincrypt.h>

#include <openssl/ssl.h>

#define PENDING (-1)

/* One verification of a certificate chain. The connection and its helper thread each hold a
 * reference. It contains no OpenSSL objects, because that thread does not use OpenSSL. */
struct check {
    atomic_int refs;
    atomic_int result; /* PENDING, X509_V_OK or another X509_V_ code */
    struct pawli_wakeup finished;
    HCERTSTORE received; /* the certificates that the server sent */
    PCCERT_CONTEXT leaf;
};

static int check_index; /* index in an SSL object's ex_data at which its struct check is stored */

static void check_unref(struct check *check)
{
    if (check == NULL || atomic_fetch_sub(&check->refs, 1) != 1)
        return;
    pawli_wakeup_close(check->finished);
    (void)CertFreeCertificateContext(check->leaf);
    (void)CertCloseStore(check->received, 0);
    free(check);
}

static int verify_chain(const struct check *check)
{
    char *usage = szOID_PKIX_KP_SERVER_AUTH;
    CERT_CHAIN_PARA wanted = { .cbSize = sizeof wanted, .RequestedUsage.Usage = { 1, &usage } };
    SSL_EXTRA_CERT_CHAIN_POLICY_PARA server = { .cbSize = sizeof server,
                                                .dwAuthType = AUTHTYPE_SERVER };
    CERT_CHAIN_POLICY_PARA policy = { .cbSize = sizeof policy, .pvExtraPolicyPara = &server };
    CERT_CHAIN_POLICY_STATUS status = { .cbSize = sizeof status };
    PCCERT_CHAIN_CONTEXT chain;
    DWORD errors;
    BOOL checked;

    if (!CertGetCertificateChain(NULL, check->leaf, NULL, check->received, &wanted, 0, NULL,
                                 &chain))
        return X509_V_ERR_UNSPECIFIED;
    errors = chain->TrustStatus.dwErrorStatus;
    checked = CertVerifyCertificateChainPolicy(CERT_CHAIN_POLICY_SSL, chain, &policy, &status);
    CertFreeCertificateChain(chain);
    if ((errors & (CERT_TRUST_IS_UNTRUSTED_ROOT | CERT_TRUST_IS_PARTIAL_CHAIN)) != 0)
        return X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY;
    if ((errors & CERT_TRUST_IS_NOT_TIME_VALID) != 0)
        return X509_V_ERR_CERT_HAS_EXPIRED;
    return errors == 0 && checked && status.dwError == 0 ? X509_V_OK : X509_V_ERR_CERT_REJECTED;
}

static void *check_thread(void *arg)
{
    struct check *check = arg;

    atomic_store(&check->result, verify_chain(check));
    pawli_wakeup_signal(check->finished);
    check_unref(check);
    return NULL;
}

static bool add_certificate(struct check *check, X509 *certificate, PCCERT_CONTEXT *ret_added)
{
    unsigned char *der = NULL;
    int len = i2d_X509(certificate, &der);
    bool added =
        len > 0 && CertAddEncodedCertificateToStore(check->received, X509_ASN_ENCODING, der,
                                                    (DWORD)len, CERT_STORE_ADD_ALWAYS, ret_added);

    OPENSSL_free(der);
    return added;
}

/* Starts a helper thread that verifies the server's certificate chain, and attaches its state to
 * @ssl. Returns false if memory or another resource runs out. */
static bool start_check(SSL *ssl, X509_STORE_CTX *peer)
{
    STACK_OF(X509) *others = X509_STORE_CTX_get0_untrusted(peer);
    struct check *check = calloc(1, sizeof *check);
    struct pawli_thread thread;
    bool ok;

    if (check == NULL)
        return false;
    check->refs = 1;
    check->result = PENDING;
    check->received = CertOpenStore(CERT_STORE_PROV_MEMORY, 0, 0, 0, NULL);
    ok = pawli_wakeup_open(&check->finished) == 0 && check->received != NULL &&
         add_certificate(check, X509_STORE_CTX_get0_cert(peer), &check->leaf);
    for (int i = 0; ok && i < sk_X509_num(others); i++)
        ok = add_certificate(check, sk_X509_value(others, i), NULL);
    if (ok && SSL_set_ex_data(ssl, check_index, check) == 1) {
        check->refs++;
        ok = pawli_thread_start(check_thread, check, &thread) == 0;
        if (ok) {
            pawli_thread_detach(thread);
            return true;
        }
    }
    check_unref(check);
    return false;
}

/* Runs OpenSSL's own checks, such as that of the host name. Windows has already accepted the
 * server's certificate, so that is made the only trusted one. */
static int verify_leaf(X509_STORE_CTX *peer, PCCERT_CONTEXT accepted)
{
    const unsigned char *der = accepted->pbCertEncoded;
    X509 *leaf = d2i_X509(NULL, &der, (long)accepted->cbCertEncoded);
    int added = leaf != NULL && X509_STORE_add_cert(X509_STORE_CTX_get0_store(peer), leaf) == 1;

    X509_free(leaf);
    X509_STORE_CTX_set0_untrusted(peer, NULL);
    X509_STORE_CTX_set_flags(peer, X509_V_FLAG_PARTIAL_CHAIN);
    return added && X509_verify_cert(peer) == 1;
}

static int verify_server(X509_STORE_CTX *peer, void *arg)
{
    SSL *ssl = X509_STORE_CTX_get_ex_data(peer, SSL_get_ex_data_X509_STORE_CTX_idx());
    const struct check *check = SSL_get_ex_data(ssl, check_index);
    int result = check != NULL ? atomic_load(&check->result) : PENDING;

    (void)arg;
    if (check == NULL && !start_check(ssl, peer))
        result = X509_V_ERR_OUT_OF_MEM;
    if (result == PENDING)
        return SSL_set_retry_verify(ssl);
    if (result == X509_V_OK)
        return verify_leaf(peer, check->leaf);
    X509_STORE_CTX_set_error(peer, result);
    return 0;
}

static void on_ssl_freed(void *ssl, void *check, CRYPTO_EX_DATA *data, int index, long n, void *arg)
{
    (void)ssl, (void)data, (void)index, (void)n, (void)arg;
    check_unref(check);
}

static void register_check_index(void)
{
    check_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, on_ssl_freed);
}

/* Frees OpenSSL's per-thread state when a thread exits. A statically linked OpenSSL does not notice
 * that by itself, and would leak the state. */
BOOL WINAPI DllMain(HINSTANCE module, DWORD reason, void *reserved);
BOOL WINAPI DllMain(HINSTANCE module, DWORD reason, void *reserved)
{
    (void)module, (void)reserved;
    if (reason == DLL_THREAD_DETACH)
        OPENSSL_thread_stop();
    return TRUE;
}

/* Never load OpenSSL's configuration file on Windows. Another user may be able to create its
 * folder, and so control the configuration of this process. */
uint64_t pawli_openssl_config_options(void)
{
    return OPENSSL_INIT_NO_LOAD_CONFIG;
}

pawli_function pawli_openssl_function(pawli_function of_library, const char *name,
                                      pawli_function own)
{
    (void)of_library;
    (void)name;
    return own;
}

int pawli_trust_store_load(struct pawli_trust_store *roots)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    (void)roots;
    pawli_once(&once, register_check_index);
    return check_index < 0 ? PAWL_ENOMEM : 0;
}

void pawli_trust_store_attach(struct pawli_trust_store *roots, SSL_CTX *ctx)
{
    (void)roots;
    SSL_CTX_set_cert_verify_callback(ctx, verify_server, NULL);
}

pawl_fd pawli_trust_store_pending_fd(SSL *ssl)
{
    const struct check *check = SSL_get_ex_data(ssl, check_index);

    return check->finished.fd;
}

void pawli_trust_store_clear(struct pawli_trust_store *roots)
{
    (void)roots;
}

const char *pawli_trust_store_file(void)
{
    return NULL;
}
