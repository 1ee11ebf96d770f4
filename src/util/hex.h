/* Converts bytes to and from lower-case hexadecimal digits. The programs compile this module too,
 * so it depends on nothing else in libpawl. */
#ifndef PAWLI_UTIL_HEX_H
#define PAWLI_UTIL_HEX_H

#include <stddef.h>

#define PAWLI_HEX_DIGITS "0123456789abcdef"

/* Writes @data as 2 * @len digits and a NUL. Returns the position of the NUL. */
char *pawli_hex_encode(char *out, const void *data, size_t len);
/* Decodes the first 2 * @len characters of @text into @len bytes. The caller must have checked that
 * they are all in PAWLI_HEX_DIGITS. @out may be @text. */
void pawli_hex_decode(void *out, const char *text, size_t len);

#endif
