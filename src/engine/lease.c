/* One hold on the loop: does what core/lease_fsm.h decides, tells the handles, and keeps the facts
 * that check reads. */
#include "engine/lease.h"

#include <stdlib.h>

#include "core/validity.h"
#include "engine/client.h"
#include "engine/lease_table.h"
#include "engine/handle.h"
#include "engine/release.h"
#include "engine/renew.h"
#include "util/printable.h"

#define BATCH_NS_MAX (100 * PAWLI_NS_PER_MS)

struct pawli_lease *pawli_lease_ref(struct pawli_lease *held)
{
    atomic_fetch_add_explicit(&held->refs, 1, memory_order_relaxed);
    return held;
}

void pawli_lease_unref(struct pawli_lease *held)
{
    if (held == NULL || atomic_fetch_sub_explicit(&held->refs, 1, memory_order_acq_rel) != 1)
        return;
    pawli_key_unref(held->key);
    pawl_owner_free(held->owner);
    free(held);
}

static void publish(struct pawli_lease *held)
{
    const struct pawli_lease_fsm *sm = &held->sm;
    bool expiring = sm->state == PAWLI_LEASE_EXPIRING;

    atomic_store_explicit(&held->failing, sm->renewing || sm->last_failure != 0,
                          memory_order_relaxed);
    atomic_store_explicit(&held->renew_on, sm->renew_on, memory_order_relaxed);
    atomic_store_explicit(&held->jump_ns, pawli_jump_ns(sm->lease_ms), memory_order_relaxed);
    atomic_store_explicit(&held->max_end_ns, sm->max_end_ns, memory_order_relaxed);
    /* In one order with the descriptor of pawl_lock_fd(): one of both sides sees the other. */
    if (atomic_load_explicit(&held->expiring, memory_order_relaxed) != expiring)
        atomic_store(&held->expiring, expiring);
    atomic_store_explicit(&held->whole_until_ns, sm->valid_until_ns + sm->gone_ns,
                          memory_order_relaxed);
    atomic_store_explicit(&held->valid_until_ns, sm->valid_until_ns, memory_order_release);
}

static void tell(struct pawli_lease *held, enum pawl_event event, int result)
{
    struct pawli_list *node;

    for (node = held->handles.next; node != &held->handles; node = node->next) {
        struct pawl_lock *lock = PAWLI_CONTAINER(node, struct pawl_lock, link);

        /* A handle that joined while the hold was at risk was not told so. */
        if (event == PAWL_EVENT_RECOVERED && !lock->at_risk)
            continue;
        if (event == PAWL_EVENT_AT_RISK || event == PAWL_EVENT_RECOVERED)
            lock->at_risk = event == PAWL_EVENT_AT_RISK;
        pawli_lock_notify(lock, event, result);
    }
}

static void lose(struct pawli_lease *held, int reason)
{
    struct pawl_client *client = held->client;
    char name[PAWLI_PRINTABLE_LEN];
    int none = 0;

    /* check may have noticed first, on its own thread: its reason stands, and is told once. */
    if (!atomic_compare_exchange_strong(&held->lost, &none, reason))
        reason = none;
    held->loss_notified = true;
    pawli_count_loss(&client->stats, reason);
    pawli_log(&client->notifier, PAWL_LOG_ERROR, "lock %s %s; token %llu, owner %s",
              pawli_printable(held->key->name, held->key->name_len, name), pawl_strerror(reason),
              (unsigned long long)held->token, held->owner->text);
    tell(held, PAWL_EVENT_LOST, reason);
}

/* Renewals may come up to a hundredth of the lease late, so that those due close together meet in
 * one request. Nothing else is rounded. */
static int64_t rounded(const struct pawli_lease *held, int64_t renew_ns)
{
    int64_t grid_ns = held->sm.lease_ms * PAWLI_NS_PER_MS / 100;

    if (grid_ns > BATCH_NS_MAX)
        grid_ns = BATCH_NS_MAX;
    return (renew_ns / grid_ns + 1) * grid_ns;
}

