/* Decides when a held lock is renewed, at risk or lost. lease_fsm.h lists the rules. */
#include "core/lease_fsm.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include <pawl.h>

#include "core/backoff.h"
#include "core/validity.h"
#include "platform/platform.h"
#include "util/invariant.h"
#include "util/random.h"

/* If the store confirms only part of a lease, the next renewal is moved forward, but not if it
 * would then be due within this time. Otherwise renewals could repeat in a tight loop. */
#define MIN_INTERVAL_NS (20 * PAWLI_NS_PER_MS)

#define TO(state) (1u << (PAWLI_LEASE_##state))
static const unsigned next_states[] = {
    [PAWLI_LEASE_HELD] = TO(EXPIRING) | TO(RELEASING) | TO(ENDED),
    [PAWLI_LEASE_EXPIRING] = TO(RELEASING) | TO(ENDED),
    [PAWLI_LEASE_RELEASING] = TO(ENDED),
    [PAWLI_LEASE_ENDED] = 0,
};
#undef TO

static void set_state(struct pawli_lease_fsm *fsm, enum pawli_lease_fsm_state to)
{
    PAWL_ASSERT((next_states[fsm->state] & (1u << to)) != 0);
    fsm->state = to;
}

static int64_t earlier(int64_t a, int64_t b)
{
    return a < b ? a : b;
}

static int64_t later(int64_t a, int64_t b)
{
    return a > b ? a : b;
}

static int64_t lease_ns(const struct pawli_lease_fsm *fsm)
{
    return fsm->lease_ms * PAWLI_NS_PER_MS;
}

static int64_t grace_end_ns(const struct pawli_lease_fsm *fsm)
{
    return pawli_add_ns(fsm->max_hold_end_ns, fsm->grace_ms * PAWLI_NS_PER_MS);
}

static int64_t local_deadline_ns(const struct pawli_lease_fsm *fsm, int64_t sent_ns, int64_t ttl_ms)
{
    int64_t until_ns = pawli_valid_until_ns(sent_ns, fsm->lease_ms, ttl_ms);

    /* A limit that has moved can move again, so it must not shorten what the store confirmed. */
    if (fsm->has_moved_limit && fsm->state == PAWLI_LEASE_HELD)
        return until_ns;
    return earlier(until_ns, grace_end_ns(fsm));
}

/* Returns the time between renewals: a third of the lease, minus up to 10 % jitter so that locks
 * acquired together are not all renewed at the same moment. */
static int64_t renewal_interval_ns(struct pawli_lease_fsm *fsm)
{
    int64_t third_ns = lease_ns(fsm) / 3;

    return third_ns - (int64_t)pawli_jitter(&fsm->backoff.seed, (uint64_t)(third_ns / 10) + 1);
}

/* Schedules the next renewal for when about two thirds of the lease remain. That is sooner than
 * usual if @ttl_ms is less than the lease, as when a retried acquire finds the grant of an earlier
 * attempt whose reply was lost. */
static void schedule_renewal(struct pawli_lease_fsm *fsm, int64_t ttl_ms)
{
    int64_t left_ms = earlier(ttl_ms, fsm->lease_ms);
    int64_t early_ns = left_ms * PAWLI_NS_PER_MS - lease_ns(fsm) / 3 * 2;

    fsm->renew_at_ns = PAWLI_NEVER;
    if (fsm->renew_on)
        fsm->renew_at_ns =
            fsm->last_renewed_ns + earlier(renewal_interval_ns(fsm), later(early_ns, 0));
}

void pawli_lease_fsm_init(struct pawli_lease_fsm *fsm, int64_t base_ns, int64_t ttl_ms,
                          int64_t lease_ms, int64_t max_hold_ms, int64_t grace_ms, bool renew,
                          const struct pawli_backoff *backoff)
{
    memset(fsm, 0, sizeof *fsm);
    fsm->lease_ms = lease_ms;
    /* Compute the grace period once, so that a later change of the lease cannot move its end. */
    fsm->grace_ms = pawli_grace_ns(grace_ms, lease_ms) / PAWLI_NS_PER_MS;
    fsm->max_hold_end_ns = PAWLI_NEVER;
    if (max_hold_ms != PAWL_UNLIMITED)
        fsm->max_hold_end_ns = pawli_add_ns(base_ns, max_hold_ms * PAWLI_NS_PER_MS);
    fsm->renew_on = renew;
    fsm->backoff = *backoff;
    fsm->last_renewed_ns = base_ns;
    fsm->valid_until_ns = local_deadline_ns(fsm, base_ns, ttl_ms);
    schedule_renewal(fsm, ttl_ms);
}

