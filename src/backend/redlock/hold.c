/* The Redlock acquire: decides when to start an attempt on all nodes (a ballot), and which result
 * to report. Each attempt has a new hold id and token.
 *
 * If all waiters polled the nodes, they would split the votes and be served in random order. So
 * they first queue for the gate, an ordinary Redis lock on one node, and only its holder polls
 * frequently. Losing the gate, or granting it twice, costs fairness but not safety. */
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/freeze.h"
#include "backend/redis/conn/connection.h"
#include "backend/redis/lock/store.h"
#include "backend/redis/node/node.h"
#include "backend/redis/protocol/format.h"
#include "backend/redis/protocol/request.h"
#include "backend/redlock/ballot.h"
#include "backend/redlock/quorum.h"
#include "core/backoff.h"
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

#define POLL_MIN_MS 1
#define POLL_MAX_MS 50
/* A waiter that is queued for the gate still tries the Redlock at this interval, so that a broken
 * gate cannot block it forever. */
#define QUEUED_POLL_NS (1000 * PAWLI_NS_PER_MS)
/* How often a try-lock retries if the votes are split and nobody has a majority. Without retries,
 * all competing clients could report PAWL_EBUSY for a lock that nobody holds. */
#define SPLIT_RETRIES 8
/* The longest random delay before such a retry, in round trips and in time. The second limit keeps
 * all the delays together at 4 s, about half of the time that a try-lock has by default. */
#define SPLIT_DELAY_ROUND_TRIPS 4
#define SPLIT_DELAY_MAX_NS (500 * PAWLI_NS_PER_MS)
#define TOKEN_INCREMENT_MAX 65536
/* The gate's lease equals the short TTL that a Redis handoff grants anyway, so a waiter needs no
 * extra round trip to confirm the gate. */
#define GATE_LEASE_NS (PAWLI_PROVISIONAL_MS * PAWLI_NS_PER_MS)

/* One waiter's hold of the gate, the helper lock on one node that orders a Redlock's waiters. It is
 * allocated separately, because that node may still be releasing it after the waiter is gone. */
struct gate {
    struct pawli_redis_hold lock;
    struct pawli_voter *voter;
    struct hold *waiter; /* NULL once the waiter has left the gate */
    bool was_busy;       /* another waiter was ahead */
    int64_t renew_ns;    /* when to renew next; PAWLI_NEVER during a renewal */
    struct pawli_renewal renewal;
    struct pawli_list holds; /* for `renewal`: a list that contains only `lock` */
    char owner[];
};

struct hold {
    struct pawli_hold base;
    struct pawli_quorum *quorum;
    struct pawli_list link;      /* in quorum->acquiring */
    unsigned refs;               /* one while acquiring, and one per ballot */
    struct pawli_ballot *ballot; /* the attempt in flight or the grant; otherwise NULL */
    struct pawli_tally tally;    /* the nodes' replies to the current attempt */
    enum { GATE_NONE, GATE_QUEUED, GATE_HELD, GATE_FAILED } gate_state;
    /* Set while this waiter holds the gate or is queued for it. A held gate is released with the
     * Redlock, which wakes the next waiter. It is not renewed while the Redlock is held, so during
     * longer work it expires, and the next waiter starts to poll. */
    struct gate *gate;

    struct pawli_timer timer;
    struct pawli_backoff poll_backoff;
    struct pawli_backoff error_backoff;
    int64_t began_ns;      /* when the acquire reached this backend */
    int64_t attempt_ns;    /* when the last attempt started; 0 before the first */
    int64_t round_trip_ns; /* of the last attempt that found the lock busy */
    /* From the start of the last attempt until a majority had replied. Unlike round_trip_ns, this
     * does not include the wait for a silent node. */
    int64_t majority_round_trip_ns;
    /* How long to wait for the remaining nodes when a majority has replied but does not agree. */
    int64_t straggler_wait_ns;
    unsigned n_busy; /* attempts that found the lock busy */
    /* An attempt has found the lock busy in a way that would make a try-lock give up. Yielding a
     * free lock to other waiters does not count, nor do the first split votes. */
    bool confirmed_busy;
    unsigned n_splits;        /* attempts in which nobody had a majority */
    unsigned action;          /* the PAWLI_VOTE_* of the last attempt */
    const char *busy_detail;  /* explains the last busy reply, or is NULL */
    uint64_t token_increment; /* how far ahead to propose a token: see on_stale_token() */
    int error;                /* the last attempt's error; 0 if it found the lock busy */
    int64_t error_ns;
    char detail[PAWLI_REDIS_DETAIL];
};

