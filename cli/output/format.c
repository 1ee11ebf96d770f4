/* Formats values as strings that callers need not free. See format.h. */
#include "output/format.h"

#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <pawl.h>

#include "output/message.h"
#include "output/printable.h"

/* The formatted strings, newest first. The list also keeps them reachable, so that leak checkers do
 * not report them. */
static struct formatted_text {
    struct formatted_text *next;
    char text[];
} * all_texts;

char *format_text_va(const char *fmt, va_list ap)
{
    struct formatted_text *entry;
    va_list copy;
    size_t size;

    va_copy(copy, ap);
    size = (size_t)vsnprintf(NULL, 0, fmt, copy) + 1;
    va_end(copy);
    entry = check_allocation(calloc(1, sizeof *entry + size));
    (void)vsnprintf(entry->text, size, fmt, ap);
    entry->next = all_texts;
    all_texts = entry;
    return entry->text;
}

char *format_text(const char *fmt, ...)
{
    va_list ap;
    char *text;

    va_start(ap, fmt);
    text = format_text_va(fmt, ap);
    va_end(ap);
    return text;
}

const void *format_mark(void)
{
    return all_texts;
}

void format_free_since(const void *mark)
{
    while (all_texts != mark) {
        struct formatted_text *entry = all_texts;

        all_texts = entry->next;
        free(entry);
    }
}

const char *format_duration(int64_t ms)
{
    long long v = (long long)(ms < 0 ? -ms : ms);
    const char *sign = ms < 0 ? "-" : "";

    if (v == 0)
        return "0s";
    if (v < 1000)
        return format_text("%s%lldms", sign, v);
    if (v < 60000 && v / 100 % 10 != 0)
        return format_text("%s%lld.%llds", sign, v / 1000, v / 100 % 10);
    if (v < 60000)
        return format_text("%s%llds", sign, v / 1000);
    if (v < 3600000 && v / 1000 % 60 != 0)
        return format_text("%s%lldm%llds", sign, v / 60000, v / 1000 % 60);
    if (v < 3600000)
        return format_text("%s%lldm", sign, v / 60000);
    if (v < 172800000 && v / 60000 % 60 != 0)
        return format_text("%s%lldh%lldm", sign, v / 3600000, v / 60000 % 60);
    if (v < 172800000)
        return format_text("%s%lldh", sign, v / 3600000);
    return format_text("%s%lldd", sign, v / 86400000);
}

const char *format_time(int64_t ms)
{
    time_t seconds = (time_t)(ms / 1000);
    struct tm tm;
    char text[32];

    if (gmtime_r(&seconds, &tm) == NULL || strftime(text, sizeof text, "%FT%TZ", &tm) == 0)
        return "?";
    return format_text("%s", text);
}

const char *format_name(const char *name, size_t len)
{
    char text[NAME_TEXT_SIZE];

    return format_text("%s", printable(name, len, text, sizeof text));
}

char *format_url(const char *url)
{
    char text[1024];

    (void)pawl_url_redact(url, 0, text, sizeof text);
    return format_text("%s", text);
}

const char *format_shell_word(const char *word)
{
    return shell_word(word, format_text("%*s", (int)SHELL_WORD_SIZE(strlen(word)), ""));
}
