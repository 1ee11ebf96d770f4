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

/* Readers, and callers of a semaphore with free permits, do not wait for each other. This many of
 * them are requested at a time. */
#define UNDECIDED_MAX 256
/* Consecutive readers enter together. If few were queued, a writer in another client would let only
 * those few in between two of its turns. */
#define READERS_MAX 1024
/* A timeout is "busy" only after a reply within this time and two round trips, as for a waiter in
 * the store. */
#define BUSY_TRUSTED_NS (PAWLI_PROBE_NS + PAWLI_STALLED_NS)

/* A probe reads the lock's holders on behalf of all deferred waiters. It tells a busy lock from an
 * outage, and finds the waiters whose owner holds the lock through another client. */
#define PROBE_INTERVAL_NS (300 * PAWLI_NS_PER_MS)
#define PROBE_INTERVAL_URGENT_NS (10 * PAWLI_NS_PER_MS)
#define PROBE_INTERVAL_IDLE_NS (2000 * PAWLI_NS_PER_MS)
#define INCONCLUSIVE_MAX 8

/* This client's pending acquires of one name. */
struct pawli_local_queue {
    unsigned refs; /* one per waiter, and one for a probe in flight */
    struct pawl_client *client;
    struct pawli_name *name;
    struct pawli_map_node node;
    struct pawli_timer timer;
    struct pawli_overload overload;

    struct pawli_list admitted; /* ADMITTED and IN_STORE */
    int n_admitted;
    int n_blocked;
    bool is_contended; /* the last acquire that the store has decided had to wait */

    struct pawli_list deferred;             /* in order of arrival */
    struct pawli_list reentering;           /* deferred, but their owners have the lock */
    int n_deferred;                         /* in both lists */
    int n_deferred_writers, n_near_timeout; /* of those */
    struct pawli_list overdue;              /* deferred waiters whose timeout waits for a reply */
    struct pawli_map by_owner;              /* deferred waiters that may re-enter */

    int64_t busy_ns; /* when a reply last showed that the lock is busy */
    int error;       /* of a request that has failed since then, or 0 */
    char *detail;
    int64_t held_ns; /* when a reply last showed that the lock has holders */

    struct pawli_query probe;
    bool is_probing;
    /* Among the waiters that came since the last probe was sent. */
    bool has_new_owner, has_imported_owner;
    int n_inconclusive; /* probes that needed a reply, since busy_ns */
    int64_t probe_sent_ns;
    int64_t round_trip_ns; /* of the last probe that needed a reply, or 0 */
    bool seems_slow;       /* the last acquire that found the lock busy took long, or was retried */
    int64_t holders_read_ns; /* when the last successful probe was sent */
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

/* ---- What to do next ---- */

static bool has_room(const struct pawli_local_queue *queue, const struct pawli_hold *hold,
                     bool is_overloaded)
{
    int window = is_overloaded ? queue->overload.window : PAWL_FIFO_WAITERS;

    /* A semaphore's queue moves faster, and each change of the client at its front costs requests.
     */
    if (queue->n_admitted < (hold->limit > 1 ? 2 * window : window))
        return true;
    if (queue->n_admitted - queue->n_blocked >= UNDECIDED_MAX)
        return false;
    if (hold->mode != PAWL_MODE_SHARED)
        return !queue->is_contended && queue->n_admitted < hold->limit;
    /* If the newest go first, readers would take all places from this client's writers. */
    return queue->n_admitted < READERS_MAX && !(is_overloaded && queue->n_deferred_writers > 0);
}

/* Whether the hold could overtake a conflicting acquire on its way to the store. */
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

/* Returns the waiter to admit now, or NULL. */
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

/* When the waiters need a new reply, to know whether the lock is still busy. */
static int64_t reply_due_ns(const struct pawli_local_queue *queue)
{
    /* A probe just before the first timeout would get its reply too late to show the round trip. */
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
    /* The last probes have not helped, as during an outage or a recovery period. */
    if (queue->n_inconclusive >= INCONCLUSIVE_MAX)
        return regular_ns;
    if (queue->has_new_owner)
        due_ns = MIN(due_ns, regular_ns);
    else if (queue->by_owner.n > 0) /* an owner can get the lock elsewhere at any time */
        due_ns = MIN(due_ns, queue->probe_sent_ns + PROBE_INTERVAL_IDLE_NS);
    return MAX(due_ns, queue->probe_sent_ns + PROBE_INTERVAL_URGENT_NS);
}

/* Waiters are admitted only by the timer, so that no call from the engine calls the engine back. */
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

/* The hash is enough: the store decides whether a waiter really re-enters. */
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
    /* The store has not named all holders, so any of these waiters may be a re-entry. */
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
        /* A lock that readers hold, or a semaphore, is busy only if somebody has to wait. */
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

/* Whether a try in place of this waiter would have found the lock busy. */
static bool found_busy(const struct pawli_admission *waiter)
{
    return waiter->is_blocked ||
           (is_reentry_ruled_out(waiter) && waiter->queue->busy_ns > waiter->arrived_ns);
}

/* Whether the store has had the time to show that the lock is busy. It has not if this process was
 * paused until just now, and that must not look like an outage. */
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

/* Returns PAWL_EBUSY only if the lock was busy and the store still replies. */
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

/* A short wait must not fail where a try would succeed. So until a reply shows that the lock is
 * busy, the waiter gets as much time as a try. */
static void on_wait_timeout(struct pawli_timer *timer)
{
    struct pawli_admission *waiter = PAWLI_CONTAINER(timer, struct pawli_admission, timer);
    struct pawli_local_queue *queue = waiter->queue;
    const char *detail;
    int result;

    if (!found_busy(waiter) && pawli_boot_ns() < waiter->hold->attempt_until_ns) {
        pawli_list_remove(&waiter->overdue_link); /* a slow login can postpone the time again */
        pawli_list_append(&queue->overdue, &waiter->overdue_link);
        pawli_loop_timer_set(queue->client->loop, timer, waiter->hold->attempt_until_ns);
        schedule_queue_timer(queue);
        return;
    }
    result = timeout_result(waiter, &detail);
    queue->refs++; /* keeps the detail */
    waiter->resume(waiter, result, detail);
    queue_unref(queue);
}

/* A silent store that is not asked looks the same as a busy lock. */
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
    struct pawli_map_node *node = pawli_map_first(&client->local_queues, name->hash);

    for (; node != NULL; node = pawli_map_next(node)) {
        struct pawli_local_queue *queue = PAWLI_CONTAINER(node, struct pawli_local_queue, node);

        if (pawli_name_equal(queue->name, name))
            return queue;
    }
    return NULL;
}

/* A new queue has no references. Returns NULL if there is no memory. */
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
    if (waiter->admitted_ns == waiter->arrived_ns && waiter->queue->n_deferred == 0) /* no crowd */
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
    /* If the crowd slows the store down, its timeouts become errors. They must count too, or
     * overload control would switch itself off when it is needed most. */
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
