/* Admission control: limits how many acquires of one name a client has in the store. The others
 * wait in a local queue, where they cost the store nothing. Every grant still comes from the store,
 * so nothing here affects mutual exclusion. See docs/overload.md. Loop only.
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
    PAWLI_ADMISSION_DEFERRED, /* waits in the local queue */
    PAWLI_ADMISSION_ADMITTED, /* only during resume, which must enter the store or leave */
    PAWLI_ADMISSION_IN_STORE  /* the backend is acquiring the hold */
};

/* One acquire of one name that may have to wait. */
struct pawli_admission {
    const struct pawli_hold *hold;
    bool may_reenter;        /* the caller gave the owner, which may therefore have other holds */
    bool has_imported_owner; /* from pawl_owner_parse(), so a re-entry is likely */
    /* Ends a deferral: with 0 the acquire may go on, and otherwise it has timed out. */
    void (*resume)(struct pawli_admission *waiter, int result, const char *detail);

    /* Private to admission.c, and zero at first. */
    enum pawli_admission_state state;
    struct pawli_local_queue *queue;
    struct pawli_list link;
    struct pawli_list overdue_link;
    struct pawli_map_node by_owner;
    struct pawli_timer timer;
    int64_t arrived_ns;
    int64_t admitted_ns;
    bool is_near_timeout;
    bool is_reentering; /* its owner was seen among the holders */
    bool is_blocked;    /* the store has reported that it has to wait */
};

/* Whether a new acquire of this hold has to wait in the client. */
bool pawli_admission_is_full(struct pawl_client *client, const struct pawli_hold *hold);

/* How many of this client's acquires are known to wait for the name, here or in the store. */
int pawli_admission_count_waiters(struct pawl_client *client, const struct pawli_name *name);

/* Adds the waiter to the local queue. Returns 0, PAWL_EQUEUEFULL or PAWL_ENOMEM. */
int pawli_admission_defer(struct pawl_client *client, struct pawli_admission *waiter);

/* Call it right before the backend's acquire. Returns 0 or PAWL_ENOMEM. */
int pawli_admission_enter_store(struct pawl_client *client, struct pawli_admission *waiter);

/* The backend has found the lock busy. */
void pawli_admission_set_blocked(struct pawli_admission *waiter);

/* A waiter can be admitted too shortly before its timeout to get a reply, and the backend then
 * reports an error. Returns true if it has timed out, and the replies to the rest of its crowd show
 * that the lock is only busy. */
bool pawli_admission_timed_out_busy(const struct pawli_admission *waiter);

/* The waiter leaves for a reason that says nothing about this lock. Allowed in every state. */
void pawli_admission_withdraw(struct pawli_admission *waiter);

/* The acquire has this result. Allowed in every state. */
void pawli_admission_leave(struct pawli_admission *waiter, int result, const char *detail);

/* A hold was granted, so its owner's deferred waiters can re-enter. */
void pawli_admission_admit_owner(struct pawl_client *client, const struct pawli_hold *granted);

/* Whether invariant 12 of invariants.h holds for this deferred waiter. */
bool pawli_admission_makes_progress(const struct pawli_admission *waiter);

#endif
