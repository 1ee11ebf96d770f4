/* Decides which acquire may use a name that a transaction keeps. See turn.h. */
#include "engine/turn.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "core/lock_name.h"
#include "core/result.h"
#include "engine/context.h"
#include "engine/handle.h"
#include "engine/lease.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

struct pawl_transaction *pawli_transaction_ref(struct pawl_transaction *transaction)
{
    atomic_fetch_add_explicit(&transaction->refs, 1, memory_order_relaxed);
    return transaction;
}

void pawli_transaction_unref(struct pawl_transaction *transaction)
{
    if (atomic_fetch_sub_explicit(&transaction->refs, 1, memory_order_acq_rel) != 1)
        return;
    pawli_map_destroy(&transaction->names);
    pawli_mutex_destroy(&transaction->mutex);
    pawli_client_unref(transaction->client);
    free(transaction);
}

/* ---- The options of an acquire ---- */

static void reenter_names_of(const struct pawl_lock *outer, struct pawl_lock *lock)
{
    for (size_t i = 0; i < lock->n_parts; i++) {
        struct pawli_part *part = lock->parts[i];

        for (size_t j = 0; j < outer->n_parts && !part->turn.is_nested; j++) {
            if (pawli_name_equal(outer->parts[j]->hold.name, part->hold.name)) {
                part->owner = outer->parts[j]->owner;
                part->turn.is_nested = part->admission.may_reenter = true;
            }
        }
    }
}

