/* Handoff from one holder to two waiters, which may miss the notification, cancel or be slow.
 * Time advances in ticks, and any interleaving is possible between two ticks. A provisional grant
 * lasts PROVISIONAL ticks, and a full one LEASE ticks. A handoff is full if the waiter's client has
 * named it as the successor: in a heartbeat after it was notified that it is next, or in the release.
 *
 * Safety: a waiter that considers the lock valid owns it, and a canceled waiter does not own it.
 * Work starts on a full lease. A waiter that has not run since it became next gets no full lease.
 * Liveness (-DLIVE): a waiter that does not cancel gets the lock, even if notifications are lost.
 *
 * Broken variants that must fail:
 *   -DARRIVAL          validity is counted from the arrival of the notification
 *   -DUNCONFIRMED      work starts on a provisional grant
 *   -DANY_POSITION     a waiter can become the successor while others wait ahead of it
 *   -DNO_HEARTBEAT     waiters rely on the notification alone (fails only with -DLIVE)
 *   -DTWO_STEP_CANCEL  leaving the queue and releasing a grant are separate requests
 *   -DRETRACT          a delivered grant is deleted because PUBLISH counted no receiver
 *   -DSAME_ID          a waiter rejoins with its old hold id, and accepts the delayed notification
 *                      of an expired grant
 *   -DANY_QUEUED       validity is counted from any reply that says "queued", although a duplicate of
 *                      the acquire may have queued the waiter again after its grant had expired
 */
#define PROVISIONAL 1
#define LEASE 2
#define FULL 2                  /* kinds of notification */
#ifdef UNCONFIRMED
#define SHORT 1
#else
#define SHORT 0                 /* it only causes a heartbeat, which can come at any time */
#endif
#ifndef TMAX
#define TMAX 6
#endif
#define NOBODY 0
#define HOLDER 1
#define N 2                     /* waiters 2 and 3 */

byte now;
byte owner = HOLDER;            /* at the server */
byte until = 200;               /* end of the owner's lease; 200: renewed, does not end */
byte queue[2];                  /* FIFO */
byte message[4];                /* the notifications in flight */
bit successor[4];               /* at the server */
bit ran_as_next[4];
bit is_full;                    /* the owner's grant */
bit canceled[4];                /* its cancel has completed */
byte deadline[4];               /* the waiter's local deadline */
byte base[4];                   /* the waiter was provably not granted before this time */
bit duplicated;
byte served;                    /* bit per waiter */

inline handoff() {              /* model: handoff/handoff */
    if
    :: queue[0] != NOBODY ->
        owner = queue[0];
        queue[0] = queue[1];
        queue[1] = NOBODY;
        is_full = successor[owner];
        assert(!is_full || ran_as_next[owner]);
        successor[owner] = 0;
        ran_as_next[owner] = 0;
        until = now + (is_full -> LEASE : PROVISIONAL);
        if
        :: message[owner] = message[owner] | (is_full -> FULL : SHORT)
#ifdef RETRACT
        :: message[owner] = (is_full -> FULL : SHORT); owner = NOBODY
#endif
        :: skip                 /* lost */
        fi
    :: else ->
        owner = NOBODY
    fi
}

inline leave(me) {              /* model: handoff/leave */
    if
    :: queue[0] == me -> queue[0] = queue[1]; queue[1] = NOBODY
    :: queue[0] != me && queue[1] == me -> queue[1] = NOBODY
    :: else
    fi
}

inline join(me) {               /* model: handoff/join */
    if
    :: queue[0] == NOBODY -> queue[0] = me
    :: queue[0] != NOBODY && queue[0] != me && queue[1] == NOBODY -> queue[1] = me
    :: else
    fi
}

#define queued(me) (queue[0] == me || queue[1] == me)

active proctype holder() {
    atomic { owner == HOLDER -> handoff() }
}

