/* Reads the password for a store, and fetches it again when it may have been rotated. */
#include "backend/credentials.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/backoff.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/text.h"
#include "util/timers.h"
#include "util/utf8.h"

#define FILE_PASSWORD_MAX 65536
#define FILE_POLL_NS (2000 * PAWLI_NS_PER_MS)
#define UNKNOWN_EXPIRY_POLL_NS (60000 * PAWLI_NS_PER_MS)
#define REJECTED_POLL_NS (1000 * PAWLI_NS_PER_MS)
#define RETRY_MIN_MS 100
#define RETRY_MAX_MS 5000

static void wipe_credentials(struct pawl_credentials *value)
{
    if (value->password != NULL)
        explicit_bzero(value->password, strlen(value->password));
    free(value->password);
    free(value->username);
    *value = (struct pawl_credentials){ 0 };
}

int pawl_credentials_set(struct pawl_credentials *credentials, const char *username,
                         const char *password, int64_t valid_ms)
{
    if (credentials == NULL || password == NULL)
        return pawli_fail(PAWL_EINVAL, "credentials or password is NULL");
    if (valid_ms < 0)
        return pawli_fail(PAWL_ERANGE, "password lifetime of %lld ms: must not be negative",
                          (long long)valid_ms);
    if (pawli_text_is_empty(username))
        username = NULL;
    wipe_credentials(credentials);
    if (valid_ms > 0)
        credentials->expires_ns = pawli_after_ns(MIN(valid_ms, PAWL_MAX_HOLD_MAX_MS));
    credentials->username = username != NULL ? strdup(username) : NULL;
    credentials->password = strdup(password);
    if (credentials->password != NULL && (username == NULL || credentials->username != NULL))
        return 0;
    wipe_credentials(credentials);
    return pawli_fail(PAWL_ENOMEM, "out of memory");
}

static bool differs(const char *a, const char *b)
{
    return a == NULL || b == NULL ? a != b : strcmp(a, b) != 0;
}

/* Makes @value the current credentials and takes ownership of its strings. If @value has no
 * password, the previous credentials stay. */
static void adopt_credentials(struct pawli_credentials *credentials, struct pawl_credentials *value)
{
    const char *username = value->username != NULL ? value->username : credentials->opts->username;

    if (value->password == NULL)
        return;
    if (username != NULL && username[0] == '\0')
        username = NULL;
    if (differs(username, credentials->username) || differs(value->password, credentials->password))
        credentials->version++;
    wipe_credentials(&credentials->current);
    credentials->current = *value;
    credentials->username = username;
    credentials->password = value->password;
    atomic_store(&credentials->flaw, pawli_utf8_describe_flaw(value->password));
    *value = (struct pawl_credentials){ 0 };
}

/* ---- Files and the environment ---- */

/* Tests whether the first line in the zero-filled buffer @line is UTF-16 or binary data. A NUL
 * would cut the password short. */
static bool is_not_text(const char *line, size_t size)
{
    size_t at = strcspn(line, "\r\n");

    if (strncmp(line, "\xff\xfe", 2) == 0 || strncmp(line, "\xfe\xff", 2) == 0)
        return true;
    while (at < size && line[at] == '\0')
        at++;
    return at < size && line[at] != '\r' && line[at] != '\n';
}

static int load_file(const char *file, struct pawl_credentials *value)
{
    /* Leave room for a byte order mark, for the NUL, and to detect a longer line. */
    const size_t size = FILE_PASSWORD_MAX + 5;
    char *line = calloc(1, size), *password;
    char text[PAWLI_ERROR_TEXT_LEN];
    const char *problem = NULL;
    size_t len;
    int rc;

    if (line == NULL)
        return PAWL_ENOMEM;
    rc = pawli_read_first_line(file, line, size);
    password = line + pawli_utf8_bom_size(line);
    len = strcspn(password, "\r\n");
    if (rc < 0)
        problem = pawli_error_text(pawli_last_error(), text);
    else if (is_not_text(line, size))
        problem = "it is UTF-16 or binary data; save it as UTF-8";
    else if (len == 0)
        problem = "its first line is empty";
    else if (len > FILE_PASSWORD_MAX)
        problem = "its first line is longer than 64 KiB";
    if (problem == NULL) {
        password[len] = '\0';
        value->password = strdup(password);
        rc = value->password != NULL ? 0 : PAWL_ENOMEM;
    } else {
        rc = pawli_fail(rc < 0 ? rc : PAWL_ESECRET, "password_file=%.120s: %s", file, problem);
    }
    explicit_bzero(line, size);
    free(line);
    return rc;
}

