/* The backend for file:///DIR. It runs the ordered recipe on files that the processes of one
 * machine share (see folder.h).
 *
 * A client runs its requests on its event loop. For all pending requests of one bucket file, it
 * locks, reads and writes that file once. If another process has locked the file, the requests are
 * retried from a timer, so the loop never waits for a file lock. There are no notifications:
 * waiters poll, unless their own client has handed them the lock. A poll does not lock the file,
 * and a waiter's write yields to a holder's, so that no crowd delays a renewal or a release. */
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/file/folder.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/folder.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* The delay between polls or retries starts at the minimum, and grows while nothing changes. On
 * Windows a timer can take 16 ms longer. */
#define POLL_MIN_NS (200 * PAWLI_NS_PER_US)
#define POLL_MAX_NS (20 * PAWLI_NS_PER_MS)
#define FAR_POLL_MAX_NS (200 * PAWLI_NS_PER_MS)
/* Four times what each entry of a queue adds to the cost of one poll, so that the polls at the far
 * end of a long queue use at most a quarter of a core. */
#define POLL_BUDGET_NS_PER_ENTRY (2 * PAWLI_NS_PER_US)
/* An estimate of the time that each entry of a queue adds to one handoff of the lock. */
#define HANDOFF_NS_PER_ENTRY (6 * PAWLI_NS_PER_US)
/* A request that has found its file locked for this long counts as stalled, as behind a stopped
 * process. It then no longer counts toward the client's limit on requests in flight. */
#define STALLED_NS (50 * PAWLI_NS_PER_MS)
/* The delay before a folder that was unusable is checked again. */
#define REJOIN_NS (500 * PAWLI_NS_PER_MS)

struct file_store {
    struct pawli_ordered_store ordered;
    struct pawli_folder folder;
    struct pawli_list calls;
    struct pawli_timer call_timer;
    struct pawli_timer join_timer;
    int64_t started_ns;
    char status_detail[PAWLI_DETAIL_LEN];
    char url_path[];
};

/* A request that has not completed. */
struct call {
    struct pawli_list link;
    struct pawli_ordered_request *request;
    unsigned bucket;
    int64_t submitted_ns;
    int result;
    /* After a REMOVE: the lock's entries that were created in this range of revisions, which
     * excludes its end, have got the lock. */
    int64_t admitted_from, admitted_until;
};

static struct file_store *file_of(const struct pawli_store *store)
{
    return PAWLI_CONTAINER(store, struct file_store, ordered.base);
}

static int64_t poll_delay_ns(int64_t unchanged_ns, int64_t max_ns)
{
    return MIN(POLL_MIN_NS + unchanged_ns / 8, max_ns);
}

/* If *result is PAWL_EBUSY, which means that another process has locked a file, sets `timer` for a
 * retry and returns true. Once the command timeout has passed, it changes *result to PAWL_ENOTREADY
 * instead. Returns false if *result is final. Only an urgent request keeps retrying quickly,
 * because the retries of a crowd would take the processor from the process that has locked the
 * file. */
static bool retry_if_locked(struct file_store *store, int *result, int64_t since_ns, bool is_urgent,
                            struct pawli_timer *timer)
{
    const struct pawli_store_env *env = store->ordered.env;
    int64_t now_ns = pawli_boot_ns();
    int64_t retry_ns =
        now_ns + poll_delay_ns(now_ns - since_ns, is_urgent ? POLL_MAX_NS : FAR_POLL_MAX_NS);

    if (*result != PAWL_EBUSY)
        return false;
    if (now_ns - since_ns >= env->options->command_timeout_ms * PAWLI_NS_PER_MS) {
        *result = PAWL_ENOTREADY;
        return false;
    }
    if (!pawli_timer_is_set(timer) || retry_ns < timer->at_ns)
        pawli_loop_timer_set(env->loop, timer, retry_ns);
    return true;
}

static void warn_if_private(struct file_store *store)
{
    char line[2 * PAWLI_DETAIL_LEN];

    if (!store->folder.is_first_in_container)
        return;
    store->folder.is_first_in_container = false;
    (void)snprintf(line, sizeof line,
                   "%.200s is on a container's private file system, so its locks do not exclude "
                   "other containers; to share them, mount the same volume at this path in each",
                   store->folder.path);
    store->ordered.env->log_private_folder(store->ordered.env->arg, line);
}

