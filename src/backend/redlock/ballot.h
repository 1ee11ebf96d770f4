/* A ballot is one attempt to acquire a Redlock, with one hold id on all nodes. If a majority grants
 * it, the same ballot goes on to renew and release the lock. It can outlive the caller's hold,
 * because it keeps trying to remove the id from slow nodes. */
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
    /* The ballot will not access @hold again, so the caller may drop the reference that it kept. */
    void (*finished)(struct pawli_hold *hold);
};

/* Creates a ballot with a copy of the hold's current id. Sends nothing yet. Returns NULL if out of
 * memory. */
struct pawli_ballot *pawli_ballot_new(struct pawli_quorum *quorum, struct pawli_hold *hold,
                                      const struct pawli_ballot_events *events);
/* Sends the acquire to all nodes, proposing the fencing token @token. Call it once per ballot.
 * @action is PAWLI_VOTE_ACQUIRE, _YIELD or _CONTEND: see lua/vote.lua. */
void pawli_ballot_acquire(struct pawli_ballot *ballot, unsigned action, uint64_t token);

/* Combines the replies of the nodes that have granted @token into one grant, with the lowest TTL,
 * lifetime and hold count among them. */
struct pawli_grant pawli_ballot_grant(const struct pawli_ballot *ballot, uint64_t token);
/* Marks the lock as held, after a majority has granted @token. Unless the replies so far were
 * @unanimous, the ballot soon copies the hold to the other nodes. Returns 0 or PAWL_ENOMEM. */
int pawli_ballot_accept(struct pawli_ballot *ballot, uint64_t token, bool unanimous);

/* Renews the lock on all nodes. Once a majority has confirmed it, restores it on the nodes that
 * lack it. If the renewal fails because this ballot was released meanwhile, it completes with
 * @result_if_released. Returns 0 or PAWL_ENOMEM. */
int pawli_ballot_renew(struct pawli_ballot *ballot, struct pawli_renewal *renewal,
                       int result_if_released);

/* Removes the hold id from all nodes, retrying until @give_up_ns. If the ballot was accepted, the
 * result is reported through the hold's events. The caller must not use the ballot afterwards. */
void pawli_ballot_release(struct pawli_ballot *ballot, int64_t give_up_ns);
/* Reports to the nodes that the hold is no longer renewed, so that their ledgers list it. Call it
 * before pawli_ballot_detach(). Closing the client waits for a majority's replies. */
void pawli_ballot_fix_lease(struct pawli_ballot *ballot);
/* Ends the ballot without changing the nodes. The caller must not use it afterwards. */
void pawli_ballot_detach(struct pawli_ballot *ballot);
/* Releases a hold that was acquired earlier and detached, perhaps by another process. Tries each
 * node once, and reports the result. This must be the only call on a new ballot. */
void pawli_ballot_release_detached(struct pawli_ballot *ballot);

/* Returns whether this client is still releasing the same lock for the same owner as @hold. Only
 * releases that began at or before @before_ns count. */
bool pawli_ballots_are_releasing(const struct pawli_quorum *quorum, const struct pawli_hold *hold,
                                 int64_t before_ns);
/* Restores holds and retries releases, after a node has connected. */
void pawli_ballots_node_up(struct pawli_quorum *quorum);
/* Abandons all releases. The nodes must be closed already. */
void pawli_ballots_drop(struct pawli_quorum *quorum);

#endif
