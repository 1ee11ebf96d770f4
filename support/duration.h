/* Formats durations in the grammar of src/util/duration.h. Thread-safe. */
#ifndef SUPPORT_DURATION_H
#define SUPPORT_DURATION_H

#include <stddef.h>
#include <stdint.h>

/* Formats @ms, rounded toward zero: "350ms", "12.5s", "3m20s", "26h", "4d". Returns @buf. */
#define DURATION_TEXT 32
const char *duration_text(int64_t ms, char *buf, size_t len);

#endif
