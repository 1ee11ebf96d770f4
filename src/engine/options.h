/* A client's own copy of its options. */
#ifndef PAWLI_ENGINE_OPTIONS_H
#define PAWLI_ENGINE_OPTIONS_H

#include <pawl.h>

/* Makes a deep copy. Returns 0 or PAWL_ENOMEM. */
int pawli_options_copy(const struct pawl_client_options *opts,
                       struct pawl_client_options *ret_copy);
/* Wipes the password and frees the strings. */
void pawli_options_destroy(struct pawl_client_options *copy);

#endif
