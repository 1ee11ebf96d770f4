/* Reads the "label:value" lines of a reply to INFO or CLUSTER INFO. */
#ifndef PAWLI_BACKEND_REDIS_NODE_INFO_H
#define PAWLI_BACKEND_REDIS_NODE_INFO_H

#include <stddef.h>

#include <hiredis/hiredis.h>

/* Finds the first line that starts with @label, and returns the position after the label, or NULL.
 * A line ends with CR, LF or NUL. A NUL must follow the @len bytes of @text. */
const char *pawli_info_find(const char *text, size_t len, const char *label);
/* Copies the rest of the line that starts with @label, or "" if the reply has no such line. */
void pawli_info_field(const redisReply *info, const char *label, char *value, size_t size);

#endif
