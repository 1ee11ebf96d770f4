#include "util/arena.h"

#include <stdalign.h>
#include <stdlib.h>

#define BLOCK_CAPACITY ((size_t)4000)

struct pawli_arena_block {
    struct pawli_arena_block *next;
    size_t capacity;
    size_t used;
    alignas(max_align_t) char data[];
};

void pawli_arena_init(struct pawli_arena *arena, size_t limit)
{
    *arena = (struct pawli_arena){ .limit = limit };
}

void pawli_arena_destroy(struct pawli_arena *arena)
{
    struct pawli_arena_block *block = arena->block;

    while (block != NULL) {
        struct pawli_arena_block *next = block->next;

        free(block);
        block = next;
    }
    pawli_arena_init(arena, arena->limit);
}

static struct pawli_arena_block *add_block(struct pawli_arena *arena, size_t size)
{
    size_t capacity = size > BLOCK_CAPACITY ? size : BLOCK_CAPACITY;
    struct pawli_arena_block *block;

    if (capacity > arena->limit - arena->total)
        return NULL;
    block = malloc(sizeof *block + capacity);
    arena->out_of_memory = block == NULL;
    if (block == NULL)
        return NULL;
    block->next = arena->block;
    block->capacity = capacity;
    block->used = 0;
    arena->block = block;
    arena->total += capacity;
    return block;
}

void *pawli_arena_alloc(struct pawli_arena *arena, size_t size)
{
    struct pawli_arena_block *block = arena->block;
    void *object;

    if (size > arena->limit)
        return NULL;
    size = (size + alignof(max_align_t) - 1) / alignof(max_align_t) * alignof(max_align_t);
    if (block == NULL || size > block->capacity - block->used)
        block = add_block(arena, size);
    if (block == NULL)
        return NULL;
    object = block->data + block->used;
    block->used += size;
    return object;
}

void pawli_arena_reset(struct pawli_arena *arena)
{
    struct pawli_arena_block *block = arena->block;

    if (block == NULL)
        return;
    if (block->next != NULL || block->capacity > BLOCK_CAPACITY)
        pawli_arena_destroy(arena);
    else
        block->used = 0;
}