/* ---- Event handlers ---- */

static void mark_lost(struct pawli_lease_fsm *fsm, int reason, struct pawli_lease_fsm_effects *fx)
{
    /* The holder always gets PAWL_EVENT_EXPIRING before it loses the lock to the maximum hold time,
     * even if the grace period is zero. */
    if (fsm->state == PAWLI_LEASE_HELD && reason == PAWL_ELOST_MAX_HOLD)
        fx->notify_expiring = true;
    set_state(fsm, PAWLI_LEASE_ENDED);
    fx->notify_lost = true;
    fx->result = reason;
}

static void record_success(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    int64_t until_ns = local_deadline_ns(fsm, ev->sent_ns, ev->ttl_ms);

    fsm->valid_until_ns = ev->exact ? until_ns : later(fsm->valid_until_ns, until_ns);
    fsm->last_renewed_ns = later(fsm->last_renewed_ns, ev->sent_ns);
    fsm->last_failure = 0;
    fsm->clock_step_ns = 0;
    pawli_backoff_reset(&fsm->backoff);
}

/* Returns whether the store already keeps the lock until the maximum hold time ends, so that no
 * renewal is needed to get there.
 *
 * The comparison adds the clock drift margin back to the local deadline. The store's limit on the
 * lock's lifetime allows only for the margin of the original lease. After an extend the margin is
 * larger, so the local deadline can stay just short of the maximum hold time however often the lock
 * is renewed. */
static bool lasts_until_max_hold(const struct pawli_lease_fsm *fsm)
{
    return pawli_add_ns(fsm->valid_until_ns, pawli_margin_ns(fsm->lease_ms)) >=
           fsm->max_hold_end_ns;
}

/* model: watchdog/renewed */
static void on_renewed(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    int64_t half_ns;

    fsm->renewing = false;
    fsm->retry_now = false;
    record_success(fsm, ev);
    schedule_renewal(fsm, fsm->lease_ms);
    /* A store may confirm less than the full lease, as ZooKeeper does just after a stall. The
     * regular renewal could then come after the deadline, so renew when half of the confirmed time
     * has passed. */
    half_ns = (fsm->valid_until_ns - ev->now_ns) / 2;
    if (fsm->renew_on && half_ns >= MIN_INTERVAL_NS && !lasts_until_max_hold(fsm))
        fsm->renew_at_ns = earlier(fsm->renew_at_ns, ev->now_ns + half_ns);
    if (fsm->revalidate && fsm->renew_on)
        fsm->renew_at_ns = ev->now_ns;
    fsm->revalidate = false;
}

/* model: watchdog/failed */
static void on_renewal_failed(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    int64_t delay_ns = earlier(pawli_backoff_next_ns(&fsm->backoff), lease_ns(fsm) / 6);

    fsm->renewing = false;
    fsm->last_failure = ev->code;
    if (fsm->renew_on)
        fsm->renew_at_ns =
            pawli_add_ns(ev->now_ns, fsm->retry_now || fsm->revalidate ? 0 : delay_ns);
    fsm->retry_now = false;
    fsm->revalidate = false;
}

static void on_store_up(struct pawli_lease_fsm *fsm, int64_t now_ns)
{
    pawli_backoff_reset(&fsm->backoff);
    if (fsm->renewing)
        fsm->retry_now = true;
    else if (fsm->last_failure != 0 && fsm->renew_on)
        fsm->renew_at_ns = now_ns;
}

