/* The backend for memory://[NAME]. It runs the ordered recipe on queues in this process's memory.
 *
 * All clients share one table, which a mutex protects and which is never freed. A client runs its
 * requests on its own event loop. When an entry changes, a task is posted to the event loop of each
 * client that watches the entry. */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

#define SCOPE N_("memory:// keeps locks inside this process, and does not exclude other processes")

struct table {
    struct pawli_mutex mutex;
    unsigned generation; /* tells a forked child that the table is its parent's; see get_table() */
    bool has_warned;
    /* The revision of the last write, from which fencing tokens come. It keeps up with the wall
     * clock in microseconds. */
    int64_t revision;
    struct pawli_list queues;
    struct pawli_map queues_by_name;
    struct pawli_map items_by_key; /* the entries of all queues, by queue and key */
    struct pawli_timers expiries;  /* one timer per entry; lock_table() runs those that are due */
};

/* The queue of one lock. It is freed when its last entry is removed. */
struct queue {
    struct table *table;
    struct pawli_list link;
    struct pawli_map_node node;
    struct pawli_list items;
    char name[]; /* STORE_NAME/LOCK_NAME */
};

struct item {
    struct pawli_entry entry; /* entry.value is allocated, and is freed with the item */
    struct queue *queue;
    struct pawli_list link;
    struct pawli_map_node node;
    struct pawli_list watchers;
    struct pawli_timer expiry;
};

struct memory_store {
    struct pawli_ordered_store ordered;
    struct table *table;
    char name[sizeof((struct pawli_endpoint *)NULL)->host];
    struct pawli_list requests;
    struct pawli_timer timer; /* runs the submitted requests on the event loop */
    size_t n_watches;
};

struct watcher {
    struct memory_store *store;
    struct pawli_ordered_watch *watch;
    /* Fires when the watched item expires. Without it, the item would stay until the next
     * request. */
    struct pawli_timer timer;

    /* Protected by the table's mutex. */
    struct pawli_list link; /* in item.watchers, except while `task` is posted to the loop */
    struct pawli_task task;
    bool is_posted;
};

static struct memory_store *memory_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct memory_store, ordered.base);
}

/* ---- The shared table. Callers of these functions must hold its mutex. ---- */

static void post_watcher(struct watcher *watcher)
{
    watcher->is_posted = true;
    pawli_loop_post(watcher->store->ordered.env->loop, &watcher->task);
}

static void notify_watchers(struct item *item)
{
    while (!pawli_list_empty(&item->watchers))
        post_watcher(PAWLI_LIST_POP(&item->watchers, struct watcher, link));
}

static void free_queue_if_empty(struct queue *queue)
{
    if (!pawli_list_empty(&queue->items))
        return;
    pawli_map_remove(&queue->table->queues_by_name, &queue->node);
    pawli_list_remove(&queue->link);
    free(queue);
}

static void remove_item(struct item *item)
{
    struct queue *queue = item->queue;

    notify_watchers(item);
    pawli_timers_clear(&queue->table->expiries, &item->expiry);
    pawli_map_remove(&queue->table->items_by_key, &item->node);
    pawli_list_remove(&item->link);
    free((char *)item->entry.value);
    free(item);
    free_queue_if_empty(queue);
}

static void on_expiry(struct pawli_timer *timer)
{
    remove_item(PAWLI_CONTAINER(timer, struct item, expiry));
}

static struct queue *find_queue(struct memory_store *store, const struct pawli_name *lock, bool add)
{
    struct table *table = store->table;
    char name[sizeof store->name + PAWL_NAME_MAX + 1];
    size_t len = (size_t)snprintf(name, sizeof name, "%s/%s", store->name, lock->text);
    uint64_t hash = pawli_hash(PAWLI_HASH_START, name, len);
    struct queue *queue;

    FOR_EACH_WITH_HASH (struct queue, known, &table->queues_by_name, hash, node)
        if (strcmp(known->name, name) == 0)
            return known;
    queue = add ? malloc(sizeof *queue + len + 1) : NULL;
    if (queue == NULL || pawli_map_add(&table->queues_by_name, &queue->node, hash) < 0) {
        free(queue);
        return NULL;
    }
    queue->table = table;
    memcpy(queue->name, name, len + 1);
    pawli_list_init(&queue->items);
    pawli_list_append(&table->queues, &queue->link);
    return queue;
}

static uint64_t hash_item(const struct queue *queue, const char *key)
{
    return pawli_hash(queue->node.hash, key, strlen(key));
}

