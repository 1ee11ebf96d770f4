/* Formats and parses exported holds. */
#include "core/export_text.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

void pawli_export_format(const struct pawli_export *hold, char *text, size_t size)
{
    size_t at = (size_t)snprintf(text, size, "pawl1.%" PRIu64 ".%" PRId64 ".%s.%d.%d.%" PRId64 ".",
                                 hold->token, hold->lease_ms, hold->hold_id, (int)hold->mode,
                                 hold->limit, hold->min_hold_ms);

    for (size_t i = 0; i < hold->key_len; i++)
        at += (size_t)snprintf(text + at, size - at, "%02x", hold->key[i]);
    (void)snprintf(text + at, size - at, ".%s", hold->owner);
}

bool pawli_export_parse(const char *text, struct pawli_export *ret)
{
    char token[20], lease[8], mode[2], limit[8], min_hold[11];
    int at = 0;
    size_t digits;

    if (sscanf(text, "pawl1.%19[0-9].%7[0-9].%32[0-9a-f].%1[0-9].%7[0-9].%10[0-9].%n", token, lease,
               ret->hold_id, mode, limit, min_hold, &at) != 6 ||
        at == 0 || strlen(ret->hold_id) != PAWLI_ID_LEN)
        return false;
    text += at;
    digits = strspn(text, "0123456789abcdef");
    ret->key_len = digits / 2;
    if (digits % 2 != 0 || ret->key_len > sizeof ret->key || text[digits] != '.')
        return false;
    for (size_t i = 0; i < ret->key_len; i++) {
        const char pair[] = { text[2 * i], text[2 * i + 1], '\0' };

        ret->key[i] = (unsigned char)strtoul(pair, NULL, 16);
    }
    ret->token = strtoull(token, NULL, 10);
    ret->lease_ms = strtoll(lease, NULL, 10);
    ret->mode = (enum pawl_mode)(mode[0] - '0');
    ret->limit = (int)strtol(limit, NULL, 10);
    ret->min_hold_ms = strtoll(min_hold, NULL, 10);
    ret->owner = text + digits + 1;
    return true;
}