static void on_revalidate(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    if (fsm->renewing)
        fsm->revalidate = true;
    else if (fsm->renew_on)
        fsm->renew_at_ns = ev->now_ns;
    if (ev->clock_step_ms > 0 && (!fsm->renew_on || fsm->state == PAWLI_LEASE_EXPIRING)) {
        /* The store's clock has stepped forward, so the lock expires earlier there. No renewal will
         * correct this lease's deadline, so shorten it by the step. The clamp prevents overflow. */
        int64_t clock_step_ns = earlier(ev->clock_step_ms, PAWL_LEASE_MAX_MS) * PAWLI_NS_PER_MS;

        fsm->valid_until_ns -= clock_step_ns;
        fsm->clock_step_ns += clock_step_ns;
    }
}

static void on_changed(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    bool was_on = fsm->renew_on;

    PAWL_ASSERT(ev->lease_ms > 0);
    fsm->lease_ms = ev->lease_ms;
    fsm->renew_on = ev->renew;
    if (ev->sent_ns > 0) { /* the store has confirmed a re-entry or an extend */
        record_success(fsm, ev);
        schedule_renewal(fsm, ev->ttl_ms);
    } else if (!fsm->renew_on) {
        fsm->renew_at_ns = PAWLI_NEVER;
    } else {
        /* One of several handles was released, and the remaining handles may use a shorter lease.
         * Renew earlier if that lease requires it, but never postpone a scheduled renewal. */
        int64_t due_ns = fsm->last_renewed_ns + renewal_interval_ns(fsm);

        fsm->renew_at_ns = was_on ? earlier(fsm->renew_at_ns, due_ns) : due_ns;
    }
}

static void on_limit_moved(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev)
{
    if (fsm->state != PAWLI_LEASE_HELD)
        return;
    /* The original limit may have shortened the last renewal, so that the next would be late. */
    if (!fsm->has_moved_limit && fsm->renew_on)
        fsm->renew_at_ns = earlier(fsm->renew_at_ns, fsm->valid_until_ns - lease_ns(fsm) / 2);
    fsm->has_moved_limit = true;
    fsm->max_hold_end_ns = ev->max_hold_end_ns;
}

/* ---- Deadlines ---- */

/* Returns the time from which renewal counts as failing: now if the last renewal failed, a sixth of
 * the lease after the start of a renewal that has no reply yet, and otherwise never. */
static int64_t failing_from_ns(const struct pawli_lease_fsm *fsm, int64_t now_ns)
{
    if (fsm->last_failure != 0)
        return now_ns;
    return fsm->renewing ? fsm->renew_started_ns + lease_ns(fsm) / 6 : PAWLI_NEVER;
}

static int64_t at_risk_ns(const struct pawli_lease_fsm *fsm, int64_t now_ns)
{
    int64_t warning_ns = pawli_grace_ns(fsm->grace_ms, fsm->lease_ms);

    return later(fsm->valid_until_ns - warning_ns, failing_from_ns(fsm, now_ns));
}

static void update_at_risk(struct pawli_lease_fsm *fsm, int64_t now_ns, bool success,
                           struct pawli_lease_fsm_effects *fx)
{
    bool risk = now_ns >= at_risk_ns(fsm, now_ns);

    if (!fsm->at_risk && risk) {
        fsm->at_risk = true;
        fx->notify_at_risk = true;
        fx->result = fsm->last_failure != 0 ? fsm->last_failure : PAWL_EINDETERMINATE;
    } else if (fsm->at_risk && success && !risk) {
        fsm->at_risk = false;
        fx->notify_recovered = true;
    }
}

static int expiry_reason(const struct pawli_lease_fsm *fsm)
{
    /* If the lease lasted until the maximum hold time, that limit ended the lock, and not a missing
     * renewal. */
    if (fsm->renew_on && lasts_until_max_hold(fsm))
        return PAWL_ELOST_MAX_HOLD;
    if (fsm->last_failure != 0 || fsm->renewing)
        return PAWL_ELOST_UNREACHABLE;
    return PAWL_ELOST_EXPIRED;
}

