/* Matches lock names against the glob patterns of pawl_list(). */
#ifndef PAWLI_UTIL_GLOB_H
#define PAWLI_UTIL_GLOB_H

#include <stdbool.h>

/* Matches bytes against *, ?, [a-z], [^a-z] and backslash escapes, as Redis does. */
bool pawli_glob_match(const char *pattern, const char *text);

#endif
