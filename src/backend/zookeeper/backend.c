/* The ZooKeeper backend: the requests and watches of the ordered lock recipe. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <zookeeper/zookeeper.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "backend/zookeeper/layout.h"
#include "backend/zookeeper/session.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"

#define DEFAULT_TICK_MS 2000 /* the tickTime of ZooKeeper's sample configuration */
/* The most attempts to create an entry's node. A lock's empty parent node can be deleted just after
 * this client has created it. Creating the entry then fails, and both steps are repeated. */
#define CREATE_ATTEMPTS_MAX 8
/* What an entry's path takes in a ZooKeeper message beyond its parent's path: a slash, the node's
 * name and a length field. */
#define PATH_OVERHEAD_BYTES 71
#define BATCH_MAX 128
/* The size limit for a batch of renewals. It stays far below jute.maxbuffer, by default 1 MB,
 * because a server disconnects a client whose request exceeds that. */
#define BATCH_BYTES_MAX ((size_t)64 * 1024)
#define PATH_SIZE (PAWLI_ZK_ROOT_SIZE + PAWLI_ZK_NAME_SIZE + PAWLI_ENTRY_KEY_SIZE + 1)

/* ---- Sessions ---- */

static struct pawli_zk_session *session_by_id(const struct pawli_zk_store *store, int64_t id)
{
    for (struct pawli_zk_session *s = store->sessions; s != NULL && id != 0; s = s->next)
        if (s->id.client_id == id)
            return s;
    return NULL;
}

/* Returns the session for a lease length, and creates it if necessary. An entry lives as long as
 * its session, so each lease length needs a session with a matching timeout. Lengths are rounded up
 * to whole ticks, which limits the number of sessions. Returns NULL if out of memory. */
static struct pawli_zk_session *session_for_lease(struct pawli_zk_store *store, int64_t lease_ms)
{
    int64_t tick_ms = store->tick_ms;
    int64_t timeout_ms = ((lease_ms + tick_ms - 1) / tick_ms + PAWLI_ZK_MARGIN_TICKS) * tick_ms;
    struct pawli_zk_session **at = &store->sessions;

    for (; *at != NULL; at = &(*at)->next)
        if ((*at)->requested_timeout_ms == timeout_ms)
            return *at;
    if (store->longest != NULL && timeout_ms >= store->longest->timeout_ms)
        return store->longest;
    *at = pawli_zk_session_new(store, timeout_ms);
    return *at;
}

static int64_t effective_lease_ms(struct pawli_ordered_store *ordered, int64_t id, int64_t lease_ms)
{
    const struct pawli_zk_store *store = (struct pawli_zk_store *)ordered;
    const struct pawli_zk_session *session = id != 0 ? session_by_id(store, id) : store->longest;
    int64_t max_ms = session != NULL ? pawli_zk_max_lease_ms(session) : 0;

    return max_ms > 0 && max_ms < lease_ms ? max_ms : lease_ms;
}

/* ---- Paths ---- */

/* Writes the path of the lock's parent node, and returns its length. */
static size_t lock_path(const struct pawli_zk_store *store, const struct pawli_name *name,
                        char path[PATH_SIZE])
{
    pawli_zk_escape(stpcpy(stpcpy(path, store->root), "/"), name->text, name->len);
    return strlen(path);
}

