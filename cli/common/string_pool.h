/* Strings that live until the program exits. */
#ifndef CLI_COMMON_STRING_POOL_H
#define CLI_COMMON_STRING_POOL_H

/* Returns a copy owned by the pool, or prints an error and returns NULL. */
char *string_pool_copy(const char *text);

#endif
