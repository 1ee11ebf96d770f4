/* A pairing heap: a tree in which no timer expires before its parent. Setting a timer takes
 * constant time, and clearing one takes amortized logarithmic time. */
#include "util/timers.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "platform/platform.h"
#include "util/invariant.h"

static void push(struct pawli_timer **list, struct pawli_timer *timer)
{
    timer->sibling = *list;
    if (timer->sibling != NULL)
        timer->sibling->link = &timer->sibling;
    timer->link = list;
    *list = timer;
}

static bool fires_before(const struct pawli_timer *a, const struct pawli_timer *b)
{
    return a->at_ns != b->at_ns ? a->at_ns < b->at_ns : a->sequence < b->sequence;
}

/* Joins two trees and returns the root. Either may be NULL. */
static struct pawli_timer *meld(struct pawli_timer *a, struct pawli_timer *b)
{
    if (a == NULL || b == NULL)
        return a != NULL ? a : b;
    if (fires_before(b, a)) {
        push(&b->child, a);
        return b;
    }
    push(&a->child, b);
    return a;
}

/* Merges a list of sibling trees into one heap and returns its root: first in pairs, then the pairs
 * in reverse order. These two passes give a pairing heap its logarithmic amortized cost. */
static struct pawli_timer *meld_siblings(struct pawli_timer *first)
{
    struct pawli_timer *pairs = NULL;
    struct pawli_timer *root = NULL;

    while (first != NULL) {
        struct pawli_timer *second = first->sibling;
        struct pawli_timer *rest = second != NULL ? second->sibling : NULL;

        push(&pairs, meld(first, second));
        first = rest;
    }
    while (pairs != NULL) {
        struct pawli_timer *rest = pairs->sibling;

        root = meld(root, pairs);
        pairs = rest;
    }
    return root;
}

static void add_tree(struct pawli_timers *timers, struct pawli_timer *tree)
{
    timers->root = meld(timers->root, tree);
    timers->root->sibling = NULL;
    timers->root->link = &timers->root;
}

void pawli_timers_set(struct pawli_timers *timers, struct pawli_timer *timer, int64_t at_ns)
{
    PAWL_ASSERT(timer->fire != NULL);
    /* If a timer callback sets a timer that is already due, move it to the next run. Otherwise a
     * timer that keeps setting itself would starve the event loop. */
    if (timers->running && at_ns <= timers->run_ns)
        at_ns = pawli_add_ns(timers->run_ns, 1);
    pawli_timers_clear(timers, timer);
    timer->at_ns = at_ns;
    timer->sequence = timers->next_sequence++;
    timer->child = NULL;
    add_tree(timers, timer);
}

void pawli_timers_clear(struct pawli_timers *timers, struct pawli_timer *timer)
{
    if (!pawli_timer_is_set(timer))
        return;
    *timer->link = timer->sibling;
    if (timer->sibling != NULL)
        timer->sibling->link = timer->link;
    timer->link = NULL;
    if (timer->child != NULL)
        add_tree(timers, meld_siblings(timer->child));
}

int64_t pawli_timers_next_ns(const struct pawli_timers *timers)
{
    return timers->root == NULL ? PAWLI_NEVER : timers->root->at_ns;
}

size_t pawli_timers_run(struct pawli_timers *timers, int64_t now_ns)
{
    size_t n_fired = 0;

    PAWL_ASSERT(!timers->running && now_ns < PAWLI_NEVER);
    timers->running = true;
    timers->run_ns = now_ns;
    while (pawli_timers_next_ns(timers) <= now_ns) {
        struct pawli_timer *timer = timers->root;

        pawli_timers_clear(timers, timer);
        timer->fire(timer); /* the callback may free the timer */
        n_fired++;
    }
    timers->running = false;
    return n_fired;
}