static size_t entry_bytes(struct pawli_ordered_store *ordered, const struct pawli_name *name)
{
    char path[PATH_SIZE];

    return lock_path((struct pawli_zk_store *)ordered, name, path) + PATH_OVERHEAD_BYTES;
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
    int rc;    /* ZooKeeper's result for the write, or the error of a failed read */
    int error; /* a pawl error found while processing the replies, or 0 */
    const char *detail;
    int n_attempts;
    /* The lock's queue. Until an entry's node has been read, its `created` is 0 and its `version`
     * is the sequence number from the node's name. */
    struct pawli_entry *entries;
    size_t n_entries;
    size_t n_to_read; /* how many of the first entries need their node's data to be read */
    size_t n_read;
    size_t parent_len;
    char path[PATH_SIZE];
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

/* Records the reply to a read, and returns its operation. A missing node is not an error. */
static struct operation *read_replied(int rc, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    if (rc != ZOK && rc != ZNONODE)
        op->rc = rc;
    return op;
}

static void copy_stat(struct pawli_entry *entry, const struct Stat *stat)
{
    entry->created = stat->czxid;
    entry->version = stat->version;
    entry->session = stat->ephemeralOwner;
}

static char *copy_value(const char *value, int len)
{
    return len > 0 ? strndup(value, (size_t)len) : strdup("");
}

static void on_offset(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    struct operation *op = read_replied(rc, data);
    int64_t offset = rc == ZOK ? pawli_parse_token_offset(value, len) : 0;

    (void)stat;
    if (offset < 0)
        set_error(op, PAWL_EVERSION, PAWLI_ZK_OFFSET_NODE " must hold a number from 0 to 2^52");
    op->request->token_offset = (uint64_t)offset;
}

static void on_children(int rc, const struct String_vector *children, const void *data)
{
    struct operation *op = read_replied(rc, data);

    if (rc != ZOK || op->rc != ZOK || children->count <= 0)
        return;
    op->entries = calloc((size_t)children->count, sizeof *op->entries);
    if (op->entries == NULL) {
        set_error(op, PAWL_ENOMEM, NULL);
        return;
    }
    for (int32_t i = 0; i < children->count; i++) {
        struct pawli_entry *entry = &op->entries[op->n_entries];
        if (children->data[i] == NULL || !pawli_zk_parse_contender(children->data[i], entry) ||
            (!op->request->wants_list && strstr(children->data[i], op->request->id) == NULL))
            continue;
        if (snprintf(entry->key, sizeof entry->key, "%s", children->data[i]) >=
            PAWLI_ENTRY_KEY_SIZE)
            set_error(op, PAWL_EWRONGTYPE, "a contender's node name is longer than 127 bytes");
        op->n_entries++;
    }
}

/* Stores the data of one entry's node. A reply does not name its node, but replies arrive in the
 * order of the requests, so it belongs to the first entry that has not been read. */
static void on_entry(int rc, const char *value, int len, const struct Stat *stat, const void *data)
{
    struct operation *op = read_replied(rc, data);
    struct pawli_entry *entry = &op->entries[op->n_read++];
    int64_t now_ms = pawli_unix_ms();
    struct pawli_record record;

    if (rc != ZOK)
        return;
    copy_stat(entry, stat);
    entry->value = copy_value(value, len);
    if (entry->value == NULL)
        set_error(op, PAWL_ENOMEM, NULL);
    (void)pawli_record_parse(entry->value, &record);
    entry->mode = record.mode;
    entry->limit = record.limit;
    /* ZooKeeper does not reveal when a session expires, so estimate the remaining time from the
     * node's last write. */
    entry->remaining_ms = MAX(record.ttl_ms - MAX(now_ms - MAX(stat->mtime, 0), 0), 0);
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

    if (op->rc != ZOK) {
        pawli_zk_fail(task, op->rc);
        return;
    }
    /* If all nodes were read, sort them by creation zxid, which unlike the sequence number does not
     * overflow. Nodes that were deleted meanwhile have 0, so they come first and are skipped. */
    if (op->n_to_read == op->n_entries)
        sort_entries(op);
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

/* Reads the data of the nodes that the request needs. Often it needs none, because the node names
 * give the order and the modes. A reader needs the first node if that was created as exclusive,
 * because a downgrade does not change the name. */
static void read_entries(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = finish_list;
    sort_entries(op);
    /* Read all nodes if the caller needs their data, or if the sequence numbers may have overflowed
     * (version -1), in which case only the nodes' creation zxids give the order. */
    if (op->n_entries > 0 &&
        (request->wants_details || !request->wants_list || op->entries->version < 0))
        op->n_to_read = op->n_entries;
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
    if (op->request->wants_list && !op->request->knows_offset)
        pawli_zk_sent(&op->task,
                      zoo_aget(session->handle, session->store->offset_path, 0, on_offset, op));
}

static void start_read(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = read_entries;
    /* A follower answers reads from its own copy, which may be behind. After a sync it catches up
     * with the leader before it runs the next request. */
    if (!request->may_lag)
        pawli_zk_sent(task, zoo_async(task->session->handle, "/", pawli_zk_on_string, task));
    if (request->wants_list || request->entry.created == 0) {
        send_list(op);
    } else if ((op->entries = calloc(1, sizeof *op->entries)) == NULL) {
        set_error(op, PAWL_ENOMEM, NULL);
    } else {
        memcpy(op->entries->key, request->entry.key, sizeof op->entries->key);
        op->n_entries = 1;
        read_entries(task);
    }
}

/* Sets how long the entry is certain to live if the next write succeeds. Call it just before
 * sending that write, because the write proves only that the leader knows of earlier heartbeats. */
static void set_ttl(struct operation *op)
{
    op->request->ttl_ms =
        (pawli_zk_session_expiry_ns(op->task.session) - op->task.submitted_ns) / PAWLI_NS_PER_MS;
}

static void on_parent_created(int rc, const char *path, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);
    uint64_t hash = hash_path(parent_path(op));
    struct pawli_zk_parent *parent =
        &op->task.session->store->parents[hash % PAWLI_ZK_RECENT_PARENTS];

    (void)path;
    if (rc == ZOK && !op->task.session->store->persistent_parents)
        *parent =
            (struct pawli_zk_parent){ .hash = hash, .delete_at_release = parent->hash != hash };
}

static void on_created(int rc, const char *path, const struct Stat *stat, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);
    struct pawli_entry *entry = &op->request->entry;

    op->rc = rc == ZOK && (path == NULL || strchr(path, '/') == NULL) ? ZMARSHALLINGERROR : rc;
    if (op->rc == ZOK) {
        (void)snprintf(entry->key, sizeof entry->key, "%s", strrchr(path, '/') + 1);
        copy_stat(entry, stat);
        entry->value = op->request->value;
    }
}

