/* The handle (struct pawl_lock) that an acquire returns to the application. It has one part for
 * each of its lock names, and combines their results and events. acquire.h creates it, and
 * release.h ends it. docs/architecture.md has a diagram, and invariants.h the rules. */
#ifndef PAWLI_ENGINE_HANDLE_H
#define PAWLI_ENGINE_HANDLE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <pawl.h>

#include "core/multi_key_fsm.h"
#include "engine/context.h"
#include "engine/lease.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "util/timers.h"

struct pawl_lock {
    atomic_uint refs;
    atomic_uint n_claims; /* see transaction.h */
    struct pawl_client *client;
    /* The release or detach has begun. Only the thread that sets this flag starts release_op, so a
     * handle cannot be released twice. */
    atomic_bool released;
    /* The application has released or detached the handle, although transactions may keep it. */
    atomic_bool has_ended;
    atomic_bool goes_on_working; /* a transaction keeps it with PAWL_KEEP_WORKING */
    /* pawl_lock_keep() was called. Only the thread that sets this flag posts keep_task. */
    atomic_bool is_kept;
    bool has_default_lease;                    /* the application has not chosen the lease */
    bool inherits_owner;                       /* `owner` is that of an outer handle */
    struct pawli_take_over *_Atomic take_over; /* set once a transaction keeps the handle */
    /* The owner for the names that the handle neither re-enters nor gets from a transaction.
     * NULL if it can do neither, so that all of its parts have that owner. */
    struct pawl_owner *owner;
    _Atomic struct pawli_wakeup wakeup; /* the descriptor of pawl_lock_fd(), or PAWLI_NO_WAKEUP */
    struct pawli_task keep_task;
    struct pawli_events events;
    struct pawli_operation acquire_op;
    struct pawli_operation release_op; /* embedded, so that releasing needs no memory */

    /* Only the thread that runs the event loop may use the members from here to `failure`. */
    size_t n_granted; /* how many of the handle's names have been granted */
    struct {
        bool is_running;
        bool has_waited;    /* the acquire had to wait, and is already counted in stats.waits */
        bool has_restarted; /* it has released a grant whose minimum hold could not be stored */
        int64_t started_ns;
        int64_t min_hold_end_ns; /* 0 without a minimum hold time */
        int64_t max_hold_ms;     /* the maximum hold time that the caller requested */
    } acquire;
    /* Until the acquire ends, references to the transactions whose kept locks it may enter. */
    struct pawl_transaction **transactions;
    size_t n_transactions;
    /* State for acquiring several names, set up by multi_key.c. It is zero for a single name. */
    struct {
        struct pawli_multi_key_fsm *fsm;
        /* Takes the next steps of a multi-key acquire. Called at the start, and whenever a name is
         * granted, is found busy or ends its wait inside the client. A backend callback must pass
         * may_abandon = false, because the backend still uses the hold after the callback returns.
         * The timer then releases or cancels the names. */
        void (*advance)(struct pawl_lock *lock, bool may_abandon);
        struct pawli_timer timer;
        bool is_acting; /* advance() is requesting or abandoning names, and must not recurse */
    } multi_key;
    size_t n_at_risk;
    bool expiring_notified;
    bool lost_notified;
    struct {
        size_t n_pending;
        int result; /* the most serious result among the releases of the handle's names */
        int64_t deadline_ns;
        struct pawli_timer timer;
        void (*on_done)(void *arg); /* optional; called when no reply is pending any more */
        void *on_done_arg;
    } release;
    struct {
        /* The error of an acquire that failed after a grant, or 0. The caller gets it only after
         * the names that were already granted have been released. */
        int result;
        char *detail;
    } failure;

    size_t n_parts;
    /* One part for each lock name, sorted by name. If a multi-key acquire gives up a name to
     * request it again later, that name gets a new part. */
    struct pawli_part *parts[];
};

struct pawl_lock *pawli_handle_ref(struct pawl_lock *lock);
void pawli_handle_unref(struct pawl_lock *lock);
/* Checks that a public call may use @lock, as pawli_client_check() does for a client. */
int pawli_handle_check(const struct pawl_lock *lock);

/* Implements pawl_lock_keep(). */
void pawli_handle_keep(struct pawl_lock *lock);
/* Implements pawl_lock_set_short_hold(). Returns 0 or PAWL_ENOMEM. */
int pawli_handle_set_short_hold(struct pawl_lock *lock, bool is_short);

/* ---- Functions that must run on the event loop ---- */

/* Implements pawl_reject(). */
void pawli_handles_reject(struct pawl_client *client, const struct pawli_name *name,
                          uint64_t token);
/* Returns whether the name has been granted. */
bool pawli_part_is_held(const struct pawli_part *part);
/* Forwards an event for one of the handle's names to the application, if it changes the state of
 * the whole handle. For example, only the first name that is lost causes PAWL_EVENT_LOST. */
void pawli_part_notify(struct pawli_part *part, enum pawl_event event, int result);
/* Makes the descriptor of pawl_lock_fd() readable, if there is one. */
void pawli_handle_signal_fd(struct pawl_lock *lock);

#endif