static struct item *find_item(struct queue *queue, const char *key)
{
    if (queue == NULL)
        return NULL;
    FOR_EACH_WITH_HASH (struct item, item, &queue->table->items_by_key, hash_item(queue, key),
                        node) {
        if (item->queue == queue && strcmp(item->entry.key, key) == 0)
            return item;
    }
    return NULL;
}

static struct item *add_item(struct memory_store *store,
                             const struct pawli_ordered_request *request)
{
    struct item *item = calloc(1, sizeof *item);

    if (item == NULL || (item->queue = find_queue(store, request->name, true)) == NULL) {
        free(item);
        return NULL;
    }
    if (pawli_map_add(&store->table->items_by_key, &item->node,
                      hash_item(item->queue, request->id)) < 0) {
        free_queue_if_empty(item->queue);
        free(item);
        return NULL;
    }
    (void)snprintf(item->entry.key, sizeof item->entry.key, "%s", request->id);
    item->expiry.fire = on_expiry;
    pawli_list_init(&item->watchers);
    pawli_list_append(&item->queue->items, &item->link);
    return item;
}

/* Writes the request's value to `item`, or to a new item if that is NULL. Each renewal changes the
 * entry's `session`, which is how the owner's other clients notice the renewal. */
static int write_item(struct memory_store *store, struct item *item,
                      struct pawli_ordered_request *request)
{
    struct table *table = store->table;
    char *value = strdup(request->value);

    if (value == NULL || (item == NULL && (item = add_item(store, request)) == NULL)) {
        free(value);
        return PAWL_ENOMEM;
    }
    free((char *)item->entry.value);
    item->entry.value = value;
    pawli_entry_set_mode(&item->entry);
    table->revision = MAX(table->revision + 1, pawli_real_ns() / PAWLI_NS_PER_US);
    request->entry.version = item->entry.version = table->revision;
    if (item->entry.created == 0)
        item->entry.created = table->revision;
    if (request->lease_ms > 0) {
        request->entry.session = item->entry.session = table->revision;
        request->ttl_ms = request->lease_ms;
        pawli_timers_set(&table->expiries, &item->expiry, pawli_after_ns(request->lease_ms));
    }
    notify_watchers(item);
    return 0;
}

/* Copies the entries that a READ, LIST or CREATE returns, because another thread may change the
 * table while the request's callback runs. request->entries is one allocation: the entries, and
 * then their values. */
static int copy_entries(struct memory_store *store, struct pawli_ordered_request *request)
{
    struct queue *queue = find_queue(store, request->name, false);
    struct item *own = NULL;
    struct pawli_list *first, *end;
    int64_t now_ns = pawli_boot_ns();
    size_t n = 0, values_size = 1;
    struct pawli_entry *copy;
    char *values;

    if (request->op != PAWLI_ORDERED_LIST) {
        request->entry.created = 0;
        own = find_item(queue, request->id);
    }
    if (queue == NULL || (own == NULL && !request->wants_list))
        return 0;
    first = request->wants_list ? queue->items.next : &own->link;
    end = request->wants_list ? &queue->items : own->link.next;
    for (struct pawli_list *link = first; link != end; link = link->next) {
        n++;
        values_size += strlen(PAWLI_CONTAINER(link, struct item, link)->entry.value) + 1;
    }
    request->entries = copy = malloc(n * sizeof *copy + values_size);
    if (copy == NULL)
        return PAWL_EPARTIAL;
    request->n_entries = n;
    values = (char *)(copy + n);
    for (struct pawli_list *link = first; link != end; link = link->next, copy++) {
        const struct item *item = PAWLI_CONTAINER(link, struct item, link);

        *copy = item->entry;
        copy->remaining_ms = MAX((item->expiry.at_ns - now_ns) / PAWLI_NS_PER_MS, 1);
        copy->value = values;
        values = stpcpy(values, item->entry.value) + 1;
        if (item == own)
            request->entry = *copy;
    }
    return 0;
}

static int execute(struct memory_store *store, struct pawli_ordered_request *request)
{
    struct queue *queue = find_queue(store, request->name, false);
    struct item *item;

    request->entries = NULL;
    request->n_entries = 0;
    if (request->op == PAWLI_ORDERED_CREATE && find_item(queue, request->id) == NULL &&
        write_item(store, NULL, request) < 0)
        return PAWL_ENOMEM;
    if (request->op != PAWLI_ORDERED_UPDATE && request->op != PAWLI_ORDERED_REMOVE)
        return copy_entries(store, request);
    item = find_item(queue, request->entry.key);
    if (item == NULL || item->entry.version != request->entry.version)
        return PAWLI_ENTRY_CHANGED;
    if (request->op == PAWLI_ORDERED_UPDATE)
        return write_item(store, item, request);
    remove_item(item);
    return 0;
}

