/* Acquires the names of a handle. lease.h explains parts and holds. */
#include "engine/acquire.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "core/validity.h"
#include "core/wait_policy.h"
#include "engine/admission.h"
#include "engine/contention.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "engine/min_hold.h"
#include "engine/operation.h"
#include "engine/release.h"
#include "engine/turn.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/stats.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/random.h"

static bool is_pending(const struct pawli_part *part)
{
    return part->state == PAWLI_HOLD_DEFERRED || part->state == PAWLI_HOLD_ACQUIRING;
}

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
                                 .notify = pawli_part_notify,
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
    (void)pawli_handle_release_now(lock, false);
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

        if (!pawli_part_is_held(part))
            abandon_request(part);
        else if (part->early_result != 0)
            pawli_part_notify(part, part->early_event, part->early_result);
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
        (void)pawli_handle_release_now(lock, false);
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
    .release_failed = pawli_hold_on_release_failed,
    .released = pawli_hold_on_released,
    .finished = pawli_hold_on_finished,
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
        pawli_hold_on_finished(&part->hold);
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
    if (pawli_part_is_held(old)) {
        lock->n_granted--;
        /* Release the name in the store, unless another handle of the same owner shares the
         * hold. */
        if (pawli_part_leave_lease(old))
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

void pawli_part_cancel(struct pawli_part *part, int result)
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
        pawli_part_cancel(lock->parts[i], PAWL_ECANCELED);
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
