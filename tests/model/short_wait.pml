/* The default settings behind one address: the short wait, and the recovery period that it becomes
 * on evidence of a lost lock. Each of two clients may hold the one lock. The server may return to
 * a snapshot, lose everything, restart cleanly, or evict its marker and the lock, twice. Timers count down, so time is unbounded. A holder calls in
 * at every tick, and the short wait lasts longer than that. Requests are atomic.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time. A recovery period
 * starts only if a hold was lost, or was evicted together with a restart.
 *
 * Further settings that must pass:
 *   -DFROZEN -DWITNESS   a holder misses its call-ins, but one of another lost lock calls in
 *   -DSLOW               a holder needs longer than the short wait to log in or to claim
 *
 * Broken variants that must fail:
 *   -DNO_WAIT       recovery_period=0
 *   -DFROZEN        a holder can miss its call-ins; the guarantees exclude that
 *   -DNO_EVIDENCE   a claim that finds its lock missing starts no recovery period
 *   -DNO_RECLAIM    a holder does not restore its lock, although its lease outlasts the period
 *   -DOLD_EXPIRY    a claim accepts a record whose last renewal was lost
 *   -DOLD_CHECK     an acquire trusts a check from before the data loss
 *   -DLIFETIME      any restart in the server's past turns an eviction into a data loss
 *   -DLATE_RENEWAL  a renewal that runs after its own release counts as evidence
 *   -DFIXED_PERIOD  with WITNESS: the period ignores the witness's lease
 *   -DNO_PROLONG    with SLOW: announcements do not keep the short wait running
 */
#define LEASE 6
#if defined(WITNESS) && !defined(FIXED_PERIOD)
#define PERIOD LEASE                            /* model: short_wait/longest */
#elif defined(SLOW)
#define PERIOD 5                                /* still much longer than a login */
#else
#define PERIOD 3
#endif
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
byte history;                   /* the part of the stamp that a restart or a flush changes */
bit has_evicted;

/* The clients. */
byte valid[2];                  /* time until the local deadline */
bit has_called[2];              /* since the last tick */
byte seen[2];                   /* the history in the client's stamp */
byte delay[2];                  /* with SLOW: ticks until the client's claim arrives */
bit lost[2];                    /* for the assertion: the server has lost this client's hold */
bit witness_due;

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

inline judge(c) {                               /* model: short_wait/stamp */
    if
#ifdef LIFETIME
    :: has_evicted && !history -> holder = c; ttl = valid[c]
#else
    :: has_evicted && seen[c] == history -> holder = c; ttl = valid[c]
#endif
    :: else -> assert(lost[c] || (has_evicted && seen[c] != history)); escalate()
    fi
}

inline settle(c) {
    if :: !short_wait && !period -> seen[c] = history :: else fi
}

inline lose(is_loss) {
    n_losses++; changed = 1; history++; witness_due = is_loss;
    lost[0] = lost[0] || (is_loss && valid[0]); lost[1] = lost[1] || (is_loss && valid[1]);
#ifdef SLOW
    delay[0] = SHORT_WAIT + 1; delay[1] = SHORT_WAIT + 1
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
    :: short_wait && !is_stored(c) -> judge(c)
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
        :: !short_wait && !period && !ttl -> holder = _pid; ttl = LEASE; valid[_pid] = LEASE;
           lost[_pid] = 0; delay[_pid] = 0; settle(_pid)
        :: else
        fi;
        assert(!(valid[0] && valid[1]))
    }
    :: d_step {
        valid[_pid] && delay[_pid] ->           /* model: short_wait/probe, short_wait/prolong */
        has_called[_pid] = 1;
#ifndef NO_PROLONG
        if :: short_wait -> short_wait = SHORT_WAIT :: else fi
#endif
    }
#ifdef LATE_RENEWAL
    :: d_step { !valid[_pid] && short_wait && !is_stored(_pid) -> judge(_pid) }
#endif
    :: d_step {
        valid[_pid] && !delay[_pid] ->          /* model: short_wait/call-in */
        detect();
        has_called[_pid] = 1;
        claim(_pid);
        settle(_pid);
        if :: period -> reclaim(_pid, valid[_pid]) :: else fi
    }
    :: d_step {
        valid[_pid] && !delay[_pid] ->          /* model: short_wait/renew */
        detect();
        if :: short_wait && !is_stored(_pid) -> judge(_pid) :: else fi;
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
#ifdef WITNESS
#define may_tick (!witness_due)
#else
#define may_tick (!is_due(0) && !is_due(1))
#endif
#define count_down(timer) timer = (timer -> timer - 1 : 0)

active proctype environment() {
    do
    :: d_step { saved_ttl = ttl; saved_holder = holder }
    :: d_step { n_losses < 2 -> lose(1); ttl = saved_ttl; holder = saved_holder }
    :: d_step { n_losses < 2 -> lose(1); ttl = 0; holder = NOBODY; short_wait = 0; period = 0 }
#ifdef WITNESS
    :: d_step { witness_due -> witness_due = 0; detect(); escalate() }
#else
    :: d_step { n_losses < 2 -> lose(0) }
    :: d_step {
        n_losses < 2 -> n_losses++; changed = 1; has_evicted = 1;
        ttl = 0; holder = NOBODY; short_wait = 0; period = 0
    }
#endif
    :: d_step {
        may_tick ->
        count_down(delay[0]); count_down(delay[1]);
        count_down(ttl); count_down(saved_ttl); count_down(short_wait); count_down(period);
        count_down(valid[0]); count_down(valid[1]); has_called[0] = 0; has_called[1] = 0
    }
    od
}
