/* Reading passwords from files and variables. Sends them nowhere. */
#include "common/secret.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "output/i18n.h"

char *secret_read(const char *path, char *why, size_t why_len)
{
    FILE *file = fopen(path, "re");
    char *line = NULL;
    size_t size = 0;
    ssize_t n = file == NULL ? -1 : getline(&line, &size, file);
    int error = file == NULL || ferror(file) ? errno : 0;

    if (n > 0)
        line[strcspn(line, "\r\n")] = '\0';
    if (n <= 0 || line[0] == '\0') {
        /* An empty file is no error of the system's. */
        (void)snprintf(why, why_len, "%s: %s", path,
                       error != 0 ? strerror(error) : _("its first line is empty"));
        free(line);
        line = NULL;
    }
    if (file != NULL)
        (void)fclose(file);
    errno = error;
    return line;
}

char *secret_variable(const char *name)
{
    const char *value = getenv(name);
    size_t len = value == NULL ? 0 : strcspn(value, "\r\n");

    return len == 0 ? NULL : strndup(value, len);
}

bool secret_flows(const char *path)
{
    struct stat st;

    return stat(path, &st) == 0 && S_ISFIFO(st.st_mode);
}
