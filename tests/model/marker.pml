/* The copies of a cluster node's recovery marker, while resharding moves them away and back. One
 * shard, TAGS hash tags, and a lock whose slot stays. The shard may be flushed and may fail over.
 * recovery.pml and switchover.pml cover the lock itself; here a timer stands for the lost leases.
 *
 * Safety: the node grants nothing while a lease that it has lost may still run.
 *
 * The documented exceptions are left out: while a recovery or a long lease runs, a current copy
 * stays among the first. The replica has been running, and has counted the flush and the imports.
 *
 * Broken variants that must fail:
 *   -DANY_AUTHOR      the copy of another node or of the previous primary counts as the node's own
 *   -DFIRST_OWN       the node's first own copy counts, and not its newest
 *   -DNEWEST_OF_ANY   after a promotion, a newer copy of another node hides the previous primary's
 *   -DAMEND_FIRST     a reclaim removes the witness only from the first copy
 *   -DNO_FLUSH_CHECK  a copy that was away during a flush counts
 *   -DANY_WITNESS     such a copy of the previous primary names a witness
 *   -DALL_LEAVE       all current copies may leave a recovering node: a documented exception
 */
#define TAGS 3
#define COPIES 2
#define SHORT 1                 /* the periods, and thus the leases, of two clients */
#define LONG 2
#define NOBODY 0                /* authors; the shard's primaries follow */
#define OTHER_NODE 1
#define max(a, b) ((a) > (b) -> (a) : (b))
#define count_down(timer) timer = (timer -> timer - 1 : 0)

/* Spin defines each -D option as 1. */
#ifndef ANY_AUTHOR
#define ANY_AUTHOR 0
#endif
#ifndef FIRST_OWN
#define FIRST_OWN 0
#endif
#ifndef NEWEST_OF_ANY
#define NEWEST_OF_ANY 0
#endif
#ifndef AMEND_FIRST
#define AMEND_FIRST 0
#endif
#ifndef NO_FLUSH_CHECK
#define NO_FLUSH_CHECK 0
#endif
#ifndef ANY_WITNESS
#define ANY_WITNESS 0
#endif
#ifndef ALL_LEAVE
#define ALL_LEAVE 0
#endif

typedef Copy {
    byte author, saved, wait, period;
    bit witness;
    bit flushed, imported       /* the node's counts have risen since the copy was saved */
};

Copy copies[TAGS], marker;      /* marker: as the last script has saved it */
bit away[TAGS];
byte primary = 2, clock, n_moves;
bit is_lossless, was_flushed, has_imported;
byte granted, lost;             /* time until the granted and the lost leases end */
hidden byte nth, chosen;        /* hidden names must differ from those in pan.c, such as t */

#define n_before(nth) ((nth > 0 && !away[0]) + (nth > 1 && !away[1]))
#define is_listed(nth) (!away[nth] && n_before(nth) < COPIES)
#define any_tag(test) (test(0) || test(1) || test(2))
#define is_listed_own(nth) (is_listed(nth) && copies[nth].author == primary)
#define is_current(nth) (is_listed(nth) && copies[nth].author && copies[nth].saved == marker.saved)
#define is_previous(copy) (copy.author > OTHER_NODE && copy.author == primary - 1)
#define rank(nth) (copies[nth].author == primary -> 2 : is_previous(copies[nth]) && !NEWEST_OF_ANY)
#define is_newer(nth) (copies[nth].saved > copies[chosen].saved && !(FIRST_OWN && rank(nth) == 2))

inline assign(to, from) {
    to.author = from.author; to.saved = from.saved; to.wait = from.wait; to.period = from.period;
    to.witness = from.witness; to.flushed = from.flushed; to.imported = from.imported
}

inline clear(copy) {
    copy.author = NOBODY; copy.saved = 0; copy.wait = 0; copy.period = 0;
    copy.witness = 0; copy.flushed = 0; copy.imported = 0
}

