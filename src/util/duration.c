/* Parses durations. */
#include "util/duration.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#define DIGITS "0123456789"
#define MAX_MS INT64_C(3153600000000) /* 100 years */

/* Returns the milliseconds of the unit at *@text and advances past it, or returns 0. */
static int64_t read_unit(const char **text)
{
    static const char letters[] = "smhdSMHD";
    static const int64_t units_ms[] = { 1000, 60000, 3600000, 86400000 };
    const char *at = *text, *letter = at[0] != '\0' ? strchr(letters, at[0]) : NULL;
    bool is_ms = (at[0] == 'm' || at[0] == 'M') && (at[1] == 's' || at[1] == 'S');

    if (letter == NULL)
        return 0;
    *text += is_ms ? 2 : 1;
    return is_ms ? 1 : units_ms[(letter - letters) % 4];
}

/* Returns the milliseconds of one number with its unit and advances *@text, or returns -1. It uses
 * integers, so that 1.1s is exact. */
static int64_t read_part(const char **text)
{
    const char *whole = *text;
    size_t n_whole = strspn(whole, DIGITS);
    const char *fraction = whole + n_whole + (whole[n_whole] == '.');
    size_t n_fraction = strspn(fraction, DIGITS);
    int64_t ms = 0, fraction_ms = 0, unit_ms;

    *text = fraction + n_fraction;
    unit_ms = read_unit(text);
    if (n_whole + n_fraction == 0 || unit_ms == 0)
        return -1;
    for (size_t i = 0; i < n_whole && ms <= MAX_MS; i++)
        ms = ms * 10 + (whole[i] - '0') * unit_ms;
    while (n_fraction > 0)
        fraction_ms = (fraction_ms + (fraction[--n_fraction] - '0') * unit_ms) / 10;
    return ms + fraction_ms;
}

int pawli_duration_parse(const char *text, int64_t *ret_ms)
{
    const char *at = text;
    int64_t total_ms = 0;

    if (strcmp(text, "0") == 0) {
        *ret_ms = 0;
        return 0;
    }
    if (text[strspn(text, DIGITS ".")] == '\0' && strpbrk(text, DIGITS) != NULL)
        return strchr(text, '.') == strrchr(text, '.') ? PAWLI_DURATION_NO_UNIT
                                                       : PAWLI_DURATION_INVALID;
    do {
        int64_t part_ms = read_part(&at);

        if (part_ms < 0 || part_ms > MAX_MS - total_ms)
            return PAWLI_DURATION_INVALID;
        total_ms += part_ms;
    } while (*at != '\0');
    /* Do not round 0.5ms down to 0, which often means "off" or "the default". */
    if (total_ms == 0 && strpbrk(text, "123456789") != NULL)
        return PAWLI_DURATION_INVALID;
    *ret_ms = total_ms;
    return 0;
}
