/* The public functions for lock handles. */
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <pawl.h>

#include "core/detached_text.h"
#include "core/options.h"
#include "core/result.h"
#include "engine/acquire.h"
#include "engine/context.h"
#include "engine/eager.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/multi_key.h"
#include "engine/operation.h"
#include "engine/release.h"
#include "engine/transaction.h"
#include "engine/turn.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/list.h"

/* ---- Acquire ---- */

static int check_mode(const struct pawl_client *client, const struct pawl_lock_options *opts)
{
    if (opts->mode != PAWL_MODE_SEMAPHORE && opts->limit != 0)
        return pawli_fail(PAWL_EINVAL, "limit=%d: only a semaphore has a limit", opts->limit);
    switch (opts->mode) {
    case PAWL_MODE_EXCLUSIVE:
        return 0;
    case PAWL_MODE_SHARED:
        return pawli_client_require(client, PAWL_CAP_SHARED, "shared locks");
    case PAWL_MODE_SEMAPHORE:
        if (opts->limit < 1 || opts->limit > PAWL_LIMIT_MAX)
            return pawli_fail(PAWL_ERANGE, "limit=%d: must be 1 to %d", opts->limit,
                              PAWL_LIMIT_MAX);
        return pawli_client_require(client, PAWL_CAP_SEMAPHORE, "semaphores");
    }
    return pawli_fail(PAWL_EINVAL, "mode=%d: must be exclusive, shared or semaphore",
                      (int)opts->mode);
}

static int check_min_hold(const struct pawl_client *client, int64_t min_hold_ms)
{
    if (min_hold_ms == 0)
        return 0;
    if (min_hold_ms < 0 || min_hold_ms > PAWL_MAX_HOLD_MAX_MS)
        return pawli_fail(PAWL_ERANGE, "minimum hold time of %lld ms: must be 0 to %lld ms",
                          (long long)min_hold_ms, (long long)PAWL_MAX_HOLD_MAX_MS);
    return pawli_client_require(client, PAWL_CAP_MIN_HOLD, "a minimum hold time");
}

static int check_enclosing(const struct pawl_client *client, const struct pawl_lock_options *opts)
{
    for (size_t i = 0; i < opts->n_transactions; i++)
        if (opts->transactions == NULL || opts->transactions[i] == NULL ||
            opts->transactions[i]->client != client)
            return pawli_fail(PAWL_EINVAL, "a transaction is NULL, or belongs to another client");
    for (size_t i = 0; i < opts->n_outer; i++)
        if (opts->outer == NULL || opts->outer[i] == NULL || opts->outer[i]->client != client)
            return pawli_fail(PAWL_EINVAL, "an outer handle is NULL, or belongs to another client");
    return 0;
}

/* Limits *lease_ms to the store's recovery period. After a data loss, the store grants no locks for
 * that period, which is safe only if all old leases end within it. A lock that is renewed works
 * just as well with the shorter lease. One with PAWL_NO_RENEW would end before the caller expects
 * it, so it is refused. */
static int cap_lease(struct pawl_client *client, unsigned flags, int64_t *lease_ms)
{
    if (client->max_lease_ms == 0 || *lease_ms <= client->max_lease_ms)
        return 0;
    if ((flags & PAWL_NO_RENEW) != 0)
        return pawli_fail(
            PAWL_ERANGE,
            "lease of %lld ms: without renewal, it must not exceed the URL's recovery_period of %lld ms",
            (long long)*lease_ms, (long long)client->max_lease_ms);
    if (!atomic_exchange(&client->warned_lease_cap, true))
        pawli_log(&client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_LEASE_SHORTENED,
                  "a lease of %lld ms is shortened to the recovery_period of %lld ms",
                  (long long)*lease_ms, (long long)client->max_lease_ms);
    *lease_ms = client->max_lease_ms;
    return 0;
}

/* Frees a handle whose acquire has not started, and returns PAWL_ENOMEM. */
static int discard_without_memory(struct pawl_lock *lock)
{
    pawli_operation_unref(&lock->acquire_op);
    pawli_handle_unref(lock);
    return pawli_fail(PAWL_ENOMEM, "out of memory");
}

