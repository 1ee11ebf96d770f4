/* The string and memory functions beyond C11 that the library may use. Each is missing from at
 * least one supported C library, so all platforms use pawl's own versions. Outside platform/, the
 * build hides the C library's extensions, so a file that uses one without this header does not
 * compile. */
#ifndef PAWLI_PLATFORM_LIBC_H
#define PAWLI_PLATFORM_LIBC_H

/* Include the standard headers first, so that the macros below do not rename their declarations. */
#include <stdlib.h>
#include <string.h>

#define MIN(a, b) (((a) < (b)) ? (a) : (b))
#define MAX(a, b) (((a) > (b)) ? (a) : (b))

#undef stpcpy /* some C libraries define these functions as macros */
#undef strcasecmp
#undef strncasecmp

#define explicit_bzero pawli_explicit_bzero
#define mempcpy pawli_mempcpy
#define reallocarray pawli_reallocarray
#define stpcpy pawli_stpcpy
#define strcasecmp(a, b) pawli_strncasecmp(a, b, (size_t)-1)
#define strcasestr pawli_strcasestr
#define strdup(text) pawli_strndup(text, (size_t)-1)
#define strncasecmp pawli_strncasecmp
#define strndup pawli_strndup
#define strnlen pawli_strnlen
#define strsep pawli_strsep

void explicit_bzero(void *data, size_t len);
void *reallocarray(void *old, size_t n, size_t size);
char *strndup(const char *text, size_t max_len);
size_t strnlen(const char *text, size_t max_len);
char *strsep(char **rest, const char *separators);
/* strncasecmp() and strcasestr() ignore the case of ASCII letters only, whatever the locale. */
int strncasecmp(const char *a, const char *b, size_t max_len);
char *strcasestr(const char *text, const char *part);

static inline void *mempcpy(void *to, const void *from, size_t len)
{
    return (char *)memcpy(to, from, len) + len;
}

static inline char *stpcpy(char *to, const char *from)
{
    return (char *)mempcpy(to, from, strlen(from) + 1) - 1;
}

#endif
