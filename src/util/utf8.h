/* Characters of text that others wrote. */
#ifndef PAWLI_UTIL_UTF8_H
#define PAWLI_UTIL_UTF8_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Bytes of the UTF-8 character at @text, of which there are @len, at least one. 0: it is none: cut
 * short, longer than need be, half of a surrogate pair, or above U+10FFFF (RFC 3629). */
size_t pawli_utf8_read(const char *text, size_t len, uint32_t *ret_point);

/* Would a terminal or a log act on it instead of showing it? Controls, ends of lines, and marks
 * that turn the direction of writing. */
bool pawli_utf8_is_control(uint32_t point);

#endif
