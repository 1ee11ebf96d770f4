/* Reads configuration files. config.h has the grammar. */
#include "config.h"

#include <ctype.h>
#include <err.h>
#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "src/util/utf8.h"

#define N_(text) text /* marks a message for xgettext */

#define LINE_SIZE 8192
#define ENTRIES_MAX 100 /* more than any program has settings */
#define BLANKS " \t"
#define NAME_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.-"
#define FULL_WIDTH_HASH "\xef\xbc\x83"
#define FULL_WIDTH_SEMICOLON "\xef\xbc\x9b"

/* The functions that return a string return a syntax error, or NULL. */

static const char invalid_line[] = N_("expected 'name = value'");
static const char not_utf8[] = N_("this is not UTF-8 text; save the file as UTF-8");
static const char bad_quotes[] = N_("put the whole value between two ASCII quotes, or use none");

/* Reads up to LF, CR LF, CR or the end of the file. */
static const char *read_line(FILE *file, char line[LINE_SIZE])
{
    size_t len = 0;
    int c;

    while ((c = getc(file)) != EOF && c != '\n' && c != '\r') {
        if (c == '\0') /* as in UTF-16 */
            return not_utf8;
        if (len == LINE_SIZE - 1)
            return N_("the line is too long or is not text");
        line[len++] = (char)c;
    }
    line[len] = '\0';
    if (c == '\r' && (c = getc(file)) != '\n')
        (void)ungetc(c, file);
    return NULL;
}

static bool is_end_or_comment(const char *text)
{
    return strchr("#;", text[strspn(text, BLANKS)]) != NULL;
}

/* Checks the characters of a line up to its comment, which may be in any encoding. */
static const char *check_characters(const char *text, size_t len)
{
    uint32_t point;

    for (size_t at = 0, n; at < len; at += n) {
        n = pawli_utf8_read(text + at, len - at, &point);
        if (n == 0)
            return not_utf8;
        if (pawli_utf8_is_invisible(point))
            return N_("the line has an invisible character, such as a no-break or zero-width "
                      "space; type it again");
    }
    return NULL;
}

/* Tests whether the '#' or ';' at @mark may be meant as the start of a comment. It is not if it is
 * in the password of a URL, or belongs to a connection string such as "Host=db; Port=5432;".
 * In the prefix of an address it may be, because no server would reject the misread value. */
static bool may_start_comment(const char *value, const char *mark)
{
    bool is_spaced = isblank((unsigned char)mark[-1]) || isblank((unsigned char)mark[1]);
    const char *prefix = strcasestr(value, "prefix=");
    bool is_in_prefix = prefix != NULL && prefix < mark && mark <= prefix + strcspn(prefix, ",&;");

    if (memchr(value, '=', (size_t)(mark - value)) == NULL)
        return is_spaced || strstr(value, "://") == NULL || strchr(mark, '@') == NULL;
    return (is_spaced || is_in_prefix) && mark[1] != '\0' &&
           (*mark == '#' || strchr(mark, '=') == NULL);
}

static const char *check_unquoted(const char *value)
{
    size_t len = strlen(value);
    bool is_ambiguous = strstr(value, " //") != NULL || strstr(value, FULL_WIDTH_HASH) != NULL ||
                        strstr(value, FULL_WIDTH_SEMICOLON) != NULL;
    uint32_t first = 0;

    if (len == 0)
        return NULL;
    (void)pawli_utf8_read(value, len, &first);
    if (pawli_utf8_is_quote(first) ||
        (strchr("\"'", value[len - 1]) != NULL && strchr(value, '=') == NULL))
        return bad_quotes;
    for (const char *mark = value; (mark = strpbrk(mark, "#;")) != NULL; mark++)
        is_ambiguous |= may_start_comment(value, mark);
    return is_ambiguous ? N_("start a comment with a space and '#', and put a value that contains "
                             "'#' or ';' in quotes")
                        : NULL;
}

/* Returns the end of the value that begins at @value: its closing quote, or the position before its
 * trailing blanks and comment. Returns NULL if anything else follows the quotes. */
static char *find_value_end(char *value, bool is_quoted)
{
    char *end = is_quoted ? strchr(value + 1, value[0]) : value;

    if (is_quoted)
        return end != NULL && end[1] != ';' && is_end_or_comment(end + 1) ? end : NULL;
    while (*end != '\0' && !(*end == '#' && (end == value || isblank((unsigned char)end[-1]))))
        end++;
    while (end > value && isblank((unsigned char)end[-1]))
        end--;
    return end;
}

/* Splits @line in place, and points @entry into it. */
static const char *parse_setting(char *line, struct config_entry *entry)
{
    char *name = line + strspn(line, BLANKS), *name_end = name + strspn(name, NAME_CHARACTERS);
    char *equals = name_end + strspn(name_end, BLANKS), *value, *end;
    const char *error;

    if (name_end == name || *equals != '=') {
        error = name[0] == '[' ? N_("sections are not supported")
                               : check_characters(line, strcspn(line, "="));
        return error != NULL ? error : invalid_line;
    }
    value = equals + 1 + strspn(equals + 1, BLANKS);
    entry->is_quoted = value[0] == '"' || value[0] == '\'';
    end = find_value_end(value, entry->is_quoted);
    error = check_characters(value, end != NULL ? (size_t)(end - value) : strlen(value));
    if (error != NULL || end == NULL)
        return error != NULL ? error : bad_quotes;
    *name_end = *end = '\0';
    entry->name = name;
    entry->value = value + entry->is_quoted;
    return entry->is_quoted ? NULL : check_unquoted(value);
}

static const char *check_is_new(const struct config_file *config, const char *name)
{
    for (size_t i = 0; i < config->count; i++)
        if (strcmp(config->entries[i].name, name) == 0)
            return N_("this setting is already set on an earlier line");
    return config->count == ENTRIES_MAX ? N_("too many settings for a config file of pawl") : NULL;
}

static int read_entries(FILE *file, struct config_file *config)
{
    char buffer[LINE_SIZE];

    while (!feof(file)) {
        struct config_entry entry = { .line = ++config->line };
        char *line = buffer;

        config->syntax_error = read_line(file, line);
        if (config->syntax_error != NULL)
            return -EINVAL;
        if (ferror(file))
            return -errno;
        line += pawli_utf8_bom_size(line); /* after the first line, in files that were joined */
        if (is_end_or_comment(line))
            continue;
        config->syntax_error = parse_setting(line, &entry);
        if (config->syntax_error == NULL)
            config->syntax_error = check_is_new(config, entry.name);
        if (config->syntax_error != NULL)
            return -EINVAL;
        entry.name = strdup(entry.name);
        entry.value = strdup(entry.value);
        config->entries[config->count++] = entry;
        if (entry.name == NULL || entry.value == NULL)
            return -ENOMEM;
    }
    return 0;
}

int config_file_read(const char *path, struct config_file *ret_config)
{
    FILE *file = fopen(path, "re");
    int rc;

    *ret_config = (struct config_file){ 0 };
    if (file == NULL)
        return -errno;
    ret_config->entries = calloc(ENTRIES_MAX, sizeof *ret_config->entries);
    rc = ret_config->entries != NULL ? read_entries(file, ret_config) : -ENOMEM;
    (void)fclose(file);
    return rc;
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
