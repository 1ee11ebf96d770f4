/* One hold: what an owner holds of one lock through this client, whatever the number of handles.
 * Drives core/lease_fsm.h; its facts are read by check on any thread. */
#ifndef PAWLI_ENGINE_LEASE_H
#define PAWLI_ENGINE_LEASE_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "core/lease_fsm.h"
#include "core/lock_name.h"
#include "engine/owner.h"
#include "net/loop.h"
#include "util/list.h"
#include "util/map.h"

struct pawl_client;
struct pawl_lock;
struct pawli_round;

struct pawli_lease {
    atomic_uint refs;
    struct pawl_client *client; /* borrowed: the handles keep it */
    struct pawli_key *key;
    struct pawl_owner *owner;
    uint64_t token;

    /* written by the engine, read by check on any thread */
    _Atomic int64_t valid_until_ns;
    _Atomic int64_t whole_until_ns; /* the same without what the store's clock went on by */
    _Atomic int64_t max_end_ns;
    _Atomic int64_t offset_ns; /* REALTIME - BOOTTIME when the store last confirmed */
    _Atomic int64_t jump_ns;   /* a change of that difference which means a freeze */
    _Atomic int lost;          /* 0 or PAWL_LOST_...; set once, by whoever notices first */
    _Atomic int count;
    atomic_bool expiring;
    atomic_bool failing; /* the last renewal failed or is unanswered */
    atomic_bool renew_on;
    atomic_bool doubt; /* a clock jumped; not confirmed since */

    struct pawli_task kick; /* check asks the engine to look */
    atomic_bool kicked;

    /* loop only */
    struct pawli_lease_fsm sm;
    struct pawli_timer timer;
    struct pawli_map_node by_owner;
    struct pawli_list link;    /* in the client's all_holds while it lives */
    struct pawli_list handles; /* struct pawl_lock */
    struct pawli_round *round; /* in place of the timer: its next renewal is due with others */
    size_t place;              /* in that */
    struct pawli_list due;     /* in the client's renewals_due; once it has ended, in revoked */
    int64_t granted_ns;
    int64_t extend_until_ns; /* latest expiry requested by extend; bounds release retries */
    bool loss_notified;
};

/* What a grant says. */
struct pawli_grant {
    int64_t base_ns; /* the lease counts from here */
    int64_t ttl_ms;
    uint64_t token;
    int count;           /* 0: not told */
    int64_t max_hold_ms; /* from base_ns on; PAWL_UNLIMITED */
    bool claim;          /* handed over by the queue: ttl_ms is a claim that must be confirmed */
};

/* The hold that a grant to @lock begins, among the client's but without a handle yet. One
 * reference. 0 or PAWL_ENOMEM. On the loop, as are all below but references and the last two. */
int pawli_lease_new(const struct pawl_lock *lock, const struct pawli_grant *grant,
                    struct pawli_lease **ret_held);
struct pawli_lease *pawli_lease_ref(struct pawli_lease *held);
void pawli_lease_unref(struct pawli_lease *held);

/* A request that was sent at @sent_ns confirmed the hold. True if the machine may have been frozen
 * since the confirmation before: what was believed until now is too long. */
bool pawli_lease_confirmed(struct pawli_lease *held, int64_t sent_ns);
/* Feed one event and do what it asks for; without a time in it, now. */
void pawli_lease_step(struct pawli_lease *held, struct pawli_lease_fsm_event *ev);

/* The store did not know a hold id that was given back, whose caller is told @result; its owner
 * held the lock so often under @others. Whoever else believes in this hold must hear of it now, and
 * not at the next renewal. */
void pawli_lease_missed(struct pawli_lease *held, int others, int result);
/* The store said "busy" to its owner: ask for the hold itself. */
void pawli_lease_revalidate(struct pawli_lease *held);

/* Clocks that were read once for many holds. */
struct pawli_moment {
    int64_t now_ns;
    int64_t offset_ns; /* REALTIME - BOOTTIME */
};
struct pawli_moment pawli_moment(const struct pawl_client *client);

/* Look at the hold: something of it may be due. */
void pawli_lease_evaluate(struct pawli_lease *held, const struct pawli_moment *now);

/* From any thread: 0, PAWL_EXPIRING, PAWL_UNCONFIRMED or PAWL_LOST_...; notices a loss by the
 * clock. */
int pawli_lease_check(struct pawli_lease *held);
/* From any thread: for how long it is certainly held, as check judges it; may be negative. */
int64_t pawli_lease_left_ns(const struct pawli_lease *held);
/* From any thread: is it lost already? 0 or the reason. */
int pawli_lease_lost(const struct pawli_lease *held);

#endif
