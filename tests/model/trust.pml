/* An address passes from one server process to another, without a failover. The old process keeps
 * serving its connections. The new one has been running for a long time, and has no data. Two
 * clients share one lock, and either may be paused for any time. Timers count down, so time is
 * unbounded. failover.pml covers failovers and restarts.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time.
 *
 * Sentinel: a majority of the sentinels names the new process at any later time. A client trusts the
 * named process for MARGIN after a poll, and a recovery counts from when it was first named.
 * Until they know a run id after a failover, their votes count for the promoted process, number 0.
 * -DDNS: a client trusts the process that a lookup leads to for MARGIN, and a recovery counts from
 * the first request.
 * -DCLUSTER: the processes are nodes of two clusters, and the second one grants at once. A client
 * trusts the cluster whose node ids it knows. Most hosts of the URL pass to the second cluster only
 * when the first has ended. A client that sees this changes clusters after a recovery period.
 *
 * Broken variants that must fail:
 *   -DBY_ADDRESS     a poll confirms any process that the client has reached at the address
 *   -DANY_SUCCESSOR  it does so only while the sentinels know no run id
 *   -DFROM_SWITCH    the recovery of the first process with a known run id counts from the failover
 *   -DEARLY_START    a release starts the recovery of a process that has not been named
 *   -DUPTIME         the recovery counts from the start of the process
 *   -DNO_EXPIRY      a proof lasts until the next one, which a paused client does not get
 *   -DANY_MEMBER     a handshake accepts a node of any cluster
 *   -DANY_MAP        a client adopts the slot map of any node
 *   -DANY_SEED       one host of the URL is enough to make the cluster count as rebuilt
 *   -DNO_WAIT        a client uses a rebuilt cluster at once
 */
#define LEASE 2
#define MARGIN 2
#define count_down(timer) timer = (timer -> timer - 1 : 0)

bit at_address;                 /* the process that a new connection reaches */
bit named;                      /* by the sentinels, or by most hosts of a cluster's URL */
bit knows_run_id;
byte named_age;

/* Servers. The lock exists while its ttl is positive. */
byte ttl[2], holder[2], wait[2];
bit has_marker[2];

/* Clients. */
bit connected[2], trusted[2];
byte confirmed[2], known_age[2];
byte valid[2];                  /* time until the local deadline */

#ifdef BY_ADDRESS
#define is_confirmed(c) (confirmed[c])
#else
#define is_confirmed(c) (confirmed[c] && trusted[c] == connected[c])
#endif

inline grant(s, c) {
    ttl[s] = LEASE; holder[s] = c; valid[c] = LEASE;
    assert(!(valid[0] && valid[1]))
}

inline request(s, c) {
    if
    :: !has_marker[s] -> has_marker[s] = 1; wait[s] = LEASE + MARGIN - known_age[c]
    :: else
    fi;
    if
    :: !valid[c] && !wait[s] && !ttl[s] -> grant(s, c)
    :: valid[c] && !wait[s] && ttl[s] && holder[s] == c -> grant(s, c)
    :: valid[c] && wait[s] && wait[s] <= LEASE -> grant(s, c)   /* a reclaim */
    :: true
    fi
}

#ifdef CLUSTER
bit is_replaced[2];             /* confirmed then counts down the client's wait */

active [2] proctype client() {
    has_marker[1] = 1;
end:
    do
    :: d_step {                                 /* model: trust/member */
#ifndef ANY_MEMBER
        trusted[_pid] == at_address ->
#endif
        connected[_pid] = at_address
    }
#ifdef ANY_MAP                                  /* model: trust/map */
    :: d_step { trusted[_pid] = at_address }
#endif
    :: d_step {                                 /* model: trust/rebuilt */
#ifdef ANY_SEED
        at_address && !is_replaced[_pid] ->
#else
        named && !is_replaced[_pid] ->
#endif
        is_replaced[_pid] = 1;
#ifndef NO_WAIT
        confirmed[_pid] = LEASE + MARGIN
#endif
    }
    :: d_step { is_replaced[_pid] && !confirmed[_pid] -> trusted[_pid] = 1 }
    :: atomic { connected[_pid] || !named -> request(connected[_pid], _pid) }
    od
}
#else
active [2] proctype client() {
end:
    do
    :: d_step { connected[_pid] = at_address }
#ifdef DNS
    :: d_step { trusted[_pid] = at_address; confirmed[_pid] = MARGIN }  /* model: trust/lookup */
#else
    :: d_step {                                 /* model: trust/poll */
        trusted[_pid] = named; confirmed[_pid] = MARGIN;
#ifdef ANY_SUCCESSOR                            /* model: trust/successor */
        trusted[_pid] = (knows_run_id -> named : connected[_pid]);
#endif
#ifdef UPTIME
        known_age[_pid] = LEASE + MARGIN
#else
        known_age[_pid] = named_age             /* model: trust/age */
#endif
    }
#endif
#ifdef EARLY_START                              /* model: trust/start */
    :: d_step { connected[_pid] && !has_marker[1] -> has_marker[1] = 1; wait[1] = LEASE + MARGIN }
#endif
    :: atomic {                                 /* model: trust/confirmed */
        is_confirmed(_pid) -> request(connected[_pid], _pid)
    }
    od
}
#endif

active proctype environment() {
    byte i;

    has_marker[0] = 1;
    do
    :: d_step { at_address = 1 }
    :: d_step { !at_address -> knows_run_id = 1 }
    :: d_step {
        at_address && !named -> named = 1;
#ifdef FROM_SWITCH
        named_age = (knows_run_id -> 0 : named_age);
#else
        named_age = 0;
#endif
        knows_run_id = 1
    }
    :: d_step {
        for (i : 0 .. 1) {
            count_down(ttl[i]); count_down(wait[i]); count_down(valid[i]);
#ifndef NO_EXPIRY
            count_down(confirmed[i])
#endif
        };
        named_age = (named_age < LEASE + MARGIN -> named_age + 1 : named_age); i = 0
    }
    od
}
