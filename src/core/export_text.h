/* The text form of an exported hold:
 * "pawl1.TOKEN.LEASE_MS.HOLD_ID.MODE.LIMIT.MIN_HOLD_MS.KEY_HEX.OWNER". */
#ifndef PAWLI_CORE_EXPORT_TEXT_H
#define PAWLI_CORE_EXPORT_TEXT_H

#include <stdbool.h>

#include <pawl.h>

#include "util/random.h"

struct pawli_export {
    uint64_t token;
    int64_t lease_ms;
    char hold_id[PAWLI_ID_LEN + 1];
    enum pawl_mode mode;
    int limit;
    int64_t min_hold_ms;
    unsigned char key[PAWL_KEY_MAX];
    size_t key_len;
    const char *owner; /* borrowed */
};

/* size must be at least PAWL_EXPORT_SIZE. */
void pawli_export_format(const struct pawli_export *hold, char *text, size_t size);

/* Splits the text. Returns false if it is malformed. The caller validates the values. */
bool pawli_export_parse(const char *text, struct pawli_export *ret);

#endif
