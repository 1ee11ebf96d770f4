/* Watches lock entries in etcd. All watches of a client use one gRPC stream.
 *
 * etcd serves a watch that starts at a past revision only every 100 ms, which would limit the rate
 * of handoffs. A watch therefore starts at the current revision, and one extra read finds the
 * changes since the queue was listed.
 *
 * etcd's gRPC proxy ignores the requested watch id and numbers the watches of a stream from 0. Its
 * confirmations can arrive out of order, so pawl requests the ids that the proxy would assign. */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "backend/etcd/grpc.h"
#include "backend/etcd/store.h"
#include "backend/ordered/recipe.h"
#include "util/list.h"
#include "util/random.h"

#define FILTER_NO_PUT 0
#define EVENT_DELETE 1

static const struct pawli_grpc_method watch_method = { "/etcdserverpb.Watch/Watch",
                                                       &pawli__watch_reply__descriptor, true };

struct watcher {
    struct pawli_list link; /* in pawli_etcd.watches until the watch or its stream ends */
    struct pawli_etcd *etcd;
    struct pawli_ordered_watch *watch;
    int64_t id;
    struct pawli_rpc *read;
};

void pawli_etcd_unwatch(void *handle)
{
    struct watcher *watcher = handle;
    struct pawli_etcd *etcd = watcher->etcd;
    Pawli__WatchCancel cancel = PAWLI__WATCH_CANCEL__INIT;
    Pawli__Watch request = PAWLI__WATCH__INIT;

    cancel.watch_id = watcher->id;
    request.cancel = &cancel;
    /* Cancel the watch in etcd. A failure is harmless, because events with an unknown id are
     * ignored. */
    if (!pawli_list_empty(&watcher->link))
        (void)pawli_grpc_write(&etcd->grpc, &etcd->watch_stream->call, &request.base);
    if (watcher->read != NULL)
        watcher->read->cb = NULL;
    pawli_list_remove(&watcher->link);
    free(watcher);
}

static void watched_keys(const struct watcher *watcher, struct pawli_etcd_keys *ret_keys)
{
    const struct pawli_ordered_watch *watch = watcher->watch;

    pawli_etcd_keys(watcher->etcd->root, watch->name->text, watch->name->len, watch->entry.key,
                    ret_keys);
    if (watch->entry.key[0] != '\0')
        ret_keys->end.len = 0;
}

static bool has_changed(const struct pawli_ordered_watch *watch, const Pawli__RangeReply *range)
{
    return range->n_kvs == 0 || range->kvs[0]->create_revision != watch->entry.created ||
           (watch->on_downgrade && range->kvs[0]->mod_revision > watch->entry.version);
}

static void on_read(void *arg, int result, void *reply, const char *detail)
{
    struct watcher *watcher = arg;

    (void)detail;
    watcher->read = NULL;
    if (result < 0 || has_changed(watcher->watch, reply))
        pawli_watch_fired(watcher->watch, PAWLI_WATCH_UNKNOWN);
    pawli_grpc_free_reply(reply);
}

static void read_missed_changes(struct watcher *watcher)
{
    Pawli__Range request = PAWLI__RANGE__INIT;
    struct pawli_etcd_keys keys;

    watched_keys(watcher, &keys);
    request.key = keys.entry;
    request.keys_only = true;
    watcher->read =
        pawli_rpc_call(watcher->etcd, &pawli_etcd_range, &request.base, on_read, watcher);
}

/* Abandons the watch stream and wakes its waiters, which list the queue and start new watches. If
 * the server refuses every watch, that would be a busy loop. A stream that has never worked
 * therefore wakes nobody, unless the connection was lost, and its waiters rely on polling. */
static void end_stream(struct pawli_etcd *etcd)
{
    bool wake = etcd->watch_stream_worked || etcd->state == PAWLI_CHANNEL_DOWN;
    struct watcher *watcher;

    etcd->watch_stream->cb = NULL;
    etcd->watch_stream = NULL;
    etcd->watch_stream_worked = false;
    etcd->next_watch_id = 0;
    while ((watcher = PAWLI_LIST_POP(&etcd->watches, struct watcher, link)) != NULL)
        if (wake)
            pawli_watch_fired(watcher->watch, PAWLI_WATCH_UNKNOWN);
}

