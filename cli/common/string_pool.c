/* Keeps the strings in a list so that leak checkers see them as reachable. */
#include "common/string_pool.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "output/message.h"

struct pool_entry {
    struct pool_entry *next;
    char text[];
};

char *string_pool_copy(const char *text)
{
    static struct pool_entry *pool;
    size_t size = strlen(text) + 1;
    struct pool_entry *entry = malloc(sizeof *entry + size);

    if (entry == NULL) {
        print_error("%s", strerror(errno));
        return NULL;
    }
    memcpy(entry->text, text, size);
    entry->next = pool;
    pool = entry;
    return entry->text;
}
