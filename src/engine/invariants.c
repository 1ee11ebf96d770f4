/* Checks the numbered rules of invariants.h, in tests and sanitizer builds. */
#include "engine/invariants.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <pawl.h>

#include "core/lease_fsm.h"
#include "core/lock_name.h"
#include "engine/acquire.h"
#include "engine/admission.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "net/loop.h"
#include "platform/platform.h"
#include "util/invariant.h"
#include "util/list.h"
#include "util/timers.h"

/* The most holds, and the most leases, that one invariant check visits. The check runs in every
 * loop iteration, so visiting thousands of locks would delay their renewals. */
#define VISITS_MAX 64

/* Returns whether a timer fires by @deadline_ns, or is already due. The extra nanosecond is needed
 * because a timer that a timer callback sets to a past time is moved to 1 ns after the current
 * run. */
static bool fires_by(int64_t timer_ns, int64_t deadline_ns)
{
    return timer_ns <= deadline_ns || timer_ns <= pawli_boot_ns() + 1;
}

static bool is_hold_of(const struct pawli_lease *lease, const struct pawli_part *stored)
{
    return stored->lease == lease && !pawli_list_empty(&stored->hold.link);
}

static int count_relying_parts(const struct pawli_part *stored)
{
    int n = 0;

    FOR_EACH (struct pawli_part, part, &stored->lease->parts, lease_link)
        n += part->stored == stored;
    return n;
}

static bool holds_later_name(const struct pawl_lock *lock, const struct pawli_part *part)
{
    for (size_t i = lock->n_parts - 1; lock->parts[i] != part; i--)
        if (lock->parts[i]->lease != NULL)
            return true;
    return false;
}

static void check_pending(const struct pawli_part *part)
{
    const struct pawl_lock *lock = part->handle;
    const struct pawli_timer *timer = &lock->multi_key.timer;
    bool is_ending =
        lock->acquire_op.done || lock->client->closed || pawli_boot_ns() >= part->hold.deadline_ns;

    PAWL_INVARIANT(2, lock->acquire.is_running && part->lease == NULL);
    if (lock->n_granted == 0 || is_ending)
        return;
    if (!lock->multi_key.fsm->keeps_names)
        PAWL_INVARIANT(2, pawli_timer_is_set(timer) && timer->at_ns != PAWLI_NEVER);
    if ((part->waited || part->state == PAWLI_HOLD_DEFERRED) && holds_later_name(lock, part))
        PAWL_INVARIANT(2, pawli_timer_is_set(timer) && fires_by(timer->at_ns, 0));
}

static void check_acquiring(const struct pawli_part *part)
{
    check_pending(part);
    PAWL_INVARIANT(3, fires_by(pawli_loop_next_timer_ns(part->client->loop),
                               pawli_part_result_deadline_ns(part)));
    PAWL_INVARIANT(10, !part->client->draining);
}

static void check_deferred(const struct pawli_part *part)
{
    const struct pawli_admission *waiter = &part->admission;

    check_pending(part);
    PAWL_INVARIANT(11, waiter->state == PAWLI_ADMISSION_DEFERRED);
    PAWL_INVARIANT(11, pawli_timer_is_set(&waiter->timer));
    PAWL_INVARIANT(11, fires_by(waiter->timer.at_ns, pawli_part_result_deadline_ns(part)));
    PAWL_INVARIANT(12, pawli_admission_makes_progress(waiter));
    PAWL_INVARIANT(13, !part->hold.try_once);
    PAWL_INVARIANT(13, waiter->is_reentering || pawli_lease_find(part) == NULL);
    PAWL_INVARIANT(10, !part->client->draining);
}

