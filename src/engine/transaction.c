/* Keeps, confirms and releases the handles of a transaction. See transaction.h. */
#include "engine/transaction.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/operation.h"
#include "engine/release.h"
#include "engine/turn.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* Database libraries report a commit through synchronous events, so this wait blocks a thread of
 * the application's pool. A store that is slower loses no lock: the lease is then trusted as it is
 * for any other lock, and the releases continue in the background. */
#define WAIT_MS 500
/* The most inspections that one confirmation has in flight, so that it does not delay renewals. */
#define INSPECTIONS_MAX 64

/* A transaction's claim on one handle. */
struct claim {
    struct pawli_list link; /* in transaction->claims */
    struct pawl_lock *lock;
    size_t n_names;
    struct pawli_kept_name names[]; /* only those that the transaction did not keep before */
};

/* A confirmation or an end, which waits for several replies of the store. */
struct wait {
    struct pawli_operation op;
    struct pawli_list link; /* in client->transaction_waits, until all replies have arrived */
    struct pawli_timer timer;
    int64_t deadline_ns;
    size_t n_pending;
    bool has_released; /* it has asked the store for a release */
};

/* The application's release of a kept handle. It is allocated early, so that it cannot fail. */
struct pawli_take_over {
    struct pawli_operation op;
    struct pawl_lock *lock;
};

struct transaction {
    struct pawl_transaction base;
    struct wait end;
};

struct pawl_transaction *pawli_transaction_new(struct pawl_client *client)
{
    struct transaction *created = malloc(sizeof *created);

    if (created == NULL)
        return NULL;
    *created = (struct transaction){
        .base = { .refs = 1, .client = pawli_client_ref(client), .mutex = PAWLI_MUTEX_INIT }
    };
    pawli_list_init(&created->base.claims);
    return &created->base;
}

/* ---- Keep ---- */

static bool is_kept_locked(const struct pawl_transaction *transaction,
                           const struct pawli_part *part)
{
    FOR_EACH_WITH_HASH (struct pawli_kept_name, name, &transaction->names, part->hold.name->hash,
                        node) {
        const struct pawli_part *kept = name->part;

        if (kept->lease == part->lease &&
            (kept->hold.mode == part->hold.mode || kept->hold.mode == PAWL_MODE_EXCLUSIVE))
            return true;
    }
    return false;
}

static bool add_claim(struct pawl_lock *lock)
{
    unsigned n = atomic_load(&lock->n_claims);

    while (n > 0 && !atomic_compare_exchange_weak(&lock->n_claims, &n, n + 1))
        continue;
    return n > 0;
}

/* Lists the claim's names in the transaction. Only the first can fail, for lack of memory. */
static int claim_locked(struct pawl_transaction *transaction, struct claim *claim)
{
    struct pawl_lock *lock = claim->lock;

    if (transaction->has_ended)
        return PAWL_ALREADY_COMPLETED;
    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_kept_name *name = &claim->names[claim->n_names];

        if (is_kept_locked(transaction, lock->parts[i]))
            continue;
        name->part = lock->parts[i];
        if (pawli_map_add(&transaction->names, &name->node, name->part->hold.name->hash) < 0)
            return PAWL_ENOMEM;
        claim->n_names++;
    }
    /* Otherwise a loop that locks one name would add a hold with every pass. */
    if (claim->n_names == 0)
        return PAWL_STILL_HELD;
    if (!add_claim(lock)) {
        for (size_t i = 0; i < claim->n_names; i++)
            pawli_map_remove(&transaction->names, &claim->names[i].node);
        return PAWL_ENOTHELD;
    }
    pawli_handle_ref(lock);
    pawli_list_append(&transaction->claims, &claim->link);
    return 0;
}

/* Wakes the acquires that wait for a handle's names. */
struct wakeup {
    struct pawli_task task;
    struct pawl_lock *lock;
    struct pawl_transaction *transaction;
};

static void wake_waiters(const struct pawl_lock *lock, const struct pawl_transaction *transaction)
{
    for (size_t i = 0; i < lock->n_parts; i++)
        pawli_turns_wake(lock->client, lock->parts[i]->hold.name, transaction);
}

