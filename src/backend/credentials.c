/* Where the password comes from, in this order: option, file, environment, URL. A file is read
 * anew for each login, so that a rotated password is used from the next connection on. What it said
 * at open serves where it cannot be read then: a daemon may have become another user since, or the
 * file is just being replaced. Read once, at open, are a pipe, which has nothing more to say later,
 * and the environment: a program may take its secrets out of there, and getenv() on another thread
 * would meet that half-way. */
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
#define WRITER_NS (30000 * PAWLI_NS_PER_MS) /* for whoever writes into a pipe */

/* read(), once there is something or @until_ns has passed, whatever signals the program gets. */
static ssize_t await_bytes(int fd, char *ret_bytes, size_t room, int64_t until_ns)
{
    const struct pawli_clock *clock = &pawli_system_clock;
    struct pollfd watched = { fd, POLLIN, 0 };
    int ready;

    do {
        int64_t left_ns = until_ns - clock->boot_ns(clock);

        ready = poll(&watched, 1, left_ns > 0 ? (int)(left_ns / PAWLI_NS_PER_MS) : 0);
    } while (ready < 0 && errno == EINTR);
    return ready > 0 ? read(fd, ret_bytes, room) : ready;
}

/* Read the file's first line. open() and read() because stdio would keep a copy in its buffer. */
static int read_line(const char *file, char *line, size_t room)
{
    int64_t until_ns = pawli_system_clock.boot_ns(&pawli_system_clock) + WRITER_NS;
    int fd = open(file, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    size_t len = 0;
    ssize_t n = 1;
    int err = 0;

    if (fd < 0)
        return errno;
    while (err == 0 && n != 0 && len < room - 1 && memchr(line, '\n', len) == NULL) {
        n = await_bytes(fd, line + len, room - 1 - len, until_ns);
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

/* The next try may go better. */
static bool is_retryable(int err)
{
    return err == EMFILE || err == ENFILE || err == ENOMEM || err == EIO;
}

bool pawli_redis_secret_flows(const char *file)
{
    struct stat st;

    return stat(file, &st) == 0 && !S_ISREG(st.st_mode);
}

int pawli_redis_file_secret(const char *file, char *detail, size_t detail_len, char **ret_password)
{
    char line[SECRET_MAX] = "";
    char text[96];
    char *password = NULL;
    int err = read_line(file, line, sizeof line);
    int rc = 0;

    if (err != 0) {
        (void)snprintf(detail, detail_len, "password_file=%.120s: %s", file,
                       strerror_r(err, text, sizeof text));
        rc = is_retryable(err) ? PAWL_ESYSTEM : PAWL_ESECRET;
    } else if (line[0] == '\0') {
        (void)snprintf(detail, detail_len, "password_file=%.120s: its first line is empty", file);
        rc = PAWL_ESECRET;
    } else {
        password = strdup(line);
        rc = password == NULL ? PAWL_ENOMEM : 0;
    }
    explicit_bzero(line, sizeof line);
    if (rc == 0)
        *ret_password = password;
    return rc;
}

int pawli_redis_env_secret(const char *name, char *detail, size_t detail_len, char **ret_password)
{
    const char *value = getenv(name);
    /* As of a file: a secret that was made by echo ends in a newline wherever it is handed on. */
    size_t len = value == NULL ? 0 : strcspn(value, "\r\n");
    /* Some give the password itself here. */
    bool is_name = name[strspn(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_")] == '\0';
    char *password;

    if (len == 0) {
        (void)snprintf(detail, detail_len,
                       "password_env=%.120s: this variable is not set, or its first line is empty",
                       is_name ? name : "...");
        return PAWL_ESECRET;
    }
    password = strndup(value, len);
    if (password == NULL)
        return PAWL_ENOMEM;
    *ret_password = password;
    return 0;
}

int pawli_redis_secret(const char *password, const char *file, const char *kept, char *detail,
                       size_t detail_len, char **ret_password)
{
    int rc;

    if (password == NULL && file != NULL) {
        rc = pawli_redis_file_secret(file, detail, detail_len, ret_password);
        if (rc == 0 || kept == NULL)
            return rc;
        detail[0] = '\0';
    }
    if (password == NULL)
        password = kept;
    *ret_password = password == NULL ? NULL : strdup(password);
    return password != NULL && *ret_password == NULL ? PAWL_ENOMEM : 0;
}

void pawli_secret_free(char *secret)
{
    if (secret == NULL)
        return;
    explicit_bzero(secret, strlen(secret));
    free(secret);
}
