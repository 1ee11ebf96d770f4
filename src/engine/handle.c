/* Acquires and releases lock handles on the event loop, and ends them when the client closes.
 *
 * A handle has one part for each lock name. A part's hold is its acquire in the store. A re-entry
 * that sends no request is a nested part, which shares the hold of another part (see lease.h). */
#include "engine/handle.h"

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
#include "core/lock_name.h"
#include "core/multi_key_fsm.h"
#include "core/result.h"
#include "core/validity.h"
#include "core/wait_policy.h"
#include "engine/admission.h"
#include "engine/contention.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "engine/min_hold.h"
#include "engine/operation.h"
#include "engine/turn.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/stats.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/random.h"
#include "util/timers.h"

/* How long a release waits for a store that is known to be down, and how long closing the client
 * waits. Together they cover a quick restart or a planned failover, but delay a shutdown by less
 * than 3 s. A store that is only slow does not count as down, and gets the full release timeout. */
#define OUTAGE_WAIT_MS 1000
#define OUTAGE_CLOSE_WAIT_MS 1800
/* If the application sets release_timeout_ms above this value, releases wait for that whole time,
 * even when the store is known to be down. */
#define PATIENT_RELEASE_MS 5000
#define OUTAGE_CHECK_INTERVAL_MS 50

struct pawl_lock *pawli_handle_ref(struct pawl_lock *lock)
{
    atomic_fetch_add_explicit(&lock->refs, 1, memory_order_relaxed);
    return lock;
}

void pawli_handle_unref(struct pawl_lock *lock)
{
    if (atomic_fetch_sub_explicit(&lock->refs, 1, memory_order_acq_rel) != 1)
        return;
    pawli_wakeup_close(atomic_load(&lock->wakeup));
    free(lock->failure.detail);
    free(lock->multi_key.fsm);
    free(lock->take_over);
    free(lock->owner);
    pawli_turns_finish(lock);
    for (size_t i = 0; i < lock->n_parts; i++)
        pawli_part_unref(lock->parts[i]);
    pawli_client_unref(lock->client);
    free(lock);
}

int pawli_handle_check(const struct pawl_lock *lock)
{
    return lock == NULL ? pawli_fail(PAWL_EINVAL, "lock is NULL")
                        : pawli_client_check(lock->client);
}

static bool is_held(const struct pawli_part *part)
{
    return part->lease != NULL;
}

static bool is_pending(const struct pawli_part *part)
{
    return part->state == PAWLI_HOLD_DEFERRED || part->state == PAWLI_HOLD_ACQUIRING;
}

/* ---- Events ---- */

static void signal_fd(struct pawl_lock *lock)
{
    struct pawli_wakeup wakeup = atomic_load(&lock->wakeup);

    if (wakeup.fd >= 0)
        pawli_wakeup_signal(wakeup);
}

/* Forwards an event for one of the handle's names to the application, if it changes the state of
 * the whole handle. For example, only the first name that is lost causes PAWL_EVENT_LOST. */
static void on_part_event(struct pawli_part *part, enum pawl_event event, int result)
{
    struct pawl_lock *lock = part->handle;
    bool at_risk = event == PAWL_EVENT_AT_RISK;
    bool was_lock_at_risk = lock->n_at_risk > 0;

    /* While the acquire is running, save the event in the part instead of reporting it. A multi-key
     * acquire may still release this name and acquire it again. The application would then get the
     * loss of a grant that it never used, and would miss a later real loss, because a loss is
     * reported only once. */
    if (lock->acquire.is_running) {
        if (part->early_event != PAWL_EVENT_EXPIRING || event == PAWL_EVENT_LOST) {
            part->early_event = event;
            part->early_result = result;
        }
        return;
    }
    if (lock->lost_notified || (lock->expiring_notified && event != PAWL_EVENT_LOST))
        return;
    if (event == PAWL_EVENT_EXPIRING || event == PAWL_EVENT_LOST) {
        lock->expiring_notified = event == PAWL_EVENT_EXPIRING;
        lock->lost_notified = event == PAWL_EVENT_LOST;
        signal_fd(lock);
        pawli_events_add(&lock->events, event, result);
    } else if (event == PAWL_EVENT_LONG_HOLD) {
        pawli_events_add(&lock->events, event, result);
    } else if (part->at_risk != at_risk) {
        /* The handle is at risk while any of its names is. Only real changes are counted: a
         * re-entry that was made after PAWL_EVENT_AT_RISK also receives PAWL_EVENT_RECOVERED, which
         * must not decrement the counter. */
        part->at_risk = at_risk;
        lock->n_at_risk = at_risk ? lock->n_at_risk + 1 : lock->n_at_risk - 1;
        if ((lock->n_at_risk > 0) != was_lock_at_risk)
            pawli_events_add(&lock->events, event, result);
    }
}

static void reject_lease(struct pawli_lease *lease)
{
    if (atomic_load(&lease->lost) != 0 || atomic_exchange(&lease->is_rejected, true))
        return;
    FOR_EACH (struct pawli_part, part, &lease->parts, lease_link) {
        struct pawl_lock *lock = part->handle;

        on_part_event(part, PAWL_EVENT_LOST, PAWL_ELOST_FENCED);
        /* A multi-key lock can have re-entered the holders of its other names. They would catch the
         * error of its work, pass their own check, and commit. */
        for (size_t i = 0; !lock->acquire.is_running && i < lock->n_parts; i++)
            reject_lease(lock->parts[i]->lease);
    }
}

