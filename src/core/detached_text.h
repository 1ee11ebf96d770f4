/* The text form of a detached hold: "pawl1.HOLD_ID.MIN_HOLD_MS.NAME_HEX.OWNER". */
#ifndef PAWLI_CORE_DETACHED_TEXT_H
#define PAWLI_CORE_DETACHED_TEXT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "util/random.h"

struct pawli_detached {
    char hold_id[PAWLI_ID_LEN + 1];
    int64_t min_hold_ms;
    unsigned char name[PAWL_NAME_MAX]; /* without the client's prefix */
    size_t name_len;
    const char *owner; /* borrowed */
};

/* size must be at least PAWL_DETACHED_SIZE. */
void pawli_detached_format(const char *hold_id, int64_t min_hold_ms, const char *name,
                           const char *owner, char *text, size_t size);

/* Returns false if the text is malformed. The caller validates the name and the owner. */
bool pawli_detached_parse(const char *text, struct pawli_detached *ret);

#endif
