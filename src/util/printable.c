#include "util/printable.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include "platform/libc.h"

size_t pawli_utf8_read(const char *text, size_t len, uint32_t *ret_point)
{
    static const uint32_t min_point[] = { 0, 0, 0x80, 0x800, 0x10000 };
    const unsigned char *bytes = (const unsigned char *)text;
    uint32_t point = bytes[0];
    size_t n = point < 0x80 ? 1 : point < 0xe0 ? 2 : point < 0xf0 ? 3 : 4;

    if ((point >= 0x80 && point < 0xc0) || point >= 0xf8 || n > len)
        return 0;
    if (n > 1)
        point &= 0x7fu >> n;
    for (size_t i = 1; i < n; i++) {
        if ((bytes[i] & 0xc0) != 0x80)
            return 0;
        point = point << 6 | (bytes[i] & 0x3fu);
    }
    if (point < min_point[n] || (point >= 0xd800 && point <= 0xdfff) || point > 0x10ffff)
        return 0;
    *ret_point = point;
    return n;
}

bool pawli_utf8_is_control(uint32_t point)
{
    return point < 0x20 || (point >= 0x7f && point < 0xa0) || point == 0x200e || point == 0x200f ||
           (point >= 0x2028 && point <= 0x202e) || (point >= 0x2066 && point <= 0x2069) ||
           point == 0xfeff;
}

const char *pawli_printable(const void *data, size_t len, char ret_text[PAWLI_PRINTABLE_LEN])
{
    const unsigned char *bytes = data;
    size_t at = 0;
    size_t i = 0;

    ret_text[at++] = '"';
    /* Reserve space for one escape, the ellipsis, the closing quote and the NUL. */
    for (; i < len && at + 4 + 3 + 2 <= PAWLI_PRINTABLE_LEN; i++) {
        if (bytes[i] >= 0x20 && bytes[i] < 0x7f && bytes[i] != '"' && bytes[i] != '\\')
            ret_text[at++] = (char)bytes[i];
        else
            at += (size_t)snprintf(ret_text + at, PAWLI_PRINTABLE_LEN - at, "\\x%02x", bytes[i]);
    }
    (void)snprintf(ret_text + at, PAWLI_PRINTABLE_LEN - at, "%s\"", i < len ? "..." : "");
    return ret_text;
}

char *pawli_escape(char *out, const char *data, size_t len)
{
    for (size_t i = 0; i < len;) {
        uint32_t code_point = 0;
        size_t n = pawli_utf8_read(data + i, len - i, &code_point);

        if (n > 0 && !pawli_utf8_is_control(code_point)) {
            out = mempcpy(out, data + i, n);
            i += n;
        } else {
            out += snprintf(out, 5, "\\x%02x", (unsigned char)data[i++]);
        }
    }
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