static int prepare_acquire(struct pawl_client *client, const char *const *names, size_t n_names,
                           const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    struct pawl_lock_options all;
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    rc = pawli_lock_options_read(opts, &client->opts, &all);
    if (rc < 0)
        return rc;
    if (names == NULL || n_names < 1 || n_names > PAWL_NAMES_MAX)
        return pawli_fail(PAWL_EINVAL, "%zu names: a lock must have 1 to %d names",
                          names == NULL ? 0 : n_names, PAWL_NAMES_MAX);
    if (n_names > 1 && all.min_hold_ms != 0)
        return pawli_fail(PAWL_ENOTSUP, "a multi-key lock does not support a minimum hold time");
    rc = check_mode(client, &all);
    if (rc == 0)
        rc = check_min_hold(client, all.min_hold_ms);
    if (rc == 0)
        rc = check_enclosing(client, &all);
    if (rc == 0)
        rc = cap_lease(client, all.flags, &all.lease_ms);
    if (rc < 0)
        return rc;
    if (all.on_event != NULL && pawli_callback_thread_start(&client->event_thread) < 0)
        return pawli_fail(PAWL_ESYSTEM, "the event thread could not be started");
    rc = pawli_handle_new(client, names, n_names, &all, ret_lock);
    if (rc < 0)
        return rc;
    (*ret_lock)->has_default_lease = opts == NULL || opts->lease_ms == 0;
    if ((*ret_lock)->n_parts > 1 && pawli_multi_key_prepare(*ret_lock) < 0)
        return discard_without_memory(*ret_lock);
    return 0;
}

/* Completes an acquire on the application's thread: returns the handle in *ret_lock, or frees it
 * and returns an error. The lock is checked again, because it may have been lost, or the client
 * closed, between the grant and this call. */
static int deliver_handle(struct pawl_lock *lock, int result, struct pawl_lock **ret_lock)
{
    if (result != 0) {
        pawli_handle_unref(lock);
        return result;
    }
    /* If the kept lock had been deleted, the store has made a new grant instead of a re-entry. */
    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_lease *entered = lock->parts[i]->turn.entered;

        if (entered != NULL && pawli_lease_loss(entered) != 0) {
            result = pawli_lease_status(entered, pawli_lease_loss(entered));
            pawl_lock_free(lock);
            return result;
        }
    }
    result = pawl_lock_check(lock);
    /* The application does not have the handle yet, so only closing the client can have released
     * it. */
    if (result == PAWL_ENOTHELD)
        result = pawli_client_check(lock->client);
    if (pawl_is_lost(result) && result != PAWL_ELOST_FENCED)
        result = pawli_fail(PAWL_EINDETERMINATE, "the grant ended before it was delivered; %s",
                            pawl_strerror(result));
    if (pawli_is_error(result) || result == PAWL_ELOST_FENCED) {
        pawl_lock_free(lock);
        return result;
    }
    for (size_t i = 0; i < lock->n_parts; i++)
        atomic_store_explicit(&lock->parts[i]->delivered, true, memory_order_release);
    /* Set the caller's variable before enabling events, because the event callback may read it. */
    *ret_lock = lock;
    pawli_events_open(&lock->events);
    return 0;
}

int pawl_lock_acquire(struct pawl_client *client, const char *name,
                      const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    return pawl_lock_acquire_many(client, &name, 1, opts, ret_lock);
}

int pawl_lock_acquire_many(struct pawl_client *client, const char *const *names, size_t n_names,
                           const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    struct pawl_lock *lock = NULL;
    int rc;

    if (ret_lock == NULL)
        return pawli_fail(PAWL_EINVAL, "ret_lock is NULL");
    rc = prepare_acquire(client, names, n_names, opts, &lock);
    if (rc < 0)
        return rc;
    rc = pawli_operation_run(&lock->acquire_op, pawli_part_result_deadline_ns(lock->parts[0]));
    return deliver_handle(lock, rc, ret_lock);
}

static void deliver_acquire(struct pawli_operation *op)
{
    struct pawl_lock *lock = NULL;
    int result = deliver_handle(PAWLI_CONTAINER(op, struct pawl_lock, acquire_op),
                                pawli_operation_result(op), &lock);

    op->cb.acquire(op->arg, result, lock);
}

int pawl_lock_acquire_async(struct pawl_client *client, const char *name,
                            const struct pawl_lock_options *opts, pawl_acquire_cb cb, void *arg,
                            uint64_t *ret_id)
{
    return pawl_lock_acquire_many_async(client, &name, 1, opts, cb, arg, ret_id);
}

