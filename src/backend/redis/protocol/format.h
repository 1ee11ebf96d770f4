/* Constants that the C code and the Lua scripts share. tools/embed.py makes each PAWLI_NAME
 * available to the scripts as NAME, so values must be plain literals. See docs/protocol.md. */
#ifndef PAWLI_REDIS_PROTOCOL_FORMAT_H
#define PAWLI_REDIS_PROTOCOL_FORMAT_H

#include <stdint.h>

/* Stored in every lock record and wait queue entry. */
#define PAWLI_FORMAT_VERSION "v2"

/* Result codes, in addition to those of pawl.h. */
#define PAWLI_STALE_TOKEN 99 /* the token of a vote is not above the counter */
#define PAWLI_QUEUED 100     /* the request is in the wait queue */

#define PAWLI_TOKEN_MAX INT64_C(9007199254740991) /* 2^53 - 1 */
#define PAWLI_RUN_ID_SIZE 41                      /* identifies a server process; with the NUL */
#define PAWLI_DAY_US INT64_C(86400000000)

/* TTL of a lock that was handed off, until its new holder confirms the grant. */
#define PAWLI_PROVISIONAL_MS INT64_C(1500)
/* Ends the notification of a handoff that has granted the full lease instead. */
#define PAWLI_FULL_LEASE_SUFFIX " full"
/* The longest round trip that the wait queue allows for. */
#define PAWLI_MAX_LATENCY_US INT64_C(5000000)

/* Starts the subscriber name of a client that cannot subscribe. */
#define PAWLI_POLLING_PREFIX "~"
/* Ends the subscriber name of a cluster client, which may also have shard channels. */
#define PAWLI_SHARDED_SUFFIX ":"

/* Waiter states in a heartbeat reply. */
#define PAWLI_WAITER_QUEUED (-1)
#define PAWLI_WAITER_ABSENT 0
/* In a heartbeat reply: the server does not see the caller's subscription. */
#define PAWLI_NOT_SUBSCRIBED (-1)

/* Why a recovery period started. */
#define PAWLI_RECOVERY_NO_MARKER 1 /* the deployment may be new */
#define PAWLI_RECOVERY_DATA_LOSS 2
/* A cluster node keeps this many copies of its marker, under hash tags below PAWLI_MARKER_TAGS. */
#define PAWLI_MARKER_COPIES 8
#define PAWLI_MARKER_TAGS 1000

/* Replies of lua/switchover.lua. */
#define PAWLI_SWITCHOVER_IMPOSSIBLE 0
#define PAWLI_SWITCHOVER_PROVEN 1

/* Actions of lua/vote.lua. */
#define PAWLI_VOTE_ACQUIRE 1
#define PAWLI_VOTE_YIELD 2
#define PAWLI_VOTE_CONTEND 3
#define PAWLI_VOTE_RENEW 4
#define PAWLI_VOTE_RESTORE 5
#define PAWLI_VOTE_REPLACE 6
/* How long a Redlock stays marked as contended. Longer than the lease of its gate. */
#define PAWLI_CONTENDED_MS 2000

#endif
