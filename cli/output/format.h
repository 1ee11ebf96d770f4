/* Formats values as text. The results live until the program exits, so callers need no buffers and
 * free nothing. Running out of memory ends the program. Not thread-safe. */
#ifndef CLI_OUTPUT_FORMAT_H
#define CLI_OUTPUT_FORMAT_H

#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

char *format_text(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
char *format_text_va(const char *fmt, va_list ap) __attribute__((format(printf, 1, 0)));
/* For example "350ms" or "3m20s". */
const char *format_duration(int64_t ms);
/* Unix milliseconds as "2026-11-29T15:54:43Z". */
const char *format_time(int64_t ms);
/* A lock name, escaped by printable(). */
const char *format_name(const char *name, size_t len);
/* A URL whose passwords are replaced with "***". */
char *format_url(const char *url);
/* One word of a shell command, quoted if necessary. */
const char *format_shell_word(const char *word);

#endif