const size_t pawli_redlock_hold_size = sizeof(struct hold);

static struct hold *hold_of(struct pawli_hold *base)
{
    return PAWLI_CONTAINER(base, struct hold, base);
}

/* Returns whether even a try-lock retries after the hold's last error: it is still looking for
 * usable nodes, or a node's short wait was running. */
static bool is_searching(const struct hold *hold)
{
    for (size_t i = 0; hold->error == PAWL_ENOTREADY && i < hold->quorum->n_voters; i++)
        if (hold->quorum->voters[i].store->short_wait_end_ns + PAWLI_STRAGGLER_NS > hold->error_ns)
            return true;
    return pawli_wait_found_no_server(hold->error) && hold->error_ns < hold->base.search_until_ns;
}

static int64_t timeout_ns(const struct hold *hold)
{
    return pawli_wait_deadline_ns(hold->base.deadline_ns, hold->base.attempt_until_ns,
                                  hold->confirmed_busy, hold->error, is_searching(hold), false);
}

/* Returns whether the acquire must not queue: it is a try-lock, or its wait timeout has passed and
 * it is only finishing the attempt that a try-lock would get. */
static bool is_try(const struct hold *hold)
{
    return hold->base.try_once || pawli_boot_ns() >= hold->base.deadline_ns;
}

static void wake_after(struct hold *hold, int64_t delay_ns)
{
    int64_t at_ns = pawli_add_ns(pawli_boot_ns(), delay_ns);

    pawli_loop_timer_set(hold->quorum->loop, &hold->timer, MIN(at_ns, timeout_ns(hold)));
}

static void hold_unref(struct pawli_hold *base)
{
    if (--hold_of(base)->refs == 0)
        base->events->finished(base);
}

/* ---- The gate ---- */

static struct gate *gate_of(struct pawli_hold *lock)
{
    return PAWLI_CONTAINER(lock, struct gate, lock.base);
}

static void on_gate_busy(struct pawli_hold *lock)
{
    gate_of(lock)->was_busy = true;
}

/* Called when the acquire of the gate has a result. The waiter now starts to poll the Redlock. It
 * does so even after an error, because the gate only provides fairness. */
static void on_gate_acquired(struct pawli_hold *lock, int result, const struct pawli_grant *grant,
                             const char *detail)
{
    struct hold *hold = gate_of(lock)->waiter;

    (void)detail;
    if (hold == NULL)
        return;
    /* A waiter that has reached the front of the queue may finish its next attempt past its wait
     * timeout, until base.attempt_until_ns. With slow nodes, every waiter could otherwise reach the
     * front just before its timeout, and none would get the lock. */
    if (result == 0 && hold->gate->was_busy)
        hold->confirmed_busy = false;
    hold->gate_state = result == 0 ? GATE_HELD : GATE_FAILED;
    if (result == 0)
        hold->gate->renew_ns = grant->sent_ns + GATE_LEASE_NS / 3;
    else
        hold->gate = NULL;
    if (hold->ballot == NULL)
        wake_after(hold, 0);
}

static void free_gate(struct pawli_hold *lock)
{
    pawli_name_unref(lock->name);
    free(gate_of(lock));
}

static const struct pawli_hold_events gate_events = {
    .waiting = on_gate_busy,
    .acquired = on_gate_acquired,
    .finished = free_gate,
};

/* Returns whether a node is fit to keep the waiters' queue (the gate). Every handoff goes through
 * that one node, so a slow one would slow the lock down even if a majority is fast. */
