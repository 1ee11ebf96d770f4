/* Acquires, renews and releases locks on an ordered queue of entries. See docs/ordered-recipe.md.
 *
 * A contender manages one owner's entry in one lock. It keeps a copy of the entry and has at most
 * one request in flight. Every write is a compare-and-swap, and after a failed one the entry is
 * read again. That resolves lost replies and races with the owner's other processes in the same
 * way. Waiting contenders do not read the queue: the lock's view (view.h) notifies them.
 *
 * Calls from the engine only record what is wanted and schedule a step, so they never re-enter.
 *
 * These invariants hold after every step of a contender. check_invariants() tests them.
 *
 * 1. The state matches the copy. An ABSENT contender has no copy, and one that is QUEUED, BLOCKED,
 *    HOLDING or RECHECKING has one. Only the last two have a token. Only the first two are waiters
 *    of the view.
 * 2. While the entry of a granted hold exists, it holds the lock: a list with that entry had no
 *    conflicting entry left ahead of it.
 * 3. A hold counts its lease only from an acknowledged write that listed it in the current entry.
 * 4. A write that replaces the lease of an entry with holds covers every deadline that a handle may
 *    have been given, in any process. So does a shared lease that the transport uses instead.
 * 5. The hold that a request in flight adds or drops is not finished before the reply.
 * 6. An unfinished hold is granted, or has something that will move it on: a request in flight, a
 *    timer, or, while it is acquiring, a place in the backlog or among the view's waiters.
 * 7. A hold that is leaving, and a renewal, wait for nothing but a reply or the delay of a retry.
 * 8. Whatever a contender waits in makes progress. The backlog has a request in flight or a timer.
 *    The view has a timer, or a list is in flight or requested. */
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

/* An acquire is sent only below this number of requests in flight. Renewals and releases are
 * sent at once, so they never wait behind more acquires than this. Renewals do not count: thousands
 * can be due together, and no acquire would start until they were done. */
#define IN_FLIGHT_MAX 128
/* Acquires that have waited longer in the backlog yield to newer ones. Otherwise, under a lasting
 * overload, each would be sent just before its timeout, and none would succeed. */
#define BACKLOG_DELAY_MAX_NS (1000 * PAWLI_NS_PER_MS)
/* A view learns of a release within this time and two round trips, also if it polls. */
#define VIEW_LAG_MAX_NS (500 * PAWLI_NS_PER_MS)
/* How far the clocks of two clients may differ without shortening a minimum hold. */
#define CLOCK_SKEW_MS 5000
/* How often an acquire checks whether its owner's closed entry has gone. */
#define CLOSED_POLL_NS (200 * PAWLI_NS_PER_MS)
#define CROWD_WAITERS_MIN 4
#define OWNER_HASH_LEN 16 /* hex digits at the end of an id */

/* What a contender knows about its entry, and the requests that it may send. */
enum state {
    ABSENT,     /* no entry that it knows of. LIST for a try, then CREATE. */
    UNKNOWN,    /* an entry may exist. Only READ. */
    QUEUED,     /* the entry exists, and its position is not known yet. LIST, UPDATE or REMOVE. */
    BLOCKED,    /* the entry has to wait. LIST, UPDATE or REMOVE. */
    HOLDING,    /* the entry holds the lock and has a token. UPDATE or REMOVE. */
    RECHECKING, /* the entry held the lock, but may have changed. Only READ. */
    INVALID
};

