/* Leases and their parts. A part is what one handle has of one name. All parts of a client with the
 * same name and owner share one lease, which has the deadline and the watchdog.
 *
 * A part either has its own hold in the store, or is nested: it re-entered without a request and
 * relies on the hold of another part. A hold ends with the last part that relies on it.
 *
 * docs/engine.md has a diagram, and invariants.h the rules. */
#ifndef PAWLI_ENGINE_LEASE_H
#define PAWLI_ENGINE_LEASE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "backend/backend.h"
#include "core/lease_fsm.h"
#include "engine/admission.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

struct pawl_owner {
    char text[PAWL_OWNER_TEXT_MAX + 1];
    bool is_imported; /* parsed from its text */
};

/* What the backend is doing with a part's hold. */
enum pawli_hold_state {
    PAWLI_HOLD_NEW,
    PAWLI_HOLD_DEFERRED, /* waits for admission, and is then new again */
    PAWLI_HOLD_ACQUIRING,
    PAWLI_HOLD_GRANTED,
    PAWLI_HOLD_ENDING /* canceled, failed, released or detached */
};

struct pawli_part {
    atomic_uint refs;
    struct pawl_client *client;
    struct pawl_owner owner;
    /* The part has no reference to it. It is valid while the part is being acquired, belongs to a
     * lease or is being released. If a nested part is the last to leave, its handle takes this
     * place, so that it gets the result of the release. NULL once an acquire has abandoned it. */
    struct pawl_lock *handle;
    void (*notify)(struct pawli_part *part, enum pawl_event event, int result);
    struct pawli_lease *lease; /* set before the user gets the handle */
    struct pawli_part *stored; /* has the hold: this part, or a reference to another if nested */
    _Atomic int64_t lease_ms;  /* effective lease */
    atomic_bool delivered;     /* the user has received the handle */

    /* Loop only. */
    int64_t requested_ms; /* the lease that the acquire or the last extend asked for */
    int64_t max_hold_ms;  /* this and grace_ms apply if the part starts a new lease */
    int64_t grace_ms;
    enum pawli_hold_state state;
    struct pawli_admission admission;
    struct pawli_list active_link; /* in client->active_parts */
    struct pawli_list lease_link;  /* in lease->parts */
    bool detached;  /* a handle that relied on the hold was detached, so it must not be released */
    bool waited;    /* the acquire found the lock busy in the store */
    bool reentered; /* its owner already held the lock */
    bool at_risk;   /* got PAWL_EVENT_AT_RISK, and no PAWL_EVENT_RECOVERED yet */
    enum pawl_event early_event; /* the last event while the acquire was running */
    int early_result;            /* 0 if there was none, or if the lease has recovered */
    struct {
        bool pending;        /* the handle waits for the result */
        bool caller_waiting; /* and so does its caller */
        bool maybe_executed; /* an attempt got no reply */
        int error;           /* of the last attempt */
        char *detail;
        int64_t confirmed_ns; /* end of the last confirmed lease */
    } release;
    struct pawli_hold hold; /* must be last: the backend's state follows it */
};

struct pawli_lease {
    atomic_uint refs;
    struct pawl_client *client; /* kept alive by the parts */
    uint64_t token;
    int64_t max_hold_ms; /* or PAWL_UNLIMITED */

    /* Read by pawl_lock_check() on any thread, without a mutex. */
    _Atomic int64_t valid_until_ns;
    _Atomic int64_t unstepped_until_ns; /* valid_until_ns, ignoring steps of the store's clock */
    _Atomic int64_t max_hold_end_ns;
    _Atomic int64_t clock_offset_ns;     /* REALTIME - BOOTTIME at the last confirmation */
    _Atomic int64_t freeze_threshold_ns; /* more growth of that offset means a VM freeze */
    _Atomic int lost;                    /* 0 or PAWL_ELOST_*; the first thread to notice sets it */
    _Atomic int hold_count;
    atomic_bool expiring;
    atomic_bool failing; /* the last renewal failed or has no reply yet */
    atomic_bool auto_renew;
    _Atomic(const char *) doubt; /* why only a renewal can show that it is held, or NULL */
    atomic_bool wake_posted;
    struct pawli_task wake;

