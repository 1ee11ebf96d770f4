#include "core/restarts.h"

#include <stdbool.h>
#include <stdint.h>

#include "core/wait_policy.h"
#include "platform/libc.h"
#include "platform/platform.h"

/* A wait this short costs less than losing the place in a queue. */
#define SHORT_WAIT_NS (10 * PAWLI_NS_PER_MS)
/* The holder may be a multi-key acquire that is about to restart. It needs this many round trips to
 * confirm its handoff, find its other name busy, release, and hand the lock off. */
#define RESTART_ROUND_TRIPS 4
#define LONG_STALL_NS (3000 * PAWLI_NS_PER_MS)
#define STARVING_TURNS_MIN 4

void pawli_restarts_record_turn(struct pawli_restarts *restarts, int64_t waited_ns)
{
    waited_ns = MAX(waited_ns, SHORT_WAIT_NS);
    if (restarts->n_turns++ == 0 || waited_ns < restarts->shortest_wait_ns)
        restarts->shortest_wait_ns = waited_ns;
    restarts->longest_wait_ns = MAX(restarts->longest_wait_ns, waited_ns);
}

int64_t pawli_restarts_busy_limit_ns(int64_t reply_ns)
{
    return SHORT_WAIT_NS + RESTART_ROUND_TRIPS * reply_ns;
}

/* A shard that is down must not stop the names on the others. Without shards, silence is nearly
 * always a stall of the whole store, in which a release would help nobody. */
int64_t pawli_restarts_silence_limit_ns(const struct pawli_restarts *restarts, bool has_shards)
{
    return (has_shards ? PAWLI_STALLED_NS : LONG_STALL_NS) +
           RESTART_ROUND_TRIPS * restarts->slowest_reply_ns;
}

/* Names that all have long queues are never free together. But if some waits were much shorter, the
 * acquire has one crowded name and bad luck with an ordinary one. Keeping that name would block all
 * its other callers, so each doubling of the ratio between the waits takes one more turn. */
bool pawli_restarts_is_starving(const struct pawli_restarts *restarts)
{
    return restarts->n_turns >= STARVING_TURNS_MIN && restarts->longest_wait_ns >>
                                                          MIN(restarts->n_turns - 3, 62) <=
                                                          restarts->shortest_wait_ns;
}
