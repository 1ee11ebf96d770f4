#include "backend/zookeeper/transport.h"

#include <string.h>

#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"

/* Another client can delete an empty parent between two of our requests. */
#define CREATE_ATTEMPTS_MAX 8
/* The name of a contender's node, two slashes, and the length of the path. */
#define PATH_OVERHEAD_BYTES 72

/* ---- Sessions ---- */

static struct pawli_zk_session *session_by_id(const struct pawli_zk_store *store, int64_t id)
{
    for (struct pawli_zk_session *s = store->sessions; s != NULL && id != 0; s = s->next)
        if (s->id.client_id == id)
            return s;
    return NULL;
}

/* A lease always maps to the same session. Rounding to ticks bounds the number of sessions. */
static struct pawli_zk_session *session_for_lease(struct pawli_zk_store *store, int64_t lease_ms)
{
    int64_t tick_ms = store->ensemble.tick_ms;
    int64_t timeout_ms = ((lease_ms + tick_ms - 1) / tick_ms + PAWLI_ZK_MARGIN_TICKS) * tick_ms;
    struct pawli_zk_session **at = &store->sessions;

    for (; *at != NULL; at = &(*at)->next)
        if ((*at)->requested_timeout_ms == timeout_ms)
            return *at;
    if (store->longest != NULL && timeout_ms >= store->longest->timeout_ms)
        return store->longest;
    *at = pawli_zk_session_new(&store->ensemble, timeout_ms);
    return *at;
}

static int64_t max_lease_ms(const struct pawli_zk_session *session)
{
    return session->timeout_ms - PAWLI_ZK_MARGIN_TICKS * session->ensemble->tick_ms;
}

int64_t pawli_zk_require_lease_ms(struct pawli_zk_task *task)
{
    const struct pawli_zk_session *session = task->session;
    char detail[200];

    if (max_lease_ms(session) >= PAWL_LEASE_MIN_MS)
        return max_lease_ms(session);
    (void)snprintf(detail, sizeof detail,
                   "maxSessionTimeout (%lld ms) must exceed twice the URL's tick_time (%lld ms); "
                   "set tick_time to the servers' tickTime",
                   (long long)session->timeout_ms, (long long)session->ensemble->tick_ms);
    task->fail(task, PAWL_ERANGE, detail);
    return 0;
}

static int64_t effective_lease_ms(struct pawli_ordered_store *ordered, int64_t id, int64_t lease_ms)
{
    const struct pawli_zk_store *store = (struct pawli_zk_store *)ordered;
    const struct pawli_zk_session *session = id != 0 ? session_by_id(store, id) : store->longest;
    int64_t max_ms = session != NULL ? max_lease_ms(session) : 0;

    return max_ms > 0 && max_ms < lease_ms ? max_ms : lease_ms;
}

/* ---- Paths ---- */

/* Allocates `size` zeroed bytes, followed by the lock's path with room for a child's name. */
static void *alloc_with_path(size_t size, const struct pawli_zk_store *store,
                             const struct pawli_name *name)
{
    char node[PAWLI_ZK_NAME_SIZE];
    size_t path_size;
    char *memory;

    pawli_zk_escape(node, name->text, name->len);
    path_size = strlen(store->ensemble.root) + strlen(node) + 2 + PAWLI_ENTRY_KEY_SIZE;
    memory = calloc(1, size + path_size);
    if (memory != NULL)
        (void)snprintf(memory + size, path_size, "%s/%s", store->ensemble.root, node);
    return memory;
}

static size_t entry_bytes(struct pawli_ordered_store *ordered, const struct pawli_name *name)
{
    char node[PAWLI_ZK_NAME_SIZE];

    pawli_zk_escape(node, name->text, name->len);
    return strlen(((struct pawli_zk_store *)ordered)->ensemble.root) + strlen(node) +
           PATH_OVERHEAD_BYTES;
}

static void append_key(char *end, const char *key)
{
    (void)snprintf(end, 1 + PAWLI_ENTRY_KEY_SIZE, "/%s", key);
}

static uint64_t hash_path(const char *path)
{
    return pawli_hash(PAWLI_HASH_START, path, strlen(path));
}

