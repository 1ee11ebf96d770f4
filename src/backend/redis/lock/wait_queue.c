/* Tracks this client's waiters for each lock, and sends their heartbeats. See wait_queue.h. */
#include "backend/redis/lock/wait_queue.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/redis/conn/subscriber.h"
#include "backend/redis/lock/poll_pace.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/keys.h"
#include "backend/redis/protocol/request.h"
#include "core/result.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/random.h"
#include "util/timers.h"

#define HEARTBEAT_NS (500 * PAWLI_NS_PER_MS)
/* A heartbeat asks about the client's first COVERED_MIN waiters for a lock. If the last heartbeat
 * found many grants, as when many readers enter together, it asks about up to COVERED_MAX. */
#define COVERED_MIN 64
#define COVERED_MAX 256
/* A client that waits for more locks than this sends heartbeats half as often. */
#define MANY_QUEUES 1000
/* Limits a client that polls many locks to 5,000 polls per second. */
#define POLL_SPACING_NS (200 * PAWLI_NS_PER_US)

/* This client's waiters for one lock. It is freed when the last waiter leaves, or, if a heartbeat
 * is in flight then, when its reply arrives. */
struct pawli_wait_queue {
    struct pawli_redis_store *store;
    pawli_heartbeat_fn *on_heartbeat;
    struct pawli_map_node table_node;
    struct pawli_list waiters;
    struct pawli_timer timer;
    int64_t period_ns;
    struct pawli_poll_pace pace; /* times the polls if the client has no Pub/Sub */
    struct pawli_request heartbeat;
    /* The waiters that the heartbeat in flight asks about, or NULL if none is in flight. A waiter
     * may leave before the reply, so each item keeps a reference to its hold. */
    struct pawli_heartbeat_item *items;
    int64_t heartbeat_started_ns;
    /* Until this time, heartbeats ask only about the few waiters that can have a grant. */
    int64_t full_heartbeat_due_ns;
    bool repeat;      /* send another heartbeat when the current one completes */
    size_t n_granted; /* how many grants the last heartbeat found */
    int last_error;
};

static void send_heartbeat(struct pawli_wait_queue *queue);

/* ---- Queue entries ---- */

static uint64_t id_hash(const char *hold_id)
{
    return pawli_hash(PAWLI_HASH_START, hold_id, PAWLI_ID_LEN);
}

struct pawli_redis_hold *pawli_waiter_find(struct pawli_redis_store *store, const char *hold_id)
{
    FOR_EACH_WITH_HASH (struct pawli_redis_hold, hold, &store->waiters, id_hash(hold_id),
                        waiter_node) {
        if (memcmp(hold->base.id, hold_id, PAWLI_ID_LEN) == 0)
            return hold;
    }
    return NULL;
}

bool pawli_waiter_has_entry(const struct pawli_redis_hold *hold)
{
    return hold->waiter.subscriber != NULL;
}

void pawli_waiter_unregister(struct pawli_redis_hold *hold)
{
    if (pawli_waiter_has_entry(hold))
        pawli_map_remove(&hold->store->waiters, &hold->waiter_node);
}

void pawli_waiter_drop_entry(struct pawli_redis_hold *hold)
{
    pawli_waiter_unregister(hold);
    hold->waiter = (struct pawli_waiter_args){ 0 };
}

bool pawli_waiter_ensure_entry(struct pawli_redis_hold *hold, const struct pawli_node *node)
{
    /* Keep an existing queue entry, unless it was made while the client was polling and the client
     * has since subscribed. Heartbeats then carry a different subscriber name, so the server would
     * take the old entry for dead. The new entry has the same hold id, so the next attempt still
     * finds a grant to the old one. */
    if (pawli_waiter_has_entry(hold) && (hold->waiter.subscriber[0] != PAWLI_POLLING_PREFIX[0] ||
                                         node->subscriber_name[0] == PAWLI_POLLING_PREFIX[0]))
        return true;
    pawli_waiter_drop_entry(hold);
    if (pawli_map_add(&hold->store->waiters, &hold->waiter_node, id_hash(hold->base.id)) < 0)
        return false;
    hold->waiter.subscriber = node->subscriber_name;
    hold->waiter.requested_ms = pawli_node_server_us(node, hold->base.started_ns) / 1000;
    /* On a slow network, tell the server to skip this waiter from two round trips before its
     * timeout, because a handoff can take that long. The lock could otherwise go to one waiter
     * after another just as each gives up, and nobody would get to use it. */
    if (hold->base.deadline_ns != PAWLI_NEVER)
        hold->waiter.deadline_us =
            pawli_node_server_us(node, hold->base.deadline_ns) - 2 * pawli_node_latency_us(node);
    return true;
}

