/* Intrusive circular doubly linked list with a sentinel head. */
#ifndef PAWLI_UTIL_LIST_H
#define PAWLI_UTIL_LIST_H

#include <stdbool.h>
#include <stddef.h>

struct pawli_list {
    struct pawli_list *next;
    struct pawli_list *prev;
};

/* Returns the object of @type that contains @node as @member. */
#define PAWLI_CONTAINER(node, type, member)                                                        \
    ((type *)(void *)(((char *)(node)) - offsetof(type, member)))

static inline void pawli_list_init(struct pawli_list *list)
{
    list->next = list;
    list->prev = list;
}

static inline bool pawli_list_empty(const struct pawli_list *list)
{
    return list->next == list;
}

static inline void pawli_list_append(struct pawli_list *list, struct pawli_list *node)
{
    node->prev = list->prev;
    node->next = list;
    list->prev->next = node;
    list->prev = node;
}

/* Unlinks @node and makes it an empty list, so that removing it twice is harmless. */
static inline void pawli_list_remove(struct pawli_list *node)
{
    node->prev->next = node->next;
    node->next->prev = node->prev;
    pawli_list_init(node);
}

/* Removes and returns the first node, or NULL if the list is empty. */
static inline struct pawli_list *pawli_list_pop(struct pawli_list *list)
{
    struct pawli_list *node = list->next;

    if (node == list)
        return NULL;
    pawli_list_remove(node);
    return node;
}

/* Returns the object that has @node at @offset, or NULL if @node is NULL or the head of @list. */
static inline void *pawli_list_item(const struct pawli_list *list, struct pawli_list *node,
                                    size_t offset)
{
    return node == NULL || node == list ? NULL : (char *)node - offset;
}

/* Removes and returns the first object, or NULL if the list is empty. */
#define PAWLI_LIST_POP(list, type, member)                                                         \
    ((type *)pawli_list_item(list, pawli_list_pop(list), offsetof(type, member)))

/* Loops over the objects in @list, declaring @item as the pointer to the current one. The body must
 * not remove @item. */
#define FOR_EACH(type, item, list, member)                                                         \
    for (type *item = pawli_list_item(list, (list)->next, offsetof(type, member)); (item) != NULL; \
         (item) = pawli_list_item(list, (item)->member.next, offsetof(type, member)))

/* Like FOR_EACH, but the body may remove and free @item. */
#define FOR_EACH_SAFE(type, item, list, member)                                                    \
    for (type *item = pawli_list_item(list, (list)->next, offsetof(type, member)), *following;     \
         (item) != NULL &&                                                                         \
         (following = pawli_list_item(list, (item)->member.next, offsetof(type, member)), true);   \
         (item) = following)

/* Move all nodes of @from to the end of @to. */
static inline void pawli_list_splice(struct pawli_list *to, struct pawli_list *from)
{
    if (pawli_list_empty(from))
        return;
    from->next->prev = to->prev;
    to->prev->next = from->next;
    from->prev->next = to;
    to->prev = from->prev;
    pawli_list_init(from);
}

#endif