inline load() {                                 /* model: marker/choose */
    chosen = TAGS;
    for (nth : 0 .. TAGS - 1) {
        if
        :: (any_tag(is_listed_own) -> is_listed(nth) : !away[nth]) &&
           (chosen == TAGS || rank(nth) > rank(chosen) || rank(nth) == rank(chosen) && is_newer(nth)) ->
            chosen = nth
        :: else
        fi
    };
    assign(marker, copies[chosen])
}

inline stamp() { clock++; marker.saved = clock }

inline save(n_copies) {                         /* model: marker/save */
    for (nth : 0 .. TAGS - 1) {
        if
        :: !away[nth] && n_before(nth) < n_copies -> assign(copies[nth], marker)
        :: else
        fi
    };
    nth = 0
}

inline request(client_period) {
    load();
    if
    :: (ANY_AUTHOR -> marker.author == NOBODY : marker.author != primary) ||
       marker.flushed && marker.imported && !NO_FLUSH_CHECK ->      /* model: marker/flush */
        marker.witness = is_previous(marker) && !marker.wait &&     /* model: marker/witness */
                         (ANY_WITNESS || !(was_flushed && has_imported));
        marker.wait = max(marker.wait, max(marker.period, client_period))
    :: else
    fi;
    if
    :: marker.author != primary || marker.imported || marker.period < client_period -> stamp()
    :: else
    fi;
    marker.author = primary; marker.flushed = 0; marker.imported = 0;
    marker.period = max(marker.period, client_period);
    save(COPIES);
    assert(marker.wait || !lost);
    granted = (marker.wait -> granted : max(granted, client_period))
}

inline move(tag) {
    away[tag] = !away[tag];
    if
    :: !any_tag(is_listed) || (marker.wait || max(granted, lost) == LONG) && marker.author &&
                              !any_tag(is_current) && !ALL_LEAVE ->
        away[tag] = !away[tag]
    :: else ->
        n_moves++;
        for (nth : 0 .. TAGS - 1) { copies[nth].imported = copies[nth].imported || !away[tag] };
        has_imported = has_imported || !away[tag]
    fi;
    nth = 0
}

active [TAGS] proctype slot() {
end:
    do
    :: d_step { n_moves < MOVES -> move(_pid) }
    :: d_step {
        away[_pid] && copies[_pid].author != OTHER_NODE ->
        clear(copies[_pid]);
        clock++; copies[_pid].author = OTHER_NODE; copies[_pid].saved = clock
    }
    od
}

active proctype shard() {
    do
    :: d_step { request(SHORT) }
    :: d_step { request(LONG) }
    :: d_step {                 /* a reclaim discards a hold, which only the recovery protects */
        request(SHORT);
        if
        :: marker.wait && marker.witness ->
            lost = max(lost, granted); marker.witness = 0;
            if
            :: AMEND_FIRST -> save(1)
            :: else -> stamp(); save(COPIES)
            fi
        :: else
        fi;
        nth = 0
    }
    :: d_step {                 /* the switchover proof */
        is_lossless -> request(SHORT);
        if
        :: marker.wait && marker.witness -> marker.wait = 0; stamp(); save(COPIES)
        :: else
        fi;
        nth = 0
    }
    :: d_step {                 /* a flush also erases the record of the long period */
        !was_flushed && max(granted, lost) < LONG -> was_flushed = 1;
        lost = max(lost, granted); clear(marker);
        for (nth : 0 .. TAGS - 1) {
            if
            :: away[nth] -> copies[nth].flushed = 1
            :: else -> clear(copies[nth])
            fi
        };
        nth = 0
    }
    :: d_step { primary == 2 -> primary++; lost = max(lost, granted) }
    :: d_step { primary == 2 -> primary++; is_lossless = 1 }
    :: d_step {
        for (nth : 0 .. TAGS - 1) { count_down(copies[nth].wait) };
        count_down(marker.wait); count_down(granted); count_down(lost)
    }
    od
}