static bool is_healthy(const struct pawli_voter *voter)
{
    return pawli_node_is_up(pawli_voter_node(voter)) && !voter->failing && !pawli_voter_lags(voter);
}

/* Chooses the node on which a lock's waiters queue: the first healthy one, starting from a hash of
 * the name so that all clients choose alike. Returns NULL if no node is healthy. */
static struct pawli_voter *choose_gate_node(const struct hold *hold)
{
    uint64_t first = hold->base.name->hash;

    for (size_t i = 0; i < hold->quorum->n_voters; i++) {
        struct pawli_voter *voter = &hold->quorum->voters[(first + i) % hold->quorum->n_voters];

        if (is_healthy(voter))
            return voter;
    }
    return NULL;
}

/* Joins the gate's queue. If no node is healthy or memory runs out, the waiter polls the Redlock
 * directly, and tries to join after its next busy attempt. */
static void enter_gate(struct hold *hold)
{
    struct pawli_voter *voter = choose_gate_node(hold);
    size_t owner_size = strlen(hold->base.owner) + 1;
    struct gate *gate = voter != NULL ? calloc(1, sizeof *gate + owner_size) : NULL;
    struct pawli_hold *lock;

    if (gate == NULL)
        return;
    lock = &gate->lock.base;
    *lock = (struct pawli_hold){ .events = &gate_events,
                                 .name = pawli_gate_name(hold->base.name),
                                 .owner = memcpy(gate->owner, hold->base.owner, owner_size),
                                 .lease_ms = PAWLI_PROVISIONAL_MS,
                                 .count = 1,
                                 .started_ns = hold->base.started_ns,
                                 .deadline_ns = PAWLI_NEVER };
    pawli_list_init(&gate->holds);
    pawli_list_append(&gate->holds, &lock->link);
    gate->voter = voter;
    gate->waiter = hold;
    if (lock->name == NULL || pawli_random_id(lock->id) < 0 ||
        pawli_redis_backend.acquire(&voter->store->base, lock) < 0) {
        free_gate(lock);
        return;
    }
    hold->gate = gate;
    hold->gate_state = GATE_QUEUED;
}

/* Schedules the next renewal of the gate. The result is ignored: the gate only orders the waiters,
 * so a waiter that has lost it can safely keep polling the Redlock. */
static void on_gate_renewed(struct pawli_renewal *renewal, int result, int64_t sent_ns,
                            int64_t ttl_ms, const char *detail)
{
    (void)result;
    (void)ttl_ms;
    (void)detail;
    gate_of(renewal->hold)->renew_ns = sent_ns + GATE_LEASE_NS / 3;
}

static void renew_gate(struct gate *gate, int64_t now)
{
    gate->renewal = (struct pawli_renewal){ .hold = &gate->lock.base,
                                            .holds = &gate->holds,
                                            .valid_until_ns = now + GATE_LEASE_NS,
                                            .token = gate->lock.token,
                                            .lease_ms = PAWLI_PROVISIONAL_MS,
                                            .done = on_gate_renewed };
    if (pawli_redis_backend.renew(&gate->voter->store->base, &gate->renewal) == 0)
        gate->renew_ns = PAWLI_NEVER;
}

/* Cancels the wait for the gate, or releases the gate so that the next waiter can try the
 * Redlock. */
static void leave_gate(struct hold *hold)
{
    struct gate *gate = hold->gate;

    if (gate == NULL)
        return;
    gate->waiter = NULL;
    if (hold->gate_state == GATE_QUEUED)
        pawli_redis_backend.cancel(&gate->voter->store->base, &gate->lock.base, PAWL_ECANCELED);
    else
        pawli_redis_backend.release(&gate->voter->store->base, &gate->lock.base, 0,
                                    pawli_boot_ns() + GATE_LEASE_NS);
    hold->gate = NULL;
    hold->gate_state = GATE_NONE;
}

/* ---- The result of an attempt ---- */

