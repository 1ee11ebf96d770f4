/* Carries out the decisions of acquire_fsm.h.
 *
 * A waiter joins the lock's queue on the server and normally learns of its grant from a pub/sub
 * message. The client also sends a periodic heartbeat per lock. It shows the server that the
 * waiters are alive, and it detects lost messages and expired holders. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/freeze.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/lock/acquire_fsm.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "core/validity.h"
#include "core/wait_policy.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/random.h"
#include "util/timers.h"

#define HEARTBEAT_NS (500 * PAWLI_NS_PER_MS)
#define HEARTBEAT_WAITERS_MAX 64 /* a heartbeat asks about this many waiters */
#define MANY_QUEUES 1000         /* above this, heartbeats are sent half as often */
#define REJOINS_WITH_TICKET 3    /* a waiter that drops out more often loses its position */

/* This client's waiters for one lock. Once it is empty, it only awaits its heartbeat's reply. */
struct pawli_wait_queue {
    struct pawli_redis_store *store;
    struct pawli_map_node table_node;
    struct pawli_list waiters;
    struct pawli_timer timer;
    int64_t period_ns;
    struct pawli_request heartbeat;
    /* NULL unless the heartbeat is in flight. Each has a reference, because its waiter may leave.
     */
    struct pawli_heartbeat_item *items;
    int64_t heartbeat_started_ns;
    bool repeat; /* send another one as soon as it completes */
    int last_error;
};

static void step(struct pawli_redis_hold *hold, struct pawli_wait_event event);
static void send_acquire(struct pawli_redis_hold *hold);
static void send_heartbeat(struct pawli_wait_queue *queue);

static void step_with(struct pawli_redis_hold *hold, enum pawli_wait_event_kind kind, int code)
{
    step(hold, (struct pawli_wait_event){ .kind = kind, .code = code, .ttl_ms = -1 });
}

static void set_detail(struct pawli_redis_hold *hold, const char *detail)
{
    free(hold->detail);
    hold->detail = detail != NULL ? strdup(detail) : NULL;
}

/* How long this machine was frozen since a request was sent. */
static int64_t frozen_ns(const struct pawli_redis_hold *hold, int64_t sent_ns)
{
    return pawli_freeze_since_ns(hold->store->env->freeze, sent_ns, hold->base.lease_ms);
}

/* ---- Queue entries ---- */

static uint64_t id_hash(const char *hold_id)
{
    return pawli_hash(PAWLI_HASH_START, hold_id, PAWLI_ID_LEN);
}

static struct pawli_redis_hold *find_waiter(struct pawli_redis_store *store, const char *hold_id)
{
    struct pawli_map_node *node = pawli_map_first(&store->waiters, id_hash(hold_id));

    for (; node != NULL; node = pawli_map_next(node)) {
        struct pawli_redis_hold *hold = PAWLI_CONTAINER(node, struct pawli_redis_hold, waiter_node);

        if (memcmp(hold->base.id, hold_id, PAWLI_ID_LEN) == 0)
            return hold;
    }
    return NULL;
}

static bool has_entry(const struct pawli_redis_hold *hold)
{
    return hold->waiter.subscriber != NULL;
}

static void drop_entry(struct pawli_redis_hold *hold)
{
    if (has_entry(hold))
        pawli_map_remove(&hold->store->waiters, &hold->waiter_node);
    hold->waiter = (struct pawli_waiter_args){ 0 };
}

/* Creates the entry, which all attempts with one hold id share. Returns false without memory. */
static bool ensure_entry(struct pawli_redis_hold *hold, const struct pawli_node *node)
{
    /* An entry that was made for polling gets no more heartbeats once the client has subscribed. It
     * is never granted the lock, so it is safe to replace it. */
    if (has_entry(hold) && (hold->waiter.subscriber[0] != PAWLI_POLLING_PREFIX[0] ||
                            node->subscriber_name[0] == PAWLI_POLLING_PREFIX[0]))
        return true;
    drop_entry(hold);
    if (pawli_map_add(&hold->store->waiters, &hold->waiter_node, id_hash(hold->base.id)) < 0)
        return false;
    hold->waiter.subscriber = node->subscriber_name;
    hold->waiter.requested_ms = pawli_node_server_us(node, hold->base.started_ns) / 1000;
    if (hold->base.deadline_ns != PAWLI_NEVER)
        hold->waiter.deadline_us = pawli_node_server_us(node, hold->base.deadline_ns);
    return true;
}