/* ---- Requests ---- */

static struct pawli_item *find_item(const struct pawli_bucket *bucket,
                                    const struct pawli_name *name, const char *key)
{
    for (size_t i = 0; i < bucket->n_items; i++) {
        struct pawli_item *item = &bucket->items[i];

        if (strcmp(item->key, key) == 0 && strcmp(item->name, name->text) == 0)
            return item;
    }
    return NULL;
}

/* Returns the revision for the next write. Revisions serve as fencing tokens. They keep up with the
 * wall clock in microseconds, so they still increase after the folder was deleted. */
static int64_t next_revision(struct pawli_bucket *bucket)
{
    bucket->revision = MAX(bucket->revision + 1, pawli_real_ns() / PAWLI_NS_PER_US);
    return bucket->revision;
}

/* Applies a write to an item in memory. The expiry time serves as the entry's `session`, which must
 * change with every renewal so that the owner's other processes notice the renewal. */
static void write_item(struct pawli_bucket *bucket, struct pawli_item *item,
                       struct pawli_ordered_request *request)
{
    struct pawli_entry written = { .value = request->value };

    pawli_entry_set_mode(&written);
    item->mode = (int32_t)written.mode;
    item->limit = written.limit;
    item->value = request->value;
    item->version = next_revision(bucket);
    if (request->lease_ms > 0)
        item->expires_ns = bucket->now_ns + request->lease_ms * PAWLI_NS_PER_MS;
    request->entry.version = item->version;
    request->entry.session = item->expires_ns;
    request->ttl_ms = request->lease_ms;
}

/* Returns the creation revision of the lock's first entry that does not hold it. If all entries
 * hold it, returns a revision above theirs that no later entry is below. */
static int64_t first_waiter(const struct pawli_bucket *bucket, const struct pawli_name *name)
{
    const struct pawli_item *front = NULL;
    size_t n_holders = 0;

    for (size_t i = 0; i < bucket->n_items; i++) {
        const struct pawli_item *item = &bucket->items[i];

        if (strcmp(item->name, name->text) != 0)
            continue;
        if (front == NULL)
            front = item;
        if (item->mode != front->mode || item->limit != front->limit ||
            ++n_holders > pawli_capacity((enum pawl_mode)front->mode, front->limit))
            return item->created;
    }
    return bucket->revision + 1;
}

static void create_item(struct pawli_folder *folder, struct pawli_bucket *bucket,
                        struct pawli_ordered_request *request)
{
    struct pawli_item *item = &bucket->items[bucket->n_items++];

    *item = (struct pawli_item){ .name = request->name->text, .key = request->id };
    write_item(bucket, item, request);
    item->created = item->version;
    if (first_waiter(bucket, request->name) <= item->created)
        item->waiter = pawli_folder_register_waiter(folder);
}

static void remove_item(struct pawli_bucket *bucket, struct pawli_item *item)
{
    size_t n_after = --bucket->n_items - (size_t)(item - bucket->items);

    memmove(item, item + 1, n_after * sizeof *item);
    (void)next_revision(bucket);
}

static bool is_admitted(const struct call *call, const struct pawli_item *item)
{
    return item->created >= call->admitted_from && item->created < call->admitted_until &&
           strcmp(item->name, call->request->name->text) == 0;
}

/* Removes an item, and skips the waiters that would get the lock as a result but whose client is
 * gone. Nobody can have seen those waiters hold the lock, because the file is still locked. A
 * waiter that is skipped by mistake therefore only has to queue again. */
static void remove_and_hand_off(const struct pawli_folder *folder, struct pawli_bucket *bucket,
                                struct pawli_item *removed, struct call *call)
{
    const struct pawli_name *name = call->request->name;

    call->admitted_from = first_waiter(bucket, name);
    remove_item(bucket, removed);
    call->admitted_until = first_waiter(bucket, name);
    for (size_t i = 0; i < bucket->n_items;) {
        struct pawli_item *item = &bucket->items[i];

        if (is_admitted(call, item) && pawli_folder_waiter_is_gone(folder, item->waiter)) {
            remove_item(bucket, item);
            call->admitted_until = first_waiter(bucket, name);
        } else {
            i++;
        }
    }
}