/* ---- Heartbeats ---- */

static struct pawli_redis_hold *waiter_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_redis_hold, queue_link);
}

static size_t count_permits(const struct pawli_hold *hold)
{
    return hold->mode == PAWL_MODE_SEMAPHORE ? (size_t)hold->limit : 1;
}

static int64_t *usual_grant_interval_of(const struct pawli_redis_hold *hold)
{
    return &hold->store->usual_grant_intervals_ns[hold->key->slot % PAWLI_USUAL_GRANT_INTERVALS];
}

static int64_t poll_delay_ns(struct pawli_wait_queue *queue, const struct pawli_request *req)
{
    const struct pawli_redis_hold *first = waiter_at(queue->waiters.next);
    int64_t now_ns = pawli_boot_ns();
    int64_t delay_ns =
        pawli_poll_delay_ns(&queue->pace, &req->reply.position, *usual_grant_interval_of(first),
                            now_ns - req->sent_ns, now_ns);

    return MAX(delay_ns, (int64_t)queue->store->queues.n * POLL_SPACING_NS);
}

/* Sets the timer for the lock's next heartbeat. @req is the last completed request for the lock, or
 * NULL. Its reply can bring the heartbeat forward, for example to when the lock expires. */
static void schedule_heartbeat(struct pawli_wait_queue *queue, const struct pawli_request *req)
{
    const struct pawli_reply *reply = req != NULL ? &req->reply : NULL;
    struct pawli_redis_store *store = queue->store;
    int64_t delay_ns = queue->period_ns;

    /* With many queues, heartbeats load the server. Twice the period is still within the 1.5 s
     * after which the server considers a client dead. */
    if (store->queues.n > MANY_QUEUES && delay_ns == HEARTBEAT_NS)
        delay_ns *= 2;
    delay_ns -= (int64_t)pawli_jitter(&store->jitter_seed, (uint64_t)delay_ns / 5 + 1);
    if (reply != NULL && reply->position.is_known) {
        int64_t poll_ns = poll_delay_ns(queue, req);

        delay_ns = MIN(delay_ns, poll_ns);
    }
    /* No script runs when a lock expires, so nobody hands it off. The client of the first waiter
     * therefore sends a heartbeat right after the expiry. */
    if (reply != NULL && reply->is_first && reply->ttl_ms >= 0 &&
        reply->ttl_ms < delay_ns / PAWLI_NS_PER_MS)
        delay_ns = (reply->ttl_ms + 1) * PAWLI_NS_PER_MS;
    pawli_loop_timer_set(store->loop, &queue->timer, pawli_boot_ns() + delay_ns);
}

static void apply_heartbeat(struct pawli_wait_queue *queue, const struct pawli_request *req,
                            const struct pawli_heartbeat_item *waiter)
{
    int code = pawli_is_error(req->reply.code) ? req->reply.code : waiter->code;

    /* The server drops a waiter whose client was silent for too long. It has then probably also
     * dropped the later waiters, which this heartbeat did not ask about. Check them at once. */
    if (code == PAWL_ENOTLOCKED)
        queue->repeat = true;
    /* After an error or a dropped waiter, make the next heartbeat a full one, which asks about the
     * first COVERED_MIN waiters or more. A waiter keeps an error until a heartbeat asks about it
     * again, and would report that error at its timeout although the server works again. */
    if (code == PAWL_ENOTLOCKED || pawli_is_error(code))
        queue->full_heartbeat_due_ns = 0;
    queue->on_heartbeat(waiter->arg, code, waiter, req);
}

/* Counts the grants that a heartbeat has found. If even the last waiter of a full-size heartbeat
 * has the lock, later waiters may have it too, so another heartbeat follows at once. Their
 * unconfirmed grants could expire if they had to wait for the periodic ones. */
static void count_grants(struct pawli_wait_queue *queue, const struct pawli_request *req)
{
    size_t n = req->reply.code == 0 ? req->heartbeat.n : 0;

    queue->n_granted = 0;
    for (size_t i = 0; i < n; i++)
        queue->n_granted += queue->items[i].code == 0;
    if (n >= COVERED_MIN && queue->items[n - 1].code == 0)
        queue->repeat = true;
}

