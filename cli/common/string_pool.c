/* Texts of options: asked for until the end, so never freed, but known, so no leak. */
#include "common/string_pool.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "output/message.h"

struct kept {
    struct kept *next;
    char text[];
};

char *string_pool_copy(const char *text)
{
    static struct kept *all;
    size_t size = strlen(text) + 1;
    struct kept *k = malloc(sizeof *k + size);

    if (k == NULL) {
        print_error("%s", strerror(errno));
        return NULL;
    }
    memcpy(k->text, text, size);
    k->next = all;
    all = k;
    return k->text;
}
