/* Commands that a message tells people to type: complete, and quoted so that a shell takes them. */
#ifndef CLI_OUTPUT_HINTS_H
#define CLI_OUTPUT_HINTS_H

#include <pawl.h>

#include "common/options.h"

#define ADVICE_TEXT 4096

/* "pawl WORDS KEY" with the options that said which store, and how to log in there, and the prefix.
 * A password is not repeated: its place shows "***". Returns @buf. */
const char *advice_command(const struct options *o, const char *words, const char *key, char *buf,
                           size_t len);

/* The pawl break that takes away the grant that was seen, and no newer one; @more: its options. */
const char *advice_break(const struct options *o, const char *key,
                         const struct pawl_lock_info *info, const char *more, char *buf,
                         size_t len);

#endif