/* ---- Requests ---- */

struct operation {
    struct pawli_zk_task task;
    struct pawli_ordered_request *request;
    int list_rc; /* a ZooKeeper error that makes the list incomplete */
    int error;   /* the same for a pawl error */
    const char *detail;
    int write_rc;
    int n_attempts;
    /* Until an entry's node has been read, its `created` is 0 and `version` is its sequence. */
    struct pawli_entry *entries;
    size_t n_entries;
    size_t n_to_read; /* the leading entries whose nodes are needed */
    size_t n_read;
    size_t parent_len;
    char path[];
};

static const char *parent_path(struct operation *op)
{
    op->path[op->parent_len] = '\0';
    return op->path;
}

static const char *entry_path(struct operation *op, const char *key)
{
    append_key(op->path + op->parent_len, key);
    return op->path;
}

static void finish(struct pawli_zk_task *task, int result, const char *detail)
{
    struct operation *op = (struct operation *)task;

    op->request->done(op->request, result, detail);
    for (size_t i = 0; i < op->n_entries; i++)
        free((char *)op->entries[i].value);
    free(op->entries);
    free(op);
}

static void set_error(struct operation *op, int error, const char *detail)
{
    op->error = error;
    op->detail = detail;
}

/* A missing node is not an error for a read. */
static struct operation *read_replied(int rc, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    if (rc != ZOK && rc != ZNONODE)
        op->list_rc = rc;
    return op;
}

static void copy_stat(struct pawli_entry *entry, const struct Stat *stat)
{
    entry->created = stat->czxid;
    entry->version = stat->version;
    entry->session = stat->ephemeralOwner;
}

static void copy_value(struct operation *op, struct pawli_entry *entry, const char *value,
                       size_t len)
{
    char *copy = malloc(len + 1);

    if (copy == NULL)
        set_error(op, PAWL_ENOMEM, NULL);
    else if (len > 0)
        memcpy(copy, value, len);
    entry->value = copy;
    entry->value_len = len;
}

static void on_offset(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    struct operation *op = read_replied(rc, data);
    int64_t offset = rc == ZOK ? pawli_zk_parse_offset(value, len) : 0;

    (void)stat;
    if (offset < 0)
        set_error(op, PAWL_EVERSION, PAWLI_ZK_OFFSET_NODE " must hold a number from 0 to 2^52");
    op->request->token_offset = (uint64_t)offset;
}

static void on_children(int rc, const struct String_vector *children, const void *data)
{
    struct operation *op = read_replied(rc, data);

    if (rc != ZOK || op->write_rc != ZOK || children->count <= 0)
        return;
    op->entries = calloc((size_t)children->count, sizeof *op->entries);
    if (op->entries == NULL) {
        set_error(op, PAWL_ENOMEM, NULL);
        return;
    }
    for (int32_t i = 0; i < children->count; i++) {
        struct pawli_entry *entry = &op->entries[op->n_entries];
        int32_t sequence;

        if (children->data[i] == NULL || !pawli_zk_parse_contender(children->data[i], &sequence) ||
            (!op->request->lists && strstr(children->data[i], op->request->id) == NULL))
            continue;
        if (snprintf(entry->key, sizeof entry->key, "%s", children->data[i]) >=
            PAWLI_ENTRY_KEY_SIZE)
            set_error(op, PAWL_EWRONGTYPE, "a contender's node name is longer than 127 bytes");
        entry->mode = pawli_zk_contender_mode(entry->key, &entry->limit);
        entry->version = sequence;
        op->n_entries++;
    }
}

/* ZooKeeper does not reveal when a session ends, so count the lease from the last write. */
static void estimate_remaining(struct operation *op, struct pawli_entry *entry, int64_t written_ms)
{
    int64_t age_ms = pawli_unix_ms(&pawli_zk_store_of(op->task.session)->ordered) - written_ms;
    struct pawli_record record;

    if (pawli_record_parse(entry->value, entry->value_len, &record))
        entry->remaining_ms = MAX(record.ttl_ms - MAX(age_ms, 0), 0);
}