enum event {
    FOUND,    /* READ or CREATE returned the entry. Another creation revision is MISSING first. */
    MISSING,  /* READ found no entry, or REMOVE succeeded */
    AT_FRONT, /* a list or the view has the entry among the holders */
    BEHIND,   /* a list or the view has the entry among the waiters */
    DOUBT,    /* a write failed, a list lacks the entry, or the session ended */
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

/*     ACQUIRING -> GRANTED -> RELEASING -> DONE
 *     ACQUIRING -> WITHDRAWING -> DONE
 *     GRANTED -> DONE (detach) */
enum hold_state {
    ACQUIRING,
    GRANTED,
    RELEASING,
    WITHDRAWING, /* the acquire has failed, but the entry may list the hold */
    DONE
};

struct hold {
    struct pawli_hold base;
    struct contender *contender;
    struct pawli_list link;
    enum hold_state state;
    int64_t entry_created; /* of the entry that granted it */
    bool waited;           /* it has been reported as waiting */
    bool maybe_written;    /* a write that adds it may have taken effect, so it needs cleanup */
    int64_t sent_ns;       /* of the last acknowledged write for this hold; 0: none */
    int64_t ttl_ms;        /* the entry lives at least this long after sent_ns */
    bool confirmed;        /* that write was made while HOLDING, and so recorded the grant */
    int64_t granted_ns;
    int64_t since_ns;  /* when the acquire, release or withdrawal began */
    int64_t expiry_ns; /* when a release or withdrawal may be given up */
};

/* What the request in flight is for. */
enum purpose {
    NO_REQUEST,
    OBSERVE,   /* READ or LIST */
    ADD_HOLD,  /* queues a hold, keeps it queued, or records its grant */
    DROP_HOLD, /* with the last hold, this removes the entry or starts its minimum hold */
    RENEW,
    EXPIRE, /* removes the contender's own entry from a store that does not expire it */
    EVICT   /* removes `overdue` */
};

struct attempt {
    enum purpose purpose;
    int64_t sent_ns; /* kept after the reply */
    char *value;
    struct hold *hold;             /* for ADD_HOLD and DROP_HOLD */
    struct pawli_renewal *renewal; /* for RENEW */
    bool lists_for_view;
    bool doubted; /* a DOUBT is due after the reply */
};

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

    /* The copy of the entry. */
    enum state state;
    struct pawli_entry entry; /* created is 0 if there is none */
    char *value;
    struct pawli_record record;
    uint64_t token;      /* 0 unless HOLDING or RECHECKING */
    int64_t promised_ns; /* no handle in any process has a later deadline */

    /* Its place in the queue. */
    struct pawli_waiter waiter;
    bool must_list;             /* the next decision about its position needs a new list */
    struct pawli_entry overdue; /* an entry to evict, if created is not 0 */

    struct pawli_list backlog_link;
    int64_t backlog_ns;
    bool skips_backlog;    /* for its next request */
    size_t reserved_bytes; /* for its entry, from the first request on */

    struct pawli_ordered_request request;
    struct attempt attempt;
    int error; /* of the last request */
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

/* A revoked entry, or one that only serves a minimum hold, must go before its owner can queue. */
static bool entry_is_closed(const struct contender *c)
{
    return c->value != NULL && (c->record.revoked || c->record.n_holds == 0);
}

/* ---- States ---- */

/* Takes ownership of value. */
static void set_value(struct contender *c, char *value)
{
    free(c->value);
    c->value = value;
    (void)pawli_record_parse(value, &c->record);
    c->entry.mode = c->record.mode;
    c->entry.limit = c->record.limit;
}

/* A waiter's record has the times of its last write in the queue, because a handoff needs no write.
 * Left as they are, they would shorten the minimum and maximum hold by the time since that write.
 */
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
        /* A store can keep an entry in its place after it has ended, as PostgreSQL does for an open
         * transaction. If the view dropped it, this client's next waiter would be granted early. */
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

/* Makes the contender read its entry again. The store may have run a request in flight before the
 * change that causes the doubt. Its reply would then pass for a current copy, so the doubt applies
 * only after that reply. */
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
    schedule_step(h->contender); /* withdraws it */
}

/* Under load, this contender's request can be late although the store replies to others. That is a
 * busy lock and not an outage, so the store counts as silent only since its last reply to anybody.
 */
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
    /* A waiter that has reached the front and only renews its lease has finished queueing. If it
     * left now, each waiter of a slow store could reach the front just too late, and none be
     * served. */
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

/* Whether the hold's last write is good enough for a grant. Otherwise the hold is written again. */
static bool can_grant(struct contender *c, const struct hold *h)
{
    int64_t lease_ms = effective_lease_ms(c, h->base.lease_ms);
    int64_t left_ms = h->ttl_ms - write_age_ms(h);

    /* Writing a confirmed hold again would take as long, so it may have less of its lease left. */
    if (h->sent_ns == 0 || left_ms < lease_ms / (h->confirmed ? 5 : 2))
        return false;
    /* The boot clock stands still while a virtual machine is frozen. The write then looks recent,
     * although the entry may have expired and another client may hold the lock. */
    if (pawli_freeze_since_ns(c->store->env->freeze, h->sent_ns, lease_ms) > 0)
        return false;
    if (h->confirmed)
        return true;
    if ((h->base.flags & PAWL_NO_RENEW) != 0) /* the caller needs all of its lease */
        return false;
    /* On a slow store, even the write that has found the lock free is not recent, and another one
     * would be no better. But the owner's other holds take their maximum hold from the entry, so
     * with those it needs a recent time. */
    return (!h->waited && c->record.n_holds == 1) ||
           pawli_is_recent_proof(pawli_boot_ns() - h->sent_ns, lease_ms);
}

