/* Makes untrusted bytes safe to print, and formats numbers. */
#include "util/printable.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include "platform/libc.h"

/* Writes the next character, or one escaped byte: at most 4 bytes and a NUL. Advances both
 * pointers. */
static void escape_next(char **out, const char **data, const char *end, bool is_quoted)
{
    uint32_t point = 0;
    size_t n = pawli_utf8_read(*data, (size_t)(end - *data), &point);
    bool is_escaped = is_quoted ? pawli_utf8_is_unprintable(point) || point == '"' || point == '\\'
                                : pawli_utf8_is_control(point);

    if (n == 0 || is_escaped) {
        *out += snprintf(*out, 5, "\\x%02x", (unsigned char)**data);
        *data += 1;
    } else {
        *out = mempcpy(*out, *data, n);
        *data += n;
    }
}

const char *pawli_printable(const void *data, size_t len, char ret_text[PAWLI_PRINTABLE_LEN])
{
    const char *next = data, *end = next + len;
    const char *last_start = ret_text + PAWLI_PRINTABLE_LEN - sizeof "\\xNN...\"";
    char *out = ret_text;

    *out++ = '"';
    while (next < end && out <= last_start)
        escape_next(&out, &next, end, true);
    (void)snprintf(out, sizeof "...\"", "%s\"", next < end ? "..." : "");
    return ret_text;
}

char *pawli_escape(char *out, const char *data, size_t len)
{
    for (const char *end = data + len; data < end;)
        escape_next(&out, &data, end, false);
    *out = '\0';
    return out + 1;
}

const char *pawli_decimal(char text[PAWLI_DECIMAL_SIZE], int64_t number)
{
    uint64_t rest = number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
    char *first = text + PAWLI_DECIMAL_SIZE - 1;

    *first = '\0';
    do {
        *--first = (char)('0' + rest % 10);
        rest /= 10;
    } while (rest > 0);
    if (number < 0)
        *--first = '-';
    return first;
}
