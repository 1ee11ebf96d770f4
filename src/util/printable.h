/* Formats numbers, and escapes untrusted text for log and error messages. */
#ifndef PAWLI_UTIL_PRINTABLE_H
#define PAWLI_UTIL_PRINTABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "util/utf8.h"

#define PAWLI_PRINTABLE_LEN 96

/* Quotes @data, writes unprintable characters, invalid UTF-8, quotes and backslashes as \xNN, and
 * truncates with "...". Returns @ret_text. */
const char *pawli_printable(const void *data, size_t len, char ret_text[PAWLI_PRINTABLE_LEN]);

#define PAWLI_ESCAPED_SIZE(len) (4 * (len) + 1)

/* Writes control characters and invalid UTF-8 as \xNN. `out` needs PAWLI_ESCAPED_SIZE(len) bytes.
 * Returns the position after the terminating NUL. Other invisible characters stay, because a valid
 * owner may have them, and its text must compare equal after an inspection. */
char *pawli_escape(char *out, const char *data, size_t len);

#define PAWLI_DECIMAL_SIZE 22

/* Writes @number in decimal at the end of the buffer @text, and returns a pointer to its first
 * character. It exists because snprintf() is ten times slower. */
const char *pawli_decimal(char text[PAWLI_DECIMAL_SIZE], int64_t number);
/* The text of a number, valid until the end of the enclosing block. */
#define PAWLI_DECIMAL(number) pawli_decimal((char[PAWLI_DECIMAL_SIZE]){ 0 }, (int64_t)(number))

#endif
