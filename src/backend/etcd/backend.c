/* The etcd backend. It runs each request of the recipe as one transaction.
 *
 * Leases are rotated instead of kept alive: a renewal moves the key to a new lease. A leader that
 * resumes after a pause can revoke leases that expired by its own clock, although they were kept
 * alive through its successor (etcd issue 15247). After a rotation such a lease has no key. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl_admin.h>

#include "backend/backend.h"
#include "backend/etcd/grpc.h"
#include "backend/etcd/store.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "platform/libc.h"
#include "util/list.h"

#define PATH_MAX_LEN 256
#define MIN_TTL_S 2 /* with etcd's default election timeout */
#define SORT_DESCENDING 2
#define SORT_BY_CREATE_REVISION 2

static const struct pawli_grpc_method lease_grant = { "/etcdserverpb.Lease/LeaseGrant",
                                                      &pawli__lease_reply__descriptor, false };
static const struct pawli_grpc_method lease_revoke = { "/etcdserverpb.Lease/LeaseRevoke",
                                                       &pawli__empty__descriptor, false };
static const struct pawli_grpc_method lease_ttl = { "/etcdserverpb.Lease/LeaseTimeToLive",
                                                    &pawli__lease_reply__descriptor, false };

struct operation {
    struct pawli_etcd *etcd;
    struct pawli_ordered_request *request;
    int64_t new_lease;
    int64_t ttl_ms;
    size_t prefix_len;
    Pawli__TxnReply *reply;
    struct pawli_entry *entries;
    size_t n_without_ttl; /* holders that an inspection has yet to look up */
};

static int64_t effective_lease_ms(struct pawli_ordered_store *store, int64_t session,
                                  int64_t lease_ms)
{
    (void)store, (void)session;
    return MAX((lease_ms + 999) / 1000, MIN_TTL_S) * 1000;
}

static void finish(struct operation *op, int result, const char *detail)
{
    op->request->done(op->request, result, detail);
    pawli_grpc_free_reply(op->reply);
    free(op->entries);
    free(op);
}

static bool call_with_lease(struct operation *op, const struct pawli_grpc_method *method,
                            int64_t lease, pawli_rpc_cb cb)
{
    Pawli__LeaseId request = PAWLI__LEASE_ID__INIT;

    request.id = lease;
    return pawli_rpc_call(op->etcd, method, &request.base, cb, op) != NULL;
}

/* Best effort: the lease also expires by itself. */
static void revoke_lease(struct operation *op, int64_t lease)
{
    if (lease != 0)
        (void)call_with_lease(op, &lease_revoke, lease, NULL);
}

/* Stores one holder's remaining time, if there is a reply, and requests the next. */
static void collect_ttls(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    const Pawli__LeaseReply *lease = reply;

    if (lease != NULL) /* etcd rounds down to seconds, and reports -1 after the expiry */
        op->entries[--op->n_without_ttl].remaining_ms =
            lease->ttl <= 0 ? 1 : MIN(lease->ttl, INT32_MAX) * 1000;
    pawli_grpc_free_reply(reply);
    if (result < 0 || op->n_without_ttl == 0)
        finish(op, result, detail);
    else if (!call_with_lease(op, &lease_ttl, op->entries[op->n_without_ttl - 1].session,
                              collect_ttls))
        finish(op, PAWL_ENOMEM, NULL);
}

static void finish_wrong_type(void *arg, int result, void *reply, const char *detail)
{
    (void)result, (void)detail;
    pawli_grpc_free_reply(reply);
    finish(arg, PAWL_EWRONGTYPE, "etcd has other keys below the lock's name");
}

static void finish_list(struct operation *op)
{
    struct pawli_ordered_request *request = op->request;
    int rc = pawli_etcd_decode_list(op->reply, op->prefix_len, request, &op->entries);

    if (rc < 0) {
        revoke_lease(op, op->new_lease);
        finish(op, rc,
               rc == PAWL_EVERSION ? PAWLI_ETCD_OFFSET_KEY " must be a number up to 2^52" : NULL);
    } else if (request->n_entries > 0 && op->entries[0].key[0] == '\0' &&
               (request->id == NULL || op->entries[0].session == 0)) {
        /* The name's range holds keys that are not lock entries, so it belongs to an application.
         * If this request has just created an entry there, remove it before reporting the error:
         * the caller may exit at once, and the entry would stay among those keys. */
        if (op->new_lease == 0 ||
            !call_with_lease(op, &lease_revoke, op->new_lease, finish_wrong_type))
            finish_wrong_type(op, 0, NULL, NULL);
    } else {
        if (request->inspect)
            op->n_without_ttl =
                pawli_count_holders(op->entries, MIN(request->n_entries, PAWL_INFO_LIST_MAX));
        collect_ttls(op, 0, NULL, NULL);
    }
}

