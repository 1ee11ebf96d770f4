/* Acquires, renews and releases locks on an ordered queue of entries. See docs/ordered-recipe.md.
 *
 * A contender manages one owner's entry in the queue of one lock. The entry's value lists the
 * owner's holds, one for each acquire. The contender keeps a copy of the entry and has at most one
 * request in flight. Every write is a compare-and-swap, and after a failed write the contender
 * reads the entry again. That one rule handles both lost replies and races with the owner's other
 * processes. Waiting contenders do not each read the queue: they share a cached copy, the view
 * (view.h), which notifies them.
 *
 * Calls from the engine only record what is wanted and schedule step(), so step() is never
 * re-entered.
 *
 * These invariants hold after every step of a contender. check_invariants() tests them.
 *
 * 1. The state matches the copy of the entry. An ABSENT contender has no copy, and one that is
 *    QUEUED, BLOCKED, HOLDING or RECHECKING has one. Only HOLDING and RECHECKING have a token. Only
 *    QUEUED and BLOCKED are waiters of the view.
 * 2. While the entry of a granted hold exists, it holds the lock: a list of the queue contained
 *    that entry, and no conflicting entry was left ahead of it.
 * 3. A hold counts its lease only from an acknowledged write that stored the hold in the current
 *    entry.
 * 4. If a write replaces the lease of an entry with holds, the new lease lasts until every deadline
 *    that a handle may have been given, in any process. This also applies if the transport uses a
 *    shared lease.
 * 5. While a request that adds or drops a hold is in flight, that hold is not finished (freed).
 * 6. No hold is forgotten. An unfinished hold is granted, or its contender has a request in flight
 *    or a timer. An acquiring hold may instead wait in the backlog or in the view.
 * 7. A release, a withdrawal and a renewal wait only for a reply or for the delay before a retry.
 * 8. The backlog and the view make progress while a contender waits in them. The backlog has a
 *    request in flight or a timer. The view has a timer, or a list is in flight or requested. */
#include "backend/ordered/recipe.h"

#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/admin.h"
#include "backend/backend.h"
#include "backend/freeze.h"
#include "backend/lifetime.h"
#include "backend/ordered/anchor.h"
#include "backend/ordered/record.h"
#include "backend/ordered/view.h"
#include "core/backoff.h"
#include "core/lock_name.h"
#include "core/result.h"
#include "core/validity.h"
#include "core/wait_policy.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/invariant.h"
#include "util/list.h"
#include "util/map.h"
#include "util/random.h"
#include "util/timers.h"

#define UNKNOWN_PROCESS "- 0" /* holder info without a host and a PID */
/* A new acquire is sent only while fewer than this many requests are in flight. Renewals and
 * releases are always sent at once, so an overload puts at most this many acquires ahead of them.
 * Renewals do not count toward the limit: thousands can be due together, and would block all
 * acquires until they were done. */
#define IN_FLIGHT_MAX 128
/* An unsent acquire that has waited longer than this lets newer acquires go first. In strict order,
 * a lasting overload would send each acquire just before its timeout, and none would succeed. */
#define BACKLOG_DELAY_MAX_NS (1000 * PAWLI_NS_PER_MS)
/* A client's cached copy of a queue shows a release within this time plus two round trips, even on
 * a store that has to be polled. */
#define VIEW_LAG_MAX_NS (500 * PAWLI_NS_PER_MS)
/* A client deletes an entry whose minimum hold time is overdue by more than this. Clocks that
 * differ by less therefore cannot shorten a minimum hold. */
#define CLOCK_SKEW_MS 5000
/* An owner cannot queue again while its old entry is revoked or is waiting out a minimum hold time.
 * An acquire checks this often whether that entry is gone. */
#define CLOSED_POLL_NS (200 * PAWLI_NS_PER_MS)
/* A client with this many waiters sends fewer reads to check that the store still replies. See
 * next_read_ns(). */
#define CROWD_WAITERS_MIN 4
#define OWNER_HASH_LEN 16 /* an entry's id ends with this many hex digits of its owner's hash */

/* What a contender knows about its owner's entry in the queue. The state determines which requests
 * the contender may send. */
enum state {
    /* No entry is known to exist. Sends CREATE; an acquire that does not wait sends LIST first. */
    ABSENT,
    /* An entry may or may not exist, as after a failed write. Only READ may be sent. */
    UNKNOWN,
    /* The entry exists, but its position is not known yet. LIST, UPDATE or REMOVE may be sent. */
    QUEUED,
    /* The entry is behind the holders and has to wait. LIST, UPDATE or REMOVE may be sent. */
    BLOCKED,
    /* The entry holds the lock and has a fencing token. UPDATE or REMOVE may be sent. */
    HOLDING,
    /* The entry held the lock, but may have been changed or deleted. Only READ may be sent. */
    RECHECKING,
    INVALID
};

enum event {
    /* READ or CREATE returned the entry. If it is not the entry that was known (its creation
     * revision differs), MISSING is applied first. */
    FOUND,
    MISSING,  /* READ found no entry, or REMOVE succeeded */
    AT_FRONT, /* a new or cached list of the queue shows the entry among the holders */
    BEHIND,   /* a new or cached list of the queue shows the entry among the waiters */
    /* The local copy of the entry is unreliable: a write failed, a list of the queue lacks the
     * entry, or the session ended. */
    DOUBT,
    N_EVENTS
};

/* clang-format off */
static const enum state next_state[][N_EVENTS] = {
    /*               FOUND    MISSING AT_FRONT BEHIND   DOUBT */
    [ABSENT]     = { QUEUED,  ABSENT, INVALID, INVALID, UNKNOWN },
    [UNKNOWN]    = { QUEUED,  ABSENT, INVALID, INVALID, UNKNOWN },
    [QUEUED]     = { QUEUED,  ABSENT, HOLDING, BLOCKED, UNKNOWN },
    [BLOCKED]    = { BLOCKED, ABSENT, HOLDING, BLOCKED, UNKNOWN },
    [HOLDING]    = { HOLDING, ABSENT, INVALID, INVALID, RECHECKING },
    [RECHECKING] = { HOLDING, ABSENT, INVALID, INVALID, RECHECKING },
};
/* clang-format on */

/* The life of a hold, which is one acquire:
 *
 *     ACQUIRING -> GRANTED -> RELEASING -> DONE   (released)
 *     ACQUIRING -> GRANTED -> DONE                (detached)
 *     ACQUIRING -> WITHDRAWING -> DONE            (failed or canceled) */
enum hold_state {
    ACQUIRING,
    GRANTED,
    RELEASING,
    /* The acquire has failed, but the hold may still have to be removed from the store. */
    WITHDRAWING,
    DONE
};

struct hold {
    struct pawli_hold base;
    struct contender *contender;
    struct pawli_list link;
    enum hold_state state;
    /* The creation revision of the entry in which the hold was granted. If the owner's current
     * entry has another one, the lock was lost. */
    int64_t entry_created;
    bool waited; /* the acquire has found the lock busy, and has notified the engine */
    /* A write that adds the hold may have taken effect, so a failed acquire must remove it
     * again. */
    bool maybe_written;
    /* When the last acknowledged write of this hold was sent, or 0. The lease counts from then. */
    int64_t sent_ns;
    int64_t ttl_ms; /* the entry lives at least this long after sent_ns */
    /* The hold's last write was acknowledged when its entry already held the lock. */
    bool confirmed;
    int64_t granted_ns;
    /* The end of the hold's minimum hold time as a Unix time, once a renewal has stored it. If that
     * has raised the end in the entry, replaced_end_ms is the earlier value. */
    int64_t min_hold_end_ms, replaced_end_ms;
    bool has_raised_end;
    int64_t since_ns; /* when the acquire, release or withdrawal began */
    /* After this time a failing release or withdrawal may stop, because the entry has expired. */
    int64_t expiry_ns;
    /* After a busy try, tells the holder about it. Its `done` is set while that is due or running.
     * The hold is not finished until then, so that a process that exits at once still tells. */
    struct pawli_query notice;
};

/* What the request in flight is for. */
enum purpose {
    NO_REQUEST,
    OBSERVE,  /* reads the owner's entry or lists the queue, and writes nothing */
    ADD_HOLD, /* writes a hold: to queue it, to renew it while it waits, or for its grant */
    /* Removes a hold from the entry. After the last hold, the entry is deleted or stays only for
     * the rest of its minimum hold time. */
    DROP_HOLD,
    RENEW,
    EXPIRE, /* deletes the owner's entry after its lease, on a store that would keep it */
    EVICT   /* deletes contender.overdue, an entry that has outlived its minimum hold time */
};

struct attempt {
    enum purpose purpose;
    int64_t sent_ns; /* when the request was sent; the only member that is kept after the reply */
    char *value;
    struct hold *hold;             /* the hold that ADD_HOLD or DROP_HOLD writes */
    struct pawli_renewal *renewal; /* the renewal that the reply to RENEW completes */
    struct pawli_anchor anchor;    /* the holder at which the requested list begins, if any */
    bool lists_for_view;           /* the reply's list also refreshes the client's cached queue */
    bool doubted; /* the entry may have changed meanwhile, so read it again after the reply */
};

/* Manages one owner's entry in the queue of one lock, and sends all requests for that entry. */
struct contender {
    struct pawli_ordered_store *store;
    struct pawli_view *view;
    struct pawli_list store_link, view_link;
    struct pawli_map_node node;
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    char id[PAWLI_ID_LEN + 1];
    struct pawli_list holds;
    struct pawli_list renewals;
    struct pawli_timer timer;