/* Replies arrive in the order of the requests. */
static void on_entry(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    struct operation *op = read_replied(rc, data);
    struct pawli_entry *entry = &op->entries[op->n_read++];

    if (rc == ZOK) {
        copy_stat(entry, stat);
        copy_value(op, entry, value, len > 0 ? (size_t)len : 0);
        if (op->error == 0)
            pawli_entry_set_mode(entry);
        if (op->request->inspect && op->error == 0)
            estimate_remaining(op, entry, stat->mtime);
    }
}

static int compare_entries(const void *a, const void *b)
{
    const struct pawli_entry *x = a, *y = b;

    if (x->created != y->created)
        return x->created < y->created ? -1 : 1;
    return (x->version > y->version) - (x->version < y->version);
}

static void sort_entries(struct operation *op)
{
    if (op->n_entries > 1)
        qsort(op->entries, op->n_entries, sizeof *op->entries, compare_entries);
}

static void finish_list(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    struct pawli_ordered_request *request = op->request;

    if (op->list_rc != ZOK) {
        pawli_zk_fail(task, op->list_rc);
        return;
    }
    if (op->n_to_read == op->n_entries)
        sort_entries(op); /* by czxid, which does not overflow; deleted nodes come first */
    request->entries = op->entries;
    request->n_entries = op->n_entries;
    for (size_t i = 0; i < op->n_read && op->entries[i].created == 0; i++) {
        request->entries++;
        request->n_entries--;
    }
    if (request->op == PAWLI_ORDERED_READ)
        request->entry = request->n_entries > 0 ? *request->entries : (struct pawli_entry){ 0 };
    finish(task, op->error, op->detail);
}

/* The names give the order and the modes. Nodes are read only if that is not enough. */
static void read_entries(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = finish_list;
    sort_entries(op);
    if (op->n_entries > 0 && (request->details || !request->lists || op->entries->version < 0))
        op->n_to_read = op->n_entries; /* -1 means that the sequence has overflowed */
    else if (op->n_entries > 0 && request->for_reader && op->entries->mode == PAWL_MODE_EXCLUSIVE)
        op->n_to_read = 1;
    for (size_t i = 0; i < op->n_to_read && op->error == 0; i++)
        pawli_zk_sent(task, zoo_aget(task->session->handle, entry_path(op, op->entries[i].key), 0,
                                     on_entry, op));
    if (task->n_pending == 0)
        finish_list(task);
}

static void send_list(struct operation *op)
{
    const struct pawli_zk_session *session = op->task.session;

    pawli_zk_sent(&op->task,
                  zoo_aget_children(session->handle, parent_path(op), 0, on_children, op));
    if (op->request->lists && !op->request->knows_offset)
        pawli_zk_sent(&op->task, zoo_aget(session->handle, pawli_zk_store_of(session)->offset_path,
                                          0, on_offset, op));
}

static void start_read(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = read_entries;
    /* The server catches up with the leader before it runs the next request. */
    if (!request->may_lag)
        pawli_zk_sent(task, zoo_async(task->session->handle, "/", pawli_zk_on_string, task));
    if (request->lists || request->entry.created == 0) {
        send_list(op);
    } else if ((op->entries = calloc(1, sizeof *op->entries)) == NULL) {
        set_error(op, PAWL_ENOMEM, NULL);
    } else {
        memcpy(op->entries->key, request->entry.key, sizeof op->entries->key);
        op->n_entries = 1;
        read_entries(task);
    }
}

/* Call this just before sending the write that confirms the session is alive. */
static void set_ttl(struct operation *op)
{
    op->request->ttl_ms =
        (pawli_zk_session_expiry_ns(op->task.session) - op->task.submitted_ns) / PAWLI_NS_PER_MS;
}

static struct pawli_zk_parent *recent_parent(const struct operation *op, uint64_t hash)
{
    return &pawli_zk_store_of(op->task.session)->parents[hash % PAWLI_ZK_RECENT_PARENTS];
}

static void on_parent_created(int rc, const char *path, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);
    uint64_t hash = hash_path(parent_path(op));
    struct pawli_zk_parent *parent = recent_parent(op, hash);

    (void)path;
    if (rc == ZOK && !op->task.session->ensemble->persistent_parents)
        *parent =
            (struct pawli_zk_parent){ .hash = hash, .delete_at_release = parent->hash != hash };
}