/* ---- Heartbeats ---- */

static struct pawli_redis_hold *waiter_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_redis_hold, queue_link);
}

/* reply is the latest one about this lock, or NULL. */
static void schedule_heartbeat(struct pawli_wait_queue *queue, const struct pawli_reply *reply)
{
    struct pawli_redis_store *store = queue->store;
    int64_t delay_ns = queue->period_ns;

    /* Still within the 1.5 s after which the server considers a client dead. */
    if (store->queues.n > MANY_QUEUES && delay_ns == HEARTBEAT_NS)
        delay_ns *= 2;
    delay_ns -= (int64_t)pawli_jitter(&store->jitter_seed, (uint64_t)delay_ns / 5 + 1);
    /* An expiry triggers no handoff, so the first waiter polls right after it. */
    if (reply != NULL && reply->head && reply->ttl_ms >= 0 &&
        reply->ttl_ms < delay_ns / PAWLI_NS_PER_MS)
        delay_ns = (reply->ttl_ms + 1) * PAWLI_NS_PER_MS;
    pawli_loop_timer_set(store->loop, &queue->timer, pawli_boot_ns() + delay_ns);
}

static void apply_heartbeat(const struct pawli_request *req,
                            const struct pawli_heartbeat_item *waiter)
{
    struct pawli_redis_hold *hold = waiter->arg;
    int code = pawli_is_error(req->reply.code) ? req->reply.code : waiter->code;

    if (code == 0 && frozen_ns(hold, req->sent_ns) > 0)
        code = PAWL_EINDETERMINATE; /* the grant may have expired: the next heartbeat decides */
    if (code == 0)
        hold->token = waiter->token;
    if (code == PAWL_ENOTLOCKED)
        hold->queue->repeat = true; /* the waiters behind it may have dropped out too */
    set_detail(hold, req->reply.detail);
    step(hold, (struct pawli_wait_event){ .kind = PAWLI_WAIT_HEARTBEAT_REPLY,
                                          .code = code,
                                          .ttl_ms = waiter->ttl_ms,
                                          .sent_ns = req->sent_ns });
}

static void on_heartbeat_reply(struct pawli_request *req)
{
    struct pawli_wait_queue *queue = PAWLI_CONTAINER(req, struct pawli_wait_queue, heartbeat);
    struct pawli_redis_store *store = queue->store;

    pawli_redis_request_done(store, req);
    for (size_t i = 0; i < req->heartbeat.n; i++) {
        const struct pawli_heartbeat_item *waiter = &queue->items[i];
        struct pawli_redis_hold *hold = waiter->arg;

        if (!store->closing && hold->queue == queue && strcmp(hold->base.id, waiter->hold_id) == 0)
            apply_heartbeat(req, waiter);
        pawli_redis_hold_unref(hold);
    }
    free(queue->items);
    queue->items = NULL;
    if (pawli_list_empty(&queue->waiters)) {
        free(queue);
        return;
    }
    queue->last_error = req->reply.code;
    schedule_heartbeat(queue, &req->reply);
    if (queue->repeat && !store->closing)
        send_heartbeat(queue);
}

