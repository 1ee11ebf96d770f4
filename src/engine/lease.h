/* Leases and their parts. A part represents one lock name of one handle. All parts of a client with
 * the same name and owner share one lease, which has the deadline and the watchdog.
 *
 * A hold is one acquire that the store knows of. A part either has its own hold, or is nested: it
 * re-entered without a request and relies on the hold of another part. A hold is released with the
 * last part that relies on it.
 *
 * docs/architecture.md has a diagram, and invariants.h the rules. */
#ifndef PAWLI_ENGINE_LEASE_H
#define PAWLI_ENGINE_LEASE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/lifetime.h"
#include "core/lease_fsm.h"
#include "engine/admission.h"
#include "engine/contention.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

struct pawl_owner {
    char text[PAWL_OWNER_TEXT_MAX + 1];
    bool is_imported; /* created by pawl_owner_parse(), so it may hold locks in another process */
};

/* The progress of a hold, which is one acquire of one name in the store. */
enum pawli_hold_state {
    PAWLI_HOLD_NEW,
    PAWLI_HOLD_DEFERRED, /* waits inside the client; returns to NEW when it may go to the store */
    PAWLI_HOLD_AWAITING_TURN, /* waits while another handle uses the kept lock; see turn.h */
    PAWLI_HOLD_ACQUIRING,
    PAWLI_HOLD_GRANTED,
    PAWLI_HOLD_ENDING /* canceled, failed, released or detached */
};

/* One lock name of one handle. */
struct pawli_part {
    atomic_uint refs;
    atomic_bool delivered; /* the user has received the handle */
    struct pawl_client *client;
    struct pawl_owner owner;
    /* The handle that gets this part's results. The pointer is not a counted reference: it is valid
     * only while the part is being acquired, belongs to a lease or is being released. If a re-entry
     * that shares this part's hold is released last, the pointer changes to that re-entry's handle,
     * which waits for the store's reply. NULL once an acquire has given up this part. */
    struct pawl_lock *handle;
    void (*notify)(struct pawli_part *part, enum pawl_event event, int result);
    /* NULL until the grant; set before the application gets the handle. */
    struct pawli_lease *lease;
    /* The part whose hold is in the store. That is normally this part itself. For a re-entry that
     * sent no request, it is a counted reference to the part of an earlier acquire. */
    struct pawli_part *stored;
    _Atomic int64_t lease_ms; /* the lease in effect, which can differ from the requested one */

    /* Only the thread that runs the event loop may use the remaining members. */
    int64_t requested_ms; /* the lease that the acquire or the last extend asked for */
    /* The maximum hold time and the grace period. They apply only if this part starts a new lease:
     * a re-entry keeps the limits of the existing lease. */
    int64_t max_hold_ms;
    int64_t grace_ms;
    enum pawli_hold_state state;
    struct pawli_admission admission;
    /* The state for turn.h. */
    struct {
        /* Ends the wait. With 0, the name must be requested again. Any other result is final. */
        void (*resume)(struct pawli_part *part, int result);
        bool is_nested; /* an outer handle has the name, so the acquire needs no turn */
        bool is_taken;
        bool is_listed;              /* in client->turns */
        struct pawli_lease *entered; /* a reference to the kept lease, once the turn is taken */
        struct pawli_map_node node;
        struct pawli_timer timer;
        struct pawli_list user_link; /* in lease->turn.users */
    } turn;
    struct pawli_list active_link; /* in client->active_parts */
    struct pawli_list lease_link;  /* in lease->parts */
    /* A handle that shares this part's hold was detached, so the hold must be left in the store and
     * not released. */
    bool detached;
    bool is_kept;   /* its work has ended: see pawl_lock_keep() */
    bool waited;    /* the acquire found the lock busy in the store */
    bool reentered; /* the owner already held the lock when this part acquired it */
    bool at_risk;   /* got PAWL_EVENT_AT_RISK, and no PAWL_EVENT_RECOVERED yet */
    /* The last event that occurred before the whole acquire had finished. It is reported when the
     * acquire ends. */
    enum pawl_event early_event;
    int early_result; /* result of early_event; 0 if there is no event to report */
    struct {
        bool pending;        /* the handle waits for the store's reply to the release */
        bool caller_waiting; /* the application waits for the result of the release */
        bool maybe_executed; /* an attempt got no reply, so it may have released the lock */
        int error;           /* the error of the last attempt to release, or 0 */
        char *detail;
        int64_t confirmed_ns; /* when the lock expires in the store, as last confirmed */
    } release;
    struct pawli_hold hold; /* must be last: the backend's private state follows it in memory */
};

/* A lock that one owner holds through this client: its token, its deadline and its watchdog. */
struct pawli_lease {
    atomic_uint refs;
    /* Not a counted reference: the lease's parts keep the client alive. */
    struct pawl_client *client;
    uint64_t token;

