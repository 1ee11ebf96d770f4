/* The search of the lock list. LockSearch.cs does the same in ASP.NET Core. */
#include "search.h"

#include <locale.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <wchar.h>
#include <wctype.h>

#include <pawl_admin.h>

#include "common/lock_info.h"
#include "output/printable.h"
#include "src/util/utf8.h"
#include "sys/process.h"

/* An owner of pawl is 32 hex digits, and optionally a colon and a label. */
#define OWNER_DIGITS 32
#define SHOWN_DIGITS 8
#define MIN_SEARCHED_DIGITS 4
/* The full-width forms of the ASCII characters from '!' to '~'. */
#define FULL_WIDTH_FIRST 0xff01
#define FULL_WIDTH_LAST 0xff5e

static locale_t unicode; /* the rules of upper and lower case */
static wchar_t prefix_form[NAME_TEXT_SIZE];

/* Writes @text as the page shows it, in upper case, so that a search ignores case in any script.
 * The full-width forms that a Chinese keyboard types become ASCII. */
static const wchar_t *search_form(const char *text, wchar_t ret_form[NAME_TEXT_SIZE])
{
    char shown[NAME_TEXT_SIZE];
    const char *next = printable_message(text, shown, sizeof shown), *end = next + strlen(next);
    wchar_t *out = ret_form;

    for (uint32_t point; next < end; *out++ = (wchar_t)towupper_l(point, unicode)) {
        next += pawli_utf8_read(next, (size_t)(end - next), &point);
        if (point >= FULL_WIDTH_FIRST && point <= FULL_WIDTH_LAST)
            point -= FULL_WIDTH_FIRST - '!';
    }
    *out = L'\0';
    return ret_form;
}

void search_init(const char *prefix)
{
    unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
    if (unicode == (locale_t)0) /* before glibc 2.35, that locale may not be installed */
        unicode = duplocale(LC_GLOBAL_LOCALE);
    (void)search_form(prefix, prefix_form);
}

void search_destroy(void)
{
    freelocale(unicode);
}

static bool is_stray(uint32_t point)
{
    return point == ' ' || (point >= '\t' && point <= '\r') || point == 0xa0 || point == 0x3000;
}

/* Copies @text without the spaces at its ends, including no-break and full-width ones. */
static const char *trim(const char *text, char ret_trimmed[NAME_TEXT_SIZE])
{
    const char *start = text, *end = text;

    for (const char *next = text; *next != '\0';) {
        uint32_t point = 0;
        size_t size = pawli_utf8_read(next, strnlen(next, 4), &point);

        next += size > 0 ? size : 1;
        if (size == 0 || !is_stray(point))
            end = next;
        else if (start + size == next)
            start = end = next;
    }
    (void)snprintf(ret_trimmed, NAME_TEXT_SIZE, "%.*s", (int)(end - start), start);
    return ret_trimmed;
}

static enum match match_name(const struct search *search, const char *name)
{
    wchar_t form[NAME_TEXT_SIZE];

    (void)search_form(name, form);
    if (wcscmp(form, search->text) == 0 || wcscmp(form, search->without_prefix) == 0)
        return MATCH_EXACT_NAME;
    if (wcsstr(form, search->text) != NULL || wcsstr(form, search->without_prefix) == form)
        return MATCH_NAME;
    return MATCH_NONE;
}

static void set_text(struct search *search, const char *text)
{
    size_t len = wcslen(prefix_form);

    (void)search_form(text, search->text);
    search->without_prefix =
        search->text + (wcsncmp(search->text, prefix_form, len) == 0 ? len : 0);
}

void search_prepare(struct search *search, const char *query, const struct pawl_lock_list *list)
{
    char trimmed[NAME_TEXT_SIZE];

    set_text(search, query);
    if (strcmp(trim(query, trimmed), query) == 0)
        return;
    /* The spaces at the ends are stray, unless a name has them too. */
    for (size_t i = 0; i < list->n_locks; i++)
        if (match_name(search, list->locks[i]->name) != MATCH_NONE)
            return;
    set_text(search, trimmed);
}

/* A shell shows the pid of pawl run itself, but a child of that process holds the lock. */
static bool matches_run_pid(const struct search *search, const struct pawl_owner_info *owner)
{
    wchar_t parent[16];
    struct process p;

    if (!iswdigit((wint_t)search->text[0]) || owner_liveness(owner) != LIVENESS_ALIVE ||
        process_read((pid_t)owner->pid, &p) < 0)
        return false;
    (void)swprintf(parent, sizeof parent / sizeof parent[0], L"%d", (int)p.parent);
    return strcmp(p.name, "pawl") == 0 && wcscmp(parent, search->text) == 0;
}

/* Matches the text of ownerCell() in static/dom.js. The digits of an owner are random, so a short
 * search would find them by chance. The shown ones match only from their start, and the hidden ones
 * only as a whole owner, such as one that was copied from a log. */
static bool matches_owner(const struct search *search, const struct pawl_owner_info *owner)
{
    const char *name = owner->owner;
    size_t len = strlen(name), n_digits = 0, text_len = wcslen(search->text);
    bool has_id = strspn(name, "0123456789abcdef") == OWNER_DIGITS;
    char shown[NAME_TEXT_SIZE];
    wchar_t form[NAME_TEXT_SIZE];

    if (wcscmp(search_form(name, form), search->text) == 0 || matches_run_pid(search, owner))
        return true;
    if (has_id && len == OWNER_DIGITS)
        len = n_digits = SHOWN_DIGITS;
    else if (has_id && name[OWNER_DIGITS] == ':')
        name += OWNER_DIGITS + 1;
    if (owner->host[0] == '\0')
        (void)snprintf(shown, sizeof shown, "%.*s", (int)len, name);
    else
        (void)snprintf(shown, sizeof shown, "%.*s %s · %lld", (int)len, name, owner->host,
                       (long long)owner->pid);
    return wcsstr(search_form(shown, form) + n_digits, search->text) != NULL ||
           (text_len >= MIN_SEARCHED_DIGITS && wcsncmp(form, search->text, text_len) == 0);
}

enum match search_match(const struct search *search, const struct pawl_lock_info *lock)
{
    char escaped[NAME_TEXT_SIZE];
    enum match match;

    if (search->text[0] == L'\0')
        return MATCH_NAME;
    match = match_name(search, lock->name);
    if (match == MATCH_NONE) /* the API and pawl ls double each backslash */
        match = match_name(search, printable(lock->name, lock->name_len, escaped, sizeof escaped));
    for (size_t i = 0; match == MATCH_NONE && i < lock->holders_len; i++)
        if (matches_owner(search, lock->holders[i]))
            match = MATCH_OWNER;
    for (size_t i = 0; match == MATCH_NONE && i < lock->waiters_len; i++)
        if (matches_owner(search, lock->waiters[i]))
            match = MATCH_OWNER;
    return match;
}
