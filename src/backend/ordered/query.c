/* Inspects, revokes and lists the locks of the stores that use the ordered recipe. */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/ordered/recipe.h"
#include "backend/lifetime.h"
#include "backend/ordered/record.h"
#include "backend/ordered/view.h"
#include "core/lock_name.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/glob.h"
#include "util/list.h"

#define TRY_READ_INTERVAL_NS (1000 * PAWLI_NS_PER_MS)

struct query {
    struct pawli_ordered_request request;
    struct pawli_ordered_store *store;
    struct pawli_query *query;
    /* The creation revision of the last holder when the revocation began. Later entries are not
     * revoked, even if they get the lock while the revocation runs. */
    int64_t last_holder_created;
    bool matched; /* the revocation has found a holder to which it applies */
};

static void finish(struct query *q, int result, const char *detail)
{
    q->query->done(q->query, result, detail);
    free((char *)q->request.value);
    free(q);
}

static void submit(struct query *q, enum pawli_ordered_op op)
{
    int rc = PAWL_ECLOSED;

    q->request.op = op;
    q->request.wants_list = op == PAWLI_ORDERED_LIST;
    if (!q->store->closing)
        rc = q->store->transport->submit(q->store, &q->request);
    if (rc < 0)
        finish(q, rc, NULL);
}

static int64_t age_ms(int64_t then_ms)
{
    int64_t now_ms = pawli_unix_ms();

    return then_ms > 0 && now_ms > then_ms ? now_ms - then_ms : 0;
}

static bool describe_entry(const struct query *q, const struct pawli_entry *entry, bool holds,
                           bool has_waiters, struct pawl_lock_info *info)
{
    struct pawli_record record;
    bool native = pawli_record_parse(entry->value, &record);
    const char *owner = native ? record.owner : entry->key;
    struct pawl_owner_info *item = pawli_lock_info_add(info, holds ? PAWLI_HOLDER : PAWLI_WAITER,
                                                       owner, strlen(owner), record.process);
    int64_t lease_left_ms;

    if (item == NULL)
        return false;
    item->mode = record.mode;
    if (!holds) {
        item->waiting_ms = age_ms(record.queued_ms);
        return true;
    }
    item->remaining_ms = entry->remaining_ms;
    if (!native) {
        item->count = 1;
        info->kind = PAWL_KIND_FOREIGN;
        info->layout = q->store->transport->foreign_layout;
        return true;
    }
    info->mode = record.mode;
    info->limit = record.mode == PAWL_MODE_EXCLUSIVE ? 1 : record.limit;
    item->count = pawli_record_count_handles(&record);
    item->token = (uint64_t)entry->created + q->request.token_offset;
    item->lease_ms = record.lease_ms;
    item->since_ms = record.since_ms;
    item->held_ms = age_ms(record.since_ms);
    item->revoked = record.revoked;
    item->in_transaction = entry->has_ended;
    if (pawli_record_outlasts_lease(&record, entry->remaining_ms, &lease_left_ms)) {
        if (lease_left_ms >= 0)
            item->remaining_ms = lease_left_ms;
        else
            item->count = 0; /* as after a release, only the minimum hold is left */
    }
    pawli_lifetime_describe(item, pawli_record_lifetime_ms(&record), has_waiters);
    return true;
}

static int describe_lock(const struct query *q, size_t n_holders)
{
    const struct pawli_name *name = q->query->name;
    struct pawl_lock_info *info =
        pawli_lock_info_new(name->text + name->prefix_len, name->len - name->prefix_len);

    if (info == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < q->request.n_entries; i++) {
        bool holds = i < n_holders;

        if ((holds ? info->holders_len : info->waiters_len) < PAWL_INFO_LIST_MAX &&
            !describe_entry(q, &q->request.entries[i], holds, n_holders < q->request.n_entries,
                            info)) {
            pawl_lock_info_free(info);
            return PAWL_ENOMEM;
        }
    }
    info->n_holders = n_holders;
    info->n_waiters = q->request.n_entries - n_holders;
    q->query->info = info;
    return 0;
}

/* Starts to revoke or delete one holder's entry, or ends the query with an error. Returns false,
 * and does nothing, if the entry is already revoked and is not to be deleted. */
static bool revoke_entry(struct query *q, const struct pawli_entry *entry)
{
    struct pawli_record record;
    bool native = pawli_record_parse(entry->value, &record);
    unsigned needed = native ? PAWL_FORCE_NOW : PAWL_FORCE_NOW | PAWL_FORCE_FOREIGN;
    int64_t lease_left_ms;
    bool outlasts_lease = pawli_record_outlasts_lease(&record, entry->remaining_ms, &lease_left_ms);
    /* After its release or the end of its lease, an entry stays only for its minimum hold time.
     * Nobody works under it, so it can be deleted even without PAWL_FORCE_NOW. */
    bool is_idle = (native && record.n_holds == 0) || (outlasts_lease && lease_left_ms < 0);

    q->request.entry = *entry;
    /* A revocation ends the minimum hold. It must leave the lease that the holder relies on. */
    q->request.lease_ms = outlasts_lease ? record.ttl_ms : 0;
    if ((q->query->flags & needed) == needed || is_idle) {
        submit(q, PAWLI_ORDERED_REMOVE);
    } else if (!native) {
        finish(q, PAWL_EINVAL, "another library holds the lock, so it can only be deleted");
    } else if (record.revoked) {
        return false;
    } else {
        record.revoked = true;
        free((char *)q->request.value);
        q->request.value = pawli_record_format(&record, NULL, NULL);
        if (q->request.value == NULL)
            finish(q, PAWL_ENOMEM, NULL);
        else
            submit(q, PAWLI_ORDERED_UPDATE);
    }
    return true;
}