/* The entry is the first reply, or the second if the transaction has just created it. */
static bool decode_own_entry(struct operation *op)
{
    struct pawli_ordered_request *request = op->request;
    size_t at = request->op == PAWLI_ORDERED_CREATE && op->reply->succeeded ? 1 : 0;
    const Pawli__RangeReply *range =
        op->reply->n_replies > at ? op->reply->replies[at]->range : NULL;

    request->entry.created = 0;
    if (range == NULL || range->n_kvs == 0)
        return range != NULL && request->op == PAWLI_ORDERED_READ;
    return pawli_etcd_decode_entry(range->kvs[0], op->prefix_len, &request->entry);
}

/* Whether the request finds the entry by its id, and returns it. */
static bool reads_entry(const struct pawli_ordered_request *request)
{
    return request->op == PAWLI_ORDERED_READ || request->op == PAWLI_ORDERED_CREATE;
}

static void on_transaction(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    struct pawli_ordered_request *request = op->request;

    op->reply = reply;
    if (result == 0 && op->reply->header == NULL)
        result = PAWL_EINDETERMINATE;
    if (result < 0) {
        /* A transaction that failed here may still reach etcd later. A late CREATE would leave an
         * entry that nobody manages, so revoke its lease, which makes it fail. A late UPDATE moves
         * a held lock to the new lease, so that lease must stay. */
        if (request->op == PAWLI_ORDERED_CREATE)
            revoke_lease(op, op->new_lease);
        finish(op, result, detail);
        return;
    }
    if (op->reply->succeeded)
        request->ttl_ms = op->ttl_ms;
    else
        revoke_lease(op, op->new_lease);

    if (reads_entry(request) && !decode_own_entry(op)) {
        finish(op, PAWL_EINDETERMINATE, NULL);
    } else if (request->lists) {
        finish_list(op);
    } else if (reads_entry(request)) {
        finish(op, 0, NULL);
    } else if (!op->reply->succeeded) {
        finish(op, PAWLI_ENTRY_CHANGED, NULL);
    } else {
        if (op->new_lease != 0 || request->op == PAWLI_ORDERED_REMOVE) {
            revoke_lease(op, request->entry.session);
            request->entry.session = op->new_lease;
        }
        request->entry.version = op->reply->header->revision;
        finish(op, 0, NULL);
    }
}

/* The steps are the write, the entry and the list, each if the request needs it. If the entry has
 * changed, the write is skipped. */
static bool send_transaction(struct operation *op)
{
    const struct pawli_ordered_request *request = op->request;
    bool create = request->op == PAWLI_ORDERED_CREATE;
    bool writes = request->op != PAWLI_ORDERED_READ && request->op != PAWLI_ORDERED_LIST;
    Pawli__Compare unchanged = PAWLI__COMPARE__INIT, *conditions[] = { &unchanged };
    Pawli__Put put = PAWLI__PUT__INIT;
    Pawli__Delete remove = PAWLI__DELETE__INIT;
    Pawli__Range own = PAWLI__RANGE__INIT, list = PAWLI__RANGE__INIT, offset = PAWLI__RANGE__INIT;
    Pawli__Op write = PAWLI__OP__INIT, read_own = PAWLI__OP__INIT;
    Pawli__Op read_list = PAWLI__OP__INIT, read_offset = PAWLI__OP__INIT, *steps[4];
    Pawli__Txn txn = PAWLI__TXN__INIT;
    struct pawli_etcd_keys keys;

    pawli_etcd_keys(op->etcd->root, request->name->text, request->name->len,
                    reads_entry(request) ? request->id : request->entry.key, &keys);
    op->prefix_len = keys.first.len;
    unchanged.key = put.key = remove.key = own.key = keys.entry;
    txn.success = steps;
    if (writes) {
        unchanged.target = PAWLI_ETCD_COMPARE_MOD_REVISION;
        unchanged.mod_revision = create ? 0 : request->entry.version;
        txn.compare = conditions;
        txn.n_compare = 1;
        put.value = pawli_etcd_bytes(request->value != NULL ? request->value : "");
        put.lease = op->new_lease != 0 ? op->new_lease : request->entry.session;
        write.put = request->op == PAWLI_ORDERED_REMOVE ? NULL : &put;
        write.remove = request->op == PAWLI_ORDERED_REMOVE ? &remove : NULL;
        steps[txn.n_success++] = &write;
    }
    if (reads_entry(request)) {
        read_own.range = &own;
        steps[txn.n_success++] = &read_own;
    }
    if (request->lists) {
        list.key = keys.first;
        list.range_end = keys.end;
        list.sort_order = SORT_DESCENDING;
        list.sort_target = SORT_BY_CREATE_REVISION;
        offset.key = pawli_etcd_bytes(op->etcd->offset_key);
        read_list.range = &list;
        read_offset.range = &offset;
        steps[txn.n_success++] = &read_list;
        steps[txn.n_success++] = &read_offset;
    }
    txn.failure = steps + 1;
    txn.n_failure = writes ? txn.n_success - 1 : 0;
    return pawli_rpc_call(op->etcd, &pawli_etcd_txn, &txn.base, on_transaction, op) != NULL;
}