int pawli_turns_prepare(struct pawl_lock *lock, const struct pawl_lock_options *opts)
{
    if (opts->n_outer == 0 && opts->n_transactions == 0)
        return 0;
    lock->owner = malloc(sizeof *lock->owner);
    if (lock->owner == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    *lock->owner = lock->parts[0]->owner;
    for (size_t i = 0; i < opts->n_outer; i++)
        reenter_names_of(opts->outer[i], lock);
    /* Each acquire of a semaphore takes its own permit. */
    if (opts->n_transactions == 0 || opts->mode == PAWL_MODE_SEMAPHORE)
        return 0;
    lock->transactions = calloc(opts->n_transactions, sizeof(struct pawl_transaction *));
    if (lock->transactions == NULL)
        return pawli_fail(PAWL_ENOMEM, "out of memory");
    lock->n_transactions = opts->n_transactions;
    for (size_t i = 0; i < lock->n_transactions; i++) {
        lock->transactions[i] = pawli_transaction_ref(opts->transactions[i]);
        lock->transactions[i]->n_acquires++;
    }
    return 0;
}

void pawli_turns_finish(struct pawl_lock *lock)
{
    for (size_t i = 0; i < lock->n_transactions; i++) {
        lock->transactions[i]->n_acquires--;
        pawli_transaction_unref(lock->transactions[i]);
    }
    free((void *)lock->transactions);
    lock->transactions = NULL;
    lock->n_transactions = 0;
}

/* ---- Whose turn it is ---- */

/* Returns the part through which one of the handle's transactions keeps the same name, or NULL. */
static const struct pawli_part *find_kept(const struct pawli_part *part)
{
    const struct pawli_part *found = NULL;

    for (size_t i = 0; i < part->handle->n_transactions && found == NULL; i++) {
        struct pawl_transaction *transaction = part->handle->transactions[i];
        struct pawli_map_node *node = NULL;

        pawli_mutex_lock(&transaction->mutex);
        if (!transaction->has_ended)
            node = pawli_map_first(&transaction->names, part->hold.name->hash);
        for (; node != NULL && found == NULL; node = pawli_map_next(node)) {
            const struct pawli_part *kept =
                PAWLI_CONTAINER(node, struct pawli_kept_name, node)->part;

            if (pawli_name_equal(kept->hold.name, part->hold.name))
                found = kept;
        }
        pawli_mutex_unlock(&transaction->mutex);
    }
    return found;
}

static bool excludes(const struct pawli_part *user, const struct pawli_part *part)
{
    return user->hold.mode != PAWL_MODE_SHARED || part->hold.mode != PAWL_MODE_SHARED;
}

/* Returns whether another acquire has taken the turn, and has sent a request as @owner. */
static bool is_reserved(const struct pawli_part *part, const struct pawl_owner *owner)
{
    FOR_EACH_WITH_HASH (struct pawli_part, other, &part->client->turns, part->hold.name->hash,
                        turn.node) {
        if (other->turn.is_taken && pawli_name_equal(other->hold.name, part->hold.name) &&
            strcmp(other->owner.text, owner->text) == 0 && excludes(other, part))
            return true;
    }
    return false;
}

static bool is_in_use(struct pawli_lease *lease, const struct pawli_part *part)
{
    FOR_EACH_SAFE (struct pawli_part, user, &lease->turn.users, turn.user_link) {
        /* Forget a handle whose work has ended, so that kept handles do not slow this search. */
        if (atomic_load(&user->handle->has_ended))
            pawli_list_remove(&user->turn.user_link);
        else if (excludes(user, part))
            return true;
    }
    return lease->turn.is_held_elsewhere || pawli_boot_ns() < lease->turn.min_hold_end_ns;
}

/* What an acquire must do about one name. */
struct verdict {
    int result;                     /* as for pawli_turn_take() */
    const struct pawl_owner *owner; /* whose turn the acquire needs; NULL if it needs none */
    struct pawli_lease *lease;      /* that owner's lease, if there is one */
};

static struct verdict judge(const struct pawli_part *part)
{
    const struct pawli_part *kept = find_kept(part);
    struct verdict verdict = { 0 };

    if (kept != NULL) {
        verdict.result = pawli_lease_loss(kept->lease);
        /* An application that passes the very owner has asked to share the lock. */
        if (verdict.result != 0 ||
            (!part->handle->inherits_owner && strcmp(kept->owner.text, part->owner.text) == 0))
            return verdict;
        verdict.owner = &kept->owner;
        verdict.lease = kept->lease;
    } else if (part->handle->inherits_owner) {
        /* The outer handle's owner can hold this name through a handle that has entered it. */
        verdict.lease = pawli_lease_find(part);
        if (verdict.lease == NULL || verdict.lease->turn.was_kept)
            verdict.owner = &part->owner;
    }
    if (verdict.owner != NULL && (is_reserved(part, verdict.owner) ||
                                  (verdict.lease != NULL && is_in_use(verdict.lease, part))))
        verdict.result = PAWLI_TURN_WAIT;
    return verdict;
}

/* ---- Waiting ---- */

static bool may_wait(const struct pawli_part *part)
{
    return !part->hold.try_once && pawli_boot_ns() < part->hold.deadline_ns;
}

static void schedule_wait(struct pawli_part *part, const struct pawli_lease *lease)
{
    int64_t at_ns = part->hold.deadline_ns;

    if (lease != NULL && lease->turn.min_hold_end_ns > pawli_boot_ns())
        at_ns = MIN(at_ns, lease->turn.min_hold_end_ns);
    pawli_loop_timer_set(part->client->loop, &part->turn.timer, at_ns);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_part *part = PAWLI_CONTAINER(timer, struct pawli_part, turn.timer);
    struct verdict verdict;

    /* A canceled acquire ends through the part that it has now. */
    if (part->handle->acquire_op.done || atomic_load(&part->client->closed))
        return;
    if (part->state != PAWLI_HOLD_AWAITING_TURN) {
        if (part->lease == NULL && part->state != PAWLI_HOLD_ENDING && find_kept(part) != NULL)
            part->turn.resume(part, 0);
        return;
    }
    verdict = judge(part);
    if (verdict.result != PAWLI_TURN_WAIT)
        part->turn.resume(part, 0);
    else if (may_wait(part))
        schedule_wait(part, verdict.lease);
    else
        part->turn.resume(part, PAWL_EBUSY);
}

int pawli_turn_take(struct pawli_part *part)
{
    const struct pawl_lock *lock = part->handle;
    struct verdict verdict;

    if (part->turn.is_nested || part->turn.is_taken ||
        (lock->n_transactions == 0 && !lock->inherits_owner))
        return 0;
    verdict = judge(part);
    if (verdict.result < 0)
        return verdict.result;
    if (!part->turn.is_listed &&
        pawli_map_add(&part->client->turns, &part->turn.node, part->hold.name->hash) < 0)
        return PAWL_ENOMEM;
    part->turn.is_listed = true;
    part->turn.timer.fire = on_timer;
    if (verdict.result == PAWLI_TURN_WAIT) {
        if (!may_wait(part))
            return PAWL_EBUSY;
        schedule_wait(part, verdict.lease);
    } else if (verdict.owner != NULL) {
        part->owner = *verdict.owner;
        part->turn.is_taken = true;
        part->turn.entered = verdict.lease != NULL ? pawli_lease_ref(verdict.lease) : NULL;
    }
    return verdict.result;
}

void pawli_turn_withdraw(struct pawli_part *part)
{
    if (!part->turn.is_listed)
        return;
    part->turn.is_listed = false;
    pawli_map_remove(&part->client->turns, &part->turn.node);
    pawli_loop_timer_clear(part->client->loop, &part->turn.timer);
    if (part->lease == NULL && part->turn.is_taken)
        pawli_turns_wake(part->client, part->hold.name, NULL);
    /* If the transaction ended during the request, the store has made a new grant to the same
     * owner. Other handles that have this owner must wait for it too. */
    else if (part->lease != NULL && part->turn.entered != NULL)
        part->lease->turn.was_kept = true;
}

static bool may_enter(const struct pawl_lock *lock, const struct pawl_transaction *transaction)
{
    for (size_t i = 0; i < lock->n_transactions; i++)
        if (lock->transactions[i] == transaction)
            return true;
    return false;
}

void pawli_turns_wake(struct pawl_client *client, const struct pawli_name *name,
                      const struct pawl_transaction *transaction)
{
    FOR_EACH_WITH_HASH (struct pawli_part, part, &client->turns, name->hash, turn.node) {
        /* The timer is due at once. With the acquire's start as its time, the oldest runs first. */
        if (part->state == PAWLI_HOLD_AWAITING_TURN ||
            (may_enter(part->handle, transaction) && part->turn.entered == NULL))
            pawli_loop_timer_set(client->loop, &part->turn.timer, part->handle->acquire.started_ns);
    }
}