void pawli_handles_reject(struct pawl_client *client, const struct pawli_name *name, uint64_t token)
{
    FOR_EACH (struct pawli_lease, lease, &client->leases, link)
        if (lease->token == token &&
            pawli_name_equal(pawli_part_at(lease->parts.next)->hold.name, name))
            reject_lease(lease);
}

/* ---- Release ---- */

/* Returns whether the caller should stop waiting for a release because the store is down. The time
 * counts from the start of the outage, so that several releases in a row do not each wait again. */
static bool may_stop_waiting(const struct pawli_part *part)
{
    struct pawli_outage outage = pawli_client_outage(part->client, part->hold.name);

    if (!part->client->is_default.release_timeout &&
        part->client->opts.release_timeout_ms > PATIENT_RELEASE_MS)
        return false;
    return outage.error != 0 &&
           pawli_boot_ns() - outage.since_ns >= OUTAGE_WAIT_MS * PAWLI_NS_PER_MS;
}

/* Restarts the timeout of pawl_client_close(). It is called whenever a release makes progress, so
 * that a client with many locks has time to release them all. */
static void postpone_close(struct pawl_client *client)
{
    client->close_op.deadline_ns = pawli_after_ns(client->opts.release_timeout_ms);
}

static void finish_close_if_drained(struct pawl_client *client)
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

static void on_release_failed(struct pawli_hold *hold, int error, const char *detail)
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
    on_release_failed(&part->hold, PAWL_EINDETERMINATE,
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

static void on_released(struct pawli_hold *hold, int result, int hold_count)
{
    struct pawli_part *part = pawli_part_of(hold);
    struct pawl_client *client = part->client;

    if (client->draining)
        postpone_close(client);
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

static void on_finished(struct pawli_hold *hold)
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
    finish_close_if_drained(client);
    pawli_part_unref(part);
}

/* Calls pawli_lease_leave(), and lets the next acquire of a kept lock have its turn. */
static bool leave_lease(struct pawli_part *part)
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
    bool last = leave_lease(part);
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
        if (awaits_release(lock, lock->parts[i]->stored) && !may_stop_waiting(lock->parts[i]))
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
        schedule_release_check(lock, pawli_after_ns(OUTAGE_CHECK_INTERVAL_MS));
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

        lock->release.deadline_ns = now_ns + client->opts.release_timeout_ms * PAWLI_NS_PER_MS;
        schedule_release_check(lock, now_ns + OUTAGE_CHECK_INTERVAL_MS * PAWLI_NS_PER_MS);
    }
    lock->release.n_pending = lock->n_granted;
    for (size_t i = 0; i < lock->n_parts; i++)
        if (is_held(lock->parts[i]))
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

        if (!is_held(part))
            continue;
        last = leave_lease(part);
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

/* Releases or detaches a handle from inside the event loop, as when the client closes. Returns
 * false if its release or detach had already started. */
static bool release_or_detach(struct pawl_lock *lock, bool detach)
{
    struct pawli_operation *op = pawli_handle_release_op(lock, detach);

    if (op == NULL)
        return false;
    /* The holder may not have asked for this release, and may still be working. Signal
     * pawl_lock_fd() first, so that the holder is notified before anybody else can get the lock. */
    signal_fd(lock);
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
        pawli_operation_end(op, release_or_detach(lock, true) ? 0 : PAWL_ECLOSED, NULL);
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

/* ---- Changes of the maximum hold time ---- */

static void start_keep(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawl_lock, keep_task);
    const struct pawl_client *client = lock->client;
    int64_t lease_ms = 0;

    /* A short maximum hold time also shortens the default lease. If the lock kept that lease for
     * minutes, one slow renewal would lose it. */
    if (lock->has_default_lease && (client->capabilities & PAWL_CAP_EXTEND) != 0)
        lease_ms = client->opts.lease_ms;
    if (client->max_lease_ms != 0)
        lease_ms = MIN(lease_ms, client->max_lease_ms);
    for (size_t i = 0; i < lock->n_parts; i++)
        pawli_lease_keep(lock->parts[i], lease_ms);
    pawli_handle_unref(lock);
}

void pawli_handle_keep(struct pawl_lock *lock)
{
    if (atomic_exchange(&lock->is_kept, true))
        return;
    lock->keep_task.run = start_keep;
    pawli_client_post(lock->client, &pawli_handle_ref(lock)->keep_task);
}

struct short_hold_call {
    struct pawli_task task;
    struct pawl_lock *lock;
    bool is_short;
};

static void set_short_hold(struct pawli_task *task)
{
    struct short_hold_call *call = PAWLI_CONTAINER(task, struct short_hold_call, task);

    for (size_t i = 0; i < call->lock->n_parts; i++)
        pawli_lease_set_short_hold(call->lock->parts[i], call->is_short);
    pawli_handle_unref(call->lock);
    free(call);
}

