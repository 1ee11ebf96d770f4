/* Keeps excess waiters for a lock inside the client, and decides when each may go to the store.
 *
 * Such a deferred waiter sends no request of its own. It must still learn whether its owner already
 * holds the lock, and whether its timeout means "busy" or an outage. One shared query per lock, the
 * probe, provides both facts. */
#include "engine/admission.h"

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "backend/backend.h"
#include "core/lock_name.h"
#include "core/overload.h"
#include "core/result.h"
#include "core/wait_policy.h"
#include "engine/context.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/map.h"
#include "util/timers.h"

/* Limits a burst of requests for one shared lock or semaphore. Many such acquires can succeed
 * together, so a client sends more than PAWL_FIFO_WAITERS of them. It stops when this many have
 * been neither granted nor told to wait. */
#define UNDECIDED_MAX 256
/* The most readers of one name that a client queues in the store. The limit is high because
 * consecutive readers get the lock together. With a low limit, only a few readers would get in
 * between two grants to another client's writers. */
#define READERS_MAX 1024
/* Decides whether a waiter that times out inside the client reports "busy" or an error. If the
 * store last showed the lock as held within this time plus two round trips, the result can be
 * PAWL_EBUSY. After a longer silence, the store may be down. */
#define BUSY_TRUSTED_NS (PAWLI_PROBE_NS + PAWLI_STALLED_NS)

/* The normal time between two queries for a lock's holders (probes). */
#define PROBE_INTERVAL_NS (300 * PAWLI_NS_PER_MS)
/* The shortest time between probes, as when a waiter is past its timeout and needs a reply. */
#define PROBE_INTERVAL_URGENT_NS (10 * PAWLI_NS_PER_MS)
/* The time between probes that only check whether a waiter's owner has become a holder. */
#define PROBE_INTERVAL_IDLE_NS (2000 * PAWLI_NS_PER_MS)
/* After this many probes that did not show the lock as busy, the urgent interval is not used. */
#define INCONCLUSIVE_MAX 8

/* This client's pending acquires of one name. */
struct pawli_local_queue {
    unsigned refs; /* one per waiter, and one while a query to the store is in flight */
    struct pawl_client *client;
    struct pawli_name *name;
    struct pawli_map_node node;
    struct pawli_timer timer;
    struct pawli_overload overload;

    struct pawli_list admitted; /* waiters that were allowed to go to the store */
    int n_admitted;
    /* How many admitted waiters the store has told that the lock is busy. */
    int n_blocked;
    /* The store has reported the lock as busy. Cleared by a grant while no waiter is blocked. */
    bool is_contended;

    struct pawli_list deferred; /* waiters inside the client, oldest first */
    /* Waiters inside the client whose owner seems to hold the lock already. They are admitted
     * first, regardless of the limit. */
    struct pawli_list reentering;
    int n_deferred; /* waiters in `deferred` and `reentering` together */
    /* How many of the waiters inside the client want the lock exclusively, and how many are about
     * to time out. */
    int n_deferred_writers, n_near_timeout;
    /* Waiters that are past their wait timeout, but cannot return PAWL_EBUSY until a reply shows
     * that the lock is busy. */
    struct pawli_list overdue;
    /* The waiters inside the client that have an explicit owner, indexed to find re-entries. */
    struct pawli_map by_owner;

    int64_t busy_ns; /* when a reply last showed that the lock is busy */
    int error;       /* the error of a request that has failed since busy_ns, or 0 */
    char *detail;
    int64_t held_ns; /* when a reply last showed that the lock has holders */

    struct pawli_query probe;
    bool is_probing;
    /* Whether a waiter with an explicit owner, or with one from pawl_owner_parse(), has arrived
     * since the lock's holders were last queried. It may be a re-entry, so another query is due. */
    bool has_new_owner, has_imported_owner;
    int n_inconclusive; /* queries sent to the store since a reply last showed the lock as busy */
    int64_t probe_sent_ns;
    int64_t round_trip_ns; /* duration of the last query that had to reach the store, or 0 */
    /* The last acquire that found the lock busy took over 200 ms to do so. The store may be slow,
     * so its round trip should be measured. */
    bool seems_slow;
    int64_t holders_read_ns; /* when the last successful query for the holders was sent */
};

