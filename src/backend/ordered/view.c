/* Keeps a client's cached copy of a lock's queue up to date with lists and watches, and notifies
 * the client's waiters when they get the lock. See view.h. */
#include "backend/ordered/view.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "core/lock_name.h"
#include "core/wait_policy.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* A client watches every deletion in a queue only while its first waiter is within this many places
 * of the front. If all clients did so, each release would wake them all. The larger limit applies
 * while a watch of the whole queue is running, because restarting that watch costs another list. */
#define NEAR_PLACES 8
#define NEAR_PLACES_WHILE_WATCHING 32
/* A waiting client lists the queue at least this often. That is how it notices that its first
 * waiter's entry was deleted, or that a watch has silently stopped working. */
#define POLL_INTERVAL_NS (5000 * PAWLI_NS_PER_MS)
/* No lock is granted from a cached queue that was listed longer ago than this. An operator may have
 * deleted the waiter's own entry since then, and a client does not watch that entry. */
#define LIST_TRUSTED_NS (1000 * PAWLI_NS_PER_MS)
/* On ZooKeeper, a client recognizes its own entries by view->tag. It knows when it removes them, so
 * it watches them only after the queue has not moved for this long. */
#define STALLED_QUEUE_NS (100 * PAWLI_NS_PER_MS)

struct deletion {
    char key[PAWLI_ENTRY_KEY_SIZE];
    int64_t revision;
};

static void schedule_update(struct pawli_view *view, int64_t at_ns)
{
    if (!view->store->closing && (!pawli_timer_is_set(&view->timer) || at_ns < view->timer.at_ns))
        pawli_loop_timer_set(view->store->env->loop, &view->timer, at_ns);
}

void pawli_view_mark_stale(struct pawli_view *view)
{
    view->is_stale = true;
    schedule_update(view, 0);
}

static struct pawli_waiter *waiter_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_waiter, link);
}

/* ---- Entries ---- */

size_t pawli_find_entry(const struct pawli_entry *entries, size_t n_entries,
                        const struct pawli_entry *entry)
{
    for (size_t i = 0; i < n_entries; i++)
        if ((entries[i].created == 0 || entries[i].created == entry->created) &&
            strcmp(entries[i].key, entry->key) == 0)
            return i;
    return n_entries;
}

static void drop_entry(struct pawli_view *view, const char *key, int64_t revision)
{
    for (size_t i = 0; i < view->n_entries; i++) {
        struct pawli_entry *entry = &view->entries[i];

        if (entry->created <= revision && strcmp(entry->key, key) == 0) {
            memmove(entry, entry + 1, (--view->n_entries - i) * sizeof *entry);
            view->changed_ns = pawli_boot_ns();
            schedule_update(view, 0);
            return;
        }
    }
}

void pawli_view_delete(struct pawli_view *view, const char *key, int64_t revision)
{
    struct deletion deletion = { .revision = revision };

    if (view->store->transport->reports_grants)
        return;
    drop_entry(view, key, revision);
    if (!view->is_listing)
        return;
    /* A list is in flight, and the store may have read it before this deletion. Its reply would put
     * the entry back into the cache, and no watch would report the deletion again. Remember the
     * deletion, to apply it to that reply. */
    memcpy(deletion.key, key, strlen(key) + 1);
    if (!pawli_buf_append(&view->deletions, &deletion, sizeof deletion))
        pawli_view_mark_stale(view);
}

void pawli_view_begin_list(struct pawli_view *view)
{
    view->is_listing = true;
    view->is_stale = false;
}

/* Replaces the cached queue with the list in the reply to `request`, without the entries that were
 * reported as deleted while that request was in flight. Returns false if out of memory. */
static bool replace_cached_queue(struct pawli_view *view,
                                 const struct pawli_ordered_request *request)
{
    struct pawli_entry *entries = calloc(request->n_entries + 1, sizeof *entries);
    const struct deletion *deletions = (const void *)pawli_buf_data(&view->deletions);

    if (entries == NULL)
        return false;
    for (size_t i = 0; i < request->n_entries; i++) {
        entries[i] = request->entries[i];
        entries[i].value = NULL;
    }
    free(view->entries);
    view->entries = entries;
    view->n_entries = request->n_entries;
    view->revision = request->revision;
    view->list_again_ns = request->list_again_ns;
    view->listed_ns = view->changed_ns = pawli_boot_ns();
    for (size_t i = 0; i < pawli_buf_len(&view->deletions) / sizeof *deletions; i++)
        drop_entry(view, deletions[i].key, deletions[i].revision);
    return true;
}

