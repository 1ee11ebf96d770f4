/* The switchover proof: a recovery ends when the old primary, still the same process, has become a
 * replica of the new one by a partial resynchronization. Three servers, two clients, one lock, two
 * failovers, and any number of restarts and flushes. Server 0 is the first primary, and the witness.
 * As failover.pml shows, clients use a replaced primary for at most MARGIN. Timers count down, so
 * time is unbounded.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time.
 *
 * Broken variants that must fail:
 *   -DFULL_SYNC     it is enough that the old primary has become a replica
 *   -DNO_RUN_ID     the old primary may have restarted from a file
 *   -DANY_EPOCH     another primary may have come between
 *   -DFORGET_WAIT   the old primary was itself recovering
 *   -DKEEP_WITNESS  a reclaim has discarded a hold that only the recovery protects
 * -DREACH must fail too: it shows that a grant can follow a proof.
 */
#define LEASE 3
#define MARGIN 2
#define count_down(timer) timer = (timer -> timer - 1 : 0)

#ifndef FULL_SYNC
#define FULL_SYNC 0
#endif
#ifndef NO_RUN_ID
#define NO_RUN_ID 0
#endif
#ifndef ANY_EPOCH
#define ANY_EPOCH 0
#endif
#ifndef FORGET_WAIT
#define FORGET_WAIT 0
#endif
#ifndef KEEP_WITNESS
#define KEEP_WITNESS 0
#endif

/* Servers. The lock exists while its ttl is positive. */
byte ttl[3], holder[3], wait[3], usable[3];
bit is_replica[3];
bit changed[3];         /* the next script finds another replication ID than the marker's */
bit behind[3];          /* server 0 has writes that this server lacks */
bit stale_marker[3];    /* the marker does not name the process and the ID of server 0 */
bit has_witness[3];     /* in the marker */
bit reclaimed[3];       /* in this recovery */
bit proven[3];          /* some client may have read INFO that proves the switchover, at any time */
bit restarted, switched_over;
byte current, epoch;

/* Clients. */
byte valid[2];          /* time until the local deadline */

#define serves(s) (!is_replica[s] && (s == current || usable[s]))
#define holds(s, c) (ttl[s] && holder[s] == c)

inline wrote(s) { behind[1] = behind[1] || s == 0; behind[2] = behind[2] || s == 0 }

inline grant(s, c) {
    ttl[s] = LEASE; holder[s] = c; valid[c] = LEASE; wrote(s);
    assert(!(valid[0] && valid[1]))
}

inline request(s, c) {
    if
    :: changed[s] ->
        has_witness[s] = s && !stale_marker[s] &&
                         (epoch == 1 || ANY_EPOCH) &&       /* model: switchover/successor */
                         (!wait[s] || FORGET_WAIT);         /* model: switchover/unfinished */
        wait[s] = LEASE + MARGIN; changed[s] = 0; reclaimed[s] = 0; wrote(s)
    :: else
    fi;
    if
    :: wait[s] && has_witness[s] && proven[s] ->            /* model: switchover/end */
        wait[s] = 0;
#ifdef REACH
        switched_over = 1
#endif
    :: true
    fi;
    if
    :: !valid[c] && !wait[s] && !ttl[s] -> assert(!switched_over); grant(s, c)
    :: valid[c] && !wait[s] && holds(s, c) -> grant(s, c)
    :: valid[c] && wait[s] && wait[s] <= LEASE -> reclaimed[s] = 1; grant(s, c)
    /* The first reclaim is from another process of the same owner, which then releases its hold. */
    :: valid[c] && wait[s] && wait[s] <= LEASE && holds(s, c) && !reclaimed[s] ->
        has_witness[s] = has_witness[s] && KEEP_WITNESS;    /* model: switchover/reclaim */
        ttl[s] = 0; holder[s] = 0; wrote(s)
    :: valid[c] && holds(s, c) -> valid[c] = 0; ttl[s] = 0; holder[s] = 0; wrote(s)
    :: true
    fi
}

inline copy(r) {
    d_step {
        !is_replica[0] && is_replica[r] ->
        ttl[r] = ttl[0]; holder[r] = holder[0]; wait[r] = wait[0];
        behind[r] = 0; stale_marker[r] = changed[0]
    }
}

inline promote(s) {
    d_step {
        epoch < 2 && is_replica[s] ->
        epoch++; usable[current] = MARGIN; current = s; is_replica[s] = 0; changed[s] = 1
    }
}

/* After a restart from a file, server 0 may lack the writes that would force a full
 * resynchronization. model: switchover/proof */
inline follow(s) {
    d_step {
        !is_replica[0] && !is_replica[s] ->
        is_replica[0] = 1; proven[s] = (restarted -> NO_RUN_ID : !behind[s] || FULL_SYNC)
    }
}

/* A restart or a flush. After a flush, the same process can be a witness. */
inline lose(s, is_restart) {
    d_step {
        ttl[s] = 0; holder[s] = 0; wait[s] = 0; changed[s] = !is_replica[s]; wrote(s);
        stale_marker[s] = 1; has_witness[s] = 0; restarted = restarted || s == 0 && is_restart
    }
}

#define EVENTS_OF(s) \
    :: atomic { serves(s) -> request(s, 0) } \
    :: atomic { serves(s) -> request(s, 1) } \
    :: lose(s, 0) \
    :: lose(s, 1)

active proctype world() {
    byte i;

    d_step { is_replica[1] = 1; is_replica[2] = 1 };
    do
    EVENTS_OF(0) EVENTS_OF(1) EVENTS_OF(2)
    :: copy(1) :: copy(2) :: promote(1) :: promote(2) :: follow(1) :: follow(2)
    :: d_step {
        for (i : 0 .. 2) {
            count_down(ttl[i]); count_down(wait[i]); count_down(usable[i]);
            holder[i] = (ttl[i] -> holder[i] : 0); reclaimed[i] = reclaimed[i] && wait[i]
        };
        count_down(valid[0]); count_down(valid[1]); i = 0
    }
    od
}
