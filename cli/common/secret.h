/* Passwords in files and variables. */
#ifndef CLI_COMMON_SECRET_H
#define CLI_COMMON_SECRET_H

#include <stdbool.h>
#include <stddef.h>

/* The first line of the file, to be freed; NULL with a sentence in @why, and errno, 0 for an
 * empty one. */
char *secret_read(const char *path, char *why, size_t why_len);
/* The same of a variable; NULL if it is not set. */
char *secret_variable(const char *name);
/* Can it be read once only, as a pipe? */
bool secret_flows(const char *path);

#endif