static void on_lease_granted(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    const Pawli__LeaseReply *lease = reply;

    if (result == 0 && (lease->id == 0 || lease->ttl < op->ttl_ms / 1000))
        result = PAWL_EPROTOCOL;
    if (result == 0) {
        op->new_lease = lease->id;
        result = send_transaction(op) ? 0 : PAWL_ENOMEM;
    }
    pawli_grpc_free_reply(reply);
    if (result < 0)
        finish(op, result, detail);
}

static int submit(struct pawli_ordered_store *store, struct pawli_ordered_request *request)
{
    struct operation *op = calloc(1, sizeof *op);
    Pawli__LeaseGrant grant = PAWLI__LEASE_GRANT__INIT;
    bool sent;

    if (op == NULL)
        return PAWL_ENOMEM;
    op->etcd = pawli_etcd_of(&store->base);
    op->request = request;
    if (request->op == PAWLI_ORDERED_CREATE ||
        (request->op == PAWLI_ORDERED_UPDATE && request->lease_ms > 0)) {
        op->ttl_ms = effective_lease_ms(store, 0, request->lease_ms);
        grant.ttl = op->ttl_ms / 1000;
        sent = pawli_rpc_call(op->etcd, &lease_grant, &grant.base, on_lease_granted, op) != NULL;
    } else {
        sent = send_transaction(op);
    }
    if (!sent)
        free(op);
    return sent ? 0 : PAWL_ENOMEM;
}

/* ---- The backend ---- */

static const struct pawli_ordered_transport transport = {
    .foreign_layout = "etcd",
    .entries_expire = true,
    .watches_queue = true,
    .submit = submit,
    .watch = pawli_etcd_watch,
    .unwatch = pawli_etcd_unwatch,
    .effective_lease_ms = effective_lease_ms,
};

static int etcd_open(struct pawli_url *url, const struct pawli_store_env *env,
                     struct pawli_store **ret_store)
{
    size_t path_len = strlen(url->path);
    struct pawli_etcd *etcd;
    int rc;

    while (path_len > 0 && url->path[path_len - 1] == '/')
        path_len--;
    if (path_len > PATH_MAX_LEN)
        return pawli_url_error("the path has %zu bytes; the limit is %d", path_len, PATH_MAX_LEN);
    etcd = calloc(1, sizeof *etcd);
    if (etcd == NULL)
        return PAWL_ENOMEM;
    pawli_ordered_init(&etcd->ordered, &pawli_etcd_backend, &transport, env);
    pawli_list_init(&etcd->watches);
    if (path_len > 0)
        (void)snprintf(etcd->root, sizeof etcd->root, "/%.*s/", (int)path_len, url->path);
    (void)snprintf(etcd->offset_key, sizeof etcd->offset_key, "%s" PAWLI_ETCD_OFFSET_KEY,
                   etcd->root);
    rc = pawli_channel_open(etcd, url);
    if (rc < 0)
        pawli_channel_close(&etcd->ordered.base);
    else
        *ret_store = &etcd->ordered.base;
    return rc;
}

static bool etcd_is_idle(const struct pawli_store *store)
{
    const struct pawli_etcd *etcd = pawli_etcd_of(store);

    return etcd->state == PAWLI_CHANNEL_UP && etcd->n_unary == 0 &&
           pawli_list_empty(&etcd->queued) && pawli_list_empty(&etcd->watches);
}

const struct pawli_backend pawli_etcd_backend = {
    .name = "etcd",
    .open = etcd_open,
    .start = pawli_channel_start,
    .flush = pawli_channel_flush,
    .is_idle = etcd_is_idle,
    .close = pawli_channel_close,
    .list = pawli_etcd_list,
    .diagnose = pawli_etcd_diagnose,
    .init = pawli_etcd_init,
    PAWLI_ORDERED_FUNCTIONS,
};
