/* The etcd backend. It runs each request of the ordered recipe as one transaction, or as part of
 * one.
 *
 * A renewal moves the entry's key to a new lease, instead of sending a keep-alive. An etcd leader
 * that resumes after a pause can revoke leases that have expired by its own clock, although they
 * were kept alive through the next leader (etcd issue 15247). That cannot harm a lease that is
 * never kept alive, because it has then really expired.
 *
 * Entries that a client writes at about the same time use one shared lease. Revoking it would free
 * all their locks, so a shared lease is left to expire. A private lease has only one entry. Only
 * the client that created a lease knows that it is private, and revokes it when the entry no longer
 * uses it. */
#include <inttypes.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl_admin.h>

#include "backend/backend.h"
#include "backend/etcd/grpc.h"
#include "backend/etcd/store.h"
#include "backend/freeze.h"
#include "backend/ordered/recipe.h"
#include "backend/ordered/record.h"
#include "backend/url.h"
#include "core/lock_name.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"

#define PATH_MAX_LEN 256
#define MIN_TTL_S 2 /* the shortest lease that etcd grants with its default election timeout */
#define SORT_DESCENDING 2
#define SORT_BY_CREATE_REVISION 2
#define COMPARE_VALUE 3
#define COMPARE_LEASE 4
#define BATCH_MAX 128 /* renewals per transaction; etcd's default --max-txn-ops */
/* The most writes that share one lease. With authentication, etcd 3.5 checks each write against all
 * keys that its lease already has, so a larger lease would slow the writes down. */
#define WRITES_PER_LEASE_MAX 128
/* The most shared leases that accept new entries at one time. Further writes get private leases,
 * which are revoked after use. Each lease length needs its own shared lease, so a client with many
 * different lengths would otherwise leave one lease behind for almost every write. */
#define OPEN_LEASES_MAX 8
/* The newest holders are often the first to leave, and an anchor that has left costs a request. */
#define ANCHOR_DEPTH 16
#define ABORT_KEY_SIZE (PAWLI_ETCD_ROOT_SIZE + 64)

static const struct pawli_grpc_method lease_grant = { "/etcdserverpb.Lease/LeaseGrant",
                                                      &pawli__lease_reply__descriptor, false };
static const struct pawli_grpc_method lease_revoke = { "/etcdserverpb.Lease/LeaseRevoke",
                                                       &pawli__empty__descriptor, false };
static const struct pawli_grpc_method lease_ttl = { "/etcdserverpb.Lease/LeaseTimeToLive",
                                                    &pawli__lease_reply__descriptor, false };

struct operation {
    struct pawli_etcd *etcd;
    struct pawli_ordered_request *request;
    struct pawli_list link; /* in the list of writes that wait for a lease, or in a batch */
    uint64_t number;        /* unique in this client; used by abort_key() */
    int64_t submitted_ns;

    int64_t new_lease; /* the id of the lease to which the write moves the entry, or 0 */
    int64_t ttl_ms;    /* new_lease lasts at least this long after submitted_ns */
    bool shares_lease;
    bool needs_private_lease; /* etcd refused the write on a shared lease; retry with its own */

    size_t prefix_len;
    Pawli__TxnReply *reply;
    struct pawli_entry *entries;
    size_t n_without_ttl; /* how many holders' remaining times an inspection must still fetch */
};

struct shared_lease {
    struct pawli_list link;
    int64_t id; /* etcd's id of the lease; 0 until etcd has granted it */
    int64_t lease_ms;
    int64_t sent_ns;
    size_t n_writes_left;
    struct pawli_list waiting; /* the operations that wait for etcd to grant this lease */
};

