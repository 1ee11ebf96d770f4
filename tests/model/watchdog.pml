/* The watchdog of one hold against everything that ends or disturbs it: failed renewals, a release
 * that may be lost, the close of the client, a fork. Time is counted in ticks; the engine runs what
 * is due before the next one, so a renewal takes less than a tick.
 *
 * Always: a hold is not lost while its renewals fail no more than twice in a row. Once a release
 * has begun the lock is over after one lease at the latest, whatever became of the request.
 *
 * Broken variants that must fail:
 *   -DOUTLIVES      the answer of a renewal sets the next one without a look at the release
 *   -DSTOPS         the first failed renewal is the last
 *   -DFORK_RENEWS   the child of a fork goes on renewing what it inherited
 *   -DFORK_RELEASES the child gives back what it inherited when it ends
 */
#ifndef TMAX
#define TMAX 16
#endif
#define LEASE 6
#define THIRD 2
#define FAILURES 2              /* in a row */
#define NEVER 255

mtype = { HELD, RELEASING, ENDED };     /* of the hold, as in core/lease_fsm.c */
mtype = { NOTHING, RENEWED, FAILED, REFUSED };

byte now;

/* At the server. */
bit stands = 1;                 /* the lock, under our token */
byte until = LEASE;

/* The hold. */
mtype state = HELD;
byte valid = LEASE;
byte renew_at = THIRD;
bit renewing;
byte sent;
mtype answer = NOTHING;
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
    :: stands -> until = now + LEASE; answer = RENEWED; failures = 0
    :: !stands -> answer = REFUSED
    :: failures < FAILURES -> failures++; answer = FAILED
    :: stands && failures < FAILURES -> until = now + LEASE; failures++; answer = FAILED
    fi
}

inline take_answer() {
    if
    :: answer == RENEWED ->                     /* model: watchdog/renewed */
        valid = sent + LEASE;
        renew_at = sent + THIRD
    :: answer == FAILED ->                      /* model: watchdog/failed */
#ifdef STOPS
        renew_at = NEVER
#else
        renew_at = now + 1
#endif
    :: answer == REFUSED ->                     /* model: watchdog/refused */
        assert(state != HELD);
        renew_at = NEVER
    fi;
    renewing = 0;
    answer = NOTHING
}

active proctype engine() {
end:
    do
    :: atomic { due -> renewing = 1; sent = now; execute() }    /* model: watchdog/renew */
    :: atomic { answer != NOTHING && renews -> take_answer() }
    :: atomic { answer != NOTHING && !renews -> answer = NOTHING; renewing = 0 }
    od
}

active proctype clock() {
    do
    :: atomic {
        now < TMAX && !due && answer == NOTHING ->
        now++;
        if
        :: stands && now >= until -> stands = 0
        :: else
        fi;
        assert(state != HELD || (stands && now < valid));
        assert(began == NEVER || now <= began + LEASE || !stands)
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
    :: stands = 0                               /* executed */
    :: true                                     /* lost for good */
    fi;
    if
    :: atomic { closed = 1; state = ENDED }     /* model: watchdog/close */
    :: atomic { now >= valid -> state = ENDED }
    fi
}

/* What the child might do; in the library its handles are dead. */
active proctype forked() {
end:
    child;
#ifdef FORK_RENEWS
    do
    :: atomic { now < TMAX && stands -> until = now + LEASE }
    :: now == TMAX -> break
    od
#endif
#ifdef FORK_RELEASES
    stands = 0;
#endif
    skip
}
