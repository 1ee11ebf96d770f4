/* Failover on Sentinel and Cluster while the old primary keeps serving. Two servers, two clients
 * and one lock. Replication is asynchronous, and any server may restart empty. Timers count down,
 * so time is unbounded. recovery.pml covers hold ids and re-entry.
 *
 * Safety: the two clients never have unexpired local deadlines at the same time.
 *
 * Sentinel: a client uses a primary for MARGIN after a majority of the sentinels named it. The
 * majority learns of a failover at any later time, and the old primary may never be demoted.
 * -DCLUSTER: the majority marks the primary as failed after it has not heard from it for TIMEOUT.
 * The primary pings within half of that, and grants nothing once those pings are unanswered. If it
 * is paused instead, it sends no pings, and may resume at any time with a pong in its socket. The
 * replica may be promoted at any time (CLUSTER FAILOVER TAKEOVER), and the majority learns of that
 * at any later time. With -DREPLICA_ACKS, a write counts only once the replica has it.
 *
 * Broken variants that must fail:
 *   -DNO_MARGIN        the recovery lasts only one lease
 *   -DEARLY_RECLAIM    reclaims are accepted during the margin
 *   -DUPTIME           the recovery counts from the server's start, even after a change of role
 *   -DSHORT_PERIOD     one client has a shorter period and lease than the other
 * On Sentinel:
 *   -DONE_SENTINEL     one sentinel's word is enough
 *   -DNO_EPOCH         the marker lacks the configuration epoch
 *   -DFROM_PROMOTION   the recovery counts from the promotion, not from the majority's agreement
 *   -DSAME_RUN_ID      the same process is trusted, even if it has been a replica meanwhile
 * With CLUSTER:
 *   -DNO_MARKER        with REPLICA_ACKS: acknowledged writes alone
 *   -DTRUST_PROMOTION  a promoted replica that has its primary's marker does not recover
 *   -DNO_CONTACT_CHECK an isolated primary stops only when Redis stops it, after 1.5 TIMEOUT
 *   -DNO_PAUSE_CHECK   a primary without unanswered pings believes that it has contact
 *   -DTRUST_NEW_PONG   a pong that waited in the socket during a pause counts as recent
 *   -DTRUST_RESTART    a primary that restarts while it is cut off believes that it has contact
 *   -DNO_DELAY         a forced promotion recovers for no longer than an elected one
 *   -DUNANNOUNCED      the recovery starts before the majority knows of the promotion
 *   -DTRUST_OLD_FLAG   the old primary counts as failed, however long the announcement took
 *   -DNO_EPOCH         uptime counts on a node that was promoted before it restarted
 *   -DFLAPPING         a failed primary returns to the majority, but not to its replica, and is cut
 *                      off again. The replica sees the same as after a crash: a documented limit
 */
#ifdef SHORT_PERIOD
#define LEASE 3
#else
#define LEASE 2
#endif
#ifdef CLUSTER
#define FAILOVERS 1
#else
#define FAILOVERS 2
#endif
#define MARGIN 2
#define TIMEOUT 8
#define PAUSE 4
#define NOBODY 2
#define min(a, b) ((a) < (b) -> (a) : (b))
#define max(a, b) ((a) > (b) -> (a) : (b))
#define count_down(timer) timer = (timer -> timer - 1 : 0)
#define count_up(timer) timer = min(timer + 1, LEASE + MARGIN)

/* Spin defines each -D option as 1. */
#ifndef NO_MARGIN
#define NO_MARGIN 0
#endif
#ifndef EARLY_RECLAIM
#define EARLY_RECLAIM 0
#endif
#ifndef UPTIME
#define UPTIME 0
#endif
#ifndef SHORT_PERIOD
#define SHORT_PERIOD 0
#endif
#ifndef NO_EPOCH
#define NO_EPOCH 0
#endif
#ifndef SAME_RUN_ID
#define SAME_RUN_ID 0
#endif
#ifndef NO_MARKER
#define NO_MARKER 0
#endif
#ifndef TRUST_PROMOTION
#define TRUST_PROMOTION 0
#endif
#ifndef NO_PAUSE_CHECK
#define NO_PAUSE_CHECK 0
#endif
#ifndef TRUST_NEW_PONG
#define TRUST_NEW_PONG 0
#endif
#ifndef NO_CONTACT_CHECK
#define NO_CONTACT_CHECK 0
#endif
#ifndef TRUST_RESTART
#define TRUST_RESTART 0
#endif
#ifndef NO_DELAY
#define NO_DELAY 0
#endif
#ifndef UNANNOUNCED
#define UNANNOUNCED 0
#endif
#ifndef TRUST_OLD_FLAG
#define TRUST_OLD_FLAG 0
#endif
#ifndef FLAPPING
#define FLAPPING 0
#endif
#ifndef REPLICA_ACKS
#define REPLICA_ACKS 0
#endif