static void on_heartbeat_reply(struct pawli_request *req)
{
    struct pawli_wait_queue *queue = PAWLI_CONTAINER(req, struct pawli_wait_queue, heartbeat);
    struct pawli_redis_store *store = queue->store;

    pawli_redis_request_done(store, req);
    count_grants(queue, req);
    for (size_t i = 0; i < req->heartbeat.n; i++) {
        const struct pawli_heartbeat_item *waiter = &queue->items[i];
        struct pawli_redis_hold *hold = waiter->arg;

        if (!store->closing && hold->queue == queue && strcmp(hold->base.id, waiter->hold_id) == 0)
            apply_heartbeat(queue, req, waiter);
        pawli_redis_hold_unref(hold);
    }
    free(queue->items);
    queue->items = NULL;
    if (pawli_list_empty(&queue->waiters)) {
        free(queue);
        return;
    }
    queue->last_error = req->reply.code;
    schedule_heartbeat(queue, req);
    if (queue->repeat && !store->closing)
        send_heartbeat(queue);
}

/* Returns the subscriber name to send in a heartbeat, normally the client's current one. But the
 * first waiter may have queued while the client was still polling, under a different name. The
 * server keeps a free lock for that waiter until a heartbeat with the old name arrives. */
static const char *heartbeat_name(const struct pawli_redis_hold *first,
                                  const struct pawli_node *node)
{
    const char *name = first->waiter.subscriber;

    return name != NULL && name[0] == PAWLI_POLLING_PREFIX[0] ? name : node->subscriber_name;
}

/* Returns how many waiters the next heartbeat covers at most.
 *
 * A hot lock needs a heartbeat for most handoffs, and the server examines each waiter in it. So a
 * full heartbeat is normally sent at most twice per period. The heartbeats in between cover only
 * the waiters that can have a grant: the first one of a mutex, one for each permit of a semaphore,
 * or all readers. A client that polls adds one more, because it times its next poll by that
 * waiter's position. */
static size_t heartbeat_size(struct pawli_wait_queue *queue, bool polls)
{
    const struct pawli_hold *first = &waiter_at(queue->waiters.next)->base;
    size_t n_full = MIN(MAX(4 * queue->n_granted, COVERED_MIN), COVERED_MAX);
    int64_t now_ns = pawli_boot_ns();

    if (now_ns < queue->full_heartbeat_due_ns && first->mode != PAWL_MODE_SHARED)
        return MIN(n_full, count_permits(first) + (polls ? 1 : 0));
    queue->full_heartbeat_due_ns = now_ns + queue->period_ns / 2;
    return n_full;
}

static void send_heartbeat(struct pawli_wait_queue *queue)
{
    struct pawli_list *link = queue->waiters.next;
    struct pawli_node *node = pawli_redis_node_of(waiter_at(link));
    size_t n = 1, n_max;

    pawli_subscriber_check(&node->subscriber);
    queue->repeat = queue->items != NULL;
    if (queue->repeat)
        return;
    n_max = heartbeat_size(queue, node->subscription == PAWLI_SUBSCRIPTION_POLLING);
    for (; link->next != &queue->waiters && n < n_max; link = link->next)
        n++;
    if (node->subscriber_name != NULL)
        queue->items = malloc(n * sizeof *queue->items);
    else /* the lock has moved to another node: open a Pub/Sub connection to it */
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
                                               .subscriber = heartbeat_name(waiter_at(link), node),
                                               .heartbeat = { queue->items, n },
                                               .done = on_heartbeat_reply };
    for (size_t i = 0; i < n; i++, link = link->next) {
        struct pawli_redis_hold *hold = waiter_at(link);
        struct pawli_heartbeat_item *waiter = &queue->items[i];

        *waiter = (struct pawli_heartbeat_item){ .hold = pawli_redis_hold_args(hold), .arg = hold };
        waiter->hold.id = memcpy(waiter->hold_id, hold->base.id, sizeof waiter->hold_id);
        hold->refs++;
        if (hold->is_next)
            memcpy(queue->heartbeat.successor_ids, hold->base.id, sizeof hold->base.id);
        hold->is_next = false;
    }
    pawli_redis_send(queue->store, &queue->heartbeat);
}

static void on_heartbeat_timer(struct pawli_timer *timer)
{
    send_heartbeat(PAWLI_CONTAINER(timer, struct pawli_wait_queue, timer));
}

void pawli_wait_queue_send_heartbeat(struct pawli_redis_hold *hold)
{
    if (hold->queue != NULL)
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
    FOR_EACH_WITH_HASH (struct pawli_wait_queue, queue, &store->queues, key_hash(key), table_node) {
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

bool pawli_wait_queue_join(struct pawli_redis_hold *hold, pawli_heartbeat_fn *on_heartbeat)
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
        queue->on_heartbeat = on_heartbeat;
        queue->timer.fire = on_heartbeat_timer;
        queue->period_ns = HEARTBEAT_NS;
        pawli_list_init(&queue->waiters);
        subscribe_to_slot(hold);
    }
    queue->period_ns = MIN(queue->period_ns, hold->base.lease_ms * PAWLI_NS_PER_MS / 4);
    /* Keep the local list sorted by ticket, the order in which the server grants. A heartbeat asks
     * only about the first waiters of this list, so in any other order it could miss a grant. */
    next = &queue->waiters;
    while (next->prev != &queue->waiters && waiter_at(next->prev)->ticket > hold->ticket)
        next = next->prev;
    hold->queue = queue;
    pawli_list_append(next, &hold->queue_link);
    if (queue->waiters.next == queue->waiters.prev)
        schedule_heartbeat(queue, &hold->req);
    return true;
}

