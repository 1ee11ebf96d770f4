/* System errors, files and environment variables on Linux and macOS. */
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "platform/platform.h"

#define PIPE_TIMEOUT_NS (30000 * PAWLI_NS_PER_MS)

int pawli_last_error(void)
{
    return errno;
}

bool pawli_error_is_bad_path(int error)
{
    return error == ENOENT || error == EACCES || error == ENOTDIR || error == EISDIR ||
           error == ELOOP || error == ENAMETOOLONG;
}

bool pawli_error_is_reset(int error)
{
    return error == ECONNRESET || error == EPIPE;
}

const char *pawli_error_text(int error, char ret_text[PAWLI_ERROR_TEXT_LEN])
{
#ifdef __GLIBC__ /* glibc's strerror_r() returns the message, and might not fill the buffer */
    char buffer[PAWLI_ERROR_TEXT_LEN];

    (void)snprintf(ret_text, sizeof buffer, "%s", strerror_r(error, buffer, sizeof buffer));
#else
    (void)strerror_r(error, ret_text, PAWLI_ERROR_TEXT_LEN);
#endif
    return ret_text;
}

/* Like read(), but returns 0 if nothing arrives by @until_ns. */
static ssize_t read_until(int fd, char *ret_bytes, size_t size, int64_t until_ns)
{
    struct pollfd watched = { fd, POLLIN, 0 };
    int ready;

    do {
        ready = poll(&watched, 1, pawli_wait_slice_ms(until_ns));
    } while (ready == 0 && pawli_boot_ns() < until_ns);
    return ready > 0 ? read(fd, ret_bytes, size) : ready;
}

int pawli_read_first_line(const char *path, char *ret_text, size_t size)
{
    int64_t until_ns = pawli_boot_ns() + PIPE_TIMEOUT_NS;
    int fd = open(path, O_RDONLY | O_CLOEXEC | O_NOCTTY | O_NONBLOCK);
    int err = fd < 0 ? errno : 0;
    size_t len = 0;
    ssize_t n = 1;

    while (err == 0 && n != 0 && len < size - 1 && memchr(ret_text, '\n', len) == NULL) {
        n = read_until(fd, ret_text + len, size - 1 - len, until_ns);
        if (n > 0)
            len += (size_t)n;
        else if (n < 0 && errno != EINTR)
            err = errno;
    }
    ret_text[len] = '\0';
    if (fd >= 0)
        close(fd);
    errno = err;
    if (err == EMFILE || err == ENFILE || err == ENOMEM || err == EIO)
        return PAWL_ESYSTEM;
    return err == 0 ? 0 : PAWL_ESECRET;
}

bool pawli_is_regular_file(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISREG(st.st_mode);
}

bool pawli_home_denies(const char *path)
{
    const char *home = getenv("HOME");
    char strings[1024], full_path[PATH_MAX];
    struct passwd entry, *user = NULL;
    struct stat st;

    if (home == NULL || home[0] == '\0') {
        if (getpwuid_r(geteuid(), &entry, strings, sizeof strings, &user) != 0 || user == NULL)
            return false;
        home = user->pw_dir;
    }
    (void)snprintf(full_path, sizeof full_path, "%s/%s", home, path);
    return stat(full_path, &st) != 0 && (errno == EACCES || errno == EPERM);
}

char *pawli_absolute_path(const char *path)
{
    char *cwd = path[0] == '/' || path[0] == '\0' ? NULL : getcwd(NULL, 0);
    char *absolute = NULL;

    if (cwd == NULL || cwd[0] != '/')
        absolute = strdup(path);
    else if (asprintf(&absolute, "%s/%s", cwd, path) < 0)
        absolute = NULL;
    free(cwd);
    return absolute;
}

int pawli_getenv(const char *name, char **ret_value)
{
    const char *value = getenv(name);

    *ret_value = value != NULL ? strdup(value) : NULL;
    return value != NULL && *ret_value == NULL ? PAWL_ENOMEM : 0;
}