static bool changes_entry(const struct pawli_ordered_request *request)
{
    return request->op == PAWLI_ORDERED_UPDATE || request->op == PAWLI_ORDERED_REMOVE;
}

/* Applies the request's write, if it has one, to the bucket in memory. */
static int apply_write(struct pawli_folder *folder, struct pawli_bucket *bucket, struct call *call)
{
    struct pawli_ordered_request *request = call->request;
    struct pawli_item *item;

    if (request->op == PAWLI_ORDERED_CREATE &&
        find_item(bucket, request->name, request->id) == NULL)
        create_item(folder, bucket, request);
    if (!changes_entry(request))
        return 0;
    item = find_item(bucket, request->name, request->entry.key);
    if (item == NULL || item->version != request->entry.version)
        return PAWLI_ENTRY_CHANGED;
    if (request->op == PAWLI_ORDERED_REMOVE) {
        remove_and_hand_off(folder, bucket, item, call);
        return 0;
    }
    /* If an owner waits in several clients, the death of one must not cost the others their place.
     */
    if (!pawli_folder_is_own_waiter(folder, item->waiter))
        item->waiter = (struct pawli_waiter_id){ 0 };
    write_item(bucket, item, request);
    return 0;
}

static struct pawli_entry entry_of(const struct pawli_bucket *bucket, const struct pawli_item *item)
{
    struct pawli_entry entry = {
        .mode = (enum pawl_mode)item->mode,
        .limit = item->limit,
        .created = item->created,
        .version = item->version,
        .session = item->expires_ns,
        .remaining_ms = MAX((item->expires_ns - bucket->now_ns) / PAWLI_NS_PER_MS, 1),
        .value = item->value,
    };

    memcpy(entry.key, item->key, strnlen(item->key, sizeof entry.key - 1));
    return entry;
}

/* Returns the poll delay for a waiter far back in the queue: an estimate of the time that the
 * waiters ahead need. Each handoff reads the whole queue, so that time grows with both their number
 * and the queue's length. So does the cost of all polls, which raises the limit in a long queue. */
static int64_t far_poll_delay_ns(const struct pawli_ordered_request *request, int64_t n_ahead)
{
    int64_t n_holders = (int64_t)pawli_count_holders(request->entries, request->n_entries);
    int64_t n_entries = (int64_t)request->n_entries;

    return MIN((n_ahead - n_holders) * n_entries * HANDOFF_NS_PER_ENTRY,
               MAX(FAR_POLL_MAX_NS, n_entries * n_entries * POLL_BUDGET_NS_PER_ENTRY));
}

/* Fills in the request's list of the queue, and the delay until the next poll. A client far from
 * the front polls less often, so that many waiting processes do not keep the file locked. Returns
 * false if out of memory. */
static bool list_entries(const struct pawli_bucket *bucket, struct pawli_ordered_request *request,
                         struct pawli_buf *entries)
{
    int64_t n_ahead = 0;

    request->n_entries = 0;
    for (size_t i = 0; i < bucket->n_items; i++) {
        struct pawli_entry entry;

        if (strcmp(bucket->items[i].name, request->name->text) != 0)
            continue;
        entry = entry_of(bucket, &bucket->items[i]);
        if (!pawli_buf_append(entries, &entry, sizeof entry))
            return false;
        if (request->id != NULL && strcmp(entry.key, request->id) == 0)
            n_ahead = (int64_t)request->n_entries;
        request->n_entries++;
    }
    request->entries = (const void *)pawli_buf_data(entries);
    request->list_again_ns = MAX(
        poll_delay_ns(bucket->now_ns - bucket->written_ns + n_ahead * PAWLI_NS_PER_MS, POLL_MAX_NS),
        far_poll_delay_ns(request, n_ahead));
    return true;
}

/* Reports to this client's waiters that a REMOVE has given them the lock. */
static void report_grants(struct file_store *store, const struct pawli_bucket *bucket,
                          const struct call *call)
{
    const struct pawli_name *name = call->request->name;

    for (size_t i = 0; i < bucket->n_items && bucket->items[i].created < call->admitted_until;
         i++) {
        const struct pawli_item *item = &bucket->items[i];

        if (is_admitted(call, item) && pawli_folder_is_own_waiter(&store->folder, item->waiter)) {
            struct pawli_entry entry = entry_of(bucket, item);

            pawli_ordered_entry_granted(&store->ordered, name->text, name->len, &entry);
        }
    }
}