static void send_heartbeat(struct pawli_wait_queue *queue)
{
    struct pawli_list *link = queue->waiters.next;
    struct pawli_node *node = pawli_redis_node_of(waiter_at(link));
    size_t n = 1;

    queue->repeat = queue->items != NULL;
    if (queue->repeat)
        return;
    for (; link->next != &queue->waiters && n < HEARTBEAT_WAITERS_MAX; link = link->next)
        n++;
    if (node->subscriber_name != NULL)
        queue->items = malloc(n * sizeof *queue->items);
    else /* the key has moved to a node without a subscriber: start one */
        (void)pawli_node_subscriber(node);
    if (queue->items == NULL) {
        queue->last_error = node->subscriber_name != NULL ? PAWL_ENOMEM : PAWL_ECONNECT;
        schedule_heartbeat(queue, NULL);
        return;
    }
    link = queue->waiters.next;
    queue->heartbeat_started_ns = pawli_boot_ns();
    queue->heartbeat = (struct pawli_request){ .op = PAWLI_OP_HEARTBEAT,
                                               .key = waiter_at(link)->key,
                                               .subscriber = node->subscriber_name,
                                               .heartbeat = { queue->items, n },
                                               .done = on_heartbeat_reply };
    for (size_t i = 0; i < n; i++, link = link->next) {
        struct pawli_redis_hold *hold = waiter_at(link);
        struct pawli_heartbeat_item *waiter = &queue->items[i];

        *waiter = (struct pawli_heartbeat_item){ .hold = pawli_redis_hold_args(hold), .arg = hold };
        waiter->hold.id = memcpy(waiter->hold_id, hold->base.id, sizeof waiter->hold_id);
        hold->refs++;
    }
    pawli_redis_send(queue->store, &queue->heartbeat);
}

static void on_heartbeat_timer(struct pawli_timer *timer)
{
    send_heartbeat(PAWLI_CONTAINER(timer, struct pawli_wait_queue, timer));
}

/* Asks about one waiter now. It moves to the front, because a heartbeat covers only the first. */
static void poll_waiter(struct pawli_redis_hold *hold)
{
    if (hold->queue == NULL)
        return;
    pawli_list_remove(&hold->queue_link);
    pawli_list_append(hold->queue->waiters.next, &hold->queue_link);
    send_heartbeat(hold->queue);
}

/* ---- Joining and leaving a queue ---- */

static uint64_t key_hash(const struct pawli_key *key)
{
    return pawli_hash(PAWLI_HASH_START, key->name, key->name_len);
}

static struct pawli_wait_queue *find_queue(struct pawli_redis_store *store,
                                           const struct pawli_key *key)
{
    struct pawli_map_node *node = pawli_map_first(&store->queues, key_hash(key));

    for (; node != NULL; node = pawli_map_next(node)) {
        struct pawli_wait_queue *queue = PAWLI_CONTAINER(node, struct pawli_wait_queue, table_node);
        const struct pawli_key *other = waiter_at(queue->waiters.next)->key;

        if (other->name_len == key->name_len && memcmp(other->name, key->name, key->name_len) == 0)
            return queue;
    }
    return NULL;
}

static void subscribe_to_slot(const struct pawli_redis_hold *hold)
{
    if (!hold->store->closing)
        pawli_node_subscribe_to_slot(pawli_redis_node_of(hold), hold->key->slot);
}

/* Returns false without memory. */
static bool join_queue(struct pawli_redis_hold *hold)
{
    struct pawli_redis_store *store = hold->store;
    struct pawli_wait_queue *queue = find_queue(store, hold->key);
    struct pawli_list *next;

    if (queue == NULL) {
        queue = calloc(1, sizeof *queue);
        if (queue == NULL ||
            pawli_map_add(&store->queues, &queue->table_node, key_hash(hold->key)) < 0) {
            free(queue);
            return false;
        }
        queue->store = store;
        queue->timer.fire = on_heartbeat_timer;
        queue->period_ns = HEARTBEAT_NS;
        pawli_list_init(&queue->waiters);
        subscribe_to_slot(hold);
    }
    queue->period_ns = MIN(queue->period_ns, hold->base.lease_ms * PAWLI_NS_PER_MS / 4);
    if (pawli_list_empty(&queue->waiters))
        schedule_heartbeat(queue, &hold->req.reply);
    /* Keep the server's order: a heartbeat finds a grant only among the first waiters. */
    next = &queue->waiters;
    while (next->prev != &queue->waiters && waiter_at(next->prev)->ticket > hold->ticket)
        next = next->prev;
    hold->queue = queue;
    pawli_list_append(next, &hold->queue_link);
    return true;
}

