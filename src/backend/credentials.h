/* The user name and password for a store. The password comes from a string, an environment
 * variable, a file or the application's callback. A file or callback is polled for a new password
 * on a helper thread, so that a slow poll does not delay the event loop. */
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
    char *username; /* NULL: use the user name from the client options */
    char *password; /* NULL if the file or the callback has supplied no password */
    int64_t expires_ns;
};

struct pawli_credentials {
    const char *username; /* NULL: the default user */
    /* NULL means that no authentication is needed, or, with a credentials callback, that the
     * callback has not supplied a password yet. */
    const char *password;
    unsigned version; /* changes when open connections should authenticate again */
    /* What may explain a rejection of the password, such as "is in quotes", or NULL. Such a
     * password can be right, so it is not refused. Any thread may read this member. */
    _Atomic(const char *) flaw;

    /* The caller sets the next four members before pawli_credentials_start(). */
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
    /* The newly fetched password. While `fetching` is set, only the helper thread may use it. */
    struct pawl_credentials next;
    struct pawli_task fetch_done;
};

/* Reads the password source named in @opts, which must outlive @credentials. Call it on the
 * thread that opens the client: it uses getenv() and may wait for a pipe. Returns 0, PAWL_ESECRET,
 * PAWL_ESYSTEM or PAWL_ENOMEM. The error detail names the source, never its content. */
int pawli_credentials_init(struct pawli_credentials *credentials,
                           const struct pawl_client_options *opts);
/* Starts keeping the password up to date, and calls `ready` once when connecting may begin. Without
 * a credentials callback, that is immediately. With one, it is when the callback first returns, or
 * after connect_timeout_ms if it takes longer. */
void pawli_credentials_start(struct pawli_credentials *credentials);
/* Waits for a running callback, then wipes and frees the password. Also accepts a zeroed struct. */
void pawli_credentials_destroy(struct pawli_credentials *credentials);

/* Call before each login. Reads the password file again. The previous password is kept if the file
 * is unreadable, for example after a daemon has dropped its privileges. */
void pawli_credentials_refresh(struct pawli_credentials *credentials);
/* Reports that a server has rejected the password, so that the password file or callback is
 * consulted again soon. */
void pawli_credentials_rejected(struct pawli_credentials *credentials);

static inline bool pawli_credentials_missing(const struct pawli_credentials *credentials)
{
    return credentials->password == NULL && credentials->opts->credentials != NULL;
}

#endif
