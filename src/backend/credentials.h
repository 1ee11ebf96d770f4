/* The password: from options, environment, file or URL. */
#ifndef PAWLI_BACKEND_CREDENTIALS_H
#define PAWLI_BACKEND_CREDENTIALS_H

#include <stdbool.h>
#include <stddef.h>

/* The password for a login: @password if there is one, else the first line of @file, else, or if it
 * cannot be read, @kept. Each may be NULL; @kept is what was found out at open. Gives
 * *ret_password (NULL: none), to be freed with pawli_secret_free(). 0 or PAWL_ENOMEM; PAWL_ESECRET,
 * or PAWL_ESYSTEM if the system was short of something: then @detail names the source and never its
 * content. */
int pawli_redis_secret(const char *password, const char *file, const char *kept, char *detail,
                       size_t detail_len, char **ret_password);

/* The password in the environment variable @name, or in the first line of @file; on the thread that
 * opens the client, to be kept. Same results, but always one. */
int pawli_redis_env_secret(const char *name, char *detail, size_t detail_len, char **ret_password);
int pawli_redis_file_secret(const char *file, char *detail, size_t detail_len, char **ret_password);

/* Free a text after overwriting it. NULL is allowed. */
void pawli_secret_free(char *secret);

/* Is @file one that can be read only once: a pipe, as "<(...)" in a shell, or a terminal? */
bool pawli_redis_secret_flows(const char *file);

#endif