void pawli_view_end_list(struct pawli_view *view, const struct pawli_ordered_request *request)
{
    view->is_listing = false;
    if (!pawli_list_empty(&view->waiters)) {
        /* Store the new list. If the request has failed, or the list cannot be stored, the waiters
         * must list the queue again. */
        if (request == NULL || !replace_cached_queue(view, request))
            view->is_stale = true;
        schedule_update(view, 0);
    }
    /* The remembered deletions were needed only to correct this reply. Any later list is
     * requested after these deletions, so it cannot contain their entries. */
    pawli_buf_destroy(&view->deletions);
}

/* ---- Watches ---- */

static uint64_t hash_key(const char *key)
{
    return pawli_hash(PAWLI_HASH_START, key, strlen(key));
}

static struct pawli_ordered_watch *find_watch(const struct pawli_view *view, const char *key)
{
    FOR_EACH_WITH_HASH (struct pawli_ordered_watch, watch, &view->watches_by_key, hash_key(key),
                        node) {
        if (strcmp(watch->entry.key, key) == 0)
            return watch;
    }
    return NULL;
}

/* Stops and frees a watch. Does nothing if `watch` is NULL. */
static void stop_watch(struct pawli_view *view, struct pawli_ordered_watch *watch)
{
    if (watch == NULL)
        return;
    if (watch->handle != NULL)
        view->store->transport->unwatch(watch->handle);
    pawli_map_remove(&view->watches_by_key, &watch->node);
    pawli_list_remove(&watch->link);
    free(watch);
}

void pawli_watch_fired(struct pawli_ordered_watch *watch, enum pawli_watch_event event)
{
    struct pawli_view *view = watch->view;
    size_t position = pawli_find_entry(view->entries, view->n_entries, &watch->entry);

    if (event == PAWLI_WATCH_GONE)
        pawli_view_delete(view, watch->entry.key, watch->entry.created);
    else if (event == PAWLI_WATCH_SHARED && position < view->n_entries)
        view->entries[position].mode = PAWL_MODE_SHARED;
    if (event == PAWLI_WATCH_UNKNOWN || (event == PAWLI_WATCH_GONE && !view->follows_changes))
        view->is_stale = true;
    schedule_update(view, 0);
    stop_watch(view, watch);
}

void pawli_watch_deleted(struct pawli_ordered_watch *watch, const char *key, int64_t revision)
{
    if (key[0] == '\0')
        pawli_view_mark_stale(watch->view);
    else
        pawli_view_delete(watch->view, key, revision);
}

/* Returns the cached queue of the named lock, or NULL if this client is not using the lock. */
static struct pawli_view *find_view(const struct pawli_ordered_store *store, const char *name,
                                    size_t len)
{
    FOR_EACH_WITH_HASH (struct pawli_view, view, &store->views,
                        pawli_hash(PAWLI_HASH_START, name, len), node) {
        if (view->name->len == len && memcmp(view->name->text, name, len) == 0)
            return view;
    }
    return NULL;
}

void pawli_ordered_entry_granted(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len, const struct pawli_entry *entry)
{
    struct pawli_view *view = find_view(store, name, name_len);

    if (view == NULL)
        return;
    FOR_EACH (struct pawli_waiter, waiter, &view->waiters, link) {
        if (pawli_find_entry(entry, 1, waiter->entry) == 0) {
            waiter->notify(waiter, PAWLI_WAITER_AT_FRONT);
            return;
        }
    }
    /* No waiter has the granted entry. The notification may have arrived before the reply to the
     * entry's CREATE, so list the queue again in order not to miss the grant. */
    pawli_view_mark_stale(view);
}

void pawli_ordered_queue_changed(struct pawli_ordered_store *store, const char *name,
                                 size_t name_len)
{
    struct pawli_view *view = find_view(store, name, name_len);

    if (view != NULL)
        pawli_view_mark_stale(view);
}

/* Starts to watch an entry, unless a sufficient watch exists. A failure is ignored, because the
 * waiters also poll. */
static void start_watch(struct pawli_view *view, const struct pawli_entry *entry, bool on_downgrade)
{
    struct pawli_ordered_watch *watch = find_watch(view, entry->key);

    if (watch != NULL && (watch->on_downgrade || !on_downgrade))
        return;
    stop_watch(view, watch);
    watch = calloc(1, sizeof *watch);
    if (watch == NULL ||
        pawli_map_add(&view->watches_by_key, &watch->node, hash_key(entry->key)) < 0) {
        free(watch);
        return;
    }
    watch->name = view->name;
    watch->entry = *entry;
    watch->on_downgrade = on_downgrade;
    watch->revision = view->revision;
    watch->view = view;
    pawli_list_append(&view->watches, &watch->link);
    watch->handle = view->store->transport->watch(view->store, watch);
    if (watch->handle == NULL)
        stop_watch(view, watch);
}

