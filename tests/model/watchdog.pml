/* The watchdog of one lease, with failed renewals, a lost release, client close and fork. Time
 * advances in ticks, and a renewal takes less than one tick.
 *
 * Safety: the lock survives two consecutive failed renewals. It ends at most one lease after the
 * release starts, even if the request is lost.
 *
 * Broken variants that must fail:
 *   -DOUTLIVES       a renewal reply schedules the next renewal after the release has started
 *   -DSTOPS          renewal stops at the first failure
 *   -DFORK_RENEWS    a forked child renews the inherited lock
 *   -DFORK_RELEASES  a forked child releases the inherited lock when it exits
 */
#ifndef TMAX
#define TMAX 16
#endif
#define LEASE 6
#define THIRD 2
#define FAILURES 2              /* in a row */
#define NEVER 255

mtype = { HELD, RELEASING, ENDED };             /* of the hold, as in core/lease_fsm.c */
mtype = { NOTHING, RENEWED, FAILED, REFUSED };

byte now;

/* At the server. */
bit exists = 1;                 /* the lock, under our token */
byte until = LEASE;

/* The hold. */
mtype state = HELD;
byte valid = LEASE;
byte renew_at = THIRD;
bit renewing;
byte sent;
mtype reply = NOTHING;
byte failures;
byte began = NEVER;             /* when the release began */
bit closed;
bit child;                      /* a fork has copied all of this */

#ifdef OUTLIVES
#define renews (!closed)
#else
#define renews (state == HELD)
#endif
#define due (renews && !renewing && now >= renew_at)

inline execute() {              /* model: watchdog/script */
    if
    :: exists -> until = now + LEASE; reply = RENEWED; failures = 0
    :: !exists -> reply = REFUSED
    :: failures < FAILURES -> failures++; reply = FAILED
    :: exists && failures < FAILURES -> until = now + LEASE; failures++; reply = FAILED
    fi
}

inline handle_reply() {
    if
    :: reply == RENEWED ->                      /* model: watchdog/renewed */
        valid = sent + LEASE;
        renew_at = sent + THIRD
    :: reply == FAILED ->                       /* model: watchdog/failed */
#ifdef STOPS
        renew_at = NEVER
#else
        renew_at = now + 1
#endif
    :: reply == REFUSED ->                      /* model: watchdog/refused */
        assert(state != HELD);
        renew_at = NEVER
    fi;
    renewing = 0;
    reply = NOTHING
}

active proctype engine() {
end:
    do
    :: atomic { due -> renewing = 1; sent = now; execute() } /* model: watchdog/renew */
    :: atomic { reply != NOTHING && renews -> handle_reply() }
    :: atomic { reply != NOTHING && !renews -> reply = NOTHING; renewing = 0 }
    od
}

active proctype clock() {
    do
    :: atomic {
        now < TMAX && !due && reply == NOTHING ->
        now++;
        if
        :: exists && now >= until -> exists = 0
        :: else
        fi;
        assert(state != HELD || (exists && now < valid));
        assert(began == NEVER || now <= began + LEASE || !exists)
    }
    :: now == TMAX -> break
    od
}

active proctype program() {
    if
    :: true -> child = 1                        /* model: watchdog/fork */
    :: true
    fi;
    atomic { state = RELEASING; began = now };  /* model: watchdog/release */
    if
    :: exists = 0                               /* executed */
    :: true                                     /* never executed */
    fi;
    if
    :: atomic { closed = 1; state = ENDED }     /* model: watchdog/close */
    :: atomic { now >= valid -> state = ENDED }
    fi
}

/* In the library, inherited handles are invalid in the child. */
active proctype forked() {
end:
    child;
#ifdef FORK_RENEWS
    do
    :: atomic { now < TMAX && exists -> until = now + LEASE }
    :: now == TMAX -> break
    od
#endif
#ifdef FORK_RELEASES
    exists = 0;
#endif
    skip
}