    /* The local copy of the owner's entry in the store. */
    enum state state;
    struct pawli_entry entry; /* entry.created is 0 if no entry is known */
    char *value;
    struct pawli_record record;
    uint64_t token; /* the fencing token; 0 unless the state is HOLDING or RECHECKING */
    /* The latest deadline that the owner may have been given for this lock, in any process. While
     * the entry has holds, no write may make it expire earlier. */
    int64_t promised_ns;
    bool replaced_fixed; /* the entry named the process of a fixed lease before it named this one */

    /* Registers the entry with the view, which reports when the entry reaches the front. */
    struct pawli_waiter waiter;
    /* The cached queue is not enough to decide whether the lock is busy, so a LIST must be sent. */
    bool must_list;
    /* An entry to delete because it has outlived its minimum hold time. None if `created` is 0. */
    struct pawli_entry overdue;

    struct pawli_list backlog_link;
    int64_t backlog_ns;
    bool skips_backlog;    /* the next request is exempt from the limit on requests in flight */
    size_t reserved_bytes; /* what the entry counts toward PAWLI_SESSION_BYTES_MAX */

    struct pawli_ordered_request request;
    struct attempt attempt;
    int error; /* the error of the last request, or 0 */
    int64_t error_ns;
    char *detail;
    int64_t retry_ns;
    struct pawli_backoff backoff;
};

#define FOR_EACH_HOLD(h, c) FOR_EACH (struct hold, h, &(c)->holds, link)

static struct pawli_ordered_store *store_of(const struct pawli_store *base)
{
    return PAWLI_CONTAINER(base, struct pawli_ordered_store, base);
}

static struct hold *hold_of(struct pawli_hold *base)
{
    return PAWLI_CONTAINER(base, struct hold, base);
}

static void schedule_step(struct contender *c)
{
    pawli_loop_timer_set(c->store->env->loop, &c->timer, 0);
}

static int64_t effective_lease_ms(struct contender *c, int64_t lease_ms)
{
    if (c->store->transport->effective_lease_ms == NULL)
        return lease_ms;
    return c->store->transport->effective_lease_ms(c->store, c->entry.session, lease_ms);
}

static bool is_leaving(const struct hold *h)
{
    return h->state == RELEASING || h->state == WITHDRAWING;
}

static bool is_waiter(enum state state)
{
    return state == QUEUED || state == BLOCKED;
}

static bool has_request_in_flight(const struct contender *c)
{
    return c->attempt.purpose != NO_REQUEST;
}

static bool must_read(const struct contender *c)
{
    return c->state == UNKNOWN || c->state == RECHECKING;
}

/* Returns whether the owner's entry accepts no new holds: it was revoked, or it stays only for its
 * minimum hold time, after its release or the end of its lease. The owner can queue again only
 * after it is gone. */
static bool entry_is_closed(const struct contender *c)
{
    const struct pawli_record *record = &c->record;

    if (c->value == NULL)
        return false;
    return record->revoked || record->n_holds == 0 ||
           (record->min_hold_end_ms != 0 && record->min_hold_end_ms > pawli_unix_ms() &&
            record->queued_ms + record->ttl_ms + CLOCK_SKEW_MS < pawli_unix_ms());
}

/* ---- States ---- */

/* Replaces the value in the local copy of the entry, and parses it. Takes ownership of `value`. */
static void set_value(struct contender *c, char *value)
{
    free(c->value);
    c->value = value;
    (void)pawli_record_parse(value, &c->record);
    c->entry.mode = c->record.mode;
    c->entry.limit = c->record.limit;
}

/* Restarts the minimum and maximum hold time when a waiter gets the lock. A handoff needs no write,
 * so the record still has the timestamps of the waiter's last write. Counting from those would
 * shorten both limits by the time that has passed since. */
static void restart_hold_times(struct contender *c)
{
    int64_t now_ms = pawli_unix_ms();

    if (c->record.hard_deadline_ms != 0)
        c->record.hard_deadline_ms += now_ms - c->record.since_ms;
    c->record.since_ms = now_ms;
}

static void transition(struct contender *c, enum event event)
{
    enum state old = c->state;

    c->state = next_state[old][event];
    PAWL_ASSERT(c->state != INVALID);
    if (old == BLOCKED && event == AT_FRONT)
        restart_hold_times(c);
    if (is_waiter(old) && !is_waiter(c->state))
        pawli_view_remove_waiter(c->view, &c->waiter);
    else if (!is_waiter(old) && is_waiter(c->state))
        pawli_view_add_waiter(c->view, &c->waiter);
    if (event == AT_FRONT) {
        c->token = (uint64_t)c->entry.created + c->view->token_offset;
        c->request.holds_lock = true;
    }
    if (event == MISSING && c->entry.created != 0) {
        /* The owner's entry is no longer valid, but it may still block the queue, as on PostgreSQL
         * while a transaction relies on the lock. Dropping it from the cached queue would then
         * grant the lock to this client's next waiter too early, so list the queue instead. */
        if (c->request.still_queued)
            pawli_view_mark_stale(c->view);
        else
            pawli_view_delete(c->view, c->entry.key, c->entry.created);
        c->entry = (struct pawli_entry){ 0 };
        set_value(c, NULL);
        c->token = 0;
        c->promised_ns = 0;
        FOR_EACH_HOLD (h, c)
            h->sent_ns = 0;
    }
}

/* Marks the local copy of the entry as unreliable, so that the entry is read again. If a request is
 * in flight, this takes effect only after its reply. The store may have run that request before the
 * entry changed, so the reply must not count as a fresh copy. */
static void invalidate_copy(struct contender *c)
{
    if (has_request_in_flight(c))
        c->attempt.doubted = true;
    else
        transition(c, DOUBT);
    schedule_step(c);
}

/* ---- Results ---- */

static void fail_hold(struct hold *h, int result, const char *detail)
{
    h->state = WITHDRAWING;
    h->since_ns = pawli_boot_ns();
    h->expiry_ns = h->since_ns + h->base.lease_ms * PAWLI_NS_PER_MS;
    if (h->contender->attempt.hold == h && h->contender->request.op == PAWLI_ORDERED_CREATE)
        h->contender->request.is_obsolete = true;
    if (result == PAWL_EBUSY)
        detail = h->contender->view->front_has_ended ? h->contender->store->transport->ended_detail
                                                     : h->contender->view->front_foreign_detail;
    h->base.events->acquired(&h->base, result, NULL, detail);
    schedule_step(h->contender); /* the next step removes the failed hold from the store */
}

/* Ends an acquire at its timeout: with PAWL_EBUSY if the lock is busy, or with an error if the
 * store is failing or silent. Under load, one request can be slow while the store replies to
 * others. That is no outage, so silence counts only from the store's last reply to any request of
 * this client. */
static void time_out_hold(struct contender *c, struct hold *h)
{
    struct pawli_wait_status status = { .saw_busy = h->waited,
                                        .error = c->error,
                                        .pending_since_ns = PAWLI_NEVER,
                                        .round_trip_ns = c->store->stats.round_trip_ns };
    const char *detail = c->error != 0 ? c->detail : c->store->no_reply_detail;

    if (has_request_in_flight(c))
        status.pending_since_ns =
            MAX(c->attempt.sent_ns, MAX(c->store->replied_ns, c->store->backoff_end_ns));
    if (c->error == 0 && c->store->status != 0) {
        status.error = c->store->status == PAWLI_CONNECTING ? PAWL_ECONNECT : c->store->status;
        detail = c->store->detail;
    } else if (c->error == 0 && !pawli_list_empty(&c->backlog_link)) {
        status.error = PAWL_ENOTREADY;
        detail = "the client is overloaded: it starts acquires faster than the store replies";
    }
    fail_hold(h, pawli_wait_timeout_result(&status, pawli_boot_ns()), detail);
}

static int64_t acquire_deadline_ns(const struct contender *c, const struct hold *h)
{
    bool searches = pawli_wait_found_no_server(c->error) && c->error_ns < h->base.search_until_ns;
    /* A waiter that has reached the front, and is only renewing its lease before the grant, is no
     * longer bound by the wait timeout. If it were, every waiter on a slow store could time out
     * during that last write, and none would get the lock. */
    bool is_confirming = c->state == HOLDING && has_request_in_flight(c) && c->attempt.hold == h;

    return pawli_wait_deadline_ns(h->base.deadline_ns, h->base.attempt_until_ns,
                                  h->waited && !is_confirming, c->error, searches,
                                  h->maybe_written);
}

static void report_busy(struct hold *h)
{
    h->waited = true;
    h->base.events->waiting(&h->base);
    if (h->base.try_once)
        fail_hold(h, PAWL_EBUSY, NULL);
}

static void refuse_mode(struct hold *h, const struct pawli_entry *holder)
{
    char detail[256];

    pawli_mode_conflict(h->base.mode, h->base.limit, holder->mode, holder->limit, detail,
                        sizeof detail);
    fail_hold(h, PAWL_EMODE, detail);
}

