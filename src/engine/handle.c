/* The lifetime of a handle, its events, and changes of its maximum hold time. */
#include "engine/handle.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "core/result.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "engine/turn.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/list.h"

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

bool pawli_part_is_held(const struct pawli_part *part)
{
    return part->lease != NULL;
}

/* ---- Events ---- */

void pawli_handle_signal_fd(struct pawl_lock *lock)
{
    struct pawli_wakeup wakeup = atomic_load(&lock->wakeup);

    if (wakeup.fd >= 0)
        pawli_wakeup_signal(wakeup);
}

void pawli_part_notify(struct pawli_part *part, enum pawl_event event, int result)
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
        pawli_handle_signal_fd(lock);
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

        pawli_part_notify(part, PAWL_EVENT_LOST, PAWL_ELOST_FENCED);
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
