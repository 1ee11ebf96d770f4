/* Glob matching on bytes, without recursion. */
#include "util/glob.h"

#include <stdbool.h>
#include <stddef.h>

static unsigned char next_literal(const char **pattern)
{
    if ((*pattern)[0] == '\\' && (*pattern)[1] != '\0')
        (*pattern)++;
    return (unsigned char)*(*pattern)++;
}

/* Returns whether @byte is in a set such as [a-z]. *pattern must point just after the opening
 * bracket, and is moved past the closing one. */
static bool match_set(const char **pattern, unsigned char byte)
{
    bool negated = **pattern == '^';
    bool found = false;

    *pattern += negated;
    while (**pattern != ']' && **pattern != '\0') {
        unsigned char first = next_literal(pattern);
        unsigned char last = first;

        if ((*pattern)[0] == '-' && (*pattern)[1] != ']' && (*pattern)[1] != '\0') {
            (*pattern)++;
            last = next_literal(pattern);
        }
        found |= byte >= first && byte <= last;
    }
    *pattern += **pattern == ']';
    return found != negated;
}

/* Returns whether @byte matches the first element of *pattern, which must not be a star. Moves
 * *pattern past that element. */
static bool match_byte(const char **pattern, unsigned char byte)
{
    if (**pattern != '?' && **pattern != '[')
        return **pattern != '\0' && next_literal(pattern) == byte;
    return *(*pattern)++ == '?' || match_set(pattern, byte);
}

/* After a mismatch, the match backtracks to the most recent '*' and lets it consume one more byte.
 * Earlier stars never need to be tried again, so no recursion is needed. */
bool pawli_glob_match(const char *pattern, const char *text)
{
    const char *after_star = NULL;
    const char *star_end = NULL;

    while (*text != '\0' || *pattern == '*') {
        if (*pattern == '*') {
            after_star = ++pattern;
            star_end = text;
        } else if (match_byte(&pattern, (unsigned char)*text)) {
            text++;
        } else if (after_star != NULL) {
            pattern = after_star;
            text = ++star_end;
        } else {
            return false;
        }
    }
    return *pattern == '\0';
}