static void abandon_attempt(struct hold *hold)
{
    int64_t lifetime_ms = hold->base.lease_ms + hold->quorum->env->options->command_timeout_ms;

    if (hold->ballot != NULL)
        pawli_ballot_release(hold->ballot, pawli_boot_ns() + lifetime_ms * PAWLI_NS_PER_MS);
    hold->ballot = NULL;
}

static void complete_acquire(struct hold *hold, int result, const struct pawli_grant *grant)
{
    const char *detail = result != 0 && result == hold->error ? hold->detail : NULL;

    pawli_list_remove(&hold->link);
    pawli_loop_timer_clear(hold->quorum->loop, &hold->timer);
    if (grant == NULL)
        abandon_attempt(hold);
    if (grant == NULL || hold->gate_state == GATE_QUEUED)
        leave_gate(hold);
    hold->base.events->acquired(&hold->base, result, grant,
                                result == PAWL_EBUSY ? hold->busy_detail : detail);
    hold_unref(&hold->base);
}

static void set_error(struct hold *hold, int error, const char *detail)
{
    hold->error = error;
    hold->error_ns = pawli_boot_ns();
    (void)snprintf(hold->detail, sizeof hold->detail, "%s", detail);
}

static void on_error(struct hold *hold, int error, const char *detail)
{
    set_error(hold, error, detail);
    abandon_attempt(hold);
    if (pawli_wait_retries(error, hold->base.try_once && !is_searching(hold), false))
        wake_after(hold, pawli_backoff_next_ns(&hold->error_backoff));
    else
        complete_acquire(hold, error, NULL);
}

/* Returns the delay before a try-lock retries after a split vote. Competitors that retry within a
 * round trip of each other split the votes again. With distant nodes, the backoff alone is shorter
 * than that, so all of them would use up their retries and report a free lock as busy. */
static int64_t next_split_delay_ns(struct hold *hold)
{
    int64_t backoff_ns = pawli_backoff_next_ns(&hold->poll_backoff);
    int64_t limit_ns =
        MIN(SPLIT_DELAY_ROUND_TRIPS * hold->majority_round_trip_ns, SPLIT_DELAY_MAX_NS);
    int64_t random_ns = (int64_t)pawli_jitter(&hold->poll_backoff.seed, (uint64_t)limit_ns + 1);

    return MAX(backoff_ns, random_ns);
}

/* Handles an attempt that did not get the lock: reports PAWL_EBUSY, or schedules the next attempt.
 * Two cases do not prove that the lock is held, and are retried even after the wait timeout. One is
 * a @split vote, up to SPLIT_RETRIES times. The other is a PAWLI_VOTE_YIELD attempt with a
 * @holder_token of 0, where the nodes may only be keeping a free lock for earlier waiters. */
static void on_busy(struct hold *hold, bool split, uint64_t holder_token)
{
    int64_t probe_in_ns =
        pawli_wait_probe_ns(hold->base.deadline_ns, pawli_boot_ns()) - pawli_boot_ns();

    abandon_attempt(hold);
    hold->round_trip_ns = pawli_boot_ns() - hold->attempt_ns;
    hold->n_busy++;
    hold->error = 0;
    hold->base.events->waiting(&hold->base);
    hold->n_splits += split;
    if (split && hold->busy_detail == NULL)
        hold->busy_detail = "the votes are split, so the lock may have no holder";
    hold->confirmed_busy |= split ? hold->n_splits > SPLIT_RETRIES
                                  : holder_token != 0 || hold->action != PAWLI_VOTE_YIELD;
    if (hold->confirmed_busy && is_try(hold)) {
        complete_acquire(hold, PAWL_EBUSY, NULL);
        return;
    }
    if (hold->gate_state == GATE_QUEUED && !is_healthy(hold->gate->voter))
        leave_gate(hold);
    if (hold->gate_state == GATE_HELD && pawli_boot_ns() >= hold->gate->renew_ns)
        renew_gate(hold->gate, pawli_boot_ns());
    if (hold->gate_state == GATE_NONE && !is_try(hold) &&
        hold->base.events->owner_token(&hold->base) == 0)
        enter_gate(hold);
    if (hold->gate_state == GATE_QUEUED && !is_try(hold))
        wake_after(hold,
                   MIN(MIN(QUEUED_POLL_NS, probe_in_ns), hold->base.deadline_ns - pawli_boot_ns()));
    else if (split && is_try(hold))
        wake_after(hold, next_split_delay_ns(hold));
    else
        wake_after(hold, pawli_backoff_next_ns(&hold->poll_backoff));
}