static void send_create(struct operation *op)
{
    struct pawli_zk_task *task = &op->task;
    zhandle_t *handle = task->session->handle;
    int parent_mode = task->session->store->persistent_parents ? ZOO_PERSISTENT : ZOO_CONTAINER;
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
                                     (int)strlen(op->request->value), pawli_zk_acl(task),
                                     ZOO_EPHEMERAL_SEQUENTIAL, on_created, op));
    if (op->request->wants_list)
        send_list(op);
}

static void check_created(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;

    if (op->rc == ZOK)
        read_entries(task);
    else if (op->rc == ZNONODE && op->n_attempts < CREATE_ATTEMPTS_MAX)
        send_create(op);
    else
        pawli_zk_fail(task, op->rc);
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
    int rc = ((struct operation *)task)->rc;

    if (rc == ZOK || rc == ZNONODE || rc == ZBADVERSION)
        finish(task, rc == ZOK ? 0 : PAWLI_ENTRY_CHANGED, NULL);
    else
        pawli_zk_fail(task, rc);
}

static void apply_update(struct operation *op, const struct Stat *stat)
{
    copy_stat(&op->request->entry, stat);
    /* The nodes of an expired session can briefly outlive it, and the client's next session can
     * still write to them. Such a node is about to be deleted, so the write must not count as a
     * renewal. */
    if (stat->ephemeralOwner != op->task.session->id.client_id)
        op->request->ttl_ms = 0;
}

