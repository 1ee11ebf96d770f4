/* Eviction: the ledger, and the short wait while it is incomplete. Each of two clients may hold the
 * one lock. The server may evict the lock's key, and also the marker with the ledger. Timers count
 * down, so time is unbounded. A holder calls in at every tick. Requests are atomic, and each checks
 * the server's memory: the guarantees exclude an eviction between two cached checks.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time. A lock that nobody
 * holds is not refused.
 *
 * Broken variants that must fail:
 *   -DNO_LEDGER    recovery_period=0
 *   -DNO_WAIT      an eviction starts no short wait, although the ledger is incomplete
 *   -DNO_CLAIM     holders do not list the locks that they had before the ledger started
 *   -DNO_RELIST    a renewal does not update the ledger
 *   -DNO_UNLIST    a release leaves its entry behind
 */
#define LEASE 5
#define SHORT_WAIT 2
#define NOBODY 2

/* The server. A record exists while its ttl is positive, and an entry while listed is. */
byte ttl, holder = NOBODY, listed;
bit is_short, has_evicted, has_ledger;
byte incomplete;                /* time until the holders have listed their locks */
byte short_wait;

/* The clients. */
byte valid[2];                  /* time until the local deadline */
bit has_called[2];              /* since the last tick */

#define is_stored(c) (ttl && holder == c)

inline detect() {                               /* model: eviction/detect */
#ifndef NO_LEDGER
    if :: (is_short || has_evicted) && !has_ledger -> has_ledger = 1; incomplete = SHORT_WAIT :: else fi;
#endif
#ifndef NO_WAIT
    if :: has_evicted -> short_wait = incomplete :: else fi;
#endif
    has_evicted = 0
}

inline list(length) {                           /* model: eviction/list */
    listed = (has_ledger -> length : 0)
}

active [2] proctype client() {
end:
    do
    :: d_step {
        !valid[_pid] -> detect();
        if                                      /* model: eviction/check */
        :: !short_wait && !ttl && !listed ->
            holder = _pid; ttl = LEASE; valid[_pid] = LEASE; list(LEASE)
        :: else
        fi;
        assert(!(valid[0] && valid[1]))
    }
    :: d_step {
        valid[_pid] -> detect();                /* model: eviction/claim */
        has_called[_pid] = 1;
#ifndef NO_CLAIM
        list(valid[_pid])
#endif
    }
    :: d_step {
        valid[_pid] && is_stored(_pid) -> detect();
        ttl = LEASE; valid[_pid] = LEASE;
#if !defined(NO_RELIST) && !defined(NO_CLAIM)
        list(LEASE)
#endif
    }
    :: d_step {
        valid[_pid] -> valid[_pid] = 0;         /* model: eviction/release */
        ttl = 0; holder = NOBODY;
#ifndef NO_UNLIST
        listed = 0;
#endif
        assert(!listed)
    }
    od
}

/* A holder claims its lock once for each ledger, so later call-ins do not repair an entry. */
#define is_due(c) (valid[c] && !has_called[c] && (!has_ledger || incomplete))
#define count_down(timer) timer = (timer -> timer - 1 : 0)

active proctype environment() {
    do
    :: d_step { is_short = 1 }
    :: d_step { has_evicted = 1; ttl = 0; holder = NOBODY }
    :: d_step { has_evicted = 1; has_ledger = 0; listed = 0; incomplete = 0; short_wait = 0 }
    :: d_step {
        !is_due(0) && !is_due(1) ->
        count_down(ttl); count_down(listed); count_down(incomplete); count_down(short_wait);
        count_down(valid[0]); count_down(valid[1]); has_called[0] = 0; has_called[1] = 0
    }
    od
}