static void record_grant_time(const struct hold *h, struct pawli_record *record)
{
    record->since_ms = pawli_unix_ms();
    record->hard_deadline_ms =
        h->base.max_lifetime_ms > 0 ? record->since_ms + h->base.max_lifetime_ms : 0;
}

/* When the entry got the lock. A minimum hold counts from then. */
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

    if (!h->confirmed && c->record.n_holds == 1) /* the next write stores it */
        record_grant_time(h, &c->record);
    if (c->record.hard_deadline_ms != 0 && c->record.n_holds > 1)
        grant.hard_deadline_ms = MAX(c->record.hard_deadline_ms - pawli_unix_ms(), 1);
    h->granted_ns = c->record.n_holds > 1 ? first_grant_ns(c) : pawli_boot_ns();
    h->state = GRANTED;
    h->entry_created = c->entry.created;
    h->base.events->acquired(&h->base, 0, &grant, NULL);
}

/* Returns a hold that must be dropped from the entry, or NULL. */
static struct hold *next_to_drop(const struct contender *c)
{
    FOR_EACH_HOLD (h, c) {
        if (is_leaving(h) && pawli_record_has_hold(&c->record, h->base.id))
            return h;
    }
    return NULL;
}

/* Returns why this store cannot do what Redis would do, or NULL. */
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

/* The copy of the entry no longer lists the hold. `was_held` is false if something else than this
 * release may have removed it. */
static void finish_release(const struct contender *c, struct hold *h, bool was_held)
{
    int count = h->entry_created == c->entry.created ? c->record.n_holds : 0;
    int result = count > 0 ? PAWL_STILL_HELD : 0;

    h->state = DONE;
    h->base.events->released(&h->base, was_held ? result : PAWL_ENOTHELD, count);
}

/* Completes what the copy of the entry decides. */
static void settle_hold(struct contender *c, struct hold *h)
{
    bool listed = pawli_record_has_hold(&c->record, h->base.id);

    if (!listed)
        h->sent_ns = 0;
    if (h->state == ACQUIRING) {
        settle_acquire(c, h);
    } else if (h->state == RELEASING && h->entry_created == 0 && listed) { /* it was detached */
        h->entry_created = c->entry.created;
        h->granted_ns = first_grant_ns(c);
    } else if (h->state == GRANTED && h->entry_created != c->entry.created) {
        h->base.events->lost(&h->base, PAWL_ELOST_TAKEN);
    }

    if (h->state == RELEASING && !listed)
        finish_release(c, h, false);
    else if (h->state == WITHDRAWING && !listed)
        h->state = DONE;
}

/* ---- The place in the queue ---- */

/* Returns the error that the first `n_ahead` entries mean for a new hold, or 0. */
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

/* Whether the contender's own list will decide its position, which the view may have wrong. */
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
        /* The conflicting entry may have left since the view was listed. So only a new list may
         * refuse a hold. */
        FOR_EACH_HOLD (h, c)
            c->must_list |= find_conflict(c, h, view->entries, n_ahead) != 0;
    }
    schedule_step(c);
}

/* etcd restarts all leases when it elects a leader, which would prolong a minimum hold. Nobody
 * works under an entry without holds, so any contender may remove it. */
static void note_if_overdue(struct contender *c, const struct pawli_entry *entry)
{
    struct pawli_record record;

    if (pawli_record_parse(entry->value, &record) && record.n_holds == 0 &&
        record.min_hold_end_ms + CLOCK_SKEW_MS < pawli_unix_ms())
        c->overdue = *entry;
}

/* A try that would have to wait creates no entry, because entries that come and go would make a
 * free lock look busy. */
