/* The text that pawl_lock_detach() returns, with which another process can release the lock. Its
 * format is "pawl1.HOLD_ID.MIN_HOLD_MS.NAME_HEX.OWNER". */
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
    const char *owner; /* points into the parsed text */
};

/* Writes the text for pawl_lock_detach(). @size must be at least PAWL_DETACHED_SIZE. */
void pawli_detached_format(const char *hold_id, int64_t min_hold_ms, const char *name,
                           const char *owner, char *text, size_t size);

/* Splits @text into its fields. Returns false if it is malformed. The caller must still validate
 * the name and the owner. */
bool pawli_detached_parse(const char *text, struct pawli_detached *ret);

#endif