static void on_kept(struct pawli_task *task)
{
    struct wakeup *wakeup = PAWLI_CONTAINER(task, struct wakeup, task);

    wake_waiters(wakeup->lock, wakeup->transaction);
    pawli_handle_unref(wakeup->lock);
    pawli_transaction_unref(wakeup->transaction);
    free(wakeup);
}

/* A minimum hold time must reject a duplicate, even one from the same transaction. */
static void apply_min_hold(const struct pawl_lock *lock)
{
    const struct pawli_part *part = lock->parts[0];
    int64_t end_ns = lock->acquire.min_hold_end_ns;

    if (end_ns > part->lease->turn.min_hold_end_ns)
        part->lease->turn.min_hold_end_ns = end_ns;
}

static bool prepare_take_over(struct pawl_lock *lock)
{
    struct pawli_take_over *created = calloc(1, sizeof *created), *earlier = NULL;

    if (created == NULL)
        return false;
    created->lock = lock;
    if (!atomic_compare_exchange_strong(&lock->take_over, &earlier, created))
        free(created);
    return true;
}

int pawli_transaction_keep(struct pawl_transaction *transaction, struct pawl_lock *lock,
                           unsigned flags)
{
    struct claim *claim = calloc(1, sizeof *claim + lock->n_parts * sizeof *claim->names);
    struct wakeup *wakeup = malloc(sizeof *wakeup);
    int rc = PAWL_ENOMEM;

    if (claim != NULL && wakeup != NULL && prepare_take_over(lock)) {
        claim->lock = lock;
        for (size_t i = 0; i < lock->n_parts; i++)
            lock->parts[i]->lease->turn.was_kept = true;
        if ((flags & PAWL_KEEP_WORKING) != 0)
            lock->goes_on_working = true;
        else
            apply_min_hold(lock);
        pawli_mutex_lock(&transaction->mutex);
        rc = claim_locked(transaction, claim);
        pawli_mutex_unlock(&transaction->mutex);
    }
    if (rc != 0)
        free(claim);
    if (rc != 0 || transaction->n_acquires == 0) {
        free(wakeup);
        return rc;
    }
    *wakeup = (struct wakeup){ .task.run = on_kept,
                               .lock = pawli_handle_ref(lock),
                               .transaction = pawli_transaction_ref(transaction) };
    pawli_client_post(lock->client, &wakeup->task);
    return 0;
}

static void take_over(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawli_take_over, op.start)->lock;
    int result = PAWL_STILL_HELD;

    wake_waiters(lock, NULL);
    for (size_t i = 0; i < lock->n_parts; i++)
        if (pawli_lease_loss(lock->parts[i]->lease) != 0)
            result = pawli_lease_loss(lock->parts[i]->lease);
    pawli_operation_end(&lock->take_over->op, result, NULL);
}

static void take_over_cleanup(struct pawli_operation *op)
{
    pawli_handle_unref(PAWLI_CONTAINER(op, struct pawli_take_over, op)->lock);
}

struct pawli_operation *pawli_transaction_release_op(struct pawl_lock *lock)
{
    if (atomic_exchange(&lock->has_ended, true))
        return NULL;
    if (atomic_fetch_sub(&lock->n_claims, 1) == 1)
        return pawli_handle_release_op(lock, false);
    if (!lock->goes_on_working)
        pawli_handle_keep(lock);
    pawli_operation_init(&pawli_handle_ref(lock)->take_over->op, lock->client, take_over,
                         take_over_cleanup);
    return &lock->take_over->op;
}

/* ---- Waiting for the store ---- */

int64_t pawli_transaction_wait_ms(const struct pawl_client *client)
{
    return client->is_default.release_timeout ? WAIT_MS
                                              : MAX(WAIT_MS, client->opts.release_timeout_ms);
}

static void on_deadline(struct pawli_timer *timer)
{
    (void)pawli_operation_finish(&PAWLI_CONTAINER(timer, struct wait, timer)->op, 0, NULL);
}

/* Begins a wait that has one pending reply, for which the caller must call on_reply().
 *
 * The waits of a client share the deadline of the oldest one that still lacks a reply. If each had
 * its own, the commits during a stall of the store would keep all threads of a pool blocked. */