int pawli_handle_set_short_hold(struct pawl_lock *lock, bool is_short)
{
    struct short_hold_call *call = malloc(sizeof *call);

    if (call == NULL)
        return PAWL_ENOMEM;
    *call = (struct short_hold_call){ .task.run = set_short_hold,
                                      .lock = pawli_handle_ref(lock),
                                      .is_short = is_short };
    pawli_client_post(lock->client, &call->task);
    return 0;
}

/* ---- Acquire ---- */

static void end_deferral(struct pawli_admission *waiter, int result, const char *detail);
static void resume_turn(struct pawli_part *part, int result);

/* Returns how long the store must keep a lock beyond its maximum hold time: the grace period plus
 * the clock drift margin. Without this extra time, the lease would expire before the holder gets
 * PAWL_EVENT_EXPIRING. */
static int64_t lifetime_extra_ms(const struct pawli_part *part)
{
    int64_t extra_ns =
        pawli_grace_ns(part->grace_ms, part->requested_ms) + pawli_margin_ns(part->requested_ms);

    return (extra_ns + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS;
}

/* Allocates the part for one name of a handle, with @hold as the template for its request. The
 * caller must then set the name, the owner and the hold id. @given_owner is the owner from the lock
 * options, or NULL. Returns NULL if there is no memory. */
static struct pawli_part *part_new(struct pawl_lock *lock, const struct pawli_hold *hold,
                                   int64_t grace_ms, const struct pawl_owner *given_owner)
{
    struct pawl_client *client = lock->client;
    struct pawli_part *part = calloc(1, offsetof(struct pawli_part, hold) + client->hold_size);

    if (part == NULL)
        return NULL;
    *part = (struct pawli_part){ .refs = 1,
                                 .client = pawli_client_ref(client),
                                 .handle = lock,
                                 .notify = on_part_event,
                                 .stored = part,
                                 .lease_ms = hold->lease_ms,
                                 .requested_ms = hold->lease_ms,
                                 .max_hold_ms = lock->acquire.max_hold_ms,
                                 .grace_ms = grace_ms,
                                 .admission = { .hold = &part->hold,
                                                .may_reenter = given_owner != NULL,
                                                .has_imported_owner =
                                                    given_owner != NULL && given_owner->is_imported,
                                                .resume = end_deferral },
                                 .turn.resume = resume_turn,
                                 .hold = *hold };
    part->hold.owner = part->owner.text;
    part->hold.count = 1;
    if (part->max_hold_ms != PAWL_UNLIMITED)
        part->hold.max_lifetime_ms = part->max_hold_ms + lifetime_extra_ms(part);
    pawli_list_init(&part->lease_link);
    pawli_list_init(&part->hold.link);
    return part;
}

/* Shortens the maximum hold time of a re-entry to what is left from the owner's first acquire. */
static void inherit_hard_deadline(struct pawli_part *part, int64_t hard_deadline_ms)
{
    int64_t left_ms = hard_deadline_ms - lifetime_extra_ms(part);

    if (part->max_hold_ms == PAWL_UNLIMITED || part->max_hold_ms > left_ms)
        part->max_hold_ms = MAX(left_ms, 0);
}

/* Adds a finished acquire to the client's statistics. Names that a multi-key acquire got and
 * released again along the way are not counted. */
static void count_acquire(const struct pawl_lock *lock, int result)
{
    struct pawli_stats *stats = &lock->client->stats;

    stats->waiting--;
    if (result == 0) {
        int64_t waited_ns = pawli_boot_ns() - lock->acquire.started_ns;

        for (size_t i = 0; i < lock->n_parts; i++) {
            lock->parts[i]->lease->was_used = true;
            stats->acquires++;
            stats->reentries += lock->parts[i]->reentered;
            pawli_hist_add(&stats->wait_ms, waited_ns);
        }
    } else if (result == PAWL_ECANCELED) {
        stats->canceled++;
    } else if (result == PAWL_EBUSY) {
        stats->busy++;
    } else {
        stats->failed++;
    }
}

static int accept_grant(struct pawli_part *part, const struct pawli_grant *grant)
{
    int rc = PAWL_ECLOSED;

    part->state = PAWLI_HOLD_GRANTED;
    if (grant->lease_ms > 0)
        part->lease_ms = grant->lease_ms;
    if (grant->hard_deadline_ms != 0)
        inherit_hard_deadline(part, grant->hard_deadline_ms);
    part->reentered = grant->hold_count > 1;
    if (!part->client->draining && part->handle != NULL)
        rc = pawli_lease_join(part, grant);
    if (rc < 0)
        pawli_part_release_hold(part, 0);
    else
        pawli_admission_admit_owner(part->client, &part->hold);
    return rc;
}

/* Fails an acquire that already holds some of its names. The error is reported only after
 * those names are released. Otherwise the caller could retry at once, and find the names still
 * locked by its own failed acquire. */
static void fail_after_release(struct pawl_lock *lock, int result, const char *detail)
{
    lock->failure.result = result;
    lock->failure.detail = detail != NULL ? strdup(detail) : NULL;
    lock->acquire_op.deadline_ns = pawli_after_ns(lock->client->opts.release_timeout_ms);
    (void)release_or_detach(lock, false);
}

/* Disconnects a name that has not been granted from its handle, and cancels its request if there is
 * one. A result that arrives later is not passed to the handle. */
static void abandon_request(struct pawli_part *part)
{
    enum pawli_hold_state state = part->state;

    part->handle = NULL;
    part->state = PAWLI_HOLD_ENDING;
    pawli_admission_withdraw(&part->admission);
    pawli_turn_withdraw(part);
    if (state == PAWLI_HOLD_DEFERRED || state == PAWLI_HOLD_AWAITING_TURN)
        pawli_list_remove(&part->active_link);
    else if (state == PAWLI_HOLD_ACQUIRING)
        part->client->backend->cancel(part->client->store, &part->hold, PAWL_ECANCELED);
}

static void end_acquire(struct pawl_lock *lock, int result, const char *detail)
{
    lock->acquire.is_running = false;
    pawli_loop_timer_clear(lock->client->loop, &lock->multi_key.timer);
    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_part *part = lock->parts[i];

        if (!is_held(part))
            abandon_request(part);
        else if (part->early_result != 0)
            on_part_event(part, part->early_event, part->early_result);
    }
    count_acquire(lock, result);
    pawli_turns_finish(lock);
    if (lock->parts[0]->hold.min_hold_ms > 0)
        lock->acquire.min_hold_end_ns = pawli_after_ns(lock->parts[0]->hold.min_hold_ms);
    if (result != 0 && lock->n_granted > 0 && !atomic_load(&lock->released)) {
        fail_after_release(lock, result, detail);
        return;
    }
    /* If the caller has already canceled or timed out, nobody will use the grant, so release it. */
    if (!pawli_operation_finish(&lock->acquire_op, result, detail) && result == 0)
        (void)release_or_detach(lock, false);
    pawli_operation_unref(&lock->acquire_op);
}

