/* The default settings behind one address: the short wait, and the recovery period that it becomes
 * on evidence of a lost lock. Each of two clients may hold the one lock. The server may return to
 * a snapshot or lose everything, twice. Timers count down, so time is unbounded. A holder calls in
 * at every tick, and the short wait lasts longer than that. Requests are atomic.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time.
 *
 * Broken variants that must fail:
 *   -DNO_WAIT       recovery_period=0
 *   -DFROZEN        a holder can miss its call-ins; the guarantees exclude that
 *   -DNO_EVIDENCE   a claim that finds its lock missing starts no recovery period
 *   -DNO_RECLAIM    a holder does not restore its lock, although its lease outlasts the period
 *   -DOLD_EXPIRY    a claim accepts a record whose last renewal was lost
 *   -DOLD_CHECK     an acquire trusts a check from before the data loss
 */
#define LEASE 6
#define PERIOD 3
#ifdef NO_WAIT
#define SHORT_WAIT 0
#else
#define SHORT_WAIT 2
#endif
#define NOBODY 2

/* The server. A record exists while its ttl is positive. */
byte ttl, holder = NOBODY, saved_ttl, saved_holder = NOBODY;
byte short_wait, period, n_losses;
bit changed;                    /* the marker is missing or has another replication ID */

/* The clients. */
byte valid[2];                  /* time until the local deadline */
bit has_called[2];              /* since the last tick */

#define is_stored(c) (ttl && holder == c)

inline detect() {                               /* model: short_wait/start */
    if
    :: changed && period -> changed = 0; period = PERIOD
    :: changed && !period -> changed = 0; short_wait = SHORT_WAIT
    :: else
    fi
}

inline escalate() {                             /* model: short_wait/escalate */
#ifndef NO_EVIDENCE
    period = PERIOD; short_wait = 0
#else
    skip
#endif
}

inline reclaim(c, length) {
#ifndef NO_RECLAIM
    holder = c; ttl = length; valid[c] = length
#else
    skip
#endif
}

inline claim(c) {                               /* model: short_wait/claim */
    if
    :: short_wait && !is_stored(c) -> escalate()
#ifndef OLD_EXPIRY
    :: short_wait && is_stored(c) && ttl < valid[c] -> ttl = valid[c]
#endif
    :: else
    fi
}

active [2] proctype client() {
end:
    do
    :: d_step {
        !valid[_pid] ->                         /* model: short_wait/acquire */
#ifndef OLD_CHECK
        detect();
#endif
        if
        :: !short_wait && !period && !ttl -> holder = _pid; ttl = LEASE; valid[_pid] = LEASE
        :: else
        fi;
        assert(!(valid[0] && valid[1]))
    }
    :: d_step {
        valid[_pid] -> detect();                /* model: short_wait/call-in */
        has_called[_pid] = 1;
        claim(_pid);
        if :: period -> reclaim(_pid, valid[_pid]) :: else fi
    }
    :: d_step {
        valid[_pid] -> detect();                /* model: short_wait/renew */
        if :: short_wait && !is_stored(_pid) -> escalate() :: else fi;
        if
        :: period -> reclaim(_pid, LEASE)
        :: !period && is_stored(_pid) -> ttl = LEASE; valid[_pid] = LEASE
        :: !period && !is_stored(_pid) -> valid[_pid] = 0
        fi
    }
    :: d_step {
        valid[_pid] -> valid[_pid] = 0;
        if :: is_stored(_pid) -> ttl = 0; holder = NOBODY :: else fi
    }
    od
}

#ifdef FROZEN
#define is_due(c) 0
#else
#define is_due(c) (valid[c] && !has_called[c])
#endif
#define count_down(timer) timer = (timer -> timer - 1 : 0)

active proctype environment() {
    do
    :: d_step { saved_ttl = ttl; saved_holder = holder }
    :: d_step { n_losses < 2 -> n_losses++; changed = 1; ttl = saved_ttl; holder = saved_holder }
    :: d_step {
        n_losses < 2 -> n_losses++; changed = 1; ttl = 0; holder = NOBODY; short_wait = 0; period = 0
    }
    :: d_step {
        !is_due(0) && !is_due(1) ->
        count_down(ttl); count_down(saved_ttl); count_down(short_wait); count_down(period);
        count_down(valid[0]); count_down(valid[1]); has_called[0] = 0; has_called[1] = 0
    }
    od
}