/* Have the hold looked at at @wake_ns. */
static void arm(struct pawli_lease *held, int64_t wake_ns)
{
    struct pawli_loop *loop = held->client->loop;
    const struct pawli_lease_fsm *sm = &held->sm;
    int64_t end_ns = sm->valid_until_ns < sm->max_end_ns ? sm->valid_until_ns : sm->max_end_ns;

    pawli_round_leave(held);
    if (wake_ns != PAWLI_NEVER && wake_ns == sm->renew_at_ns) {
        int64_t at_ns = rounded(held, wake_ns);

        /* Not at the end: then it would be lost without having asked. */
        if (at_ns < end_ns)
            wake_ns = at_ns;
        /* Most holds end before their first renewal: rounds are for those that last. */
        if (wake_ns == at_ns && sm->last_renewed_ns > held->granted_ns &&
            pawli_round_join(held, wake_ns))
            wake_ns = PAWLI_NEVER;
    }
    if (wake_ns == PAWLI_NEVER)
        pawli_loop_timer_clear(loop, &held->timer);
    else
        pawli_loop_timer_set(loop, &held->timer, wake_ns);
}

static void apply(struct pawli_lease *held, const struct pawli_lease_fsm_effects *fx)
{
    struct pawl_client *client = held->client;
    int none = 0;

    /* First: who is woken by what is told here asks at once, and must not find a reason of its own.
     * Without a grace it is told in one go that the hold is expiring and that it is lost. */
    if (fx->notify_lost)
        (void)atomic_compare_exchange_strong(&held->lost, &none, fx->result);
    publish(held);
    if (fx->renew && pawli_list_empty(&held->due))
        pawli_list_append(&client->renewals_due, &held->due);
    if (fx->notify_at_risk)
        tell(held, PAWL_EVENT_AT_RISK, fx->result);
    if (fx->notify_recovered)
        tell(held, PAWL_EVENT_RECOVERED, 0);
    if (fx->notify_expiring)
        tell(held, PAWL_EVENT_EXPIRING, PAWL_EXPIRING);
    if (fx->notify_lost)
        lose(held, fx->result);
    if (fx->release_all)
        pawli_release_all(held);
    if (held->sm.state == PAWLI_LEASE_ENDED) {
        if (fx->notify_lost)
            pawli_hist_add(&client->stats.hold_ms,
                           pawli_loop_now_ns(client->loop) - held->granted_ns);
        pawli_leases_remove(held);
        pawli_client_settled(client);
    } else {
        arm(held, fx->wake_ns);
    }
}

void pawli_lease_step(struct pawli_lease *held, struct pawli_lease_fsm_event *ev)
{
    struct pawli_lease_fsm_effects fx;
    int lost = atomic_load_explicit(&held->lost, memory_order_acquire);

    pawli_lease_ref(held); /* the step may end it */
    if (ev->now_ns == 0)
        ev->now_ns = pawli_loop_now_ns(held->client->loop);
    if (lost != 0 && !held->loss_notified && held->sm.state != PAWLI_LEASE_RELEASING) {
        struct pawli_lease_fsm_event noticed = { .kind = PAWLI_LEASE_LOST,
                                                 .now_ns = ev->now_ns,
                                                 .code = lost };

        pawli_lease_fsm_step(&held->sm, &noticed, &fx);
        apply(held, &fx);
    }
    pawli_lease_fsm_step(&held->sm, ev, &fx);
    apply(held, &fx);
    pawli_lease_unref(held);
}

void pawli_lease_revalidate(struct pawli_lease *held)
{
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_REVALIDATE };

    pawli_lease_step(held, &ev);
}