void pawli_wait_queue_leave(struct pawli_redis_hold *hold)
{
    struct pawli_wait_queue *queue = hold->queue;

    if (queue == NULL)
        return;
    hold->queue = NULL;
    if (queue->waiters.next == &hold->queue_link)
        queue->pace = (struct pawli_poll_pace){ 0 };
    pawli_list_remove(&hold->queue_link);
    if (!pawli_list_empty(&queue->waiters))
        return;
    pawli_map_remove(&hold->store->queues, &queue->table_node);
    pawli_loop_timer_clear(hold->store->loop, &queue->timer);
    if (queue->items == NULL)
        free(queue);
}

/* ---- Events of the store ---- */

int64_t pawli_wait_queue_pending_since_ns(const struct pawli_wait_queue *queue)
{
    return queue->items != NULL ? queue->heartbeat_started_ns : PAWLI_NEVER;
}

int pawli_wait_queue_error(const struct pawli_wait_queue *queue)
{
    return MIN(queue->last_error, 0);
}

static struct pawli_redis_hold *first_waiter(struct pawli_redis_store *store,
                                             const struct pawli_key *key)
{
    struct pawli_wait_queue *queue = store->queues.n > 0 ? find_queue(store, key) : NULL;

    return queue != NULL ? waiter_at(queue->waiters.next) : NULL;
}

void pawli_wait_queue_name_successors(struct pawli_redis_hold *releasing)
{
    const struct pawli_redis_hold *first = first_waiter(releasing->store, releasing->key);
    size_t n_left = MIN(count_permits(&releasing->base), PAWLI_SUCCESSORS_MAX);
    char *end = releasing->req.successor_ids;

    if (first == NULL)
        return;
    FOR_EACH (struct pawli_redis_hold, waiter, &first->queue->waiters, queue_link) {
        memcpy(end, waiter->base.id, PAWLI_ID_LEN);
        end += PAWLI_ID_LEN;
        *end++ = ' ';
        if (--n_left == 0)
            break;
    }
    end[-1] = '\0';
}

void pawli_wait_queue_granted(const struct pawli_redis_hold *hold)
{
    const struct pawli_redis_hold *first = first_waiter(hold->store, hold->key);
    size_t n_left = COVERED_MIN;

    if (first == NULL)
        return;
    FOR_EACH (struct pawli_redis_hold, waiter, &first->queue->waiters, queue_link) {
        if (strcmp(waiter->base.owner, hold->base.owner) == 0) {
            first->queue->full_heartbeat_due_ns = 0;
            send_heartbeat(first->queue);
            return;
        }
        if (--n_left == 0)
            return;
    }
}

void pawli_wait_queue_record_grant_interval(const struct pawli_redis_hold *hold)
{
    const struct pawli_node *node;
    int64_t grant_interval_ns;

    /* Measure only holds that had to wait, because only they are typical of a contended lock. Skip
     * readers: they hold the lock together, so their hold time is not the time between two
     * grants. */
    if (hold->ticket == 0 || hold->canceled || hold->base.mode == PAWL_MODE_SHARED)
        return;
    node = pawli_redis_node_of(hold);
    if (node->subscription != PAWLI_SUBSCRIPTION_POLLING)
        return;
    grant_interval_ns = pawli_boot_ns() - hold->granted_ns + node->pipeline.round_trip_ns;
    *usual_grant_interval_of(hold) = pawli_poll_usual_interval_ns(
        *usual_grant_interval_of(hold), grant_interval_ns / MAX(hold->base.limit, 1));
}

void pawli_wait_queue_released(struct pawli_redis_store *store, const struct pawli_key *key)
{
    struct pawli_redis_hold *first = first_waiter(store, key);

    /* Without Pub/Sub, only a heartbeat finds out whether the release admitted the waiters. */
    if (first != NULL && pawli_redis_node_of(first)->subscription == PAWLI_SUBSCRIPTION_POLLING)
        send_heartbeat(first->queue);
}

void pawli_wait_queue_resume(struct pawli_redis_hold *hold)
{
    if (hold->queue == NULL || hold->queue->waiters.next != &hold->queue_link)
        return;
    subscribe_to_slot(hold);
    send_heartbeat(hold->queue);
}
