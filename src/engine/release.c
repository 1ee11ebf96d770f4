/* Releases or detaches the names of a handle, and reports the combined result. */
#include "engine/release.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/lease_fsm.h"
#include "core/result.h"
#include "core/validity.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/operation.h"
#include "engine/turn.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

/* How long a release waits for a store that is known to be down. A store that is only slow does not
 * count as down, and gets the full release timeout. */
#define OUTAGE_WAIT_MS 1000
/* If the application sets release_timeout_ms above this value, releases wait for that whole time,
 * even when the store is known to be down. */
#define PATIENT_RELEASE_MS 5000

bool pawli_release_may_stop_waiting(const struct pawli_part *part)
{
    struct pawli_outage outage = pawli_client_outage(part->client, part->hold.name);

    if (!part->client->is_default.release_timeout &&
        part->client->opts.release_timeout_ms > PATIENT_RELEASE_MS)
        return false;
    return outage.error != 0 &&
           pawli_boot_ns() - outage.since_ns >= OUTAGE_WAIT_MS * PAWLI_NS_PER_MS;
}

void pawli_release_postpone_close(struct pawl_client *client)
{
    client->close_op.deadline_ns = pawli_after_ns(client->opts.release_timeout_ms);
}

void pawli_release_finish_close(struct pawl_client *client)
{
    if (!client->draining || !pawli_list_empty(&client->active_parts))
        return;
    client->draining = false;
    pawli_operation_end(&client->close_op, 0, NULL);
}

/* Reports the result of a release to its caller. If the release was the cleanup of a failed
 * multi-key acquire, also reports the saved error to the caller of that acquire. */
static void report_release(struct pawl_lock *lock, int result, const char *detail)
{
    (void)pawli_operation_finish(&lock->release_op, result, detail);
    if (lock->failure.result != 0)
        (void)pawli_operation_finish(&lock->acquire_op, lock->failure.result, lock->failure.detail);
}

/* Records the result of releasing one name, and completes the handle's release after the last name.
 * If any name was lost, the handle reports the loss rather than any other result. */
static void end_release(struct pawli_part *part, int result)
{
    struct pawl_lock *lock = part->handle;

    part->release.pending = false;
    if (!pawl_is_lost(lock->release.result) && (lock->release.result == 0 || result < 0))
        lock->release.result = result;
    if (--lock->release.n_pending > 0)
        return;
    pawli_loop_timer_clear(lock->client->loop, &lock->release.timer);
    report_release(lock, lock->release.result, part->release.detail);
    if (lock->failure.result != 0)
        pawli_operation_unref(&lock->acquire_op);
    if (lock->release.on_done != NULL)
        lock->release.on_done(lock->release.on_done_arg);
    pawli_operation_unref(&lock->release_op);
}

void pawli_hold_on_release_failed(struct pawli_hold *hold, int error, const char *detail)
{
    struct pawli_part *part = pawli_part_of(hold);

    part->release.error = error;
    free(part->release.detail);
    part->release.detail = detail != NULL ? strdup(detail) : NULL;
    if (pawl_result_class(error) == PAWL_CLASS_INDETERMINATE)
        part->release.maybe_executed = true;
}

/* Returns the result of the owner's last release, if the store no longer has the hold but has not
 * confirmed the release. That is enough for an ordinary lock. A minimum hold may not be stored
 * then, and a caller that relied on it would let its job run twice. */
static int resolve_unconfirmed_release(struct pawli_part *part)
{
    if (pawli_boot_ns() - part->lease->granted_ns >= part->hold.min_hold_ms * PAWLI_NS_PER_MS)
        return 0;
    pawli_hold_on_release_failed(
        &part->hold, PAWL_EINDETERMINATE,
        "the lock is released, but the store has not confirmed its minimum hold");
    return PAWL_EINDETERMINATE;
}

/* Returns the result of a release for which the store found nothing to remove. Either an earlier
 * attempt succeeded and its reply was lost, or the lock itself was lost. Also updates the lease, so
 * that the owner's other handles learn of a loss at once. */
static int resolve_missing_hold(struct pawli_part *part, int hold_count)
{
    struct pawli_lease *lease = part->lease;
    bool expired = pawli_boot_ns() >= part->release.confirmed_ns;
    int result = atomic_load(&lease->lost);

    if (result == 0 && !part->release.maybe_executed)
        result = PAWL_ELOST_TAKEN;
    else if (result == 0 && expired)
        result = PAWL_ELOST_EXPIRED;
    else if (result == 0 && hold_count > 0)
        result = PAWL_STILL_HELD;
    else if (result == 0)
        result = resolve_unconfirmed_release(part);

    if (!pawli_lease_is_live(lease)) {
        /* Report the loss, unless the lease ran out while the release was being retried in the
         * background. The holder had stopped working when that release began, so no work ran
         * without the lock. */
        if (pawl_is_lost(result) && (part->release.caller_waiting || !expired))
            pawli_lease_lose(part, result);
    } else if (hold_count > 0) {
        /* The owner still holds the lock in the store, but it may have lost the lock and acquired
         * it again. Renew now, to find out whether this client's lease is still valid. */
        pawli_lease_revalidate(lease);
    } else {
        pawli_lease_lose(part, PAWL_ELOST_TAKEN);
    }
    return result;
}

