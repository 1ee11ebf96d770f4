/* String helpers for parsing and formatting store addresses. */
#include "util/text.h"

#include <ctype.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "platform/libc.h"

bool pawli_text_is_empty(const char *text)
{
    return text != NULL && text[0] == '\0';
}

bool pawli_text_consists_of(const char *text, const char *allowed)
{
    return text[0] != '\0' && text[strspn(text, allowed)] == '\0';
}

bool pawli_text_is_word(const char *text, const char *word)
{
    return word != NULL && strcasecmp(text, word) == 0;
}

bool pawli_text_is_one_of(const char *word, const char *list)
{
    size_t len = strlen(word);

    if (list == NULL || len == 0)
        return false;
    for (const char *at = list; (at = strcasestr(at, word)) != NULL; at++)
        if ((at == list || at[-1] == ' ') && (at[len] == ' ' || at[len] == '\0'))
            return true;
    return false;
}

int64_t pawli_text_parse_number(const char *text, int64_t max)
{
    int64_t number = pawli_text_consists_of(text, PAWLI_DIGITS) && strlen(text) <= 18
                         ? strtoll(text, NULL, 10)
                         : -1;

    return number <= max ? number : -1;
}

char *pawli_text_split(char *text, char separator)
{
    char *rest = strchr(text, separator);

    if (rest != NULL)
        *rest++ = '\0';
    return rest;
}

char *pawli_text_trim(char *text)
{
    for (size_t len = strlen(text); len > 0 && strchr(PAWLI_SPACES, text[len - 1]) != NULL; len--)
        text[len - 1] = '\0';
    return text + strspn(text, PAWLI_SPACES);
}

char *pawli_text_replace(char *text, const char *characters, char replacement)
{
    char *to = text;

    for (const char *from = text; *from != '\0'; from++)
        if (strchr(characters, *from) == NULL)
            *to++ = *from;
        else if (replacement != '\0')
            *to++ = replacement;
    *to = '\0';
    return text;
}

char *pawli_text_percent_decode(char *text)
{
    char *to = text;

    if (text == NULL)
        return NULL;
    for (const char *from = text; *from != '\0'; to++) {
        *to = *from++;
        if (*to == '%' && isxdigit((unsigned char)from[0]) && isxdigit((unsigned char)from[1])) {
            *to = (char)strtol((char[]){ from[0], from[1], '\0' }, NULL, 16);
            from += 2;
        }
    }
    *to = '\0';
    return text;
}

void pawli_text_append(char *buf, size_t size, const char *format, ...)
{
    size_t used = strlen(buf);
    va_list args;

    va_start(args, format);
    (void)vsnprintf(buf + used, size - used, format, args);
    va_end(args);
}

void pawli_text_append_encoded(char *buf, size_t size, const char *text, const char *allowed)
{
    for (; *text != '\0'; text++)
        pawli_text_append(buf, size, strchr(allowed, *text) != NULL ? "%c" : "%%%02X",
                          (unsigned char)*text);
}