static int load_env(const char *name, struct pawl_credentials *value)
{
    /* Show the name in the error message only if it looks like a variable name. Other text may be
     * the password itself, passed by mistake. */
    bool is_name = name[strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")] == '\0';
    int rc = pawli_getenv(name, &value->password);
    size_t len = value->password == NULL ? 0 : strcspn(value->password, "\r\n");

    if (len > 0)
        explicit_bzero(value->password + len, strlen(value->password + len));
    if (len > 0 || rc < 0)
        return rc;
    wipe_credentials(value);
    return pawli_fail(PAWL_ESECRET,
                      "password_env=%.120s: this variable is not set, or its first line is empty",
                      is_name ? name : "...");
}

int pawli_credentials_init(struct pawli_credentials *credentials,
                           const struct pawl_client_options *opts)
{
    struct pawl_credentials value = { 0 };
    int rc = 0;

    *credentials = (struct pawli_credentials){ .opts = opts };
    if (opts->password != NULL)
        rc = pawl_credentials_set(&value, NULL, opts->password, 0);
    else if (opts->password_env != NULL)
        rc = load_env(opts->password_env, &value);
    else if (opts->password_file != NULL)
        rc = load_file(opts->password_file, &value);
    if (opts->password_file != NULL && pawli_is_regular_file(opts->password_file))
        credentials->file = opts->password_file;
    adopt_credentials(credentials, &value);
    return rc;
}

void pawli_credentials_refresh(struct pawli_credentials *credentials)
{
    struct pawl_credentials value = { 0 };

    if (credentials->file != NULL)
        (void)load_file(credentials->file, &value);
    adopt_credentials(credentials, &value);
}

/* ---- Fetching in the background ---- */

static void wake_after(struct pawli_credentials *credentials, int64_t delay_ns)
{
    pawli_loop_timer_set(credentials->loop, &credentials->timer, pawli_boot_ns() + delay_ns);
}

static void report_ready(struct pawli_credentials *credentials)
{
    void (*ready)(void *arg) = credentials->ready;

    credentials->ready = NULL;
    if (ready != NULL)
        ready(credentials->arg);
}

static void *fetch_main(void *arg)
{
    struct pawli_credentials *credentials = arg;

    pawli_thread_set_name("pawl-password");
    if (credentials->file != NULL)
        (void)load_file(credentials->file, &credentials->next);
    else
        credentials->opts->credentials(credentials->opts->credentials_arg, &credentials->next);
    pawli_loop_post(credentials->loop, &credentials->fetch_done);
    return NULL;
}

/* Returns the delay until the password is fetched again. For a token that expires, it is half of
 * the remaining validity. A provider may return the same token until shortly before its expiry, and
 * halving finds the new token in time without many calls. */
static int64_t next_fetch_delay_ns(struct pawli_credentials *credentials, bool succeeded)
{
    int64_t expires_ns = credentials->current.expires_ns;

    if (credentials->file != NULL)
        return FILE_POLL_NS;
    if (!succeeded) {
        credentials->log(credentials->arg, PAWL_LOG_WARN,
                         "the credentials callback supplied no password; it will be called again");
        return pawli_backoff_next_ns(&credentials->backoff);
    }
    pawli_backoff_reset(&credentials->backoff);
    if (expires_ns == 0)
        return UNKNOWN_EXPIRY_POLL_NS;
    return MAX((expires_ns - pawli_boot_ns()) / 2, RETRY_MIN_MS * PAWLI_NS_PER_MS);
}

static void on_fetch_done(struct pawli_task *task)
{
    struct pawli_credentials *credentials =
        PAWLI_CONTAINER(task, struct pawli_credentials, fetch_done);
    bool succeeded = credentials->next.password != NULL;

    if (credentials->fetching)
        pawli_thread_join(credentials->thread);
    credentials->fetching = false;
    credentials->fetched_ns = pawli_boot_ns();
    /* After a rejection, make connections authenticate again even if the password is unchanged.
     * During a rotation, the server may get the new password later than the client. */
    credentials->version += credentials->rejected;
    credentials->rejected = false;
    adopt_credentials(credentials, &credentials->next);
    wake_after(credentials, next_fetch_delay_ns(credentials, succeeded));
    report_ready(credentials);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_credentials *credentials = PAWLI_CONTAINER(timer, struct pawli_credentials, timer);

    if (credentials->fetching) {
        report_ready(credentials);
        return;
    }
    credentials->fetching = pawli_thread_start(fetch_main, credentials, &credentials->thread) == 0;
    if (credentials->fetching)
        wake_after(credentials, credentials->opts->connect_timeout_ms * PAWLI_NS_PER_MS);
    else
        on_fetch_done(&credentials->fetch_done);
}

void pawli_credentials_start(struct pawli_credentials *credentials)
{
    credentials->timer.fire = on_timer;
    credentials->fetch_done.run = on_fetch_done;
    pawli_backoff_init(&credentials->backoff, RETRY_MIN_MS, RETRY_MAX_MS,
                       (uint64_t)pawli_boot_ns() | 1);
    if (credentials->file != NULL)
        wake_after(credentials, FILE_POLL_NS);
    if (credentials->opts->credentials != NULL)
        wake_after(credentials, 0);
    else
        report_ready(credentials);
}

void pawli_credentials_rejected(struct pawli_credentials *credentials)
{
    int64_t at_ns = credentials->fetched_ns + REJECTED_POLL_NS;

    credentials->rejected = true;
    if (pawli_timer_is_set(&credentials->timer) && at_ns < credentials->timer.at_ns)
        pawli_loop_timer_set(credentials->loop, &credentials->timer, at_ns);
}

void pawli_credentials_destroy(struct pawli_credentials *credentials)
{
    if (credentials->fetching) {
        pawli_thread_join(credentials->thread);
        pawli_loop_cancel(credentials->loop, &credentials->fetch_done);
    }
    if (credentials->loop != NULL)
        pawli_loop_timer_clear(credentials->loop, &credentials->timer);
    wipe_credentials(&credentials->next);
    wipe_credentials(&credentials->current);
}