static bool try_would_wait(const struct contender *c, const struct hold *h, size_t n_holders)
{
    const struct pawli_entry *entries = c->request.entries;
    size_t n_entries = c->request.n_entries;

    for (size_t i = 0; i < n_entries; i++)
        if (!entries[i].has_ended && strncmp(entries[i].key, c->id, PAWLI_ID_LEN) == 0)
            return false; /* the owner's entry from another process decides */
    return n_entries > 0 && (n_entries > n_holders || h->base.mode != entries->mode ||
                             n_entries >= pawli_capacity(entries->mode, entries->limit));
}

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
            report_busy(h);
    }
    if (is_waiter(c->state))
        transition(c, own < n_holders ? AT_FRONT : BEHIND);
}

/* ---- Replies ---- */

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
    /* The owner's next entry can have the same shared lease as its last. That lease must count as
     * new, so compare only after MISSING has cleared the copy. */
    same_session = entry->session == c->entry.session;
    c->entry = *entry;
    c->entry.value = NULL;
    set_value(c, value);
    /* A new lease means that another process of the owner may have renewed the entry. Its handle
     * relies on that lease, so no later write of ours may end the entry sooner. */
    if (!same_session)
        c->promised_ns = MAX(c->promised_ns, pawli_boot_ns() + c->record.ttl_ms * PAWLI_NS_PER_MS);
    note_if_overdue(c, entry);
    transition(c, FOUND);
    /* An entry that another process of the owner has created is not at the end of the queue. It may
     * hold the lock, although the view still has the previous holder ahead of it. A write as a
     * waiter would then restart its maximum hold, so a new hold lists first. */
    if (c->state == QUEUED && !c->request.wants_list) {
        FOR_EACH_HOLD (h, c)
            c->must_list |= h->state == ACQUIRING && !pawli_record_has_hold(&c->record, h->base.id);
    }
    return 0;
}

/* Returns the part of the last write's TTL that a handle with this lease may rely on. */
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
        /* ZooKeeper can accept a write and vouch for little or no time, as for a node whose session
         * has expired. The next write is then due at once, so without a delay they would spin. */
        if (c->request.op == PAWLI_ORDERED_UPDATE && h->ttl_ms < c->record.lease_ms / 4)
            c->retry_ns = pawli_boot_ns() + pawli_backoff_next_ns(&c->backoff);
    }
}