static void begin_wait(struct wait *wait)
{
    struct pawl_client *client = wait->op.client;
    int64_t shared_ns;

    wait->n_pending = 1;
    wait->deadline_ns = pawli_after_ns(pawli_transaction_wait_ms(client));
    wait->timer.fire = on_deadline;
    pawli_list_append(&client->transaction_waits, &wait->link);
    shared_ns = PAWLI_CONTAINER(client->transaction_waits.next, struct wait, link)->deadline_ns;
    if (shared_ns > pawli_boot_ns())
        pawli_loop_timer_set(client->loop, &wait->timer, shared_ns);
    else
        on_deadline(&wait->timer);
}

/* The store replies, so a late wait concerns only a part of it, such as one shard. */
static void forget_late_waits(struct pawl_client *client)
{
    FOR_EACH_SAFE (struct wait, wait, &client->transaction_waits, link) {
        if (wait->deadline_ns > pawli_boot_ns())
            break;
        pawli_list_remove(&wait->link);
    }
}

static void on_reply(void *arg)
{
    struct wait *wait = arg;

    if (--wait->n_pending > 0)
        return;
    if (wait->has_released && wait->deadline_ns > pawli_boot_ns())
        forget_late_waits(wait->op.client);
    pawli_list_remove(&wait->link);
    pawli_loop_timer_clear(wait->op.client->loop, &wait->timer);
    pawli_operation_end(&wait->op, 0, NULL);
}

/* ---- Confirm ---- */

struct inspection {
    struct pawli_query query;
    struct confirmation *confirmation;
    struct pawli_part *part;
};

struct confirmation {
    struct wait wait;
    struct pawli_list *claim_link; /* the claim that has the next name to inspect */
    size_t name_index;
    size_t n_inspections;
    struct inspection inspections[];
};

bool pawli_info_may_hold(const struct pawl_lock_info *info, uint64_t token)
{
    for (size_t i = 0; i < info->holders_len; i++)
        if (info->holders[i]->token == token)
            return !info->holders[i]->in_transaction;
    return info->n_holders > info->holders_len;
}

/* Returns a reference to the part that the confirmation inspects next, or NULL. */
static struct pawli_part *next_part(struct confirmation *confirmation)
{
    struct pawl_transaction *transaction = confirmation->wait.op.transaction;
    struct pawli_part *part = NULL;

    pawli_mutex_lock(&transaction->mutex);
    if (confirmation->claim_link == NULL)
        confirmation->claim_link = transaction->claims.next;
    if (!transaction->has_ended && confirmation->claim_link != &transaction->claims) {
        struct claim *claim = PAWLI_CONTAINER(confirmation->claim_link, struct claim, link);

        part = pawli_part_ref(claim->names[confirmation->name_index].part);
        if (++confirmation->name_index == claim->n_names) {
            confirmation->claim_link = claim->link.next;
            confirmation->name_index = 0;
        }
    }
    pawli_mutex_unlock(&transaction->mutex);
    return part;
}

static void on_inspected(struct pawli_query *query, int result, const char *detail);

static void inspect_next(struct inspection *inspection)
{
    struct wait *wait = &inspection->confirmation->wait;
    struct pawl_client *client = wait->op.client;

    if (wait->op.done || client->stopped)
        return;
    inspection->part = next_part(inspection->confirmation);
    if (inspection->part == NULL)
        return;
    inspection->query = (struct pawli_query){ .kind = PAWLI_QUERY_INSPECT,
                                              .name = inspection->part->hold.name,
                                              .expects_no_waiters = true,
                                              .done = on_inspected };
    wait->n_pending++;
    if (client->backend->query(client->store, &inspection->query) < 0) {
        wait->n_pending--;
        pawli_part_unref(inspection->part);
    }
}

static void on_inspected(struct pawli_query *query, int result, const char *detail)
{
    struct inspection *inspection = PAWLI_CONTAINER(query, struct inspection, query);
    struct pawli_part *part = inspection->part;

    (void)detail;
    if (result == 0 && !pawli_info_may_hold(query->info, part->lease->token))
        result = PAWL_ENOTLOCKED;
    if (result == PAWL_ENOTLOCKED && pawli_lease_is_live(part->lease))
        pawli_lease_lose(part, PAWL_ELOST_TAKEN);
    pawl_lock_info_free(query->info);
    pawli_part_unref(part);
    if (result == 0)
        inspect_next(inspection);
    on_reply(&inspection->confirmation->wait);
}

