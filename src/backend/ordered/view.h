/* A client's view of one lock's queue, which all its waiters for that lock share.
 *
 * New entries join a queue at its end. The entries ahead of a waiter only leave or downgrade. So an
 * old list that contains the waiter's entry can delay its grant, but never make it early. The view
 * gains entries only from a list, and loses them through watches. It asks for another list when it
 * does not contain the client's first waiter. */
#ifndef PAWLI_BACKEND_ORDERED_VIEW_H
#define PAWLI_BACKEND_ORDERED_VIEW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "core/lock_name.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define PAWLI_VIEW_TAG_LEN 8

enum pawli_waiter_event {
    PAWLI_WAITER_AT_FRONT, /* the entry holds the lock. The callback must remove the waiter. */
    PAWLI_WAITER_BLOCKED,  /* the entry has to wait. Sent once. */
    PAWLI_WAITER_MUST_LIST /* the view needs a new list */
};

struct pawli_waiter {
    const struct pawli_entry *entry;
    void (*notify)(struct pawli_waiter *waiter, enum pawli_waiter_event event);
    struct pawli_list link;
    bool is_new;
};

struct pawli_view {
    struct pawli_ordered_store *store;
    struct pawli_name *name;
    /* Without entries_expire, the ids of this client's entries begin with it. */
    char tag[PAWLI_VIEW_TAG_LEN + 1];
    struct pawli_entry *entries; /* without values */
    size_t n_entries;
    bool is_listing;
    struct pawli_list waiters; /* in queue order */

    /* The recipe's. */
    struct pawli_list contenders;
    bool knows_offset;
    uint64_t token_offset;
    bool front_has_ended;             /* in the last list that any contender got */
    const char *front_foreign_detail; /* likewise */

    /* Private. */
    struct pawli_map_node node;
    bool has_new_waiters;
    int64_t revision;
    int64_t listed_ns;
    int64_t list_again_ns; /* of that list */
    int64_t changed_ns;
    bool is_stale;        /* a deletion may have been missed */
    bool follows_changes; /* the watches cover all entries ahead of the first waiter */
    struct pawli_list watches;
    struct pawli_map watches_by_key;
    struct pawli_buf deletions; /* reported while a list is in flight */
    struct pawli_timer timer;
};

/* Returns the view of the hold's lock, or NULL if out of memory. */
struct pawli_view *pawli_view_find_or_add(struct pawli_ordered_store *store,
                                          const struct pawli_hold *hold);
/* Frees the view if it has no contenders. */
void pawli_view_free_if_unused(struct pawli_view *view);
/* Stops the watches and the timer, and frees the entries. The view remains usable. */
void pawli_view_clear(struct pawli_view *view);

void pawli_view_add_waiter(struct pawli_view *view, struct pawli_waiter *waiter);
void pawli_view_remove_waiter(struct pawli_view *view, struct pawli_waiter *waiter);

/* Brackets a request that lists for the view, of which only one may be in flight. `request` is NULL
 * if it failed. */
void pawli_view_begin_list(struct pawli_view *view);
void pawli_view_end_list(struct pawli_view *view, const struct pawli_ordered_request *request);
/* The entry with this key that was created at or before `revision` no longer exists. */
void pawli_view_delete(struct pawli_view *view, const char *key, int64_t revision);
/* A change may have been missed, so the waiters need a new list. */
void pawli_view_mark_stale(struct pawli_view *view);

/* Returns the position of `entry` in a list, or n_entries. */
size_t pawli_find_entry(const struct pawli_entry *entries, size_t n_entries,
                        const struct pawli_entry *entry);

/* Returns how many entries are known to be ahead of this client's first waiter for the lock, or 0.
 * They are valid until the loop runs again. */
size_t pawli_view_entries_ahead(const struct pawli_ordered_store *store,
                                const struct pawli_name *name,
                                const struct pawli_entry **ret_entries);

#endif