static void on_created(int rc, const char *path, const struct Stat *stat, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);
    struct pawli_entry *entry = &op->request->entry;

    op->write_rc = rc == ZOK && path == NULL ? ZMARSHALLINGERROR : rc;
    if (op->write_rc == ZOK) {
        (void)snprintf(entry->key, sizeof entry->key, "%s", strrchr(path, '/') + 1);
        copy_stat(entry, stat);
        entry->value = op->request->value;
        entry->value_len = op->request->value_len;
    }
}

static void send_create(struct operation *op)
{
    struct pawli_zk_task *task = &op->task;
    zhandle_t *handle = task->session->handle;
    int parent_mode = task->session->ensemble->persistent_parents ? ZOO_PERSISTENT : ZOO_CONTAINER;
    char key[PAWLI_ENTRY_KEY_SIZE];

    if (op->n_attempts >= 2)
        pawli_zk_create_root(task);
    if (op->n_attempts >= 1)
        pawli_zk_sent(task, zoo_acreate(handle, parent_path(op), "", 0, pawli_zk_acl(task),
                                        parent_mode, on_parent_created, op));
    op->n_attempts++;
    set_ttl(op);
    pawli_zk_format_contender(key, sizeof key, op->request->id, op->request->entry.mode,
                              op->request->entry.limit);
    pawli_zk_sent(task, zoo_acreate2(handle, entry_path(op, key), op->request->value,
                                     (int)op->request->value_len, pawli_zk_acl(task),
                                     ZOO_EPHEMERAL_SEQUENTIAL, on_created, op));
    if (op->request->lists)
        send_list(op);
}

static void check_created(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;

    if (op->write_rc == ZOK)
        read_entries(task);
    else if (op->write_rc == ZNONODE && op->n_attempts < CREATE_ATTEMPTS_MAX)
        send_create(op);
    else
        pawli_zk_fail(task, op->write_rc);
}

static void start_create(struct pawli_zk_task *task)
{
    if (pawli_zk_require_lease_ms(task) == 0)
        return;
    task->session->n_ephemerals++;
    task->step = check_created;
    send_create((struct operation *)task);
}

static void finish_write(struct pawli_zk_task *task)
{
    int rc = ((struct operation *)task)->write_rc;

    if (rc == ZOK || rc == ZNONODE || rc == ZBADVERSION)
        finish(task, rc == ZOK ? 0 : PAWLI_ENTRY_CHANGED, NULL);
    else
        pawli_zk_fail(task, rc);
}

static void on_updated(int rc, const struct Stat *stat, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    op->write_rc = rc;
    if (rc != ZOK)
        return;
    copy_stat(&op->request->entry, stat);
    /* The nodes of an expired session can briefly outlive it. */
    if (stat->ephemeralOwner != op->task.session->id.client_id)
        op->request->ttl_ms = 0;
}

static void start_update(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = finish_write;
    set_ttl(op);
    pawli_zk_sent(task, zoo_aset(task->session->handle, entry_path(op, request->entry.key),
                                 request->value, (int)request->value_len,
                                 (int)request->entry.version, on_updated, op));
}

static void on_removed(int rc, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    op->write_rc = rc;
    if (rc == ZOK && op->request->entry.session == op->task.session->id.client_id)
        op->task.session->n_ephemerals--;
}

static void start_remove(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_entry *entry = &op->request->entry;
    zhandle_t *handle = task->session->handle;
    uint64_t hash = hash_path(parent_path(op));
    struct pawli_zk_parent *parent = recent_parent(op, hash);

    task->step = finish_write;
    pawli_zk_sent(
        task, zoo_adelete(handle, entry_path(op, entry->key), (int)entry->version, on_removed, op));
    /* The server deletes only 10,000 empty containers per minute by default, which is too slow for
     * names that are used once. This request fails harmlessly if the parent is in use. */
    if (parent->hash == hash && parent->delete_at_release) {
        parent->delete_at_release = false; /* a later parent may be another library's */
        pawli_zk_sent(task, zoo_adelete(handle, parent_path(op), -1, pawli_zk_on_void, op));
    }
}