/* ---- The transport ---- */

static void lock_table(struct memory_store *store)
{
    pawli_mutex_lock(&store->table->mutex);
    pawli_timers_run(&store->table->expiries, pawli_boot_ns());
}

static void unlock_table(struct memory_store *store)
{
    pawli_mutex_unlock(&store->table->mutex);
}

/* Runs the submitted requests. Their callbacks run without the table's mutex, and requests that the
 * callbacks submit wait for the next loop iteration. */
static void run_requests(struct pawli_timer *timer)
{
    struct memory_store *store = PAWLI_CONTAINER(timer, struct memory_store, timer);
    struct pawli_ordered_request *request;
    struct pawli_list due;

    pawli_list_init(&due);
    pawli_list_splice(&due, &store->requests);
    while ((request = PAWLI_LIST_POP(&due, struct pawli_ordered_request, link)) != NULL) {
        lock_table(store);
        int result = execute(store, request);
        void *copies = (void *)request->entries;

        unlock_table(store);
        request->done(request, result, NULL);
        free(copies);
    }
}

static int submit(struct pawli_ordered_store *ordered, struct pawli_ordered_request *request)
{
    struct memory_store *store = memory_of(&ordered->base);

    ordered->stats.commands++;
    pawli_list_append(&store->requests, &request->link);
    pawli_loop_timer_set(ordered->env->loop, &store->timer, 0);
    return 0;
}

/* Fires the watch if its entry is gone, or has been downgraded and the watch asks for that.
 * Otherwise registers the watch for the entry's next change. */
static void check_watch(struct pawli_task *task)
{
    struct watcher *watcher = PAWLI_CONTAINER(task, struct watcher, task);
    struct pawli_ordered_watch *watch = watcher->watch;
    struct memory_store *store = watcher->store;
    struct item *item;
    bool is_gone, fires;

    lock_table(store);
    item = find_item(find_queue(store, watch->name, false), watch->entry.key);
    is_gone = item == NULL || item->entry.created != watch->entry.created;
    fires = is_gone || (watch->on_downgrade && item->entry.mode == PAWL_MODE_SHARED);
    watcher->is_posted = false;
    if (!fires) {
        pawli_list_append(&item->watchers, &watcher->link);
        pawli_loop_timer_set(store->ordered.env->loop, &watcher->timer, item->expiry.at_ns);
    }
    unlock_table(store);
    if (fires)
        pawli_watch_fired(watch, is_gone ? PAWLI_WATCH_GONE : PAWLI_WATCH_SHARED);
}

/* Deletes the expired entries, which lock_table() does as a side effect. */
static void run_expiries(struct pawli_timer *timer)
{
    struct memory_store *store = PAWLI_CONTAINER(timer, struct watcher, timer)->store;

    lock_table(store);
    unlock_table(store);
}

static void *start_watch(struct pawli_ordered_store *ordered, struct pawli_ordered_watch *watch)
{
    struct watcher *watcher = malloc(sizeof *watcher);

    if (watcher == NULL)
        return NULL;
    *watcher = (struct watcher){ .store = memory_of(&ordered->base),
                                 .watch = watch,
                                 .task.run = check_watch,
                                 .timer.fire = run_expiries };
    watcher->store->n_watches++;
    pawli_list_init(&watcher->link);
    post_watcher(watcher);
    return watcher;
}

static void stop_watch(void *handle)
{
    struct watcher *watcher = handle;
    struct memory_store *store = watcher->store;

    lock_table(store);
    if (watcher->is_posted)
        pawli_loop_cancel(store->ordered.env->loop, &watcher->task);
    pawli_list_remove(&watcher->link);
    unlock_table(store);
    pawli_loop_timer_clear(store->ordered.env->loop, &watcher->timer);
    store->n_watches--;
    free(watcher);
}

static const struct pawli_ordered_transport transport = {
    .entries_expire = true,
    .submit = submit,
    .watch = start_watch,
    .unwatch = stop_watch,
};

/* ---- The backend ---- */

/* Returns the process's table of locks, or NULL if out of memory. A forked child has another
 * `generation`, and gets a new, empty table: another thread may have held the old table's mutex
 * during the fork, and would never unlock it in the child. */
static struct table *get_table(unsigned generation)
{
    static struct table *_Atomic current;
    struct table *old = atomic_load(&current), *table;

