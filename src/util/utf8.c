#include "util/utf8.h"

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