static void leave_queue(struct pawli_redis_hold *hold)
{
    struct pawli_wait_queue *queue = hold->queue;

    if (queue == NULL)
        return;
    hold->queue = NULL;
    pawli_list_remove(&hold->queue_link);
    if (!pawli_list_empty(&queue->waiters))
        return;
    pawli_map_remove(&hold->store->queues, &queue->table_node);
    pawli_loop_timer_clear(hold->store->loop, &queue->timer);
    if (queue->items == NULL)
        free(queue);
}

/* ---- Attempts ---- */

/* Whether the release of an earlier hold of the same lock is in flight. */
static bool has_pending_release(const struct pawli_redis_hold *hold)
{
    FOR_EACH (struct pawli_redis_hold, other, &hold->store->releasing, link)
        if (!pawli_timer_is_set(&other->timer) && other->base.started_ns <= hold->base.started_ns &&
            pawli_name_equal(other->base.name, hold->base.name))
            return true;
    return false;
}

/* Returns the result of an attempt for the state machine, and records its detail. */
static int attempt_result(struct pawli_redis_hold *hold, const struct pawli_request *req)
{
    int code = req->reply.code;
    char detail[128];

    set_detail(hold, req->reply.detail);
    if (code == PAWL_ENOTHELD) /* our own tombstone rejected the request */
        return PAWL_EDEADLINE;
    if (code == PAWLI_QUEUED && !has_entry(hold))
        return PAWL_EPROTOCOL;
    if (code != 0 || pawli_valid_until_ns(req->sent_ns, req->hold.lease_ms, req->reply.ttl_ms) >
                         pawli_boot_ns() + frozen_ns(hold, req->sent_ns))
        return code;
    (void)snprintf(detail, sizeof detail,
                   "the grant arrived after its lease of %lld ms or the maximum hold time was over",
                   (long long)req->hold.lease_ms);
    set_detail(hold, detail);
    return PAWL_EINDETERMINATE;
}

/* An attempt without a reply may have joined the wait queue. Its retry then finds the handoff. */
static bool may_be_provisional(const struct pawli_redis_hold *hold, const struct pawli_reply *reply)
{
    return hold->fsm.maybe_granted && has_entry(hold) && reply->count == 1 &&
           reply->ttl_ms <= PAWLI_PROVISIONAL_MS && reply->ttl_ms < hold->base.lease_ms;
}

/* A server that is loading its data or has been demoted is not usable either. A recovery period is
 * too long to wait for. */
static bool searches_for_server(const struct pawli_redis_hold *hold,
                                const struct pawli_reply *reply)
{
    const char *error = reply->server_error;
    /* Without a reply, this code comes from a connection that a demotion has ended. */
    bool demoted = error != NULL ? pawli_redis_error_kind(error) == PAWLI_ERROR_REPLICA
                                 : reply->code == PAWL_EREADONLY;

    return (pawli_wait_found_no_server(reply->code) || demoted ||
            (reply->code == PAWL_ENOTREADY && reply->recovery_ms == 0)) &&
           pawli_boot_ns() < hold->base.search_until_ns;
}

