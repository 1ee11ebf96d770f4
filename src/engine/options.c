/* Copies and frees the strings in client options. */
#include "engine/options.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* X(member, how to copy it): every string option. */
/* clang-format off */
#define STRING_OPTIONS(X)                                                                               \
    X(name, strdup) X(prefix, strdup) X(username, strdup) X(password, strdup)                     \
    X(password_env, strdup) X(password_file, absolute_path) X(ca_file, absolute_path)                   \
    X(cert_file, absolute_path) X(key_file, absolute_path) X(server_name, strdup)
/* clang-format on */

/* Files are read at each connect, possibly after a chdir(). */
static char *absolute_path(const char *path)
{
    char *cwd = path[0] == '/' || path[0] == '\0' ? NULL : getcwd(NULL, 0);
    char *absolute = NULL;

    if (cwd == NULL || cwd[0] != '/')
        absolute = strdup(path);
    else if (asprintf(&absolute, "%s/%s", cwd, path) < 0)
        absolute = NULL;
    free(cwd);
    return absolute;
}

int pawli_options_copy(const struct pawl_client_options *opts, struct pawl_client_options *ret_copy)
{
    struct pawl_client_options copy = *opts;
    int failed = 0;

#define COPY(member, how)                                                                          \
    copy.member = opts->member == NULL ? NULL : how(opts->member);                                 \
    failed |= opts->member != NULL && copy.member == NULL;
    STRING_OPTIONS(COPY)
#undef COPY
    if (failed) {
        pawli_options_destroy(&copy);
        return PAWL_ENOMEM;
    }
    *ret_copy = copy;
    return 0;
}

void pawli_options_destroy(struct pawl_client_options *copy)
{
    if (copy->password != NULL)
        explicit_bzero((char *)copy->password, strlen(copy->password));
#define FREE(member, how)                                                                          \
    free((char *)copy->member);                                                                    \
    copy->member = NULL;
    STRING_OPTIONS(FREE)
#undef FREE
}