/* Servers. The lock exists while its ttl is positive. */
byte ttl[2], holder[2], wait[2];
bit is_replica[2];
byte uptime[2], role_changes[2];
/* The marker: the process that wrote it, and whether that server has changed its role since. A new
 * replication ID without either, as after a backup, changes nothing here. */
byte author[2], marker_epoch[2];
bit role_changed[2];

/* Failovers. The primary of an epoch is epoch % 2. */
byte latest, agreed;            /* the newest epoch, and the one that a majority names */
byte tenure;                    /* how long the majority has named the same server */
bit restarted;
byte silence;                   /* how long the first Cluster primary has been cut off */
bit paused;                     /* it has sent no ping in that time */
bit pong_waits;                 /* and a reply to an earlier ping is in its socket */
bit announced;                  /* the majority of a cluster knows of the promotion */
bit flagged;                    /* the replica has not heard from the primary since it failed */
byte unstarted;                 /* 1 + the age of a recovery that waits for the announcement */

/* Clients. */
byte valid[2];                  /* time until the local deadline */
byte epoch[2], confirmed[2], known_tenure[2];

#define lease_of(c) (SHORT_PERIOD && c == 1 -> 1 : LEASE)

inline replicate(to) {
    ttl[to] = ttl[1 - to]; holder[to] = holder[1 - to]; wait[to] = wait[1 - to];
    author[to] = author[1 - to]; marker_epoch[to] = marker_epoch[1 - to];
    role_changed[to] = 1
}

inline change_role(s, replica) {
    is_replica[s] = replica; role_changed[s] = 1; role_changes[s] = min(role_changes[s] + 1, 2)
}

/* How long this server has provably been the only one that grants, without losing data. */
#ifdef CLUSTER
#define quiet(s, c) (role_changes[s] == 0 && (s == 0 || NO_EPOCH) || UPTIME -> uptime[s] : 0)
#else
#define quiet(s, c) (role_changes[s] <= 1 || UPTIME -> min(uptime[s], known_tenure[c]) : 0)
#endif

#define is_late (unstarted > TIMEOUT / 2)
#define has_stopped ((is_replica[0] || flagged) && (!is_late || TRUST_OLD_FLAG) || NO_DELAY)

inline await_announcement() {                   /* model: failover/announce */
    if
    :: unstarted && (announced || UNANNOUNCED) ->
        wait[1] = (has_stopped -> wait[1] - min(unstarted - 1, MARGIN) : wait[1] + TIMEOUT / 2);
        unstarted = 0
    :: else
    fi
}

inline detect(s, c) {                           /* model: failover/detect */
    if
    :: NO_MARKER || (TRUST_PROMOTION && author[s] == 1 - s)
    :: author[s] == s && (!role_changed[s] || SAME_RUN_ID) &&
       (marker_epoch[s] == epoch[c] || NO_EPOCH)
    :: else ->
        wait[s] = max(wait[s], lease_of(c) + (NO_MARGIN -> 0 : MARGIN) - quiet(s, c));
#ifdef CLUSTER
        unstarted = (s == 1 -> quiet(s, c) == 0 : unstarted)
#endif
    fi;
    author[s] = s; role_changed[s] = 0; marker_epoch[s] = epoch[c]
}

/* model: failover/contact, failover/pause */
#define is_answered (paused || silence <= (NO_CONTACT_CHECK -> TIMEOUT * 3 / 2 : TIMEOUT / 2 + 1))
#define has_kept_running (!paused || silence <= PAUSE || pong_waits && TRUST_NEW_PONG)
#define has_contact (is_answered && (has_kept_running || NO_PAUSE_CHECK))

inline confirm(s, c) {
    ttl[s] = lease_of(c); holder[s] = c;
#ifdef CLUSTER
    if                                          /* model: failover/acknowledge */
    :: s == 0 && REPLICA_ACKS && is_replica[1] -> replicate(1); valid[c] = lease_of(c)
    :: s == 0 && !REPLICA_ACKS && has_contact -> valid[c] = lease_of(c)
    :: s == 1 -> valid[c] = lease_of(c)
    :: s == 0                                   /* refused, or not acknowledged */
    fi;
#else
    valid[c] = lease_of(c);
#endif
    assert(!(valid[0] && valid[1]))
}

#define holds(s, c) (ttl[s] && holder[s] == c)