static void on_acquire_reply(struct pawli_request *req)
{
    struct pawli_redis_hold *hold = PAWLI_CONTAINER(req, struct pawli_redis_hold, req);
    bool can_queue_now = false;
    int code;

    pawli_redis_request_done(hold->store, req);
    if (hold->store->closing)
        return;
    code = attempt_result(hold, req);
    /* The request may have overtaken the background release of the conflicting hold. */
    if ((code == PAWL_EUPGRADE || code == PAWL_EMODE) && hold->fsm.state == PAWLI_WAIT_TRYING &&
        has_pending_release(hold)) {
        send_acquire(hold);
        return;
    }
    /* A handoff message does not wait for replicas, but the heartbeat that confirms it does. */
    hold->fsm.confirm |= pawli_redis_node_of(hold)->barrier.acks != 0;
    if (code == PAWL_EBUSY || code == PAWLI_QUEUED)
        hold->base.events->waiting(&hold->base);
    /* The first wait starts the subscriber. The ticket keeps the position until it can queue. */
    if (code == PAWL_EBUSY && !hold->base.try_once)
        can_queue_now =
            pawli_node_subscriber(pawli_redis_node_of(hold)) != NULL && hold->sent_unsubscribed;
    if (code == PAWLI_QUEUED || (code == PAWL_EBUSY && hold->ticket == 0))
        hold->ticket = req->reply.ticket;
    hold->refs++;
    step(hold, (struct pawli_wait_event){ .kind = PAWLI_WAIT_REPLY,
                                          .code = code,
                                          .ttl_ms = req->reply.ttl_ms,
                                          .searches = searches_for_server(hold, &req->reply),
                                          .provisional = may_be_provisional(hold, &req->reply) });
    if (can_queue_now) /* skip the backoff, during which later callers would overtake */
        step_with(hold, PAWLI_WAIT_SUBSCRIBED, 0);
    pawli_redis_hold_unref(hold);
}

static void send_acquire(struct pawli_redis_hold *hold)
{
    struct pawli_node *node = pawli_redis_node_of(hold);
    bool waits;

    /* If the deadline ends this attempt too, the previous cause still explains the result. */
    if (pawl_result_class(hold->fsm.last_failure) != PAWL_CLASS_INDETERMINATE)
        set_detail(hold, NULL);
    hold->sent_unsubscribed = !pawli_node_is_subscribed(node);
    waits = !hold->base.try_once && !hold->sent_unsubscribed && ensure_entry(hold, node);
    hold->req = pawli_redis_hold_request(hold, PAWLI_OP_ACQUIRE, on_acquire_reply);
    if (!waits) {
        hold->req.hold.waiter = (struct pawli_waiter_args){ 0 };
    } else {
        hold->req.subscriber = node->subscriber_name;
        hold->req.acquire.ticket = hold->fsm.rejoins > REJOINS_WITH_TICKET ? 0 : hold->ticket;
    }
    pawli_redis_send(hold->store, &hold->req);
}

/* Fails the current attempt if it has not been sent yet. */
static void withdraw_attempt(struct pawli_redis_hold *hold)
{
    int status = hold->fsm.last_failure;

    if (!pawli_request_withdraw(&hold->req))
        return;
    hold->store->n_requests--;
    if (hold->req.routing.retry_until_ns != 0) {
        set_detail(hold, "the lock's hash slot is being migrated");
        step_with(hold, PAWLI_WAIT_REPLY, PAWL_ENOTREADY);
        return;
    }
    if (pawli_node_is_up(pawli_redis_node_of(hold)) && !hold->fsm.maybe_granted)
        set_detail(
            hold,
            "connected, but the request was not sent: too many earlier requests of this client have no reply yet");
    /* The cause of the previous attempt's failure says more than an unfinished one. */
    step_with(hold, PAWLI_WAIT_REPLY, pawli_wait_found_no_server(status) ? status : PAWL_ECONNECT);
}

/* ---- Effects of the state machine ---- */

/* Keeps hold->waiter, because a cancel must name the entry. */
static void stop_acquiring(struct pawli_redis_hold *hold)
{
    leave_queue(hold);
    if (has_entry(hold))
        pawli_map_remove(&hold->store->waiters, &hold->waiter_node);
    pawli_loop_timer_clear(hold->store->loop, &hold->timer);
    pawli_list_remove(&hold->link);
}

