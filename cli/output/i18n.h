/* Message translation. po/zh_CN.po is compiled in, because libintl needs an installed locale and
 * most containers have none. */
#ifndef CLI_OUTPUT_I18N_H
#define CLI_OUTPUT_I18N_H

#include <stddef.h>

/* Selects the language from LC_ALL, LC_MESSAGES, LANG and LANGUAGE, as gettext does. */
void i18n_init(void);

/* Returns the translation of @text, or @text if there is none. */
const char *i18n_translate(const char *text) __attribute__((format_arg(1)));

#define _(text) i18n_translate(text)
#define N_(text) text /* marks a text for the catalog; it is translated later, when printed */

/* An entry of the Chinese message catalog. tools/po.py generates the table, sorted by the English
 * text for bsearch(). */
struct text_pair {
    const char *english;
    const char *chinese;
};
extern const struct text_pair text_zh[];
extern const size_t text_n_zh;

#endif