static int apply_success(struct contender *c)
{
    const struct pawli_ordered_request *request = &c->request;
    enum pawl_mode old_mode = c->entry.mode;

    switch (request->op) {
    case PAWLI_ORDERED_READ:
        return apply_entry(c, &request->entry);
    case PAWLI_ORDERED_LIST:
        apply_list(c);
        return 0;
    case PAWLI_ORDERED_CREATE:
        if (apply_entry(c, &request->entry) < 0)
            return PAWL_ENOMEM;
        if (request->wants_list)
            apply_list(c);
        break;
    case PAWLI_ORDERED_UPDATE:
        c->entry = request->entry;
        set_value(c, c->attempt.value);
        c->attempt.value = NULL;
        c->must_list |= c->entry.mode != old_mode; /* as a reader it may not have to wait */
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

/* An entry that does not expire would block the lock for the rest of the session if it were left
 * behind. So there, every error that may have come from the server counts as a possible write. */
static bool may_have_written(const struct contender *c, int result)
{
    if (result == PAWL_ECONNECT || result == PAWL_ERESOLVE || result == PAWL_EAUTH ||
        result == PAWL_EADDRESS)
        return false;
    return result == 0 || pawl_result_class(result) == PAWL_CLASS_INDETERMINATE ||
           !c->store->transport->entries_expire;
}

/* Whether the copy of the entry can no longer be trusted after this result. */
static bool causes_doubt(const struct contender *c, int result)
{
    /* The evicted entry may have been the contender's own. */
    if (c->attempt.doubted || c->attempt.purpose == EVICT)
        return true;
    return result != 0 && c->request.op != PAWLI_ORDERED_LIST;
}

/* A store can serve reads and still refuse writes, as etcd does over its quota. The read that
 * follows a refused CREATE then succeeds, and finds no entry. It must not clear the error, or a
 * wait that times out would report an unknown outcome instead of the cause. */
static void record_error(struct contender *c, int result)
{
    if (result != 0 || c->request.op != PAWLI_ORDERED_READ || c->value != NULL)
        c->error = MIN(result, 0);
}

static void finish_attempt(struct contender *c, int result, const char *detail)
{
    struct attempt *attempt = &c->attempt;

    if (attempt->hold != NULL && may_have_written(c, result))
        attempt->hold->maybe_written = true;
    /* A server that is cut off from its majority can still serve a list that may lag. */
    if (result == 0 && (c->request.op != PAWLI_ORDERED_LIST || !c->request.may_lag)) {
        c->store->replied_ns = pawli_boot_ns();
        c->store->stats.round_trip_ns = c->store->replied_ns - attempt->sent_ns;
    }
    if (result == 0 && attempt->purpose != EVICT)
        result = apply_success(c);
    if (attempt->lists_for_view)
        pawli_view_end_list(c->view, result == 0 ? &c->request : NULL);
    if (attempt->purpose == EVICT || (result != 0 && c->request.wants_list))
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

/* Returns true if the contender may send a request that starts an acquire. Otherwise it waits in
 * the backlog. */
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

/* Fails the hold and returns false if the client has no room for the contender's entry. */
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

static void step(struct contender *c);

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

/* The view may not know yet that this client's first waiter has got the lock. A reader or a
 * semaphore holder could join it, so a wait that ends before the view is current needs a list. */
static bool ends_before_view_is_current(const struct contender *c, const struct pawli_hold *hold)
{
    return hold->mode != PAWL_MODE_EXCLUSIVE &&
           hold->deadline_ns - hold->started_ns <
               VIEW_LAG_MAX_NS + 2 * c->store->stats.round_trip_ns;
}

/* Asks for a list with the next request, and lets the view use it unless it is getting another. */
static void request_list(struct contender *c, enum pawli_ordered_op op)
{
    struct pawli_ordered_request *request = &c->request;

    request->may_lag = !has_try_acquire(c);
    request->knows_offset = c->view->knows_offset;
    request->token_offset = c->view->token_offset;
    FOR_EACH_HOLD (h, c)
        request->for_reader |= h->base.mode == PAWL_MODE_SHARED;
    c->must_list = false;
    c->attempt.lists_for_view =
        !c->view->is_listing && (op == PAWLI_ORDERED_CREATE || is_waiter(c->state));
    if (c->attempt.lists_for_view)
        pawli_view_begin_list(c->view);
}

/* A shared lease has partly run out, so a caller that relies on the full length gets its own.
 *
 * So does a write that set_record_lease() has lengthened, because the store may round that length
 * up. A later write on the same lease could then promise more than the owner's other processes have
 * read in the entry, and they would see no new lease that warns them. */
static bool may_share_lease(struct contender *c, enum purpose purpose, int64_t lease_ms)
{
    const struct pawli_renewal *renewal = c->attempt.renewal;
    const struct hold *h = c->attempt.hold;

    if (purpose == RENEW)
        return !renewal->is_extend && lease_ms == effective_lease_ms(c, renewal->lease_ms);
    return purpose == ADD_HOLD && (h->base.flags & PAWL_NO_RENEW) == 0 &&
           lease_ms == effective_lease_ms(c, h->base.lease_ms);
}

/* The caller has set the attempt's hold or renewal, and the value of a CREATE or UPDATE. */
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
        /* An entry behind this client's other waiters needs no list until they have left. */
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

/* READ, LIST and REMOVE pass the lease of the last write, because it selects the session. */
static void send_without_value(struct contender *c, enum purpose purpose, enum pawli_ordered_op op)
{
    submit(c, purpose, op, c->request.lease_ms);
}

/* The owner's holds can have different leases, and each write replaces the entry's lease. A short
 * one would end the entry under a handle that was given a later deadline, so it is lengthened. */
static void set_record_lease(struct contender *c, struct pawli_record *record, int64_t lease_ms)
{
    int64_t promised_ms =
        (c->promised_ns - pawli_boot_ns() + PAWLI_NS_PER_MS - 1) / PAWLI_NS_PER_MS;

    record->lease_ms = effective_lease_ms(c, lease_ms);
    record->ttl_ms = MAX(record->lease_ms, promised_ms);
}

/* Where an entry can outlive its creator, all of the owner's processes use the same id. Otherwise
 * it is unique, and shows which client and which owner created the entry. */
static void choose_id(struct contender *c, const struct pawli_hold *hold)
{
    uint64_t owner_hash = pawli_hash(PAWLI_HASH_START, hold->owner, strlen(hold->owner));

    if (c->store->transport->entries_expire)
        (void)snprintf(c->id, sizeof c->id, "%.16s%016" PRIx64, hold->owner, owner_hash);
    else
        (void)snprintf(c->id, sizeof c->id, "%.8s%.8s%016" PRIx64, c->view->tag,
                       hold->id + PAWLI_VIEW_TAG_LEN, owner_hash);
}

static void send_add_hold(struct contender *c, struct hold *h)
{
    struct pawli_record record = c->record;
    bool alone = record.n_holds == 1 && pawli_record_has_hold(&record, h->base.id);

    if (c->state == ABSENT) {
        /* With the id of an earlier entry, a late event about its deletion would hide this one. */
        choose_id(c, &h->base);
        record.mode = h->base.mode;
        record.limit = h->base.limit;
        record.queued_ms = pawli_unix_ms();
        memcpy(record.owner, c->owner, sizeof record.owner);
        (void)snprintf(record.process, sizeof record.process, "%s",
                       pawli_holder_info(c->store->env, &h->base));
    }
    if (c->state != HOLDING || alone)
        record_grant_time(h, &record);
    set_record_lease(c, &record, h->base.lease_ms);
    c->attempt.value = pawli_record_format(&record, NULL, &h->base);
    c->attempt.hold = h;
    submit(c, ADD_HOLD, c->state == ABSENT ? PAWLI_ORDERED_CREATE : PAWLI_ORDERED_UPDATE,
           record.ttl_ms);
}

static void send_drop_hold(struct contender *c, struct hold *h)
{
    struct pawli_record record = c->record;
    int64_t unix_ms = pawli_unix_ms();
    int64_t min_hold_ms = record.min_hold_end_ms - unix_ms; /* left by an earlier release */
    bool last = record.n_holds == 1;

    c->attempt.hold = h;
    if (h->state == RELEASING)
        min_hold_ms = MAX(min_hold_ms, h->base.min_hold_ms -
                                           (pawli_boot_ns() - h->granted_ns) / PAWLI_NS_PER_MS);
    record.min_hold_end_ms = min_hold_ms > 0 ? unix_ms + min_hold_ms : 0;
    if (last && (min_hold_ms <= 0 || record.revoked)) {
        send_without_value(c, DROP_HOLD, PAWLI_ORDERED_REMOVE);
        return;
    }
    c->attempt.value = pawli_record_format(&record, h->base.id, NULL);
    submit(c, DROP_HOLD, PAWLI_ORDERED_UPDATE, last ? min_hold_ms : 0);
}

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
            FOR_EACH_HOLD (h, c)
                pawli_record_set_count(&record, c->value, &h->base);
            set_record_lease(c, &record, renewal->lease_ms);
            c->attempt.value = pawli_record_format(&record, NULL, NULL);
            c->attempt.renewal = renewal;
            submit(c, RENEW, PAWLI_ORDERED_UPDATE, record.ttl_ms);
            return true;
        }
    }
    return false;
}

