/* How locks map to znodes. The layout is that of Curator's InterProcessMutex:
 *
 *     CHROOT/NAME                         container; NAME is escaped to one path component
 *     CHROOT/NAME/_c_ID-lock-SEQUENCE     ephemeral; one for each holder or waiter
 *     CHROOT/pawl:token-offset            persistent; a decimal number
 *
 * A reader's node has "-shared" after its ID, and a semaphore's node has "-limitN". The node names
 * alone therefore show who holds the lock, except after a downgrade, which changes only the
 * node's data. */
#ifndef PAWLI_BACKEND_ZOOKEEPER_LAYOUT_H
#define PAWLI_BACKEND_ZOOKEEPER_LAYOUT_H

#include <stdbool.h>
#include <stddef.h>

#include <pawl.h>

#include "backend/ordered/recipe.h"

#define PAWLI_ZK_ROOT_SIZE 256
#define PAWLI_ZK_NAME_SIZE (3 * PAWL_NAME_MAX + 1)
#define PAWLI_ZK_OFFSET_NODE "/pawl:token-offset"

/* Converts a lock name to a node name, by percent-encoding '%' and whatever ZooKeeper forbids in a
 * path component. `len` is at most PAWL_NAME_MAX. */
void pawli_zk_escape(char node[PAWLI_ZK_NAME_SIZE], const char *name, size_t len);
/* Converts a node name back to a lock name. Returns its length, or 0 if pawli_zk_escape() cannot
 * have produced `node`. */
size_t pawli_zk_unescape(char name[PAWL_NAME_MAX + 1], const char *node);

/* Converts a URL path to "" or "/a/b". Returns false if it is too long or needs escaping. */
bool pawli_zk_parse_root(const char *path, char root[PAWLI_ZK_ROOT_SIZE]);

/* Parses the name of a child of a lock's node. Returns true if it ends with a sequence number.
 * Every such node is a holder or waiter, whichever library created it.
 *
 * Sets the entry's mode and limit to those at the node's creation; the nodes of other libraries are
 * exclusive. Sets entry->version to the sequence number, or to -1 if the parent's 32-bit counter
 * may have overflowed, after which the numbers repeat or are negative. */
bool pawli_zk_parse_contender(const char *node, struct pawli_entry *entry);
/* Formats the node name of a holder or waiter. ZooKeeper appends the sequence number. */
void pawli_zk_format_contender(char *node, size_t size, const char *id, enum pawl_mode mode,
                               int limit);

#endif