static void on_updated(int rc, const struct Stat *stat, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    op->rc = rc;
    if (rc == ZOK)
        apply_update(op, stat);
}

static void start_update(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_ordered_request *request = op->request;

    task->step = finish_write;
    set_ttl(op);
    pawli_zk_sent(task, zoo_aset(task->session->handle, entry_path(op, request->entry.key),
                                 request->value, (int)strlen(request->value),
                                 (int)request->entry.version, on_updated, op));
}

static void on_removed(int rc, const void *data)
{
    struct operation *op = pawli_zk_replied(rc, data);

    op->rc = rc;
    if (rc == ZOK && op->request->entry.session == op->task.session->id.client_id)
        op->task.session->n_ephemerals--;
}

static void start_remove(struct pawli_zk_task *task)
{
    struct operation *op = (struct operation *)task;
    const struct pawli_entry *entry = &op->request->entry;
    zhandle_t *handle = task->session->handle;
    uint64_t hash = hash_path(parent_path(op));
    struct pawli_zk_parent *parent =
        &op->task.session->store->parents[hash % PAWLI_ZK_RECENT_PARENTS];

    task->step = finish_write;
    pawli_zk_sent(
        task, zoo_adelete(handle, entry_path(op, entry->key), (int)entry->version, on_removed, op));
    /* Also delete the lock's parent node. By default the server deletes only 10,000 empty
     * containers per minute, which is too slow for names that are used once. The request fails
     * harmlessly if the parent has children. */
    if (parent->hash == hash && parent->delete_at_release) {
        /* Try only once. A later node with this path may have been created by another library. */
        parent->delete_at_release = false;
        pawli_zk_sent(task, zoo_adelete(handle, parent_path(op), -1, pawli_zk_on_void, op));
    }
}

/* Renewals that were submitted in the same loop iteration, and are sent as one `multi` request. */
struct pawli_zk_batch {
    struct pawli_zk_task task;
    size_t n_operations;
    size_t bytes; /* the total size of the operations' paths and values */
    struct operation *operations[BATCH_MAX];
    zoo_op_result_t results[BATCH_MAX];
    struct Stat stats[BATCH_MAX];
};

static struct pawli_zk_batch *close_batch(struct pawli_zk_task *task)
{
    struct pawli_zk_batch *batch = (struct pawli_zk_batch *)task;

    if (task->session->open_batch == batch)
        task->session->open_batch = NULL;
    return batch;
}

static void fail_batch(struct pawli_zk_task *task, int error, const char *detail)
{
    struct pawli_zk_batch *batch = close_batch(task);

    for (size_t i = 0; i < batch->n_operations; i++)
        finish(&batch->operations[i]->task, error, detail);
    free(batch);
}

static void send_each_alone(struct pawli_zk_batch *batch)
{
    for (size_t i = 0; i < batch->n_operations; i++)
        pawli_zk_submit(batch->task.session, &batch->operations[i]->task);
    free(batch);
}

/* Handles the reply to a batch of renewals, of which ZooKeeper applies all or none. One entry that
 * has changed or is refused must not keep the other locks from being renewed, so each renewal is
 * then sent again alone. */
static void finish_batch(struct pawli_zk_task *task)
{
    struct pawli_zk_batch *batch = (struct pawli_zk_batch *)task;

    if (task->rc != ZOK) {
        send_each_alone(batch);
        return;
    }
    for (size_t i = 0; i < batch->n_operations; i++) {
        apply_update(batch->operations[i], &batch->stats[i]);
        finish(&batch->operations[i]->task, 0, NULL);
    }
    free(batch);
}

