/* Validates owner IDs: 32 lower-case hex digits, optionally followed by ':' and a label. */
#ifndef PAWLI_CORE_OWNER_TEXT_H
#define PAWLI_CORE_OWNER_TEXT_H

#include <stddef.h>

/* A label is at most PAWL_LABEL_MAX bytes of UTF-8 without control characters. Both functions
 * return 0, or PAWL_EOWNER with a message in @detail. */
int pawli_label_check(const char *label, char *detail, size_t detail_len);
int pawli_owner_text_check(const char *text, char *detail, size_t detail_len);

#endif