/* The parts of a transaction that change one entry, if it has the expected version. */
struct write {
    struct pawli_etcd_keys keys;
    Pawli__Compare unchanged;
    Pawli__Put put;
    Pawli__Delete remove;
    Pawli__Op step;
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

/* Revokes a lease that is no longer needed, and ignores the result. The lease would also expire by
 * itself. But etcd expires only 1,000 leases per second, so many unused leases would delay the
 * expiry of a crashed holder's lock. */
static void revoke_private_lease(struct operation *op, int64_t lease)
{
    (void)call_with_lease(op, &lease_revoke, lease, NULL);
}

static bool has_private_lease(const struct operation *op)
{
    return op->new_lease != 0 && !op->shares_lease;
}

static void stop_sharing_lease(const struct operation *op)
{
    FOR_EACH (struct shared_lease, lease, &op->etcd->shared_leases, link) {
        if (lease->id == op->new_lease)
            lease->n_writes_left = 0;
    }
}

/* Returns whether the request looks up the owner's entry by request->id and returns that entry. */
static bool reads_entry(const struct pawli_ordered_request *request)
{
    return request->op == PAWLI_ORDERED_READ || request->op == PAWLI_ORDERED_CREATE;
}

/* Builds the comparison and the put or delete step for the request's entry. `kind` is the request's
 * own operation, or REMOVE to undo its CREATE. */
static void prepare_write(const struct operation *op, enum pawli_ordered_op kind,
                          struct write *ret_write)
{
    const struct pawli_ordered_request *request = op->request;

    pawli_etcd_keys(op->etcd->root, request->name->text, request->name->len,
                    reads_entry(request) ? request->id : request->entry.key, &ret_write->keys);
    pawli__compare__init(&ret_write->unchanged);
    pawli__put__init(&ret_write->put);
    pawli__delete__init(&ret_write->remove);
    pawli__op__init(&ret_write->step);
    ret_write->unchanged.key = ret_write->put.key = ret_write->remove.key = ret_write->keys.entry;
    ret_write->unchanged.target = PAWLI_ETCD_COMPARE_MOD_REVISION;
    ret_write->unchanged.mod_revision = kind == PAWLI_ORDERED_CREATE ? 0 : request->entry.version;
    ret_write->put.value = pawli_etcd_bytes(request->value != NULL ? request->value : "");
    /* To keep the entry's lease, set ignore_lease instead of passing the lease's id. A write that
     * passes the id needs permission for all keys on that lease, including those of other locks. */
    ret_write->put.lease = op->new_lease;
    ret_write->put.ignore_lease = ret_write->put.lease == 0;
    if (kind == PAWLI_ORDERED_REMOVE)
        ret_write->step.remove = &ret_write->remove;
    else
        ret_write->step.put = &ret_write->put;
}

/* ---- Undoing a CREATE ---- */

/* Returns the key that cancels this operation's CREATE. A CREATE on a shared lease succeeds only
 * while this key is missing, so writing the key stops a delayed CREATE. */
static ProtobufCBinaryData abort_key(const struct operation *op, char ret_key[ABORT_KEY_SIZE])
{
    (void)snprintf(ret_key, ABORT_KEY_SIZE, "%s" PAWLI_RESERVED "aborted-%" PRIx64 "-%" PRIx64,
                   op->etcd->root, (uint64_t)op->new_lease, op->number);
    return pawli_etcd_bytes(ret_key);
}

/* Undoes a CREATE on a shared lease that got no reply. It may have taken effect, or may still reach
 * etcd later, and its entry would block the lock with nobody to release it. One transaction
 * therefore deletes the entry, and writes the abort key, which makes a late CREATE fail. The abort
 * key expires with the lease, and after that the CREATE fails because its lease is gone. */
static void abort_shared_create(struct operation *op)
{
    struct write undo;
    Pawli__Compare value = PAWLI__COMPARE__INIT, lease = PAWLI__COMPARE__INIT;
    Pawli__Compare *conditions[] = { &value, &lease };
    Pawli__Put mark = PAWLI__PUT__INIT;
    Pawli__Op write_mark = PAWLI__OP__INIT, *steps[] = { &write_mark, &undo.step };
    Pawli__Txn txn = PAWLI__TXN__INIT;
    char key[ABORT_KEY_SIZE];

    /* The undo can be delayed as well, and must not delete an entry that has been granted in the
     * meantime. A grant needs another write. Make that write use another lease, so that the undo's
     * comparison of the lease fails. */
    stop_sharing_lease(op);
    prepare_write(op, PAWLI_ORDERED_REMOVE, &undo);
    value.key = lease.key = undo.keys.entry;
    value.target = COMPARE_VALUE;
    value.value = undo.put.value;
    lease.target = COMPARE_LEASE;
    lease.lease = mark.lease = op->new_lease;
    mark.key = abort_key(op, key);
    write_mark.put = &mark;
    txn.compare = conditions;
    txn.success = txn.failure = steps;
    txn.n_compare = txn.n_success = 2;
    txn.n_failure = 1;
    (void)pawli_rpc_call(op->etcd, &pawli_etcd_txn, &txn.base, NULL, op);
}

/* Deletes the entry if the operation's transaction has just created it, and then calls `cb`.
 * Returns false if no request was sent, in which case `cb` does not run. */
static bool remove_new_entry(struct operation *op, pawli_rpc_cb cb)
{
    struct write undo;
    Pawli__Compare *condition = &undo.unchanged;
    Pawli__Op *step = &undo.step;
    Pawli__Txn txn = PAWLI__TXN__INIT;

    if (op->request->op != PAWLI_ORDERED_CREATE || !op->reply->succeeded)
        return false;
    if (has_private_lease(op))
        return call_with_lease(op, &lease_revoke, op->new_lease, cb);
    prepare_write(op, PAWLI_ORDERED_REMOVE, &undo);
    txn.compare = &condition;
    txn.success = &step;
    txn.n_compare = txn.n_success = 1;
    return pawli_rpc_call(op->etcd, &pawli_etcd_txn, &txn.base, cb, op) != NULL;
}

/* ---- Transactions ---- */

/* Fetches the remaining lease time of each holder for an inspection, one request at a time, and
 * then finishes the operation. It is its own callback: the first call has no reply. */
static void collect_ttls(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    const Pawli__LeaseReply *lease = reply;

    /* etcd rounds the TTL down to seconds, and reports -1 after the expiry. Show at least 1 ms. */
    if (lease != NULL)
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
        (void)remove_new_entry(op, NULL);
        finish(op, rc,
               rc == PAWL_EVERSION ? PAWLI_ETCD_OFFSET_KEY " must be a number up to 2^52" : NULL);
    } else if (request->n_entries > 0 && request->n_omitted == 0 && op->entries[0].key[0] == '\0' &&
               (request->id == NULL || op->entries[0].session == 0)) {
        /* The name's range holds keys that are not lock entries, so it belongs to an application.
         * If this request has just created an entry there, remove it before reporting the error:
         * the caller may exit at once, and the entry would stay among those keys. */
        if (!remove_new_entry(op, finish_wrong_type))
            finish_wrong_type(op, 0, NULL, NULL);
    } else {
        if (request->is_inspection)
            op->n_without_ttl =
                pawli_count_holders(op->entries, MIN(request->n_entries, PAWL_INFO_LIST_MAX));
        collect_ttls(op, 0, NULL, NULL);
    }
}