/* Fills in the entries that the request reads, and calls its callback. The bucket has already been
 * saved, so the result reflects all writes of the same batch. */
static void complete_request(const struct pawli_bucket *bucket,
                             struct pawli_ordered_request *request, int result)
{
    struct pawli_buf entries = { 0 };

    if (request->op == PAWLI_ORDERED_READ || request->op == PAWLI_ORDERED_CREATE) {
        const struct pawli_item *item = find_item(bucket, request->name, request->id);

        request->entry = item != NULL ? entry_of(bucket, item) : (struct pawli_entry){ 0 };
    }
    if (request->wants_list && !list_entries(bucket, request, &entries))
        result = PAWL_EPARTIAL;
    request->done(request, result, NULL);
    pawli_buf_destroy(&entries);
}

/* Returns whether a request renews or releases a held lock. Only a waiter's REMOVE has a timeout.
 */
static bool is_urgent(const struct pawli_ordered_request *request)
{
    return request->holds_lock || (request->op == PAWLI_ORDERED_REMOVE && request->timeout_ns == 0);
}

static bool grants_nothing(const struct pawli_ordered_request *request)
{
    return request->op == PAWLI_ORDERED_READ || request->op == PAWLI_ORDERED_REMOVE ||
           (request->op == PAWLI_ORDERED_UPDATE && request->holds_lock);
}

static struct pawli_bucket_access access_for(const struct pawli_list *batch)
{
    struct pawli_bucket_access access = { .only_reads = true, .grants_nothing = true };

    FOR_EACH (struct call, call, batch, link) {
        bool creates = call->request->op == PAWLI_ORDERED_CREATE;

        access.n_new += creates;
        access.only_reads &= !creates && !changes_entry(call->request);
        access.grants_nothing &= grants_nothing(call->request);
        access.is_urgent |= is_urgent(call->request);
    }
    return access;
}

/* Runs all pending requests for one bucket file under one file lock. Each request completes, or
 * goes back to store->calls for a retry if another process has the file lock. But an error may be
 * due to an acquire alone, as when no token can be reserved. The requests of held locks then stay
 * in the batch, so that they can run by themselves. */
static void run_batch(struct file_store *store, unsigned index, struct pawli_list *batch)
{
    struct pawli_bucket_access access = access_for(batch);
    struct pawli_bucket bucket;
    int rc = pawli_bucket_begin(&store->folder, index, access, &bucket);

    FOR_EACH (struct call, each, batch, link) {
        each->request->ttl_ms = 0;
        each->admitted_from = each->admitted_until = 0;
        each->result = rc == 0 ? apply_write(&store->folder, &bucket, each) : rc;
    }
    rc = pawli_bucket_finish(&store->folder, &bucket, rc);

    FOR_EACH_SAFE (struct call, call, batch, link) {
        int error = rc;

        if (error < 0 && !access.grants_nothing && grants_nothing(call->request))
            continue;
        pawli_list_remove(&call->link);
        if (retry_if_locked(store, &error, call->submitted_ns, is_urgent(call->request),
                            &store->call_timer)) {
            call->result = PAWL_EBUSY;
            pawli_list_append(&store->calls, &call->link);
            continue;
        }
        if (error < 0) {
            call->request->done(call->request, error, store->folder.detail);
        } else {
            if (!bucket.is_out_of_reach)
                report_grants(store, &bucket, call);
            complete_request(&bucket, call->request, call->result);
        }
        free(call);
    }
    pawli_bucket_destroy(&bucket);
}

static size_t count_stalled(const struct file_store *store)
{
    int64_t since_ns = pawli_boot_ns() - STALLED_NS;
    size_t n_stalled = 0;

    FOR_EACH (struct call, call, &store->calls, link)
        n_stalled += call->result == PAWL_EBUSY && call->submitted_ns < since_ns;
    return n_stalled;
}

/* Runs the pending requests, grouped by bucket file. Requests that their callbacks submit wait for
 * the next loop iteration. */