/* The nodes refused the token as too low. All locks of a hash slot share the counter, and other
 * clients keep raising it, so each retry proposes a token that is further ahead. */
static void on_stale_token(struct hold *hold)
{
    abandon_attempt(hold);
    if (hold->token_increment < TOKEN_INCREMENT_MAX)
        hold->token_increment *= 4;
    wake_after(hold, 0);
}

static void on_granted(struct hold *hold, uint64_t token)
{
    struct pawli_grant grant = pawli_ballot_grant(hold->ballot, token);
    int64_t lease_ms = hold->base.lease_ms;
    int64_t frozen_ns = pawli_freeze_since_ns(hold->quorum->env->freeze, grant.sent_ns, lease_ms);

    if (pawli_valid_until_ns(grant.sent_ns, lease_ms, grant.ttl_ms) <= pawli_boot_ns() + frozen_ns)
        on_error(hold, PAWL_EINDETERMINATE, "the majority arrived after the lease was over");
    else if (pawli_ballot_accept(hold->ballot, token, hold->tally.n_outcomes == 1) < 0)
        complete_acquire(hold, PAWL_ENOMEM, NULL);
    else
        complete_acquire(hold, 0, &grant);
}

static void on_no_majority(struct hold *hold)
{
    const struct pawli_tally *tally = &hold->tally;
    size_t n_stale = pawli_tally_count(tally, PAWLI_STALE_TOKEN);

    if (pawli_quorum_blocked_by(hold->quorum, tally->n_errors))
        on_error(hold, tally->error, tally->detail);
    else if (n_stale + pawli_tally_most_common(tally, 0).votes >= hold->quorum->majority)
        on_stale_token(hold);
    else
        on_busy(hold, true, 0);
}

static void on_voted(struct pawli_hold *base, const struct pawli_voter *voter,
                     const struct pawli_reply *reply)
{
    struct hold *hold = hold_of(base);
    const struct pawli_quorum *quorum = hold->quorum;
    struct pawli_tally *tally = &hold->tally;
    uint64_t holder = pawli_tally_holder(reply->token, reply->owner);
    bool has_majority = pawli_tally_add(tally, voter, reply->code, holder, reply->detail);

    if (!pawli_is_error(reply->code) && tally->n_replies - tally->n_errors == quorum->majority)
        hold->majority_round_trip_ns = pawli_boot_ns() - hold->attempt_ns;
    if (reply->code == PAWL_EBUSY)
        hold->busy_detail = reply->busy_detail;
    if (has_majority && reply->code == 0)
        on_granted(hold, reply->token);
    else if (has_majority && reply->code == PAWL_EBUSY)
        on_busy(hold, false, reply->token);
    else if (has_majority || tally->n_replies == quorum->n_voters ||
             (tally->error != 0 &&
              pawli_quorum_blocked_by(quorum, pawli_tally_count(tally, tally->error))))
        on_no_majority(hold);
    else if (tally->n_replies - tally->n_errors == quorum->majority)
        wake_after(hold, hold->straggler_wait_ns);
}

/* ---- Attempts ---- */

/* Returns the PAWLI_VOTE_* action for the next attempt. CONTEND marks the lock as contended, which
 * makes new acquires queue instead of overtaking the waiters. Only a waiter that has really met a
 * competitor sets the mark. If waiters that found the gate free also set it, the mark would never
 * expire. */
