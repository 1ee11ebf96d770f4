/* Generates test certificates at run time, so that no private key is committed. */
#ifndef TESTS_LIB_CERTS_H
#define TESTS_LIB_CERTS_H

/* Creates ca.crt and other-ca.crt in @folder, and NAME.crt and NAME.key for these names:
 * - good: valid for localhost and 127.0.0.1
 * - noip: valid for localhost only
 * - wrong: valid for another host
 * - expired, early: outside their validity period
 * - stranger: signed by other-ca
 * - client: client certificate; locked.key is its key with a passphrase */
void certs_make(const char *folder);

/* "@folder/@file"; valid until called eight more times. */
const char *certs_path(const char *folder, const char *file);

#endif
