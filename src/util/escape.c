#include "util/escape.h"

#include <stdio.h>
#include <string.h>

#include "util/utf8.h"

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