    /* Application threads read the following members without a mutex, as in pawl_lock_check(). */
    _Atomic int64_t max_hold_ms; /* the maximum hold time in effect, or PAWL_UNLIMITED */
    _Atomic int64_t valid_until_ns;
    /* What valid_until_ns would be if forward jumps of the store's clock had not shortened it. */
    _Atomic int64_t unstepped_until_ns;
    _Atomic int64_t max_hold_end_ns;
    /* Wall clock minus boot clock when the store last confirmed the lease. If the difference grows,
     * the virtual machine may have been frozen. */
    _Atomic int64_t clock_offset_ns;
    /* If the wall clock gains more than this on the boot clock, the machine counts as having been
     * frozen. */
    _Atomic int64_t freeze_threshold_ns;
    _Atomic int lost; /* 0 or PAWL_ELOST_*; the first thread to notice sets it */
    /* pawl_reject() was called. The handles report a loss, but the lease goes on. */
    atomic_bool is_rejected;
    _Atomic int hold_count;
    atomic_bool expiring;
    atomic_bool failing; /* the last renewal failed or has no reply yet */
    atomic_bool auto_renew;
    /* Why the lock may have ended early, such as a failover, or NULL. If the lease is being
     * renewed, pawl_lock_check() returns PAWL_EUNCONFIRMED with this text until a renewal
     * succeeds that was sent after the doubt arose. */
    _Atomic(const char *) doubt;
    /* pawl_lock_check() posts `wake` to make the loop report an expiry or renew the lease. The flag
     * keeps the task from being queued twice. */
    atomic_bool wake_posted;
    struct pawli_task wake;

    /* Why the last renewal failed or is overdue. Any thread may read it under the mutex. */
    struct {
        struct pawli_mutex mutex;
        int error; /* 0 if the store has confirmed the lease since */
        char *detail;
    } failure;

    /* Only the thread that runs the event loop may use the remaining members. */
    struct pawli_lease_fsm fsm;
    struct pawli_timer timer;
    struct pawli_renewal renewal;
    struct pawli_map_node table_node;
    struct pawli_list link;     /* in client->leases until the lease is released or lost */
    struct pawli_list due_link; /* in client->renewals_due */
    /* One part for each handle that shares the lease. The list has a reference to each, and is
     * never empty before the lease ends. */
    struct pawli_list parts;
    struct pawli_list holds; /* the owner's acquires of this lock that went to the store */
    int n_nested;            /* re-entries that sent no request: parts minus holds */
    int n_nested_sent;       /* the n_nested that the last renewal reported to the store */
    /* Triggers a renewal that updates the re-entry count in the store. Set while n_nested differs
     * from n_nested_sent. */
    struct pawli_timer count_timer;
    /* When the backend last reported a doubt. The start of a renewal resets it to 0, because a
     * coarse clock can show the same time for the doubt and for the renewal that follows it. */
    int64_t doubted_ns;
    int64_t granted_ns;
    int64_t min_hold_ms;        /* the longest minimum hold time of the holds that have ended */
    int64_t requested_until_ns; /* latest expiry that a renewal or extend asked for */
    int64_t round_trip_ns;      /* duration of the last request that confirmed the lease */
    /* An acquire has succeeded with this lease. A name that a multi-key acquire released unused
     * does not count in the statistics of hold times. */
    bool was_used;
    bool loss_notified;
    /* What decides the maximum hold time. docs/architecture.md, "Kept leases", has the rules.
     */
    struct {
        int64_t stored_ms; /* the limit that the store knows, or PAWL_UNLIMITED */
        int64_t short_ms;  /* the limit with PAWL_SHORT_HOLD; 0 if the application has set one */
        int n_long;        /* the parts without PAWL_SHORT_HOLD */
        int n_working;     /* the parts that are not kept */
        int64_t since_ns;  /* when n_working last became 0, or stopped being 0 */
        int64_t warn_ns;   /* when the next warning is due, or PAWLI_NEVER */
        /* The lease that the acquire would have had without a short maximum hold time, or 0. It
         * applies once is_overdue is set. */
        int64_t lease_ms;
        bool is_long_hold; /* PAWL_EVENT_LONG_HOLD was reported */
        bool is_overdue;   /* the store has answered a poll of `contention` */
        bool is_wanted;    /* `contention` has found somebody who wants the lock */
        enum pawli_lifetime_change lifetime_change; /* for all further renewals */
        struct pawli_contention contention;
    } limit;
    /* The state for turn.h. Application threads set the atomic members. */
    struct {
        struct pawli_list users; /* the parts whose handle's work is not known to have ended */
        bool is_held_elsewhere;  /* the first grant re-entered a hold of another client */
        atomic_bool was_kept;    /* by a transaction, so handles of any owner may have entered */
        _Atomic int64_t min_hold_end_ns;
    } turn;
};

