/* Idempotence: each hold counts once, however requests are retried or delayed. One owner acquires
 * a lock twice, with two hold ids. A request may be lost or delayed until its deadline, or its reply
 * may be lost. The client then retries or cancels.
 *
 * Safety: a hold that was reported as granted stays held until it is released. Once no request is
 * in flight, nothing is held.
 *
 * Broken variants that must fail:
 *   -DCOUNTER     a count replaces the set of hold ids
 *   -DOWNER_ONLY  release checks the owner but not the hold id
 *   -DNO_TOMB     cancel writes no tombstone
 *   -DSHORT_TOMB  the tombstone expires while a request is still in flight
 */
#define N 2                     /* hold ids 0 and 1 */
#ifndef ATTEMPTS
#define ATTEMPTS 2              /* of each acquire */
#endif
#define REPEATS 2               /* of each release that got no reply */
#define bit_of(id) (1 << id)

/* At the server. */
byte held;                      /* set of ids */
byte count;                     /* COUNTER */
byte tombstoned;                /* set of ids with a tombstone */

/* In flight. */
byte attempts[N];               /* requests to acquire, by number: bit 0 the first */
byte releases[N];               /* release requests that timed out */

/* The client. */
byte granted;                   /* ids reported as granted and not yet released */
byte finished;

#ifdef COUNTER
#define is_held(id) (count > 0)
#define nothing_held (count == 0)
#else
#define is_held(id) ((held & bit_of(id)) != 0)
#define nothing_held (held == 0)
#endif

#ifdef SHORT_TOMB
#define may_end(id) true
#else
#define may_end(id) (attempts[id] == 0)
#endif

inline acquire(id, got) {
    got = 0;
    if
#ifndef COUNTER
    :: is_held(id) -> got = 1                   /* model: exactly_once/known-id */
#endif
    :: (tombstoned & bit_of(id)) != 0           /* model: exactly_once/tombstoned */
    :: else ->
        held = held | bit_of(id);               /* model: exactly_once/new-id */
        count++;
        got = 1
    fi
}

inline release(id, tomb) {
    if
    :: is_held(id) -> held = held & ~bit_of(id); count-- /* model: exactly_once/by-id */
#ifdef OWNER_ONLY
    :: !is_held(id) -> held = 0                 /* only the owner matches */
#endif
    :: else
    fi;
#ifndef NO_TOMB
    if
    :: tomb -> tombstoned = tombstoned | bit_of(id) /* model: exactly_once/tombstone */
    :: else
    fi;
#endif
    assert((granted & 1) == 0 || is_held(0));
    assert((granted & 2) == 0 || is_held(1))
}

/* Delivers or expires delayed requests. A tombstone expires after the last of them. */
active proctype network() {
    byte id, got;

end:
    do
    :: atomic {
        select(id : 0 .. N - 1);
        if
        :: attempts[id] != 0 ->
            if
            :: attempts[id] = attempts[id] & (attempts[id] - 1); acquire(id, got)
            :: attempts[id] = 0                 /* model: exactly_once/late */
            fi
        :: releases[id] != 0 -> releases[id]--; release(id, 0)
        :: (tombstoned & finished & bit_of(id)) != 0 && may_end(id) -> tombstoned = tombstoned & ~bit_of(id)
        :: else
        fi;
        id = 0; got = 0
    }
    od
}

proctype user(byte id) {
    byte n, got;
    bit no_reply;

    do                                          /* model: exactly_once/attempt */
    :: n < ATTEMPTS ->
        n++;
        if
        :: atomic { acquire(id, got); if :: got -> granted = granted | bit_of(id) :: else fi };
           break
        :: atomic { acquire(id, got); no_reply = 1 }
        :: atomic { attempts[id] = attempts[id] | (1 << (n - 1)); no_reply = 1 }
        fi
    :: n > 0 -> got = 0; break                  /* cancel */
    od;
    /* Release or cancel, and retry until there is a reply. */
    granted = granted & ~bit_of(id);
    n = 0;
    do                                          /* model: exactly_once/cancel */
    :: n < REPEATS -> n++; releases[id]++
    :: atomic { release(id, no_reply) }; break
    od;
    atomic { finished = finished | bit_of(id); n = 0; got = 0; no_reply = 0 }
}

init {
    atomic {
        run user(0);
        run user(1)
    };
    /* Everything has arrived. */
    atomic {
        finished == 3 && attempts[0] == 0 && attempts[1] == 0 && releases[0] == 0 &&
        releases[1] == 0 -> assert(nothing_held)
    }
}