static struct pawli_admission *waiter_at(struct pawli_list *link)
{
    return PAWLI_CONTAINER(link, struct pawli_admission, link);
}

static void queue_unref(struct pawli_local_queue *queue)
{
    if (--queue->refs > 0)
        return;
    pawli_loop_timer_clear(queue->client->loop, &queue->timer);
    pawli_map_remove(&queue->client->local_queues, &queue->node);
    pawli_map_destroy(&queue->by_owner);
    pawli_name_unref(queue->name);
    free(queue->detail);
    free(queue);
}

/* ---- Choosing the next waiter to admit, and when to query the store ---- */

/* Returns whether the client may send one more acquire like @hold to the store. */
static bool has_room(const struct pawli_local_queue *queue, const struct pawli_hold *hold,
                     bool is_overloaded)
{
    int window = is_overloaded ? queue->overload.window : PAWL_FIFO_WAITERS;

    /* A semaphore may queue twice as many waiters in the store. Its queue moves faster, and it
     * costs extra requests each time that the front of the queue passes to another client. */
    if (queue->n_admitted < (hold->limit > 1 ? 2 * window : window))
        return true;
    if (queue->n_admitted - queue->n_blocked >= UNDECIDED_MAX)
        return false;
    if (hold->mode != PAWL_MODE_SHARED)
        return !queue->is_contended && queue->n_admitted < hold->limit;
    /* During an overload the newest waiters go first, so a stream of new readers would starve this
     * client's waiting writers. Readers then do not get their higher limit. */
    return queue->n_admitted < READERS_MAX && !(is_overloaded && queue->n_deferred_writers > 0);
}

/* Returns whether @hold, if sent now, could join the store's queue ahead of an earlier conflicting
 * acquire that is still in flight. That would break the order of arrival. */
static bool could_overtake(const struct pawli_local_queue *queue, const struct pawli_hold *hold)
{
    if (!queue->client->store->reorders_acquires)
        return false;
    FOR_EACH (struct pawli_admission, earlier, &queue->admitted, link) {
        if (earlier->state == PAWLI_ADMISSION_IN_STORE && !earlier->is_blocked &&
            (hold->mode == PAWL_MODE_EXCLUSIVE || earlier->hold->mode == PAWL_MODE_EXCLUSIVE))
            return true;
    }
    return false;
}

/* Returns the waiter that may leave the local queue and go to the store now, or NULL. */
static struct pawli_admission *next_to_admit(const struct pawli_local_queue *queue)
{
    int64_t now_ns = pawli_boot_ns();
    struct pawli_admission *next;
    bool is_overloaded;

    if (!pawli_list_empty(&queue->reentering))
        return waiter_at(queue->reentering.next);
    if (pawli_list_empty(&queue->deferred))
        return NULL;
    next = waiter_at(queue->deferred.next);
    is_overloaded =
        pawli_overload_prefers_newest(&queue->overload, now_ns, now_ns - next->arrived_ns);
    if (is_overloaded)
        next = waiter_at(queue->deferred.prev);
    else if (could_overtake(queue, next->hold))
        return NULL;
    return has_room(queue, next->hold, is_overloaded) ? next : NULL;
}

/* Returns when the waiters inside the client next need a reply from the store, to know at their
 * timeout whether the lock is still busy. 0 means at once. */
static int64_t reply_due_ns(const struct pawli_local_queue *queue)
{
    /* If the store seems slow, measure its round trip now. The result of a timeout depends on that
     * time, and a query sent just before the first timeout would be answered too late. */
    if (queue->seems_slow && queue->round_trip_ns == 0)
        return 0;
    if (queue->n_near_timeout == 0)
        return PAWLI_NEVER;
    return pawli_list_empty(&queue->overdue) ? queue->busy_ns + PROBE_INTERVAL_NS : 0;
}