static void run_calls(struct pawli_timer *timer)
{
    struct file_store *store = PAWLI_CONTAINER(timer, struct file_store, call_timer);
    struct pawli_list batches[PAWLI_N_BUCKETS];
    struct call *call;

    for (unsigned i = 0; i < PAWLI_N_BUCKETS; i++)
        pawli_list_init(&batches[i]);
    while ((call = PAWLI_LIST_POP(&store->calls, struct call, link)) != NULL)
        pawli_list_append(&batches[call->bucket], &call->link);
    for (unsigned i = 0; i < PAWLI_N_BUCKETS; i++)
        while (!pawli_list_empty(&batches[i]))
            run_batch(store, i, &batches[i]);
    pawli_ordered_set_stalled(&store->ordered, count_stalled(store));
    warn_if_private(store);
}

/* Returns the index of the file that stores a lock. It uses the low bits of the hash, because
 * FNV-1a barely mixes a name's last byte into the high bits. */
static unsigned bucket_of(const struct pawli_name *name)
{
    return (unsigned)(pawli_hash(PAWLI_HASH_START, name->text, name->len) % PAWLI_N_BUCKETS);
}

static int submit(struct pawli_ordered_store *ordered, struct pawli_ordered_request *request)
{
    struct file_store *store = file_of(&ordered->base);
    struct call *call = malloc(sizeof *call);

    if (call == NULL)
        return PAWL_ENOMEM;
    *call = (struct call){ .request = request,
                           .bucket = bucket_of(request->name),
                           .submitted_ns = pawli_boot_ns() };
    ordered->stats.commands++;
    pawli_list_append(&store->calls, &call->link);
    pawli_loop_timer_set(ordered->env->loop, &store->call_timer, 0);
    return 0;
}

static void set_in_use(struct pawli_ordered_store *ordered, const struct pawli_name *name,
                       bool is_in_use)
{
    pawli_bucket_set_in_use(&file_of(&ordered->base)->folder, bucket_of(name), is_in_use);
}

static const struct pawli_ordered_transport transport = {
    .entries_expire = true,
    .reports_grants = true,
    .submit = submit,
    .set_in_use = set_in_use,
};

/* ---- The store ---- */

/* Checks the folder, and reports the result as other backends report the state of their connection.
 * After an error the check is repeated from the timer. */
static void join_folder(struct pawli_timer *timer)
{
    struct file_store *store = PAWLI_CONTAINER(timer, struct file_store, join_timer);
    int rc = pawli_folder_check(&store->folder);

    warn_if_private(store);
    if (retry_if_locked(store, &rc, store->started_ns, false, timer))
        return;
    if (rc < 0)
        pawli_loop_timer_set(store->ordered.env->loop, timer, pawli_boot_ns() + REJOIN_NS);
    (void)snprintf(store->status_detail, sizeof store->status_detail, "%s",
                   rc < 0 ? store->folder.detail : "");
    if (rc < 0 && rc != store->ordered.status)
        store->ordered.env->log(store->ordered.env->arg, PAWL_LOG_WARN, store->status_detail);
    store->ordered.stats.connects += rc == 0;
    store->ordered.status = rc;
    pawli_ordered_set_state(&store->ordered, rc, store->status_detail);
}

static int file_open(struct pawli_url *url, const struct pawli_store_env *env,
                     struct pawli_store **ret_store)
{
    size_t size = strlen(url->path) + sizeof "/";
    struct file_store *store = calloc(1, sizeof *store + size);
    const char *path;

    if (store == NULL)
        return PAWL_ENOMEM;
    (void)snprintf(store->url_path, size, "/%s", url->path);
    path = pawli_path_in_url(store->url_path);
    if (path == NULL) {
        free(store);
        return pawli_url_error("on Windows the path must have a drive, as in file:///C:/DIR");
    }
    pawli_ordered_init(&store->ordered, &pawli_file_backend, &transport, env);
    store->ordered.base.blocks_loop = true;
    pawli_folder_init(&store->folder, path);
    pawli_list_init(&store->calls);
    store->call_timer.fire = run_calls;
    store->join_timer.fire = join_folder;
    store->ordered.status = PAWLI_CONNECTING;
    store->ordered.detail = store->status_detail;
    *ret_store = &store->ordered.base;
    return 0;
}

static void file_start(struct pawli_store *base)
{
    file_of(base)->started_ns = pawli_boot_ns();
    join_folder(&file_of(base)->join_timer);
}