void pawli_hold_on_released(struct pawli_hold *hold, int result, int hold_count)
{
    struct pawli_part *part = pawli_part_of(hold);
    struct pawl_client *client = part->client;

    if (client->draining)
        pawli_release_postpone_close(client);
    part->release.error = 0;
    if (result == PAWL_ENOTHELD && part->release.pending)
        result = resolve_missing_hold(part, hold_count);
    else if (result == PAWL_EUNCONFIRMED && part->release.pending)
        result = resolve_unconfirmed_release(part);
    if ((result == 0 || result == PAWL_STILL_HELD) && part->lease != NULL)
        atomic_store(&part->lease->hold_count, hold_count + part->lease->n_nested);
    if (part->release.pending) {
        client->stats.releases++;
        end_release(part, result);
    }
}

void pawli_hold_on_finished(struct pawli_hold *hold)
{
    struct pawli_part *part = pawli_part_of(hold);
    struct pawl_client *client = part->client;
    char name[PAWLI_PRINTABLE_LEN];

    if (part->release.error != 0)
        pawli_log(&client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_RELEASE_UNCONFIRMED,
                  "release of %s was not confirmed: %s",
                  pawli_printable(hold->name->text, hold->name->len, name),
                  part->release.detail != NULL ? part->release.detail
                                               : pawl_strerror(part->release.error));
    if (part->release.pending)
        end_release(part, PAWL_EINDETERMINATE);
    pawli_list_remove(&part->active_link);
    pawli_release_finish_close(client);
    pawli_part_unref(part);
}

bool pawli_part_leave_lease(struct pawli_part *part)
{
    pawli_turns_wake(part->client, part->hold.name, NULL);
    return pawli_lease_leave(part);
}

/* Releases one name of a handle. The store gets a release request only if no other handle of the
 * same owner shares the hold through a re-entry. */
static void release_part(struct pawli_part *part, bool caller_waiting)
{
    struct pawl_client *client = part->client;
    struct pawli_part *stored = part->stored;
    const struct pawli_lease_fsm *fsm = &part->lease->fsm;
    int64_t confirmed_ns = fsm->valid_until_ns + pawli_margin_ns(fsm->lease_ms);
    bool last = pawli_part_leave_lease(part);
    int lost = atomic_load(&part->lease->lost);

    if (atomic_load(&part->lease->is_rejected))
        part->handle->release.result = PAWL_ELOST_FENCED;
    if (lost != 0 || client->stopped) {
        if (last)
            pawli_part_release_hold(stored, lost);
        end_release(part, client->stopped ? PAWL_ECLOSED : lost);
    } else if (!last || stored->detached) {
        if (last)
            pawli_part_release_hold(stored, 0);
        client->stats.releases++;
        end_release(part, PAWL_STILL_HELD);
    } else {
        stored->handle = part->handle;
        stored->release.pending = true;
        stored->release.caller_waiting = caller_waiting;
        stored->release.confirmed_ns = confirmed_ns;
        pawli_part_release_hold(stored, 0);
    }
}

static bool awaits_release(const struct pawl_lock *lock, const struct pawli_part *stored)
{
    return stored->release.pending && stored->handle == lock;
}

/* Returns an error to the caller of a release that the store has not confirmed in time. The backend
 * keeps retrying the release in the background. */
static void report_unconfirmed_release(struct pawl_lock *lock)
{
    const struct pawli_part *late = lock->parts[0];
    char detail[PAWLI_DETAIL_LEN];
    int64_t left_ns;
    int error;

    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_part *stored = lock->parts[i]->stored;

        if (awaits_release(lock, stored)) {
            stored->release.caller_waiting = false;
            late = stored;
        }
    }
    left_ns = pawli_part_expiry_ns(late) - pawli_boot_ns();
    error = late->release.error != 0 ? late->release.error : PAWL_EINDETERMINATE;
    (void)snprintf(
        detail, sizeof detail,
        "the lease ends within %lld ms, and the release is retried until the client closes: %s",
        (long long)(left_ns < 0 ? 0 : left_ns / PAWLI_NS_PER_MS),
        late->release.detail != NULL ? late->release.detail : pawl_strerror(error));
    report_release(lock, pawl_is_lost(lock->release.result) ? lock->release.result : error, detail);
}

/* Returns whether any pending release of the handle is still worth waiting for. On Cluster, one
 * shard that is down does not end the wait for the names on other shards. */