static void set_attempt_end(struct pawli_hold *hold, int64_t until_ns)
{
    hold->attempt_until_ns = until_ns;
    if (hold->try_once)
        hold->deadline_ns = until_ns;
}

/* Sets the time limits for one full attempt to acquire, counted from @from_ns: one for finding a
 * usable server, and one for getting the reply. */
static void set_attempt_time(const struct pawl_client *client, struct pawli_hold *hold,
                             int64_t from_ns)
{
    hold->search_until_ns = from_ns + pawli_client_search_ms(client) * PAWLI_NS_PER_MS;
    set_attempt_end(hold, from_ns + pawli_client_request_ms(client) * PAWLI_NS_PER_MS);
}

int64_t pawli_part_result_deadline_ns(const struct pawli_part *part)
{
    return MAX(part->hold.deadline_ns, part->hold.attempt_until_ns);
}

/* Extends the time limits of pending acquires after each reply during a login. A login to
 * PostgreSQL takes up to ten round trips, which on a slow server would use up all their time. Each
 * acquire gets one more command timeout, plus the time that the login has taken so far.
 *
 * An acquire is not extended for a login that began after its time to find a server had ended.
 * Otherwise a server that fails after every login would keep the caller waiting for ever. */
void pawli_handles_allow_for_login(struct pawl_client *client, int64_t began_ns)
{
    int64_t until_ns =
        pawli_after_ns(client->opts.command_timeout_ms) + (pawli_boot_ns() - began_ns);

    FOR_EACH (struct pawli_part, part, &client->active_parts, active_link) {
        if (is_pending(part) && began_ns < part->hold.search_until_ns &&
            until_ns > part->hold.attempt_until_ns) {
            set_attempt_end(&part->hold, until_ns);
            part->handle->acquire_op.deadline_ns = pawli_part_result_deadline_ns(part);
        }
    }
}

static int replace_part(struct pawl_lock *lock, size_t index);
static void acquire_part(struct pawli_part *part);

/* Ends an acquire with a minimum hold time. After a temporary error, an acquire that may still wait
 * releases its grant and starts again, within its original time limits. It does so only once, so
 * that a lasting error is reported.
 */
static void on_min_hold_stored(struct pawli_part *part, int result, const char *detail)
{
    struct pawl_lock *lock = part->handle;
    bool may_wait =
        !part->hold.try_once && pawli_boot_ns() < part->hold.deadline_ns && !lock->acquire_op.done;

    if (result < 0 && may_wait && pawli_wait_retries(result, false, false) &&
        !lock->acquire.has_restarted && replace_part(lock, 0) == 0) {
        lock->acquire.has_restarted = true;
        lock->acquire_op.deadline_ns = pawli_part_result_deadline_ns(lock->parts[0]);
        acquire_part(lock->parts[0]);
    } else {
        end_acquire(lock, result, detail);
    }
}

static void on_part_acquired(struct pawli_part *part, int result, const char *detail)
{
    struct pawl_lock *lock = part->handle;

    lock->n_granted += result == 0;
    pawli_turn_withdraw(part);
    /* The acquire has already ended, and this result comes from canceling its remaining names. */
    if (!lock->acquire.is_running)
        return;
    /* The grant itself can be what shows that the kept lock was lost. */
    if (result == 0 && part->turn.entered != NULL)
        result = pawli_lease_loss(part->turn.entered);
    if (result == 0 && !lock->acquire_op.done && pawli_min_hold_outlasts_lease(part)) {
        lock->acquire_op.deadline_ns = pawli_client_request_deadline_ns(lock->client);
        pawli_min_hold_store(part, on_min_hold_stored);
    } else if (result != 0 || lock->n_granted == lock->n_parts) {
        end_acquire(lock, result, detail);
    } else if (lock->acquire_op.done) {
        end_acquire(lock, PAWL_ECANCELED, NULL);
    } else {
        lock->multi_key.advance(lock, false);
    }
}