int pawl_lock_acquire_many_async(struct pawl_client *client, const char *const *names,
                                 size_t n_names, const struct pawl_lock_options *opts,
                                 pawl_acquire_cb cb, void *arg, uint64_t *ret_id)
{
    struct pawli_operation *op;
    struct pawl_lock *lock = NULL;
    int rc;

    if (cb == NULL)
        return pawli_fail(PAWL_EINVAL, "cb is NULL");
    rc = prepare_acquire(client, names, n_names, opts, &lock);
    if (rc < 0)
        return rc;
    op = &lock->acquire_op;
    op->deliver = deliver_acquire;
    op->cb.acquire = cb;
    op->arg = arg;
    if (pawli_operation_assign_id(op, ret_id) < 0)
        return discard_without_memory(lock);
    pawli_operation_start(op);
    return 0;
}

int pawl_cancel(struct pawl_client *client, uint64_t id)
{
    int rc = pawli_client_check(client);

    if (rc < 0)
        return rc;
    return pawli_status(pawli_operation_cancel(client, id) ? 0 : PAWL_ALREADY_COMPLETED);
}

/* ---- Release ---- */

/* Returns 0 if the handle has a single name and the store has @capability. Otherwise returns
 * PAWL_ENOTSUP, and names @feature in the error detail. */
static int require_single_name(const struct pawl_lock *lock, unsigned capability,
                               const char *feature)
{
    if (lock->n_parts > 1)
        return pawli_fail(PAWL_ENOTSUP, "a multi-key lock does not support %s", feature);
    return pawli_client_require(lock->client, capability, feature);
}

int pawl_lock_release(struct pawl_lock *lock)
{
    struct pawli_operation *op;
    struct pawli_lease *lost = NULL;
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    op = pawli_transaction_release_op(lock);
    if (op == NULL)
        return pawli_status(PAWL_ENOTHELD);
    /* If the event loop is stalled, the call times out. That error must not hide a known loss. */
    for (size_t i = 0; i < lock->n_parts && lost == NULL; i++)
        if (pawli_lease_loss(lock->parts[i]->lease) != 0)
            lost = lock->parts[i]->lease;
    rc = pawli_operation_run(op, pawli_after_ns(lock->client->opts.release_timeout_ms));
    return lost != NULL ? pawli_lease_status(lost, pawli_lease_loss(lost)) : rc;
}

int pawl_lock_release_async(struct pawl_lock *lock, pawl_done_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    op = pawli_transaction_release_op(lock);
    if (op == NULL)
        return pawli_fail(PAWL_EINVAL, "the lock was already released");
    pawli_operation_post(op, pawli_operation_deliver_result, cb, arg);
    return 0;
}

int pawl_lock_keep(struct pawl_lock *lock)
{
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    if (atomic_load(&lock->released))
        return pawli_status(PAWL_ENOTHELD);
    pawli_handle_keep(lock);
    return 0;
}

int pawl_lock_set_short_hold(struct pawl_lock *lock, int is_short)
{
    int rc = pawli_handle_check(lock);

    return rc < 0 ? rc : pawli_status(pawli_handle_set_short_hold(lock, is_short != 0));
}

static void free_handle(struct pawl_lock *lock, bool detach)
{
    struct pawli_operation *op;

    if (lock == NULL || pawli_forked(lock->client->generation))
        return;
    pawli_events_close(&lock->events);
    op = detach && !atomic_load(&lock->has_ended) ? pawli_handle_release_op(lock, true)
                                                  : pawli_transaction_release_op(lock);
    if (op != NULL)
        pawli_client_post(lock->client, &op->start);
    pawli_handle_unref(lock);
}

void pawl_lock_free(struct pawl_lock *lock)
{
    free_handle(lock, false);
}

static int detach_with_text(struct pawl_lock *lock, char *text, size_t size)
{
    int rc;

    if (size < PAWL_DETACHED_SIZE)
        return pawli_fail(PAWL_EINVAL, "size=%zu: must be at least %d", size, PAWL_DETACHED_SIZE);
    rc = pawl_lock_check(lock);
    if (rc == 0 || rc == PAWL_EUNCONFIRMED || rc == PAWL_EXPIRING)
        rc = atomic_load(&lock->has_ended)
                 ? pawli_status(PAWL_ENOTHELD)
                 : require_single_name(lock, PAWL_CAP_DETACH, "releasing a detached hold");
    if (rc == 0)
        rc = pawli_handle_detach_alone(lock);
    if (rc == 0)
        pawli_detached_format(lock->parts[0]->stored->hold.id,
                              lock->parts[0]->stored->hold.min_hold_ms, pawl_lock_name(lock),
                              pawl_lock_owner(lock), text, size);
    return rc;
}

