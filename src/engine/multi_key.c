/* Requests and releases the names of a multi-key acquire, as core/multi_key_fsm.h decides. */
#include "engine/multi_key.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/multi_key_fsm.h"
#include "engine/acquire.h"
#include "engine/admission.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/timers.h"

static enum pawli_name_state state_of(const struct pawli_part *part)
{
    if (part->lease != NULL)
        return PAWLI_NAME_HELD;
    if (part->admission.state == PAWLI_ADMISSION_ADMITTED)
        return PAWLI_NAME_ADMITTED;
    if (part->state == PAWLI_HOLD_NEW)
        return PAWLI_NAME_UNREQUESTED;
    if (part->state == PAWLI_HOLD_DEFERRED)
        return PAWLI_NAME_DEFERRED;
    return part->waited ? PAWLI_NAME_QUEUED : PAWLI_NAME_REQUESTED;
}

/* Returns how many of this client's acquires wait for the part's name. Returns 0 if the owner
 * already holds that name through another handle, because a re-entry does not queue behind them. */
static int count_waiters(const struct pawli_part *part)
{
    int n_waiters = pawli_admission_count_waiters(part->client, part->hold.name);
    bool bypasses_waiters = n_waiters > 0 && part->lease == NULL && pawli_lease_find(part) != NULL;

    return bypasses_waiters ? 0 : n_waiters;
}

static struct pawli_multi_key_action decide(struct pawl_lock *lock)
{
    struct pawli_multi_key_fsm *fsm = lock->multi_key.fsm;
    const struct pawl_client *client = lock->client;
    int64_t now_ns = pawli_boot_ns();

    fsm->has_shards = !client->stopped && client->backend->has_shards != NULL &&
                      client->backend->has_shards(client->store);
    for (size_t i = 0; i < lock->n_parts; i++) {
        fsm->names[i].n_waiters = count_waiters(lock->parts[i]);
        pawli_multi_key_fsm_update(fsm, i, state_of(lock->parts[i]), now_ns);
    }
    return pawli_multi_key_fsm_decide(fsm, now_ns);
}

static void request_parts(struct pawl_lock *lock, const struct pawli_multi_key_action *action)
{
    for (size_t i = action->first; i < action->end && lock->acquire.is_running; i++)
        if (lock->parts[i]->state == PAWLI_HOLD_NEW && lock->parts[i]->lease == NULL)
            pawli_part_request(lock->parts[i]);
}

static void abandon_parts(struct pawl_lock *lock, const struct pawli_multi_key_action *action)
{
    for (size_t i = action->first; i < action->end && lock->acquire.is_running; i++)
        if (i != action->except && state_of(lock->parts[i]) != PAWLI_NAME_UNREQUESTED)
            pawli_handle_abandon_part(lock, i);
}

static void advance(struct pawl_lock *lock, bool may_abandon)
{
    pawli_handle_ref(lock);
    while (lock->acquire.is_running && !lock->multi_key.is_acting) {
        struct pawli_multi_key_action action = decide(lock);
        bool requests = action.kind == PAWLI_MULTI_KEY_REQUEST;

        if (!requests && (!may_abandon || pawli_boot_ns() < action.due_ns)) {
            pawli_loop_timer_set(lock->client->loop, &lock->multi_key.timer, action.due_ns);
            break;
        }
        /* Guard against recursion: a request can complete at once and call advance() again. */
        lock->multi_key.is_acting = true;
        if (requests)
            request_parts(lock, &action);
        else
            abandon_parts(lock, &action);
        lock->multi_key.is_acting = false;
    }
    pawli_handle_unref(lock);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawl_lock *lock = PAWLI_CONTAINER(timer, struct pawl_lock, multi_key.timer);

    /* Do nothing if the acquire was canceled or the client is closing. Such an acquire ends when
     * the backend confirms the cancellation of a name. If that name were abandoned now, the
     * confirmation would not reach the handle. */
    if (!lock->acquire_op.done && !atomic_load(&lock->client->closed))
        advance(lock, true);
}

int pawli_multi_key_prepare(struct pawl_lock *lock)
{
    const struct pawli_hold *hold = &lock->parts[0]->hold;
    struct pawli_multi_key_fsm *fsm = calloc(1, sizeof *fsm + lock->n_parts * sizeof *fsm->names);

    if (fsm == NULL)
        return PAWL_ENOMEM;
    fsm->n_names = lock->n_parts;
    fsm->deadline_ns = hold->deadline_ns;
    /* A try takes its names one by one in sorted order. If two tries requested the same names in
     * parallel, each could get one name, and both would fail. */
    fsm->keeps_names = hold->try_once;
    lock->multi_key.fsm = fsm;
    lock->multi_key.advance = advance;
    lock->multi_key.timer.fire = on_timer;
    return 0;
}
