/* The maximum lifetime that a store keeps with each holder: the time from the grant after which the
 * lock should end, or 0 for no limit.
 *
 * A try leaves nothing in the wait queue, so a holder could not tell that somebody wants its lock.
 * A holder that needs to know stores a special lifetime, and a try that finds one changes it:
 *
 *     holder's state                    a renewal stores     a busy acquire stores
 *     kept beyond its maximum hold      its own + LIFTED_BY  ENDED, once its own has passed
 *     a long hold with the default      LONG                 WANTED
 *
 * The Redis scripts have the same rules in lib/holder.lua. */
#ifndef PAWLI_BACKEND_LIFETIME_H
#define PAWLI_BACKEND_LIFETIME_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl_admin.h>

/* Three years. A lifetime above half of this value is a lifted one. */
#define PAWLI_LIFTED_BY_MS INT64_C(100000000000)
#define PAWLI_ENDED_LIFETIME_MS INT64_C(1)
/* Both are just above the default of 24 hours plus the longest grace period and drift margin. So a
 * client that does not know them treats them correctly, as ordinary lifetimes. */
#define PAWLI_LONG_LIFETIME_MS INT64_C(86520001)
#define PAWLI_WANTED_LIFETIME_MS INT64_C(86520002)

/* What a renewal does to the stored lifetime. */
enum pawli_lifetime_change { PAWLI_LIFETIME_STAYS, PAWLI_LIFETIME_LONG, PAWLI_LIFETIME_LIFTED };

static inline bool pawli_lifetime_is_lifted(int64_t lifetime_ms)
{
    return lifetime_ms > PAWLI_LIFTED_BY_MS / 2;
}

static inline int64_t pawli_lifetime_after_renewal(int64_t lifetime_ms,
                                                   enum pawli_lifetime_change change)
{
    if (lifetime_ms <= PAWLI_ENDED_LIFETIME_MS || pawli_lifetime_is_lifted(lifetime_ms))
        return lifetime_ms;
    if (change == PAWLI_LIFETIME_LIFTED)
        return lifetime_ms + PAWLI_LIFTED_BY_MS;
    return change == PAWLI_LIFETIME_LONG && lifetime_ms < PAWLI_LONG_LIFETIME_MS
               ? PAWLI_LONG_LIFETIME_MS
               : lifetime_ms;
}

static inline int64_t pawli_lifetime_after_try(int64_t lifetime_ms, int64_t held_ms)
{
    if (pawli_lifetime_is_lifted(lifetime_ms) && held_ms >= lifetime_ms - PAWLI_LIFTED_BY_MS)
        return PAWLI_ENDED_LIFETIME_MS;
    return lifetime_ms == PAWLI_LONG_LIFETIME_MS ? PAWLI_WANTED_LIFETIME_MS : lifetime_ms;
}

/* Sets hard_deadline_ms and long_hold of a holder whose since_ms and count are set. */
static inline void pawli_lifetime_describe(struct pawl_owner_info *holder, int64_t lifetime_ms,
                                           bool has_waiters)
{
    bool has_limit = lifetime_ms != 0 && !pawli_lifetime_is_lifted(lifetime_ms);

    holder->hard_deadline_ms = has_limit ? holder->since_ms + lifetime_ms : 0;
    holder->long_hold =
        holder->count > 0 && (lifetime_ms == PAWLI_WANTED_LIFETIME_MS ||
                              (lifetime_ms == PAWLI_LONG_LIFETIME_MS && has_waiters));
}

#endif