static int64_t write_age_ms(const struct hold *h)
{
    return (pawli_boot_ns() - h->sent_ns + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS;
}

/* For an entry at the front of the queue: returns whether the hold's last write leaves enough of
 * the lease to grant the lock. If not, the hold is written again to renew the lease first. */
static bool can_grant(struct contender *c, const struct hold *h)
{
    int64_t lease_ms = effective_lease_ms(c, h->base.lease_ms);
    int64_t left_ms = h->ttl_ms - write_age_ms(h);

    /* Require half of the lease to be left. If the write was already made at the front of the queue
     * (`confirmed`), a fifth is enough, because another write would be just as slow. */
    if (h->sent_ns == 0 || left_ms < lease_ms / (h->confirmed ? 5 : 2))
        return false;
    /* The boot clock stands still while a virtual machine is frozen. A write from before the freeze
     * then looks recent, although the entry may have expired and another client may hold the
     * lock. */
    if (pawli_freeze_since_ns(c->store->env->freeze, h->sent_ns, lease_ms) > 0)
        return false;
    if (h->confirmed)
        return true;
    /* A lock that is never renewed needs its full lease, so write it again before the grant. */
    if ((h->base.flags & PAWL_NO_RENEW) != 0)
        return false;
    /* A grant normally needs a recent write. The exception is an owner's only hold that did not
     * have to wait: if its write is old, the store is slow, and another write would be no better.
     * An owner with several holds needs the recent write, because they count their maximum hold
     * time from the timestamp in the entry, and an old timestamp would shorten it. */
    return (!h->waited && c->record.n_holds == 1) ||
           pawli_is_recent_proof(pawli_boot_ns() - h->sent_ns, lease_ms);
}

static void record_grant_time(const struct hold *h, struct pawli_record *record)
{
    record->since_ms = pawli_unix_ms();
    pawli_record_set_lifetime(record, h->base.max_lifetime_ms);
}

/* Returns when the owner first got the lock, on the boot clock. The minimum hold time counts from
 * then, even for a later re-entry. */
static int64_t first_grant_ns(const struct contender *c)
{
    return pawli_boot_ns() - MAX(pawli_unix_ms() - c->record.since_ms, 0) * PAWLI_NS_PER_MS;
}

static void grant(struct contender *c, struct hold *h)
{
    struct pawli_grant grant = { .token = c->token,
                                 .hold_count = c->record.n_holds,
                                 .sent_ns = h->sent_ns,
                                 .ttl_ms = h->ttl_ms,
                                 .lease_ms = effective_lease_ms(c, h->base.lease_ms) };

    /* Record the time of the grant in the local copy only. The entry's next write stores it. */
    if (!h->confirmed && c->record.n_holds == 1)
        record_grant_time(h, &c->record);
    if (c->record.hard_deadline_ms != 0 && c->record.n_holds > 1)
        grant.hard_deadline_ms = MAX(c->record.hard_deadline_ms - pawli_unix_ms(), 1);
    h->granted_ns = c->record.n_holds > 1 ? first_grant_ns(c) : pawli_boot_ns();
    h->state = GRANTED;
    h->entry_created = c->entry.created;
    h->base.events->acquired(&h->base, 0, &grant, NULL);
}

/* Returns a hold that was released or has failed but is still stored in the entry, or NULL. */
static struct hold *next_to_drop(const struct contender *c)
{
    FOR_EACH_HOLD (h, c) {
        if (is_leaving(h) && pawli_record_has_hold(&c->record, h->base.id))
            return h;
    }
    return NULL;
}

/* Returns the detail for PAWL_ENOTSUP if this store cannot serve the acquire, although Redis could.
 * Returns NULL if the acquire is supported. */
static const char *unsupported_reason(struct contender *c, const struct hold *h)
{
    if ((h->base.flags & PAWL_NO_RENEW) != 0 &&
        effective_lease_ms(c, h->base.lease_ms) < h->base.lease_ms)
        return "a lease without renewal must fit into the server's maximum session timeout";
    if (c->record.n_holds == 0 && h->base.mode == c->record.mode &&
        pawli_capacity(h->base.mode, h->base.limit) > 1)
        return "on this store, an owner cannot acquire again during its own minimum hold; use a "
               "new owner";
    return NULL;
}

static void settle_acquire(struct contender *c, struct hold *h)
{
    if (c->state == ABSENT || c->overdue.created != 0 || next_to_drop(c) != NULL)
        return;
    if (h->base.limit != c->record.limit)
        refuse_mode(h, &c->entry);
    else if (unsupported_reason(c, h) != NULL)
        fail_hold(h, PAWL_ENOTSUP, unsupported_reason(c, h));
    else if (entry_is_closed(c))
        report_busy(h);
    else if (c->record.mode == PAWL_MODE_SHARED && h->base.mode == PAWL_MODE_EXCLUSIVE)
        fail_hold(h, PAWL_EUPGRADE, "release the shared lock before acquiring it exclusively");
    else if (c->state == HOLDING && can_grant(c, h))
        grant(c, h);
    else if (c->state == BLOCKED && !c->must_list)
        report_busy(h);
}

/* Reports the result of a release, once the hold is no longer in the entry. `was_held` is false if
 * something else may have removed the hold, such as an expiry. The result is then PAWL_ENOTHELD. */
static void finish_release(const struct contender *c, struct hold *h, bool was_held)
{
    int count = h->entry_created == c->entry.created ? c->record.n_holds : 0;
    int result = count > 0 ? PAWL_STILL_HELD : 0;

    h->state = DONE;
    h->base.events->released(&h->base, was_held ? result : PAWL_ENOTHELD, count);
}

/* Returns whether the entry of a released hold stays for its minimum hold time. That confirms a
 * release whose reply was lost. */
static bool keeps_min_hold(const struct contender *c, const struct hold *h)
{
    return h->entry_created == c->entry.created && c->record.n_holds == 0 &&
           c->record.min_hold_end_ms != 0;
}

/* Reports every result for the hold that follows from the local copy of the entry without another
 * request: a grant, a refusal, a loss or a completed release. */
static void settle_hold(struct contender *c, struct hold *h)
{
    bool listed = pawli_record_has_hold(&c->record, h->base.id);

    if (!listed)
        h->sent_ns = 0;
    if (h->state == ACQUIRING) {
        settle_acquire(c, h);
    } else if (h->state == RELEASING && h->entry_created == 0 && listed) {
        /* A detached hold is being released. This client has no record of its grant, so take the
         * details from the entry. */
        h->entry_created = c->entry.created;
        h->granted_ns = first_grant_ns(c);
    } else if (h->state == GRANTED && h->entry_created != c->entry.created) {
        h->base.events->lost(&h->base, PAWL_ELOST_TAKEN);
    }

    if (h->state == RELEASING && !listed)
        finish_release(c, h, keeps_min_hold(c, h));
    else if (h->state == WITHDRAWING && !listed)
        h->state = DONE;
}

/* ---- The place in the queue ---- */

/* Checks a new acquire against the `n_ahead` entries ahead of it. Returns PAWL_EMODE if the holder
 * has another semaphore limit, PAWL_ENOTSUP if the same owner has an entry from another client that
 * this store cannot re-enter, and otherwise 0. */
static int find_conflict(const struct contender *c, const struct hold *h,
                         const struct pawli_entry *entries, size_t n_ahead)
{
    if (h->state != ACQUIRING || h->waited || n_ahead == 0)
        return 0;
    if (h->base.limit != entries->limit)
        return PAWL_EMODE;
    for (size_t i = 0; i < n_ahead && !c->store->transport->entries_expire; i++)
        if (strstr(entries[i].key, c->id + PAWLI_ID_LEN - OWNER_HASH_LEN) != NULL)
            return PAWL_ENOTSUP;
    return 0;
}

/* Returns whether the contender is about to get a new list of the queue. Until then, the cached
 * queue must not report the lock as busy, because it may be outdated. */
static bool awaits_list(const struct contender *c)
{
    return c->must_list || (has_request_in_flight(c) && c->request.wants_list);
}

static void on_waiter_event(struct pawli_waiter *waiter, enum pawli_waiter_event event)
{
    struct contender *c = PAWLI_CONTAINER(waiter, struct contender, waiter);
    const struct pawli_view *view = c->view;

    if (event == PAWLI_WAITER_AT_FRONT) {
        transition(c, AT_FRONT);
    } else if (event == PAWLI_WAITER_MUST_LIST) {
        c->must_list = true;
    } else if (!awaits_list(c)) {
        size_t n_ahead = pawli_find_entry(view->entries, view->n_entries, &c->entry);

        transition(c, BEHIND);
        /* An entry in the cached queue may conflict with a hold, for example by its semaphore
         * limit, but it may have left since. List the queue again before failing the acquire. */
        FOR_EACH_HOLD (h, c)
            c->must_list |= find_conflict(c, h, view->entries, n_ahead) != 0;
    }
    schedule_step(c);
}

/* Marks `entry` for deletion if it was released and its minimum hold time is long over. That
 * happens on etcd, which restarts all leases when it elects a leader. Nobody works under an entry
 * without holds, so any client may delete it. */
static void note_if_overdue(struct contender *c, const struct pawli_entry *entry)
{
    struct pawli_record record;

    if (pawli_record_parse(entry->value, &record) && record.n_holds == 0 &&
        record.min_hold_end_ms + CLOCK_SKEW_MS < pawli_unix_ms())
        c->overdue = *entry;
}

/* Returns whether the list just received shows the lock as busy for a try (an acquire that does not
 * wait). Such a try fails without creating an entry, because the short-lived entries of failed
 * tries would make a free lock look busy to others. */
static bool try_would_wait(const struct contender *c, const struct hold *h, size_t n_holders)
{
    const struct pawli_entry *entries = c->request.entries;
    size_t n_entries = c->request.n_entries;

    for (size_t i = 0; i < n_entries; i++)
        if (!entries[i].has_ended && strncmp(entries[i].key, c->id, PAWLI_ID_LEN) == 0)
            /* The owner already has an entry from another process, so this may be a re-entry. */
            return false;
    return n_entries > 0 && (n_entries > n_holders || h->base.mode != entries->mode ||
                             n_entries >= pawli_capacity(entries->mode, entries->limit));
}

static void step(struct contender *c);

static void on_notice_done(struct pawli_query *query, int result, const char *detail)
{
    (void)result;
    (void)detail;
    query->done = NULL;
    step(PAWLI_CONTAINER(query, struct hold, notice)->contender);
}

static void refuse_try(struct contender *c, struct hold *h)
{
    /* The holder sees any waiter itself. */
    if (c->request.n_entries == 1 &&
        pawli_ordered_must_record_try(c->store, c->view->name, c->request.entries))
        h->notice.done = on_notice_done;
    report_busy(h);
}

static void send_notice(struct contender *c, struct hold *h)
{
    if (h->notice.done == NULL || h->notice.name != NULL)
        return;
    h->notice.name = h->base.name;
    if (c->store->closing || pawli_ordered_record_try(c->store, &h->notice) < 0)
        h->notice.done = NULL;
}

/* Handles a new list of the queue: fails the acquires that it rules out, and decides whether the
 * owner's entry holds the lock or has to wait. */
static void apply_list(struct contender *c)
{
    const struct pawli_entry *entries = c->request.entries;
    size_t n_entries = c->request.n_entries;
    size_t n_holders = pawli_count_holders(entries, n_entries);
    size_t own = c->state == ABSENT ? n_entries : pawli_find_entry(entries, n_entries, &c->entry);

    c->view->token_offset = c->request.token_offset;
    c->view->knows_offset = true;
    c->view->front_has_ended = n_entries > 0 && entries->has_ended;
    c->view->front_foreign_detail = n_entries > 0 ? entries->foreign_detail : NULL;
    if (is_waiter(c->state) && own == n_entries)
        transition(c, DOUBT);
    if (!is_waiter(c->state) && c->state != ABSENT)
        return;
    for (size_t i = 0; i < n_holders && own >= n_holders; i++)
        note_if_overdue(c, &entries[i]);
    if (c->overdue.created != 0)
        return;

    FOR_EACH_HOLD (h, c) {
        int conflict = find_conflict(c, h, entries, own);

        if (conflict == PAWL_EMODE)
            refuse_mode(h, entries);
        else if (conflict != 0)
            fail_hold(h, conflict,
                      "this store cannot re-enter a lock that the owner has in another client");
        else if (h->state == ACQUIRING && h->base.try_once && c->state == ABSENT && !c->must_list &&
                 try_would_wait(c, h, n_holders))
            refuse_try(c, h);
    }
    if (is_waiter(c->state))
        transition(c, own < n_holders ? AT_FRONT : BEHIND);
}

/* ---- Replies ---- */

/* Replaces the local copy with the entry that a READ or CREATE has returned. */
static int apply_entry(struct contender *c, const struct pawli_entry *entry)
{
    bool same_session;
    char *value;

    if (entry->created == 0 || entry->created != c->entry.created)
        transition(c, MISSING);
    if (entry->created == 0)
        return 0;
    value = strdup(entry->value);
    if (value == NULL)
        return PAWL_ENOMEM;
    /* Compare the leases only after the MISSING event has cleared the copy of an old entry. The
     * owner's new entry can be on the same shared etcd lease as the old one. That lease must still
     * count as new, or promised_ns would miss the deadline of the process that created the
     * entry. */
    same_session = entry->session == c->entry.session;
    c->entry = *entry;
    c->entry.value = NULL;
    set_value(c, value);
    /* A new lease means that another process of the owner may have renewed the entry. That process
     * relies on the lease, so no later write of this client may make the entry expire sooner. */
    if (!same_session)
        c->promised_ns = MAX(c->promised_ns, pawli_boot_ns() + c->record.ttl_ms * PAWLI_NS_PER_MS);
    note_if_overdue(c, entry);
    transition(c, FOUND);
    /* If another process of the owner created the entry, it may already hold the lock while the
     * cached queue still shows it as waiting. Writing it as a waiter would restart its maximum hold
     * time, so list the queue before adding a new hold. */
    if (c->state == QUEUED && !c->request.wants_list) {
        FOR_EACH_HOLD (h, c)
            c->must_list |= h->state == ACQUIRING && !pawli_record_has_hold(&c->record, h->base.id);
    }
    return 0;
}

/* Returns how long a holder with `lease_ms` may rely on the write that was just acknowledged.
 * Records that deadline in promised_ns, so that no later write shortens it. */
static int64_t promise_ttl_ms(struct contender *c, int64_t lease_ms)
{
    int64_t ttl_ms = MIN(c->request.ttl_ms, effective_lease_ms(c, lease_ms));

    c->promised_ns = MAX(c->promised_ns, c->attempt.sent_ns + ttl_ms * PAWLI_NS_PER_MS);
    return ttl_ms;
}

static void acknowledge_write(struct contender *c)
{
    struct pawli_renewal *renewal = c->attempt.renewal;
    struct hold *h = c->attempt.hold;

    pawli_backoff_reset(&c->backoff);
    if (c->attempt.purpose == RENEW) {
        renewal->lease_ms = effective_lease_ms(c, renewal->lease_ms);
        renewal->done(renewal, 0, c->attempt.sent_ns, promise_ttl_ms(c, renewal->lease_ms), NULL);
    } else if (c->attempt.purpose == DROP_HOLD && h->state == RELEASING) {
        finish_release(c, h, true);
    } else if (c->attempt.purpose == ADD_HOLD) {
        h->sent_ns = c->attempt.sent_ns;
        h->ttl_ms = promise_ttl_ms(c, h->base.lease_ms);
        h->confirmed = c->state == HOLDING;
        /* ZooKeeper can accept a write and yet guarantee little or no lease time, as for a node
         * whose session has expired. The next write would be due at once, so back off to avoid a
         * busy loop. */
        if (c->request.op == PAWLI_ORDERED_UPDATE && h->ttl_ms < c->record.lease_ms / 4)
            c->retry_ns = pawli_boot_ns() + pawli_backoff_next_ns(&c->backoff);
    }
}

static int apply_success(struct contender *c, bool has_list)
{
    const struct pawli_ordered_request *request = &c->request;
    enum pawl_mode old_mode = c->entry.mode;

    switch (request->op) {
    case PAWLI_ORDERED_READ:
        return apply_entry(c, &request->entry);
    case PAWLI_ORDERED_LIST:
        if (has_list)
            apply_list(c);
        return 0;
    case PAWLI_ORDERED_CREATE:
        if (apply_entry(c, &request->entry) < 0)
            return PAWL_ENOMEM;
        if (has_list)
            apply_list(c);
        break;
    case PAWLI_ORDERED_UPDATE:
        c->entry = request->entry;
        set_value(c, c->attempt.value);
        c->attempt.value = NULL;
        /* After a downgrade, a waiting entry may be able to join the readers that hold the lock. */
        c->must_list |= c->entry.mode != old_mode;
        break;
    case PAWLI_ORDERED_REMOVE:
        transition(c, MISSING);
        break;
    }
    acknowledge_write(c);
    return 0;
}

static void apply_error(struct contender *c, int error, const char *detail)
{
    struct pawli_renewal *renewal;

    free(c->detail);
    c->detail = detail != NULL ? strdup(detail) : NULL;
    c->error_ns = pawli_boot_ns();
    c->retry_ns = c->error_ns + pawli_backoff_next_ns(&c->backoff);
    while ((renewal = PAWLI_LIST_POP(&c->renewals, struct pawli_renewal, link)) != NULL)
        renewal->done(renewal, error, 0, 0, detail);
    FOR_EACH_HOLD (h, c) {
        bool searches =
            pawli_wait_found_no_server(error) && pawli_boot_ns() < h->base.search_until_ns;

        if (h->state == ACQUIRING &&
            !pawli_wait_retries(error, h->base.try_once && !searches, h->maybe_written))
            fail_hold(h, error, detail);
        else if (h->state == RELEASING)
            h->base.events->release_failed(&h->base, error, detail);
    }
}

/* Returns whether a write with this result may have taken effect, and so needs cleanup. If the
 * store's entries do not expire (ZooKeeper), a forgotten entry would block the lock for the rest of
 * the session. On such a store, every error that may have come from the server counts as a possible
 * write, except its refusal over a quota. */
static bool may_have_written(const struct contender *c, int result)
{
    if (result == PAWL_ECONNECT || result == PAWL_ERESOLVE || result == PAWL_EAUTH ||
        result == PAWL_EADDRESS || result == PAWL_ENOSPACE)
        return false;
    return result == 0 || pawl_result_class(result) == PAWL_CLASS_INDETERMINATE ||
           !c->store->transport->entries_expire;
}

/* Returns whether the owner's entry must be read again after a request with this result. */
static bool causes_doubt(const struct contender *c, int result)
{
    /* An eviction deletes an overdue entry, which may have been this owner's own entry. */
    if (c->attempt.doubted || c->attempt.purpose == EVICT)
        return true;
    return result != 0 && c->request.op != PAWLI_ORDERED_LIST;
}

/* Remembers the error that an acquire reports if it times out. A store can serve reads and still
 * refuse writes, as etcd does over its quota. The read after a refused CREATE then succeeds and
 * finds no entry. It must not clear the error, or the caller would never see the cause. */
static void record_error(struct contender *c, int result)
{
    if (result != 0 || c->request.op != PAWLI_ORDERED_READ || c->value != NULL)
        c->error = MIN(result, 0);
}

static void finish_attempt(struct contender *c, int result, const char *detail)
{
    struct attempt *attempt = &c->attempt;
    bool has_list = result == 0 && c->request.wants_list &&
                    pawli_anchor_accept_list(c->store, &attempt->anchor, &c->request);

    if (attempt->hold != NULL && may_have_written(c, result))
        attempt->hold->maybe_written = true;
    /* Record that the store works. A list with may_lag does not prove that, because a server that
     * is cut off from its majority can still serve it. */
    if (result == 0 && (c->request.op != PAWLI_ORDERED_LIST || !c->request.may_lag)) {
        c->store->replied_ns = pawli_boot_ns();
        c->store->stats.round_trip_ns = c->store->replied_ns - attempt->sent_ns;
    }
    if (result == 0 && attempt->purpose != EVICT)
        result = apply_success(c, has_list);
    has_list &= result == 0;
    if (attempt->lists_for_view)
        pawli_view_end_list(c->view, has_list ? &c->request : NULL);
    if (attempt->purpose == EVICT || (c->request.wants_list && !has_list))
        c->must_list = true;
    if (result != 0 && attempt->purpose == RENEW)
        pawli_list_append(&c->renewals, &attempt->renewal->link);
    if (result < 0)
        apply_error(c, result, detail);
    if (causes_doubt(c, result))
        transition(c, DOUBT);
    record_error(c, result);
    free(attempt->value);
    *attempt = (struct attempt){ .sent_ns = attempt->sent_ns };
}

/* ---- Backlog ---- */

static bool can_send_acquire(const struct pawli_ordered_store *store)
{
    return store->n_in_flight < IN_FLIGHT_MAX + store->n_stalled;
}

/* Returns true if the contender may send the first request of an acquire. If too many requests are
 * in flight, queues the contender in the backlog and returns false. */
static bool pass_or_join_backlog(struct contender *c)
{
    struct pawli_ordered_store *store = c->store;

    if (!pawli_list_empty(&c->backlog_link))
        return false;
    if (c->skips_backlog || (can_send_acquire(store) && pawli_list_empty(&store->backlog)))
        return true;
    c->backlog_ns = pawli_boot_ns();
    pawli_list_append(&store->backlog, &c->backlog_link);
    return false;
}

/* Counts the contender's entry toward the limit on a client's ZooKeeper node paths. If that would
 * exceed the limit, fails the acquire and returns false. */
static bool reserve_entry(struct contender *c, struct hold *h)
{
    struct pawli_ordered_store *store = c->store;

    if (c->reserved_bytes == 0 && store->transport->entry_bytes != NULL) {
        size_t bytes = store->transport->entry_bytes(store, c->view->name);

        if (store->reserved_bytes + bytes > PAWLI_SESSION_BYTES_MAX) {
            fail_hold(h, PAWL_ENOSPACE,
                      "the node paths of this client's holders and waiters would exceed 512 KiB; "
                      "use several clients or shorter names");
            return false;
        }
        c->reserved_bytes = bytes;
        store->reserved_bytes += bytes;
    }
    return true;
}

static void drain_backlog(struct pawli_timer *timer)
{
    struct pawli_ordered_store *store =
        PAWLI_CONTAINER(timer, struct pawli_ordered_store, backlog_timer);

    while (can_send_acquire(store)) {
        bool late = pawli_list_empty(&store->backlog);
        struct pawli_list *backlog = late ? &store->late_backlog : &store->backlog;
        struct contender *c = PAWLI_LIST_POP(backlog, struct contender, backlog_link);

        if (c == NULL)
            return;
        if (!late && pawli_boot_ns() - c->backlog_ns > BACKLOG_DELAY_MAX_NS) {
            pawli_list_append(&store->late_backlog, &c->backlog_link);
        } else {
            c->skips_backlog = true;
            step(c);
        }
    }
}

/* ---- Requests ---- */

static void on_reply(struct pawli_ordered_request *request, int result, const char *detail)
{
    struct contender *c = PAWLI_CONTAINER(request, struct contender, request);
    struct pawli_ordered_store *store = c->store;

    store->n_in_flight -= !request->renews;
    if (store->status == 0 && result != PAWL_EINDETERMINATE && !pawli_wait_found_no_server(result))
        store->silent_since_ns = 0;
    if (!store->closing &&
        (!pawli_list_empty(&store->backlog) || !pawli_list_empty(&store->late_backlog)))
        pawli_loop_timer_set(store->env->loop, &store->backlog_timer, 0);
    finish_attempt(c, store->closing ? PAWL_ECLOSED : result, detail);
    step(c);
}

static bool has_try_acquire(const struct contender *c)
{
    FOR_EACH_HOLD (h, c) {
        if (h->state == ACQUIRING && h->base.try_once)
            return true;
    }
    return false;
}

/* Returns whether a reader or semaphore caller has so short a wait timeout that it needs its own
 * list of the queue. The cached queue may still show this client's first waiter as blocked after it
 * has got the lock. The new caller would then time out, although it could share the lock. */
static bool ends_before_view_is_current(const struct contender *c, const struct pawli_hold *hold)
{
    return hold->mode != PAWL_MODE_EXCLUSIVE &&
           hold->deadline_ns - hold->started_ns <
               VIEW_LAG_MAX_NS + 2 * c->store->stats.round_trip_ns;
}

/* Sets the options of a request that lists the queue. If the contender is or becomes a waiter, the
 * reply also refreshes the cached queue, unless another list for that is in flight. */
static void request_list(struct contender *c, enum pawli_ordered_op op)
{
    struct pawli_ordered_request *request = &c->request;
    bool for_writer = false;

    request->may_lag = !has_try_acquire(c);
    request->knows_offset = c->view->knows_offset;
    request->token_offset = c->view->token_offset;
    FOR_EACH_HOLD (h, c) {
        request->for_reader |= h->base.mode == PAWL_MODE_SHARED;
        for_writer |= h->base.mode == PAWL_MODE_EXCLUSIVE;
    }
    if (!for_writer)
        c->attempt.anchor = pawli_anchor_find(c->store, c->view->name);
    request->list_from = c->attempt.anchor.created;
    c->must_list = false;
    c->attempt.lists_for_view =
        !c->view->is_listing && (op == PAWLI_ORDERED_CREATE || is_waiter(c->state));
    if (c->attempt.lists_for_view)
        pawli_view_begin_list(c->view);
}

/* Returns whether a write may reuse an etcd lease that other entries share. Such a lease has partly
 * run out, so an extend and a lock with PAWL_NO_RENEW, which rely on the full length, get their own
 * lease.
 *
 * A write that set_record_lease() has lengthened also gets its own, because the store may round
 * that length up. A later write on the same lease could then give a later deadline than the owner's
 * other processes have read in the entry. They would not notice, because they detect a renewal only
 * by a change of the lease. */
static bool may_share_lease(struct contender *c, enum purpose purpose, int64_t lease_ms)
{
    const struct pawli_renewal *renewal = c->attempt.renewal;
    const struct hold *h = c->attempt.hold;

    if (purpose == RENEW)
        return !renewal->is_extend && lease_ms == effective_lease_ms(c, renewal->lease_ms);
    return purpose == ADD_HOLD && (h->base.flags & PAWL_NO_RENEW) == 0 &&
           lease_ms == effective_lease_ms(c, h->base.lease_ms);
}

/* Builds a request and passes it to the transport. The caller must first set the members of
 * c->attempt that apply: the hold or renewal, and the value for a CREATE or UPDATE. */
static void submit(struct contender *c, enum purpose purpose, enum pawli_ordered_op op,
                   int64_t lease_ms)
{
    const struct pawli_store_env *env = c->store->env;
    const struct pawli_view *view = c->view;
    struct pawli_ordered_request *request = &c->request;
    struct attempt *attempt = &c->attempt;
    bool needs_value = op == PAWLI_ORDERED_CREATE || op == PAWLI_ORDERED_UPDATE;
    int rc = PAWL_ENOMEM;

    *request = (struct pawli_ordered_request){
        .op = op,
        .name = c->view->name,
        .id = c->id,
        .entry = purpose == EVICT ? c->overdue : c->entry,
        .value = attempt->value,
        .lease_ms = lease_ms,
        .renews = purpose == RENEW,
        .holds_lock = c->token != 0,
        .may_share_lease = may_share_lease(c, purpose, lease_ms),
        .promised_ns = c->promised_ns,
        .wants_list = op == PAWLI_ORDERED_LIST,
        .done = on_reply,
    };
    if (attempt->hold != NULL && attempt->hold->state != RELEASING && op != PAWLI_ORDERED_UPDATE)
        request->timeout_ns = attempt->hold->base.deadline_ns;
    if (op == PAWLI_ORDERED_CREATE) {
        request->entry.mode = attempt->hold->base.mode;
        request->entry.limit = attempt->hold->base.limit;
        /* List the queue together with the CREATE only if the position is needed at once. An entry
         * that joins behind this client's other waiters needs no list until they have left. */
        request->wants_list = has_try_acquire(c) ||
                              ends_before_view_is_current(c, &attempt->hold->base) ||
                              (!view->is_listing && pawli_list_empty(&view->waiters));
    }
    if (request->wants_list)
        request_list(c, op);
    if (c->store->silent_since_ns == 0)
        c->store->silent_since_ns = pawli_boot_ns();
    pawli_freeze_sample(env->freeze);
    attempt->sent_ns = pawli_boot_ns();
    attempt->purpose = purpose;
    if (attempt->value != NULL || !needs_value)
        rc = c->store->transport->submit(c->store, request);
    if (rc < 0)
        finish_attempt(c, rc, NULL);
    else
        c->store->n_in_flight += !request->renews;
}

/* Sends a READ, LIST or REMOVE. It carries the lease length of the last write, because ZooKeeper's
 * transport selects the session by that length. */
static void send_without_value(struct contender *c, enum purpose purpose, enum pawli_ordered_op op)
{
    submit(c, purpose, op, c->request.lease_ms);
}

/* Sets the lease for the entry's next write. An owner's holds can have different leases, and each
 * write replaces the entry's lease. A short lease is therefore lengthened to the latest deadline of
 * any hold, or the lock would expire while that hold still relies on it.
 *
 * Returns for how long the store must keep the entry. That includes the rest of a minimum hold
 * time, which must outlast a crash of the holder. */
static int64_t set_record_lease(struct contender *c, struct pawli_record *record, int64_t lease_ms)
{
    int64_t promised_ms =
        (c->promised_ns - pawli_boot_ns() + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS;

    record->lease_ms = effective_lease_ms(c, lease_ms);
    record->ttl_ms = MAX(record->lease_ms, promised_ms);
    if (record->min_hold_end_ms == 0)
        return record->ttl_ms;
    record->queued_ms = pawli_unix_ms();
    return MAX(record->ttl_ms, record->min_hold_end_ms - record->queued_ms);
}

static int64_t min_hold_left_ms(const struct hold *h)
{
    return h->base.min_hold_ms - (pawli_boot_ns() - h->granted_ns) / PAWLI_NS_PER_MS;
}

static void store_min_hold(struct hold *h, struct pawli_record *record)
{
    if (h->state != GRANTED || h->base.min_hold_ms == 0)
        return;
    if (h->min_hold_end_ms == 0)
        h->min_hold_end_ms = pawli_unix_ms() + min_hold_left_ms(h);
    if (h->min_hold_end_ms > record->min_hold_end_ms) {
        h->has_raised_end = true;
        h->replaced_end_ms = record->min_hold_end_ms;
        record->min_hold_end_ms = h->min_hold_end_ms;
    }
}

/* Chooses the id of the owner's entry. If entries expire by themselves, the id depends only on the
 * owner, so that all of the owner's processes find the same entry. If entries belong to a session
 * (ZooKeeper), the id is unique, and shows which client and which owner created the entry. */
static void choose_id(struct contender *c, const struct pawli_hold *hold)
{
    uint64_t owner_hash = pawli_hash(PAWLI_HASH_START, hold->owner, strlen(hold->owner));

    if (c->store->transport->entries_expire)
        (void)snprintf(c->id, sizeof c->id, "%.16s%016" PRIx64, hold->owner, owner_hash);
    else
        (void)snprintf(c->id, sizeof c->id, "%.8s%.8s%016" PRIx64, c->view->tag,
                       hold->id + PAWLI_VIEW_TAG_LEN, owner_hash);
}

/* An entry names only one of its owner's processes to operators. If that one does not renew the
 * lock and the hold `h` does, names this process instead. */
static void name_renewer(struct contender *c, const struct hold *h, struct pawli_record *record)
{
    const char *last_word = strrchr(record->process, ' ');
    bool is_fixed = last_word != NULL && strcmp(last_word + 1, PAWLI_FIXED_LEASE) == 0;

    if ((h->base.flags & PAWL_NO_RENEW) != 0 || is_leaving(h) ||
        (!is_fixed && strcmp(record->process, UNKNOWN_PROCESS) != 0))
        return;
    c->replaced_fixed = is_fixed;
    (void)snprintf(record->process, sizeof record->process, "%s", c->store->env->holder_info);
}

/* Takes this process out of an entry that other processes keep after `dropped` is released. The
 * lock would otherwise look like that of a crashed holder. */
static void unname_renewer(const struct contender *c, const struct hold *dropped,
                           struct pawli_record *record)
{
    const struct pawli_store_env *env = c->store->env;

    FOR_EACH_HOLD (h, c)
        if (h != dropped && pawli_record_has_hold(record, h->base.id))
            return;
    if (record->n_holds > 1 && strcmp(record->process, env->holder_info) == 0)
        (void)snprintf(record->process, sizeof record->process, "%s",
                       c->replaced_fixed ? env->fixed_holder_info : UNKNOWN_PROCESS);
}

static void send_add_hold(struct contender *c, struct hold *h)
{
    struct pawli_record record = c->record;
    bool alone = record.n_holds == 1 && pawli_record_has_hold(&record, h->base.id);
    int64_t keep_ms;

    if (c->state == ABSENT) {
        /* Choose a new id for each entry. If a ZooKeeper entry reused an earlier entry's id, a
         * late event about that entry's deletion could remove the new entry from the cached
         * queue. */
        choose_id(c, &h->base);
        record.mode = h->base.mode;
        record.limit = h->base.limit;
        record.queued_ms = pawli_unix_ms();
        memcpy(record.owner, c->owner, sizeof record.owner);
        (void)snprintf(record.process, sizeof record.process, "%s",
                       pawli_holder_info(c->store->env, &h->base));
        c->replaced_fixed = false;
    }
    name_renewer(c, h, &record);
    if (c->state != HOLDING || alone)
        record_grant_time(h, &record);
    keep_ms = set_record_lease(c, &record, h->base.lease_ms);
    c->attempt.value = pawli_record_format(&record, NULL, &h->base);
    c->attempt.hold = h;
    submit(c, ADD_HOLD, c->state == ABSENT ? PAWLI_ORDERED_CREATE : PAWLI_ORDERED_UPDATE, keep_ms);
}

static void send_drop_hold(struct contender *c, struct hold *h)
{
    struct pawli_record record = c->record;
    int64_t unix_ms = pawli_unix_ms();
    /* The rest of a minimum hold time that another hold of this owner has stored in the entry. This
     * release must not shorten it. The hold's own time is replaced by that of its release. */
    bool is_own_end = h->has_raised_end && record.min_hold_end_ms == h->min_hold_end_ms;
    int64_t min_hold_ms = (is_own_end ? h->replaced_end_ms : record.min_hold_end_ms) - unix_ms;
    bool last = record.n_holds == 1;

    c->attempt.hold = h;
    if (h->state == RELEASING)
        min_hold_ms = MAX(min_hold_ms, min_hold_left_ms(h));
    record.min_hold_end_ms = min_hold_ms > 0 ? unix_ms + min_hold_ms : 0;
    if (min_hold_ms > 0)
        record.queued_ms = unix_ms;
    if (last && (min_hold_ms <= 0 || record.revoked)) {
        send_without_value(c, DROP_HOLD, PAWLI_ORDERED_REMOVE);
        return;
    }
    unname_renewer(c, h, &record);
    c->attempt.value = pawli_record_format(&record, h->base.id, NULL);
    submit(c, DROP_HOLD, PAWLI_ORDERED_UPDATE, last ? min_hold_ms : 0);
}

/* Sends the next pending renewal, and fails those whose lock was lost or revoked. Returns false if
 * there was nothing to send. */
static bool send_renewal(struct contender *c)
{
    struct pawli_renewal *renewal;

    while ((renewal = PAWLI_LIST_POP(&c->renewals, struct pawli_renewal, link)) != NULL) {
        struct pawli_record record = c->record;

        if (renewal->token != c->token || record.n_holds == 0) {
            renewal->done(renewal, PAWL_ELOST_TAKEN, 0, 0, NULL);
        } else if (record.revoked) {
            renewal->done(renewal, PAWL_ELOST_REVOKED, 0, 0, NULL);
        } else {
            int64_t keep_ms;

            FOR_EACH_HOLD (h, c) {
                pawli_record_set_count(&record, c->value, &h->base);
                name_renewer(c, h, &record);
                store_min_hold(h, &record);
            }
            pawli_record_set_lifetime(
                &record, pawli_lifetime_after_renewal(pawli_record_lifetime_ms(&record),
                                                      renewal->lifetime_change));
            keep_ms = set_record_lease(c, &record, renewal->lease_ms);
            c->attempt.value = pawli_record_format(&record, NULL, NULL);
            c->attempt.renewal = renewal;
            submit(c, RENEW, PAWLI_ORDERED_UPDATE, keep_ms);
            return true;
        }
    }
    return false;
}

/* Returns whether this client is still releasing the same lock, with a release that began before
 * the acquire `later` and is not failing. Requests can overtake each other, so a try must wait for
 * that release. It could otherwise report a lock as busy that its caller has just released. */
static bool has_earlier_release(const struct contender *c, const struct hold *later)
{
    FOR_EACH (struct contender, other, &c->view->contenders, view_link) {
        FOR_EACH_HOLD (h, other) {
            if (is_leaving(h) && h->since_ns < later->since_ns && other->error == 0)
                return true;
        }
    }
    return false;
}

/* Returns true if at_ns has come. Otherwise lowers *wake_ns to it. */
static bool is_due(int64_t at_ns, int64_t *wake_ns)
{
    if (at_ns <= pawli_boot_ns())
        return true;
    *wake_ns = MIN(*wake_ns, at_ns);
    return false;
}

static void send_first_request(struct contender *c, struct hold *h, int64_t *wake_ns)
{
    bool must_list = c->must_list && has_try_acquire(c);

    /* A try or a short wait could fail behind an entry that this client is already releasing. Let
     * that release finish first, and check again in 1 ms. */
    if ((must_list || h->base.deadline_ns < h->base.attempt_until_ns) && has_earlier_release(c, h))
        *wake_ns = MIN(*wake_ns, pawli_boot_ns() + PAWLI_NS_PER_MS);
    else if (!pass_or_join_backlog(c) || !reserve_entry(c, h))
        return;
    else if (must_list)
        send_without_value(c, OBSERVE, PAWLI_ORDERED_LIST);
    else
        send_add_hold(c, h);
    /* A try sends LIST and then CREATE. Exempt the CREATE from the limit on requests in flight, or
     * under overload the try would time out between its two requests. */
    c->skips_backlog = has_request_in_flight(c) && must_list;
}

/* Returns when an acquiring hold must next be written. That is at once if it is not stored yet or
 * needs a fresh lease for its grant. A waiter renews its entry after a third of the lease. */
static int64_t next_write_ns(const struct contender *c, const struct hold *h)
{
    if (entry_is_closed(c))
        return PAWLI_NEVER;
    if (c->state == HOLDING || h->sent_ns == 0)
        return 0;
    return h->sent_ns + h->ttl_ms * PAWLI_NS_PER_MS / 3;
}

/* Returns when an acquire must next read its entry. It reads shortly before its wait timeout, to
 * distinguish a busy lock from a silent store. It also polls while it waits for its owner's revoked
 * or released entry to disappear. */
static int64_t next_read_ns(const struct contender *c, const struct hold *h)
{
    int64_t probe_ns = pawli_wait_probe_ns(h->base.deadline_ns, c->store->replied_ns);

    /* On a contended lock, hundreds of waiters can time out together. If each read its entry just
     * to check that the store replies, those reads would delay the holder's release. A client with
     * many waiters therefore reads only after 0.5 s without any reply. As a result, a store that
     * went silent in the last 0.7 s of a wait, instead of 0.5 s, is reported as a busy lock. */
    if (c->store->n_waiters >= CROWD_WAITERS_MIN)
        probe_ns = MAX(probe_ns, c->store->replied_ns + PAWLI_PROBE_NS);
    return entry_is_closed(c) ? MIN(probe_ns, c->attempt.sent_ns + CLOSED_POLL_NS) : probe_ns;
}

/* Returns whether an operator revoked the entry after it reached the front, but before the acquire
 * completed. No work has started under this hold, so it is dropped at once instead of blocking the
 * lock for a whole lease. */
static bool was_revoked_before_grant(const struct contender *c, const struct hold *h)
{
    return h->sent_ns != 0 && c->record.revoked;
}

/* Sends or schedules the next request of an acquire. Returns false if none is due yet. */
static bool send_for_acquire(struct contender *c, struct hold *h, int64_t *wake_ns)
{
    if (c->state == ABSENT)
        send_first_request(c, h, wake_ns);
    else if (was_revoked_before_grant(c, h))
        send_drop_hold(c, h);
    else if (is_due(next_write_ns(c, h), wake_ns))
        send_add_hold(c, h);
    else if (is_due(next_read_ns(c, h), wake_ns))
        send_without_value(c, OBSERVE, PAWLI_ORDERED_READ);
    else
        return false;
    return true;
}

/* Returns whether this client must delete the entry when its lease ends. Nobody renews a revoked or
 * detached entry, but ZooKeeper would keep it for the whole session. */
static bool needs_expiry(const struct contender *c)
{
    return !c->store->transport->entries_expire && c->value != NULL &&
           (c->record.revoked || pawli_list_empty(&c->holds));
}

/* Sends the most urgent request, if there is one. */
static void send_next(struct contender *c, int64_t *wake_ns)
{
    if (must_read(c)) {
        send_without_value(c, OBSERVE, PAWLI_ORDERED_READ);
    } else if (next_to_drop(c) != NULL) {
        send_drop_hold(c, next_to_drop(c));
    } else if (send_renewal(c)) {
        return;
    } else if (c->overdue.created != 0) {
        send_without_value(c, EVICT, PAWLI_ORDERED_REMOVE);
        c->overdue.created = 0;
    } else if (is_waiter(c->state) && c->must_list) {
        send_without_value(c, OBSERVE, PAWLI_ORDERED_LIST);
    } else {
        FOR_EACH_HOLD (h, c) {
            if (h->state == ACQUIRING && send_for_acquire(c, h, wake_ns))
                return;
        }
        if (needs_expiry(c) && is_due(c->promised_ns, wake_ns))
            send_without_value(c, EXPIRE, PAWLI_ORDERED_REMOVE);
    }
}

/* ---- Invariants. The numbers are those at the top of this file. ---- */

static void check_copy(const struct contender *c)
{
    bool holds_lock = c->state == HOLDING || c->state == RECHECKING;

    PAWL_INVARIANT(1, (c->value != NULL) == (c->entry.created != 0));
    PAWL_INVARIANT(1, c->state == UNKNOWN || (c->value != NULL) == (c->state != ABSENT));
    PAWL_INVARIANT(1, (c->token != 0) == holds_lock);
    PAWL_INVARIANT(1, pawli_list_empty(&c->waiter.link) != is_waiter(c->state));
}

static void check_request(const struct contender *c)
{
    const struct attempt *attempt = &c->attempt;
    int64_t lease_ms = c->request.lease_ms;

    if (attempt->purpose == ADD_HOLD || attempt->purpose == RENEW)
        PAWL_INVARIANT(4, attempt->sent_ns + lease_ms * PAWLI_NS_PER_MS >= c->promised_ns);
    if (attempt->purpose == DROP_HOLD && c->record.n_holds > 1)
        PAWL_INVARIANT(4, c->request.op == PAWLI_ORDERED_UPDATE && lease_ms == 0);
    if (attempt->hold != NULL)
        PAWL_INVARIANT(5, !pawli_list_empty(&attempt->hold->link));
}

/* Returns whether the contender's next step waits only for a reply or for the delay before a retry.
 * The extra nanosecond is needed because a timer that a timer callback sets for "now" is 1 ns
 * ahead. */
static bool continues_promptly(const struct contender *c)
{
    int64_t latest_ns = MAX(c->retry_ns, pawli_boot_ns() + 1);

    return has_request_in_flight(c) ||
           (pawli_timer_is_set(&c->timer) && c->timer.at_ns <= latest_ns);
}

static void check_hold(const struct contender *c, const struct hold *h)
{
    bool copy_is_current = !has_request_in_flight(c) && !must_read(c);
    bool has_place = is_waiter(c->state) || !pawli_list_empty(&c->backlog_link);

    if (h->state == GRANTED && copy_is_current)
        PAWL_INVARIANT(2, h->entry_created != c->entry.created || c->state == HOLDING);
    if (h->sent_ns != 0 && copy_is_current)
        PAWL_INVARIANT(3, pawli_record_has_hold(&c->record, h->base.id));
    if (h->notice.done != NULL)
        return; /* its own request is in flight */
    if (h->state != GRANTED)
        PAWL_INVARIANT(6, has_request_in_flight(c) || pawli_timer_is_set(&c->timer) ||
                              (h->state == ACQUIRING && has_place));
    if (h->state != GRANTED && h->state != ACQUIRING)
        PAWL_INVARIANT(7, continues_promptly(c));
}

static bool view_will_update(const struct pawli_view *view)
{
    const struct contender *first =
        PAWLI_CONTAINER(view->waiters.next, struct contender, waiter.link);

    return pawli_timer_is_set(&view->timer) || view->is_listing || first->must_list;
}

static void check_invariants(const struct contender *c)
{
    const struct pawli_ordered_store *store = c->store;

    check_copy(c);
    check_request(c);
    FOR_EACH_HOLD (h, c)
        check_hold(c, h);
    if (!pawli_list_empty(&c->renewals))
        PAWL_INVARIANT(7, continues_promptly(c));
    if (!pawli_list_empty(&c->backlog_link))
        PAWL_INVARIANT(8, store->n_in_flight > 0 || pawli_timer_is_set(&store->backlog_timer));
    if (is_waiter(c->state))
        PAWL_INVARIANT(8, view_will_update(c->view));
}

/* ---- Steps ---- */

static bool is_finished(const struct contender *c, const struct hold *h)
{
    if (h == c->attempt.hold || h->notice.done != NULL)
        return false;
    if (h->state == DONE || c->store->closing)
        return true;
    if (!is_leaving(h))
        return false;
    if (!h->maybe_written)
        return true;
    /* If the removal of a hold keeps failing, stop retrying once the entry has expired by
     * itself. */
    return c->store->transport->entries_expire && c->error != 0 && pawli_boot_ns() >= h->expiry_ns;
}

static void finish_holds(struct contender *c)
{
    for (struct pawli_list *link = c->holds.next; link != &c->holds;) {
        struct hold *h = PAWLI_CONTAINER(link, struct hold, link);

        link = link->next;
        if (is_finished(c, h)) {
            pawli_list_remove(&h->link);
            h->base.events->finished(&h->base);
        }
    }
}

static void contender_free(struct contender *c)
{
    transition(c, DOUBT); /* if the contender is a waiter, this unregisters it from the view */
    c->store->reserved_bytes -= c->reserved_bytes;
    pawli_list_remove(&c->store_link);
    pawli_list_remove(&c->view_link);
    pawli_list_remove(&c->backlog_link);
    if (!c->store->closing)
        pawli_map_remove(&c->store->by_owner, &c->node);
    pawli_view_free_if_unused(c->view);
    pawli_loop_timer_clear(c->store->env->loop, &c->timer);
    free(c->value);
    free(c->detail);
    free(c);
}

static bool is_unused(const struct contender *c)
{
    return !has_request_in_flight(c) && pawli_list_empty(&c->holds) &&
           pawli_list_empty(&c->renewals) &&
           (c->value == NULL || c->store->transport->entries_expire || c->store->closing);
}

/* Advances a contender: reports the results that are known, times out acquires, and sends the next
 * request or sets the timer. Frees the contender if it has nothing left to do. */
static void step(struct contender *c)
{
    struct pawli_loop *loop = c->store->env->loop;
    int64_t wake_ns = PAWLI_NEVER;

    pawli_loop_timer_clear(loop, &c->timer);
    FOR_EACH_HOLD (h, c) {
        if (!has_request_in_flight(c) && !must_read(c))
            settle_hold(c, h);
        if (h->state == ACQUIRING && is_due(acquire_deadline_ns(c, h), &wake_ns))
            time_out_hold(c, h);
        send_notice(c, h);
    }
    finish_holds(c);
    if (is_unused(c)) {
        contender_free(c);
        return;
    }
    if (!has_request_in_flight(c) && is_due(c->retry_ns, &wake_ns)) {
        c->retry_ns = 0;
        send_next(c, &wake_ns);
        /* If a request or renewal has failed at once, no reply will trigger the next step. */
        if (c->retry_ns != 0 || is_unused(c))
            wake_ns = 0;
    }
    /* A callback may have scheduled an immediate step. Do not replace that timer with a later
     * one. */
    if (!pawli_timer_is_set(&c->timer) && wake_ns != PAWLI_NEVER)
        pawli_loop_timer_set(loop, &c->timer, wake_ns);
    if (PAWL_CHECK_INVARIANTS)
        check_invariants(c);
}

static void on_timer(struct pawli_timer *timer)
{
    step(PAWLI_CONTAINER(timer, struct contender, timer));
}

/* ---- Calls from the engine ---- */

static struct contender *find_or_add_contender(struct pawli_ordered_store *store,
                                               const struct pawli_hold *hold)
{
    const struct pawl_client_options *options = store->env->options;
    struct pawli_view *view = pawli_view_find_or_add(store, hold);
    struct contender *c;
    uint64_t hash;

    if (view == NULL)
        return NULL;
    hash = pawli_hash(view->node.hash, hold->owner, strlen(hold->owner));
    FOR_EACH_WITH_HASH (struct contender, known, &store->by_owner, hash, node) {
        if (known->view == view && strcmp(known->owner, hold->owner) == 0)
            return known;
    }
    c = calloc(1, sizeof *c);
    if (c == NULL || pawli_map_add(&store->by_owner, &c->node, hash) < 0) {
        free(c);
        pawli_view_free_if_unused(view);
        return NULL;
    }
    c->store = store;
    c->view = view;
    /* Assume that the owner has no entry. If it has one from another process, CREATE returns it. */
    c->state = ABSENT;
    c->timer.fire = on_timer;
    c->waiter = (struct pawli_waiter){ .entry = &c->entry, .notify = on_waiter_event };
    c->request.lease_ms = hold->lease_ms;
    (void)snprintf(c->owner, sizeof c->owner, "%s", hold->owner);
    choose_id(c, hold);
    pawli_backoff_init_retry(&c->backoff, options->command_timeout_ms,
                             (uint64_t)pawli_boot_ns() | 1);
    pawli_list_init(&c->holds);
    pawli_list_init(&c->renewals);
    pawli_list_init(&c->backlog_link);
    pawli_list_init(&c->waiter.link);
    pawli_list_append(&store->contenders, &c->store_link);
    pawli_list_append(&view->contenders, &c->view_link);
    return c;
}

int pawli_ordered_acquire(struct pawli_store *store, struct pawli_hold *hold)
{
    struct contender *c = find_or_add_contender(store_of(store), hold);
    struct hold *h = hold_of(hold);

    if (c == NULL)
        return PAWL_ENOMEM;
    h->contender = c;
    h->since_ns = pawli_boot_ns();
    pawli_list_append(&c->holds, &h->link);
    /* A try lists the queue first. So does an acquire whose owner is already waiting, because that
     * entry may have got the lock since the cached queue was last updated. */
    c->must_list |= hold->try_once || is_waiter(c->state);
    /* An outdated copy of the entry cannot cause a wrong grant, because the write that adds the
     * hold compares versions. But if the copy is revoked, released or in another mode, the acquire
     * can be refused without a write, although the entry may be gone. Read the entry first in those
     * cases. */
    if (c->value != NULL && (entry_is_closed(c) || hold->mode != c->record.mode))
        invalidate_copy(c);
    schedule_step(c);
    return 0;
}

void pawli_ordered_cancel(struct pawli_store *store, struct pawli_hold *hold, int result)
{
    (void)store;
    fail_hold(hold_of(hold), result, NULL);
}

void pawli_ordered_detach(struct pawli_store *store, struct pawli_hold *hold)
{
    (void)store;
    hold_of(hold)->state = DONE;
    schedule_step(hold_of(hold)->contender);
}

void pawli_ordered_release(struct pawli_store *store, struct pawli_hold *hold, int lost,
                           int64_t expiry_ns)
{
    struct hold *h = hold_of(hold);

    (void)store;
    (void)lost;
    h->state = RELEASING;
    h->since_ns = pawli_boot_ns();
    /* Keep retrying the release for one extra lease. An etcd leader election restarts all leases,
     * so the entry can outlive its nominal expiry. */
    h->expiry_ns = pawli_add_ns(expiry_ns, hold->lease_ms * PAWLI_NS_PER_MS);
    h->contender->retry_ns = 0;
    schedule_step(h->contender);
}

int pawli_ordered_release_detached(struct pawli_store *store, struct pawli_hold *hold)
{
    struct hold *h = hold_of(hold);
    /* This call only attaches the hold to its owner's contender. The hold becomes a release before
     * any request is sent. */
    int rc = pawli_ordered_acquire(store, hold);

    if (rc < 0)
        return rc;
    h->maybe_written = true;
    invalidate_copy(h->contender);
    pawli_ordered_release(store, hold, 0, 0);
    return 0;
}

int pawli_ordered_renew(struct pawli_store *store, struct pawli_renewal *renewal)
{
    struct contender *c = hold_of(renewal->hold)->contender;

    (void)store;
    pawli_list_append(&c->renewals, &renewal->link);
    c->retry_ns = 0;
    schedule_step(c);
    return 0;
}

int pawli_ordered_extend(struct pawli_store *store, struct pawli_renewal *renewal)
{
    renewal->is_extend = true;
    return pawli_ordered_renew(store, renewal);
}

int pawli_ordered_status(const struct pawli_store *store, const char **ret_detail)
{
    struct pawli_ordered_store *ordered = store_of(store);

    if (ordered->transport->wake != NULL)
        ordered->transport->wake(ordered);
    *ret_detail = ordered->detail;
    return ordered->status;
}

struct pawli_outage pawli_ordered_outage(struct pawli_store *base, const struct pawli_name *name)
{
    const struct pawli_ordered_store *store = store_of(base);

    (void)name;
    if (store->status >= 0 || store->silent_since_ns == 0)
        return (struct pawli_outage){ 0 };
    return (struct pawli_outage){ store->status, store->silent_since_ns, store->detail };
}

struct pawli_store_stats pawli_ordered_stats(const struct pawli_store *store)
{
    return store_of(store)->stats;
}

/* ---- Calls from the transport ---- */

void pawli_ordered_init(struct pawli_ordered_store *store, const struct pawli_backend *backend,
                        const struct pawli_ordered_transport *transport,
                        const struct pawli_store_env *env)
{
    unsigned capabilities = PAWL_CAP_FIFO | PAWL_CAP_SHARED | PAWL_CAP_SEMAPHORE;

    if (transport->entries_expire)
        capabilities |=
            PAWL_CAP_MIN_HOLD | PAWL_CAP_SHARED_OWNER | PAWL_CAP_DETACH | PAWL_CAP_EXTEND;
    *store = (struct pawli_ordered_store){
        .base = { .backend = backend,
                  .capabilities = capabilities,
                  .hold_size = sizeof(struct hold) },
        .env = env,
        .transport = transport,
        .detail = "",
        .backlog_timer.fire = drain_backlog,
    };
    pawli_list_init(&store->contenders);
    pawli_list_init(&store->backlog);
    pawli_list_init(&store->late_backlog);
}

void pawli_ordered_close(struct pawli_ordered_store *store)
{
    struct contender *c;

    store->closing = true;
    pawli_loop_timer_clear(store->env->loop, &store->backlog_timer);
    pawli_map_destroy(&store->views);
    pawli_map_destroy(&store->by_owner);
    while ((c = PAWLI_LIST_POP(&store->contenders, struct contender, store_link)) != NULL) {
        pawli_view_clear(c->view);
        /* A contender with a request in flight ends later, when the transport fails that
         * request. */
        if (!has_request_in_flight(c)) {
            apply_error(c, PAWL_ECLOSED, NULL);
            step(c);
        }
    }
}

void pawli_ordered_set_state(struct pawli_ordered_store *store, int result, const char *detail)
{
    if (result == 0 || store->silent_since_ns == 0)
        store->silent_since_ns = result == 0 ? 0 : pawli_boot_ns();
    store->env->state(store->env->arg, result, detail);
    FOR_EACH (struct contender, c, &store->contenders, store_link) {
        /* Notifications may have been lost while the connection was down. A transport without
         * watches cannot report that, so list the queue again after a reconnect. */
        if (result == 0 && store->transport->watch == NULL)
            pawli_view_mark_stale(c->view);
        if (result == 0 && c->error != 0) {
            c->retry_ns = 0;
            schedule_step(c);
        }
    }
}

void pawli_ordered_set_stalled(struct pawli_ordered_store *store, size_t n_stalled)
{
    if (n_stalled > store->n_stalled)
        pawli_loop_timer_set(store->env->loop, &store->backlog_timer, 0);
    store->n_stalled = n_stalled;
}

bool pawli_ordered_can_share_lease(const struct pawli_ordered_store *store,
                                   const struct pawli_ordered_request *request, int64_t sent_ns,
                                   int64_t lease_ms)
{
    int64_t lease_ns = lease_ms * PAWLI_NS_PER_MS;

    if (lease_ms != request->lease_ms ||
        pawli_boot_ns() - sent_ns >= lease_ns / PAWLI_LEASE_SHARING_DIVISOR)
        return false;
    /* Another process of the owner may have renewed the entry after this lease began. Moving the
     * entry to this lease would then end the lock before that process's deadline. */
    if (sent_ns + lease_ns < request->promised_ns)
        return false;
    /* The boot clock stands still while a virtual machine is frozen. A lease from before the freeze
     * then looks new, and the lock would expire long before its holder's deadline. */
    return pawli_freeze_since_ns(store->env->freeze, sent_ns, lease_ms) == 0;
}

void pawli_ordered_session_lost(struct pawli_ordered_store *store, int64_t session)
{
    FOR_EACH (struct contender, c, &store->contenders, store_link) {
        if (c->entry.session != session)
            continue;
        FOR_EACH_HOLD (h, c) {
            h->sent_ns = 0;
            if (h->state == GRANTED)
                h->base.events->lost(&h->base, PAWL_ELOST_EXPIRED);
        }
        invalidate_copy(c);
    }
}