static void check_held_deadlines(struct pawli_lease_fsm *fsm, int64_t now_ns, bool success,
                                 struct pawli_lease_fsm_effects *fx)
{
    /* With a zero grace period, the maximum hold and the lease end at the same time. Check the
     * maximum hold first, so that the holder gets EXPIRING and the right reason. */
    if (now_ns >= fsm->max_hold_end_ns && fsm->max_hold_end_ns <= fsm->valid_until_ns) {
        set_state(fsm, PAWLI_LEASE_EXPIRING);
        fsm->valid_until_ns = earlier(fsm->valid_until_ns, grace_end_ns(fsm));
        fx->notify_expiring = true;
        return;
    }
    if (now_ns >= fsm->valid_until_ns) {
        mark_lost(fsm, expiry_reason(fsm), fx);
        return;
    }
    if (!fsm->renewing && now_ns >= fsm->renew_at_ns) { /* model: watchdog/renew */
        fsm->renewing = true;
        fsm->renew_started_ns = now_ns;
        fx->renew = true;
    }
    update_at_risk(fsm, now_ns, success, fx);
}

static int64_t next_wakeup_ns(const struct pawli_lease_fsm *fsm, int64_t now_ns)
{
    int64_t wake_ns = fsm->valid_until_ns;

    if (fsm->state == PAWLI_LEASE_EXPIRING)
        return earlier(wake_ns, grace_end_ns(fsm));
    if (fsm->state != PAWLI_LEASE_HELD)
        return PAWLI_NEVER;
    wake_ns = earlier(wake_ns, fsm->max_hold_end_ns);
    if (!fsm->renewing)
        wake_ns = earlier(wake_ns, fsm->renew_at_ns);
    if (!fsm->at_risk)
        wake_ns = earlier(wake_ns, at_risk_ns(fsm, now_ns));
    return wake_ns;
}

static void apply_event(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev,
                        struct pawli_lease_fsm_effects *fx)
{
    switch (ev->kind) {
    case PAWLI_LEASE_TICK:
        break;
    case PAWLI_LEASE_RENEWED:
        on_renewed(fsm, ev);
        break;
    case PAWLI_LEASE_FAILED:
        on_renewal_failed(fsm, ev);
        break;
    case PAWLI_LEASE_REFUSED: /* model: watchdog/refused */
    case PAWLI_LEASE_LOST:
        mark_lost(fsm, ev->code, fx);
        break;
    case PAWLI_LEASE_UP:
        on_store_up(fsm, ev->now_ns);
        break;
    case PAWLI_LEASE_REVALIDATE:
        on_revalidate(fsm, ev);
        break;
    case PAWLI_LEASE_CHANGED:
        on_changed(fsm, ev);
        break;
    case PAWLI_LEASE_RELEASE: /* model: watchdog/release */
        set_state(fsm, PAWLI_LEASE_RELEASING);
        break;
    case PAWLI_LEASE_LIMIT_MOVED:
        on_limit_moved(fsm, ev);
        break;
    }
}

void pawli_lease_fsm_step(struct pawli_lease_fsm *fsm, const struct pawli_lease_fsm_event *ev,
                          struct pawli_lease_fsm_effects *ret_effects)
{
    struct pawli_lease_fsm_effects fx = { .wake_ns = PAWLI_NEVER };
    bool success =
        ev->kind == PAWLI_LEASE_RENEWED || (ev->kind == PAWLI_LEASE_CHANGED && ev->sent_ns > 0);

    if (fsm->state == PAWLI_LEASE_RELEASING) {
        /* The holder has begun its release, so it needs no more renewals or notifications. The
         * release has its own timeout. */
        if (ev->now_ns >= fsm->valid_until_ns)
            set_state(fsm, PAWLI_LEASE_ENDED);
    } else if (fsm->state != PAWLI_LEASE_ENDED) {
        apply_event(fsm, ev, &fx);
        if (fsm->state == PAWLI_LEASE_HELD)
            check_held_deadlines(fsm, ev->now_ns, success, &fx);
        if (fsm->state == PAWLI_LEASE_EXPIRING &&
            ev->now_ns >= earlier(grace_end_ns(fsm), fsm->valid_until_ns))
            mark_lost(fsm, PAWL_ELOST_MAX_HOLD, &fx);
    }
    fx.wake_ns = next_wakeup_ns(fsm, ev->now_ns);
    *ret_effects = fx;
}