static void count_wait(struct pawl_lock *lock)
{
    lock->client->stats.waits += !lock->acquire.has_waited;
    lock->acquire.has_waited = true;
}

static void on_acquired(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                        const char *detail)
{
    struct pawli_part *part = pawli_part_of(hold);

    if (pawli_is_error(result) && pawli_admission_timed_out_busy(&part->admission)) {
        result = PAWL_EBUSY;
        detail = NULL;
    }
    if (result == PAWL_EINDETERMINATE && (detail == NULL || detail[0] == '\0'))
        detail =
            "the store is slow or unreachable; if it is slow, raise the wait timeout or command_timeout";
    if (result == PAWL_EBUSY)
        pawli_contention_record_busy(part->client, hold->name);
    pawli_admission_leave(&part->admission, result, detail);
    part->state = PAWLI_HOLD_ENDING;
    if (grant != NULL)
        result = accept_grant(part, grant);
    if (part->handle != NULL)
        on_part_acquired(part, result, detail);
}

static void on_waiting(struct pawli_hold *hold)
{
    struct pawli_part *part = pawli_part_of(hold);
    struct pawli_lease *lease;

    pawli_admission_set_blocked(&part->admission);
    if (part->waited || part->state != PAWLI_HOLD_ACQUIRING)
        return;
    part->waited = true;
    count_wait(part->handle);
    if (part->handle->n_parts > 1)
        part->handle->multi_key.advance(part->handle, false);
    lease = pawli_lease_find(part);
    /* If this client believes that the same owner holds the lock, the store should have granted a
     * re-entry. It reported the lock as busy instead, so the lease may be lost or revoked. Renew it
     * now to find out. */
    if (lease != NULL)
        pawli_lease_revalidate(lease);
}

static uint64_t owner_token(struct pawli_hold *hold)
{
    const struct pawli_lease *lease = pawli_lease_find(pawli_part_of(hold));

    return lease != NULL ? lease->token : 0;
}

static void on_postpone(struct pawli_hold *hold, int64_t wait_ms)
{
    struct pawli_part *part = pawli_part_of(hold);
    int64_t until_ns = pawli_after_ns(wait_ms + part->client->opts.command_timeout_ms);

    if (!is_pending(part) || pawli_boot_ns() >= hold->search_until_ns ||
        until_ns <= hold->attempt_until_ns)
        return;
    set_attempt_end(hold, until_ns);
    part->handle->acquire_op.deadline_ns = pawli_part_result_deadline_ns(part);
}

static int64_t hold_remaining_ns(struct pawli_hold *hold, uint64_t token)
{
    const struct pawli_lease *lease = pawli_lease_find(pawli_part_of(hold));
    int64_t left_ns = lease != NULL && lease->token == token ? pawli_lease_remaining_ns(lease) : 0;

    return left_ns > 0 ? left_ns + pawli_margin_ns(lease->fsm.lease_ms) : 0;
}

static void on_lost(struct pawli_hold *hold, int reason)
{
    struct pawli_part *part = pawli_part_of(hold);

    if (part->state == PAWLI_HOLD_GRANTED)
        pawli_lease_lose(part, reason);
}

static const struct pawli_hold_events hold_events = {
    .waiting = on_waiting,
    .owner_token = owner_token,
    .postpone = on_postpone,
    .remaining_ns = hold_remaining_ns,
    .acquired = on_acquired,
    .lost = on_lost,
    .release_failed = on_release_failed,
    .released = on_released,
    .finished = on_finished,
};

/* Shortens an acquire's time limits during a known outage: its time to find a server counts from
 * the start of the outage. If every acquire got the full time again, blocked callers would pile up.
 * Returns true if that time is already over. A try then fails at once, and a waiting acquire ends
 * at its wait timeout. */
static bool apply_outage(struct pawli_part *part, const struct pawli_outage *outage)
{
    struct pawli_hold *hold = &part->hold;
    int64_t since_ns = outage->since_ns;

    if (outage->error == 0)
        return false;
    if (since_ns + pawli_client_search_ms(part->client) * PAWLI_NS_PER_MS < hold->search_until_ns)
        set_attempt_time(part->client, hold, since_ns);
    if (pawli_boot_ns() < hold->search_until_ns)
        return false;
    hold->attempt_until_ns = hold->search_until_ns;
    return true;
}

/* ---- Requesting one name ---- */

/* Returns whether this acquire must wait inside the client, because the client has its limit of
 * waiters for the name in the store. A try never does, nor does an owner that holds the lock in
 * this client. Neither does a multi-key acquire that keeps its other names while it waits, because
 * it would block those names for longer. */
static bool must_defer(const struct pawli_part *part)
{
    if (part->hold.try_once || part->admission.state == PAWLI_ADMISSION_ADMITTED ||
        (part->handle->n_granted > 0 && part->handle->multi_key.fsm->keeps_names))
        return false;
    return pawli_admission_is_full(part->client, &part->hold) && pawli_lease_find(part) == NULL;
}