static unsigned next_action(const struct hold *hold)
{
    if (hold->base.try_once)
        return PAWLI_VOTE_ACQUIRE;
    /* The waiters ahead may be stuck while the lock is free. A waiter that always yielded to them
     * would time out although a try-lock would succeed. So if no attempt has found a holder by
     * shortly before the timeout, the waiter takes a free lock regardless of the queue. */
    if (hold->n_busy > 0 && !hold->confirmed_busy &&
        hold->attempt_ns >= hold->base.deadline_ns - PAWLI_PROBE_NS)
        return PAWLI_VOTE_ACQUIRE;
    if (hold->n_busy == 0 || hold->gate_state == GATE_QUEUED)
        return PAWLI_VOTE_YIELD;
    return hold->n_busy > 1 || (hold->gate != NULL && hold->gate->was_busy) ? PAWLI_VOTE_CONTEND
                                                                            : PAWLI_VOTE_ACQUIRE;
}

/* Returns whether the acquire must wait for an earlier release of the same lock and owner. If that
 * release has to be resent, the acquire could overtake it, and re-enter the grant that the
 * application has just released. */
static bool follows_release(const struct hold *hold)
{
    return pawli_ballots_are_releasing(hold->quorum, &hold->base, hold->began_ns);
}

static bool open_ballot(struct hold *hold)
{
    static const struct pawli_ballot_events events = { on_voted, hold_unref };

    hold->attempt_ns = pawli_boot_ns();
    hold->action = next_action(hold);
    hold->tally = (struct pawli_tally){ 0 };
    hold->ballot = pawli_ballot_new(hold->quorum, &hold->base, &events);
    hold->refs += hold->ballot != NULL;
    return hold->ballot != NULL;
}

static void start_attempt(struct hold *hold)
{
    struct pawli_quorum *quorum = hold->quorum;
    uint64_t token = pawli_quorum_next_token(quorum, hold->token_increment);

    wake_after(hold, PAWLI_NEVER);
    if (quorum->status == PAWLI_CONNECTING)
        return;
    if (token == 0 || quorum->status == PAWL_EURL)
        on_error(hold, quorum->status, quorum->detail);
    else if (quorum->status == 0 && follows_release(hold))
        wake_after(hold, pawli_backoff_next_ns(&hold->poll_backoff));
    else if (hold->attempt_ns != 0 && pawli_random_id(hold->base.id) < 0)
        complete_acquire(hold, PAWL_ESYSTEM, NULL);
    else if (!open_ballot(hold))
        complete_acquire(hold, PAWL_ENOMEM, NULL);
    else
        pawli_ballot_acquire(hold->ballot, hold->action, token);
}

static void on_deadline(struct hold *hold)
{
    const struct pawli_quorum *quorum = hold->quorum;
    struct pawli_wait_status status = { .saw_busy = hold->n_busy > 0,
                                        .pending_since_ns = PAWLI_NEVER,
                                        .round_trip_ns = hold->round_trip_ns,
                                        .maybe_granted = hold->ballot != NULL };
    int result;

    if (hold->ballot != NULL && hold->tally.n_replies - hold->tally.n_errors < quorum->majority)
        status.pending_since_ns = hold->attempt_ns;
    if (hold->ballot == NULL && hold->error == 0 && quorum->status != 0)
        set_error(hold, quorum->status, quorum->detail);
    status.error = hold->error;
    result = pawli_wait_timeout_result(&status, pawli_boot_ns());
    if (result == PAWL_EINDETERMINATE && result != hold->error)
        set_error(hold, result, "no majority of the nodes replied in time");
    complete_acquire(hold, result, NULL);
}

static void on_timer(struct pawli_timer *timer)
{
    struct hold *hold = PAWLI_CONTAINER(timer, struct hold, timer);

    if (pawli_boot_ns() >= timeout_ns(hold)) {
        on_deadline(hold);
    } else if (hold->ballot == NULL) {
        start_attempt(hold);
    } else {
        /* A majority has replied but does not agree, and the remaining nodes are overdue. Give up
         * this attempt. Those nodes may just be far away, so the next attempt waits longer for
         * them. */
        hold->straggler_wait_ns += PAWLI_STRAGGLER_NS / 4;
        on_no_majority(hold);
    }
}

/* ---- The backend's functions ---- */