int pawl_lock_detach(struct pawl_lock *lock, char *text, size_t size)
{
    int rc = text == NULL ? 0 : detach_with_text(lock, text, size);

    if (rc == 0)
        free_handle(lock, true);
    return rc;
}

/* ---- State of a handle ---- */

/* model: lease/check */
int pawl_lock_check(struct pawl_lock *lock)
{
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    for (size_t i = 0; i < lock->n_parts; i++) {
        bool released =
            atomic_load(&lock->released) && pawli_lease_loss(lock->parts[i]->lease) == 0;
        int state = released ? PAWL_ENOTHELD : pawli_lease_check(lock->parts[i]->lease);

        if (pawl_is_lost(state))
            return pawli_lease_status(lock->parts[i]->lease, state);
        if (state != 0 && rc != PAWL_EUNCONFIRMED)
            rc = state;
    }
    /* For PAWL_EUNCONFIRMED, keep the more specific error detail that pawli_lease_check() has
     * set. */
    return rc == PAWL_EUNCONFIRMED ? rc : pawli_status(rc);
}

int pawl_lock_renewal_error(struct pawl_lock *lock)
{
    int rc = pawli_handle_check(lock);

    for (size_t i = 0; rc == 0 && i < lock->n_parts; i++)
        rc = pawli_lease_renewal_error(lock->parts[i]->lease);
    return rc;
}

static int64_t clamp_to_ms(int64_t duration_ns)
{
    return duration_ns <= 0 ? 0 : duration_ns / PAWLI_NS_PER_MS;
}

int64_t pawl_lock_remaining_ms(struct pawl_lock *lock)
{
    int64_t least_ns = PAWLI_NEVER;
    int rc = pawl_lock_check(lock);

    if (rc != 0 && rc != PAWL_EXPIRING)
        return 0;
    for (size_t i = 0; i < lock->n_parts; i++) {
        int64_t remaining_ns = pawli_lease_remaining_ns(lock->parts[i]->lease);

        least_ns = MIN(least_ns, remaining_ns);
    }
    return clamp_to_ms(least_ns);
}

int64_t pawl_lock_max_hold_remaining_ms(struct pawl_lock *lock)
{
    int64_t end_ns = PAWLI_NEVER;

    if (lock == NULL)
        return 0;
    for (size_t i = 0; i < lock->n_parts; i++)
        end_ns = MIN(end_ns, lock->parts[i]->lease->max_hold_end_ns);
    if (end_ns == PAWLI_NEVER)
        return PAWL_UNLIMITED;
    return clamp_to_ms(end_ns - pawli_boot_ns());
}

int64_t pawl_lock_max_hold_ms(const struct pawl_lock *lock)
{
    int64_t least_ms = PAWL_UNLIMITED;

    if (lock == NULL)
        return 0;
    for (size_t i = 0; i < lock->n_parts; i++) {
        int64_t limit_ms = lock->parts[i]->lease->max_hold_ms;

        if (least_ms == PAWL_UNLIMITED || (limit_ms != PAWL_UNLIMITED && limit_ms < least_ms))
            least_ms = limit_ms;
    }
    return least_ms;
}

int64_t pawl_lock_lease_ms(const struct pawl_lock *lock)
{
    return lock == NULL ? 0 : atomic_load(&lock->parts[0]->lease_ms);
}

uint64_t pawl_lock_token(const struct pawl_lock *lock)
{
    return lock == NULL ? 0 : lock->parts[0]->lease->token;
}

static const char *name_without_prefix(const struct pawli_part *part)
{
    return part->hold.name->text + part->hold.name->prefix_len;
}

static const struct pawli_part *find_part(const struct pawl_lock *lock, const char *name)
{
    for (size_t i = 0; lock != NULL && name != NULL && i < lock->n_parts; i++) {
        if (strcmp(name_without_prefix(lock->parts[i]), name) == 0)
            return lock->parts[i];
    }
    return NULL;
}

