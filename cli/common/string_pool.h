/* Copies of texts that live as long as the program. */
#ifndef CLI_COMMON_STRING_POOL_H
#define CLI_COMMON_STRING_POOL_H

/* A copy that nobody frees, or NULL after a message. */
char *string_pool_copy(const char *text);

#endif
