/* Escapes arbitrary bytes for log and error messages. */
#ifndef PAWLI_UTIL_PRINTABLE_H
#define PAWLI_UTIL_PRINTABLE_H

#include <stddef.h>

#define PAWLI_PRINTABLE_LEN 96

/* Quotes @data, escapes non-printable bytes as \xNN and truncates with "...". Returns @ret_text. */
const char *pawli_printable(const void *data, size_t len, char ret_text[PAWLI_PRINTABLE_LEN]);

#endif
