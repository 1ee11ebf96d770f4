/* An owner is an immutable, reference-counted string. */
#ifndef PAWLI_ENGINE_OWNER_H
#define PAWLI_ENGINE_OWNER_H

#include <stdatomic.h>
#include <stdlib.h>

struct pawl_owner {
    atomic_uint refs;
    char text[];
};

static inline struct pawl_owner *pawli_owner_ref(const struct pawl_owner *owner)
{
    struct pawl_owner *shared = (struct pawl_owner *)owner; /* only the count changes */

    atomic_fetch_add_explicit(&shared->refs, 1, memory_order_relaxed);
    return shared;
}

static inline void pawli_owner_unref(struct pawl_owner *owner)
{
    if (owner != NULL && atomic_fetch_sub_explicit(&owner->refs, 1, memory_order_acq_rel) == 1)
        free(owner);
}

#endif
