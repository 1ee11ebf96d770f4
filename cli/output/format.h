/* Formats values as text. The results live until the program exits, so callers need no buffers and
 * need not free them. Running out of memory ends the program. Not thread-safe. */
#ifndef CLI_OUTPUT_FORMAT_H
#define CLI_OUTPUT_FORMAT_H

#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

char *format_text(const char *fmt, ...) __attribute__((format(printf, 1, 2)));
char *format_text_va(const char *fmt, va_list ap) __attribute__((format(printf, 1, 0)));
/* Returns a mark for format_free_since(). */
const void *format_mark(void);
/* Frees all results that were formatted after @mark was taken, as after each row of a long table.
 */
void format_free_since(const void *mark);
/* Formats @ms as options accept it, rounded toward zero: "350ms", "12.5s", "3m20s", "26h", "4d". */
const char *format_duration(int64_t ms);
/* Formats a Unix time in milliseconds as UTC, for example "2026-11-29T15:54:43Z". */
const char *format_time(int64_t ms);
/* Returns a lock name with control characters and invalid UTF-8 escaped, so that it is safe to
 * print. */
const char *format_name(const char *name, size_t len);
/* Returns @url with its passwords replaced by "***". */
char *format_url(const char *url);
/* Returns @word as one argument of a shell command, quoted if necessary. */
const char *format_shell_word(const char *word);

#endif
