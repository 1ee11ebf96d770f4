/* UTF-8 decoding for untrusted text. */
#ifndef PAWLI_UTIL_UTF8_H
#define PAWLI_UTIL_UTF8_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Decodes one character and returns its size in bytes. Requires @len >= 1. Returns 0 if it is
 * truncated, overlong, a surrogate or above U+10FFFF (RFC 3629). */
size_t pawli_utf8_read(const char *text, size_t len, uint32_t *ret_point);

/* True for code points that are unsafe in a terminal or log: control characters, line separators
 * and bidirectional marks. */
bool pawli_utf8_is_control(uint32_t point);

#endif
