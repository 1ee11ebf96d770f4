/* Reads configuration files made of "name = value" lines. A '#' at the start of a line or after
 * whitespace starts a comment. Values may be quoted. Sections and repeated names are errors. */
#ifndef SUPPORT_CONFIG_H
#define SUPPORT_CONFIG_H

#include <stddef.h>

struct config_entry {
    char *name;
    char *value; /* may be empty */
    int line;
};

struct config_file {
    struct config_entry *entries; /* in file order */
    size_t count;
    const char *syntax_error; /* static English text that never quotes the file, or NULL */
    int line;                 /* line of syntax_error, counted from 1 */
};

/* Reads @path. Returns 0, -EINVAL with syntax_error set, or another negative errno value. Call
 * config_file_free() in every case. Not thread-safe: inih's settings are global. */
int config_file_read(const char *path, struct config_file *ret_config);
/* Like config_file_read(), but prints any error and exits with @status. */
struct config_file config_file_read_or_exit(const char *path, int status);
void config_file_free(struct config_file *config);

/* Like getenv(), but returns NULL for an empty value. */
const char *getenv_nonempty(const char *name);

#endif
