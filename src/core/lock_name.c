/* Validates and stores lock names. */
#include "core/lock_name.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/result.h"
#include "platform/libc.h"
#include "util/map.h"
#include "util/utf8.h"

#define RESERVED_LEN (sizeof PAWLI_RESERVED - 1)

/* Returns whether the concatenation of @prefix and @key begins with PAWLI_RESERVED. It assumes a
 * validated prefix, which cannot begin with PAWLI_RESERVED by itself. */
static bool is_reserved(const char *prefix, const void *key, size_t key_len)
{
    size_t n = strlen(prefix);

    return n < RESERVED_LEN && key_len >= RESERVED_LEN - n &&
           memcmp(prefix, PAWLI_RESERVED, n) == 0 &&
           memcmp(key, &PAWLI_RESERVED[n], RESERVED_LEN - n) == 0;
}

int pawli_name_new(const char *prefix, const void *key, size_t key_len,
                   struct pawli_name **ret_name)
{
    struct pawli_name *name;
    size_t max_len;

    if (prefix == NULL)
        prefix = "";
    max_len = PAWL_NAME_MAX - strlen(prefix);
    if (key == NULL || key_len == 0)
        return pawli_fail(PAWL_ENAME, "name: must not be empty");
    if (key_len > max_len)
        return pawli_fail(PAWL_ENAME, "name of %zu bytes: must be 1 to %zu (bytes%s)", key_len,
                          max_len, prefix[0] != '\0' ? "; 512 with the prefix" : "");
    if (is_reserved(prefix, key, key_len) || is_reserved("", key, key_len))
        return pawli_fail(PAWL_ENAME, "name: must not begin with \"" PAWLI_RESERVED
                                      "\"; such names are reserved");
    name = malloc(sizeof *name + strlen(prefix) + key_len + 1);
    if (name == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    atomic_init(&name->refs, 1);
    name->prefix_len = strlen(prefix);
    name->len = name->prefix_len + key_len;
    memcpy(mempcpy(name->text, prefix, name->prefix_len), key, key_len);
    name->text[name->len] = '\0';
    name->hash = pawli_hash(PAWLI_HASH_START, name->text, name->len);
    *ret_name = name;
    return 0;
}

struct pawli_name *pawli_name_ref(struct pawli_name *name)
{
    atomic_fetch_add_explicit(&name->refs, 1, memory_order_relaxed);
    return name;
}

void pawli_name_unref(struct pawli_name *name)
{
    if (name != NULL && atomic_fetch_sub_explicit(&name->refs, 1, memory_order_acq_rel) == 1)
        free(name);
}

bool pawli_name_equal(const struct pawli_name *a, const struct pawli_name *b)
{
    return a->len == b->len && memcmp(a->text, b->text, a->len) == 0;
}

/* Validates a client's prefix. Some backends give braces and a leading '~' a special meaning. These
 * characters are rejected on every store, so that a prefix stays valid if the application moves to
 * another store. A prefix that only looks like another one is rejected too, because clients with
 * these two prefixes would not exclude each other. */
int pawli_prefix_check(const char *prefix)
{
    size_t len = strlen(prefix);
    const char *flaw = pawli_utf8_describe_flaw(prefix);
    uint32_t lookalike = pawli_utf8_find_lookalike(prefix);

    if (len > PAWLI_PREFIX_MAX)
        return pawli_fail(PAWL_EINVAL, "prefix of %zu bytes: must have at most %d", len,
                          PAWLI_PREFIX_MAX);
    for (size_t i = 0; i < len; i++) {
        if ((unsigned char)prefix[i] < 0x20 || strchr("{}\x7f", prefix[i]) != NULL)
            return pawli_fail(PAWL_EINVAL,
                              "prefix: must not contain braces or control characters (byte %zu)",
                              i + 1);
    }
    if (strncmp(prefix, PAWLI_RESERVED, RESERVED_LEN) == 0 || prefix[0] == '~')
        return pawli_fail(PAWL_EINVAL,
                          "prefix: must not begin with \"" PAWLI_RESERVED "\" or \"~\"");
    if (flaw != NULL)
        return pawli_fail(PAWL_EINVAL, "the prefix %s, so it would select other locks", flaw);
    if (lookalike != 0)
        return pawli_fail(PAWL_EINVAL,
                          "the prefix contains U+%04X, which only looks like the usual character, "
                          "so it would select other locks",
                          (unsigned)lookalike);
    return 0;
}