static void start_batch(struct pawli_zk_task *task)
{
    struct pawli_zk_batch *batch = close_batch(task);
    zoo_op_t writes[BATCH_MAX];

    if (batch->n_operations == 1) {
        send_each_alone(batch);
        return;
    }
    task->step = finish_batch;
    for (size_t i = 0; i < batch->n_operations; i++) {
        struct operation *op = batch->operations[i];
        const struct pawli_ordered_request *request = op->request;

        set_ttl(op);
        zoo_set_op_init(&writes[i], entry_path(op, request->entry.key), request->value,
                        (int)strlen(request->value), (int)request->entry.version, &batch->stats[i]);
    }
    pawli_zk_sent(task, zoo_amulti(task->session->handle, (int)batch->n_operations, writes,
                                   batch->results, pawli_zk_on_void, task));
}

/* Adds a renewal to the session's unsent batch, or starts a new batch. Returns false if out of
 * memory. */
static bool add_to_batch(struct pawli_zk_session *session, struct operation *op)
{
    struct pawli_zk_batch *batch = session->open_batch;
    size_t bytes = op->parent_len + PATH_OVERHEAD_BYTES + strlen(op->request->value);

    if (batch == NULL || batch->n_operations == BATCH_MAX ||
        batch->bytes + bytes > BATCH_BYTES_MAX) {
        batch = session->open_batch = calloc(1, sizeof *batch);
        if (batch == NULL)
            return false;
        batch->task.step = start_batch;
        batch->task.fail = fail_batch;
        pawli_zk_submit(session, &batch->task);
    }
    op->task.session = session;
    op->task.submitted_ns = pawli_boot_ns();
    batch->operations[batch->n_operations++] = op;
    batch->bytes += bytes;
    return true;
}

/* Starts a request on the session that owns its entry. ZooKeeper orders requests only within a
 * session, so a read on another session could miss a write whose reply was lost. */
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
    op = session == NULL ? NULL : calloc(1, sizeof *op);
    if (op == NULL)
        return PAWL_ENOMEM;
    op->task.step = first_steps[request->op];
    op->task.fail = finish;
    op->request = request;
    op->parent_len = lock_path(store, request->name, op->path);
    if (request->op != PAWLI_ORDERED_UPDATE || request->lease_ms == 0 || !add_to_batch(session, op))
        pawli_zk_submit(session, &op->task);
    return 0;
}

/* ---- Watches ---- */

struct node_watch {
    struct pawli_zk_task task; /* reads the node, which sets ZooKeeper's watch */
    bool is_reading;
    /* The watch to which events are reported. NULL if it was stopped during a read; the read's task
     * then frees this struct. */
    struct pawli_ordered_watch *view_watch;
    struct pawli_list link;
    struct pawli_map_node by_path;
    char path[PATH_SIZE];
};

/* Ends the read that sets a watch. If it has failed, wakes the waiters, which list the queue and
 * start a new watch. If an ACL denies the read, that would be a busy loop, so the waiters are not
 * woken and rely on polling. */
static void on_watch_read(struct pawli_zk_task *task)
{
    struct node_watch *watch = (struct node_watch *)task;

    watch->is_reading = false;
    if (watch->view_watch == NULL)
        free(watch);
    else if (task->rc != ZOK && !task->denied)
        pawli_watch_fired(watch->view_watch, PAWLI_WATCH_UNKNOWN);
}

static void on_watch_failed(struct pawli_zk_task *task, int error, const char *detail)
{
    (void)error, (void)detail;
    task->rc = ZCONNECTIONLOSS;
    on_watch_read(task);
}

static void on_watched_entry(int rc, const char *value, int len, const struct Stat *stat,
                             const void *data)
{
    struct node_watch *watch = pawli_zk_replied(rc, data);
    struct pawli_ordered_watch *view_watch = watch->view_watch;

    (void)stat;
    /* A missing node proves a deletion only if the client has one session. With several, another
     * session may have listed the node, and this session's server may not have seen it yet.
     * Reporting it as gone would then grant a lock that is still held. */
    if (view_watch != NULL && rc == ZNONODE && watch->task.session->next == NULL) {
        pawli_watch_fired(view_watch, PAWLI_WATCH_GONE);
    } else if (view_watch != NULL && rc == ZOK && view_watch->on_downgrade) {
        char *text = copy_value(value, len);
        struct pawli_record record;

        if (pawli_record_parse(text, &record) && record.mode == PAWL_MODE_SHARED)
            pawli_watch_fired(view_watch, PAWLI_WATCH_SHARED);
        free(text);
    }
}

