/* The grammar of durations in addresses, files and options. The programs compile this module too,
 * so it depends on nothing else in libpawl. */
#ifndef PAWLI_UTIL_DURATION_H
#define PAWLI_UTIL_DURATION_H

#include <stdint.h>

enum pawli_duration_error { PAWLI_DURATION_INVALID = -1, PAWLI_DURATION_NO_UNIT = -2 };

/* Parses "0", or one or more numbers with a unit (ms, s, m, h, d), such as 1.5s or 1h30m. The total
 * is 0, or from 1 ms to 100 years. Returns 0, or an error and leaves *@ret_ms unchanged. */
int pawli_duration_parse(const char *text, int64_t *ret_ms);

#endif
