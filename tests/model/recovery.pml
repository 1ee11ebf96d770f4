/* Failover: recovery_period and replica_acks. Server 0 replicates asynchronously to server 1, which
 * may be promoted. A server may also restart empty. Clients 0 and 1 share an owner; client 2 has
 * another. Timers count down, so time is unbounded. Requests are atomic: lease.pml covers delays.
 *
 * Safety: two owners never have unexpired local deadlines at the same time.
 *
 * Settings:
 *   -DPARTITION    the old primary keeps serving after the promotion; safe only with ACKS
 *   -DACKS         its grants and renewals count only once the replica has them
 *   -DNO_RECOVERY  recovery_period=0; safe only with ACKS and NO_RESTART
 *   -DNO_RESTART   no server loses its data
 *
 * Broken variants that must fail:
 *   -DLONG_LEASE   the lease is longer than the period
 *   -DREENTER      re-entry is allowed during the recovery
 *   -DLATE         a client reclaims after its local deadline
 *   -DPLAIN_RENEW  during the recovery, a matching record is renewed without adding the hold id
 *   -DGRANT_ACKS   with ACKS: renewals do not wait for the replica
 */
#define LEASE 2
#ifdef NO_RECOVERY
#define PERIOD 0
#elif defined(LONG_LEASE)
#define PERIOD (LEASE - 1)
#else
#define PERIOD LEASE
#endif

/* Servers. A record exists while its ttl is positive. */
byte ttl[2], token[2], owner[2], ids[2], wait[2];
bit reclaimed[2];
bit changed[2];                 /* the marker is missing or has another replication ID */
bit promoted, restarted;
byte last_token;                /* the clock keeps tokens increasing across servers */

/* Clients. */
byte valid[3], held[3];         /* time until the local deadline, and the token */

#define owner_of(c) (c / 2)
#define is_ours(s, c) (ttl[s] && owner[s] == owner_of(c) && token[s] == held[c])
#ifdef PARTITION
#define serves(s) (s == 0 || promoted)
#else
#define serves(s) (s == promoted)
#endif

inline delete(s) { ttl[s] = 0; token[s] = 0; owner[s] = 0; ids[s] = 0; reclaimed[s] = 0 }

inline replicate() { ttl[1] = ttl[0]; token[1] = token[0]; owner[1] = owner[0]; ids[1] = ids[0] }

inline detect(s) {                              /* model: recovery/detect */
    if
    :: changed[s] -> changed[s] = 0; reclaimed[s] = 0; wait[s] = PERIOD
    :: else
    fi
}

inline confirm(s, c, needs_ack) {
    ttl[s] = LEASE;
    if
    :: needs_ack && s == 0 && !promoted -> replicate(); valid[c] = LEASE; held[c] = token[s]
    :: needs_ack && s == 0                      /* no acknowledgment, or no reply */
    :: else -> valid[c] = LEASE; held[c] = token[s]
    fi;
    assert(!(valid[2] && (valid[0] || valid[1])))
}

/* Spin defines each -D option as 1. */
#ifndef ACKS
#define ACKS 0
#endif
#ifndef GRANT_ACKS
#define GRANT_ACKS 0
#endif
#ifndef REENTER
#define REENTER 0
#endif
#ifndef PLAIN_RENEW
#define PLAIN_RENEW 0
#endif
#ifndef LATE
#define LATE 0
#endif

inline acquire(s, c) {                          /* model: recovery/acquire */
    if
    :: !wait[s] && !ttl[s] && last_token < GRANTS ->
        last_token++; token[s] = last_token; owner[s] = owner_of(c); ids[s] = 1 << c;
        confirm(s, c, ACKS)
    :: (!wait[s] || REENTER) && ttl[s] && owner[s] == owner_of(c) ->
        ids[s] = ids[s] | 1 << c;
        confirm(s, c, ACKS)
    :: else
    fi
}

inline renew(s, c) {
    if
    :: (!wait[s] || PLAIN_RENEW) && is_ours(s, c) ->        /* model: recovery/renew */
        confirm(s, c, (ACKS && !GRANT_ACKS))
    :: wait[s] && (is_ours(s, c) || token[s] < held[c]) ->  /* model: recovery/reclaim */
        ids[s] = (is_ours(s, c) && reclaimed[s] -> ids[s] : 0) | 1 << c;
        token[s] = held[c]; owner[s] = owner_of(c); reclaimed[s] = 1;
        confirm(s, c, (ACKS && !GRANT_ACKS))
    :: else -> valid[c] = 0; held[c] = 0
    fi
}

inline release(s, c) {                          /* model: recovery/release */
    if
    :: is_ours(s, c) && ids[s] == 1 << c -> delete(s)
    :: is_ours(s, c) && ids[s] != 1 << c -> ids[s] = ids[s] & ~(1 << c)
    :: else
    fi;
    valid[c] = 0; held[c] = 0
}

/* One process for each pair of a client and a server. */
#define CLIENT (_pid / 2)
#define SERVER (_pid % 2)
active [6] proctype connection() {
end:
    do
    :: atomic {
        serves(SERVER) -> detect(SERVER);
        if
        :: !held[CLIENT] -> acquire(SERVER, CLIENT)
        :: held[CLIENT] -> renew(SERVER, CLIENT)
        :: held[CLIENT] -> release(SERVER, CLIENT)
        fi
    }
    od
}

active proctype environment() {
    byte i;

    do
    :: d_step { !promoted -> replicate() }
    :: d_step { !promoted -> promoted = 1; changed[1] = 1 }
#ifndef NO_RESTART
    :: d_step { !restarted -> restarted = 1; delete(promoted); changed[promoted] = 1 }
#endif
    :: d_step {
        for (i : 0 .. 1) {
            if :: ttl[i] > 1 -> ttl[i]-- :: else -> delete(i) fi;
            wait[i] = (wait[i] -> wait[i] - 1 : 0)
        };
        for (i : 0 .. 2) {
            valid[i] = (valid[i] -> valid[i] - 1 : 0);
            held[i] = (valid[i] || LATE -> held[i] : 0)     /* model: recovery/deadline */
        };
        i = 0
    }
    od
}