static int64_t next_probe_ns(const struct pawli_local_queue *queue)
{
    int64_t regular_ns = queue->probe_sent_ns + PROBE_INTERVAL_NS;
    int64_t due_ns = queue->has_imported_owner ? 0 : reply_due_ns(queue);

    if (queue->is_probing || queue->n_deferred == 0)
        return PAWLI_NEVER;
    /* Many queries in a row have not shown the lock as busy, as during an outage. Fall back to the
     * regular interval, so that urgent queries do not flood the store. */
    if (queue->n_inconclusive >= INCONCLUSIVE_MAX)
        return regular_ns;
    if (queue->has_new_owner)
        due_ns = MIN(due_ns, regular_ns);
    else if (queue->by_owner.n > 0)
        /* Keep checking, because a waiter's owner can get the lock through another client at any
         * time. The waiter must then re-enter instead of waiting. */
        due_ns = MIN(due_ns, queue->probe_sent_ns + PROBE_INTERVAL_IDLE_NS);
    return MAX(due_ns, queue->probe_sent_ns + PROBE_INTERVAL_URGENT_NS);
}

/* Sets the queue's timer for admitting the next waiter or querying the store. Waiters are admitted
 * only from this timer, so that their callbacks never run inside a call from acquire.c. */
static void schedule_queue_timer(struct pawli_local_queue *queue)
{
    if (queue->n_deferred > 0)
        pawli_loop_timer_set(queue->client->loop, &queue->timer,
                             next_to_admit(queue) != NULL ? 0 : next_probe_ns(queue));
}

/* ---- Re-entry ---- */

static uint64_t hash_owner(const char *owner)
{
    return pawli_hash(PAWLI_HASH_START, owner, strnlen(owner, PAWLI_OWNER_PREFIX_LEN));
}

static void mark_reentering(struct pawli_admission *waiter)
{
    waiter->is_reentering = true;
    pawli_list_remove(&waiter->link);
    pawli_list_append(&waiter->queue->reentering, &waiter->link);
}

/* Marks the waiters of @owner, which holds the lock, as re-entries that skip the local queue.
 * Comparing hashes is enough: after a collision a waiter only goes to the store early, and the
 * store decides whether it really re-enters. */
static void mark_waiters_of(struct pawli_local_queue *queue, const char *owner)
{
    struct pawli_map_node *node =
        queue->by_owner.n > 0 ? pawli_map_first(&queue->by_owner, hash_owner(owner)) : NULL;

    for (; node != NULL; node = pawli_map_next(node))
        mark_reentering(PAWLI_CONTAINER(node, struct pawli_admission, by_owner));
}

static void mark_waiters_of_holders(struct pawli_local_queue *queue,
                                    const struct pawl_lock_info *info)
{
    for (size_t i = 0; i < info->holders_len; i++)
        mark_waiters_of(queue, info->holders[i]->owner);
    if (info->holders_len == info->n_holders)
        return;
    /* The reply lists only some of the holders, so any waiter with an explicit owner may be a
     * re-entry. Send them all to the store, or an owner could wait for its own lock. */
    FOR_EACH_SAFE (struct pawli_admission, waiter, &queue->deferred, link) {
        if (waiter->may_reenter)
            mark_reentering(waiter);
    }
}

/* ---- Replies of the store ---- */

static void record_error(struct pawli_local_queue *queue, int error, const char *detail)
{
    queue->error = error;
    free(queue->detail);
    queue->detail = detail != NULL ? strdup(detail) : NULL;
}

static void record_busy(struct pawli_local_queue *queue)
{
    struct pawli_admission *waiter;

    queue->busy_ns = queue->held_ns = pawli_boot_ns();
    queue->error = 0;
    queue->n_inconclusive = 0;
    while ((waiter = PAWLI_LIST_POP(&queue->overdue, struct pawli_admission, overdue_link)) != NULL)
        pawli_loop_timer_set(queue->client->loop, &waiter->timer, queue->busy_ns);
}

