/* A view is a client's cached copy of one lock's queue. All of the client's waiters for that lock
 * share it, so they need not each read the queue.
 *
 * New entries join a queue at its end, and the entries ahead of a waiter can only leave or
 * downgrade. An outdated copy that contains the waiter's entry can therefore delay the grant, but
 * can never grant too early. The view gains entries only when the queue is listed, and drops them
 * when their deletion is reported. It asks for a new list when it does not contain the client's
 * first waiter. */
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
    /* The waiter's entry holds the lock. The callback must call pawli_view_remove_waiter(). */
    PAWLI_WAITER_AT_FRONT,
    /* The waiter's entry is behind the holders and has to wait. Sent once for each waiter. */
    PAWLI_WAITER_BLOCKED,
    /* The cached queue is outdated. The waiter must send a LIST request to refresh it. */
    PAWLI_WAITER_MUST_LIST
};

struct pawli_waiter {
    const struct pawli_entry *entry;
    void (*notify)(struct pawli_waiter *waiter, enum pawli_waiter_event event);
    struct pawli_list link;
    bool is_new; /* PAWLI_WAITER_BLOCKED has not been sent yet */
};

struct pawli_view {
    struct pawli_ordered_store *store;
    struct pawli_name *name;
    /* A random prefix for the ids of this client's entries, by which the view recognizes them. Ids
     * have it only if the transport lacks entries_expire (ZooKeeper). */
    char tag[PAWLI_VIEW_TAG_LEN + 1];
    struct pawli_entry *entries; /* the cached queue, without the entries' values */
    size_t n_entries;
    bool is_listing;           /* a request whose list will replace `entries` is in flight */
    struct pawli_list waiters; /* this client's waiters, in queue order */

    /* recipe.c maintains this group of members. */
    struct pawli_list contenders;
    bool knows_offset;
    uint64_t token_offset;
    /* In this client's latest list, the first entry was released or expired, but still blocked the
     * queue. The detail of a PAWL_EBUSY then says so. */
    bool front_has_ended;
    /* The detail for a PAWL_EBUSY if another library held the lock in this client's latest list;
     * otherwise NULL. */
    const char *front_foreign_detail;

    /* Private to view.c. */
    struct pawli_map_node node;
    bool has_new_waiters;
    int64_t revision;
    int64_t listed_ns;
    int64_t list_again_ns; /* if not 0, list the queue again this long after listed_ns */
    int64_t changed_ns;
    bool is_stale;        /* a change may have been missed, so the queue must be listed again */
    bool follows_changes; /* the watches cover all entries ahead of the first waiter */
    struct pawli_list watches;
    struct pawli_map watches_by_key;
    /* Deletions that were reported while a list was in flight. They are applied to its reply. */
    struct pawli_buf deletions;
    struct pawli_timer timer;
};

/* Returns the view of the hold's lock, and creates it if necessary. NULL if out of memory. */
struct pawli_view *pawli_view_find_or_add(struct pawli_ordered_store *store,
                                          const struct pawli_hold *hold);
/* Frees the view if no owner in this client holds, awaits or releases its lock any more. */
void pawli_view_free_if_unused(struct pawli_view *view);
/* Stops the watches and the timer, and frees the entries. The view remains usable. */
void pawli_view_clear(struct pawli_view *view);

void pawli_view_add_waiter(struct pawli_view *view, struct pawli_waiter *waiter);
void pawli_view_remove_waiter(struct pawli_view *view, struct pawli_waiter *waiter);

/* Call begin_list when sending a request whose list will refresh the view, and end_list when it
 * completes. Only one such request may be in flight. Pass NULL as `request` if it failed. */
void pawli_view_begin_list(struct pawli_view *view);
void pawli_view_end_list(struct pawli_view *view, const struct pawli_ordered_request *request);
/* Removes a deleted entry from the cached queue. An entry with the same key that was created after
 * `revision` stays, because it is a newer entry of the same owner. */
void pawli_view_delete(struct pawli_view *view, const char *key, int64_t revision);
/* Makes the waiters list the queue again. Call it when a change may have been missed. */
void pawli_view_mark_stale(struct pawli_view *view);

/* Returns the index of `entry` in `entries`, or n_entries if it is not there. */
size_t pawli_find_entry(const struct pawli_entry *entries, size_t n_entries,
                        const struct pawli_entry *entry);

/* Returns how many cached entries are ahead of this client's first waiter for the lock, or 0 if
 * that is unknown. *ret_entries points to them, and is valid until the event loop runs again. */
size_t pawli_view_entries_ahead(const struct pawli_ordered_store *store,
                                const struct pawli_name *name,
                                const struct pawli_entry **ret_entries);

#endif
