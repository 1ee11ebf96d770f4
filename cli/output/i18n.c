/* Looks up messages in the built-in catalog. */
#include "output/i18n.h"

#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "support/config.h"

static bool chinese;

/* Returns true if @locale uses UTF-8 or names no encoding. Other locales get English messages,
 * because the Chinese catalog is UTF-8 and is not converted. */
static bool is_utf8(const char *locale)
{
    const char *code = strchr(locale, '.');

    return code == NULL || strncasecmp(code, ".UTF-8", 6) == 0 ||
           strncasecmp(code, ".UTF8", 5) == 0;
}

void i18n_init(void)
{
    const char *value = getenv_nonempty("LC_ALL");
    const char *list = getenv_nonempty("LANGUAGE");

    if (value == NULL)
        value = getenv_nonempty("LC_MESSAGES");
    if (value == NULL)
        value = getenv_nonempty("LANG");
    if (value == NULL || strcmp(value, "C") == 0 || strcmp(value, "POSIX") == 0 || !is_utf8(value))
        return;
    /* The first supported language in LANGUAGE overrides the locale. */
    while (list != NULL && *list != '\0' && strncmp(list, "zh", 2) != 0 &&
           strncmp(list, "en", 2) != 0) {
        list += strcspn(list, ":");
        list += *list == ':';
    }
    chinese = strncmp(list != NULL && *list != '\0' ? list : value, "zh", 2) == 0;
}

static int compare_english(const void *key, const void *pair)
{
    return strcmp(key, ((const struct text_pair *)pair)->english);
}

const char *i18n_translate(const char *text)
{
    const struct text_pair *found;

    if (!chinese)
        return text;
    found = bsearch(text, text_zh, text_n_zh, sizeof text_zh[0], compare_english);
    return found == NULL ? text : found->chinese;
}
