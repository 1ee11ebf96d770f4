/* The keys of one primary that may be locks, from the scan that finds them until pawl_list() gets
 * them. */
#ifndef PAWLI_REDIS_ADMIN_CANDIDATES_H
#define PAWLI_REDIS_ADMIN_CANDIDATES_H

#include <stdbool.h>
#include <stddef.h>

#include "backend/admin.h"
#include "backend/redis/admin/admin.h"

/* To initialize it, set `session` and `scan`, and zero the rest. */
struct pawli_candidates {
    struct pawli_session *session;
    struct pawli_scan *scan;
    struct pawli_candidate *items;
    size_t len, capacity;
    size_t n_checked; /* The items from this index on may still be ruled out. */
};

/* Adds a lock name, without the client's prefix. May block. Returns 0 or an error. */
int pawli_candidates_add(struct pawli_candidates *candidates, const char *name, size_t len);

/* Rules out the remaining keys that cannot be locks, and drops duplicates. Afterwards, `len` is the
 * number of likely locks. Returns 0 or an error. */
int pawli_candidates_finish(struct pawli_candidates *candidates);

/* Passes the candidates to the scan's callbacks. @slots_with_queue says for each hash slot whether
 * it has a wait queue, or is NULL if that is unknown. Returns 0 or an error. */
int pawli_candidates_report(struct pawli_candidates *candidates, const bool *slots_with_queue);

void pawli_candidates_destroy(struct pawli_candidates *candidates);

#endif