/* All requests for an entry use its session, because only a session's requests are ordered. */
static int submit(struct pawli_ordered_store *ordered, struct pawli_ordered_request *request)
{
    static void (*const first_steps[])(struct pawli_zk_task *) = {
        [PAWLI_ORDERED_READ] = start_read,     [PAWLI_ORDERED_LIST] = start_read,
        [PAWLI_ORDERED_CREATE] = start_create, [PAWLI_ORDERED_UPDATE] = start_update,
        [PAWLI_ORDERED_REMOVE] = start_remove,
    };
    struct pawli_zk_store *store = (struct pawli_zk_store *)ordered;
    struct pawli_zk_session *session = session_by_id(store, request->entry.session);
    struct operation *op;

    if (session == NULL || request->op == PAWLI_ORDERED_CREATE)
        session =
            request->lease_ms > 0 ? session_for_lease(store, request->lease_ms) : store->sessions;
    if (session == NULL)
        return PAWL_ENOMEM;
    op = alloc_with_path(offsetof(struct operation, path), store, request->name);
    if (op == NULL)
        return PAWL_ENOMEM;
    op->task.step = first_steps[request->op];
    op->task.fail = finish;
    op->request = request;
    op->parent_len = strlen(op->path);
    pawli_zk_submit(session, &op->task);
    return 0;
}

/* ---- Watches ---- */

/* Belongs to the session while its task runs, and then to store->watches. */
struct node_watch {
    struct pawli_zk_task task;
    struct pawli_ordered_watch *owner; /* NULL after unwatch */
    bool has_event;
    enum pawli_watch_event event;
    bool active; /* in store->watches, through task.link */
    struct pawli_map_node by_path;
    char path[];
};

static void end_watch(struct node_watch *watch)
{
    struct pawli_ordered_watch *owner = watch->owner;
    enum pawli_watch_event event = watch->has_event ? watch->event : PAWLI_WATCH_UNKNOWN;

    pawli_map_remove(&pawli_zk_store_of(watch->task.session)->watches_by_path, &watch->by_path);
    pawli_list_remove(&watch->task.link);
    free(watch);
    if (owner != NULL)
        owner->fired(owner, event);
}

static void on_watch_failed(struct pawli_zk_task *task, int error, const char *detail)
{
    (void)error;
    (void)detail;
    end_watch((struct node_watch *)task);
}

static void set_event(struct node_watch *watch, enum pawli_watch_event event)
{
    watch->has_event = true;
    watch->event = event;
}

static void on_watched_entry(int rc, const char *value, int len, const struct Stat *stat,
                             const void *data)
{
    struct node_watch *watch = pawli_zk_replied(rc, data);
    struct pawli_record record;

    (void)stat;
    /* If another session listed the node, this session's server may not have seen it yet. */
    if (rc == ZNONODE && watch->task.session->next == NULL)
        set_event(watch, PAWLI_WATCH_GONE);
    else if (rc == ZOK && len > 0 && watch->owner != NULL && watch->owner->on_downgrade &&
             pawli_record_parse(value, (size_t)len, &record) && record.mode == PAWL_MODE_SHARED)
        set_event(watch, PAWLI_WATCH_SHARED);
}

static void activate_watch(struct pawli_zk_task *task)
{
    struct node_watch *watch = (struct node_watch *)task;

    watch->active = watch->owner != NULL && !watch->has_event && task->rc == ZOK;
    if (watch->active)
        pawli_list_append(&pawli_zk_store_of(task->session)->watches, &task->link);
    else
        end_watch(watch);
}

/* Unlike exists, getData leaves no watch behind if the node is already gone. */
static void send_watch(struct pawli_zk_task *task)
{
    struct node_watch *watch = (struct node_watch *)task;
    zhandle_t *handle = task->session->handle;

    task->step = activate_watch;
    if (watch->owner == NULL)
        end_watch(watch);
    else
        pawli_zk_sent(task, zoo_aget(handle, watch->path, 1, on_watched_entry, watch));
}

