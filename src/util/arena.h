/* Memory for many small objects that are given back together. */
#ifndef PAWLI_UTIL_ARENA_H
#define PAWLI_UTIL_ARENA_H

#include <stdbool.h>
#include <stddef.h>

struct pawli_arena {
    struct pawli_arena_block *block; /* the one that is being filled; the others hang behind it */
    size_t total;                    /* bytes of all blocks */
    size_t limit;
    bool starved; /* the system had no memory for a block */
};

/* No memory is taken before the first object. */
void pawli_arena_init(struct pawli_arena *arena, size_t limit);
void pawli_arena_destroy(struct pawli_arena *arena);
/* @size bytes, aligned for any type, not zeroed. NULL: out of memory, or past the limit. */
void *pawli_arena_alloc(struct pawli_arena *arena, size_t size);
/* Give all objects back; a moderate piece of memory is kept for the next ones. */
void pawli_arena_reset(struct pawli_arena *arena);

#endif
