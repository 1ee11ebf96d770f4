/* A client's own copy of its options; see options.h. */
#include "engine/options.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* X(member, how to copy it): every text among the options. */
/* clang-format off */
#define TEXT_MAP(X)                                                                               \
    X(name, strdup) X(prefix, strdup) X(username, strdup) X(password, strdup)                     \
    X(password_env, strdup) X(password_file, whole_path) X(ca_file, whole_path)                   \
    X(cert_file, whole_path) X(key_file, whole_path) X(server_name, strdup)
/* clang-format on */

/* A copy of @path that means the same file when the program has gone to another folder: files are
 * read at each connect. */
static char *whole_path(const char *path)
{
    char *here = path[0] == '/' || path[0] == '\0' ? NULL : getcwd(NULL, 0);
    char *whole = NULL;

    if (here == NULL || here[0] != '/')
        whole = strdup(path);
    else if (asprintf(&whole, "%s/%s", here, path) < 0)
        whole = NULL;
    free(here);
    return whole;
}

int pawli_options_copy(const struct pawl_client_options *opts, struct pawl_client_options *ret_copy)
{
    struct pawl_client_options copy = *opts;
    int failed = 0;

#define COPY(member, how)                                                                          \
    copy.member = opts->member == NULL ? NULL : how(opts->member);                                 \
    failed |= opts->member != NULL && copy.member == NULL;
    TEXT_MAP(COPY)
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
    TEXT_MAP(FREE)
#undef FREE
}