static int start_confirmation(struct pawli_operation *op)
{
    struct confirmation *confirmation = PAWLI_CONTAINER(op, struct confirmation, wait.op);

    begin_wait(&confirmation->wait);
    for (size_t i = 0; i < confirmation->n_inspections; i++) {
        confirmation->inspections[i].confirmation = confirmation;
        inspect_next(&confirmation->inspections[i]);
    }
    on_reply(&confirmation->wait);
    return 0;
}

static void wait_cleanup(struct pawli_operation *op)
{
    pawli_transaction_unref(op->transaction);
}

struct pawli_operation *pawli_transaction_confirm_op(struct pawl_transaction *transaction)
{
    struct confirmation *confirmation;
    size_t n;

    pawli_mutex_lock(&transaction->mutex);
    n = MIN(transaction->names.n, INSPECTIONS_MAX);
    pawli_mutex_unlock(&transaction->mutex);
    confirmation = pawli_operation_new(transaction->client,
                                       sizeof *confirmation + n * sizeof(struct inspection),
                                       start_confirmation, wait_cleanup);
    if (confirmation == NULL)
        return NULL;
    confirmation->n_inspections = n;
    confirmation->wait.op.transaction = pawli_transaction_ref(transaction);
    confirmation->wait.op.timeout_result = 0;
    return &confirmation->wait.op;
}

int pawli_transaction_check(struct pawl_transaction *transaction,
                            int (*check)(struct pawl_lock *lock))
{
    struct pawl_lock *worst = NULL;
    int rc = 0;

    pawli_mutex_lock(&transaction->mutex);
    FOR_EACH (struct claim, claim, &transaction->claims, link) {
        int state = check(claim->lock);

        if (state != 0 && (rc == 0 || state < rc)) {
            rc = state;
            worst = claim->lock;
        }
    }
    if (worst != NULL)
        rc = check(worst); /* sets the error detail */
    if (transaction->has_ended)
        rc = pawli_fail(PAWL_ENOTHELD, "the transaction has ended");
    pawli_mutex_unlock(&transaction->mutex);
    return rc;
}

/* ---- End ---- */

static void drop_claim(struct claim *claim, struct wait *end)
{
    struct pawl_lock *lock = claim->lock;
    struct pawli_operation *release =
        atomic_fetch_sub(&lock->n_claims, 1) == 1 ? pawli_handle_release_op(lock, false) : NULL;

    if (release != NULL) {
        end->n_pending++;
        end->has_released = true;
        lock->release.on_done = on_reply;
        lock->release.on_done_arg = end;
        release->start.run(&release->start);
    }
    pawli_handle_unref(lock);
    free(claim);
}

static void start_end(struct pawli_task *task)
{
    struct wait *end = PAWLI_CONTAINER(task, struct wait, op.start);
    struct pawl_transaction *transaction = end->op.transaction;
    struct pawli_list claims;
    struct claim *claim;

    pawli_list_init(&claims);
    pawli_mutex_lock(&transaction->mutex);
    pawli_list_splice(&claims, &transaction->claims);
    pawli_mutex_unlock(&transaction->mutex);
    begin_wait(end);
    while ((claim = PAWLI_LIST_POP(&claims, struct claim, link)) != NULL)
        drop_claim(claim, end);
    on_reply(end);
}

struct pawli_operation *pawli_transaction_end_op(struct pawl_transaction *transaction)
{
    struct wait *end = &PAWLI_CONTAINER(transaction, struct transaction, base)->end;
    bool had_ended;

    pawli_mutex_lock(&transaction->mutex);
    had_ended = transaction->has_ended;
    transaction->has_ended = true;
    pawli_mutex_unlock(&transaction->mutex);
    if (had_ended)
        return NULL;
    pawli_operation_init(&end->op, transaction->client, start_end, wait_cleanup);
    end->op.transaction = pawli_transaction_ref(transaction);
    end->op.timeout_result = 0;
    return &end->op;
}
