/* Decodes UTF-8 and classifies characters. */
#include "util/utf8.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define IS_IN(ranges, point) is_in(ranges, sizeof(ranges) / sizeof((ranges)[0]), point)

struct range {
    uint32_t first, last;
};

static bool is_in(const struct range *ranges, size_t n, uint32_t point)
{
    for (size_t i = 0; i < n; i++)
        if (point >= ranges[i].first && point <= ranges[i].last)
            return true;
    return false;
}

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

bool pawli_utf8_is_invisible(uint32_t point)
{
    /* The control characters but tab, CR and LF, and Unicode's properties White_Space and
     * Default_Ignorable_Code_Point. */
    static const struct range ranges[] = {
        { 0x01, 0x08 },       { 0x0b, 0x0c },       { 0x0e, 0x1f },       { 0x7f, 0xa0 },
        { 0xad, 0xad },       { 0x34f, 0x34f },     { 0x61c, 0x61c },     { 0x115f, 0x1160 },
        { 0x1680, 0x1680 },   { 0x17b4, 0x17b5 },   { 0x180b, 0x180f },   { 0x2000, 0x200f },
        { 0x2028, 0x202f },   { 0x205f, 0x206f },   { 0x3000, 0x3000 },   { 0x3164, 0x3164 },
        { 0xfe00, 0xfe0f },   { 0xfeff, 0xfeff },   { 0xffa0, 0xffa0 },   { 0xfff0, 0xfff8 },
        { 0x1bca0, 0x1bca3 }, { 0x1d173, 0x1d17a }, { 0xe0000, 0xe0fff },
    };

    return IS_IN(ranges, point);
}

bool pawli_utf8_is_unprintable(uint32_t point)
{
    static const struct range ordinary[] = {
        { ' ', '~' }, { 0x200c, 0x200d }, { 0x3000, 0x3000 }, { 0xfe00, 0xfe0f }
    };

    return !IS_IN(ordinary, point) &&
           (pawli_utf8_is_control(point) || pawli_utf8_is_invisible(point));
}

bool pawli_utf8_is_quote(uint32_t point)
{
    static const struct range ranges[] = {
        { '"', '"' },       { '\'', '\'' },     { '`', '`' },       { 0xab, 0xab },
        { 0xbb, 0xbb },     { 0x2018, 0x201f }, { 0x2039, 0x203a }, { 0x300c, 0x300f },
        { 0x301d, 0x301f }, { 0xff02, 0xff02 }, { 0xff07, 0xff07 }, { 0xff62, 0xff63 },
    };

    return IS_IN(ranges, point);
}

size_t pawli_utf8_bom_size(const char *text)
{
    return strncmp(text, "\xef\xbb\xbf", 3) == 0 ? 3 : 0;
}

uint32_t pawli_utf8_find_invisible(const char *text, size_t len)
{
    uint32_t point;

    for (size_t at = 0; at < len; at++) /* a position inside a character does not decode */
        if (pawli_utf8_read(text + at, len - at, &point) > 0 && pawli_utf8_is_invisible(point))
            return point;
    return 0;
}

static bool is_latin(char c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z');
}

uint32_t pawli_utf8_find_lookalike(const char *text)
{
    /* Combining accents, dashes, colons, Chinese punctuation and full-width ASCII. */
    static const struct range signs[] = {
        { 0x300, 0x36f },   { 0x2010, 0x2015 }, { 0x2212, 0x2212 }, { 0x2236, 0x2236 },
        { 0x3001, 0x3002 }, { 0xa789, 0xa789 }, { 0xfe50, 0xfe6b }, { 0xff01, 0xff5e },
    };
    /* The Greek and Cyrillic twins of O, o, A, B, E, K, M, H, O, P, C, T, X, a, e, o, p, c, y, x,
     * s, i and j. */
    static const struct range letters[] = {
        { 0x39f, 0x39f }, { 0x3bf, 0x3bf }, { 0x410, 0x410 }, { 0x412, 0x412 }, { 0x415, 0x415 },
        { 0x41a, 0x41a }, { 0x41c, 0x41e }, { 0x420, 0x422 }, { 0x425, 0x425 }, { 0x430, 0x430 },
        { 0x435, 0x435 }, { 0x43e, 0x43e }, { 0x440, 0x441 }, { 0x443, 0x443 }, { 0x445, 0x445 },
        { 0x455, 0x456 }, { 0x458, 0x458 },
    };
    uint32_t point, first = 0;

    for (size_t at = 0, len = strlen(text); at < len; at++) {
        size_t n = pawli_utf8_read(text + at, len - at, &point);
        bool is_sign;

        if (n <= 1)
            continue;
        is_sign = IS_IN(signs, point) || pawli_utf8_is_quote(point);
        if (!is_sign && !IS_IN(letters, point))
            return 0;
        /* A whole word of such letters is a real word, even beside a Latin one. */
        if (first == 0 && (is_sign || is_latin(text[at + n]) || (at > 0 && is_latin(text[at - 1]))))
            first = point;
    }
    return first;
}

const char *pawli_utf8_describe_flaw(const char *text)
{
    size_t len = strlen(text);
    uint32_t first = 0, last = 0;

    for (size_t at = 0, n; at < len; at += n) {
        n = pawli_utf8_read(text + at, len - at, &last);
        if (n == 0)
            return "is not UTF-8";
        if (pawli_utf8_is_invisible(last))
            return "contains an invisible character, such as a no-break or zero-width space";
        first = at == 0 ? last : first;
    }
    if (pawli_utf8_is_quote(first) && pawli_utf8_is_quote(last))
        return "is in quotes";
    if (first == ' ' || first == '\t' || last == ' ' || last == '\t')
        return "begins or ends with a space";
    return NULL;
}
