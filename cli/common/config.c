/* Reading the config file. Knows no option by name. */
#include "common/config.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "output/exit_codes.h"
#include "common/string_pool.h"
#include "output/message.h"
#include "output/i18n.h"

#define BLANKS " \t\r\n"
#define BYTE_ORDER_MARK "\xef\xbb\xbf" /* some editors begin a file in UTF-8 with it */

/* @line without blanks around it; changes it. */
static char *trim(char *line)
{
    size_t len;

    line += strspn(line, BLANKS);
    for (len = strlen(line); len > 0 && strchr(BLANKS, line[len - 1]) != NULL; len--)
        line[len - 1] = '\0';
    return line;
}

/* Many write values in quotes, as a shell wants them, and a comment behind. */
static char *take_value(char *text)
{
    char *value = trim(text);
    char *end = value[0] == '"' || value[0] == '\'' ? strchr(value + 1, value[0]) : NULL;
    char *rest = end == NULL ? NULL : end + 1 + strspn(end + 1, BLANKS);
    size_t len = 0;

    if (rest != NULL && (rest[0] == '\0' || (rest[0] == '#' && rest > end + 1))) {
        *end = '\0';
        return value + 1;
    }
    while (value[len] != '\0' &&
           (value[len] != '#' || (len > 0 && strchr(BLANKS, value[len - 1]) == NULL)))
        len++;
    value[len] = '\0';
    return trim(value);
}

/* What the file has said so far, and in which line. */
struct said {
    struct said *next;
    int number;
    char name[];
};

/* Of two lines of one name either may be meant: on one host the store of the first, on another one,
 * by another hand, that of the second, and the same job runs on both. 0: it is the first. */
static int said_before(struct said **all, const char *name, int number)
{
    size_t size = strlen(name) + 1;
    struct said *said = *all;

    while (said != NULL && strcmp(said->name, name) != 0)
        said = said->next;
    if (said != NULL)
        return said->number;
    said = malloc(sizeof *said + size);
    if (said == NULL) {
        print_error("%s", strerror(errno));
        return -1;
    }
    memcpy(said->name, name, size);
    said->number = number;
    said->next = *all;
    *all = said;
    return 0;
}

static void said_free(struct said *all)
{
    while (all != NULL) {
        struct said *next = all->next;

        free(all);
        all = next;
    }
}

static int take_line(const char *path, int number, char *line, struct said **all, config_cb cb,
                     void *arg)
{
    char why[256] = "";
    char *equals;
    char *value;
    int before;

    line = trim(line);
    if (line[0] == '\0' || line[0] == '#')
        return 0;
    /* With a ':' or '@' it is a part of a URL without its name, perhaps of the password. */
    equals = line + strcspn(line, "=:@");
    if (*equals != '=') {
        print_error(_("%s:%d: a line is 'name = value'"), path, number);
        return EXIT_USAGE;
    }
    *equals = '\0';
    line = trim(line);
    value = string_pool_copy(take_value(equals + 1));
    before = value == NULL ? -1 : said_before(all, line, number);
    if (before < 0)
        return EXIT_REFUSED;
    if (before > 0)
        (void)snprintf(why, sizeof why, _("line %d says it already"), before);
    else if (cb(arg, line, value, why, sizeof why) == 0)
        return 0;
    print_error("%s:%d: %s: %s", path, number, line, why);
    return EXIT_USAGE;
}

static int unreadable(const char *path)
{
    int error = errno;

    print_error(_("cannot read the config file %s: %s"), path, strerror(error));
    return exit_code_for_errno(error);
}

static int read_lines(const char *path, FILE *file, config_cb cb, void *arg)
{
    struct said *all = NULL;
    char *line = NULL;
    size_t size = 0;
    int rc = 0;

    for (int number = 1; rc == 0 && getline(&line, &size, file) >= 0; number++) {
        bool marked = number == 1 && strncmp(line, BYTE_ORDER_MARK, 3) == 0;

        rc = take_line(path, number, line + (marked ? 3 : 0), &all, cb, arg);
    }
    if (rc == 0 && !feof(file)) /* a folder, for one, can be opened but not read */
        rc = unreadable(path);
    said_free(all);
    free(line);
    return rc;
}

const char *getenv_nonempty(const char *name)
{
    const char *value = getenv(name);

    return value == NULL || value[0] == '\0' ? NULL : value;
}

/* That of somebody else's home, under sudo, is none. One that cannot be opened for want of a
 * descriptor is: without its prefix or URL another lock would be taken. */
static bool is_none(int error)
{
    return error == ENOENT || error == ENOTDIR || error == EACCES;
}

/* The first of the usual files that there is; NULL, with errno. */
static FILE *open_default(char *path, size_t len)
{
    const char *base = getenv("XDG_CONFIG_HOME");
    const char *home = getenv("HOME");
    FILE *file = NULL;

    path[0] = '\0';
    if (base != NULL && base[0] == '/')
        (void)snprintf(path, len, "%s/pawl/config", base);
    else if (home != NULL)
        (void)snprintf(path, len, "%s/.config/pawl/config", home);
    errno = ENOENT;
    if (path[0] == '/')
        file = fopen(path, "re");
    if (file == NULL && is_none(errno)) {
        (void)snprintf(path, len, "/etc/pawl.conf");
        file = fopen(path, "re");
    }
    return file;
}

int config_read(const char *path, config_cb cb, void *arg)
{
    char found[4096];
    FILE *file;
    int rc;

    if (path == NULL)
        path = getenv_nonempty("PAWL_CONFIG");
    if (path != NULL) {
        (void)snprintf(found, sizeof found, "%s", path);
        file = fopen(found, "re");
        if (file == NULL)
            return unreadable(found);
    } else {
        file = open_default(found, sizeof found);
        /* That of the host is for everybody: whoever may not read it would take other locks. */
        if (file == NULL)
            return is_none(errno) && errno != EACCES ? 0 : unreadable(found);
    }
    rc = read_lines(found, file, cb, arg);
    (void)fclose(file);
    return rc;
}