static int start_watch(struct pawli_ordered_store *ordered, struct pawli_ordered_watch *owner)
{
    struct pawli_zk_store *store = (struct pawli_zk_store *)ordered;
    struct node_watch *watch =
        alloc_with_path(offsetof(struct node_watch, path), store, owner->name);

    if (watch == NULL)
        return PAWL_ENOMEM;
    append_key(watch->path + strlen(watch->path), owner->entry.key);
    if (pawli_map_add(&store->watches_by_path, &watch->by_path, hash_path(watch->path)) < 0) {
        free(watch);
        return PAWL_ENOMEM;
    }
    watch->task.step = send_watch;
    watch->task.fail = on_watch_failed;
    watch->owner = owner;
    owner->handle = watch;
    pawli_zk_submit(store->sessions, &watch->task);
    return 0;
}

static void stop_watch(struct pawli_ordered_store *ordered, struct pawli_ordered_watch *owner)
{
    struct node_watch *watch = owner->handle;

    (void)ordered;
    watch->owner = NULL;
    if (watch->active)
        end_watch(watch);
}

static void fire_watches(struct pawli_list *list)
{
    struct pawli_list *link;

    while ((link = pawli_list_pop(list)) != NULL)
        end_watch(PAWLI_CONTAINER(link, struct node_watch, task.link));
}

/* ---- Session events ---- */

/* A write to the node also ends ZooKeeper's watch, so it is set again. */
static void on_node_changed(struct pawli_zk_session *session, const char *path, bool deleted)
{
    struct pawli_map_node *node =
        pawli_map_first(&pawli_zk_store_of(session)->watches_by_path, hash_path(path));
    struct pawli_list due;

    pawli_list_init(&due);
    for (; node != NULL; node = pawli_map_next(node)) {
        struct node_watch *watch = PAWLI_CONTAINER(node, struct node_watch, by_path);

        if (strcmp(watch->path, path) != 0)
            continue;
        if (deleted || !watch->active)
            set_event(watch, deleted ? PAWLI_WATCH_GONE : PAWLI_WATCH_UNKNOWN);
        if (!watch->active)
            continue;
        pawli_list_remove(&watch->task.link);
        if (deleted) {
            pawli_list_append(&due, &watch->task.link);
        } else {
            watch->active = false;
            watch->task.step = send_watch;
            pawli_zk_submit(session, &watch->task);
        }
    }
    fire_watches(&due);
}

static void on_status_changed(struct pawli_zk_session *session)
{
    struct pawli_zk_store *store = pawli_zk_store_of(session);

    if (store->longest == NULL && session->timeout_ms < session->requested_timeout_ms)
        store->longest = session;
    if (session == store->sessions && session->status != 0)
        fire_watches(&store->watches);
    pawli_ordered_set_state(&store->ordered, session->status, session->detail);
}

static void on_expired(struct pawli_zk_session *session, int64_t id)
{
    pawli_ordered_session_lost(&pawli_zk_store_of(session)->ordered, id);
}

int pawli_zk_transport_init(struct pawli_zk_store *store)
{
    struct pawli_zk_ensemble *ensemble = &store->ensemble;

    ensemble->status_changed = on_status_changed;
    ensemble->expired = on_expired;
    ensemble->node_changed = on_node_changed;
    (void)snprintf(store->offset_path, sizeof store->offset_path, "%s" PAWLI_ZK_OFFSET_NODE,
                   ensemble->root);
    pawli_list_init(&store->watches);
    return session_for_lease(store, ensemble->env->options->lease_ms) != NULL ? 0 : PAWL_ENOMEM;
}

void pawli_zk_transport_destroy(struct pawli_zk_store *store)
{
    fire_watches(&store->watches);
    store->longest = NULL;
    while (store->sessions != NULL) {
        struct pawli_zk_session *session = store->sessions;

        store->sessions = session->next;
        pawli_zk_session_free(session);
    }
    pawli_map_destroy(&store->watches_by_path);
}

const struct pawli_ordered_transport pawli_zk_transport = {
    .foreign_layout = "curator",
    .entries_expire = false,
    .submit = submit,
    .watch = start_watch,
    .unwatch = stop_watch,
    .effective_lease_ms = effective_lease_ms,
    .entry_bytes = entry_bytes,
};