static void revoke_next_holder(struct query *q, size_t n_holders)
{
    const struct pawli_entry *entries = q->request.entries;
    uint64_t token = q->query->token;
    bool is_kept = false;

    if (q->last_holder_created == 0)
        q->last_holder_created = entries[n_holders - 1].created;
    for (size_t i = 0; i < n_holders && entries[i].created <= q->last_holder_created; i++) {
        if (token != 0 && token != (uint64_t)entries[i].created + q->request.token_offset)
            continue;
        q->matched = true;
        is_kept |= entries[i].has_ended;
        if (!entries[i].has_ended && revoke_entry(q, &entries[i]))
            return;
    }
    if (is_kept)
        finish(q, PAWL_ENOTREADY,
               "the holder's grant has ended, but the lock is not free until the open transaction "
               "that checked it ends");
    else
        finish(q, q->matched ? 0 : PAWL_ENOTHELD, NULL);
}

/* Reports `entries` as the holders to admission control, which uses them to recognize a re-entry
 * from another client. The start of each owner's id is enough for that. On stores that allow such a
 * re-entry, an entry's key begins with that part of the id, so the values need not be read. */
static int describe_holders(struct pawli_query *query, const struct pawli_entry *entries,
                            size_t n_entries)
{
    struct pawl_lock_info *info = pawli_lock_info_new("", 0);

    if (info == NULL)
        return PAWL_ENOMEM;
    for (size_t i = 0; i < n_entries; i++) {
        const char *key = entries[i].key;

        if (pawli_lock_info_add(info, PAWLI_HOLDER, key, strnlen(key, PAWLI_OWNER_PREFIX_LEN),
                                "") == NULL) {
            pawl_lock_info_free(info);
            return PAWL_ENOMEM;
        }
    }
    query->info = info;
    return 0;
}

/* Completes a query for the holders from the cached queue, because listing a long queue is
 * expensive. While this client has a waiter in the queue, every holder is among the entries ahead
 * of that waiter, so all of those are reported. Returns false if they are not cached. */
static bool finish_from_view(struct query *q)
{
    const struct pawli_entry *entries;
    size_t n_ahead = pawli_view_entries_ahead(q->store, q->query->name, &entries);

    if (n_ahead > 0)
        finish(q, describe_holders(q->query, entries, n_ahead), NULL);
    return n_ahead > 0;
}

static void on_holders_reply(struct pawli_ordered_request *request, int result, const char *detail)
{
    struct query *q = PAWLI_CONTAINER(request, struct query, request);

    request->id = NULL;
    if (result < 0)
        finish(q, result, detail);
    else if (request->wants_list && request->n_entries == 0)
        finish(q, PAWL_ENOTLOCKED, NULL);
    else if (request->wants_list)
        finish(q,
               describe_holders(q->query, request->entries,
                                pawli_count_holders(request->entries, request->n_entries)),
               NULL);
    else if (!finish_from_view(q))
        submit(q, PAWLI_ORDERED_LIST);
}

static void query_holders(struct query *q)
{
    q->request = (struct pawli_ordered_request){ .name = q->query->name,
                                                 .only_holders = true,
                                                 .done = on_holders_reply };
    if (q->store->transport->reports_grants) {
        /* PostgreSQL lists only the front of a queue. The cached queue may therefore lack the
         * current holders, but a new list is cheap. So is a list of a local file. */
        submit(q, PAWLI_ORDERED_LIST);
    } else if (q->query->needs_reply || !finish_from_view(q)) {
        /* Get a reply from the store before using the cached queue. The cheapest request for that
         * is to read an entry that does not exist. */
        q->request.id = "00000000000000000000000000000000";
        submit(q, PAWLI_ORDERED_READ);
    }
}

/* Returns whether a release of pawl with another data format holds the lock. Such a lock must not
 * be reported as another library's, because operators are advised to delete those. */
static bool has_unreadable_holder(const struct pawli_ordered_request *request)
{
    size_t n_holders = pawli_count_holders(request->entries, request->n_entries);

    for (size_t i = 0; i < n_holders; i++)
        if (pawli_record_has_other_version(request->entries[i].value))
            return true;
    return false;
}