uint64_t pawl_lock_name_token(const struct pawl_lock *lock, const char *name)
{
    const struct pawli_part *part = find_part(lock, name);

    return part == NULL ? 0 : part->lease->token;
}

const char *pawl_lock_name_owner(const struct pawl_lock *lock, const char *name)
{
    const struct pawli_part *part = find_part(lock, name);

    return part == NULL ? "" : part->owner.text;
}

int pawl_lock_hold_count(const struct pawl_lock *lock)
{
    return lock == NULL ? 0 : atomic_load(&lock->parts[0]->lease->hold_count);
}

const char *pawl_lock_owner(const struct pawl_lock *lock)
{
    return lock == NULL ? "" : lock->parts[0]->owner.text;
}

const char *pawl_lock_name(const struct pawl_lock *lock)
{
    return lock == NULL ? "" : name_without_prefix(lock->parts[0]);
}

pawl_fd pawl_lock_fd(struct pawl_lock *lock)
{
    char text[PAWLI_ERROR_TEXT_LEN];
    struct pawli_wakeup existing, wakeup;
    int rc = pawli_handle_check(lock);

    if (rc < 0)
        return rc;
    existing = atomic_load(&lock->wakeup);
    if (existing.fd >= 0)
        return existing.fd;
    if (pawli_wakeup_open(&wakeup) < 0)
        return pawli_fail(PAWL_ESYSTEM, "cannot create a file descriptor: %s",
                          pawli_error_text(pawli_last_error(), text));
    if (!atomic_compare_exchange_strong(&lock->wakeup, &existing, wakeup)) {
        pawli_wakeup_close(wakeup);
        return existing.fd;
    }
    /* The lock may have been lost or begun to expire, or the client closed, before the descriptor
     * existed. The loop could not signal the descriptor then, so signal it here. */
    for (size_t i = 0; i < lock->n_parts; i++) {
        if (pawli_lease_loss(lock->parts[i]->lease) != 0 || lock->parts[i]->lease->expiring ||
            lock->client->closed)
            pawli_wakeup_signal(wakeup);
    }
    return wakeup.fd;
}

/* ---- Extend ---- */

static int prepare_extend(struct pawl_lock *lock, int64_t lease_ms, struct pawli_operation **ret_op)
{
    int rc = pawl_lock_check(lock);

    if (rc == 0 || rc == PAWL_EUNCONFIRMED)
        rc = require_single_name(lock, PAWL_CAP_EXTEND, "extending a lease");
    if (rc != 0)
        return rc;
    rc = pawli_lease_ms_read(lock->client->opts.lease_ms, &lease_ms);
    if (rc == 0)
        rc = cap_lease(lock->client, lock->parts[0]->hold.flags, &lease_ms);
    if (rc < 0)
        return rc;
    *ret_op = pawli_part_extend_op(lock->parts[0], lease_ms);
    return *ret_op == NULL ? PAWL_ENOMEM : 0;
}

/* Completes an extend on the application's thread. Whatever the store has replied, the lock may
 * have been lost or released since the request was sent. A success or a store error would then tell
 * the caller that it still has a lock that another owner can hold. */
static int extend_result(struct pawl_lock *lock, const struct pawli_operation *op)
{
    int state = pawl_lock_check(lock);

    return state != 0 ? state : pawli_operation_result(op);
}

int pawl_lock_extend(struct pawl_lock *lock, int64_t lease_ms)
{
    struct pawli_operation *op;
    int rc = prepare_extend(lock, lease_ms, &op);

    if (rc != 0)
        return rc;
    (void)pawli_operation_run(pawli_operation_ref(op),
                              pawli_client_request_deadline_ns(lock->client));
    rc = extend_result(lock, op);
    pawli_operation_unref(op);
    return rc;
}

static void deliver_extend(struct pawli_operation *op)
{
    int result = extend_result(op->lock, op);

    pawli_handle_unref(op->lock);
    op->cb.done(op->arg, result);
}

int pawl_lock_extend_async(struct pawl_lock *lock, int64_t lease_ms, pawl_done_cb cb, void *arg)
{
    struct pawli_operation *op;
    int rc =
        cb == NULL ? pawli_fail(PAWL_EINVAL, "cb is NULL") : prepare_extend(lock, lease_ms, &op);

    if (rc != 0)
        return rc;
    op->lock = pawli_handle_ref(lock);
    pawli_operation_post(op, deliver_extend, cb, arg);
    return 0;
}
