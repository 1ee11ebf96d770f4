/* Escaping, display widths and shell quoting. See printable.h. */
#include "output/printable.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "src/util/utf8.h"

/* Decodes one UTF-8 character and returns its length. An invalid byte is a character of its own
 * with the code point 0, so it is escaped like a control character. */
static size_t utf8_next(const char *s, size_t n, uint32_t *ret_point)
{
    size_t len;

    *ret_point = 0;
    len = pawli_utf8_read(s, n, ret_point);
    return len > 0 ? len : 1;
}

static const char *make_printable(const void *bytes, size_t n, bool escape_backslash, char *buf,
                                  size_t len)
{
    const char *s = bytes;
    size_t at = 0;

    while (n > 0) {
        uint32_t point;
        size_t used = utf8_next(s, n, &point), piece_len;
        char piece[4 * 4 + 1] = "";
        bool fits_with_ellipsis, fits_as_last_piece;

        if (point == '\n' || point == '\t' || (point == '\\' && escape_backslash))
            (void)stpcpy(piece, point == '\n' ? "\\n" : point == '\t' ? "\\t" : "\\\\");
        else if (!pawli_utf8_is_unprintable(point))
            memcpy(piece, s, used);
        else
            for (size_t i = 0; i < used; i++)
                (void)snprintf(piece + 4 * i, sizeof piece - 4 * i, "\\x%02x", (unsigned char)s[i]);
        piece_len = strlen(piece);
        fits_with_ellipsis = at + piece_len + sizeof "..." <= len;
        fits_as_last_piece = n == used && at + piece_len + 1 <= len;
        if (!fits_with_ellipsis && !fits_as_last_piece) {
            (void)snprintf(buf + at, len - at, "...");
            return buf;
        }
        memcpy(buf + at, piece, piece_len);
        at += piece_len;
        s += used;
        n -= used;
    }
    buf[at] = '\0';
    return buf;
}

const char *printable(const void *bytes, size_t n, char *buf, size_t len)
{
    return make_printable(bytes, n, true, buf, len);
}

const char *printable_message(const char *text, char *buf, size_t len)
{
    return make_printable(text, strlen(text), false, buf, len);
}

bool is_printable(const void *bytes, size_t n)
{
    uint32_t point;

    for (size_t at = 0; at < n;) {
        at += utf8_next((const char *)bytes + at, n - at, &point);
        if (pawli_utf8_is_unprintable(point))
            return false;
    }
    return true;
}

/* Returns how many terminal columns a code point takes. This approximates wcwidth(), which cannot
 * be used because it needs an installed locale. */
static size_t point_columns(uint32_t point)
{
    if ((point >= 0x300 && point <= 0x36f) || point == 0x200d ||
        (point >= 0xfe00 && point <= 0xfe0f))
        return 0;
    if ((point >= 0x1100 && point <= 0x115f) || (point >= 0x2e80 && point <= 0xa4cf) ||
        (point >= 0xac00 && point <= 0xd7a3) || (point >= 0xf900 && point <= 0xfaff) ||
        (point >= 0xfe30 && point <= 0xfe4f) || (point >= 0xff00 && point <= 0xff60) ||
        (point >= 0xffe0 && point <= 0xffe6) || (point >= 0x1f300 && point <= 0x1faff) ||
        (point >= 0x20000 && point <= 0x3fffd))
        return 2;
    return 1;
}

/* Returns the length in bytes of the longest prefix that fits in @max_columns. */
static size_t walk_columns(const char *text, size_t max_columns, size_t *ret_columns)
{
    size_t len = strlen(text), at = 0;

    for (*ret_columns = 0; at < len;) {
        uint32_t point;
        size_t used = utf8_next(text + at, len - at, &point);

        if (*ret_columns + point_columns(point) > max_columns)
            break;
        *ret_columns += point_columns(point);
        at += used;
    }
    return at;
}

size_t text_columns(const char *text)
{
    size_t columns;

    (void)walk_columns(text, SIZE_MAX, &columns);
    return columns;
}

size_t text_fit(const char *text, size_t columns)
{
    return walk_columns(text, columns, &columns);
}

const char *shell_word(const char *word, char *quoted)
{
    static const char safe[] = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789"
                               "_-./:@%+=,";
    /* Write unprintable characters in the form $'\x0a', which bash, zsh and ksh understand. */
    bool escape = !is_printable(word, strlen(word));
    char *out;

    /* zsh replaces a word that begins with '=' by the path of a program. */
    if (word[0] != '\0' && word[0] != '=' && word[strspn(word, safe)] == '\0')
        return word;
    for (out = stpcpy(quoted, escape ? "$'" : "'"); *word != '\0'; word++) {
        if (escape && strchr(safe, *word) == NULL)
            out += snprintf(out, sizeof "\\xff", "\\x%02x", (unsigned char)*word);
        else if (*word == '\'')
            out = stpcpy(out, "'\\''");
        else
            *out++ = *word;
    }
    (void)stpcpy(out, "'");
    return quoted;
}
