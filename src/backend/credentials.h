/* The user name and password for a store, from a literal, a file or the environment. */
#ifndef PAWLI_BACKEND_CREDENTIALS_H
#define PAWLI_BACKEND_CREDENTIALS_H

#include <pawl.h>

struct pawli_credentials {
    const char *username; /* NULL: the default user */
    char *password;       /* NULL: do not authenticate */
    const char *file;     /* NULL unless the password comes from a regular file */
};

/* Reads the password source named in @opts, whose strings must outlive @credentials. Call it on the
 * thread that opens the client: it uses getenv() and may wait for a pipe. Returns 0, PAWL_ESECRET,
 * PAWL_ESYSTEM or PAWL_ENOMEM. @detail names the source, never its content. */
int pawli_credentials_init(struct pawli_credentials *credentials,
                           const struct pawl_client_options *opts, char *detail, size_t detail_len);

/* Reads the password file again, to pick up a rotated password. The previous password is kept if
 * the file is unreadable, for example after a daemon has dropped its privileges. */
void pawli_credentials_refresh(struct pawli_credentials *credentials);

/* Wipes and frees the password. */
void pawli_credentials_destroy(struct pawli_credentials *credentials);

#endif
