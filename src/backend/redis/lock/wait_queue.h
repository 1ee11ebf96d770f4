/* The client's side of the wait queues: which of its holds wait for which lock, and the heartbeats.
 *
 * A waiter joins the lock's queue on the server, and normally learns of its grant from a Pub/Sub
 * message. The client also sends a periodic heartbeat for each lock. It shows the server that the
 * waiters are alive, and it detects lost messages and expired holders. This module decides when to
 * send one. What its reply means for an acquire is decided by acquire_fsm.h. */
#ifndef PAWLI_REDIS_LOCK_WAIT_QUEUE_H
#define PAWLI_REDIS_LOCK_WAIT_QUEUE_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"

/* ---- A hold's entry in the server's queue (hold->waiter) ---- */

/* Prepares hold->waiter, the queue entry that all attempts with this hold id send, and registers
 * the hold for pawli_waiter_find(). Sends nothing. Returns false if out of memory. */
bool pawli_waiter_ensure_entry(struct pawli_redis_hold *hold, const struct pawli_node *node);
bool pawli_waiter_has_entry(const struct pawli_redis_hold *hold);
/* Returns the hold that a handoff to @hold_id is for, or NULL. */
struct pawli_redis_hold *pawli_waiter_find(struct pawli_redis_store *store, const char *hold_id);
/* Hides the hold from pawli_waiter_find(), so that it gets no more notifications. hold->waiter
 * stays set, because a cancel request needs it to remove the entry from the server's queue. */
void pawli_waiter_unregister(struct pawli_redis_hold *hold);
/* Hides the hold from pawli_waiter_find(), and clears hold->waiter. Sends nothing. */
void pawli_waiter_drop_entry(struct pawli_redis_hold *hold);

/* ---- The client's waiters for one lock (hold->queue) ---- */

/* Receives what a heartbeat found for one waiter. @code is PAWLI_QUEUED, 0 (granted, with the token
 * and the TTL in @item), PAWL_ENOTLOCKED (neither), or the request's error. The hold may leave the
 * queue during the call. */
typedef void pawli_heartbeat_fn(struct pawli_redis_hold *hold, int code,
                                const struct pawli_heartbeat_item *item,
                                const struct pawli_request *req);

/* Includes the hold in its lock's heartbeats. Returns false without memory. */
bool pawli_wait_queue_join(struct pawli_redis_hold *hold, pawli_heartbeat_fn *on_heartbeat);
/* Removes the hold from its lock's heartbeats. Does nothing if it has not joined. */
void pawli_wait_queue_leave(struct pawli_redis_hold *hold);
/* Sends a heartbeat for the hold's lock now, or right after the one in flight. More follow until
 * they have found all grants. Does nothing if the hold has not joined. */
void pawli_wait_queue_send_heartbeat(struct pawli_redis_hold *hold);

/* Names this client's first waiters in the release request of a hold, so that the server can hand
 * them the full lease. A semaphore's release names one waiter per permit, up to
 * PAWLI_SUCCESSORS_MAX, because the first waiters may already be served by other releases that are
 * in flight. */
void pawli_wait_queue_name_successors(struct pawli_redis_hold *releasing);
/* Returns the send time of the heartbeat in flight, or PAWLI_NEVER. */
int64_t pawli_wait_queue_pending_since_ns(const struct pawli_wait_queue *queue);
/* Returns the error of the last heartbeat, or 0. */
int pawli_wait_queue_error(const struct pawli_wait_queue *queue);

/* Call when a hold has been granted. If its owner has other waiters for the same lock, they can now
 * re-enter it. The server does not notify them, so this sends a heartbeat if one of them is among
 * the client's first 64 waiters. */
void pawli_wait_queue_granted(const struct pawli_redis_hold *hold);
/* Call when a hold is released. A client without Pub/Sub uses the time for which it held the lock
 * to estimate the time between two grants, and so to time its polls. */
void pawli_wait_queue_record_grant_interval(const struct pawli_redis_hold *hold);
/* Call after this client has released a hold of the lock @key. A client without Pub/Sub then checks
 * at once whether its own waiters have got the lock. */
void pawli_wait_queue_released(struct pawli_redis_store *store, const struct pawli_key *key);
/* Call for each acquiring hold after a reconnect, in which messages may have been lost. The first
 * waiter of each lock sends a heartbeat. */
void pawli_wait_queue_resume(struct pawli_redis_hold *hold);

#endif
