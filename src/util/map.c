/* A hash map with chaining, whose nodes are embedded in the caller's objects. */
#include "util/map.h"

#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "platform/libc.h"

void pawli_map_destroy(struct pawli_map *map)
{
    free(map->bucket);
    *map = (struct pawli_map){ 0 };
}

uint64_t pawli_hash(uint64_t hash, const void *data, size_t len)
{
    const unsigned char *bytes = data;

    for (size_t i = 0; i < len; i++)
        hash = (hash ^ bytes[i]) * UINT64_C(0x100000001b3);
    return hash;
}

static size_t bucket_index(const struct pawli_map *map, uint64_t hash)
{
    /* Fold the high bits into the index, because FNV mixes them better than the low bits. */
    return (size_t)((hash ^ (hash >> 32)) & (map->n_buckets - 1));
}

static void insert(struct pawli_map *map, struct pawli_map_node *node)
{
    struct pawli_map_node **head = &map->bucket[bucket_index(map, node->hash)];

    node->next = *head;
    *head = node;
}

static int grow(struct pawli_map *map)
{
    struct pawli_map grown = { .n_buckets = MAX(map->n_buckets * 2, 16), .n = map->n };

    grown.bucket = calloc(grown.n_buckets, sizeof(struct pawli_map_node *));
    if (grown.bucket == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < map->n_buckets; i++) {
        for (struct pawli_map_node *node = map->bucket[i], *next; node != NULL; node = next) {
            next = node->next;
            insert(&grown, node);
        }
    }
    free(map->bucket);
    *map = grown;
    return 0;
}

int pawli_map_add(struct pawli_map *map, struct pawli_map_node *node, uint64_t hash)
{
    if (map->n >= map->n_buckets && grow(map) < 0 && map->n_buckets == 0)
        return PAWL_ENOMEM;
    node->hash = hash;
    insert(map, node);
    map->n++;
    return 0;
}

void pawli_map_remove(struct pawli_map *map, struct pawli_map_node *node)
{
    struct pawli_map_node **link = &map->bucket[bucket_index(map, node->hash)];

    while (*link != node)
        link = &(*link)->next;
    *link = node->next;
    node->next = NULL;
    map->n--;
}

static struct pawli_map_node *find(struct pawli_map_node *node, uint64_t hash)
{
    while (node != NULL && node->hash != hash)
        node = node->next;
    return node;
}

struct pawli_map_node *pawli_map_first(const struct pawli_map *map, uint64_t hash)
{
    return map->n_buckets == 0 ? NULL : find(map->bucket[bucket_index(map, hash)], hash);
}

struct pawli_map_node *pawli_map_next(const struct pawli_map_node *node)
{
    return find(node->next, node->hash);
}