static bool can_confirm_release(const struct pawl_lock *lock)
{
    for (size_t i = 0; i < lock->n_parts; i++)
        if (awaits_release(lock, lock->parts[i]->stored) &&
            !pawli_release_may_stop_waiting(lock->parts[i]))
            return true;
    return false;
}

static void schedule_release_check(struct pawl_lock *lock, int64_t at_ns)
{
    pawli_loop_timer_set(lock->client->loop, &lock->release.timer,
                         MIN(at_ns, lock->release.deadline_ns));
}

static void on_release_timer(struct pawli_timer *timer)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(timer, struct pawl_lock, release.timer);

    if (pawli_boot_ns() < lock->release.deadline_ns && can_confirm_release(lock))
        schedule_release_check(lock, pawli_after_ns(PAWLI_OUTAGE_CHECK_MS));
    else
        report_unconfirmed_release(lock);
}

static void start_release(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawl_lock, release_op.start);
    struct pawl_client *client = lock->client;
    bool caller_waiting =
        lock->release_op.blocking || lock->release_op.deliver != NULL || lock->failure.result != 0;

    pawli_handle_ref(lock);
    if (caller_waiting) {
        int64_t now_ns = pawli_boot_ns();

        lock->release.timer.fire = on_release_timer;
        lock->release.deadline_ns = now_ns + client->opts.release_timeout_ms * PAWLI_NS_PER_MS;
        schedule_release_check(lock, now_ns + PAWLI_OUTAGE_CHECK_MS * PAWLI_NS_PER_MS);
    }
    lock->release.n_pending = lock->n_granted;
    for (size_t i = 0; i < lock->n_parts; i++)
        if (pawli_part_is_held(lock->parts[i]))
            release_part(lock->parts[i], caller_waiting);
    pawli_handle_unref(lock);
}

/* Ends a handle without releasing its locks. Each hold is marked as detached, so that it stays in
 * the store even if a re-entry that shares it is released later. */
static void start_detach(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawl_lock, release_op.start);

    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_part *part = lock->parts[i];
        bool last;

        if (!pawli_part_is_held(part))
            continue;
        last = pawli_part_leave_lease(part);
        part->stored->detached = true;
        part->stored->hold.outlives_client = !lock->client->detach_at_close;
        if (last)
            pawli_part_release_hold(part->stored, 0);
    }
    pawli_operation_end(&lock->release_op, 0, NULL);
}

static void release_cleanup(struct pawli_operation *op)
{
    pawli_handle_unref(PAWLI_CONTAINER(op, struct pawl_lock, release_op));
}

struct pawli_operation *pawli_handle_release_op(struct pawl_lock *lock, bool detach)
{
    if (atomic_exchange(&lock->released, true))
        return NULL;
    atomic_store(&lock->has_ended, true);
    pawli_operation_init(&pawli_handle_ref(lock)->release_op, lock->client,
                         detach ? start_detach : start_release, release_cleanup);
    return &lock->release_op;
}

bool pawli_handle_release_now(struct pawl_lock *lock, bool detach)
{
    struct pawli_operation *op = pawli_handle_release_op(lock, detach);

    if (op == NULL)
        return false;
    /* The holder may not have asked for this release, and may still be working. Signal
     * pawl_lock_fd() first, so that the holder is notified before anybody else can get the lock. */
    pawli_handle_signal_fd(lock);
    op->start.run(&op->start);
    return true;
}

/* Detaches a handle for pawl_release_detached(), unless this client has another handle with the
 * same name and owner.
 *
 * On Redlock, the two handles can be stored on different majorities of the servers, and their
 * shared deadline may rely on servers that have only the detached one. If another process released
 * it, the remaining handle would trust a deadline that is no longer true. */
static int start_detach_alone(struct pawli_operation *op)
{
    /* No reference is needed: the blocked caller keeps the handle until this operation ends. */
    struct pawl_lock *lock = op->arg;
    const struct pawli_part *part = lock->parts[0];
    /* If the loop was late, the lock may have been lost since the caller checked it. */
    int state = pawli_lease_check(part->lease);

    if (pawl_is_lost(state))
        return state;
    if (part->lease->parts.next != part->lease->parts.prev)
        pawli_operation_end(op, PAWL_ENOTSUP,
                            "this client has another handle with the same name and owner");
    else if (part->stored->detached)
        pawli_operation_end(op, PAWL_ENOTSUP,
                            "the hold is shared with a handle that was detached without text");
    else
        pawli_operation_end(op, pawli_handle_release_now(lock, true) ? 0 : PAWL_ECLOSED, NULL);
    return 0;
}

int pawli_handle_detach_alone(struct pawl_lock *lock)
{
    struct pawli_operation *op =
        pawli_operation_new(lock->client, sizeof *op, start_detach_alone, NULL);

    if (op == NULL)
        return PAWL_ENOMEM;
    op->arg = lock;
    return pawli_operation_run(op, PAWLI_NEVER);
}
