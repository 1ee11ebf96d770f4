/* Renewals: those that fall due together are woken by one timer, and go out as one request for many
 * locks. On the loop. */
#ifndef PAWLI_ENGINE_RENEW_H
#define PAWLI_ENGINE_RENEW_H

#include <stdbool.h>
#include <stdint.h>

struct pawl_client;
struct pawli_lease;

/* Have the hold looked at at @at_ns together with others: cheaper than a timer for each where there
 * are many. False: no memory, so take its timer. */
bool pawli_round_join(struct pawli_lease *held, int64_t at_ns);
void pawli_round_leave(struct pawli_lease *held);
/* Forget the rounds of a client that has no holds any more. */
void pawli_rounds_drop(struct pawl_client *client);

/* Send the renewals that fell due in this turn, many locks in one request. */
void pawli_renewals_flush(struct pawl_client *client);

#endif
