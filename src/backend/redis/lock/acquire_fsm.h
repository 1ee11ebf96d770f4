/* The state machine of one acquire: when to try, what to report, and what to clean up afterwards.
 * It is pure: events carry the time, and the caller does the I/O. Only acquire_fsm.c writes to
 * struct pawli_wait.
 *
 * An attempt is one acquire request. An acquire moves between TRYING, SLEEPING and QUEUED until it
 * reports its result. After a result other than a grant, the server may still have a queue entry or
 * a grant for it. It then finishes with a cancel request, which release.c sends and retries.
 *
 *   free lock:                 TRYING -> FINISHED
 *   handoff:                   TRYING -> QUEUED -> FINISHED
 *   timeout in the queue:      TRYING -> QUEUED -> FINISHED, cancel
 *   granted after the timeout: TRYING -> ABANDONED -> FINISHED, cancel
 *
 * docs/protocol.md defines handoff, provisional grant and tombstone. */
#ifndef PAWLI_REDIS_LOCK_ACQUIRE_FSM_H
#define PAWLI_REDIS_LOCK_ACQUIRE_FSM_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/protocol/format.h"
#include "core/backoff.h"

/* For this long after a waiter has sent its last request, the server may still grant it the lock.
 * The time covers a delay of that request, plus the time for which the server then considers the
 * waiter alive. */
#define PAWLI_WAIT_LATE_MS (2 * PAWLI_PROVISIONAL_MS)

enum pawli_wait_state {
    PAWLI_WAIT_TRYING,   /* an attempt is in flight */
    PAWLI_WAIT_SLEEPING, /* between attempts, and before START */
    PAWLI_WAIT_QUEUED,   /* in the server's wait queue */
    PAWLI_WAIT_FINISHED, /* the result was reported */
    PAWLI_WAIT_ABANDONED /* a failure was reported, but an attempt is still in flight */
};

enum pawli_wait_event_kind {
    PAWLI_WAIT_START,
    PAWLI_WAIT_SERVER_UP,  /* the connection is ready, for example after an outage */
    PAWLI_WAIT_SUBSCRIBED, /* the client has subscribed, so the next attempt can queue */
    PAWLI_WAIT_REPLY,      /* the acquire request has completed; sets code and ttl_ms */
    /* The lock was handed to this waiter. If a reply said so, sent_ns is the send time of its
     * request. If a Pub/Sub message said so, sent_ns is 0. */
    PAWLI_WAIT_HANDOFF,
    PAWLI_WAIT_HEARTBEAT_PENDING, /* a heartbeat has had no reply since sent_ns */
    /* A heartbeat has reported this waiter's state in `code`: PAWLI_QUEUED, 0 (granted for ttl_ms),
     * PAWL_ENOTLOCKED (neither queued nor granted), or an error. */
    PAWLI_WAIT_HEARTBEAT_REPLY,
    PAWLI_WAIT_NOT_SENT, /* send_acquire was not possible; code is the result to report */
    PAWLI_WAIT_TICK,     /* the timer for wake_ns fired */
    PAWLI_WAIT_CANCEL    /* the application gave up; code is the result to report */
};

struct pawli_wait_event {
    enum pawli_wait_event_kind kind;
    int64_t now_ns;
    int code;
    int64_t ttl_ms; /* the lock's remaining TTL; negative if unknown */
    int64_t sent_ns;
    /* HEARTBEAT_REPLY: for how long this virtual machine was paused, with its clock stopped, since
     * pawli_wait.ungranted_ns. */
    int64_t frozen_ns;
    /* REPLY with an error: no server was usable, but the client is still looking for one. Even a
     * try-lock retries in this case. */
    bool searches;
    /* REPLY: the server's short wait ends after this time, or 0. The acquire sleeps until then, and
     * its time for one attempt lasts until attempt_until_ns. */
    int64_t short_wait_ms;
    int64_t attempt_until_ns;
    /* HANDOFF: if false, a heartbeat must confirm the grant before the lock may be used. */
    bool has_full_lease;
};

/* The actions that the caller of pawli_wait_step() must carry out. */
struct pawli_wait_effects {
    bool send_acquire;
    bool new_id;         /* with send_acquire: use a new hold id */
    bool send_heartbeat; /* confirm a handoff now */
    bool report_result;  /* pass `result` to the application */
    int result;          /* 0 for a grant */

    /* The lease of a grant that the waiter received while it was queued. Both members are 0 if the
     * acquire request itself was granted; its reply then has the lease. */
    int64_t ttl_start_ns; /* ttl_ms counts from here */
    int64_t ttl_ms;

    bool finished;    /* the result is reported, and no attempt is in flight */
    bool send_cancel; /* with finished: remove this hold id's queue entry or grant */
    /* With send_cancel: stop retrying the cancel at this time, when any grant has expired by
     * itself. */
    int64_t give_up_ns;
    /* With finished or new_id: an acquire request with the old hold id may still reach the server,
     * so the release must tell the server to reject that id. */
    bool tombstone;
    int64_t wake_ns; /* time of the next TICK, or PAWLI_NEVER */
};

struct pawli_wait {
    enum pawli_wait_state state;
    bool try_once;      /* do not wait for a busy lock */
    bool maybe_granted; /* an attempt got no reply, so it may have been granted */
    bool saw_busy;      /* the last reply showed that the lock was busy */
    bool found_busy;    /* some reply so far showed that the lock was busy */
    /* The last attempt found no usable server, and the client is still looking for one. */
    bool searches;
    int last_failure; /* error of the last request, or 0 */
    /* The end of the wait timeout, and the time at which a try-lock would give up.
     * pawli_wait_deadline_ns() decides which of the two applies. */
    int64_t deadline_ns;
    int64_t attempt_until_ns;
    int64_t sent_ns;     /* when the last attempt was sent */
    int64_t retry_at_ns; /* SLEEPING: time of the next attempt */
    int64_t lease_ms;
    int64_t seen_queued_ns; /* send time of the last request that found this id queued */
    int64_t round_trip_ns;  /* of the last request that found the lock busy */
    /* The latest time at which this hold id provably had no grant yet. A lease that a Pub/Sub
     * message announces can safely be counted from here. */
    int64_t ungranted_ns;
    int64_t heartbeat_sent_ns; /* QUEUED: send time of a heartbeat without a reply, or 0 */
    bool early_handoff;        /* TRYING: a handoff message arrived before the reply */
    unsigned rejoins;          /* how often the waiter dropped out of the queue */
    struct pawli_backoff backoff;
};

void pawli_wait_init(struct pawli_wait *w, bool try_once, int64_t deadline_ns,
                     int64_t attempt_until_ns, int64_t lease_ms,
                     const struct pawli_backoff *backoff);

/* Applies one event. The rules:
 * - The result is reported exactly once.
 * - A busy lock is retried with backoff until the deadline, unless `try_once` is set.
 * - core/wait_policy.h decides which errors are retried, and the result at the deadline.
 * - An attempt without a reply is always retried with the same hold id, to find a possible grant.
 * - After any result but a grant, a queue entry or possible grant is canceled. */
void pawli_wait_step(struct pawli_wait *w, const struct pawli_wait_event *ev,
                     struct pawli_wait_effects *fx);

#endif