/* Copies the owner's entry from the transaction's reply into the request. The entry is the result
 * of the first step, or of the second if the first has created it. Returns false if the reply is
 * invalid. */
static bool decode_own_entry(struct operation *op)
{
    struct pawli_ordered_request *request = op->request;
    struct pawli_entry *entry = &request->entry;
    size_t at = request->op == PAWLI_ORDERED_CREATE && op->reply->succeeded ? 1 : 0;
    const Pawli__RangeReply *range =
        op->reply->n_replies > at ? op->reply->replies[at]->range : NULL;
    int64_t private_lease = entry->has_private_lease ? entry->session : 0;

    if (has_private_lease(op))
        private_lease = op->new_lease;
    entry->created = 0;
    if (range == NULL || range->n_kvs == 0)
        return range != NULL && request->op == PAWLI_ORDERED_READ;
    if (!pawli_etcd_decode_entry(range->kvs[0], op->prefix_len, entry))
        return false;
    entry->has_private_lease = private_lease != 0 && entry->session == private_lease;
    return true;
}

/* Completes an UPDATE or REMOVE that took effect at `revision`. If the entry has left a lease that
 * only it used, revokes that lease. */
static void finish_write(struct operation *op, int64_t revision)
{
    struct pawli_entry *entry = &op->request->entry;

    if (op->new_lease != 0 || op->request->op == PAWLI_ORDERED_REMOVE) {
        if (entry->has_private_lease)
            revoke_private_lease(op, entry->session);
        entry->session = op->new_lease;
        entry->has_private_lease = has_private_lease(op);
    }
    entry->version = revision;
    op->request->ttl_ms = op->ttl_ms;
    finish(op, 0, NULL);
}