static void watch_entry(struct pawli_view *view, const struct pawli_entry *entry, bool on_downgrade)
{
    int64_t stalled_ns = view->changed_ns + STALLED_QUEUE_NS;

    if (strstr(entry->key, view->tag) != NULL && pawli_boot_ns() < stalled_ns)
        schedule_update(view, stalled_ns);
    else if (entry->key[0] != '\0')
        start_watch(view, entry, on_downgrade);
}

/* Watches the entries that must leave or downgrade before the entry at index `own` gets the
 * lock. */
static void watch_blockers(struct pawli_view *view, size_t own)
{
    static const struct pawli_entry whole_queue;
    const struct pawli_entry *entries = view->entries;
    struct pawli_ordered_watch *queue_watch = find_watch(view, whole_queue.key);
    size_t capacity = pawli_capacity(entries[own].mode, entries[own].limit);
    size_t near = queue_watch != NULL ? NEAR_PLACES_WHILE_WATCHING : NEAR_PLACES;
    bool is_reader = entries[own].mode == PAWL_MODE_SHARED;

    view->follows_changes = !is_reader && own <= near + 2 * (size_t)entries[own].limit;
    if (!view->follows_changes)
        stop_watch(view, queue_watch);

    if (is_reader) {
        while (entries[own].mode == PAWL_MODE_SHARED)
            own--;
        watch_entry(view, &entries[own], true);
    } else if (view->follows_changes && view->store->transport->watches_queue) {
        start_watch(view, &whole_queue, false);
    } else if (view->follows_changes) {
        for (size_t i = 0; i < own; i++)
            watch_entry(view, &entries[i], false);
    } else {
        /* Far from the front, watch only `capacity` of the entries ahead: at least one of them must
         * leave before this waiter can get the lock. Near entries leave last, which avoids early
         * wake-ups. The direct predecessor is skipped, so that the list that follows the event runs
         * while that predecessor still holds the lock. */
        for (size_t i = own - 1 - capacity; i < own - 1; i++)
            watch_entry(view, &entries[i], false);
    }
}

/* ---- Waiters ---- */

void pawli_view_add_waiter(struct pawli_view *view, struct pawli_waiter *waiter)
{
    struct pawli_list *next = &view->waiters;

    while (next->prev != &view->waiters &&
           waiter_at(next->prev)->entry->created > waiter->entry->created)
        next = next->prev;
    pawli_list_append(next, &waiter->link);
    waiter->is_new = view->has_new_waiters = true;
    view->store->n_waiters++;
    schedule_update(view, 0);
}

void pawli_view_remove_waiter(struct pawli_view *view, struct pawli_waiter *waiter)
{
    pawli_list_remove(&waiter->link);
    view->store->n_waiters--;
    schedule_update(view, 0);
}

/* Notifies this client's waiters that have reached the front of the cached queue, and so hold the
 * lock. Returns the index of the first waiter that is still blocked. Returns n_entries if no waiter
 * is left, or if a new list is needed to decide. */
static size_t grant_front_waiters(struct pawli_view *view)
{
    size_t own = 0, n_holders = 0;

    while (!pawli_list_empty(&view->waiters)) {
        struct pawli_waiter *first = waiter_at(view->waiters.next);

        own += pawli_find_entry(view->entries + own, view->n_entries - own, first->entry);
        if (own == view->n_entries)
            break;
        /* The waiter's entry may have been downgraded to shared since the queue was listed. */
        if (first->entry->mode == PAWL_MODE_SHARED)
            view->entries[own].mode = PAWL_MODE_SHARED;
        if (own >= n_holders)
            n_holders = pawli_count_holders(view->entries, view->n_entries);
        if (own >= n_holders)
            return own;
        if (pawli_boot_ns() - view->listed_ns > LIST_TRUSTED_NS)
            break;
        first->notify(first, PAWLI_WAITER_AT_FRONT);
    }
    return view->n_entries;
}

/* Notifies each new waiter that the lock is busy. Called when this client's first waiter is
 * blocked, which means that all waiters behind it are blocked. */
