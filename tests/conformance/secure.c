/*
 * TLS, and secrets in files and variables whose names are not ASCII. These cases use the servers of
 * secure_server.py instead of the store, and are skipped without them.
 */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifdef _WIN32
#include <windows.h>
#endif

#include "fixture.h"

#define PATH_SIZE 512
#define SERVER getenv("PAWL_TEST_SECURE_URL")
#define STRANGER getenv("PAWL_TEST_STRANGER_URL") /* has a certificate of another CA */
#define PASSWORD "pässwort-密码"

static const char *file_in_folder(const char *file, char ret_path[PATH_SIZE])
{
    const char *folder = getenv("PAWL_TEST_SECURE_FOLDER");

    if (folder == NULL)
        skip();
    (void)snprintf(ret_path, PATH_SIZE, "%s/%s", folder, file);
    return ret_path;
}

/* Options that the server accepts. */
static struct pawl_client_options secure_options(void)
{
    static char ca[PATH_SIZE], cert[PATH_SIZE], key[PATH_SIZE];

    return (struct pawl_client_options){ PAWL_SIZE,
                                         .connect_timeout_ms = TIMEOUT_MS,
                                         .command_timeout_ms = 5000,
                                         .ca_file = file_in_folder("根证书.crt", ca),
                                         .cert_file = file_in_folder("证书.crt", cert),
                                         .key_file = file_in_folder("schlüssel.key", key) };
}

static char detail[256];

/* Returns the result of the first connection attempt. After a success it also checks that a lock
 * works. */
static int try_connect(const char *url, struct pawl_client_options options)
{
    struct pawl_client *client = NULL;
    int result;

    EXPECT(pawl_client_open(url, &options, &client), PAWL_OK);
    EVENTUALLY(TIMEOUT_MS, (result = pawl_client_ready(client, 0)) != PAWL_ECONNECT);
    (void)snprintf(detail, sizeof detail, "%s", pawl_error_detail());
    if (result == PAWL_OK) {
        struct pawl_lock *lock = acquire(client, options_for(NULL));

        EXPECT(try_acquire(client_a, options_for(NULL)), PAWL_EBUSY);
        EXPECT(release(lock), PAWL_OK);
    }
    pawl_client_close(client);
    return result;
}

static void expect_refused(const char *url, struct pawl_client_options options, const char *reason)
{
    EXPECT(try_connect(url, options), PAWL_EADDRESS);
    if (strstr(detail, "certificate is refused") == NULL || strstr(detail, reason) == NULL)
        fail_msg("'%s' does not say '%s'", detail, reason);
}

#ifdef _WIN32

static void set_variable(const char *variable, const char *value)
{
    wchar_t wide[2][PATH_SIZE];

    assert_true(MultiByteToWideChar(CP_UTF8, 0, variable, -1, wide[0], PATH_SIZE) > 0);
    assert_true(MultiByteToWideChar(CP_UTF8, 0, value, -1, wide[1], PATH_SIZE) > 0);
    assert_true(SetEnvironmentVariableW(wide[0], wide[1]));
}

/* Changes the user's root store. Real Windows asks for confirmation. */
static void set_system_trust(const char *ca_file, bool trusted)
{
    HCERTSTORE roots = CertOpenSystemStoreA(0, "ROOT");
    FILE *file = fopen(ca_file, "rb");
    char pem[4096] = "";
    BYTE der[sizeof pem];
    DWORD len = sizeof der;
    PCCERT_CONTEXT added;

    assert_true(roots != NULL && file != NULL && fread(pem, 1, sizeof pem - 1, file) > 0);
    (void)fclose(file);
    assert_true(CryptStringToBinaryA(pem, 0, CRYPT_STRING_BASE64HEADER, der, &len, NULL, NULL));
    assert_true(CertAddEncodedCertificateToStore(roots, X509_ASN_ENCODING, der, len,
                                                 CERT_STORE_ADD_USE_EXISTING, &added));
    assert_true(trusted ? CertFreeCertificateContext(added)
                        : CertDeleteCertificateFromStore(added));
    (void)CertCloseStore(roots, 0);
}

#else

static void set_variable(const char *variable, const char *value)
{
    assert_int_equal(setenv(variable, value, 1), 0);
}

static void set_system_trust(const char *ca_file, bool trusted)
{
    set_variable("SSL_CERT_FILE", trusted ? ca_file : "");
}

#endif

TEST(secure_connection_works_with_non_ascii_file_names)
{
    EXPECT(try_connect(SERVER, secure_options()), PAWL_OK);
}

TEST(secure_connection_refuses_another_authority)
{
    expect_refused(STRANGER, secure_options(), "certificate");
}

TEST(secure_connection_refuses_another_host_name)
{
    struct pawl_client_options options = secure_options();

    options.server_name = "elsewhere.example";
    expect_refused(SERVER, options, "mismatch");
}

/* One case, because Wine reads its trust store once per process. */
TEST(secure_connection_follows_the_trust_store_of_the_system)
{
    struct pawl_client_options options = secure_options();
    char path[PATH_SIZE];

    options.ca_file = NULL;
    set_system_trust(file_in_folder("ca.crt", path), true);
    EXPECT(try_connect(SERVER, options), PAWL_OK);
    expect_refused(STRANGER, options, "certificate");
    options.server_name = "elsewhere.example";
    expect_refused(SERVER, options, "mismatch");
    set_system_trust(path, false);
}

TEST(secure_password_comes_from_a_file_with_a_non_ascii_name)
{
    struct pawl_client_options options = secure_options();
    struct pawl_client *client = NULL;
    char path[PATH_SIZE];

    options.username = "secure";
    options.password_file = file_in_folder("密码.txt", path);
    EXPECT(try_connect(SERVER, options), PAWL_OK);
    options.password_file = file_in_folder("不存在.txt", path);
    EXPECT(pawl_client_open(SERVER, &options, &client), PAWL_ESECRET);
    assert_non_null(strstr(pawl_error_detail(), "不存在.txt"));
}

TEST(secure_password_comes_from_a_non_ascii_variable_set_at_run_time)
{
    struct pawl_client_options options = secure_options();

    options.username = "secure";
    options.password_env = "PAWL_密码";
    set_variable(options.password_env, PASSWORD);
    EXPECT(try_connect(SERVER, options), PAWL_OK);
    set_variable(options.password_env, "pässwort-密碼");
    EXPECT(try_connect(SERVER, options), PAWL_EAUTH);
}