/* Sets the watch with getData. Unlike `exists`, getData leaves no watch on the server if the node
 * is already gone. */
static void send_watch(struct pawli_zk_task *task)
{
    struct node_watch *watch = (struct node_watch *)task;

    task->step = on_watch_read;
    if (watch->view_watch == NULL)
        free(watch);
    else
        pawli_zk_sent(task,
                      zoo_aget(task->session->handle, watch->path, 1, on_watched_entry, watch));
}

static void submit_watch(struct pawli_zk_store *store, struct node_watch *watch)
{
    watch->is_reading = true;
    watch->task = (struct pawli_zk_task){ .step = send_watch, .fail = on_watch_failed };
    pawli_zk_submit(store->sessions, &watch->task);
}

static void *start_watch(struct pawli_ordered_store *ordered,
                         struct pawli_ordered_watch *view_watch)
{
    struct pawli_zk_store *store = (struct pawli_zk_store *)ordered;
    struct node_watch *watch = malloc(sizeof *watch);

    if (watch == NULL)
        return NULL;
    append_key(watch->path + lock_path(store, view_watch->name, watch->path),
               view_watch->entry.key);
    if (pawli_map_add(&store->watches_by_path, &watch->by_path, hash_path(watch->path)) < 0) {
        free(watch);
        return NULL;
    }
    watch->view_watch = view_watch;
    pawli_list_append(&store->watches, &watch->link);
    submit_watch(store, watch);
    return watch;
}

static void stop_watch(void *handle)
{
    struct node_watch *watch = handle;

    pawli_map_remove(&watch->task.session->store->watches_by_path, &watch->by_path);
    pawli_list_remove(&watch->link);
    watch->view_watch = NULL;
    if (!watch->is_reading)
        free(watch);
}

/* Handles a watch event. A ZooKeeper watch fires only once, so if the node was only written, as by
 * a renewal, the watch is set again. */
static void on_node_changed(struct pawli_zk_store *store, const char *path, bool deleted)
{
    struct pawli_map_node *node = pawli_map_first(&store->watches_by_path, hash_path(path));

    while (node != NULL) {
        struct node_watch *watch = PAWLI_CONTAINER(node, struct node_watch, by_path);

        node = pawli_map_next(node);
        if (strcmp(watch->path, path) != 0)
            continue;
        if (deleted || watch->is_reading)
            pawli_watch_fired(watch->view_watch, deleted ? PAWLI_WATCH_GONE : PAWLI_WATCH_UNKNOWN);
        else
            submit_watch(store, watch);
    }
}

static void on_status_changed(struct pawli_zk_session *session)
{
    struct pawli_zk_store *store = session->store;

    if (store->longest == NULL && session->timeout_ms < session->requested_timeout_ms)
        store->longest = session;
    store->ordered.status = store->sessions->status;
    while (session == store->sessions && session->status != 0 && !pawli_list_empty(&store->watches))
        pawli_watch_fired(PAWLI_LIST_POP(&store->watches, struct node_watch, link)->view_watch,
                          PAWLI_WATCH_UNKNOWN);
    pawli_ordered_set_state(&store->ordered, session->status, session->detail);
}

/* ---- The backend ---- */

static const struct pawli_ordered_transport transport = {
    .foreign_layout = "curator",
    .entries_expire = false,
    .submit = submit,
    .watch = start_watch,
    .unwatch = stop_watch,
    .effective_lease_ms = effective_lease_ms,
    .entry_bytes = entry_bytes,
};

