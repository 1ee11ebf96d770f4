/* Helpers for parsers that split a private copy of their input in place, and for their output. */
#ifndef PAWLI_UTIL_TEXT_H
#define PAWLI_UTIL_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define PAWLI_DIGITS "0123456789"
#define PAWLI_SPACES " \t\r\n"
/* The characters that a URL never needs to percent-encode (RFC 3986, section 2.3). */
#define PAWLI_UNRESERVED "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz" PAWLI_DIGITS "-._~"

/* Tests whether @text is "". Returns false for NULL. */
bool pawli_text_is_empty(const char *text);
/* Tests whether @text is not empty and has only @allowed characters. */
bool pawli_text_consists_of(const char *text, const char *allowed);
/* Tests whether @text equals @word, which may be NULL. Ignores case. */
bool pawli_text_is_word(const char *text, const char *word);
/* Tests whether @list, which is separated by spaces and may be NULL, has @word. Ignores case. */
bool pawli_text_is_one_of(const char *word, const char *list);
/* Returns -1 unless @text is a decimal number from 0 to @max. */
int64_t pawli_text_parse_number(const char *text, int64_t max);

/* Ends @text at the first @separator and returns the rest, or NULL if there is no separator. */
char *pawli_text_split(char *text, char separator);
/* Removes white space at the end of @text, and returns a pointer past its leading white space. */
char *pawli_text_trim(char *text);
/* Replaces each of @characters by @replacement, or removes it if that is 0. Returns @text. */
char *pawli_text_replace(char *text, const char *characters, char replacement);
/* Decodes and returns @text, which may be NULL. A '%' that starts no escape is kept. */
char *pawli_text_percent_decode(char *text);

/* Appends formatted text to the string in @buf, and truncates the result to fit @size. */
__attribute__((format(printf, 3, 4))) void pawli_text_append(char *buf, size_t size,
                                                             const char *format, ...);
/* Appends @text to the string in @buf, percent-encoding all but the @allowed characters. */
void pawli_text_append_encoded(char *buf, size_t size, const char *text, const char *allowed);

#endif
