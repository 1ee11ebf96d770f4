/* The fields of the text that pawl_lock_export() writes. */
#ifndef PAWLI_ENGINE_ATTACH_H
#define PAWLI_ENGINE_ATTACH_H

#include <stdbool.h>

#include <pawl.h>

#include "util/random.h"

struct pawli_export {
    uint64_t token;
    int64_t lease_ms;
    char hold_id[PAWLI_ID_LEN + 1];
    unsigned char name[PAWL_KEY_MAX];
    size_t name_len;
    const char *owner; /* points into the text */
};

/* Splits @text; false if it is malformed. The caller validates lease, name and owner. */
bool pawli_export_parse(const char *text, struct pawli_export *ret);

#endif
