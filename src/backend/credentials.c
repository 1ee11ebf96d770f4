/* See credentials.h. */
#include "backend/credentials.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include <pawl.h>

#include "util/clock.h"

#define SECRET_MAX 4096
#define PIPE_TIMEOUT_NS (30000 * PAWLI_NS_PER_MS)

/* Like read(), but returns 0 if nothing arrives by @until_ns. */
static ssize_t read_until(int fd, char *ret_bytes, size_t size, int64_t until_ns)
{
    const struct pawli_clock *clock = &pawli_system_clock;
    struct pollfd watched = { fd, POLLIN, 0 };
    int ready;

    do {
        int64_t left_ns = until_ns - clock->boot_ns(clock);

        ready = poll(&watched, 1, left_ns > 0 ? (int)(left_ns / PAWLI_NS_PER_MS) : 0);
    } while (ready < 0 && errno == EINTR);
    return ready > 0 ? read(fd, ret_bytes, size) : ready;
}

/* Reads the first line; returns 0 or an errno. Avoids stdio, whose buffer would keep a copy. */
static int read_line(const char *file, char *line, size_t size)
{
    int64_t until_ns = pawli_system_clock.boot_ns(&pawli_system_clock) + PIPE_TIMEOUT_NS;
    int fd = open(file, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    size_t len = 0;
    ssize_t n = 1;
    int err = 0;

    if (fd < 0)
        return errno;
    while (err == 0 && n != 0 && len < size - 1 && memchr(line, '\n', len) == NULL) {
        n = read_until(fd, line + len, size - 1 - len, until_ns);
        if (n > 0)
            len += (size_t)n;
        else if (n < 0 && errno != EINTR)
            err = errno;
    }
    line[len] = '\0';
    close(fd);
    line[strcspn(line, "\r\n")] = '\0';
    return err;
}

static int set_password(struct pawli_credentials *credentials, const char *text, size_t len)
{
    char *password = strndup(text, len);

    if (password == NULL)
        return PAWL_ENOMEM;
    pawli_credentials_destroy(credentials);
    credentials->password = password;
    return 0;
}

static int load_file(struct pawli_credentials *credentials, const char *file, char *detail,
                     size_t detail_len)
{
    char line[SECRET_MAX] = "";
    char text[96];
    int err = read_line(file, line, sizeof line);
    bool retryable = err == EMFILE || err == ENFILE || err == ENOMEM || err == EIO;
    int rc = retryable ? PAWL_ESYSTEM : PAWL_ESECRET;

    if (err == 0 && line[0] != '\0')
        rc = set_password(credentials, line, strlen(line));
    else
        (void)snprintf(detail, detail_len, "password_file=%.120s: %s", file,
                       err != 0 ? strerror_r(err, text, sizeof text) : "its first line is empty");
    explicit_bzero(line, sizeof line);
    return rc;
}

static int load_env(struct pawli_credentials *credentials, const char *name, char *detail,
                    size_t detail_len)
{
    const char *value = getenv(name);
    size_t len = value == NULL ? 0 : strcspn(value, "\r\n");
    /* Anything else may be the password itself, passed by mistake. */
    bool is_name = name[strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")] == '\0';

    if (len > 0)
        return set_password(credentials, value, len);
    (void)snprintf(detail, detail_len,
                   "password_env=%.120s: this variable is not set, or its first line is empty",
                   is_name ? name : "...");
    return PAWL_ESECRET;
}

int pawli_credentials_init(struct pawli_credentials *credentials,
                           const struct pawl_client_options *opts, char *detail, size_t detail_len)
{
    struct stat st;

    *credentials = (struct pawli_credentials){ 0 };
    if (opts->username != NULL && opts->username[0] != '\0')
        credentials->username = opts->username;
    if (opts->password != NULL)
        return set_password(credentials, opts->password, strlen(opts->password));
    if (opts->password_env != NULL)
        return load_env(credentials, opts->password_env, detail, detail_len);
    if (opts->password_file == NULL)
        return 0;
    if (stat(opts->password_file, &st) == 0 && S_ISREG(st.st_mode))
        credentials->file = opts->password_file;
    return load_file(credentials, opts->password_file, detail, detail_len);
}

void pawli_credentials_refresh(struct pawli_credentials *credentials)
{
    if (credentials->file != NULL)
        (void)load_file(credentials, credentials->file, NULL, 0);
}

void pawli_credentials_destroy(struct pawli_credentials *credentials)
{
    if (credentials->password != NULL)
        explicit_bzero(credentials->password, strlen(credentials->password));
    free(credentials->password);
    credentials->password = NULL;
}
