/* Arena allocator for small objects that are freed together. */
#ifndef PAWLI_UTIL_ARENA_H
#define PAWLI_UTIL_ARENA_H

#include <stdbool.h>
#include <stddef.h>

struct pawli_arena {
    struct pawli_arena_block *block; /* current block, head of the list */
    size_t total;                    /* bytes in all blocks */
    size_t limit;
    bool out_of_memory; /* the last malloc() failed */
};

/* Allocates nothing. @limit is the maximum total size in bytes. */
void pawli_arena_init(struct pawli_arena *arena, size_t limit);
void pawli_arena_destroy(struct pawli_arena *arena);
/* @size bytes, aligned for any type, not zeroed. NULL: out of memory, or past the limit. */
void *pawli_arena_alloc(struct pawli_arena *arena, size_t size);
/* Frees all objects. May keep one block for reuse. */
void pawli_arena_reset(struct pawli_arena *arena);

#endif