    if (old != NULL && old->generation == generation)
        return old;
    table = malloc(sizeof *table);
    if (table == NULL)
        return NULL;
    *table = (struct table){ .mutex = PAWLI_MUTEX_INIT, .generation = generation };
    pawli_list_init(&table->queues);
    if (atomic_compare_exchange_strong(&current, &old, table))
        return table;
    free(table);
    return old;
}

static int memory_open(struct pawli_url *url, const struct pawli_store_env *env,
                       struct pawli_store **ret_store)
{
    unsigned generation;
    struct table *table = pawli_fork_watch(&generation) == 0 ? get_table(generation) : NULL;
    struct memory_store *store = table == NULL ? NULL : calloc(1, sizeof *store);

    if (store == NULL)
        return PAWL_ENOMEM;
    pawli_ordered_init(&store->ordered, &pawli_memory_backend, &transport, env);
    store->table = table;
    store->timer.fire = run_requests;
    store->ordered.stats.connects = 1;
    memcpy(store->name, url->endpoints[0].host, sizeof store->name);
    pawli_list_init(&store->requests);
    *ret_store = &store->ordered.base;
    return 0;
}

static void memory_start(struct pawli_store *base)
{
    struct memory_store *store = memory_of(base);
    const struct pawli_store_env *env = store->ordered.env;
    bool warns;

    lock_table(store);
    warns = !store->table->has_warned && env->options->log != NULL;
    store->table->has_warned |= warns;
    unlock_table(store);
    if (warns)
        env->log(env->arg, PAWL_LOG_WARN, SCOPE);
    pawli_ordered_set_state(&store->ordered, 0, NULL);
}

static bool memory_is_idle(const struct pawli_store *store)
{
    return memory_of(store)->n_watches == 0 && pawli_list_empty(&memory_of(store)->requests);
}

static void memory_close(struct pawli_store *base)
{
    struct memory_store *store = memory_of(base);
    struct pawli_ordered_request *request;

    pawli_ordered_close(&store->ordered);
    while ((request = PAWLI_LIST_POP(&store->requests, struct pawli_ordered_request, link)) != NULL)
        request->done(request, PAWL_ECLOSED, NULL);
    pawli_loop_timer_clear(store->ordered.env->loop, &store->timer);
    free(store);
}

struct admin_job {
    struct pawli_job job;
    uint64_t min_revision;
    struct pawli_buf *names; /* receives the store's lock names, each with its NUL */
};

static void run_admin_job(struct pawli_job *job, struct pawli_store *base)
{
    const struct admin_job *admin = PAWLI_CONTAINER(job, struct admin_job, job);
    struct memory_store *store = memory_of(base);
    size_t len = strlen(store->name);
    int rc = 0;

    lock_table(store);
    store->table->revision = MAX(store->table->revision, (int64_t)admin->min_revision);
    FOR_EACH (struct queue, queue, &store->table->queues, link) {
        const char *name = queue->name;

        if (admin->names != NULL && strncmp(name, store->name, len) == 0 && name[len] == '/' &&
            !pawli_buf_append(admin->names, name + len + 1, strlen(name) - len))
            rc = PAWL_ENOMEM;
    }
    unlock_table(store);
    job->finish(job, rc, NULL);
}

static int memory_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct pawli_buf names = { 0 };
    struct admin_job job = { .job.start = run_admin_job, .names = &names };
    int rc = admin->run(admin, &job.job);

    if (rc == 0)
        rc = pawli_scan_names(admin, scan, &names);
    pawli_buf_destroy(&names);
    return rc;
}

static int memory_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct admin_job job = { .job.start = run_admin_job, .min_revision = token_offset };

    (void)flags;
    return admin->run(admin, &job.job);
}

static int memory_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    bool production = (report->flags & PAWL_DIAGNOSE_PRODUCTION) != 0;

    (void)admin;
    if (pawli_report_wants_history(report))
        pawli_report_history(report, "memory"); /* it can only lose all of its locks at once */
    else
        pawli_report_add(report, production ? PAWL_SEVERITY_FAIL : PAWL_SEVERITY_WARN, "guarantee",
                         NULL, SCOPE);
    return 0;
}

const struct pawli_backend pawli_memory_backend = {
    .name = "memory",
    .open = memory_open,
    .start = memory_start,
    .is_idle = memory_is_idle,
    .close = memory_close,
    .list = memory_list,
    .diagnose = memory_diagnose,
    .init = memory_init,
    PAWLI_ORDERED_FUNCTIONS,
};
