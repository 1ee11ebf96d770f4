/* The user name and password for a store, from a literal, the environment, a file or the
 * application's callback. The last two are read again on a helper thread, so that a slow source
 * never delays the loop. */
#ifndef PAWLI_BACKEND_CREDENTIALS_H
#define PAWLI_BACKEND_CREDENTIALS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "core/backoff.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "util/timers.h"

#define PAWLI_NO_CREDENTIALS_YET "the credentials callback has not supplied a password yet"

struct pawl_credentials {
    char *username; /* NULL: that of the options */
    char *password; /* NULL if the source has failed */
    int64_t expires_ns;
};

struct pawli_credentials {
    const char *username; /* NULL: the default user */
    const char *password; /* NULL: do not authenticate, unless the callback has yet to supply it */
    unsigned version;     /* changes when open connections should authenticate again */

    /* Set before pawli_credentials_start(). */
    struct pawli_loop *loop;
    void (*ready)(void *arg);
    void (*log)(void *arg, enum pawl_log_level level, const char *line);
    void *arg;

    const struct pawl_client_options *opts;
    const char *file; /* NULL unless the password comes from a regular file */
    struct pawl_credentials current;
    bool rejected;
    struct pawli_timer timer;
    struct pawli_backoff backoff;
    bool fetching;
    int64_t fetched_ns;
    struct pawli_thread thread;
    struct pawl_credentials next; /* belongs to the thread */
    struct pawli_task fetch_done;
};

/* Reads the password source named in @opts, which must outlive @credentials. Call it on the
 * thread that opens the client: it uses getenv() and may wait for a pipe. Returns 0, PAWL_ESECRET,
 * PAWL_ESYSTEM or PAWL_ENOMEM. The error detail names the source, never its content. */
int pawli_credentials_init(struct pawli_credentials *credentials,
                           const struct pawl_client_options *opts);
/* Keeps the password up to date from now on. Calls ready once: at once without a callback, and
 * otherwise when its first call has returned or has taken connect_timeout_ms. */
void pawli_credentials_start(struct pawli_credentials *credentials);
/* Waits for a running callback, then wipes and frees the password. Also accepts a zeroed struct. */
void pawli_credentials_destroy(struct pawli_credentials *credentials);

/* Call before each login. Reads the password file again. The previous password is kept if the file
 * is unreadable, for example after a daemon has dropped its privileges. */
void pawli_credentials_refresh(struct pawli_credentials *credentials);
/* A server has refused the password. The source is read again soon. */
void pawli_credentials_rejected(struct pawli_credentials *credentials);

static inline bool pawli_credentials_missing(const struct pawli_credentials *credentials)
{
    return credentials->password == NULL && credentials->opts->credentials != NULL;
}

#endif
