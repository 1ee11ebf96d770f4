/* Formats and parses the text that pawl_lock_detach() passes to pawl_release_detached(). */
#include "core/detached_text.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "util/hex.h"
#include "util/random.h"

void pawli_detached_format(const char *hold_id, int64_t min_hold_ms, const char *name,
                           const char *owner, char *text, size_t size)
{
    char *end = text + snprintf(text, size, "pawl1.%s.%" PRId64 ".", hold_id, min_hold_ms);

    end = pawli_hex_encode(end, name, strlen(name));
    (void)snprintf(end, size - (size_t)(end - text), ".%s", owner);
}

bool pawli_detached_parse(const char *text, struct pawli_detached *ret)
{
    char min_hold[11];
    int at = 0;
    size_t digits;

    if (sscanf(text, "pawl1.%32[0-9a-f].%10[0-9].%n", ret->hold_id, min_hold, &at) != 2 ||
        at == 0 || strlen(ret->hold_id) != PAWLI_ID_LEN)
        return false;
    text += at;
    digits = strspn(text, PAWLI_HEX_DIGITS);
    ret->name_len = digits / 2;
    if (digits % 2 != 0 || ret->name_len > sizeof ret->name || text[digits] != '.')
        return false;
    pawli_hex_decode(ret->name, text, ret->name_len);
    ret->min_hold_ms = strtoll(min_hold, NULL, 10);
    ret->owner = text + digits + 1;
    return ret->min_hold_ms <= PAWL_MAX_HOLD_MAX_MS;
}
