/* Reads replies to INFO. See info.h. */
#include "backend/redis/node/info.h"

#include <stdio.h>
#include <string.h>

#include <hiredis/hiredis.h>

const char *pawli_info_find(const char *text, size_t len, const char *label)
{
    size_t label_len = strlen(label);

    for (const char *line = text; line < text + len; line += strcspn(line, "\r\n") + 1)
        if (strncmp(line, label, label_len) == 0)
            return line + label_len;
    return NULL;
}

void pawli_info_field(const redisReply *info, const char *label, char *value, size_t size)
{
    const char *at =
        info->type == REDIS_REPLY_STRING ? pawli_info_find(info->str, info->len, label) : NULL;

    if (at == NULL)
        at = "";
    (void)snprintf(value, size, "%.*s", (int)strcspn(at, "\r\n"), at);
}