static void on_probed(struct pawli_query *probe, int result, const char *detail)
{
    struct pawli_local_queue *queue = PAWLI_CONTAINER(probe, struct pawli_local_queue, probe);

    queue->is_probing = false;
    if (pawli_is_error(result)) {
        record_error(queue, result, detail);
        queue->has_new_owner = queue->by_owner.n > 0;
    } else {
        queue->holders_read_ns = queue->probe_sent_ns;
        if (probe->needs_reply)
            queue->round_trip_ns = MAX(pawli_boot_ns() - queue->probe_sent_ns, 1);
    }
    if (result == 0)
        mark_waiters_of_holders(queue, probe->info);
    if (result == 0 && probe->needs_reply) {
        queue->held_ns = pawli_boot_ns();
        /* Having holders does not make a shared lock or a semaphore busy. Count the lock as busy
         * only if the store is also making one of this client's acquires wait. */
        if (queue->n_blocked > 0)
            record_busy(queue);
    }
    pawl_lock_info_free(probe->info);
    schedule_queue_timer(queue);
    queue_unref(queue);
}

static void send_probe(struct pawli_local_queue *queue)
{
    int rc;

    queue->refs++;
    queue->is_probing = true;
    queue->has_new_owner = queue->has_imported_owner = false;
    queue->probe_sent_ns = pawli_boot_ns();
    queue->probe = (struct pawli_query){ .kind = PAWLI_QUERY_HOLDERS,
                                         .name = queue->name,
                                         .needs_reply = reply_due_ns(queue) != PAWLI_NEVER,
                                         .done = on_probed };
    queue->n_inconclusive += queue->probe.needs_reply;
    rc = queue->client->backend->query(queue->client->store, &queue->probe);
    if (rc < 0)
        on_probed(&queue->probe, rc, NULL);
}

/* ---- Timeouts ---- */

static bool is_reentry_ruled_out(const struct pawli_admission *waiter)
{
    return !waiter->is_reentering &&
           (!waiter->may_reenter || waiter->queue->holders_read_ns >= waiter->arrived_ns);
}

/* Returns whether the lock is known to have been unavailable to this waiter. Either the store told
 * the waiter so, or the lock was seen busy after the waiter arrived and the waiter's owner is not a
 * holder. */
static bool found_busy(const struct pawli_admission *waiter)
{
    return waiter->is_blocked ||
           (is_reentry_ruled_out(waiter) && waiter->queue->busy_ns > waiter->arrived_ns);
}

/* Returns whether requests were sent long enough ago that the store should have shown the lock as
 * busy by now. If this process was paused until just now, nothing was sent, and the lack of replies
 * must not be reported as an outage. */
static bool had_time_to_reply(const struct pawli_admission *waiter)
{
    const struct pawli_local_queue *queue = waiter->queue;
    int64_t stalled_ns = pawli_boot_ns() - PAWLI_STALLED_NS;

    if (waiter->state == PAWLI_ADMISSION_IN_STORE && waiter->admitted_ns <= stalled_ns)
        return true;
    return queue->n_inconclusive > 1 || (queue->is_probing && queue->probe_sent_ns <= stalled_ns);
}

static bool is_still_busy(const struct pawli_admission *waiter)
{
    const struct pawli_local_queue *queue = waiter->queue;

    if (found_busy(waiter) &&
        pawli_boot_ns() - queue->held_ns <= BUSY_TRUSTED_NS + 2 * queue->round_trip_ns)
        return true;
    return queue->is_contended && is_reentry_ruled_out(waiter) && !had_time_to_reply(waiter);
}

/* Returns the result for a waiter that has timed out: PAWL_EBUSY if the lock was busy and the store
 * still replies, and otherwise an error. */
static int timeout_result(const struct pawli_admission *waiter, const char **ret_detail)
{
    const struct pawli_local_queue *queue = waiter->queue;
    struct pawli_outage outage = queue->client->backend->outage(queue->client->store, queue->name);

    if (outage.error != 0) {
        *ret_detail = outage.detail;
        return outage.error;
    }
    if (queue->error != 0) {
        *ret_detail = queue->detail;
        return queue->error;
    }
    if (!is_still_busy(waiter)) {
        *ret_detail = "the request was not sent: the store has not served this client's earlier "
                      "acquires of the lock";
        return PAWL_ENOTREADY;
    }
    *ret_detail = NULL;
    return PAWL_EBUSY;
}