static int configure(struct pawli_zk_store *store, struct pawli_url *url)
{
    const struct pawli_credentials *credentials = store->ordered.env->credentials;
    int rc;

    store->tick_ms = DEFAULT_TICK_MS;
    if (url->tls)
        return pawli_fail(PAWL_ENOTSUP,
                          "the ZooKeeper backend does not support TLS; use a TLS tunnel");
    if (credentials->opts->credentials != NULL)
        return pawli_fail(
            PAWL_ENOTSUP,
            "ZooKeeper ties each node to one password, so it cannot use a credentials callback");
    if (pawli_url_take_duration(url, "tick_time", &store->tick_ms) < 0 ||
        pawli_url_take_bool(url, "persistent_parents", &store->persistent_parents) < 0)
        return PAWL_EURL;
    if (store->tick_ms < 100 || store->tick_ms > 60000)
        return pawli_url_error("tick_time must be from 100ms to 60s");
    if (!pawli_zk_parse_root(url->path, store->root))
        return pawli_url_error(
            "the chroot must be a valid ZooKeeper path of at most 255 bytes, without '%%'");
    if ((credentials->username == NULL) != (credentials->password == NULL))
        return pawli_url_error(
            "ZooKeeper digest authentication needs both a user name and a password");
    (void)snprintf(store->offset_path, sizeof store->offset_path, "%s" PAWLI_ZK_OFFSET_NODE,
                   store->root);
    memcpy(store->endpoints, url->endpoints, sizeof store->endpoints);
    store->n_endpoints = url->n_endpoints;
    rc = pawli_random_bytes(&store->preferred, sizeof store->preferred);
    store->preferred %= store->n_endpoints;
    return pawli_status(rc);
}

static int zk_open(struct pawli_url *url, const struct pawli_store_env *env,
                   struct pawli_store **ret_store)
{
    struct pawli_zk_store *store = calloc(1, sizeof *store);
    int rc;

    if (store == NULL)
        return PAWL_ENOMEM;
    pawli_ordered_init(&store->ordered, &pawli_zookeeper_backend, &transport, env);
    store->ordered.base.has_costly_renewals = true;
    pawli_list_init(&store->watches);
    store->status_changed = on_status_changed;
    store->node_changed = on_node_changed;
    rc = configure(store, url);
    if (rc < 0 || session_for_lease(store, env->options->lease_ms) == NULL) {
        free(store);
        return rc < 0 ? rc : PAWL_ENOMEM;
    }
    store->ordered.status = store->sessions->status;
    store->ordered.detail = store->sessions->detail;
    *ret_store = &store->ordered.base;
    return 0;
}

static bool zk_is_idle(const struct pawli_store *base)
{
    const struct pawli_zk_store *store = (const struct pawli_zk_store *)base;

    for (const struct pawli_zk_session *s = store->sessions; s != NULL; s = s->next)
        if (!pawli_zk_session_is_idle(s))
            return false;
    return pawli_list_empty(&store->watches);
}

static void zk_close(struct pawli_store *base)
{
    struct pawli_zk_store *store = (struct pawli_zk_store *)base;

    pawli_ordered_close(&store->ordered);
    store->longest = NULL;
    while (store->sessions != NULL) {
        struct pawli_zk_session *session = store->sessions;

        store->sessions = session->next;
        pawli_zk_session_free(session);
    }
    pawli_map_destroy(&store->watches_by_path);
    free(store);
}

/* This backend needs no `start` or `flush` function, because each session connects and sends from
 * its own timer. */
const struct pawli_backend pawli_zookeeper_backend = {
    .name = "zookeeper",
    .open = zk_open,
    .is_idle = zk_is_idle,
    .close = zk_close,
    PAWLI_ORDERED_FUNCTIONS,
    .list = pawli_zk_list,
    .diagnose = pawli_zk_diagnose,
    .init = pawli_zk_init,
};
