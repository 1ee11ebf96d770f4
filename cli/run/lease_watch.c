/* Decides when the work under a lock must be stopped. See lease_watch.h. */
#include "run/lease_watch.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <sys/param.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/lock_request.h"
#include "sys/clock.h"

/* No event reports a step of the wall clock, or the renewal that confirms the lock afterwards. So
 * the lease is read this many times during its length, and at short intervals after a step. */
#define READS_PER_LEASE 30
#define READ_INTERVAL_MIN_NS (50 * NS_PER_MS)
/* A smaller change in the end of the lease is rounding or a scheduling delay, and not a step. */
#define STEP_MIN_NS (100 * NS_PER_MS)
/* The minimum time that the store gets to confirm the lock after a step. That is enough for two
 * replies of 2 s, because an older renewal may have to finish first. */
#define CONFIRMATION_WAIT_NS (5000 * NS_PER_MS)

void lease_watch_start(struct lease_watch *w, struct lock_request *request, struct pawl_lock *lock)
{
    int64_t lease_ms = pawl_lock_lease_ms(lock);
    int64_t now_ns, left_ns;

    /* After a stall of the store or of pawl, a grant can have only milliseconds left. Work that
     * started then would be stopped at once, and could not be killed before the next holder starts.
     * If the extension fails, the remaining time shows that. */
    if (pawl_lock_remaining_ms(lock) < lease_ms / 2)
        (void)pawl_lock_extend(lock, lease_ms);
    /* Read the clock before the remaining lease. A pause between the two reads then makes the
     * deadline earlier, and never later than the lease. */
    now_ns = boot_ns();
    left_ns = pawl_lock_remaining_ms(lock) * NS_PER_MS;
    *w = (struct lease_watch){ .request = request,
                               .lock = lock,
                               .valid_until_ns = now_ns + left_ns,
                               .reported_until_ns = now_ns + left_ns,
                               .lease_ns = left_ns };
}

static bool has_fixed_lease(const struct lease_watch *w)
{
    return (w->request->args->options.flags & PAWL_NO_RENEW) != 0;
}

/* Returns the time that the work gets to stop after SIGTERM: --grace, but at most a third of the
 * lease. The library applies the same limit. */
static int64_t grace_ns(const struct lease_watch *w, int64_t lease_ns)
{
    int64_t grace = w->request->args->options.grace_ms * NS_PER_MS;

    return grace < lease_ns / 3 ? grace : lease_ns / 3;
}

int64_t kill_margin_ns(int64_t lease_ns)
{
    return lease_ns / 10 < 500 * NS_PER_MS ? lease_ns / 10 : 500 * NS_PER_MS;
}

static int64_t shutdown_time_ns(const struct lease_watch *w, int64_t lease_ns)
{
    return grace_ns(w, lease_ns) + kill_margin_ns(lease_ns);
}

int64_t lease_watch_grace_ns(const struct lease_watch *w)
{
    int64_t grace = grace_ns(w, w->lease_ns);
    int64_t margin = kill_margin_ns(w->lease_ns);

    /* Give the work less than the full grace period. After the maximum hold time, the library
     * releases the lock when that period ends, and SIGKILL must have taken effect by then. */
    return grace > 2 * margin ? grace - margin : grace / 2;
}

int64_t lease_watch_kill_time_ns(const struct lease_watch *w, int64_t wanted_ns)
{
    return MIN(wanted_ns, w->valid_until_ns - kill_margin_ns(w->lease_ns));
}

int64_t lease_watch_time_left_ms(const struct lease_watch *w)
{
    int64_t left = pawl_lock_max_hold_remaining_ms(w->lock);
    int64_t lease = w->request->args->options.lease_ms;

    lease -= shutdown_time_ns(w, lease * NS_PER_MS) / NS_PER_MS;
    return has_fixed_lease(w) && (left == PAWL_UNLIMITED || lease < left) ? lease : left;
}

static uint64_t count_renewals(const struct lease_watch *w)
{
    struct pawl_stats stats = { .size = sizeof stats };

    (void)pawl_client_stats(w->request->client, &stats);
    return stats.renewals;
}

