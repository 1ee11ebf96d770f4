/* Reads configuration files with inih. */
#include "config.h"

#include <ctype.h>
#include <err.h>
#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <ini.h>

#define N_(text) text /* marks a message for xgettext */

static const char invalid_line[] = N_("expected 'name = value'");

struct parser {
    struct config_file *config;
    FILE *file;
    int error;         /* errno value */
    bool equals_first; /* the current line has '=' before any ':' or '@' */
};

/* Feeds inih one line at a time, and stops at the first error. */
static char *read_line(char *line, int size, void *arg)
{
    struct parser *p = arg;
    size_t indent;

    if (p->error != 0 || p->config->syntax_error != NULL)
        return NULL;
    if (fgets(line, size, p->file) == NULL) {
        p->error = ferror(p->file) ? errno : 0;
        return NULL;
    }
    p->config->line++;
    if (strchr(line, '\n') == NULL && !feof(p->file)) {
        p->config->syntax_error = N_("the line is too long or is not text");
        return NULL;
    }
    p->equals_first = line[strcspn(line, "=:@")] == '=';
    /* inih would treat an indented line as a continuation of the previous value. */
    indent = strspn(line, " \t");
    return memmove(line, line + indent, strlen(line + indent) + 1);
}

/* Copies a value without its quotes and its trailing comment. */
static char *copy_value(const char *text)
{
    const char *quote = text[0] == '"' || text[0] == '\'' ? strchr(text + 1, text[0]) : NULL;
    size_t len = quote == NULL ? 0 : (size_t)(quote - text);

    while (text[len] != '\0' &&
           (text[len] != '#' || (len > 0 && !isblank((unsigned char)text[len - 1]))))
        len++;
    while (len > 0 && isblank((unsigned char)text[len - 1]))
        len--;
    return quote != NULL && quote + 1 == text + len ? strndup(text + 1, len - 2)
                                                    : strndup(text, len);
}

static int add_entry(void *arg, const char *section, const char *name, const char *value)
{
    struct parser *p = arg;
    struct config_file *config = p->config;
    struct config_entry entry = { strdup(name), copy_value(value), config->line };
    struct config_entry *entries = NULL;

    /* inih also splits at ':', so a bare URL could put part of a password into the name. */
    if (!p->equals_first)
        config->syntax_error = invalid_line;
    if (section[0] != '\0')
        config->syntax_error = N_("sections are not supported");
    for (size_t i = 0; i < config->count; i++)
        if (strcmp(config->entries[i].name, name) == 0)
            config->syntax_error = N_("this setting is already set on an earlier line");
    if (entry.name != NULL && entry.value != NULL)
        entries = reallocarray(config->entries, config->count + 1, sizeof entry);
    if (entries == NULL) {
        free(entry.name);
        free(entry.value);
        p->error = ENOMEM;
    } else {
        config->entries = entries;
        entries[config->count++] = entry;
    }
    return 1; /* read_line() stops the parser after an error */
}

int config_file_read(const char *path, struct config_file *ret_config)
{
    struct parser p = { .config = ret_config, .file = fopen(path, "re") };
    int rc;

    *ret_config = (struct config_file){ 0 };
    if (p.file == NULL)
        return -errno;
#ifdef HAVE_INI_RUNTIME_OPTIONS
    ini_max_line = 8192;               /* the default is 200 bytes */
    ini_allow_inline_comments = false; /* ';' may occur in a value */
#endif
    rc = ini_parse_stream(read_line, &p, add_entry, &p);
    (void)fclose(p.file);
    if (rc > 0) {
        ret_config->syntax_error = invalid_line;
        ret_config->line = rc;
    }
    if (ret_config->syntax_error != NULL)
        return -EINVAL;
    return rc < 0 ? -ENOMEM : -p.error;
}

struct config_file config_file_read_or_exit(const char *path, int status)
{
    struct config_file config;
    int rc = config_file_read(path, &config);

    if (config.syntax_error != NULL)
        errx(status, "%s:%d: %s", path, config.line, config.syntax_error);
    if (rc < 0)
        errx(status, "%s: %s", path, strerror(-rc));
    return config;
}

void config_file_free(struct config_file *config)
{
    for (size_t i = 0; i < config->count; i++) {
        free(config->entries[i].name);
        free(config->entries[i].value);
    }
    free(config->entries);
    *config = (struct config_file){ 0 };
}

const char *getenv_nonempty(const char *name)
{
    const char *value = getenv(name);

    return value == NULL || value[0] == '\0' ? NULL : value;
}