/* Requests can overtake each other. A try that overtook this client's earlier release would report
 * a lock as busy that its caller has just freed, so it waits unless that release is failing. */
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

    /* A short wait could time out behind an entry that this client has already released. */
    if ((must_list || h->base.deadline_ns < h->base.attempt_until_ns) && has_earlier_release(c, h))
        *wake_ns = MIN(*wake_ns, pawli_boot_ns() + PAWLI_NS_PER_MS);
    else if (!pass_or_join_backlog(c) || !reserve_entry(c, h))
        return;
    else if (must_list)
        send_without_value(c, OBSERVE, PAWLI_ORDERED_LIST);
    else
        send_add_hold(c, h);
    /* A try needs two requests. Under overload it would time out in the backlog between them. */
    c->skips_backlog = has_request_in_flight(c) && must_list;
}

/* When an acquiring hold must be written: for its grant, or so that its entry stays queued. */
static int64_t next_write_ns(const struct contender *c, const struct hold *h)
{
    if (entry_is_closed(c))
        return PAWLI_NEVER;
    if (c->state == HOLDING || h->sent_ns == 0)
        return 0;
    return h->sent_ns + h->ttl_ms * PAWLI_NS_PER_MS / 3;
}

/* When an acquiring hold must read its entry: to see a closed entry go, or to know at the wait
 * timeout whether the store still replies. */