static void defer_part(struct pawli_part *part)
{
    struct pawl_client *client = part->client;
    struct pawli_outage outage = pawli_client_outage(client, part->hold.name);
    char name[PAWLI_PRINTABLE_LEN], detail[PAWLI_PRINTABLE_LEN + 128];
    int rc;

    (void)apply_outage(part, &outage);
    rc = pawli_admission_defer(client, &part->admission);
    if (rc == 0) {
        part->state = PAWLI_HOLD_DEFERRED;
        pawli_list_append(&client->active_parts, &part->active_link);
        count_wait(part->handle);
        return;
    }
    (void)snprintf(
        detail, sizeof detail,
        "this client already has %d waiters for %s, which is the limit; shorten the wait "
        "timeout, or limit the rate of requests",
        PAWL_WAITERS_MAX, pawli_printable(part->hold.name->text, part->hold.name->len, name));
    end_acquire(part->handle, rc, rc == PAWL_EQUEUEFULL ? detail : NULL);
}

static void await_turn(struct pawli_part *part)
{
    pawli_admission_withdraw(&part->admission);
    part->state = PAWLI_HOLD_AWAITING_TURN;
    part->waited = true;
    pawli_list_append(&part->client->active_parts, &part->active_link);
    count_wait(part->handle);
}

static void acquire_part(struct pawli_part *part)
{
    struct pawl_client *client = part->client;
    struct pawli_outage outage;
    int rc;

    if (atomic_load(&client->closed)) {
        on_part_acquired(part, PAWL_ECLOSED, NULL);
        return;
    }
    rc = pawli_turn_take(part);
    if (rc == PAWLI_TURN_WAIT) {
        await_turn(part);
        return;
    }
    if (rc < 0) {
        on_part_acquired(part, rc, rc == PAWL_EBUSY ? PAWLI_TURN_BUSY_DETAIL : NULL);
        return;
    }
    if (pawli_lease_nest(part)) {
        part->reentered = true;
        pawli_admission_withdraw(&part->admission);
        on_part_acquired(part, 0, NULL);
        return;
    }
    if (must_defer(part)) {
        defer_part(part);
        return;
    }
    outage = pawli_client_outage(client, part->hold.name);
    if (apply_outage(part, &outage) && part->hold.try_once) {
        on_part_acquired(part, outage.error, outage.detail);
        return;
    }
    pawli_list_append(&client->active_parts, &pawli_part_ref(part)->active_link);
    part->state = PAWLI_HOLD_ACQUIRING;
    rc = part->hold.try_once ? 0 : pawli_admission_enter_store(client, &part->admission);
    if (rc == 0)
        rc = client->backend->acquire(client->store, &part->hold);
    if (rc < 0) {
        on_acquired(&part->hold, rc, NULL, NULL);
        on_finished(&part->hold);
    }
}

/* ---- Steps of a multi-key acquire, called by multi_key.c ---- */

/* Requests one name of a multi-key acquire, with a fresh time limit for the attempt. If all names
 * shared one limit, a long wait for one name, or a slow store, would leave no time to request the
 * next name even if it is free. */
void pawli_part_request(struct pawli_part *part)
{
    if (part->admission.state != PAWLI_ADMISSION_ADMITTED) {
        part->hold.started_ns = pawli_boot_ns();
        set_attempt_time(part->client, &part->hold, part->hold.started_ns);
        part->handle->acquire_op.deadline_ns = pawli_part_result_deadline_ns(part);
    }
    acquire_part(part);
}

/* Releases or cancels the name at @index, and gives it a new part for the next request. The old
 * part cannot be reused, because the backend needs it until its cleanup is over. Returns 0,
 * PAWL_ENOMEM or PAWL_ESYSTEM. */
static int replace_part(struct pawl_lock *lock, size_t index)
{
    struct pawli_part *old = lock->parts[index];
    struct pawli_part *part =
        part_new(lock, &old->hold, old->grace_ms, old->admission.may_reenter ? &old->owner : NULL);

    if (part == NULL)
        return PAWL_ENOMEM;
    part->hold.name = pawli_name_ref(old->hold.name);
    part->owner = old->turn.is_nested || lock->owner == NULL ? old->owner : *lock->owner;
    part->turn.is_nested = old->turn.is_nested;
    if (pawli_random_id(part->hold.id) < 0) {
        pawli_part_unref(part);
        return PAWL_ESYSTEM;
    }
    if (is_held(old)) {
        lock->n_granted--;
        /* Release the name in the store, unless another handle of the same owner shares the
         * hold. */
        if (leave_lease(old))
            pawli_part_release_hold(old->stored, atomic_load(&old->lease->lost));
        old->handle = NULL;
    } else {
        abandon_request(old);
    }
    lock->parts[index] = part;
    pawli_part_unref(old);
    return 0;
}

void pawli_handle_abandon_part(struct pawl_lock *lock, size_t index)
{
    int rc = replace_part(lock, index);

    if (rc < 0)
        end_acquire(lock, rc, NULL);
}

/* ---- Starting and canceling ---- */

static void end_deferral(struct pawli_admission *waiter, int result, const char *detail)
{
    struct pawli_part *part = PAWLI_CONTAINER(waiter, struct pawli_part, admission);
    struct pawl_lock *lock = part->handle;

    part->state = PAWLI_HOLD_NEW;
    pawli_list_remove(&part->active_link);
    if (result != 0) {
        pawli_admission_leave(waiter, result, NULL);
        end_acquire(lock, result, detail);
    } else if (lock->n_parts > 1) {
        lock->multi_key.advance(lock, true);
    } else {
        acquire_part(part);
    }
}