    /* Loop only. */
    struct pawli_lease_fsm fsm;
    struct pawli_timer timer;
    struct pawli_renewal renewal;
    struct pawli_map_node table_node;
    struct pawli_list link;         /* in client->leases until it ends */
    struct pawli_list due_link;     /* in client->renewals_due */
    struct pawli_list parts;        /* referenced; never empty while the lease is live */
    struct pawli_list holds;        /* that those parts rely on */
    int n_nested;                   /* parts minus holds */
    int n_nested_sent;              /* at the last renewal, which told the store */
    struct pawli_timer count_timer; /* set while those two differ */
    int64_t granted_ns;
    int64_t requested_until_ns; /* latest expiry that a renewal or extend asked for */
    int64_t round_trip_ns;      /* of the request that last confirmed it */
    int64_t warn_ns; /* when to log that the maximum hold is near; PAWLI_NEVER afterwards */
    bool was_used;   /* by an acquire that has got all its names */
    bool loss_notified;
};

/* ---- Any thread ---- */

static inline struct pawli_part *pawli_part_of(struct pawli_hold *hold)
{
    return PAWLI_CONTAINER(hold, struct pawli_part, hold);
}

static inline struct pawli_part *pawli_part_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_part, lease_link);
}

struct pawli_part *pawli_part_ref(struct pawli_part *part);
void pawli_part_unref(struct pawli_part *part);

/* Returns 0, PAWL_EXPIRING, PAWL_EUNCONFIRMED or PAWL_ELOST_*. Reads the clock itself, so it
 * detects an expiry even if the loop is stalled. */
int pawli_lease_check(struct pawli_lease *lease);
/* Time until the local deadline. May be negative. */
int64_t pawli_lease_remaining_ns(const struct pawli_lease *lease);
/* Prepares an extend for the caller to run or post. Returns NULL if there is no memory. */
struct pawli_operation *pawli_part_extend_op(struct pawli_part *part, int64_t lease_ms);

/* ---- Loop only ---- */

static inline bool pawli_lease_is_live(const struct pawli_lease *lease)
{
    return !pawli_list_empty(&lease->link);
}

/* The live lease with the name and owner of this part, or NULL. */
struct pawli_lease *pawli_lease_find(const struct pawli_part *part);
/* Adds a granted part to its lease. Returns 0 or PAWL_ENOMEM. */
int pawli_lease_join(struct pawli_part *part, const struct pawli_grant *grant);
/* Adds a new part to its owner's lease without a request. Returns false if it needs the store. */
bool pawli_lease_nest(struct pawli_part *part);
/* Removes a part from its lease, which ends with its last part. Returns true if no other part
 * relies on the same hold. */
bool pawli_lease_leave(struct pawli_part *part);
/* Renews the lease now, to find out whether it still exists. */
void pawli_lease_revalidate(struct pawli_lease *lease);
/* Records a loss of the part's lease that the store reported, unless one is already recorded. */
void pawli_lease_lose(struct pawli_part *part, int reason);

/* When the hold expires in the store at the latest, if every request that was sent took effect. */
int64_t pawli_part_expiry_ns(const struct pawli_part *part);
/* Passes the hold to the backend's release, if it is still granted. lost is 0 or PAWL_ELOST_*.
 * If the user never received the handle, no minimum hold time applies. A detached hold is left in
 * the store. */
void pawli_part_release_hold(struct pawli_part *part, int lost);

void pawli_leases_send_renewals(struct pawl_client *client);
/* Makes all leases report PAWL_EUNCONFIRMED until they are renewed. @reason must be static. */
void pawli_leases_mark_unconfirmed(struct pawl_client *client, const char *reason);
/* Passes PAWLI_LEASE_UP or PAWLI_LEASE_REVALIDATE to all leases. */
void pawli_leases_step(struct pawl_client *client, struct pawli_lease_fsm_event event);
/* Ends all leases without notifying their parts. */
void pawli_leases_drop(struct pawl_client *client);

#endif