#ifndef LIVE
/* The server's clock. An unconfirmed grant expires without any notification. */
active proctype clock() {
    do
    :: atomic {
        now < TMAX ->
        now++;
        if
        :: owner >= 2 && now >= until -> owner = NOBODY
        :: else
        fi;
        assert(now >= deadline[2] || owner == 2);
        assert(now >= deadline[3] || owner == 3)
    }
    :: now == TMAX -> break
    od
}
#else
/* Without a clock: a provisional grant may expire whenever its waiter has not noticed it. */
active proctype expiry() {
end:
    do
    :: atomic { owner >= 2 && deadline[owner] == 0 && !message[owner] -> owner = NOBODY }
    od
}
#endif

proctype waiter(byte me; bit may_cancel) {
    byte sent;

    sent = now;
    atomic { join(me); base[me] = sent; sent = 0 }      /* model: handoff/queued */
    do
#ifdef UNCONFIRMED
    :: atomic {
        (message[me] & SHORT) && now < base[me] + PROVISIONAL -> assert(is_full)
    }
#endif
#ifndef LIVE
    :: atomic {                                 /* model: handoff/successor */
#ifdef ANY_POSITION
        queued(me) && !successor[me] ->
#else
        queue[0] == me && !successor[me] ->
#endif
        successor[me] = 1;
        ran_as_next[me] = (queue[0] == me)
    }
#endif
    :: message[me] & FULL ->                    /* model: handoff/notified */
        atomic {
            message[me] = message[me] & SHORT;
#ifdef ARRIVAL
            deadline[me] = now + LEASE;
#else
            if
            :: now < base[me] + LEASE -> deadline[me] = base[me] + LEASE
            :: else                             /* possibly expired: confirm first */
            fi;
#endif
            assert(now >= deadline[me] || (owner == me && is_full))
        }
        if
        :: deadline[me] > now -> goto work
        :: else
        fi
#ifndef NO_HEARTBEAT
    :: true ->                                  /* model: handoff/heartbeat */
        sent = now;
        atomic {
            if
            :: owner == NOBODY -> leave(me); owner = me; until = sent + PROVISIONAL
            :: else
            fi;
            if
            :: owner == me ->                   /* model: handoff/confirm */
                until = now + LEASE;
                is_full = 1;
                deadline[me] = sent + LEASE
            :: owner != me && queued(me) ->
#ifdef ANY_QUEUED
                base[me] = sent
#else
                /* model: handoff/ungranted */
                base[me] = (now < base[me] + LEASE -> sent : base[me])
#endif
            :: else ->                          /* model: handoff/rejoin, under a new hold id */
#ifndef SAME_ID
                message[me] = 0;                /* so an old message does not match any more */
#endif
                successor[me] = 0;
                join(me);
                base[me] = sent
            fi;
            sent = 0
        }
        if
        :: deadline[me] > now -> goto work
        :: else
        fi
#endif
#ifndef LIVE
    :: atomic {                                 /* a duplicate of the acquire arrives */
        !may_cancel && !duplicated && owner != me && !queued(me) -> duplicated = 1; join(me)
    }
#endif
    :: may_cancel ->
#ifdef TWO_STEP_CANCEL
        if
        :: owner == me -> atomic { if :: owner == me -> handoff() :: else fi }
        :: else -> leave(me)
        fi;
#else
        atomic {                                /* model: handoff/cancel */
            if
            :: owner == me -> handoff()
            :: else -> leave(me)
            fi
        }
#endif
        atomic { canceled[me] = 1; assert(owner != me) }
        goto out
#ifndef LIVE
    :: now == TMAX -> goto out
#endif
    od;
work:
    atomic {                                    /* model: handoff/release */
        deadline[me] = 0;
        served = served | (1 << me);
        if
        :: owner == me -> handoff()
        :: else
        fi
    }
out:
    skip
}

init {
    atomic {
        run waiter(2, 0);
        run waiter(3, 1)
    }
}

#ifdef LIVE
ltl waiter_is_served { <> (served & 4) }
#endif
