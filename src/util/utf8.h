/* Decodes UTF-8, and finds what editors, web pages and input methods add to a setting unnoticed.
 * The programs compile this module too, so it depends on nothing else in libpawl. */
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

/* True for code points that show as nothing, or as a space that is not ASCII. */
bool pawli_utf8_is_invisible(uint32_t point);

/* True for the code points that are escaped wherever a lock name is shown: the control characters
 * and the invisible ones. Joiners, variation selectors and the ideographic space are not escaped,
 * because emoji and ordinary Persian or Chinese text have them. */
bool pawli_utf8_is_unprintable(uint32_t point);

/* True for ASCII, typographic and full-width quotation marks. */
bool pawli_utf8_is_quote(uint32_t point);

/* Returns the size of the UTF-8 byte order mark that @text begins with, or 0. */
size_t pawli_utf8_bom_size(const char *text);

/* Returns the first invisible code point in @len bytes, or 0. */
uint32_t pawli_utf8_find_invisible(const char *text, size_t len);

/* If @text looks like ASCII but is not, returns the first code point that is not ASCII. Returns 0
 * for ASCII, and for text that visibly has another script, such as Chinese with its punctuation. */
uint32_t pawli_utf8_find_lookalike(const char *text);

/* Returns why @text is probably not what its author meant, such as "is in quotes", or NULL. The
 * result is static, and quotes nothing of @text. */
const char *pawli_utf8_describe_flaw(const char *text);

#endif