static int64_t next_read_ns(const struct contender *c, const struct hold *h)
{
    int64_t probe_ns = pawli_wait_probe_ns(h->base.deadline_ns, c->store->replied_ns);

    /* In a crowd, hundreds of waiters time out together. If each of them read its entry although
     * the store keeps replying to their clients, those reads would delay the holder's release.
     * The price is that a store that went silent in the last 0.7 s, not 0.5 s, passes for busy. */
    if (c->store->n_waiters >= CROWD_WAITERS_MIN)
        probe_ns = MAX(probe_ns, c->store->replied_ns + PAWLI_PROBE_NS);
    return entry_is_closed(c) ? MIN(probe_ns, c->attempt.sent_ns + CLOSED_POLL_NS) : probe_ns;
}

/* An operator can revoke an entry after it has reached the front, but before its hold is granted.
 * No handle works under it, so it is dropped at once instead of blocking the lock for a lease. */
static bool was_revoked_before_grant(const struct contender *c, const struct hold *h)
{
    return h->sent_ns != 0 && c->record.revoked;
}

/* Returns false if the hold needs no request now. */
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

/* Whether nobody renews the entry any more, on a store that would keep it for the whole session. */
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

/* Whether the next step follows a reply, or comes no later than the next retry. A timer that a
 * timer sets for "now" is 1 ns ahead. */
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
    if (h == c->attempt.hold)
        return false;
    if (h->state == DONE || c->store->closing)
        return true;
    if (!is_leaving(h))
        return false;
    if (!h->maybe_written)
        return true;
    /* During an outage, cleanup can stop once the entry has expired by itself. */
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
    transition(c, DOUBT); /* leaves the view */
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

/* Completes what the state allows, and then sends the next request. */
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
    }
    finish_holds(c);
    if (is_unused(c)) {
        contender_free(c);
        return;
    }
    if (!has_request_in_flight(c) && is_due(c->retry_ns, &wake_ns)) {
        c->retry_ns = 0;
        send_next(c, &wake_ns);
        if (c->retry_ns != 0 || is_unused(c)) /* a request or renewal has failed at once */
            wake_ns = 0;
    }
    if (!pawli_timer_is_set(&c->timer) && wake_ns != PAWLI_NEVER) /* a callback may have set it */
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
    for (struct pawli_map_node *node = pawli_map_first(&store->by_owner, hash); node != NULL;
         node = pawli_map_next(node)) {
        c = PAWLI_CONTAINER(node, struct contender, node);
        if (c->view == view && strcmp(c->owner, hold->owner) == 0)
            return c;
    }
    c = calloc(1, sizeof *c);
    if (c == NULL || pawli_map_add(&store->by_owner, &c->node, hash) < 0) {
        free(c);
        pawli_view_free_if_unused(view);
        return NULL;
    }
    c->store = store;
    c->view = view;
    c->state = ABSENT; /* if that is wrong, CREATE returns the entry */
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
    /* The owner's waiting entry may have got the lock since the view was last updated. */
    c->must_list |= hold->try_once || is_waiter(c->state);
    /* An old copy cannot cause a wrong grant, because the write that adds the hold compares
     * versions. But a closed entry or another mode refuses the hold without a write, although the
     * entry may be gone by now. So read it first. */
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
    /* A leader election restarts leases, so the entry can outlive its nominal expiry. */
    h->expiry_ns = pawli_add_ns(expiry_ns, hold->lease_ms * PAWLI_NS_PER_MS);
    h->contender->retry_ns = 0;
    schedule_step(h->contender);
}

int pawli_ordered_release_detached(struct pawli_store *store, struct pawli_hold *hold)
{
    struct hold *h = hold_of(hold);
    int rc = pawli_ordered_acquire(store, hold); /* only joins the owner's contender */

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
        if (!has_request_in_flight(c)) { /* otherwise the transport fails the request */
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
        /* Events may have been lost with the connection, and there is no watch to report that. */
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
