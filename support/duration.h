/* Parses and formats durations such as 500ms, 1.5s and 1h30m. Thread-safe. */
#ifndef SUPPORT_DURATION_H
#define SUPPORT_DURATION_H

#include <stddef.h>
#include <stdint.h>

enum duration_error { DURATION_INVALID = -1, DURATION_NO_UNIT = -2 };

/* Parses "0", or one or more numbers with a unit (ms, s, m, h, d), up to 100 years in total.
 * Returns 0, or a duration_error and leaves *@ret_ms unchanged. */
int duration_parse(const char *text, int64_t *ret_ms);

/* Formats @ms, rounded toward zero: "350ms", "12.5s", "3m20s", "26h", "4d". Returns @buf. */
#define DURATION_TEXT 32
const char *duration_text(int64_t ms, char *buf, size_t len);

#endif