static void fail_transaction(struct operation *op, int error, const char *detail)
{
    bool create = op->request->op == PAWLI_ORDERED_CREATE;

    /* If etcd has refused a write on a shared lease, retry with a lease for this entry alone.
     * Nothing was written, and the shared lease may be the cause: it has expired or was revoked, or
     * the user has lost the permission for one of its other keys. */
    if (op->shares_lease && (error == PAWL_EDEADLINE || error == PAWL_ENOPERM)) {
        if (error == PAWL_EDEADLINE)
            stop_sharing_lease(op);
        op->needs_private_lease = true;
        pawli_list_append(&op->etcd->without_lease, &op->link);
        return;
    }
    /* A transaction that has failed in this client may still reach etcd later. A late CREATE would
     * leave an entry that nobody releases, so make it fail. A late UPDATE moves a held lock to the
     * new lease, so after an UPDATE that lease must not be revoked. */
    if (create && has_private_lease(op))
        revoke_private_lease(op, op->new_lease);
    else if (create && error == PAWL_EINDETERMINATE)
        abort_shared_create(op);
    finish(op, error, detail);
}

static void on_transaction(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    struct pawli_ordered_request *request = op->request;

    op->reply = reply;
    if (result == 0 && op->reply->header == NULL)
        result = PAWL_EINDETERMINATE;
    if (result < 0) {
        fail_transaction(op, result, detail);
        return;
    }
    if (op->reply->succeeded)
        request->ttl_ms = op->ttl_ms;
    else if (has_private_lease(op))
        revoke_private_lease(op, op->new_lease);

    if (reads_entry(request) && !decode_own_entry(op))
        finish(op, PAWL_EINDETERMINATE, NULL);
    else if (request->wants_list)
        finish_list(op);
    else if (reads_entry(request))
        finish(op, 0, NULL);
    else if (!op->reply->succeeded)
        finish(op, PAWLI_ENTRY_CHANGED, NULL);
    else
        finish_write(op, op->reply->header->revision);
}

/* Sends a request as one transaction. As needed, it writes the entry, reads the entry, and lists
 * the queue. If the entry's version has changed, only the reads run. Returns false if the call
 * could not be queued. */
