/* Intrusive chained hash map. Lookup is by hash only, so the caller compares the keys. */
#ifndef PAWLI_UTIL_MAP_H
#define PAWLI_UTIL_MAP_H

#include <stddef.h>
#include <stdint.h>

struct pawli_map_node {
    struct pawli_map_node *next;
    uint64_t hash;
};

/* A zeroed map is empty. */
struct pawli_map {
    struct pawli_map_node **bucket;
    size_t n_buckets; /* a power of two */
    size_t n;
};

void pawli_map_destroy(struct pawli_map *map); /* does not free the nodes */

/* Incremental FNV-1a. Pass PAWLI_HASH_START as the first @hash. */
#define PAWLI_HASH_START UINT64_C(0xcbf29ce484222325)
uint64_t pawli_hash(uint64_t hash, const void *data, size_t len);

/* Inserts @node. Returns 0, or PAWL_ENOMEM if the first bucket array cannot be allocated. If a
 * later resize fails, the node is still inserted, and lookups only get slower. */
int pawli_map_add(struct pawli_map *map, struct pawli_map_node *node, uint64_t hash);
void pawli_map_remove(struct pawli_map *map, struct pawli_map_node *node);

/* Iterate over the nodes with the same hash. Both return NULL at the end. */
struct pawli_map_node *pawli_map_first(const struct pawli_map *map, uint64_t hash);
struct pawli_map_node *pawli_map_next(const struct pawli_map_node *node);

/* Loops over the objects in @map that have @hash, declaring @item as the pointer to the current
 * one. The body must not remove @item. */
#define FOR_EACH_WITH_HASH(type, item, map, hash, member)                                          \
    for (type *item = pawli_map_item(pawli_map_first(map, hash), offsetof(type, member));          \
         (item) != NULL;                                                                           \
         (item) = pawli_map_item(pawli_map_next(&(item)->member), offsetof(type, member)))

static inline void *pawli_map_item(struct pawli_map_node *node, size_t offset)
{
    return node != NULL ? (char *)node - offset : NULL;
}

#endif
