/* Portable versions of the string and memory functions that C11 lacks. See libc.h. */
#include "platform/libc.h"

#include <stdint.h>
#include <stdlib.h>
#include <string.h>

void explicit_bzero(void *data, size_t len)
{
    /* Call memset() through a volatile pointer, so that the compiler cannot optimize away the
     * erasing of a secret. */
    static void *(*const volatile set)(void *, int, size_t) = memset;

    (void)set(data, 0, len);
}

void *reallocarray(void *old, size_t n, size_t size)
{
    return n > SIZE_MAX / size ? NULL : realloc(old, n * size);
}

size_t strnlen(const char *text, size_t max_len)
{
    size_t len = 0;

    while (len < max_len && text[len] != '\0')
        len++;
    return len;
}

char *strndup(const char *text, size_t max_len)
{
    size_t len = strnlen(text, max_len);
    char *copy = malloc(len + 1);

    if (copy != NULL)
        *(char *)mempcpy(copy, text, len) = '\0';
    return copy;
}

char *strsep(char **rest, const char *separators)
{
    char *token = *rest;
    char *end;

    if (token == NULL)
        return NULL;
    end = token + strcspn(token, separators);
    *rest = *end == '\0' ? NULL : end + 1;
    *end = '\0';
    return token;
}

static int lower_case(char c)
{
    return c >= 'A' && c <= 'Z' ? c - 'A' + 'a' : (unsigned char)c;
}

int strncasecmp(const char *a, const char *b, size_t max_len)
{
    for (size_t i = 0; i < max_len; i++)
        if (a[i] == '\0' || lower_case(a[i]) != lower_case(b[i]))
            return lower_case(a[i]) - lower_case(b[i]);
    return 0;
}

char *strcasestr(const char *text, const char *part)
{
    size_t len = strlen(part);

    while (strncasecmp(text, part, len) != 0)
        if (*text++ == '\0')
            return NULL;
    return (char *)text;
}