/* Ends the wait of a waiter that is still inside the client. If no reply has shown yet that the
 * lock is busy, the wait is extended to the time limit of a try (PAWL_NO_WAIT). Otherwise a short
 * wait could fail on a free lock that a try would have got. */
static void on_wait_timeout(struct pawli_timer *timer)
{
    struct pawli_admission *waiter = PAWLI_CONTAINER(timer, struct pawli_admission, timer);
    struct pawli_local_queue *queue = waiter->queue;
    const char *detail;
    int result;

    if (!found_busy(waiter) && pawli_boot_ns() < waiter->hold->attempt_until_ns) {
        /* The waiter may already be in the list, if a slow login has extended its time limit. */
        pawli_list_remove(&waiter->overdue_link);
        pawli_list_append(&queue->overdue, &waiter->overdue_link);
        pawli_loop_timer_set(queue->client->loop, timer, waiter->hold->attempt_until_ns);
        schedule_queue_timer(queue);
        return;
    }
    result = timeout_result(waiter, &detail);
    queue->refs++; /* the queue may own `detail`, so it must outlive the callback */
    waiter->resume(waiter, result, detail);
    queue_unref(queue);
}

/* Runs shortly before a waiter's timeout, and makes the queue query the store. Without a recent
 * reply, the timeout could not distinguish a dead store from a busy lock. */
static void on_timeout_near(struct pawli_timer *timer)
{
    struct pawli_admission *waiter = PAWLI_CONTAINER(timer, struct pawli_admission, timer);

    waiter->is_near_timeout = true;
    waiter->queue->n_near_timeout++;
    timer->fire = on_wait_timeout;
    pawli_loop_timer_set(waiter->queue->client->loop, timer, waiter->hold->deadline_ns);
    schedule_queue_timer(waiter->queue);
}

/* ---- Admission ---- */

static void unlink_waiter(struct pawli_admission *waiter)
{
    struct pawli_local_queue *queue = waiter->queue;

    pawli_list_remove(&waiter->link);
    pawli_loop_timer_clear(queue->client->loop, &waiter->timer);
    if (waiter->state == PAWLI_ADMISSION_DEFERRED) {
        queue->n_deferred--;
        queue->n_deferred_writers -= waiter->hold->mode == PAWL_MODE_EXCLUSIVE;
        queue->n_near_timeout -= waiter->is_near_timeout;
        pawli_list_remove(&waiter->overdue_link);
        if (waiter->may_reenter)
            pawli_map_remove(&queue->by_owner, &waiter->by_owner);
    } else {
        queue->n_admitted--;
        queue->n_blocked -= waiter->is_blocked;
    }
    waiter->state = PAWLI_ADMISSION_NONE;
}

static void admit(struct pawli_admission *waiter, int64_t now_ns)
{
    waiter->state = PAWLI_ADMISSION_ADMITTED;
    waiter->admitted_ns = now_ns;
    waiter->queue->n_admitted++;
    pawli_list_append(&waiter->queue->admitted, &waiter->link);
}

static void on_queue_timer(struct pawli_timer *timer)
{
    struct pawli_local_queue *queue = PAWLI_CONTAINER(timer, struct pawli_local_queue, timer);
    struct pawli_admission *waiter;

    queue->refs++;
    while ((waiter = next_to_admit(queue)) != NULL) {
        unlink_waiter(waiter);
        admit(waiter, pawli_boot_ns());
        waiter->resume(waiter, 0, NULL);
    }
    if (next_probe_ns(queue) <= pawli_boot_ns())
        send_probe(queue);
    schedule_queue_timer(queue);
    queue_unref(queue);
}

/* ---- The table of queues ---- */

static struct pawli_local_queue *find_queue(struct pawl_client *client,
                                            const struct pawli_name *name)
{
    FOR_EACH_WITH_HASH (struct pawli_local_queue, queue, &client->local_queues, name->hash, node) {
        if (pawli_name_equal(queue->name, name))
            return queue;
    }
    return NULL;
}