static bool file_is_idle(const struct pawli_store *base)
{
    return pawli_list_empty(&file_of(base)->calls) && file_of(base)->ordered.n_waiters == 0;
}

static void file_close(struct pawli_store *base)
{
    struct file_store *store = file_of(base);
    struct call *call;

    pawli_ordered_close(&store->ordered);
    while ((call = PAWLI_LIST_POP(&store->calls, struct call, link)) != NULL) {
        call->request->done(call->request, PAWL_ECLOSED, NULL);
        free(call);
    }
    pawli_loop_timer_clear(store->ordered.env->loop, &store->call_timer);
    pawli_loop_timer_clear(store->ordered.env->loop, &store->join_timer);
    pawli_folder_destroy(&store->folder);
    free(store);
}

/* ---- List, init and diagnose ---- */

/* One step of list, init or diagnose. It is retried while another process has locked a file that it
 * needs. */
struct admin_job {
    struct pawli_job job;
    int (*attempt)(struct admin_job *job, struct pawli_folder *folder);
    unsigned bucket;
    int64_t min_revision;
    struct pawli_buf names; /* the lock names found so far, each with its NUL */
    char path[PAWLI_DETAIL_LEN];
    bool is_private;
    int64_t created_at;
    enum pawl_traces traces;

    struct file_store *store;
    struct pawli_timer timer;
    int64_t started_ns;
};

static void attempt_job(struct pawli_timer *timer)
{
    struct admin_job *job = PAWLI_CONTAINER(timer, struct admin_job, timer);
    int rc = job->attempt(job, &job->store->folder);

    warn_if_private(job->store);
    if (!retry_if_locked(job->store, &rc, job->started_ns, false, timer))
        job->job.finish(&job->job, rc, rc < 0 ? job->store->folder.detail : NULL);
}

static void start_job(struct pawli_job *base, struct pawli_store *store)
{
    struct admin_job *job = PAWLI_CONTAINER(base, struct admin_job, job);

    job->store = file_of(store);
    job->timer.fire = attempt_job;
    job->started_ns = pawli_boot_ns();
    attempt_job(&job->timer);
}

static int run_job(struct pawli_admin *admin, struct admin_job *job,
                   int (*attempt)(struct admin_job *job, struct pawli_folder *folder))
{
    job->job.start = start_job;
    job->attempt = attempt;
    return admin->run(admin, &job->job);
}

static bool is_first_of_its_lock(const struct pawli_bucket *bucket, size_t index)
{
    size_t first = 0;

    while (strcmp(bucket->items[first].name, bucket->items[index].name) != 0)
        first++;
    return first == index;
}

/* Appends the lock names of one bucket file to job->names, for list. Also raises the file's
 * revision to job->min_revision, which is how init applies a token offset. */
static int visit_bucket(struct admin_job *job, struct pawli_folder *folder)
{
    struct pawli_bucket bucket;
    int rc = pawli_bucket_begin(folder, job->bucket, (struct pawli_bucket_access){ 0 }, &bucket);

    bucket.revision = MAX(bucket.revision, job->min_revision);
    rc = pawli_bucket_finish(folder, &bucket, rc);
    for (size_t i = 0; rc == 0 && i < bucket.n_items; i++) {
        const char *name = bucket.items[i].name;

        if (is_first_of_its_lock(&bucket, i) &&
            !pawli_buf_append(&job->names, name, strlen(name) + 1))
            rc = PAWL_ENOMEM;
    }
    pawli_bucket_destroy(&bucket);
    return rc;
}

static int visit_all_buckets(struct pawli_admin *admin, struct admin_job *job)
{
    int rc = 0;

    for (job->bucket = 0; rc == 0 && job->bucket < PAWLI_N_BUCKETS; job->bucket++)
        rc = run_job(admin, job, visit_bucket);
    return rc;
}

static int file_list(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct admin_job job = { 0 };
    int rc = visit_all_buckets(admin, &job);

    if (rc == 0)
        rc = pawli_scan_names(admin, scan, &job.names);
    pawli_buf_destroy(&job.names);
    return rc;
}

static int find_traces(struct admin_job *job, struct pawli_folder *folder)
{
    return pawli_folder_find_traces(folder, &job->traces);
}