static void report_grant(struct pawli_redis_hold *hold, const struct pawli_wait_effects *effects)
{
    const struct pawli_reply *reply = &hold->req.reply;
    struct pawli_grant grant = { .token = hold->token,
                                 .sent_ns = effects->ttl_start_ns,
                                 .ttl_ms = effects->ttl_ms,
                                 .provisional = effects->provisional };

    if (effects->ttl_start_ns == 0) {
        grant = (struct pawli_grant){ .token = reply->token,
                                      .hold_count = reply->count,
                                      .sent_ns = hold->req.sent_ns,
                                      .ttl_ms = reply->ttl_ms,
                                      .hard_deadline_ms = reply->hard_deadline_ms };
        /* A short TTL may be a handoff whose message was lost. The watchdog would renew it. */
        grant.provisional =
            (hold->base.flags & PAWL_NO_RENEW) != 0 && reply->ttl_ms < hold->base.lease_ms;
    }
    hold->waiter = (struct pawli_waiter_args){ 0 };
    pawli_redis_hold_granted(hold, &grant);
}

static void report_failure(struct pawli_redis_hold *hold, int result)
{
    const char *detail =
        hold->detail != NULL ? hold->detail : pawli_node_detail(pawli_redis_node_of(hold));

    hold->base.events->acquired(&hold->base, result, NULL, detail);
    if (hold->fsm.state == PAWLI_WAIT_ABANDONED)
        withdraw_attempt(hold);
}

static int replace_id(struct pawli_redis_hold *hold, bool tombstone)
{
    if (tombstone)
        pawli_redis_tombstone_id(hold);
    drop_entry(hold);
    return pawli_random_id(hold->base.id);
}

/* May free the hold. */
static void step(struct pawli_redis_hold *hold, struct pawli_wait_event event)
{
    struct pawli_loop *loop = hold->store->loop;
    struct pawli_wait_effects effects;

    if (hold->fsm.state == PAWLI_WAIT_FINISHED)
        return;
    event.now_ns = pawli_boot_ns();
    pawli_wait_step(&hold->fsm, &event, &effects);
    if (hold->fsm.state != PAWLI_WAIT_QUEUED) {
        leave_queue(hold);
    } else if (hold->queue == NULL && !join_queue(hold)) {
        step_with(hold, PAWLI_WAIT_CANCEL, PAWL_ENOMEM);
        return;
    }
    if (effects.new_id && replace_id(hold, effects.tombstone) < 0) {
        hold->fsm.state = PAWLI_WAIT_SLEEPING; /* nothing was sent */
        step_with(hold, PAWLI_WAIT_CANCEL, PAWL_ESYSTEM);
        return;
    }
    if (effects.send_acquire)
        send_acquire(hold);
    if (effects.send_heartbeat)
        poll_waiter(hold);
    if (effects.finished) {
        stop_acquiring(hold);
        hold->tombstone = effects.tombstone;
    } else if (effects.wake_ns == PAWLI_NEVER) {
        pawli_loop_timer_clear(loop, &hold->timer);
    } else {
        pawli_loop_timer_set(loop, &hold->timer, effects.wake_ns);
    }
    if (effects.send_cancel) { /* the release takes over the reference */
        hold->canceled = true;
        pawli_redis_release(&hold->store->base, &hold->base, 0, effects.give_up_ns);
    }

    /* Last, because the engine may release the hold from its callback. */
    if (effects.report_result && effects.result == 0) {
        report_grant(hold, &effects);
        return;
    }
    if (effects.report_result)
        report_failure(hold, effects.result);
    if (effects.finished && !effects.send_cancel)
        pawli_redis_hold_unref(hold);
}

/* ---- Events ---- */

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_redis_hold *hold = PAWLI_CONTAINER(timer, struct pawli_redis_hold, timer);
    const struct pawli_wait_queue *queue = hold->queue;

    hold->refs++;
    /* To tell a timeout from an outage, the state machine must know whether the server replies. */
    if (queue != NULL && queue->items != NULL)
        step(hold, (struct pawli_wait_event){ .kind = PAWLI_WAIT_HEARTBEAT_PENDING,
                                              .sent_ns = queue->heartbeat_started_ns });
    else if (queue != NULL && queue->last_error < 0)
        step_with(hold, PAWLI_WAIT_HEARTBEAT_REPLY, queue->last_error);
    else if (hold->fsm.state == PAWLI_WAIT_TRYING) /* in this state the timer is the deadline */
        withdraw_attempt(hold);
    step_with(hold, PAWLI_WAIT_TICK, 0);
    pawli_redis_hold_unref(hold);
}

