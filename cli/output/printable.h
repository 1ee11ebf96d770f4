/* Names and other people's texts, fit for a terminal. */
#ifndef CLI_OUTPUT_PRINTABLE_H
#define CLI_OUTPUT_PRINTABLE_H

#include <stdbool.h>
#include <stddef.h>

/* @bytes as text that a terminal can show: control characters, broken UTF-8 and backslashes as
 * \n, \t, \xNN. Cut with "..." if @len is too short. Returns @buf. */
#define NAME_TEXT (512 * 4 + 1)
const char *printable(const void *bytes, size_t n, char *buf, size_t len);
/* The same for a whole message, in which names have been made printable: backslashes stay. */
const char *printable_message(const char *text, char *buf, size_t len);
/* True if @bytes are UTF-8 without NUL and control characters. */
bool is_printable(const void *bytes, size_t n);
/* How many columns of a terminal the text takes; wide characters count two. */
size_t text_columns(const char *text);
/* How many bytes of it fit into @columns. */
size_t text_fit(const char *text, size_t columns);

#endif
