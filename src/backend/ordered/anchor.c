/* Chooses where the list of a long queue begins, and checks such a list. See anchor.h. */
#include "backend/ordered/anchor.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "core/lock_name.h"
#include "util/random.h"

struct pawli_anchor pawli_anchor_find(const struct pawli_ordered_store *store,
                                      const struct pawli_name *name)
{
    const struct pawli_anchor *anchor = &store->anchors[name->hash % PAWLI_ANCHORS];

    return anchor->name_hash == name->hash ? *anchor : (struct pawli_anchor){ 0 };
}

/* Returns whether every entry holds the lock and one more could join, provided that the omitted
 * entries have the mode and limit of the first listed one. */
static bool has_room(const struct pawli_ordered_request *request)
{
    const struct pawli_entry *entries = request->entries;
    size_t n = request->n_entries;

    return n > 0 && pawli_count_holders(entries, n) == n &&
           request->n_omitted < pawli_capacity(entries->mode, entries->limit) - n;
}

/* The anchor itself must still be in the queue. A store that was restored from a backup uses
 * revisions again, so the revision alone says nothing about the entries ahead of it. */
static bool begins_at(const struct pawli_ordered_request *request,
                      const struct pawli_anchor *anchor)
{
    return request->n_entries > 0 && request->entries->created == anchor->created &&
           strcmp(request->entries->key, anchor->key) == 0;
}

static bool omits_own_entry(const struct pawli_ordered_request *request)
{
    return request->entry.created != 0 && request->entry.created < request->list_from;
}

bool pawli_anchor_accept_list(struct pawli_ordered_store *store, const struct pawli_anchor *sent,
                              const struct pawli_ordered_request *request)
{
    struct pawli_anchor *anchor = &store->anchors[request->name->hash % PAWLI_ANCHORS];
    size_t depth = store->transport->anchor_depth, n = request->n_entries;
    bool is_whole = request->n_omitted == 0;
    bool is_long = depth > 0 && request->n_omitted + n > 2 * depth;

    if (!is_whole &&
        (!begins_at(request, sent) || omits_own_entry(request) || !has_room(request))) {
        anchor->created = 0;
        return false;
    }
    if (is_long && has_room(request)) {
        const struct pawli_entry *holder = &request->entries[n > depth ? n - 1 - depth : 0];

        anchor->name_hash = request->name->hash;
        anchor->created = holder->created;
        (void)snprintf(anchor->key, sizeof anchor->key, "%.*s", PAWLI_ID_LEN, holder->key);
    } else if (anchor->name_hash == request->name->hash) {
        anchor->created = 0;
    }
    return true;
}
