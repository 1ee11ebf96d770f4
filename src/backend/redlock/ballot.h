/* A ballot is one hold id on all nodes: an attempt to acquire and, if a majority grants it, the
 * hold itself. It outlives its caller for as long as a slow node may still have the id. */
#ifndef PAWLI_REDLOCK_BALLOT_H
#define PAWLI_REDLOCK_BALLOT_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/backend.h"
#include "backend/redis/protocol/request.h"
#include "backend/redlock/quorum.h"

struct pawli_ballot;

struct pawli_ballot_events {
    /* A node replied to the acquire. */
    void (*voted)(struct pawli_hold *hold, const struct pawli_voter *voter,
                  const struct pawli_reply *reply);
    /* The ballot no longer uses the hold. */
    void (*finished)(struct pawli_hold *hold);
};

/* Copies the hold's current id. Returns NULL if there is no memory. */
struct pawli_ballot *pawli_ballot_new(struct pawli_quorum *quorum, struct pawli_hold *hold,
                                      const struct pawli_ballot_events *events);
/* Call this once. action is PAWLI_VOTE_ACQUIRE, _YIELD or _CONTEND. */
void pawli_ballot_acquire(struct pawli_ballot *ballot, unsigned action, uint64_t token);

/* Returns what all nodes that granted this token have confirmed. */
struct pawli_grant pawli_ballot_grant(const struct pawli_ballot *ballot, uint64_t token);
/* Ends the voting with a grant. Returns 0 or PAWL_ENOMEM. */
int pawli_ballot_accept(struct pawli_ballot *ballot, uint64_t token, bool unanimous);

/* Renews an accepted ballot on a majority, and then restores it on the nodes that lack it. If the
 * ballot's own release overtakes the request, the result is result_if_released. */
int pawli_ballot_renew(struct pawli_ballot *ballot, struct pawli_renewal *renewal,
                       int result_if_released);

/* Call one of these last. A release is retried on each node until give_up_ns. That of an
 * accepted ballot is reported through the hold's own events. */
void pawli_ballot_release(struct pawli_ballot *ballot, int64_t give_up_ns);
void pawli_ballot_detach(struct pawli_ballot *ballot);
/* Instead of all other calls: releases the id once on every node, and reports the result. */
void pawli_ballot_release_detached(struct pawli_ballot *ballot);

/* Tests whether a release with the hold's name and owner began by before_ns, and has no result yet.
 */
bool pawli_ballots_are_releasing(const struct pawli_quorum *quorum, const struct pawli_hold *hold,
                                 int64_t before_ns);
/* Restores holds and retries releases, after a node has connected. */
void pawli_ballots_node_up(struct pawli_quorum *quorum);
/* Abandons all releases. The nodes must be closed already. */
void pawli_ballots_drop(struct pawli_quorum *quorum);

#endif
