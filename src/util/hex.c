/* Converts bytes to and from hexadecimal digits. See hex.h. */
#include "util/hex.h"

#include <stddef.h>

char *pawli_hex_encode(char *out, const void *data, size_t len)
{
    const unsigned char *bytes = data;

    for (size_t i = 0; i < len; i++) {
        *out++ = PAWLI_HEX_DIGITS[bytes[i] >> 4];
        *out++ = PAWLI_HEX_DIGITS[bytes[i] & 0xf];
    }
    *out = '\0';
    return out;
}

static int digit_value(char digit)
{
    return digit <= '9' ? digit - '0' : digit - 'a' + 10;
}

void pawli_hex_decode(void *out, const char *text, size_t len)
{
    unsigned char *bytes = out;

    for (size_t i = 0; i < len; i++)
        bytes[i] = (unsigned char)(digit_value(text[2 * i]) << 4 | digit_value(text[2 * i + 1]));
}