/* ---- Functions that any thread may call ---- */

static inline struct pawli_part *pawli_part_of(struct pawli_hold *hold)
{
    return PAWLI_CONTAINER(hold, struct pawli_part, hold);
}

static inline struct pawli_part *pawli_part_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_part, lease_link);
}

struct pawli_lease *pawli_lease_ref(struct pawli_lease *lease);
struct pawli_part *pawli_part_ref(struct pawli_part *part);
void pawli_part_unref(struct pawli_part *part);

/* Returns the PAWL_ELOST_* reason that the lease's handles report, or 0 if none is recorded. */
static inline int pawli_lease_loss(const struct pawli_lease *lease)
{
    return atomic_load(&lease->is_rejected) ? PAWL_ELOST_FENCED : atomic_load(&lease->lost);
}

/* Checks whether the lease is still held. Returns 0, PAWL_EXPIRING, PAWL_EUNCONFIRMED or
 * PAWL_ELOST_*. It reads the clock itself, so it detects an expiry even if the event loop is
 * stalled. */
int pawli_lease_check(struct pawli_lease *lease);
/* Returns the error of the lease's last renewal, and sets pawl_error_detail() to its cause. Returns
 * 0 if the store has confirmed the lease since, or if no renewal has failed. */
int pawli_lease_renewal_error(struct pawli_lease *lease);
/* Returns @result. Unless it is 0, also sets pawl_error_detail(): for a loss, to its cause if that
 * is known. */
int pawli_lease_status(struct pawli_lease *lease, int result);
/* Returns how much longer the holder may trust the lease without a renewal. May be negative. */
int64_t pawli_lease_remaining_ns(const struct pawli_lease *lease);
/* Creates the operation for pawl_lock_extend(), which the caller must start. Returns NULL if there
 * is no memory. */
struct pawli_operation *pawli_part_extend_op(struct pawli_part *part, int64_t lease_ms);

/* ---- Functions that must run on the event loop ---- */

static inline bool pawli_lease_is_live(const struct pawli_lease *lease)
{
    return !pawli_list_empty(&lease->link);
}

/* Returns the lease with which the part's owner currently holds the same name in this client, or
 * NULL. */
struct pawli_lease *pawli_lease_find(const struct pawli_part *part);
/* Attaches a part that the store has just granted to its owner's lease on that name, and creates
 * the lease if there is none. Returns 0 or PAWL_ENOMEM. */
int pawli_lease_join(struct pawli_part *part, const struct pawli_grant *grant);
/* Tries to re-enter without a request, by adding @part to the lease that its owner already has.
 * Returns false if the acquire has to go to the store. */
bool pawli_lease_nest(struct pawli_part *part);
/* Removes a part from its lease, which ends with its last part. Returns true if no other part
 * shares the same hold, so that the caller must release the hold in the store. */
bool pawli_lease_leave(struct pawli_part *part);
/* Records that the work under a part has ended. If the lease outlasts its maximum hold time, it is
 * lengthened to @lease_ms, which may be 0. */
void pawli_lease_keep(struct pawli_part *part, int64_t lease_ms);
/* Sets or clears PAWL_SHORT_HOLD in a part. */
void pawli_lease_set_short_hold(struct pawli_part *part, bool is_short);
/* Renews the lease now, to find out whether it still exists. */
void pawli_lease_revalidate(struct pawli_lease *lease);
/* Records a loss of the part's lease that the store reported, unless one is already recorded. */
void pawli_lease_lose(struct pawli_part *part, int reason);

/* Returns when the lock expires in the store at the latest, assuming that even the renewals without
 * a reply took effect. */
int64_t pawli_part_expiry_ns(const struct pawli_part *part);
/* Asks the backend to release the part's hold, if it is still granted. A detached hold is left in
 * the store instead. @lost is 0, or the PAWL_ELOST_* reason. If the application never received the
 * handle, no work has run, so the minimum hold time is not applied. */
void pawli_part_release_hold(struct pawli_part *part, int lost);

void pawli_leases_send_renewals(struct pawl_client *client);
/* Makes the client's leases report PAWL_EUNCONFIRMED until they are renewed. This has no effect on
 * a lease that is expiring or has renewal turned off. @reason must be static. */
void pawli_leases_mark_unconfirmed(struct pawl_client *client, const char *reason);
/* Notifies every lease that the store has reconnected (PAWLI_LEASE_UP), or that it must be renewed
 * at once (PAWLI_LEASE_REVALIDATE). */
void pawli_leases_step(struct pawl_client *client, struct pawli_lease_fsm_event event);
/* Stops renewing all leases when the store is closed, without sending events to their holders. */
void pawli_leases_drop(struct pawl_client *client);

#endif