static void resume_turn(struct pawli_part *part, int result)
{
    struct pawl_lock *lock = part->handle;
    size_t index = 0;

    while (lock->parts[index] != part)
        index++;
    if (result == 0)
        result = replace_part(lock, index);
    if (result != 0)
        end_acquire(lock, result, result == PAWL_EBUSY ? PAWLI_TURN_BUSY_DETAIL : NULL);
    else if (lock->n_parts > 1)
        lock->multi_key.advance(lock, true);
    else
        pawli_part_request(lock->parts[0]);
}

/* Ends the acquire with this result, if it is still pending. */
static void cancel_part(struct pawli_part *part, int result)
{
    if (part->state == PAWLI_HOLD_DEFERRED) {
        end_deferral(&part->admission, result, NULL);
    } else if (part->state == PAWLI_HOLD_AWAITING_TURN) {
        end_acquire(part->handle, result, NULL);
    } else if (part->state == PAWLI_HOLD_ACQUIRING) {
        part->state = PAWLI_HOLD_ENDING;
        part->client->backend->cancel(part->client->store, &part->hold, result);
    }
}

static void start_acquire(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawl_lock, acquire_op.start);

    lock->client->stats.waiting++;
    lock->acquire.is_running = true;
    if (lock->n_parts > 1)
        lock->multi_key.advance(lock, false);
    else
        acquire_part(lock->parts[0]);
}

static void on_cancel(struct pawli_task *task)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(task, struct pawl_lock, acquire_op.cancel);

    for (size_t i = 0; i < lock->n_parts; i++)
        cancel_part(lock->parts[i], PAWL_ECANCELED);
    pawli_operation_unref(&lock->acquire_op);
}

static void acquire_cleanup(struct pawli_operation *op)
{
    pawli_handle_unref(PAWLI_CONTAINER(op, struct pawl_lock, acquire_op));
}

/* ---- Creating a handle ---- */

/* Builds the request for the backend from the lock options. It is the template for every name of
 * the handle, so it has no name, owner or id yet. */
static struct pawli_hold describe_hold(const struct pawl_client *client,
                                       const struct pawl_lock_options *opts)
{
    struct pawli_hold hold = { .events = &hold_events,
                               .try_once = opts->wait_ms == 0,
                               .flags = opts->flags,
                               .mode = opts->mode,
                               .limit = opts->limit,
                               .lease_ms = opts->lease_ms,
                               .min_hold_ms = opts->min_hold_ms,
                               .started_ns = pawli_boot_ns(),
                               .deadline_ns = PAWLI_NEVER };

    if (opts->wait_ms != PAWL_FOREVER)
        hold.deadline_ns = hold.started_ns + opts->wait_ms * PAWLI_NS_PER_MS;
    set_attempt_time(client, &hold, hold.started_ns);
    return hold;
}

/* Inserts @part into the handle in the order of the names, or drops it if its name is a duplicate.
 * All clients use the same order, which is what prevents deadlock between multi-key acquires. */
static void insert_part(struct pawl_lock *lock, struct pawli_part *part)
{
    size_t place = 0;

    while (place < lock->n_parts &&
           strcmp(lock->parts[place]->hold.name->text, part->hold.name->text) < 0)
        place++;
    if (place < lock->n_parts && pawli_name_equal(lock->parts[place]->hold.name, part->hold.name)) {
        pawli_part_unref(part);
        return;
    }
    for (size_t i = lock->n_parts++; i > place; i--)
        lock->parts[i] = lock->parts[i - 1];
    lock->parts[place] = part;
}

/* Sets the part's owner and its random hold id. If the handle has no owner yet, creates one. */
static int identify_part(struct pawli_part *part, const struct pawl_owner *owner)
{
    if (owner == NULL && part->handle->n_parts == 0)
        return pawli_random_two_ids(part->owner.text, part->hold.id);
    part->owner = owner != NULL ? *owner : part->handle->parts[0]->owner;
    return pawli_random_id(part->hold.id);
}

/* Returns the owner for an acquire's further names, or NULL if it needs a new one. */
static const struct pawl_owner *owner_from(const struct pawl_lock_options *opts)
{
    if (opts->owner != NULL || opts->n_outer == 0)
        return opts->owner;
    return opts->outer[0]->owner != NULL ? opts->outer[0]->owner : &opts->outer[0]->parts[0]->owner;
}

