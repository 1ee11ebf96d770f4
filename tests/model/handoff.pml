/* Handoff from one holder to two waiters, which may miss the notification, cancel or be slow.
 * Time advances in ticks, and any interleaving is possible between two ticks. A provisional grant
 * lasts PROVISIONAL ticks.
 *
 * Safety: a waiter that considers the lock valid owns it, and a canceled waiter does not own it.
 * Liveness (-DLIVE): a waiter that does not cancel gets the lock, even if notifications are lost.
 *
 * Broken variants that must fail:
 *   -DARRIVAL          validity is counted from the arrival of the notification
 *   -DNO_HEARTBEAT     waiters rely on the notification alone (fails only with -DLIVE)
 *   -DTWO_STEP_CANCEL  leaving the queue and releasing a grant are separate requests
 *   -DRETRACT          a delivered grant is deleted because PUBLISH counted no receiver
 *   -DSAME_ID          a waiter rejoins with its old hold id, and accepts the delayed notification
 *                      of an expired grant
 *   -DANY_QUEUED       validity is counted from any reply that says "queued", although a duplicate of
 *                      the acquire may have queued the waiter again after its grant had expired
 */
#ifndef PROVISIONAL
#define PROVISIONAL 3
#endif
#ifndef TMAX
#define TMAX 9
#endif
#define NOBODY 0
#define HOLDER 1
#define N 2                     /* waiters 2 and 3 */

byte now;
byte owner = HOLDER;            /* at the server */
byte until = 200;               /* end of the owner's lease; 200: renewed, does not end */
byte queue[2];                  /* FIFO */
bit message[4];                 /* a notification is in flight */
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
        until = now + PROVISIONAL;
        if
        :: message[owner] = 1
#ifdef RETRACT
        :: message[owner] = 1; owner = NOBODY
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
    atomic { join(me); base[me] = sent }        /* model: handoff/queued */
    do
    :: message[me] ->                           /* model: handoff/notified */
        atomic {
            message[me] = 0;
#ifdef ARRIVAL
            deadline[me] = now + PROVISIONAL;
#elif defined(LIVE)
            if
            :: owner == me -> deadline[me] = 1
            :: else                             /* late: the heartbeat decides */
            fi;
#else
            if
            :: now < base[me] + PROVISIONAL -> deadline[me] = base[me] + PROVISIONAL
            :: else                             /* possibly expired: confirm first */
            fi;
#endif
            assert(now >= deadline[me] || owner == me)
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
                until = now + PROVISIONAL;
                deadline[me] = sent + PROVISIONAL
            :: owner != me && queued(me) ->
#ifdef ANY_QUEUED
                base[me] = sent
#else
                /* model: handoff/ungranted */
                base[me] = (now < base[me] + PROVISIONAL -> sent : base[me])
#endif
            :: else ->                          /* model: handoff/rejoin, under a new hold id */
#ifndef SAME_ID
                message[me] = 0;                /* so an old message does not match any more */
#endif
                join(me);
                base[me] = sent
            fi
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