/* Returns the local queue for @name, creating it if needed, or NULL if there is no memory. A new
 * queue has a reference count of 0, so the caller must add a reference. */
static struct pawli_local_queue *find_or_add_queue(struct pawl_client *client,
                                                   struct pawli_name *name)
{
    struct pawli_local_queue *queue = find_queue(client, name);

    if (queue != NULL)
        return queue;
    queue = malloc(sizeof *queue);
    if (queue == NULL)
        return NULL;
    *queue = (struct pawli_local_queue){ .client = client,
                                         .timer.fire = on_queue_timer,
                                         .overload = PAWLI_OVERLOAD_INIT };
    if (pawli_map_add(&client->local_queues, &queue->node, name->hash) < 0) {
        free(queue);
        return NULL;
    }
    queue->name = pawli_name_ref(name);
    pawli_list_init(&queue->admitted);
    pawli_list_init(&queue->deferred);
    pawli_list_init(&queue->reentering);
    pawli_list_init(&queue->overdue);
    return queue;
}

/* ---- Calls from the engine ---- */

bool pawli_admission_is_full(struct pawl_client *client, const struct pawli_hold *hold)
{
    const struct pawli_local_queue *queue = find_queue(client, hold->name);

    if (queue == NULL)
        return false;
    return queue->n_deferred > 0 ||
           !has_room(queue, hold,
                     pawli_overload_prefers_newest(&queue->overload, pawli_boot_ns(), 0));
}

int pawli_admission_count_waiters(struct pawl_client *client, const struct pawli_name *name)
{
    const struct pawli_local_queue *queue = find_queue(client, name);

    return queue != NULL ? queue->n_blocked + queue->n_deferred : 0;
}

int pawli_admission_defer(struct pawl_client *client, struct pawli_admission *waiter)
{
    struct pawli_local_queue *queue = find_queue(client, waiter->hold->name);

    if (queue->n_admitted + queue->n_deferred >= PAWL_WAITERS_MAX)
        return PAWL_EQUEUEFULL;
    if (waiter->may_reenter &&
        pawli_map_add(&queue->by_owner, &waiter->by_owner, hash_owner(waiter->hold->owner)) < 0)
        return PAWL_ENOMEM;
    waiter->state = PAWLI_ADMISSION_DEFERRED;
    waiter->queue = queue;
    waiter->arrived_ns = pawli_boot_ns();
    waiter->timer.fire = on_timeout_near;
    pawli_loop_timer_set(client->loop, &waiter->timer,
                         pawli_wait_probe_ns(waiter->hold->deadline_ns, INT64_MIN));
    pawli_list_init(&waiter->overdue_link);
    pawli_list_append(&queue->deferred, &waiter->link);
    queue->refs++;
    queue->n_deferred++;
    queue->n_deferred_writers += waiter->hold->mode == PAWL_MODE_EXCLUSIVE;
    queue->has_new_owner |= waiter->may_reenter;
    queue->has_imported_owner |= waiter->has_imported_owner;
    schedule_queue_timer(queue);
    return 0;
}

int pawli_admission_enter_store(struct pawl_client *client, struct pawli_admission *waiter)
{
    if (waiter->state == PAWLI_ADMISSION_NONE) {
        waiter->queue = find_or_add_queue(client, waiter->hold->name);
        if (waiter->queue == NULL)
            return PAWL_ENOMEM;
        waiter->queue->refs++;
        waiter->arrived_ns = waiter->hold->started_ns;
        admit(waiter, waiter->arrived_ns);
    }
    waiter->state = PAWLI_ADMISSION_IN_STORE;
    return 0;
}

void pawli_admission_set_blocked(struct pawli_admission *waiter)
{
    if (waiter->state != PAWLI_ADMISSION_IN_STORE || waiter->is_blocked)
        return;
    waiter->is_blocked = true;
    waiter->queue->n_blocked++;
    waiter->queue->is_contended = true;
    record_busy(waiter->queue);
    waiter->queue->seems_slow = waiter->queue->busy_ns - waiter->admitted_ns > PAWLI_STALLED_NS;
    schedule_queue_timer(waiter->queue);
}