static int add_part(struct pawl_lock *lock, const char *name, const struct pawl_lock_options *opts,
                    const struct pawli_hold *hold)
{
    struct pawl_client *client = lock->client;
    struct pawli_part *part = part_new(lock, hold, opts->grace_ms, owner_from(opts));
    int rc;

    if (part == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    rc = pawli_name_new(client->opts.prefix, name, name == NULL ? 0 : strlen(name),
                        &part->hold.name);
    if (rc == 0 && identify_part(part, owner_from(opts)) < 0)
        rc = pawli_fail(PAWL_ESYSTEM, "getrandom() failed");
    if (rc < 0)
        pawli_part_unref(part);
    else
        insert_part(lock, part);
    return rc;
}

int pawli_handle_new(struct pawl_client *client, const char *const *names, size_t n_names,
                     const struct pawl_lock_options *opts, struct pawl_lock **ret_lock)
{
    struct pawl_lock *lock = calloc(1, sizeof *lock + n_names * sizeof(struct pawli_part *));
    struct pawli_hold hold = describe_hold(client, opts);
    int rc = 0;

    if (lock == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    atomic_init(&lock->refs, 1);
    atomic_init(&lock->n_claims, 1);
    atomic_init(&lock->wakeup, PAWLI_NO_WAKEUP);
    lock->client = pawli_client_ref(client);
    lock->release.timer.fire = on_release_timer;
    lock->acquire.started_ns = hold.started_ns;
    lock->acquire.max_hold_ms = opts->max_hold_ms;
    lock->inherits_owner = opts->owner == NULL && opts->n_outer > 0;
    lock->events = (struct pawli_events){ .thread = &client->event_thread,
                                          .lock = lock,
                                          .cb = opts->on_event,
                                          .arg = opts->on_event_arg };
    pawli_list_init(&lock->events.task.link);
    for (size_t i = 0; i < n_names && rc == 0; i++)
        rc = add_part(lock, names[i], opts, &hold);
    if (rc == 0)
        rc = pawli_turns_prepare(lock, opts);
    if (rc < 0) {
        pawli_handle_unref(lock);
        return rc;
    }
    pawli_operation_init(&pawli_handle_ref(lock)->acquire_op, client, start_acquire,
                         acquire_cleanup);
    lock->acquire_op.cancel.run = on_cancel;
    *ret_lock = lock;
    return 0;
}

/* ---- Closing the client ---- */

/* Calls @visit for each part in client->active_parts. A visit can remove any part from the list,
 * not only the visited one, so an ordinary loop with a pointer to the next element would be
 * unsafe. */
static void for_each_active(struct pawl_client *client, void (*visit)(struct pawli_part *part))
{
    struct pawli_list unvisited;
    struct pawli_list *link;

    pawli_list_init(&unvisited);
    pawli_list_splice(&unvisited, &client->active_parts);
    while ((link = pawli_list_pop(&unvisited)) != NULL) {
        pawli_list_append(&client->active_parts, link);
        visit(PAWLI_CONTAINER(link, struct pawli_part, active_link));
    }
}

static void cancel_for_close(struct pawli_part *part)
{
    cancel_part(part, PAWL_ECLOSED);
}

static void detach_for_close(struct pawl_lock *lock)
{
    char name[PAWLI_PRINTABLE_LEN];

    if (atomic_load(&lock->released))
        return;
    for (size_t i = 0; i < lock->n_parts; i++) {
        const struct pawli_name *held = lock->parts[i]->hold.name;

        if (is_held(lock->parts[i]))
            pawli_log(&lock->client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_LEFT_TO_EXPIRE,
                      "lock %s is still held at shutdown and is left to expire",
                      pawli_printable(held->text, held->len, name));
    }
    (void)release_or_detach(lock, true);
}

/* While the client closes, releases or detaches every handle that holds the same name with the same
 * owner as @part. */
static void end_for_close(struct pawli_part *part)
{
    struct pawli_list *parts, *next;

    /* Restart the timeout of the close. With thousands of locks, merely starting their releases
     * would use up much of it. */
    postpone_close(part->client);
    if (part->state != PAWLI_HOLD_GRANTED)
        return;
    parts = &pawli_part_ref(part)->lease->parts;
    for (struct pawli_list *link = parts->next; link != parts; link = next) {
        next = link->next;
        if (part->client->detach_at_close)
            detach_for_close(pawli_part_at(link)->handle);
        else
            (void)release_or_detach(pawli_part_at(link)->handle, false);
    }
    pawli_part_unref(part);
}

static void on_close_timer(struct pawli_timer *timer)
{
    struct pawl_client *client = PAWLI_CONTAINER(timer, struct pawl_client, close_timer);

    FOR_EACH (struct pawli_part, part, &client->active_parts, active_link) {
        if (!may_stop_waiting(part)) {
            pawli_loop_timer_set(client->loop, timer, pawli_after_ns(OUTAGE_CHECK_INTERVAL_MS));
            return;
        }
    }
    (void)pawli_operation_finish(&client->close_op, 0, NULL);
}

void pawli_handles_drain(struct pawl_client *client)
{
    /* Cancel the waiters before releasing, so that the store does not pass a released lock to a
     * waiter of this closing client. */
    for_each_active(client, cancel_for_close);
    for_each_active(client, end_for_close);
    client->draining = true;
    /* Wait for the releases even if the store has been down for a long time. It may just have come
     * back, and after the close nobody will retry them. */
    client->close_timer.fire = on_close_timer;
    pawli_loop_timer_set(client->loop, &client->close_timer, pawli_after_ns(OUTAGE_CLOSE_WAIT_MS));
    finish_close_if_drained(client);
}

static void detach_hold(struct pawli_part *part)
{
    part->detached = true;
    pawli_part_release_hold(part, 0);
}

void pawli_handles_detach_remaining(struct pawl_client *client)
{
    pawli_loop_timer_clear(client->loop, &client->close_timer);
    for_each_active(client, detach_hold);
}