static void on_reply(struct pawli_ordered_request *request, int result, const char *detail)
{
    struct query *q = PAWLI_CONTAINER(request, struct query, request);

    if (result < 0)
        finish(q, result, detail);
    else if (request->op != PAWLI_ORDERED_LIST)
        submit(q, PAWLI_ORDERED_LIST);
    else if (request->n_entries == 0)
        finish(q, q->matched ? 0 : PAWL_ENOTLOCKED, NULL);
    else if (!q->matched && has_unreadable_holder(request))
        finish(q, PAWL_EVERSION,
               "another release of pawl holds the lock in its own data format; use that release");
    else if (q->query->kind == PAWLI_QUERY_INSPECT)
        finish(q, describe_lock(q, pawli_count_holders(request->entries, request->n_entries)),
               NULL);
    else
        revoke_next_holder(q, pawli_count_holders(request->entries, request->n_entries));
}

/* Starts a query with a detailed list of the queue. */
static int start_with_list(struct pawli_ordered_store *store, struct pawli_query *query,
                           void (*done)(struct pawli_ordered_request *request, int result,
                                        const char *detail))
{
    struct query *q = malloc(sizeof *q);
    int rc;

    if (q == NULL)
        return PAWL_ENOMEM;
    *q = (struct query){ .store = store,
                         .query = query,
                         .request = { .op = PAWLI_ORDERED_LIST,
                                      .name = query->name,
                                      .wants_list = true,
                                      .wants_details = true,
                                      .is_inspection = done == on_reply,
                                      .done = done } };
    rc = store->transport->submit(store, &q->request);
    if (rc < 0)
        free(q);
    return rc;
}

int pawli_ordered_query(struct pawli_store *base, struct pawli_query *query)
{
    struct pawli_ordered_store *store = PAWLI_CONTAINER(base, struct pawli_ordered_store, base);
    struct query *q;

    if (query->kind != PAWLI_QUERY_HOLDERS)
        return start_with_list(store, query, on_reply);
    q = malloc(sizeof *q);
    if (q == NULL)
        return PAWL_ENOMEM;
    *q = (struct query){ .store = store, .query = query };
    query_holders(q);
    return 0;
}

/* Parses a holder's entry, and applies a try to its lifetime. Returns whether that has changed. */
static bool apply_try(const struct pawli_entry *holder, struct pawli_record *ret_record)
{
    int64_t old_ms, new_ms;

    if (!pawli_record_parse(holder->value, ret_record) || holder->has_ended)
        return false;
    old_ms = pawli_record_lifetime_ms(ret_record);
    new_ms = pawli_lifetime_after_try(old_ms, age_ms(ret_record->since_ms));
    pawli_record_set_lifetime(ret_record, new_ms);
    return new_ms != old_ms;
}

bool pawli_ordered_must_record_try(struct pawli_ordered_store *store, const struct pawli_name *name,
                                   const struct pawli_entry *holder)
{
    struct pawli_recent_try *recent = &store->recent_tries[name->hash % PAWLI_RECENT_TRIES];
    struct pawli_record record;

    if (holder->value != NULL)
        return apply_try(holder, &record);
    /* The lists of PostgreSQL and ZooKeeper have no values, so finding out costs a request. Only a
     * renewal stores a special lifetime, and a loop of tries need not look each time. */
    if ((holder->created != 0 && holder->version == holder->created) ||
        (recent->name_hash == name->hash && pawli_boot_ns() < recent->at_ns + TRY_READ_INTERVAL_NS))
        return false;
    *recent = (struct pawli_recent_try){ name->hash, pawli_boot_ns() };
    return true;
}

static void on_try_reply(struct pawli_ordered_request *request, int result, const char *detail)
{
    struct query *q = PAWLI_CONTAINER(request, struct query, request);
    struct pawli_record record;

    if (result == PAWLI_ENTRY_CHANGED) {
        submit(q, PAWLI_ORDERED_LIST);
        return;
    }
    if (result < 0 || request->op != PAWLI_ORDERED_LIST || request->n_entries != 1 ||
        !apply_try(request->entries, &record)) {
        finish(q, result, detail);
        return;
    }
    request->entry = *request->entries;
    free((char *)request->value);
    request->value = pawli_record_format(&record, NULL, NULL);
    if (request->value == NULL)
        finish(q, PAWL_ENOMEM, NULL);
    else
        submit(q, PAWLI_ORDERED_UPDATE);
}

int pawli_ordered_record_try(struct pawli_ordered_store *store, struct pawli_query *query)
{
    return start_with_list(store, query, on_try_reply);
}

int pawli_scan_names(const struct pawli_admin *admin, struct pawli_scan *scan,
                     struct pawli_buf *names)
{
    const char *prefix = admin->options->prefix == NULL ? "" : admin->options->prefix;
    size_t prefix_len = strlen(prefix), n_found = 0;
    int rc = 0;

    while (rc == 0 && !scan->truncated && pawli_buf_len(names) > 0) {
        const char *name = pawli_buf_data(names);
        size_t len = strlen(name);

        if (len > prefix_len && memcmp(name, prefix, prefix_len) == 0 &&
            pawli_glob_match(scan->pattern, name + prefix_len)) {
            scan->truncated = n_found++ == scan->max_keys;
            rc = scan->truncated ? 0 : scan->add(scan, name + prefix_len, len - prefix_len);
        }
        pawli_buf_consume(names, len + 1);
    }
    return rc;
}
