/* Admission control: limits how many of a client's acquires of one name wait in the store. Further
 * acquires are deferred: they wait in a local queue, where they cost the store nothing, until they
 * are admitted. Every grant still comes from the store, so nothing here affects mutual exclusion.
 * See docs/modes.md#overload.
 *
 * All functions run on the event loop. A waiter goes through one of these sequences of states:
 *
 *     NONE -> IN_STORE -> NONE
 *     NONE -> DEFERRED -> ADMITTED -> IN_STORE -> NONE
 *
 * A waiter can return to NONE from every state. */
#ifndef PAWLI_ENGINE_ADMISSION_H
#define PAWLI_ENGINE_ADMISSION_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/backend.h"
#include "engine/context.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

enum pawli_admission_state {
    PAWLI_ADMISSION_NONE,
    PAWLI_ADMISSION_DEFERRED, /* waits inside the client, and has sent no request */
    /* May send its request. This state lasts only during the resume callback, which must either
     * start the acquire in the store or withdraw the waiter. */
    PAWLI_ADMISSION_ADMITTED,
    PAWLI_ADMISSION_IN_STORE /* the backend is acquiring the lock from the store */
};

/* A waiter: the state that admission control keeps for one acquire of one name. */
struct pawli_admission {
    const struct pawli_hold *hold;
    bool may_reenter; /* the application passed an owner, which may already hold the lock */
    /* The owner came from pawl_owner_parse(), so it probably holds the lock in another process. */
    bool has_imported_owner;
    /* Called when the wait inside the client ends. With result 0, the acquire may send its request.
     * Any other result means that it has timed out, and must fail with that result. */
    void (*resume)(struct pawli_admission *waiter, int result, const char *detail);

    /* The remaining members are private to admission.c, and must start as zero. */
    enum pawli_admission_state state;
    struct pawli_local_queue *queue;
    struct pawli_list link;
    struct pawli_list overdue_link;
    struct pawli_map_node by_owner;
    struct pawli_timer timer;
    int64_t arrived_ns;
    int64_t admitted_ns;
    bool is_near_timeout;
    bool is_reentering; /* the waiter's owner seems to hold the lock, so it skips the queue */
    bool is_blocked;    /* the store has replied to this waiter that the lock is busy */
};

/* Returns whether a new acquire has to wait inside the client: either the client has its limit of
 * waiters for this lock in the store, or earlier acquires still wait inside the client. */
bool pawli_admission_is_full(struct pawl_client *client, const struct pawli_hold *hold);

/* Returns how many of this client's acquires are known to wait for @name, inside the client or in
 * the store. */
int pawli_admission_count_waiters(struct pawl_client *client, const struct pawli_name *name);

/* Makes the waiter wait inside the client until its resume callback runs. Call it only if
 * pawli_admission_is_full(). Returns 0, PAWL_EQUEUEFULL or PAWL_ENOMEM. */
int pawli_admission_defer(struct pawl_client *client, struct pawli_admission *waiter);

/* Counts the waiter toward the client's limit of waiters in the store. Call it right before the
 * backend's acquire. Returns 0 or PAWL_ENOMEM. */
int pawli_admission_enter_store(struct pawl_client *client, struct pawli_admission *waiter);

/* Records that the store has reported the lock as busy to this waiter. */
void pawli_admission_set_blocked(struct pawli_admission *waiter);

/* Returns whether the backend's error for this waiter should be reported as PAWL_EBUSY. A waiter
 * that waited inside the client may send its request too shortly before its timeout to get a reply.
 * The missing reply is not an outage if the replies to the client's other waiters show that the
 * lock is just busy. */
bool pawli_admission_timed_out_busy(const struct pawli_admission *waiter);

/* Removes the waiter without counting it for overload detection, as when a multi-key acquire gives
 * up this name. Allowed in every state. */
void pawli_admission_withdraw(struct pawli_admission *waiter);

/* Removes a waiter whose acquire has ended, and uses its @result to detect an overload or an
 * outage. Allowed in every state. */
void pawli_admission_leave(struct pawli_admission *waiter, int result, const char *detail);

/* Call it after a grant. Other acquires of the same owner that wait inside the client are
 * re-entries from now on, so they skip the queue. */
void pawli_admission_admit_owner(struct pawl_client *client, const struct pawli_hold *granted);

/* For the invariant checks (rule 12 in invariants.h). Returns false if this waiter is stuck inside
 * the client: it needs to be admitted, or needs a query to the store, and neither is scheduled. */
bool pawli_admission_makes_progress(const struct pawli_admission *waiter);

#endif