/* Returns the reason why the lease is about to expire. */
static int expiry_reason(const struct lease_watch *w, int64_t shutdown_ns)
{
    int64_t left_ms = pawl_lock_max_hold_remaining_ms(w->lock);
    /* The last lease can end slightly before the maximum hold time, because network latency varies.
     * Allow for that, so that the end is not blamed on an unreachable store. */
    int64_t early = has_fixed_lease(w) ? 0 : kill_margin_ns(w->lease_ns);

    if (left_ms != PAWL_UNLIMITED && left_ms * NS_PER_MS <= shutdown_ns + early)
        return PAWL_EXPIRING;
    /* After a freeze near the maximum hold time, even a successful renewal leaves the lease short.
     * Do not blame the store for that. */
    if (count_renewals(w) > w->renewals_at_step && w->valid_until_ns < w->step_ns + w->lease_ns / 2)
        return PAWL_ELOST_EXPIRED;
    return has_fixed_lease(w) ? PAWL_ELOST_EXPIRED : PAWL_ELOST_UNREACHABLE;
}

int lease_watch_check(struct lease_watch *w, int64_t now_ns, int64_t *ret_next_ns)
{
    int64_t shutdown_ns = shutdown_time_ns(w, w->lease_ns);
    /* A renewal is due after a third of the lease and is overdue after half of it. */
    int64_t overdue_ns = w->valid_until_ns - w->lease_ns / 2;
    int result = pawl_lock_check(w->lock);
    int64_t warn_in_ms;

    if (result == PAWL_EXPIRING || pawl_is_lost(result))
        return result;
    if (now_ns >= w->valid_until_ns - shutdown_ns)
        return expiry_reason(w, shutdown_ns);
    w->renewal_overdue = now_ns >= overdue_ns;
    *ret_next_ns = w->renewal_overdue ? w->valid_until_ns - shutdown_ns : overdue_ns;
    warn_in_ms = warn_before_max_hold(w->request, w->lock);
    if (warn_in_ms >= 0)
        *ret_next_ns = MIN(*ret_next_ns, now_ns + warn_in_ms * NS_PER_MS);
    return PAWL_OK;
}

/* Returns whether to keep the previous deadline although only @left_ns of the lease remain. A step
 * of the wall clock can take most of the lease at once, and the library then renews it. Unless a
 * renewal is already overdue, the work must not be stopped before the store can reply. */
static bool awaits_renewal(const struct lease_watch *w, int64_t left_ns, uint64_t n_renewals,
                           int64_t now_ns)
{
    int64_t max_hold_left_ms = pawl_lock_max_hold_remaining_ms(w->lock);
    /* The maximum hold time cuts the last lease short, so its renewal only looks overdue. */
    bool is_last_lease =
        max_hold_left_ms > 0 &&
        now_ns + max_hold_left_ms * NS_PER_MS <= w->valid_until_ns + kill_margin_ns(w->lease_ns);
    /* Wait beyond the minimum only while the short lease leaves time for SIGTERM and SIGKILL. */
    bool has_timed_out =
        now_ns >= w->step_ns + CONFIRMATION_WAIT_NS && left_ns < 4 * kill_margin_ns(w->lease_ns);

    /* After a real freeze, the lease stays short while the store is silent, and near the maximum
     * hold time. With the previous deadline, the work would then outlive its lock. The first
     * renewal to succeed may have been sent before the step, so only the second ends the wait
     * early. */
    if (has_timed_out || n_renewals >= w->renewals_at_step + 2)
        return false;
    return !has_fixed_lease(w) && (!w->renewal_overdue || is_last_lease) &&
           left_ns < shutdown_time_ns(w, w->lease_ns) + w->lease_ns / 6;
}

int64_t lease_watch_read(struct lease_watch *w, int64_t now_ns)
{
    /* Count first, so that the remaining time includes the effect of every counted renewal. */
    uint64_t n_renewals = count_renewals(w);
    int64_t left_ns = pawl_lock_remaining_ms(w->lock) * NS_PER_MS;
    int64_t until_ns = now_ns + left_ns;

    if (until_ns < w->reported_until_ns - STEP_MIN_NS) {
        w->step_ns = now_ns;
        w->renewals_at_step = n_renewals;
    }
    w->reported_until_ns = until_ns;
    w->lease_ns = MAX(w->lease_ns, left_ns);
    /* An unconfirmed lock reports no remaining time. */
    if (left_ns == 0 ||
        (until_ns < w->valid_until_ns && awaits_renewal(w, left_ns, n_renewals, now_ns)))
        return now_ns + READ_INTERVAL_MIN_NS;
    w->valid_until_ns = until_ns;
    return now_ns + MAX(w->lease_ns / READS_PER_LEASE, READ_INTERVAL_MIN_NS);
}
