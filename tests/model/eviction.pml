/* Eviction: the ledger, and the short wait while it is incomplete. Each of two clients may hold the
 * one lock. The server may evict the lock's key, and also the marker with the ledger. Timers count
 * down, so time is unbounded. A holder calls in at every tick, unless it has a lasting lock and its
 * process has exited. Requests are atomic, and each checks the server's memory. The guarantees
 * exclude an eviction between two cached checks, and the loss of the marker if no process is left
 * to claim the lock.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time. A lock that nobody
 * holds is not refused. A renewal succeeds if the ledger has a copy of the lock.
 *
 * Broken variants that must fail:
 *   -DNO_LEDGER    recovery_period=0
 *   -DNO_WAIT      an eviction starts no short wait, although the ledger is incomplete
 *   -DNO_CLAIM     holders do not list the locks that they had before the ledger started
 *   -DNO_RELIST    a renewal does not update the ledger
 *   -DNO_UNLIST    a release leaves its entry behind
 *   -DNO_LASTING   a lasting lock is listed only while the ledger is active
 *   -DNO_RESTORE   an evicted key is not written back
 *   -DEARLY_END    the ledger ends although a listed lock has no key
 *   -DEARLY_PRUNE  an entry without a key is removed while the ledger is active
 */
#define LEASE 5
#define SHORT_WAIT 2
#define NOBODY 2

/* The server. A record exists while its ttl is positive, and an entry while listed is. */
byte ttl, holder = NOBODY, listed;
byte copied = NOBODY;           /* the holder in the entry's copy; NOBODY after a claim */
bit is_short, has_evicted, has_ledger;
byte incomplete;                /* time until the holders have listed their locks */
byte short_wait;

/* The clients. */
byte valid[2];                  /* time until the local deadline */
bit has_called[2];              /* since the last tick */
bit is_lasting, has_exited;     /* about the current holder */
bit has_lost_marker;            /* since the current holder was last listed */

#define is_stored(c) (ttl && holder == c)

inline detect() {                               /* model: eviction/detect */
#ifndef NO_LEDGER
    if :: (is_short || has_evicted) && !has_ledger -> has_ledger = 1; incomplete = SHORT_WAIT :: else fi;
#endif
#ifndef NO_WAIT
    if :: has_evicted -> short_wait = incomplete :: else fi;
#endif
    has_evicted = 0;
#ifdef EARLY_PRUNE
    if :: !ttl -> listed = 0 :: else fi
#else
    if :: !has_ledger && !ttl -> listed = 0 :: else fi /* model: eviction/prune */
#endif
}

inline restore() {                              /* model: eviction/restore */
#ifndef NO_RESTORE
    if :: has_ledger && listed && !ttl && copied != NOBODY -> ttl = listed; holder = copied :: else fi;
#endif
    skip
}

inline list() {                                 /* model: eviction/list */
#ifdef NO_LASTING
    listed = (has_ledger -> ttl : 0);
#else
    listed = (has_ledger || is_lasting -> ttl : 0);
#endif
    copied = holder; has_lost_marker = 0
}

inline acquire(lasts) {
    detect(); restore();
    if                                          /* model: eviction/check */
    :: !short_wait && !ttl && !(has_ledger && listed) ->
        holder = _pid; ttl = LEASE; valid[_pid] = LEASE; is_lasting = lasts; has_exited = 0; list()
    :: else
    fi;
    assert(!(valid[0] && valid[1]))
}

#define is_running(c) (valid[c] && !has_exited)

active [2] proctype client() {
end:
    do
    :: d_step { !valid[_pid] -> acquire(0) }
    :: d_step { !valid[_pid] -> acquire(1) }
    :: d_step { is_running(_pid) && is_lasting && !has_lost_marker -> has_exited = 1 }
    :: d_step {
        is_running(_pid) -> detect(); restore();
        has_called[_pid] = 1;
#ifndef NO_CLAIM
        if
        :: has_ledger && is_stored(_pid) -> list()
        :: has_ledger && !ttl && !listed ->     /* model: eviction/claim */
            listed = valid[_pid]; copied = NOBODY; has_lost_marker = 0
        :: else
        fi
#endif
    }
    :: d_step {
        is_running(_pid) -> detect(); restore();
        if
        :: is_stored(_pid) ->
            ttl = LEASE; valid[_pid] = LEASE;
#if !defined(NO_RELIST) && !defined(NO_CLAIM)
            list()
#endif
        :: else -> assert(!(listed && copied == _pid))
        fi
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
#define is_due(c) (is_running(c) && !has_called[c] && (!has_ledger || incomplete))
#define count_down(timer) timer = (timer -> timer - 1 : 0)

#ifdef EARLY_END
#define has_all_keys true
#else
#define has_all_keys (ttl || !listed)
#endif

active proctype environment() {
    do
    :: d_step { is_short = !is_short }
    :: d_step { has_evicted = 1; ttl = 0; holder = NOBODY }
    :: d_step {
        !(has_exited && (valid[0] || valid[1])) ->
        has_evicted = 1; has_ledger = 0; listed = 0; incomplete = 0; short_wait = 0;
        has_lost_marker = 1
    }
    :: d_step {                                 /* model: eviction/end */
        has_ledger && !incomplete && !is_short && !has_evicted && has_all_keys ->
        has_ledger = 0; listed = (is_lasting -> listed : 0)
    }
    :: d_step {
        !is_due(0) && !is_due(1) ->
        count_down(ttl); count_down(listed); count_down(incomplete); count_down(short_wait);
        count_down(valid[0]); count_down(valid[1]); has_called[0] = 0; has_called[1] = 0
    }
    od
}