static void check_awaiting_turn(const struct pawli_part *part)
{
    check_pending(part);
    PAWL_INVARIANT(14, part->turn.is_listed && !part->turn.is_taken && !part->hold.try_once);
    if (!part->handle->acquire_op.done && !part->client->closed &&
        part->hold.deadline_ns != PAWLI_NEVER)
        PAWL_INVARIANT(14, pawli_timer_is_set(&part->turn.timer) &&
                               fires_by(part->turn.timer.at_ns, part->hold.deadline_ns));
    PAWL_INVARIANT(10, !part->client->draining);
}

static void check_granted(const struct pawli_part *part)
{
    PAWL_INVARIANT(4, part->lease != NULL && is_hold_of(part->lease, part));
    PAWL_INVARIANT(4, part->hold.count > 0 && part->hold.count == count_relying_parts(part));
    PAWL_INVARIANT(5, pawli_lease_is_live(part->lease) || part->lease->lost == PAWL_ELOST_REVOKED ||
                          part->hold.blocks_after_loss);
}

static void check_hold(const struct pawli_part *part)
{
    PAWL_INVARIANT(1, part->stored == part && part->state != PAWLI_HOLD_NEW);
    if (part->state == PAWLI_HOLD_DEFERRED)
        check_deferred(part);
    if (part->state == PAWLI_HOLD_AWAITING_TURN)
        check_awaiting_turn(part);
    if (part->state == PAWLI_HOLD_ACQUIRING)
        check_acquiring(part);
    if (part->state == PAWLI_HOLD_GRANTED)
        check_granted(part);
    if (part->release.pending)
        PAWL_INVARIANT(6, part->state == PAWLI_HOLD_ENDING && part->handle->release.n_pending > 0);
}

static void check_lease(const struct pawli_lease *lease)
{
    const struct pawli_lease_fsm *fsm = &lease->fsm;
    const struct pawli_part *first;
    int n_nested = 0, n_turns = 0;

    PAWL_INVARIANT(7, !pawli_list_empty(&lease->parts));
    first = pawli_part_at(lease->parts.next);
    PAWL_INVARIANT(7, pawli_lease_find(first) == lease);
    FOR_EACH (struct pawli_part, part, &lease->parts, lease_link) {
        PAWL_INVARIANT(7, part->lease == lease);
        PAWL_INVARIANT(7, pawli_name_equal(part->hold.name, first->hold.name));
        PAWL_INVARIANT(7, strcmp(part->owner.text, first->owner.text) == 0);
        PAWL_INVARIANT(8, part->stored->state == PAWLI_HOLD_GRANTED);
        PAWL_INVARIANT(8, is_hold_of(lease, part->stored));
        PAWL_INVARIANT(1, !pawli_list_empty(&part->stored->active_link));
        n_nested++;
        n_turns += part->turn.entered != NULL && part->hold.mode == PAWL_MODE_EXCLUSIVE &&
                   !part->handle->has_ended;
    }
    PAWL_INVARIANT(15, n_turns <= 1);
    for (const struct pawli_list *link = lease->holds.next; link != &lease->holds;
         link = link->next)
        n_nested--;
    PAWL_INVARIANT(8, lease->n_nested == n_nested);
    PAWL_INVARIANT(9, fsm->state == PAWLI_LEASE_HELD || fsm->state == PAWLI_LEASE_EXPIRING);
    PAWL_INVARIANT(9, lease->valid_until_ns == fsm->valid_until_ns);
    PAWL_INVARIANT(9, pawli_timer_is_set(&lease->timer));
    PAWL_INVARIANT(9, fires_by(lease->timer.at_ns, fsm->valid_until_ns));
}

void pawli_engine_check(struct pawl_client *client)
{
    int n_holds = 0, n_leases = 0;

    PAWL_INVARIANT(10, !client->draining || !pawli_list_empty(&client->active_parts));
    FOR_EACH (struct pawli_part, part, &client->active_parts, active_link) {
        if (++n_holds > VISITS_MAX)
            break;
        check_hold(part);
    }
    FOR_EACH (struct pawli_lease, lease, &client->leases, link) {
        if (++n_leases > VISITS_MAX)
            break;
        check_lease(lease);
    }
}
