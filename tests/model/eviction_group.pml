/* Eviction of a read lock with a lasting holder. eviction.pml explains the ledger and its timers.
 * Two readers and a writer want the lock. A reader's hold can be lasting, and its process can then
 * exit. The server may evict the lock's key, but not the marker.
 *
 * Safety: the writer and a reader never have unexpired local deadlines at the same time.
 *
 * Broken variants that must fail:
 *   -DNO_LASTING  a read lock is listed only while the ledger is active
 *   -DNO_FOLLOW   only a lasting holder updates the entry while the ledger is inactive
 */
#define LEASE 4
#define SHORT_WAIT 2
#define WRITER 2

/* The server. Each array has the time that is left for each client. */
byte stored[3], copied[3];
byte claimed;                   /* an entry without a copy keeps the lock busy for this long */
bit has_evicted, has_ledger;
byte short_wait;

/* The clients. */
byte valid[3];
bit is_lasting[3], has_exited[3], has_claimed[3];

#define any(times) (times[0] || times[1] || times[2])
#define has_lasting_holder (stored[0] && is_lasting[0] || stored[1] && is_lasting[1])
#define is_running(c) (valid[c] && !has_exited[c])

inline open_record() {
    if :: has_evicted && !has_ledger -> has_ledger = 1; short_wait = SHORT_WAIT :: else fi;
    if
    :: has_ledger && !any(stored) -> stored[0] = copied[0]; stored[1] = copied[1]; stored[2] = copied[2]
    :: else
    fi
}

#if defined(NO_LASTING)
#define updates_entry has_ledger
#elif defined(NO_FOLLOW)
#define updates_entry (has_ledger || is_lasting[_pid])
#else
#define updates_entry (has_ledger || is_lasting[_pid] || any(copied))
#endif
#define listed_time(c) (has_ledger || has_lasting_holder -> stored[c] : 0)

inline list() {
    if                                          /* model: eviction_group/follow */
    :: updates_entry -> copied[0] = listed_time(0); copied[1] = listed_time(1); copied[2] = listed_time(2)
    :: else
    fi
}

inline acquire(lasts) {
    open_record();
    if
    :: !short_wait && !claimed && (_pid == WRITER -> !any(stored) : !stored[WRITER]) ->
        stored[_pid] = LEASE; valid[_pid] = LEASE;
        is_lasting[_pid] = lasts; has_exited[_pid] = 0; has_claimed[_pid] = has_ledger; list()
    :: else
    fi;
    assert(!(valid[WRITER] && (valid[0] || valid[1])))
}

active [3] proctype client() {
end:
    do
    :: d_step { !valid[_pid] -> acquire(0) }
    :: d_step { !valid[_pid] && _pid != WRITER -> acquire(1) }
    :: d_step { is_running(_pid) && is_lasting[_pid] -> has_exited[_pid] = 1 }
    :: d_step {                                 /* a claim */
        is_running(_pid) && has_ledger && !has_claimed[_pid] -> open_record();
        has_claimed[_pid] = 1;
        if
        :: stored[_pid] -> list()
        :: !any(stored) && claimed < valid[_pid] -> claimed = valid[_pid]
        :: else
        fi
    }
    :: d_step {                                 /* a renewal */
        is_running(_pid) -> open_record();
        if :: stored[_pid] -> stored[_pid] = LEASE; valid[_pid] = LEASE; list() :: else fi
    }
    :: d_step {                                 /* a release */
        valid[_pid] -> open_record();
        valid[_pid] = 0;
        if :: stored[_pid] -> stored[_pid] = 0; list() :: else fi
    }
    od
}

#define is_due(c) (is_running(c) && has_ledger && !has_claimed[c])
#define count_down(timer) timer = (timer -> timer - 1 : 0)
#define count_all_down(times) count_down(times[0]); count_down(times[1]); count_down(times[2])

active proctype environment() {
    do
    :: d_step { has_evicted = 1; stored[0] = 0; stored[1] = 0; stored[2] = 0 }
    :: d_step {
        !is_due(0) && !is_due(1) && !is_due(2) ->
        count_all_down(stored); count_all_down(copied); count_all_down(valid);
        count_down(claimed); count_down(short_wait)
    }
    od
}
