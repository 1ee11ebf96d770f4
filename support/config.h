/* Reads configuration files. A file is UTF-8, and each line is empty, a comment or a setting:
 *
 *     # comment
 *     ; comment
 *     name = value # comment
 *     name = "any text" # comment; single quotes work too, and there are no escapes
 *
 * Whatever has a second plausible meaning is an error, because a misread store or prefix gives two
 * holders of one lock. */
#ifndef SUPPORT_CONFIG_H
#define SUPPORT_CONFIG_H

#include <stdbool.h>
#include <stddef.h>

struct config_entry {
    char *name;
    char *value; /* may be empty */
    bool is_quoted;
    int line;
};

struct config_file {
    struct config_entry *entries; /* in file order */
    size_t count;
    const char *syntax_error; /* static English text that never quotes the file, or NULL */
    int line;                 /* line of syntax_error, counted from 1 */
};

/* Reads @path. Returns 0, -EINVAL with syntax_error set, or another negative errno value. Call
 * config_file_free() in every case. */
int config_file_read(const char *path, struct config_file *ret_config);
/* Like config_file_read(), but prints any error and exits with @status. */
struct config_file config_file_read_or_exit(const char *path, int status);
void config_file_free(struct config_file *config);

/* Like getenv(), but returns NULL for an empty value. */
const char *getenv_nonempty(const char *name);

#endif
