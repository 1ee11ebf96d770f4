/* The state machine of one acquire: when to try, what to report, and what to clean up afterwards.
 * It is pure: events carry the time, and the caller does the I/O. */
#ifndef PAWLI_REDIS_LOCK_ACQUIRE_FSM_H
#define PAWLI_REDIS_LOCK_ACQUIRE_FSM_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/lock/format.h"
#include "core/backoff.h"

/* For this long after a waiter's last request, the server may still grant it the lock: the request
 * can be delayed, and the queue entry then counts as alive for a while. */
#define PAWLI_WAIT_LATE_MS (2 * PAWLI_PROVISIONAL_MS)

enum pawli_wait_state {
    PAWLI_WAIT_TRYING,   /* an attempt is in flight */
    PAWLI_WAIT_SLEEPING, /* between attempts, and before START */
    PAWLI_WAIT_QUEUED,   /* in the server's wait queue */
    PAWLI_WAIT_FINISHED, /* the result was reported, and there is nothing to clean up */
    PAWLI_WAIT_ORPHANED, /* the result was reported, but an attempt is still in flight */
    PAWLI_WAIT_CLEANING  /* the result was reported, and a cancel is due or in flight */
};

enum pawli_wait_event_kind {
    PAWLI_WAIT_START,
    PAWLI_WAIT_UP,         /* the server became usable */
    PAWLI_WAIT_SUBSCRIBER, /* the client has subscribed, so the next attempt can queue */
    PAWLI_WAIT_REPLY,      /* to the attempt: code, ttl_ms */
    /* A handoff. sent_ns belongs to the request whose reply said so, and is 0 for a message. */
    PAWLI_WAIT_GRANTED,
    PAWLI_WAIT_HEARTBEAT_PENDING, /* a heartbeat has had no reply since sent_ns */
    /* code: PAWLI_QUEUED, 0 (granted for ttl_ms), PAWL_NOT_LOCKED (neither), or an error. */
    PAWLI_WAIT_HEARTBEAT_REPLY,
    PAWLI_WAIT_TICK,
    PAWLI_WAIT_CANCEL, /* the caller gave up; code is the result to report */
    PAWLI_WAIT_CLEANED /* reply to the cancel request: code */
};

struct pawli_wait_event {
    enum pawli_wait_event_kind kind;
    int64_t now_ns;
    int code;
    int64_t ttl_ms; /* of the lock; negative if unknown */
    int64_t sent_ns;
    bool provisional; /* REPLY with code 0: the grant may be an unconfirmed handoff */
};

/* What the caller must do. */
struct pawli_wait_effects {
    bool send_acquire;
    bool new_id;           /* with send_acquire: use a new hold id */
    bool tombstone_old_id; /* with new_id: an attempt with the old id may still arrive */
    bool send_heartbeat;   /* confirm a handoff now */
    bool send_cancel;
    bool tombstone; /* with send_cancel: an attempt may still arrive */
    bool complete;  /* report the result */
    int result;
    int64_t base_ns;  /* a handoff's TTL counts from here; 0 if the attempt's reply is the grant */
    int64_t ttl_ms;   /* with base_ns */
    bool provisional; /* with base_ns: the handoff is not confirmed yet */
    bool finished;    /* no more effects will follow */
    int64_t wake_ns;  /* time of the next TICK, or PAWLI_NEVER */
};

struct pawli_wait {
    enum pawli_wait_state state;
    bool once;          /* do not wait for a busy lock */
    bool confirm;       /* never complete with a provisional grant */
    bool maybe_granted; /* an attempt ended without a reply */
    bool saw_busy;      /* the last reply showed that the lock was busy */
    int last_failure;   /* error of the last request, or 0 */
    int64_t deadline_ns;
    int64_t sent_ns; /* of the last attempt */
    int64_t next_ns; /* SLEEPING, CLEANING: time of the next request, or PAWLI_NEVER */
    int64_t lease_ns;
    int64_t give_up_ns;    /* CLEANING: any grant has expired by then */
    int64_t base_ns;       /* send time of the last request that found this id queued */
    int64_t round_trip_ns; /* of that request */
    int64_t heartbeat_ns;  /* QUEUED: send time of a heartbeat without a reply, or 0 */
    bool notified;         /* TRYING: a handoff message arrived before the reply */
    unsigned rejoins;      /* how often the waiter dropped out of the queue */
    struct pawli_backoff backoff;
};

void pawli_wait_init(struct pawli_wait *w, bool once, int64_t deadline_ns, int64_t lease_ms,
                     const struct pawli_backoff *backoff);

/* Applies one event. The rules:
 * - The result is reported exactly once.
 * - A busy lock and temporary errors are retried with backoff until the deadline, unless `once` is
 *   set. Usage errors, permission errors and a full queue are reported immediately.
 * - An attempt without a reply is always retried with the same hold id, to find a possible grant.
 * - At the deadline the result is PAWL_TIMEOUT only if the lock was busy and the server still
 *   replies. Otherwise it is an error.
 * - After any result but a grant, a queue entry or possible grant is canceled. The cancel is
 *   retried until the server replies or the grant would have expired. */
void pawli_wait_step(struct pawli_wait *w, const struct pawli_wait_event *ev,
                     struct pawli_wait_effects *ret_effects);

#endif
