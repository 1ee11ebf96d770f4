#include "core/owner_text.h"

#include <stdio.h>
#include <string.h>

#include <pawl.h>

#include "util/random.h"
#include "util/utf8.h"

int pawli_label_check(const char *label, char *detail, size_t detail_len)
{
    size_t len = strlen(label);
    size_t at = 0;

    if (len > PAWL_LABEL_MAX) {
        (void)snprintf(detail, detail_len, "label of %zu bytes: must have at most %d", len,
                       PAWL_LABEL_MAX);
        return PAWL_EOWNER;
    }
    while (at < len) {
        uint32_t point = 0;
        size_t n = pawli_utf8_read(label + at, len - at, &point);

        if (n == 0 || pawli_utf8_is_control(point)) {
            (void)snprintf(detail, detail_len, "label: byte %zu %s", at + 1,
                           n == 0 ? "is not UTF-8" : "is a control character");
            return PAWL_EOWNER;
        }
        at += n;
    }
    return 0;
}

int pawli_owner_text_check(const char *text, char *detail, size_t detail_len)
{
    size_t n = strspn(text, "0123456789abcdef");

    if (n != PAWLI_ID_LEN || (text[n] != '\0' && text[n] != ':')) {
        (void)snprintf(detail, detail_len,
                       "owner: must be %d lower-case hex digits, optionally ':' and a label",
                       PAWLI_ID_LEN);
        return PAWL_EOWNER;
    }
    if (text[n] == '\0')
        return 0;
    if (text[n + 1] == '\0') {
        (void)snprintf(detail, detail_len, "owner: the label after ':' is empty");
        return PAWL_EOWNER;
    }
    return pawli_label_check(text + n + 1, detail, detail_len);
}