static void notify_new_waiters(struct pawli_view *view)
{
    FOR_EACH (struct pawli_waiter, waiter, &view->waiters, link) {
        if (waiter->is_new)
            waiter->notify(waiter, PAWLI_WAITER_BLOCKED);
        waiter->is_new = false;
    }
    view->has_new_waiters = false;
}

/* Only after a recent reply may new waiters be told that the lock is busy. The engine takes that
 * report as a sign that the store is replying, and would mistake an outage for a busy lock. */
static bool has_recent_reply(const struct pawli_view *view)
{
    return pawli_boot_ns() - MAX(view->listed_ns, view->store->replied_ns) <= PAWLI_STALLED_NS;
}

/* Runs after each change and when a poll is due. Grants the lock to the waiters at the front. For
 * the remaining waiters, it starts watches or requests a new list. */
static void update_view(struct pawli_timer *timer)
{
    struct pawli_view *view = PAWLI_CONTAINER(timer, struct pawli_view, timer);
    int64_t poll_ns = view->listed_ns + POLL_INTERVAL_NS;
    size_t own = view->n_entries > 0 ? grant_front_waiters(view) : 0;
    bool blocks_new_waiters = own < view->n_entries && view->has_new_waiters;
    bool may_notify = has_recent_reply(view);

    if (blocks_new_waiters && !may_notify && !view->is_listing)
        view->is_stale = true;
    if (view->list_again_ns != 0)
        poll_ns = MIN(poll_ns, view->listed_ns + view->list_again_ns);
    if (pawli_boot_ns() < poll_ns) {
        schedule_update(view, poll_ns);
    } else {
        /* It is time to poll. A watch can fail without notice, so also stop the watch of the whole
         * queue. It is started again after the new list. */
        view->is_stale = true;
        stop_watch(view, find_watch(view, ""));
    }

    if (pawli_list_empty(&view->waiters)) {
        if (view->is_stale && !view->is_listing)
            pawli_view_clear(view);
    } else if (own < view->n_entries && !view->is_stale) {
        if (view->store->transport->watch != NULL)
            watch_blockers(view, own);
    } else if (!view->is_listing) {
        struct pawli_waiter *first = waiter_at(view->waiters.next);

        first->notify(first, PAWLI_WAITER_MUST_LIST);
    }
    if (blocks_new_waiters && may_notify)
        notify_new_waiters(view);
}

struct pawli_view *pawli_view_find_or_add(struct pawli_ordered_store *store,
                                          const struct pawli_hold *hold)
{
    struct pawli_view *view = find_view(store, hold->name->text, hold->name->len);

    if (view != NULL)
        return view;
    view = calloc(1, sizeof *view);
    if (view == NULL || pawli_map_add(&store->views, &view->node, hold->name->hash) < 0) {
        free(view);
        return NULL;
    }
    view->store = store;
    view->name = pawli_name_ref(hold->name);
    view->timer.fire = update_view;
    memcpy(view->tag, hold->id, PAWLI_VIEW_TAG_LEN);
    pawli_list_init(&view->contenders);
    pawli_list_init(&view->waiters);
    pawli_list_init(&view->watches);
    if (store->transport->set_in_use != NULL)
        store->transport->set_in_use(store, view->name, true);
    return view;
}

size_t pawli_view_entries_ahead(const struct pawli_ordered_store *store,
                                const struct pawli_name *name,
                                const struct pawli_entry **ret_entries)
{
    const struct pawli_view *view = find_view(store, name->text, name->len);
    size_t own;

    if (view == NULL || pawli_list_empty(&view->waiters))
        return 0;
    own = pawli_find_entry(view->entries, view->n_entries, waiter_at(view->waiters.next)->entry);
    *ret_entries = view->entries;
    return own < view->n_entries ? own : 0;
}

void pawli_view_free_if_unused(struct pawli_view *view)
{
    if (!pawli_list_empty(&view->contenders))
        return;
    if (!view->store->closing)
        pawli_map_remove(&view->store->views, &view->node);
    pawli_view_clear(view);
    if (view->store->transport->set_in_use != NULL)
        view->store->transport->set_in_use(view->store, view->name, false);
    pawli_name_unref(view->name);
    free(view);
}

void pawli_view_clear(struct pawli_view *view)
{
    while (!pawli_list_empty(&view->watches))
        stop_watch(view, PAWLI_LIST_POP(&view->watches, struct pawli_ordered_watch, link));
    pawli_map_destroy(&view->watches_by_key);
    pawli_loop_timer_clear(view->store->env->loop, &view->timer);
    free(view->entries);
    view->entries = NULL;
    view->n_entries = 0;
}