static int file_find_traces(struct pawli_admin *admin, struct pawli_scan *scan)
{
    struct admin_job job = { 0 };
    int rc = run_job(admin, &job, find_traces);

    scan->traces = job.traces == PAWL_TRACES_FOUND ? pawli_traces_of_used_store(admin) : job.traces;
    return rc;
}

static int raise_floor(struct admin_job *job, struct pawli_folder *folder)
{
    return pawli_folder_raise_floor(folder, job->min_revision);
}

static int file_init(struct pawli_admin *admin, uint64_t token_offset, unsigned flags)
{
    struct admin_job job = { 0 };
    /* First only read the bucket files, to find a damaged one before anything is written. */
    int rc = visit_all_buckets(admin, &job);

    (void)flags;
    job.min_revision = (int64_t)token_offset;
    if (rc == 0)
        rc = run_job(admin, &job, raise_floor);
    if (rc == 0)
        rc = visit_all_buckets(admin, &job);
    pawli_buf_destroy(&job.names);
    return rc;
}

/* Whether a part of the path is named tmp or temp, as in /var/tmp and in Windows' Temp. */
static bool looks_temporary(const char *path)
{
    for (const char *part = path; *part != '\0'; part += strspn(part, "/\\")) {
        size_t len = strcspn(part, "/\\");

        if ((len == 3 && strncasecmp(part, "tmp", len) == 0) ||
            (len == 4 && strncasecmp(part, "temp", len) == 0))
            return true;
        part += len;
    }
    return false;
}

static int check_folder(struct admin_job *job, struct pawli_folder *folder)
{
    int rc = pawli_folder_check(folder);

    (void)snprintf(job->path, sizeof job->path, "%s", folder->path);
    job->is_private = folder->is_private;
    return rc;
}

static int read_history(struct admin_job *job, struct pawli_folder *folder)
{
    int rc = pawli_folder_check(folder);

    if (rc >= 0)
        job->created_at = pawli_folder_created_at(folder);
    return rc;
}

static int check_room(struct admin_job *job, struct pawli_folder *folder)
{
    (void)job;
    return pawli_folder_check_room(folder);
}

static int file_diagnose(struct pawli_admin *admin, struct pawli_report *report)
{
    struct admin_job job = { 0 };
    int rc;

    if (pawli_report_wants_refusals(report)) {
        rc = run_job(admin, &job, check_room);
        if (rc < 0 && rc != PAWL_ENOPERM)
            pawli_report_add(report, PAWL_SEVERITY_FAIL, "files", NULL, "%s", admin->detail);
        return 0;
    }
    rc = run_job(admin, &job, pawli_report_wants_history(report) ? read_history : check_folder);
    if (rc < 0)
        return rc;
    if (pawli_report_wants_history(report)) {
        pawli_report_history(report, job.created_at != 0 ? PAWLI_DECIMAL(job.created_at) : "");
        return 0;
    }
    if (looks_temporary(job.path))
        pawli_report_add(report, PAWL_SEVERITY_WARN, "folder",
                         N_("use a folder that nothing cleans, such as /var/lib/pawl"),
                         N_("%s may be cleaned automatically, which would free held locks"),
                         job.path);
    if (visit_all_buckets(admin, &job) < 0 || run_job(admin, &job, check_room) < 0)
        pawli_report_add(report, PAWL_SEVERITY_FAIL, "files", NULL, "%s", admin->detail);
    else
        pawli_report_add(report, PAWL_SEVERITY_OK, "files", NULL,
                         N_("the files are intact, on a local disk, and writable"));
    if (job.is_private)
        pawli_report_add(
            report, PAWL_SEVERITY_WARN, "guarantee",
            N_("mount the same volume at this path in every container"),
            N_("%s is on a container's private file system: locks exclude the processes of this container, but not other hosts or containers"),
            job.path);
    else
        pawli_report_add(report, PAWL_SEVERITY_OK, "guarantee", NULL,
                         N_("locks exclude the processes of this machine, but not other hosts"));
    pawli_buf_destroy(&job.names);
    return 0;
}

const struct pawli_backend pawli_file_backend = {
    .name = "file",
    .open = file_open,
    .start = file_start,
    .is_idle = file_is_idle,
    .close = file_close,
    .list = file_list,
    .find_traces = file_find_traces,
    .diagnose = file_diagnose,
    .init = file_init,
    PAWLI_ORDERED_FUNCTIONS,
};