int pawli_redlock_acquire(struct pawli_store *store, struct pawli_hold *base)
{
    struct pawli_quorum *quorum = pawli_quorum_of(store);
    const struct pawl_client_options *options = quorum->env->options;
    uint64_t seed = pawli_hash(PAWLI_HASH_START, base->id, PAWLI_ID_LEN) | 1;
    struct hold *hold = hold_of(base);

    hold->quorum = quorum;
    hold->refs = 1;
    hold->timer.fire = on_timer;
    hold->straggler_wait_ns = PAWLI_STRAGGLER_NS / 4;
    hold->token_increment = 1;
    hold->began_ns = pawli_boot_ns();
    set_error(hold, PAWL_ECONNECT, "no majority of the nodes is connected yet");
    pawli_backoff_init(&hold->poll_backoff, POLL_MIN_MS, POLL_MAX_MS, seed);
    pawli_backoff_init_retry(&hold->error_backoff, options->command_timeout_ms, seed);
    pawli_list_append(&quorum->acquiring, &hold->link);
    /* Start the first attempt now if possible. The backend must not report a result from inside
     * this call, so in any other case let the timer retry or report the failure. */
    if (quorum->status == 0 && !follows_release(hold) && open_ballot(hold))
        pawli_ballot_acquire(hold->ballot, hold->action, pawli_quorum_next_token(quorum, 1));
    wake_after(hold, hold->ballot != NULL ? PAWLI_NEVER : 0);
    return 0;
}

void pawli_redlock_cancel(struct pawli_store *store, struct pawli_hold *base, int result)
{
    (void)store;
    complete_acquire(hold_of(base), result, NULL);
}

void pawli_redlock_detach(struct pawli_store *store, struct pawli_hold *base)
{
    (void)store;
    leave_gate(hold_of(base));
    if (base->outlives_client && base->detached_until_ns != 0 && (base->flags & PAWL_NO_RENEW) == 0)
        pawli_ballot_fix_lease(hold_of(base)->ballot);
    pawli_ballot_detach(hold_of(base)->ballot);
}

/* Releases the lock on the nodes even if it is @lost, because a minority of them may still have
 * it. */
void pawli_redlock_release(struct pawli_store *store, struct pawli_hold *base, int lost,
                           int64_t expiry_ns)
{
    struct hold *hold = hold_of(base);

    (void)store;
    (void)lost;
    hold->refs++;
    pawli_ballot_release(hold->ballot, expiry_ns);
    leave_gate(hold);
    hold_unref(base);
}

int pawli_redlock_release_detached(struct pawli_store *store, struct pawli_hold *base)
{
    struct hold *hold = hold_of(base);

    hold->quorum = pawli_quorum_of(store);
    if (!open_ballot(hold))
        return PAWL_ENOMEM;
    pawli_ballot_release_detached(hold->ballot);
    return 0;
}

/* If the hold is released while its renewal is in flight, the nodes report it as missing. The lease
 * may have other holds, so the result is an error, and the engine retries with one of them. */
int pawli_redlock_renew(struct pawli_store *store, struct pawli_renewal *renewal)
{
    (void)store;
    return pawli_ballot_renew(hold_of(renewal->hold)->ballot, renewal, PAWL_ENOTREADY);
}

int pawli_redlock_extend(struct pawli_store *store, struct pawli_renewal *renewal)
{
    (void)store;
    return pawli_ballot_renew(hold_of(renewal->hold)->ballot, renewal, PAWL_ELOST_TAKEN);
}

void pawli_redlock_acquires_resume(struct pawli_quorum *quorum)
{
    FOR_EACH (struct hold, hold, &quorum->acquiring, link)
        if (hold->ballot == NULL)
            wake_after(hold, 0);
}

void pawli_redlock_acquires_close(struct pawli_quorum *quorum)
{
    while (!pawli_list_empty(&quorum->acquiring))
        complete_acquire(PAWLI_CONTAINER(quorum->acquiring.next, struct hold, link), PAWL_ECLOSED,
                         NULL);
}