int pawli_redis_acquire(struct pawli_store *store, struct pawli_hold *base)
{
    struct pawli_redis_hold *hold = pawli_redis_hold_of(base);
    int rc = pawli_redis_hold_init(pawli_redis_store_of(store), hold);

    if (rc < 0)
        return rc;
    hold->timer.fire = on_timer;
    pawli_wait_init(&hold->fsm, base->try_once, base->deadline_ns, base->lease_ms, &hold->backoff);
    hold->fsm.confirm = (base->flags & (PAWL_CONFIRM | PAWL_NO_RENEW)) != 0;
    pawli_list_append(&hold->store->acquiring, &hold->link);
    step_with(hold, PAWLI_WAIT_START, 0);
    return 0;
}

void pawli_redis_cancel(struct pawli_store *store, struct pawli_hold *base, int result)
{
    (void)store;
    step_with(pawli_redis_hold_of(base), PAWLI_WAIT_CANCEL, result);
}

void pawli_redis_handoff(struct pawli_redis_store *store, const char *hold_id, uint64_t token,
                         int64_t sent_ns)
{
    struct pawli_redis_hold *hold = find_waiter(store, hold_id);

    if (hold == NULL)
        return; /* the waiter has left, and its provisional grant expires by itself */
    if (hold->base.events->owner_token != NULL &&
        token < hold->base.events->owner_token(&hold->base)) {
        poll_waiter(hold); /* a stale message: the owner has a newer grant */
        return;
    }
    hold->token = token;
    if (hold->queue != NULL && frozen_ns(hold, MAX(sent_ns, hold->fsm.seen_queued_ns)) > 0)
        poll_waiter(hold); /* the grant may have expired during the freeze */
    else
        step(hold, (struct pawli_wait_event){ .kind = PAWLI_WAIT_HANDOFF, .sent_ns = sent_ns });
}

void pawli_redis_wake_waiters(struct pawli_redis_store *store, const struct pawli_request *req)
{
    const struct pawli_reply *reply = &req->reply;

    if (reply->granted_id[0] != '\0') {
        pawli_redis_handoff(store, reply->granted_id, reply->granted_token, req->sent_ns);
    } else if (req->op == PAWLI_OP_RELEASE && reply->code == 0 && store->queues.n > 0) {
        struct pawli_wait_queue *queue = find_queue(store, req->key);

        /* Without Pub/Sub, only a heartbeat finds out whether the release admitted them. */
        if (queue != NULL && pawli_redis_node_of(waiter_at(queue->waiters.next))->subscription ==
                                 PAWLI_SUBSCRIPTION_REFUSED)
            send_heartbeat(queue);
    }
}

/* Polls every queue, because messages may have been missed, and retries what can be retried. */
void pawli_redis_acquires_resume(struct pawli_redis_store *store, enum pawli_wait_event_kind kind)
{
    for (struct pawli_list *link = store->acquiring.next, *next; link != &store->acquiring;
         link = next) {
        struct pawli_redis_hold *hold = PAWLI_CONTAINER(link, struct pawli_redis_hold, link);

        next = link->next;
        if (hold->queue != NULL && hold->queue->waiters.next == &hold->queue_link) {
            subscribe_to_slot(hold);
            send_heartbeat(hold->queue);
        }
        step_with(hold, kind, 0);
    }
}

void pawli_redis_acquires_drop(struct pawli_redis_store *store)
{
    struct pawli_redis_hold *hold;

    while ((hold = PAWLI_LIST_POP(&store->acquiring, struct pawli_redis_hold, link)) != NULL) {
        stop_acquiring(hold);
        if (hold->fsm.state != PAWLI_WAIT_ABANDONED)
            hold->base.events->acquired(&hold->base, PAWL_ECLOSED, NULL, NULL);
        pawli_redis_hold_unref(hold);
    }
}
