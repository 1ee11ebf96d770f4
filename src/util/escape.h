/* Converts untrusted bytes to printable UTF-8. */
#ifndef PAWLI_UTIL_ESCAPE_H
#define PAWLI_UTIL_ESCAPE_H

#include <stddef.h>

#define PAWLI_ESCAPED_SIZE(len) (4 * (len) + 1)

/* Writes control characters and invalid UTF-8 as \xNN. `out` needs PAWLI_ESCAPED_SIZE(len) bytes.
 * Returns the position after the terminating NUL. */
char *pawli_escape(char *out, const char *data, size_t len);

#endif
