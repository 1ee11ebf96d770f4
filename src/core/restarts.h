/* Decides when a multi-key acquire gives up the names that it has, because another one is not
 * available. It is pure: calls carry the time. See docs/engine.md, "Multi-key locks". */
#ifndef PAWLI_CORE_RESTARTS_H
#define PAWLI_CORE_RESTARTS_H

#include <stdbool.h>
#include <stdint.h>

/* The history of one acquire. Zero at first. */
struct pawli_restarts {
    int count;
    int64_t slowest_reply_ns;
    int n_turns; /* how often it has got the name that it waited for */
    int64_t shortest_wait_ns, longest_wait_ns; /* for those turns */
};

/* Records that the acquire has got its lead after @waited_ns. */
void pawli_restarts_record_turn(struct pawli_restarts *restarts, int64_t waited_ns);

/* How long to keep other names after a reply, which took @reply_ns, has shown a busy name. */
int64_t pawli_restarts_busy_limit_ns(int64_t reply_ns);

/* How long to keep names while the requests for the others get no reply. */
int64_t pawli_restarts_silence_limit_ns(const struct pawli_restarts *restarts, bool has_shards);

/* Whether further restarts are unlikely to help. It becomes true after finitely many turns. */
bool pawli_restarts_is_starving(const struct pawli_restarts *restarts);

#endif