inline request(s, c) {
    detect(s, c);
#ifdef CLUSTER
    if
    :: s == 1 -> await_announcement()
    :: else
    fi;
#endif
    if
    :: !valid[c] && !wait[s] && !ttl[s] -> confirm(s, c)
    :: valid[c] && !wait[s] && holds(s, c) -> confirm(s, c)
    :: valid[c] && wait[s] && (wait[s] <= LEASE || EARLY_RECLAIM) ->
        confirm(s, c)                           /* model: failover/reclaim */
    :: valid[c] && holds(s, c) -> valid[c] = 0; ttl[s] = 0; holder[s] = 0
    :: true
    fi
}

inline poll(c, named) {                         /* model: failover/poll */
    epoch[c] = named; confirmed[c] = MARGIN; known_tenure[c] = tenure
}

active [2] proctype client() {
end:
    do
#ifdef CLUSTER
    :: atomic { !is_replica[0] -> request(0, _pid) }
    :: atomic { latest -> request(1, _pid) }
#else
    :: atomic {                                 /* model: failover/confirmed */
        confirmed[_pid] && !is_replica[epoch[_pid] % 2] -> request(epoch[_pid] % 2, _pid)
    }
    :: d_step { poll(_pid, agreed) }
#ifdef ONE_SENTINEL
    :: d_step { poll(_pid, latest) }
#endif
#endif
    od
}

inline restart(s) {
    restarted = 1; ttl[s] = 0; holder[s] = 0; wait[s] = 0; uptime[s] = 0; role_changes[s] = 0;
    author[s] = NOBODY; marker_epoch[s] = 0;
    author[1 - s] = (author[1 - s] == s -> NOBODY : author[1 - s]);
#ifdef CLUSTER
    unstarted = (s == 1 -> 0 : unstarted);
    /* A restarted primary pings all nodes before it serves. */
    paused = paused && s == 1; pong_waits = pong_waits && paused;
    silence = (s == 1 || !silence -> silence : (TRUST_RESTART -> 1 : max(silence, TIMEOUT)))
#endif
}

active proctype environment() {
    byte i;

    /* A deployment that has run for a long time without a marker. */
    d_step {
        is_replica[1] = 1; author[0] = NOBODY; author[1] = NOBODY;
        uptime[0] = LEASE + MARGIN; uptime[1] = LEASE + MARGIN; tenure = LEASE + MARGIN
    };
    do
    :: d_step { is_replica[1] && !is_replica[0] -> replicate(1) }
#ifdef CLUSTER
    :: d_step { latest < FAILOVERS -> latest++; change_role(1, 0) }
    /* A restart would forget that the announcement is late. */
    :: d_step { !silence && (!flagged || is_late && restarted || FLAPPING) -> silence = 1 }
    :: d_step { silence == 1 -> paused = 1 }
    :: d_step { silence == 1 && paused -> pong_waits = 1 }
    :: d_step { paused = 0; pong_waits = 0 }
    :: d_step { !announced -> silence = 0; paused = 0; pong_waits = 0 }
    :: d_step { flagged = silence > TIMEOUT }
    /* The majority notifies a primary that it can reach. */
    :: d_step { latest -> announced = 1; is_replica[0] = is_replica[0] || !silence }
    :: d_step { latest -> is_replica[0] = 1 }
#else
    :: d_step {
        latest < FAILOVERS -> latest++; change_role(latest % 2, 0);
#ifdef FROM_PROMOTION
        tenure = 0
#endif
    }
    :: d_step { is_replica[0] && !is_replica[1] -> replicate(0) }
    :: d_step { latest && !is_replica[1 - latest % 2] -> change_role(1 - latest % 2, 1) }
    :: d_step {
        agreed < latest ->
#ifndef FROM_PROMOTION
        tenure = (agreed % 2 == latest % 2 -> tenure : 0);
#endif
        agreed = latest
    }
#endif
    :: d_step { !restarted -> restart(0) }
#if defined(CLUSTER) || SERVERS_THAT_RESTART > 1
    :: d_step { !restarted -> restart(1) }
#endif
    :: d_step {
        for (i : 0 .. 1) {
            count_down(ttl[i]); count_up(uptime[i]);
            wait[i] = (wait[i] && !(i == 1 && unstarted) -> wait[i] - 1 : wait[i]);
            count_down(valid[i]); count_down(confirmed[i]);
            holder[i] = (ttl[i] -> holder[i] : 0);
            epoch[i] = (confirmed[i] -> epoch[i] : 0);
            known_tenure[i] = (confirmed[i] -> known_tenure[i] : 0)
        };
        count_up(tenure); i = 0;
        unstarted = (unstarted && !is_late -> unstarted + 1 : unstarted);
        silence = (silence -> min(silence + 1, 2 * TIMEOUT) : 0)
    }
    od
}