void pawli_lease_missed(struct pawli_lease *held, int others, int result)
{
    struct pawli_lease_fsm_event gone = { .kind = PAWLI_LEASE_REFUSED, .code = PAWL_LOST_TAKEN };

    if (pawli_list_empty(&held->link)) {
        if (pawl_is_lost(result) && !held->loss_notified)
            lose(held, result);
    } else if (others > 0) {
        pawli_lease_revalidate(held); /* the others may be of a later grant */
    } else {
        pawli_lease_step(held, &gone);
    }
}

static int64_t difference_at(const struct pawl_client *client, int64_t sent_ns)
{
    return pawli_freeze_difference_ns(&client->freeze, pawli_loop_clock(client->loop), sent_ns);
}

bool pawli_lease_confirmed(struct pawli_lease *held, int64_t sent_ns)
{
    int64_t offset_ns = difference_at(held->client, sent_ns);
    int64_t before_ns = atomic_load_explicit(&held->offset_ns, memory_order_relaxed);

    atomic_store_explicit(&held->offset_ns, offset_ns, memory_order_relaxed);
    return offset_ns > before_ns;
}

struct pawli_moment pawli_moment(const struct pawl_client *client)
{
    const struct pawli_clock *clock = pawli_loop_clock(client->loop);
    int64_t now_ns = clock->boot_ns(clock);

    return (struct pawli_moment){ now_ns, clock->real_ns(clock) - now_ns };
}

/* The machine may have been frozen where BOOTTIME did not see it: confirm before believing. */
static bool has_jumped(const struct pawli_lease *held, int64_t offset_ns)
{
    int64_t then_ns = atomic_load_explicit(&held->offset_ns, memory_order_relaxed);

    return pawli_freeze_grown_ns(pawli_loop_clock(held->client->loop), offset_ns, then_ns,
                                 pawli_jump_ns(held->sm.lease_ms)) > 0;
}

void pawli_lease_evaluate(struct pawli_lease *held, const struct pawli_moment *now)
{
    struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_TICK, .now_ns = now->now_ns };

    if (has_jumped(held, now->offset_ns) && !atomic_exchange(&held->doubt, true))
        ev.kind = PAWLI_LEASE_REVALIDATE;
    pawli_lease_step(held, &ev);
}

static void look(struct pawli_lease *held)
{
    struct pawli_moment now = pawli_moment(held->client);

    pawli_lease_evaluate(held, &now);
}

static void timer_fired(struct pawli_timer *timer)
{
    look(PAWLI_CONTAINER(timer, struct pawli_lease, timer));
}

static void kicked(struct pawli_task *task)
{
    struct pawli_lease *held = PAWLI_CONTAINER(task, struct pawli_lease, kick);

    atomic_store(&held->kicked, false);
    if (!pawli_list_empty(&held->link)) {
        struct pawli_lease_fsm_event ev = { .kind = PAWLI_LEASE_REVALIDATE };

        if (atomic_load(&held->doubt))
            pawli_lease_step(held, &ev);
        else
            look(held);
    }
    pawli_lease_unref(held);
}

int pawli_lease_new(const struct pawl_lock *lock, const struct pawli_grant *grant,
                    struct pawli_lease **ret_held)
{
    struct pawl_client *client = lock->client;
    const struct pawli_lock_settings *set = &lock->settings;
    struct pawli_lease *held = malloc(sizeof *held);
    struct pawli_backoff backoff;
    int rc;