static bool send_transaction(struct operation *op)
{
    const struct pawli_ordered_request *request = op->request;
    bool writes = request->op != PAWLI_ORDERED_READ && request->op != PAWLI_ORDERED_LIST;
    struct write write;
    Pawli__Compare not_aborted = PAWLI__COMPARE__INIT, *conditions[2];
    Pawli__Range own = PAWLI__RANGE__INIT, list = PAWLI__RANGE__INIT, offset = PAWLI__RANGE__INIT;
    Pawli__Op read_own = PAWLI__OP__INIT, read_list = PAWLI__OP__INIT;
    Pawli__Op read_offset = PAWLI__OP__INIT, *steps[4];
    Pawli__Txn txn = PAWLI__TXN__INIT;
    char key[ABORT_KEY_SIZE];

    prepare_write(op, request->op, &write);
    op->prefix_len = write.keys.first.len;
    txn.compare = conditions;
    txn.success = steps;
    if (writes) {
        conditions[txn.n_compare++] = &write.unchanged;
        steps[txn.n_success++] = &write.step;
    }
    if (request->op == PAWLI_ORDERED_CREATE && op->shares_lease) {
        not_aborted.target = PAWLI_ETCD_COMPARE_MOD_REVISION;
        not_aborted.key = abort_key(op, key);
        conditions[txn.n_compare++] = &not_aborted;
    }
    if (reads_entry(request)) {
        own.key = write.keys.entry;
        read_own.range = &own;
        steps[txn.n_success++] = &read_own;
    }
    if (request->wants_list) {
        list.key = write.keys.first;
        list.range_end = write.keys.end;
        list.min_create_revision = request->list_from;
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

static void send_alone(struct operation *op)
{
    if (!send_transaction(op))
        finish(op, PAWL_ENOMEM, NULL);
}

/* ---- Batches of renewals ---- */

/* Returns whether the renewals of a failed batch are worth retrying one by one: the error may be
 * due to a single entry or lease, or to the size of the batch. */
static bool may_succeed_alone(int error)
{
    return error == PAWL_ENOPERM || error == PAWL_ESERVER || error == PAWL_ENOTREADY ||
           error == PAWL_EDEADLINE;
}

/* Handles the reply to a batch of renewals, of which etcd applies all or none. One entry that has
 * changed or is refused must not keep the other locks from being renewed, so each renewal is then
 * sent again alone. */
static void on_batch(void *arg, int result, void *reply, const char *detail)
{
    struct pawli_list *batch = arg;
    const Pawli__TxnReply *txn = reply;
    struct operation *op;

    if (result == 0 && txn->header == NULL)
        result = PAWL_EINDETERMINATE;
    while ((op = PAWLI_LIST_POP(batch, struct operation, link)) != NULL) {
        if (result == 0 && txn->succeeded)
            finish_write(op, txn->header->revision);
        else if (result == 0 || may_succeed_alone(result))
            send_alone(op);
        else
            fail_transaction(op, result, detail);
    }
    pawli_grpc_free_reply(reply);
    free(batch);
}

/* Sends up to BATCH_MAX waiting renewals in one transaction. If it cannot allocate the batch, it
 * returns false and leaves them waiting. */
static bool send_batch(struct pawli_etcd *etcd)
{
    struct pawli_list *batch = malloc(sizeof *batch);
    struct write *writes = malloc(BATCH_MAX * sizeof *writes);
    Pawli__Compare *conditions[BATCH_MAX];
    Pawli__Op *steps[BATCH_MAX];
    Pawli__Txn txn = PAWLI__TXN__INIT;
    struct operation *op;
    size_t n = 0;

    if (batch == NULL || writes == NULL) {
        free(batch);
        free(writes);
        return false;
    }
    pawli_list_init(batch);
    while (n < BATCH_MAX &&
           (op = PAWLI_LIST_POP(&etcd->renewals, struct operation, link)) != NULL) {
        pawli_list_append(batch, &op->link);
        prepare_write(op, PAWLI_ORDERED_UPDATE, &writes[n]);
        conditions[n] = &writes[n].unchanged;
        steps[n] = &writes[n].step;
        n++;
    }
    txn.compare = conditions;
    txn.success = steps;
    txn.n_compare = txn.n_success = n;
    if (pawli_rpc_call(etcd, &pawli_etcd_txn, &txn.base, on_batch, batch) == NULL)
        on_batch(batch, PAWL_ENOMEM, NULL, NULL);
    free(writes);
    return true;
}

static void send_renewals(struct pawli_etcd *etcd)
{
    while (!pawli_list_empty(&etcd->renewals)) {
        bool is_last = etcd->renewals.next == etcd->renewals.prev;

        if (is_last || !send_batch(etcd))
            send_alone(PAWLI_LIST_POP(&etcd->renewals, struct operation, link));
    }
}

/* ---- Leases ---- */

static int64_t new_lease_ms(const struct operation *op)
{
    return effective_lease_ms(&op->etcd->ordered, 0, op->request->lease_ms);
}

/* Continues a write once it has its lease. An UPDATE joins the next batch. A CREATE is sent alone,
 * because entries that one transaction creates have the same creation revision, and so would have
 * the same fencing token and no order. */
static void send_with_lease(struct operation *op, int64_t lease)
{
    op->new_lease = lease;
    if (op->request->op == PAWLI_ORDERED_UPDATE)
        pawli_list_append(&op->etcd->renewals, &op->link);
    else
        send_alone(op);
}

static bool request_lease(struct operation *op, pawli_rpc_cb cb, void *arg)
{
    Pawli__LeaseGrant grant = PAWLI__LEASE_GRANT__INIT;

    grant.ttl = new_lease_ms(op) / 1000;
    return pawli_rpc_call(op->etcd, &lease_grant, &grant.base, cb, arg) != NULL;
}

/* Checks the reply to LeaseGrant, and frees it. Returns 0 and sets *ret_id, or returns an error. A
 * lease that is shorter than `lease_ms` is an error. */
static int decode_lease(int result, Pawli__LeaseReply *reply, int64_t lease_ms, int64_t *ret_id)
{
    if (result == 0 && (reply->id == 0 || reply->ttl < lease_ms / 1000))
        result = PAWL_EPROTOCOL;
    *ret_id = result == 0 ? reply->id : 0;
    pawli_grpc_free_reply(reply);
    return result;
}

static void on_private_lease(void *arg, int result, void *reply, const char *detail)
{
    struct operation *op = arg;
    int64_t id;

    result = decode_lease(result, reply, new_lease_ms(op), &id);
    if (result < 0)
        finish(op, result, detail);
    else
        send_with_lease(op, id);
}

static void on_shared_lease(void *arg, int result, void *reply, const char *detail)
{
    struct shared_lease *lease = arg;
    struct operation *op;

    result = decode_lease(result, reply, lease->lease_ms, &lease->id);
    if (result < 0)
        lease->n_writes_left = 0;
    while ((op = PAWLI_LIST_POP(&lease->waiting, struct operation, link)) != NULL) {
        if (result < 0)
            finish(op, result, detail);
        else
            send_with_lease(op, lease->id);
    }
}

static bool accepts_entries(const struct shared_lease *lease)
{
    int64_t sharing_ns = lease->lease_ms * PAWLI_NS_PER_MS / PAWLI_LEASE_SHARING_DIVISOR;

    return lease->n_writes_left > 0 && pawli_boot_ns() - lease->sent_ns < sharing_ns;
}

/* Asks etcd for a lease that several entries can share. Returns NULL if out of memory. The caller
 * must add an operation to lease->waiting, which keeps the struct from being freed before the
 * reply. */
static struct shared_lease *request_shared_lease(struct operation *op)
{
    struct shared_lease *lease = malloc(sizeof *lease);

    if (lease == NULL || !request_lease(op, on_shared_lease, lease)) {
        free(lease);
        return NULL;
    }
    pawli_freeze_sample(op->etcd->ordered.env->freeze);
    *lease = (struct shared_lease){ .lease_ms = new_lease_ms(op),
                                    .sent_ns = pawli_boot_ns(),
                                    .n_writes_left = WRITES_PER_LEASE_MAX };
    pawli_list_init(&lease->waiting);
    pawli_list_append(&op->etcd->shared_leases, &lease->link);
    return lease;
}

/* Returns a shared lease for the write, or NULL if the write needs a lease of its own. Also frees
 * the records of shared leases that accept no more entries. */
static struct shared_lease *find_or_request_shared_lease(struct operation *op)
{
    struct pawli_etcd *etcd = op->etcd;
    size_t n_open = 0;

    if (!op->request->may_share_lease || op->needs_private_lease)
        return NULL;
    FOR_EACH_SAFE (struct shared_lease, lease, &etcd->shared_leases, link) {
        if (accepts_entries(lease)) {
            if (pawli_ordered_can_share_lease(&etcd->ordered, op->request, lease->sent_ns,
                                              lease->lease_ms))
                return lease;
            n_open++;
        } else if (pawli_list_empty(&lease->waiting)) {
            pawli_list_remove(&lease->link);
            free(lease);
        }
    }
    return n_open < OPEN_LEASES_MAX ? request_shared_lease(op) : NULL;
}

static void assign_lease(struct operation *op)
{
    struct shared_lease *lease = find_or_request_shared_lease(op);

    op->ttl_ms = new_lease_ms(op);
    op->shares_lease = lease != NULL;
    if (lease == NULL) {
        if (!request_lease(op, on_private_lease, op))
            finish(op, PAWL_ENOMEM, NULL);
        return;
    }
    lease->n_writes_left--;
    if (lease->sent_ns < op->submitted_ns)
        op->ttl_ms -= (op->submitted_ns - lease->sent_ns + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS;
    if (lease->id == 0)
        pawli_list_append(&lease->waiting, &op->link);
    else
        send_with_lease(op, lease->id);
}

/* Assigns leases to the waiting writes, and sends the renewals in batches. It runs at the end of a
 * loop iteration, so a lease that it requests is recent enough for all writes of that iteration. */
static void queue_waiting_operations(struct pawli_etcd *etcd)
{
    struct operation *op;

    while ((op = PAWLI_LIST_POP(&etcd->without_lease, struct operation, link)) != NULL)
        assign_lease(op);
    send_renewals(etcd);
}

static int submit(struct pawli_ordered_store *store, struct pawli_ordered_request *request)
{
    struct operation *op = calloc(1, sizeof *op);

    if (op == NULL)
        return PAWL_ENOMEM;
    op->etcd = pawli_etcd_of(&store->base);
    op->request = request;
    op->number = op->etcd->n_operations++;
    op->submitted_ns = pawli_boot_ns();
    if (request->op == PAWLI_ORDERED_CREATE ||
        (request->op == PAWLI_ORDERED_UPDATE && request->lease_ms > 0)) {
        pawli_list_append(&op->etcd->without_lease, &op->link);
    } else if (!send_transaction(op)) {
        free(op);
        return PAWL_ENOMEM;
    }
    return 0;
}

/* ---- The backend ---- */

static const struct pawli_ordered_transport transport = {
    .foreign_layout = "etcd",
    .entries_expire = true,
    .watches_queue = true,
    .anchor_depth = ANCHOR_DEPTH,
    .submit = submit,
    .watch = pawli_etcd_watch,
    .unwatch = pawli_etcd_unwatch,
    .effective_lease_ms = effective_lease_ms,
};

static void etcd_close(struct pawli_store *store)
{
    struct pawli_etcd *etcd = pawli_etcd_of(store);
    struct shared_lease *lease;
    struct operation *op;

    pawli_ordered_close(&etcd->ordered);
    pawli_channel_close(etcd);
    pawli_list_splice(&etcd->without_lease, &etcd->renewals);
    while ((op = PAWLI_LIST_POP(&etcd->without_lease, struct operation, link)) != NULL)
        finish(op, PAWL_ECLOSED, NULL);
    while ((lease = PAWLI_LIST_POP(&etcd->shared_leases, struct shared_lease, link)) != NULL)
        free(lease);
    free(etcd);
}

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
    etcd->ordered.base.has_costly_renewals = true;
    etcd->ordered.base.reorders_acquires = true;
    pawli_list_init(&etcd->shared_leases);
    pawli_list_init(&etcd->without_lease);
    pawli_list_init(&etcd->renewals);
    pawli_list_init(&etcd->watches);
    if (path_len > 0)
        (void)snprintf(etcd->root, sizeof etcd->root, "/%.*s/", (int)path_len, url->path);
    (void)snprintf(etcd->offset_key, sizeof etcd->offset_key, "%s" PAWLI_ETCD_OFFSET_KEY,
                   etcd->root);
    rc = pawli_channel_open(etcd, url);
    if (rc < 0)
        etcd_close(&etcd->ordered.base);
    else
        *ret_store = &etcd->ordered.base;
    return rc;
}

static bool etcd_is_idle(const struct pawli_store *store)
{
    const struct pawli_etcd *etcd = pawli_etcd_of(store);

    return etcd->state == PAWLI_CHANNEL_UP && etcd->n_unary == 0 &&
           pawli_list_empty(&etcd->without_lease) && pawli_list_empty(&etcd->renewals) &&
           pawli_list_empty(&etcd->queued) && pawli_list_empty(&etcd->watches);
}

static void etcd_flush(struct pawli_store *store)
{
    queue_waiting_operations(pawli_etcd_of(store));
    pawli_channel_flush(store);
}

const struct pawli_backend pawli_etcd_backend = {
    .name = "etcd",
    .open = etcd_open,
    .start = pawli_channel_start,
    .flush = etcd_flush,
    .is_idle = etcd_is_idle,
    .close = etcd_close,
    .list = pawli_etcd_list,
    .diagnose = pawli_etcd_diagnose,
    .init = pawli_etcd_init,
    PAWLI_ORDERED_FUNCTIONS,
};
