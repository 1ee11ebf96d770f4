/* Lets a reader or a semaphore caller join many holders without listing them all.
 *
 * The entries ahead of a holder all have its mode and limit, and keep them until they leave. So a
 * client remembers one holder near the end of a long queue, the anchor, and asks the store only for
 * the entries from the anchor on, and for the number of those ahead of it. If these show that every
 * entry holds the lock and that one more could join, the short list leads to the same decisions as
 * the whole one. Otherwise the client discards it, and lists the whole queue. */
#ifndef PAWLI_BACKEND_ORDERED_ANCHOR_H
#define PAWLI_BACKEND_ORDERED_ANCHOR_H

#include <stdbool.h>
#include <stdint.h>

#include "core/lock_name.h"
#include "util/random.h"

#define PAWLI_ANCHORS 64 /* how many locks a client can have an anchor for */

struct pawli_ordered_request;
struct pawli_ordered_store;

struct pawli_anchor {
    uint64_t name_hash;
    int64_t created; /* the creation revision of the holder's entry; 0 if there is no anchor */
    char key[PAWLI_ID_LEN + 1];
};

/* Returns a copy of the lock's anchor. */
struct pawli_anchor pawli_anchor_find(const struct pawli_ordered_store *store,
                                      const struct pawli_name *name);
/* Returns whether the list in a reply can stand for the whole queue, and moves or forgets the
 * lock's anchor. `sent` is the anchor from which the request asked for the list. */
bool pawli_anchor_accept_list(struct pawli_ordered_store *store, const struct pawli_anchor *sent,
                              const struct pawli_ordered_request *request);

#endif