    if (held == NULL)
        return PAWL_ENOMEM;
    *held = (struct pawli_lease){ 0 };
    atomic_init(&held->refs, 1);
    held->client = client;
    held->key = pawli_key_ref(lock->key);
    held->owner = pawli_owner_ref(lock->owner);
    held->token = grant->token;
    held->granted_ns = grant->base_ns;
    atomic_init(&held->offset_ns, difference_at(client, grant->base_ns));
    held->timer.fire = timer_fired;
    held->kick.run = kicked;
    pawli_list_init(&held->link);
    pawli_list_init(&held->due);
    pawli_list_init(&held->handles);
    pawli_client_backoff(client, &backoff);
    pawli_lease_fsm_init(&held->sm, grant->base_ns, grant->ttl_ms, set->lease_ms,
                         grant->max_hold_ms, set->grace_ms, (set->flags & PAWL_NO_RENEW) == 0,
                         &backoff);
    if (grant->claim)
        pawli_lease_fsm_set_provisional(&held->sm, pawli_loop_now_ns(client->loop));
    rc = pawli_leases_add(held);
    if (rc < 0) {
        pawli_lease_unref(held);
        return rc;
    }
    *ret_held = held;
    return 0;
}

/* ---- from any thread ---- */

int pawli_lease_lost(const struct pawli_lease *held)
{
    return atomic_load_explicit(&held->lost, memory_order_acquire);
}

/* Ask the engine to look at the hold now; at most one question is on its way. */
static void kick(struct pawli_lease *held)
{
    if (atomic_exchange(&held->kicked, true))
        return;
    pawli_client_post(held->client, &pawli_lease_ref(held)->kick);
}

/* The clock says that the lease is over: the first to notice fixes the reason. */
static int lose_by_clock(struct pawli_lease *held)
{
    int reason = atomic_load_explicit(&held->failing, memory_order_relaxed) ? PAWL_LOST_UNREACHABLE
                                                                            : PAWL_LOST_EXPIRED;
    int none = 0;

    if (atomic_load_explicit(&held->expiring, memory_order_relaxed))
        reason = PAWL_LOST_MAX_HOLD;
    if (!atomic_compare_exchange_strong(&held->lost, &none, reason))
        reason = none;
    kick(held);
    return reason;
}

static bool renews(const struct pawli_lease *held)
{
    return !atomic_load_explicit(&held->expiring, memory_order_relaxed) &&
           atomic_load_explicit(&held->renew_on, memory_order_relaxed);
}

/* How long the lease still lasts, and in *ret_jump_ns for how long the machine was frozen since the
 * store confirmed the hold. */
static int64_t left_ns(const struct pawli_lease *held, int64_t *ret_jump_ns)
{
    const struct pawli_clock *clock = pawli_loop_clock(held->client->loop);
    int64_t now_ns = clock->boot_ns(clock);
    int64_t then_ns = atomic_load_explicit(&held->offset_ns, memory_order_relaxed);
    int64_t most_ns = atomic_load_explicit(&held->jump_ns, memory_order_relaxed);
    int64_t left = atomic_load_explicit(&held->valid_until_ns, memory_order_acquire) - now_ns;
    int64_t frozen;

    *ret_jump_ns = pawli_freeze_grown_ns(clock, clock->real_ns(clock) - now_ns, then_ns, most_ns);
    if (renews(held))
        return left;
    /* Nothing will confirm the hold: count the jump as time that passed. The store's clock may have
     * shown the same one, so not on top of that. */
    frozen =
        atomic_load_explicit(&held->whole_until_ns, memory_order_relaxed) - now_ns - *ret_jump_ns;
    return frozen < left ? frozen : left;
}

int64_t pawli_lease_left_ns(const struct pawli_lease *held)
{
    int64_t jump_ns;

    return left_ns(held, &jump_ns);
}

int pawli_lease_check(struct pawli_lease *held)
{
    int lost = pawli_lease_lost(held);
    int64_t jump_ns;

    if (lost != 0)
        return lost;
    if (left_ns(held, &jump_ns) <= 0)
        return lose_by_clock(held);
    if (renews(held) && (jump_ns > 0 || atomic_load(&held->doubt))) {
        atomic_store(&held->doubt, true);
        kick(held);
        return PAWL_UNCONFIRMED;
    }
    return atomic_load_explicit(&held->expiring, memory_order_relaxed) ? PAWL_EXPIRING : 0;
}