static void report_deletions(struct watcher *watcher, const Pawli__WatchReply *reply)
{
    struct pawli_ordered_watch *watch = watcher->watch;
    struct pawli_etcd_keys keys;
    char key[PAWLI_ID_LEN + 1];

    watched_keys(watcher, &keys);
    /* The watch starts at the revision in its confirmation. If the queue was listed at another
     * revision, a deletion in between may have been missed, so request a new list. The test uses !=
     * instead of >, because etcd's proxy may send revision 0. */
    if (reply->created && reply->header->revision != watch->revision)
        pawli_watch_deleted(watch, "", 0);
    for (size_t i = 0; i < reply->n_events; i++) {
        const Pawli__KeyValue *kv = reply->events[i]->kv;

        if (reply->events[i]->type == EVENT_DELETE && kv != NULL) {
            /* Check that the key belongs to this lock. An owner's entries have the same id in all
             * locks, so if a proxy mixed up the watches, a deletion in another lock would make this
             * lock look free. An empty key only makes the client list the queue again. */
            if (!pawli_etcd_decode_id(kv, keys.first.len, key) ||
                memcmp(kv->key.data, keys.first.data, keys.first.len) != 0)
                key[0] = '\0';
            pawli_watch_deleted(watch, key, kv->mod_revision);
        }
    }
}

static void handle_reply(struct pawli_etcd *etcd, const Pawli__WatchReply *reply)
{
    etcd->watch_stream_worked = true;
    FOR_EACH (struct watcher, watcher, &etcd->watches, link) {
        if (watcher->id != reply->watch_id)
            continue;
        if (watcher->watch->entry.key[0] == '\0' && !reply->canceled)
            report_deletions(watcher, reply);
        else if (reply->n_events > 0 || reply->canceled)
            pawli_watch_fired(watcher->watch, PAWLI_WATCH_UNKNOWN);
        else if (watcher->read == NULL && reply->header->revision > watcher->watch->revision)
            read_missed_changes(watcher);
        return;
    }
}

static void on_reply(void *etcd, int result, void *message, const char *detail)
{
    const Pawli__WatchReply *reply = message;

    (void)detail;
    /* A stream keeps the authentication token with which it was opened. When that token expires,
     * etcd refuses new watches (created and canceled at once), so open a new stream. */
    if (result < 0 || reply->header == NULL || (reply->created && reply->canceled))
        end_stream(etcd);
    else
        handle_reply(etcd, reply);
    pawli_grpc_free_reply(message);
}

void *pawli_etcd_watch(struct pawli_ordered_store *store, struct pawli_ordered_watch *watch)
{
    struct pawli_etcd *etcd = pawli_etcd_of(&store->base);
    struct watcher *watcher = malloc(sizeof *watcher);
    Pawli__WatchCreate create = PAWLI__WATCH_CREATE__INIT;
    Pawli__Watch request = PAWLI__WATCH__INIT;
    int32_t filter = FILTER_NO_PUT;
    struct pawli_etcd_keys keys;
    int rc = 0;

    if (watcher == NULL)
        return NULL;
    *watcher = (struct watcher){ .etcd = etcd, .watch = watch, .id = etcd->next_watch_id };
    watched_keys(watcher, &keys);
    create.key = keys.entry;
    create.range_end = keys.end;
    create.filters = &filter;
    create.n_filters = watch->on_downgrade ? 0 : 1;
    create.watch_id = watcher->id;
    request.create = &create;
    if (etcd->watch_stream != NULL)
        rc = pawli_grpc_write(&etcd->grpc, &etcd->watch_stream->call, &request.base);
    else
        etcd->watch_stream = pawli_rpc_call(etcd, &watch_method, &request.base, on_reply, etcd);
    if (rc < 0 || etcd->watch_stream == NULL) {
        free(watcher);
        return NULL;
    }
    etcd->next_watch_id++;
    pawli_list_append(&etcd->watches, &watcher->link);
    return watcher;
}