bool pawli_admission_timed_out_busy(const struct pawli_admission *waiter)
{
    const struct pawli_hold *hold = waiter->hold;
    const char *detail;
    int64_t timeout_ns;

    if (waiter->state != PAWLI_ADMISSION_IN_STORE)
        return false;
    /* If this waiter went straight to the store and nobody waits inside the client, admission
     * control has not delayed anything, and the backend's result stands. */
    if (waiter->admitted_ns == waiter->arrived_ns && waiter->queue->n_deferred == 0)
        return false;
    timeout_ns = MAX(hold->deadline_ns, waiter->is_blocked ? 0 : hold->attempt_until_ns);
    return pawli_boot_ns() >= timeout_ns && timeout_result(waiter, &detail) == PAWL_EBUSY;
}

static void record_give_up(struct pawli_local_queue *queue, const struct pawli_admission *waiter)
{
    const struct pawli_admission *first = waiter;
    int64_t now_ns = pawli_boot_ns();

    if (!pawli_list_empty(&queue->deferred))
        first = waiter_at(queue->deferred.next);
    else if (!pawli_list_empty(&queue->admitted))
        first = waiter_at(queue->admitted.next);
    pawli_overload_record_give_up(&queue->overload, now_ns, now_ns - waiter->arrived_ns,
                                  now_ns - first->arrived_ns);
}

static void record_store_result(struct pawli_local_queue *queue,
                                const struct pawli_admission *waiter, int result,
                                const char *detail)
{
    pawli_overload_adapt_window(&queue->overload, pawli_boot_ns() - waiter->admitted_ns,
                                result == 0);
    if (result == 0)
        queue->is_contended = queue->n_blocked > 0;
    else if (pawli_is_error(result) && pawl_result_class(result) != PAWL_CLASS_USAGE)
        record_error(queue, result, detail);
}

void pawli_admission_leave(struct pawli_admission *waiter, int result, const char *detail)
{
    struct pawli_local_queue *queue = waiter->queue;

    if (waiter->state == PAWLI_ADMISSION_NONE)
        return;
    /* Count every waiter that gave up, including one that timed out with an error. An overload can
     * slow the store so much that timeouts become errors. Ignoring those would switch overload
     * control off when it is needed most. */
    if (result == PAWL_EBUSY || result == PAWL_ECANCELED ||
        (result < 0 && pawli_boot_ns() >= waiter->hold->deadline_ns))
        record_give_up(queue, waiter);
    if (waiter->state == PAWLI_ADMISSION_IN_STORE && queue->refs > 1)
        record_store_result(queue, waiter, result, detail);
    pawli_admission_withdraw(waiter);
}

void pawli_admission_withdraw(struct pawli_admission *waiter)
{
    if (waiter->state == PAWLI_ADMISSION_NONE)
        return;
    unlink_waiter(waiter);
    schedule_queue_timer(waiter->queue);
    queue_unref(waiter->queue);
}

void pawli_admission_admit_owner(struct pawl_client *client, const struct pawli_hold *granted)
{
    struct pawli_local_queue *queue = find_queue(client, granted->name);

    if (queue == NULL)
        return;
    mark_waiters_of(queue, granted->owner);
    schedule_queue_timer(queue);
}

bool pawli_admission_makes_progress(const struct pawli_admission *waiter)
{
    const struct pawli_local_queue *queue = waiter->queue;
    int64_t next_step_ns = pawli_timer_is_set(&queue->timer) ? queue->timer.at_ns : PAWLI_NEVER;

    if (queue->n_admitted == 0 || !pawli_list_empty(&queue->reentering))
        return next_step_ns <= pawli_boot_ns() + 1;
    if (queue->is_probing)
        return true;
    if (waiter->is_near_timeout)
        return next_step_ns <= pawli_boot_ns() + PROBE_INTERVAL_NS;
    return !waiter->may_reenter || next_step_ns <= pawli_boot_ns() + PROBE_INTERVAL_IDLE_NS;
}
