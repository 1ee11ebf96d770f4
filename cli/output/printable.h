/* Escapes untrusted text for terminals and measures its display width. */
#ifndef CLI_OUTPUT_PRINTABLE_H
#define CLI_OUTPUT_PRINTABLE_H

#include <stdbool.h>
#include <stddef.h>

/* printable() copies @n bytes to @buf, escapes unprintable characters, invalid UTF-8 and
 * backslashes, and returns @buf. If @len is too small, the text ends with "...". NAME_TEXT_SIZE
 * bytes are enough for any lock name. */
#define NAME_TEXT_SIZE (512 * 4 + 1)
const char *printable(const void *bytes, size_t n, char *buf, size_t len);
/* Like printable(), but leaves backslashes alone. A message may contain lock names that are already
 * escaped, and these must not be escaped twice. */
const char *printable_message(const char *text, char *buf, size_t len);
/* True if @bytes are UTF-8 without unprintable characters. */
bool is_printable(const void *bytes, size_t n);
/* shell_word() returns @word as one argument of a shell command: either @word itself, or a quoted
 * copy in @quoted, which needs SHELL_WORD_SIZE(strlen(word)) bytes. */
#define SHELL_WORD_SIZE(len) (4 * (len) + sizeof "$''")
const char *shell_word(const char *word, char *quoted);
/* Returns the display width in columns. */
size_t text_columns(const char *text);
/* Returns how many bytes of @text fit in @columns. */
size_t text_fit(const char *text, size_t columns);

#endif
