/* Lock names and the rules for them, which are the same on every store. */
#ifndef PAWLI_CORE_LOCK_NAME_H
#define PAWLI_CORE_LOCK_NAME_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* Lock names must not begin with this text, because backends use it for their own records. */
#define PAWLI_RESERVED "pawl:"
#define PAWLI_PREFIX_MAX 256 /* maximum bytes in a client's prefix for lock names */

/* A validated lock name, including the client's prefix. It is immutable and reference-counted. */
struct pawli_name {
    atomic_uint refs;
    uint64_t hash; /* pawli_hash() of the text */
    size_t prefix_len;
    size_t len;  /* bytes in text, including the prefix but not the NUL */
    char text[]; /* the client's prefix, the user's bytes (any value), and a NUL */
};

/* Validates a client's prefix for lock names. Returns 0, or PAWL_EINVAL with the broken rule as the
 * error detail. */
int pawli_prefix_check(const char *prefix);

/* Checks and copies a name. prefix may be NULL. Returns 0, or PAWL_ENAME or PAWL_ENOMEM and sets
 * the error detail. */
int pawli_name_new(const char *prefix, const void *key, size_t key_len,
                   struct pawli_name **ret_name);
struct pawli_name *pawli_name_ref(struct pawli_name *name);
void pawli_name_unref(struct pawli_name *name);
bool pawli_name_equal(const struct pawli_name *a, const struct pawli_name *b);

#endif
