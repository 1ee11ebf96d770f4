/* The watchdog. It renews leases and notifies their holders as core/lease_fsm.h decides. This file
 * also implements re-entry, extending a lease, and the check whether a lock is still held. */
#include "engine/lease.h"

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/freeze.h"
#include "backend/lifetime.h"
#include "core/backoff.h"
#include "core/lease_fsm.h"
#include "core/lock_name.h"
#include "core/options.h"
#include "core/result.h"
#include "core/validity.h"
#include "engine/contention.h"
#include "engine/context.h"
#include "engine/operation.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "runtime/callback_thread.h"
#include "runtime/stats.h"
#include "util/list.h"
#include "util/map.h"
#include "util/printable.h"
#include "util/random.h"
#include "util/timers.h"

/* To form batches, a renewal is delayed by up to 1/100 of the lease, but at most 100 ms. On a store
 * with costly renewals, the delay is up to 1/30 of the lease. */
#define RENEWAL_GRID_DIVISOR 100
#define RENEWAL_GRID_MAX_NS (100 * PAWLI_NS_PER_MS)
#define COSTLY_RENEWAL_GRID_DIVISOR 30
/* How long after a local re-entry a renewal updates the re-entry count in the store. A re-entry
 * that is released sooner costs no request. */
#define COUNT_DELAY_MS 50
/* Short leases never lower the default command timeout below this value. */
#define ADAPTED_TIMEOUT_MIN_MS 1000
#define DURATION_TEXT_LEN 24
#define FROZEN "this machine was frozen, or its clock has jumped"

#define LOAD_RELAXED(member) atomic_load_explicit(&(member), memory_order_relaxed)
#define STORE_RELAXED(member, value) atomic_store_explicit(&(member), value, memory_order_relaxed)

/* ---- References ---- */

struct pawli_lease *pawli_lease_ref(struct pawli_lease *lease)
{
    atomic_fetch_add_explicit(&lease->refs, 1, memory_order_relaxed);
    return lease;
}

static void lease_unref(struct pawli_lease *lease)
{
    if (lease == NULL || atomic_fetch_sub_explicit(&lease->refs, 1, memory_order_acq_rel) != 1)
        return;
    pawli_mutex_destroy(&lease->failure.mutex);
    free(lease->failure.detail);
    free(lease);
}

struct pawli_part *pawli_part_ref(struct pawli_part *part)
{
    atomic_fetch_add_explicit(&part->refs, 1, memory_order_relaxed);
    return part;
}

void pawli_part_unref(struct pawli_part *part)
{
    while (part != NULL && atomic_fetch_sub_explicit(&part->refs, 1, memory_order_acq_rel) == 1) {
        struct pawli_part *referenced = part->stored != part ? part->stored : NULL;

        free(part->release.detail);
        lease_unref(part->lease);
        lease_unref(part->turn.entered);
        pawli_name_unref(part->hold.name);
        pawli_client_unref(part->client);
        free(part);
        part = referenced;
    }
}

/* ---- The lease table ---- */

/* Returns any part of a live lease. The lease does not store its name and owner, so callers read
 * them from this part. */
static struct pawli_part *first_part(const struct pawli_lease *lease)
{
    return pawli_part_at(lease->parts.next);
}

static uint64_t table_hash(const struct pawli_part *part)
{
    return pawli_hash(part->hold.name->hash, part->owner.text, strlen(part->owner.text));
}

struct pawli_lease *pawli_lease_find(const struct pawli_part *part)
{
    FOR_EACH_WITH_HASH (struct pawli_lease, lease, &part->client->lease_table, table_hash(part),
                        table_node) {
        if (pawli_name_equal(first_part(lease)->hold.name, part->hold.name) &&
            strcmp(first_part(lease)->owner.text, part->owner.text) == 0)
            return lease;
    }
    return NULL;
}

static void lease_end(struct pawli_lease *lease)
{
    struct pawl_client *client = lease->client;

    if (!pawli_lease_is_live(lease))
        return;
    pawli_map_remove(&client->lease_table, &lease->table_node);
    pawli_list_remove(&lease->link);
    pawli_list_remove(&lease->due_link);
    pawli_loop_timer_clear(client->loop, &lease->timer);
    pawli_loop_timer_clear(client->loop, &lease->count_timer);
    pawli_contention_stop(&lease->limit.contention);
    client->stats.held--;
    if (lease->limit.is_long_hold && lease->limit.is_wanted)
        client->stats.long_holds--;
    if (client->shortest_lease == lease) {
        client->shortest_lease = NULL;
        client->silence_limit_ms = 0;
    }
    if (pawli_list_empty(&client->leases))
        client->store_opts.command_timeout_ms = client->opts.command_timeout_ms;
    if (lease->was_used)
        pawli_hist_add(&client->stats.hold_ms, pawli_boot_ns() - lease->granted_ns);
}

void pawli_leases_drop(struct pawl_client *client)
{
    while (!pawli_list_empty(&client->leases))
        lease_end(PAWLI_CONTAINER(client->leases.next, struct pawli_lease, link));
}

/* ---- The cause of a loss ---- */

/* Records why the lease is not being renewed, or with an @error of 0, that it is. */
static void set_failure(struct pawli_lease *lease, int error, const char *detail)
{
    if (error == 0 && lease->failure.error == 0)
        return;
    pawli_mutex_lock(&lease->failure.mutex);
    free(lease->failure.detail);
    lease->failure.error = error;
    lease->failure.detail = error != 0 && detail != NULL && *detail != '\0' ? strdup(detail) : NULL;
    pawli_mutex_unlock(&lease->failure.mutex);
}

/* Records why the renewal in flight has no reply, unless the error of an earlier one is known. */
static void explain_pending_renewal(struct pawli_lease *lease)
{
    struct pawl_client *client = lease->client;
    struct pawli_outage outage = pawli_client_outage(client, first_part(lease)->hold.name);

    if (outage.error != 0)
        set_failure(lease, outage.error, outage.detail);
    else if (lease->fsm.last_failure == 0)
        set_failure(lease, PAWL_EINDETERMINATE,
                    pawli_client_record_iteration(client) > lease->fsm.renew_started_ns
                        ? "this process was paused during a renewal"
                        : "the store has not replied to the renewal");
}

/* Returns the error of the last renewal, or 0. Unless it is 0, describes it in @ret_text. */
static int describe_failure(struct pawli_lease *lease, char ret_text[PAWLI_DETAIL_LEN])
{
    int error;

    pawli_mutex_lock(&lease->failure.mutex);
    error = lease->failure.error;
    if (error != 0)
        (void)snprintf(ret_text, PAWLI_DETAIL_LEN, "%s",
                       lease->failure.detail != NULL ? lease->failure.detail
                                                     : pawl_strerror(error));
    pawli_mutex_unlock(&lease->failure.mutex);
    return error;
}

/* Returns whether failed renewals explain @result, and if so, describes them in @ret_text. They do
 * not explain a loss that the store, an operator or the maximum hold time has decided. */
static bool describe_cause(struct pawli_lease *lease, int result, char ret_text[PAWLI_DETAIL_LEN])
{
    return (result == PAWL_ELOST_UNREACHABLE || result == PAWL_ELOST_EXPIRED) &&
           describe_failure(lease, ret_text) != 0;
}

int pawli_lease_renewal_error(struct pawli_lease *lease)
{
    char text[PAWLI_DETAIL_LEN];
    int error = describe_failure(lease, text);

    return error != 0 ? pawli_fail_text(error, text) : 0;
}

int pawli_lease_status(struct pawli_lease *lease, int result)
{
    char text[PAWLI_DETAIL_LEN];

    return describe_cause(lease, result, text) ? pawli_fail_text(result, text)
                                               : pawli_status(result);
}

/* ---- Effects of the state machine ---- */

static void notify_parts(struct pawli_lease *lease, enum pawl_event event, int result)
{
    FOR_EACH (struct pawli_part, part, &lease->parts, lease_link)
        part->notify(part, event, result);
}

/* Marks the lease as lost, and returns the reason. If any thread has already recorded a reason,
 * the earlier reason is kept and returned, so that all callers see the same reason. */
static int record_loss(struct pawli_lease *lease, int reason)
{
    int recorded = 0;

    return atomic_compare_exchange_strong(&lease->lost, &recorded, reason) ? reason : recorded;
}

int64_t pawli_part_expiry_ns(const struct pawli_part *part)
{
    const struct pawli_lease *lease = part->lease;
    int64_t confirmed_ns;

    if (lease == NULL)
        return pawli_after_ns(part->lease_ms);
    confirmed_ns = lease->fsm.valid_until_ns + pawli_margin_ns(lease->fsm.lease_ms);
    return confirmed_ns > lease->requested_until_ns ? confirmed_ns : lease->requested_until_ns;
}

void pawli_part_release_hold(struct pawli_part *part, int lost)
{
    struct pawl_client *client = part->client;

    if (part->state != PAWLI_HOLD_GRANTED)
        return;
    part->state = PAWLI_HOLD_ENDING;
    if (!atomic_load(&part->delivered))
        part->hold.min_hold_ms = 0;
    /* Only the release of the owner's last hold starts the minimum hold. So that release must
     * request, and get confirmed, the time of a re-entry that has ended earlier. */
    if (part->lease != NULL) {
        part->lease->min_hold_ms = MAX(part->lease->min_hold_ms, part->hold.min_hold_ms);
        part->hold.min_hold_ms = part->lease->min_hold_ms;
    }
    if (part->detached && lost == 0)
        part->hold.detached_until_ns = pawli_part_expiry_ns(part);
    if (part->detached) /* model: reentry/detached */
        client->backend->detach(client->store, &part->hold);
    else
        client->backend->release(client->store, &part->hold, lost, pawli_part_expiry_ns(part));
}

/* Formats a duration for the log, such as "180 s" or "1500 ms". */
static const char *format_duration(int64_t ms, char ret_text[DURATION_TEXT_LEN])
{
    bool whole = ms % 1000 == 0;

    (void)snprintf(ret_text, DURATION_TEXT_LEN, "%lld %s", (long long)(whole ? ms / 1000 : ms),
                   whole ? "s" : "ms");
    return ret_text;
}

static void log_loss(const struct pawli_part *part, int reason)
{
    struct pawli_lease *lease = part->lease;
    struct pawli_logger *logger = &lease->client->logger;
    char name[PAWLI_PRINTABLE_LEN], limit[DURATION_TEXT_LEN], cause[PAWLI_DETAIL_LEN] = "";
    bool has_cause = describe_cause(lease, reason, cause);

    (void)pawli_printable(part->hold.name->text, part->hold.name->len, name);
    if (reason == PAWL_ELOST_MAX_HOLD)
        pawli_log(
            logger, PAWL_LOG_ERROR, PAWL_LOG_KIND_MAX_HOLD_LOST,
            "lock %s lost: the maximum hold time of %s and the grace period have passed; token %llu, owner %s",
            name, format_duration(lease->max_hold_ms, limit), (unsigned long long)lease->token,
            part->owner.text);
    else
        pawli_log(logger, PAWL_LOG_ERROR, PAWL_LOG_KIND_LOCK_LOST,
                  "lock %s %s%s%s; token %llu, owner %s", name, pawl_strerror(reason),
                  has_cause ? ": " : "", cause, (unsigned long long)lease->token, part->owner.text);
}

static void handle_loss(const struct pawli_part *part, int reason)
{
    struct pawli_lease *lease = part->lease;
    struct pawl_client *client = lease->client;

    lease->loss_notified = true;
    pawli_count_loss(&client->stats, reason);
    log_loss(part, reason);
    notify_parts(lease, PAWL_EVENT_LOST, reason);
    /* Do not release a lock that an operator has revoked. It is still in the store, and its holder
     * may still be working, so it must keep excluding others until the holder releases it or it
     * expires. */
    if (reason == PAWL_ELOST_REVOKED)
        return;
    FOR_EACH (struct pawli_part, member, &lease->parts, lease_link)
        if (!member->stored->hold.blocks_after_loss)
            pawli_part_release_hold(member->stored, reason);
}

/* Copies the state machine's values into the lease's atomic members, where pawl_lock_check() reads
 * them from other threads. */
static void publish_state(struct pawli_lease *lease)
{
    const struct pawli_lease_fsm *fsm = &lease->fsm;
    bool expiring = fsm->state == PAWLI_LEASE_EXPIRING;

    STORE_RELAXED(lease->failing, fsm->renewing || fsm->last_failure != 0);
    STORE_RELAXED(lease->auto_renew, fsm->renew_on);
    STORE_RELAXED(lease->freeze_threshold_ns, pawli_freeze_threshold_ns(fsm->lease_ms));
    STORE_RELAXED(lease->max_hold_end_ns, fsm->max_hold_end_ns);
    /* This store must be sequentially consistent. pawl_lock_fd() stores its descriptor and then
     * reads this flag, while the loop stores the flag and then reads the descriptor. With weaker
     * ordering both could miss the other's write, and the descriptor would never be signaled. */
    if (LOAD_RELAXED(lease->expiring) != expiring)
        atomic_store(&lease->expiring, expiring);
    STORE_RELAXED(lease->unstepped_until_ns, fsm->valid_until_ns + fsm->clock_step_ns);
    atomic_store_explicit(&lease->valid_until_ns, fsm->valid_until_ns, memory_order_release);
}

/* Returns the interval to whose multiples renewal times are rounded up, so that renewals form
 * batches. A store with costly renewals gets a longer interval, unless this renewal is urgent: it
 * repeats a failed one, or less than half of the lease is left. */
static int64_t renewal_grid_ns(const struct pawli_lease *lease)
{
    const struct pawli_lease_fsm *fsm = &lease->fsm;
    int64_t lease_ns = fsm->lease_ms * PAWLI_NS_PER_MS;
    bool is_urgent =
        fsm->last_failure != 0 || fsm->valid_until_ns - fsm->renew_at_ns < lease_ns / 2;

    if (lease->client->store->has_costly_renewals && !is_urgent)
        return lease_ns / COSTLY_RENEWAL_GRID_DIVISOR;
    return MIN(lease_ns / RENEWAL_GRID_DIVISOR, RENEWAL_GRID_MAX_NS);
}

/* Delays a renewal by a small part of the lease, so that renewals coincide and can be batched. */
static int64_t align_renewal_ns(const struct pawli_lease *lease, int64_t wake_ns)
{
    const struct pawli_lease_fsm *fsm = &lease->fsm;
    int64_t grid_ns, aligned_ns;

    if (wake_ns != fsm->renew_at_ns)
        return wake_ns;
    grid_ns = renewal_grid_ns(lease);
    aligned_ns = (wake_ns / grid_ns + 1) * grid_ns;
    return aligned_ns < fsm->valid_until_ns && aligned_ns < fsm->max_hold_end_ns ? aligned_ns
                                                                                 : wake_ns;
}

/* Adapts the default timeouts to half of a short lease. If a connection dies silently, such a lease
 * would expire before the normal timeout replaces the connection. Replies that take over half of
 * the lease could not keep the lock anyway.
 *
 * The command timeout follows the longest lease, because on a slow store a needless reconnect could
 * lose that lock. After that lease has ended, it drops only once a single lease is left.
 *
 * The silence limit follows the shortest lease whose renewals work. When that lease ends, another
 * takes its place at its next step, which comes before its next renewal. */
static void adapt_timeouts(struct pawli_lease *lease)
{
    struct pawl_client *client = lease->client;
    bool is_alone = client->leases.next == client->leases.prev;
    int64_t least_ms = is_alone ? 0 : client->store_opts.command_timeout_ms;
    int64_t needed_ms = MAX(lease->fsm.lease_ms / 2, 2 * lease->round_trip_ns / PAWLI_NS_PER_MS);

    if (!client->is_default.command_timeout)
        return;
    needed_ms = MIN(MAX(needed_ms, ADAPTED_TIMEOUT_MIN_MS), client->opts.command_timeout_ms);
    client->store_opts.command_timeout_ms = MAX(least_ms, needed_ms);
    if (lease->fsm.last_failure != 0)
        needed_ms = client->opts.command_timeout_ms;
    if (client->shortest_lease == NULL || client->shortest_lease == lease ||
        needed_ms < client->silence_limit_ms) {
        client->shortest_lease = lease;
        client->silence_limit_ms = needed_ms;
    }
}

static void warn_of_hold_time(struct pawli_lease *lease);

/* Passes an event to the lease's state machine, and carries out the resulting effects. */
static void lease_step(struct pawli_lease *lease, struct pawli_lease_fsm_event event)
{
    struct pawl_client *client = lease->client;
    struct pawli_lease_fsm_effects effects;
    int lost = atomic_load(&lease->lost);

    if (!pawli_lease_is_live(lease))
        return;
    /* A loss that pawl_lock_check() has reported on another thread is final. It overrides the
     * event, even a successful renewal. */
    if (lost != 0)
        event = (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_LOST, .code = lost };
    event.now_ns = pawli_boot_ns();
    pawli_lease_fsm_step(&lease->fsm, &event, &effects);
    if (lease->fsm.renewing && (effects.notify_at_risk || effects.notify_lost))
        explain_pending_renewal(lease);
    /* Record the reason for the loss before notifying the holder. If the holder called
     * pawl_lock_check() first, that call would derive its own reason from the clock, which could
     * differ from the reason in the event. */
    if (effects.notify_lost)
        lost = record_loss(lease, effects.result);
    publish_state(lease);
    if (lease->fsm.state == PAWLI_LEASE_HELD && lease->fsm.renew_on)
        adapt_timeouts(lease);
    if (effects.renew)
        pawli_list_append(&client->renewals_due, &lease->due_link);
    if (effects.notify_at_risk)
        notify_parts(lease, PAWL_EVENT_AT_RISK, effects.result);
    if (effects.notify_recovered)
        notify_parts(lease, PAWL_EVENT_RECOVERED, 0);
    if (effects.notify_expiring)
        notify_parts(lease, PAWL_EVENT_EXPIRING, PAWL_EXPIRING);
    if (event.now_ns >= lease->limit.warn_ns)
        warn_of_hold_time(lease);
    if (effects.wake_ns == PAWLI_NEVER)
        lease_end(lease);
    else
        pawli_loop_timer_set(client->loop, &lease->timer,
                             MIN(align_renewal_ns(lease, effects.wake_ns), lease->limit.warn_ns));
    if (effects.notify_lost)
        handle_loss(first_part(lease), lost);
}

/* ---- Events ---- */

void pawli_lease_revalidate(struct pawli_lease *lease)
{
    lease_step(lease, (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_REVALIDATE });
}

void pawli_lease_lose(struct pawli_part *part, int reason)
{
    struct pawli_lease *lease = part->lease;

    lease_step(lease,
               (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_REFUSED, .code = reason });
    /* The state machine ignores a lease that has ended. If the final release found the lock gone,
     * the loss must still be logged and counted. */
    if (!lease->loss_notified)
        handle_loss(part, record_loss(lease, reason));
}

void pawli_leases_mark_unconfirmed(struct pawl_client *client, const char *reason)
{
    int64_t now_ns = pawli_boot_ns();

    FOR_EACH (struct pawli_lease, lease, &client->leases, link) {
        atomic_store(&lease->doubt, reason);
        lease->doubted_ns = now_ns;
    }
}

void pawli_leases_step(struct pawl_client *client, struct pawli_lease_fsm_event event)
{
    FOR_EACH_SAFE (struct pawli_lease, lease, &client->leases, link)
        lease_step(lease, event); /* may remove this lease from the list */
}

/* Returns how long the virtual machine was frozen since the store last confirmed the lease, or 0.
 * Any thread may call it. */
static int64_t frozen_ns(const struct pawli_lease *lease, int64_t now_ns)
{
    return pawli_freeze_grown_ns(&lease->client->freeze, now_ns,
                                 LOAD_RELAXED(lease->clock_offset_ns),
                                 LOAD_RELAXED(lease->freeze_threshold_ns));
}

/* Records that a request sent at @sent_ns confirmed the lease. Returns true if the machine may have
 * been frozen since the previous confirmation. The local clock stood still then, so the previous
 * deadline is too late and must be replaced. */
static bool record_confirmation(struct pawli_lease *lease, int64_t sent_ns)
{
    struct pawl_client *client = lease->client;
    int64_t previous_ns = LOAD_RELAXED(lease->clock_offset_ns);
    int64_t offset_ns = pawli_freeze_offset_at_ns(&client->freeze, sent_ns);

    STORE_RELAXED(lease->clock_offset_ns, offset_ns);
    lease->round_trip_ns = pawli_boot_ns() - sent_ns;
    if (pawli_lease_is_live(lease))
        set_failure(lease, 0, NULL);
    return offset_ns > previous_ns;
}

/* Returns whether a freeze has used up so much of a lease that it cannot wait for its regular
 * renewal. @left_ns is the time until the deadline on the boot clock. After a shorter freeze, that
 * renewal still starts with over half of the lease left. */
static bool is_long_freeze(int64_t freeze_ns, int64_t left_ns)
{
    return freeze_ns > MAX(left_ns, 0) / 8;
}

static void lease_tick(struct pawli_lease *lease)
{
    int64_t now_ns = pawli_boot_ns();

    if (is_long_freeze(frozen_ns(lease, now_ns), lease->fsm.valid_until_ns - now_ns))
        pawli_lease_revalidate(lease);
    else
        lease_step(lease, (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_TICK });
}

static void on_timer(struct pawli_timer *timer)
{
    lease_tick(PAWLI_CONTAINER(timer, struct pawli_lease, timer));
}

static void on_count_timer(struct pawli_timer *timer)
{
    pawli_lease_revalidate(PAWLI_CONTAINER(timer, struct pawli_lease, count_timer));
}

static void on_wake(struct pawli_task *task)
{
    struct pawli_lease *lease = PAWLI_CONTAINER(task, struct pawli_lease, wake);

    atomic_store(&lease->wake_posted, false);
    if (atomic_load(&lease->doubt) != NULL)
        pawli_lease_revalidate(lease);
    else
        lease_tick(lease);
    lease_unref(lease);
}

/* ---- Renewal ---- */

/* Counts and logs the result of a renewal. During an outage every lock retries many times, so an
 * error is logged as a warning only if it differs from the previous result. */
static void report_renewal(struct pawli_lease *lease, int result, int previous_result, bool late,
                           int64_t now_ns)
{
    struct pawl_client *client = lease->client;
    const struct pawli_name *renewed = lease->renewal.hold->name;
    bool must_warn = result == 0 ? late : result != previous_result;
    enum pawl_log_level level = must_warn ? PAWL_LOG_WARN : PAWL_LOG_DEBUG;
    char name[PAWLI_PRINTABLE_LEN], cause[PAWLI_DETAIL_LEN] = "";

    if (result == 0)
        client->stats.renewals++;
    else
        client->stats.failed_renewals++;
    if (result == 0 && late)
        client->stats.late_renewals++;
    if (!pawli_log_enabled(&client->logger, level))
        return;
    if (result != 0)
        (void)describe_failure(lease, cause);
    pawli_log(&client->logger, level, PAWL_LOG_KIND_RENEWAL,
              "renewal of %s %s%s; %lld ms of %lld ms left",
              pawli_printable(renewed->text, renewed->len, name),
              result == 0 ? (late ? "came late" : "done") : "failed: ", cause,
              (long long)((lease->fsm.valid_until_ns - now_ns) / PAWLI_NS_PER_MS),
              (long long)lease->fsm.lease_ms);
}

static void on_renewed(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                       const char *detail)
{
    struct pawli_lease *lease = PAWLI_CONTAINER(renewal, struct pawli_lease, renewal);
    struct pawli_lease_fsm_event event = {
        .kind = PAWLI_LEASE_FAILED, .sent_ns = sent_ns, .ttl_ms = ttl_ms, .code = result
    };
    int64_t now_ns = pawli_boot_ns();
    int64_t half_ns = lease->fsm.lease_ms * PAWLI_NS_PER_MS / 2;
    bool late = now_ns - lease->fsm.last_renewed_ns > half_ns &&
                lease->fsm.valid_until_ns - now_ns < half_ns;
    bool live = pawli_lease_is_live(lease);
    int previous_result = lease->fsm.last_failure;

    if (result == 0) {
        event.kind = PAWLI_LEASE_RENEWED;
        event.exact = record_confirmation(lease, sent_ns);
        /* The store may have run an older renewal before the event that caused the doubt, so its
         * reply does not show that the lock still exists. The state machine then renews again at
         * once. Likewise, frozen_ns() keeps reporting a freeze until a newer request. */
        if (sent_ns > lease->doubted_ns)
            atomic_store(&lease->doubt, NULL);
    } else if (pawl_is_lost(result)) {
        event.kind = PAWLI_LEASE_REFUSED;
    } else if (live) {
        set_failure(lease, result, detail);
    }
    lease_step(lease, event);
    if (live && !pawl_is_lost(result))
        report_renewal(lease, result, previous_result, late, now_ns);
    pawli_part_unref(pawli_part_of(renewal->hold));
}

/* Fills in a renewal or extend request, except for its callback. */
static struct pawli_renewal prepare_renewal(struct pawli_part *part, int64_t lease_ms)
{
    struct pawli_lease *lease = part->lease;
    int64_t until_ns = pawli_after_ns(lease_ms);
    int64_t freeze_ns = frozen_ns(lease, pawli_boot_ns());

    lease->requested_until_ns = MAX(lease->requested_until_ns, until_ns);
    if (lease->fsm.has_moved_limit &&
        until_ns > lease->granted_ns + lease->limit.stored_ms * PAWLI_NS_PER_MS)
        lease->limit.lifetime_change = PAWLI_LIFETIME_LIFTED;
    return (struct pawli_renewal){ .hold = &part->stored->hold,
                                   .holds = &lease->holds,
                                   .valid_until_ns = lease->fsm.valid_until_ns - freeze_ns,
                                   .token = lease->token,
                                   .lease_ms = lease_ms,
                                   .lifetime_change = lease->limit.lifetime_change };
}

void pawli_leases_send_renewals(struct pawl_client *client)
{
    struct pawli_lease *lease;

    while ((lease = PAWLI_LIST_POP(&client->renewals_due, struct pawli_lease, due_link)) != NULL) {
        struct pawli_part *part = pawli_part_ref(first_part(lease)->stored);
        int rc;

        lease->doubted_ns = 0;
        lease->n_nested_sent = lease->n_nested;
        pawli_loop_timer_clear(client->loop, &lease->count_timer);
        lease->renewal = prepare_renewal(part, lease->fsm.lease_ms);
        lease->renewal.done = on_renewed;
        rc = client->backend->renew(client->store, &lease->renewal);
        if (rc < 0)
            on_renewed(&lease->renewal, rc, 0, 0, NULL);
    }
}

/* Returns the event that sets a shared lease to what its handles need, leaving out @except. The
 * lease gets the longest length that any handle has, and is renewed unless all have
 * PAWL_NO_RENEW and are still working.
 *
 * When a handle leaves, the others cannot need more than the lease has. The search then ends once
 * they need that much, so that a release does not cost more with each level of re-entry. */
static struct pawli_lease_fsm_event combine_parts(struct pawli_lease *lease,
                                                  const struct pawli_part *except)
{
    struct pawli_lease_fsm_event event = { .kind = PAWLI_LEASE_CHANGED };

    FOR_EACH (struct pawli_part, part, &lease->parts, lease_link) {
        if (part == except)
            continue;
        event.lease_ms = MAX(event.lease_ms, part->lease_ms);
        if (lease->limit.is_overdue)
            event.lease_ms = MAX(event.lease_ms, lease->limit.lease_ms);
        if ((part->hold.flags & PAWL_NO_RENEW) == 0 || part->is_kept)
            event.renew = true;
        if (except != NULL && event.lease_ms == lease->fsm.lease_ms &&
            event.renew == lease->fsm.renew_on)
            break;
    }
    return event;
}

/* Updates the lease's length and deadline after the store has confirmed a re-entry or an extend. */
static void apply_extension(struct pawli_lease *lease, int64_t sent_ns, int64_t ttl_ms)
{
    struct pawli_lease_fsm_event event = combine_parts(lease, NULL);

    event.sent_ns = sent_ns;
    event.ttl_ms = ttl_ms;
    event.exact = record_confirmation(lease, sent_ns);
    lease_step(lease, event);
}

/* ---- The maximum hold time ---- */

static bool is_short_hold(const struct pawli_part *part)
{
    return (part->hold.flags & PAWL_SHORT_HOLD) != 0;
}

/* Returns whether the lease has the default limit of 24 hours. */
static bool may_hold_long(const struct pawli_lease *lease)
{
    return lease->limit.short_ms != 0 && lease->limit.n_long > 0;
}

/* A re-entry into another client's lock leaves the report to that client, which knows the limit. */
static bool may_become_long_hold(const struct pawli_lease *lease)
{
    return may_hold_long(lease) && !lease->limit.is_long_hold && !lease->turn.is_held_elsewhere;
}

static int64_t choose_max_hold_ms(const struct pawli_lease *lease)
{
    return lease->limit.short_ms == 0 || may_hold_long(lease) ? lease->limit.stored_ms
                                                              : lease->limit.short_ms;
}

static int64_t next_warning_ns(const struct pawli_lease *lease)
{
    if (lease->limit.n_working == 0 || lease->max_hold_ms == PAWL_UNLIMITED)
        return PAWLI_NEVER;
    if (may_become_long_hold(lease))
        return lease->granted_ns + lease->limit.short_ms * PAWLI_NS_PER_MS;
    return lease->limit.since_ns + lease->max_hold_ms * PAWLI_NS_PER_MS / 3 * 2;
}

/* Returns when the lease must end if somebody else wants the lock. After long work, the commit
 * still needs time although others have long been waiting, so that limit counts from the keep. */
static int64_t yield_ns(const struct pawli_lease *lease)
{
    if (lease->limit.n_working == 0 && may_hold_long(lease))
        return lease->limit.since_ns + lease->limit.short_ms * PAWLI_NS_PER_MS;
    return lease->granted_ns + lease->max_hold_ms * PAWLI_NS_PER_MS;
}

static void on_contention(struct pawli_contention *contention, bool is_contended);

/* Starts to look for others who want the lock, once the shortest limit has passed. */
static void watch_for_contention(struct pawli_lease *lease)
{
    struct pawli_contention *contention = &lease->limit.contention;
    int64_t after_ms = lease->limit.short_ms != 0 ? lease->limit.short_ms : lease->limit.stored_ms;

    if (contention->client != NULL)
        return;
    contention->client = lease->client;
    contention->report = on_contention;
    contention->timeout_ms = MAX(lease->fsm.lease_ms, lease->limit.lease_ms);
    pawli_contention_start(contention, first_part(lease)->hold.name,
                           lease->granted_ns + after_ms * PAWLI_NS_PER_MS);
}

/* Applies a change of lease->limit. While no part works, only contention ends the lease. */
static void update_limit(struct pawli_lease *lease)
{
    int64_t end_ns = PAWLI_NEVER;

    if (!pawli_lease_is_live(lease) || lease->fsm.state != PAWLI_LEASE_HELD ||
        lease->limit.stored_ms == PAWL_UNLIMITED)
        return;
    lease->max_hold_ms = choose_max_hold_ms(lease);
    lease->limit.warn_ns = next_warning_ns(lease);
    lease->limit.contention.is_urgent = lease->limit.n_working == 0 || !may_hold_long(lease);
    if (lease->limit.n_working == 0)
        watch_for_contention(lease);
    else
        end_ns = lease->limit.since_ns + lease->max_hold_ms * PAWLI_NS_PER_MS;
    if (lease->limit.is_wanted)
        end_ns = MIN(end_ns, yield_ns(lease));
    /* An end in the past would use up the grace period. */
    lease_step(lease,
               (struct pawli_lease_fsm_event){ .kind = PAWLI_LEASE_LIMIT_MOVED,
                                               .max_hold_end_ns = MAX(end_ns, pawli_boot_ns()) });
}

/* The texts name no option, because each binding appends its own name for the setting. */
static void warn_of_hold_time(struct pawli_lease *lease)
{
    const struct pawli_name *held = first_part(lease)->hold.name;
    struct pawl_client *client = lease->client;
    char name[PAWLI_PRINTABLE_LEN], limit[DURATION_TEXT_LEN];

    lease->limit.warn_ns = PAWLI_NEVER;
    if (lease->fsm.state != PAWLI_LEASE_HELD || !lease->fsm.renew_on)
        return;
    (void)pawli_printable(held->text, held->len, name);
    if (!may_become_long_hold(lease)) {
        pawli_log(
            &client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_MAX_HOLD_NEAR,
            "lock %s has used two thirds of its maximum hold time of %s, after which it is lost even if its work is still running",
            name, format_duration(lease->max_hold_ms, limit));
        return;
    }
    pawli_log(
        &client->logger, PAWL_LOG_WARN, PAWL_LOG_KIND_LONG_HOLD,
        "lock %s has been held for %s, and hung work would keep it for 24 hours: set its maximum hold time to the longest time that the work may take",
        name, format_duration(lease->limit.short_ms, limit));
    lease->limit.is_long_hold = true;
    lease->limit.warn_ns = next_warning_ns(lease);
    client->stats.long_holds += lease->limit.is_wanted;
    watch_for_contention(lease);
    notify_parts(lease, PAWL_EVENT_LONG_HOLD, 0);
}

static void on_contention(struct pawli_contention *contention, bool is_contended)
{
    struct pawli_lease *lease = PAWLI_CONTAINER(contention, struct pawli_lease, limit.contention);

    if (is_contended) {
        lease->limit.is_wanted = true;
        lease->client->stats.long_holds += lease->limit.is_long_hold;
        update_limit(lease);
    }
    if (lease->limit.is_overdue || !pawli_lease_is_live(lease) ||
        lease->fsm.state != PAWLI_LEASE_HELD)
        return;
    lease->limit.is_overdue = true;
    lease_step(lease, combine_parts(lease, NULL));
    if (lease->limit.short_ms != 0 && !lease->turn.is_held_elsewhere) {
        lease->limit.lifetime_change = PAWLI_LIFETIME_LONG;
        pawli_lease_revalidate(lease);
    }
}

/* Adds to the numbers of parts whose work has not ended, and of those without PAWL_SHORT_HOLD. A
 * re-entry into a lease that is only kept restarts the maximum hold time. */
static void count_parts(struct pawli_lease *lease, int n_working, int n_long)
{
    bool was_kept = lease->limit.n_working == 0, might_hold_long = may_hold_long(lease);

    lease->limit.n_working += n_working;
    lease->limit.n_long += n_long;
    if (was_kept != (lease->limit.n_working == 0) && pawli_lease_is_live(lease))
        lease->limit.since_ns = pawli_boot_ns();
    else if (might_hold_long == may_hold_long(lease))
        return;
    update_limit(lease);
}

void pawli_lease_set_short_hold(struct pawli_part *part, bool is_short)
{
    if (pawli_list_empty(&part->lease_link) || is_short == is_short_hold(part))
        return;
    part->hold.flags ^= PAWL_SHORT_HOLD;
    count_parts(part->lease, 0, is_short ? -1 : 1);
}

void pawli_lease_keep(struct pawli_part *part, int64_t lease_ms)
{
    struct pawli_lease *lease = part->lease;

    if (pawli_list_empty(&part->lease_link))
        return;
    part->is_kept = true;
    if (part == first_part(lease))
        lease->limit.lease_ms = lease_ms;
    if (!lease->fsm.renew_on)
        lease_step(lease, combine_parts(lease, NULL));
    count_parts(lease, -1, 0);
}

/* ---- Parts that join and leave ---- */

/* Creates the lease for a new grant, or returns NULL if there is no memory. Its reference count is
 * 0, so the caller must add a part at once, which keeps it allocated. */
static struct pawli_lease *lease_new(const struct pawli_part *part, const struct pawli_grant *grant)
{
    struct pawl_client *client = part->client;
    struct pawli_lease *lease = malloc(sizeof *lease);
    int64_t short_ms = MAX(PAWLI_SHORT_HOLD_MS, part->requested_ms);
    struct pawli_backoff backoff;

    if (lease == NULL)
        return NULL;
    *lease = (struct pawli_lease){ .client = client,
                                   .token = grant->token,
                                   .granted_ns = grant->sent_ns,
                                   .limit = { .stored_ms = part->max_hold_ms,
                                              .n_long = !is_short_hold(part),
                                              .n_working = 1,
                                              .since_ns = grant->sent_ns },
                                   .turn.is_held_elsewhere = grant->hold_count > 1,
                                   .failure.mutex = PAWLI_MUTEX_INIT,
                                   .timer.fire = on_timer,
                                   .count_timer.fire = on_count_timer,
                                   .wake.run = on_wake };
    if (pawli_map_add(&client->lease_table, &lease->table_node, table_hash(part)) < 0) {
        free(lease);
        return NULL;
    }
    pawli_list_init(&lease->due_link);
    pawli_list_init(&lease->parts);
    pawli_list_init(&lease->holds);
    pawli_list_init(&lease->turn.users);
    pawli_list_append(&client->leases, &lease->link);
    client->stats.held++;
    pawli_backoff_init_retry(&backoff, client->opts.command_timeout_ms,
                             pawli_jitter(&client->jitter_seed, UINT64_MAX - 1) + 1);
    /* A re-entry can have inherited a shorter limit from another client. */
    if ((part->hold.flags & PAWLI_HAS_DEFAULT_HOLD) != 0 && part->max_hold_ms > short_ms)
        lease->limit.short_ms = short_ms;
    STORE_RELAXED(lease->max_hold_ms, choose_max_hold_ms(lease));
    lease->limit.warn_ns = next_warning_ns(lease);
    pawli_lease_fsm_init(&lease->fsm, grant->sent_ns, grant->ttl_ms, part->lease_ms,
                         lease->max_hold_ms, part->grace_ms,
                         (part->hold.flags & PAWL_NO_RENEW) == 0, &backoff);
    (void)record_confirmation(lease, grant->sent_ns);
    publish_state(lease);
    return lease;
}

static void add_part(struct pawli_lease *lease, struct pawli_part *part)
{
    part->lease = pawli_lease_ref(lease);
    pawli_list_append(&lease->parts, &pawli_part_ref(part)->lease_link);
    pawli_list_append(&lease->turn.users, &part->turn.user_link);
}

static void add_hold(struct pawli_lease *lease, struct pawli_part *part, int hold_count)
{
    add_part(lease, part);
    pawli_list_append(&lease->holds, &part->hold.link);
    if (hold_count == 0) {
        for (struct pawli_list *link = lease->holds.next; link != &lease->holds; link = link->next)
            hold_count++;
        /* The store reported no re-entry count, so it was computed from this client's holds. Do not
         * lower the known count: replies can arrive out of order, and the reply to a later re-entry
         * may already have included this hold. */
        if (hold_count + lease->n_nested < lease->hold_count)
            return;
    }
    STORE_RELAXED(lease->hold_count, hold_count + lease->n_nested);
}

int pawli_lease_join(struct pawli_part *part, const struct pawli_grant *grant)
{
    struct pawli_lease *lease = pawli_lease_find(part);

    if (lease != NULL && lease->token == grant->token) {
        add_hold(lease, part, grant->hold_count);
        if (lease->fsm.state == PAWLI_LEASE_EXPIRING)
            part->notify(part, PAWL_EVENT_EXPIRING, PAWL_EXPIRING);
        apply_extension(lease, grant->sent_ns, grant->ttl_ms);
        count_parts(lease, 1, !is_short_hold(part));
        return 0;
    }
    /* A re-entry would have kept the fencing token. A new token means that the store no longer had
     * the owner's earlier lock, so report that one as lost. */
    if (lease != NULL)
        pawli_lease_lose(first_part(lease), PAWL_ELOST_TAKEN);
    lease = lease_new(part, grant);
    if (lease == NULL)
        return PAWL_ENOMEM;
    add_hold(lease, part, grant->hold_count);
    lease_tick(lease);
    return 0;
}

/* Adjusts the re-entry count by @change after a re-entry or release that sent no request. Schedules
 * a renewal that writes the new count to the store, where operators can see it. */
static void change_count(struct pawli_part *stored, int change)
{
    struct pawli_lease *lease = stored->lease;
    struct pawl_client *client = lease->client;

    stored->hold.count += change;
    lease->n_nested += change;
    STORE_RELAXED(lease->hold_count, LOAD_RELAXED(lease->hold_count) + change);
    if (lease->n_nested == lease->n_nested_sent || !pawli_lease_is_live(lease))
        pawli_loop_timer_clear(client->loop, &lease->count_timer);
    else if (!pawli_timer_is_set(&lease->count_timer))
        pawli_loop_timer_set(client->loop, &lease->count_timer, pawli_after_ns(COUNT_DELAY_MS));
}

/* model: reentry/nest */
static bool is_healthy(struct pawli_lease *lease)
{
    return pawli_lease_check(lease) == 0 && lease->fsm.last_failure == 0 && !lease->fsm.at_risk;
}

/* Returns whether this acquire may share one hold in the store with a re-entry. With a minimum hold
 * time it may not: the store applies that time on release, and a local re-entry sends no release.
 * With PAWL_NO_RENEW it may not either: the store learns of local re-entries through a renewal,
 * which would prolong the lease. */
static bool can_share_hold(const struct pawli_part *part)
{
    return part->hold.min_hold_ms == 0 && (part->hold.flags & PAWL_NO_RENEW) == 0;
}

static bool can_nest_in(const struct pawli_part *outer, const struct pawli_part *part)
{
    return outer->hold.mode == part->hold.mode && outer->hold.limit == part->hold.limit &&
           outer->requested_ms >= part->requested_ms && can_share_hold(outer);
}

bool pawli_lease_nest(struct pawli_part *part)
{
    struct pawli_lease *lease = pawli_lease_find(part);

    /* A re-entry into a rejected lease fails when it is delivered, so it needs no request. */
    if (lease == NULL || !can_share_hold(part) || !(is_healthy(lease) || lease->is_rejected))
        return false;
    FOR_EACH (struct pawli_part, outer, &lease->parts, lease_link) {
        if (!can_nest_in(outer, part))
            continue;
        part->stored = pawli_part_ref(outer->stored);
        /* Use the effective lease of the outer acquire. The store may have rounded it up to its
         * minimum, and would have done the same for this re-entry. */
        part->lease_ms = outer->lease_ms;
        add_part(lease, part);
        change_count(part->stored, 1);
        count_parts(lease, 1, !is_short_hold(part));
        return true;
    }
    return false;
}

bool pawli_lease_leave(struct pawli_part *part)
{
    struct pawli_lease_fsm_event event = combine_parts(part->lease, part);
    bool last = part->stored->hold.count == 1; /* model: reentry/leave */
    bool is_first = part == first_part(part->lease);

    if (event.lease_ms == 0) /* no other handle shares the lease, so the lease ends */
        event.kind = PAWLI_LEASE_RELEASE;
    /* Run the state machine before removing the part. Another thread may have recorded a loss that
     * the loop has not reported yet, and this part's handle must get that event. */
    lease_step(part->lease, event);
    count_parts(part->lease, part->is_kept ? 0 : -1, is_short_hold(part) ? 0 : -1);
    if (last)
        pawli_list_remove(&part->stored->hold.link);
    else
        change_count(part->stored, -1);
    pawli_list_remove(&part->turn.user_link);
    pawli_list_remove(&part->lease_link);
    /* A re-entry that began after the event may be a handle that the program has dropped. */
    if (is_first && part->lease->limit.is_long_hold && pawli_lease_is_live(part->lease))
        notify_parts(part->lease, PAWL_EVENT_LONG_HOLD, 0);
    pawli_part_unref(part);
    return last;
}

/* ---- Extend ---- */

struct extend_call {
    struct pawli_operation op;
    struct pawli_part *part;
    struct pawli_renewal renewal;
};

static void on_extended(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                        const char *detail)
{
    struct extend_call *extend = PAWLI_CONTAINER(renewal, struct extend_call, renewal);
    struct pawli_part *part = extend->part;

    if (result == 0) {
        part->lease_ms = renewal->lease_ms;
        part->requested_ms = renewal->lease_ms;
        apply_extension(part->lease, sent_ns, ttl_ms);
    } else if (result == PAWL_ELOST_TAKEN && pawli_list_empty(&renewal->hold->link)) {
        /* The handle was released while the extend was in flight, so do not report the missing lock
         * as lost. */
        result = PAWL_ENOTHELD;
    } else if (pawl_is_lost(result) && part->stored->state == PAWLI_HOLD_GRANTED) {
        pawli_lease_lose(part, result);
    }
    pawli_operation_end(&extend->op, result, detail);
}

static int start_extend(struct pawli_operation *op)
{
    struct extend_call *extend = PAWLI_CONTAINER(op, struct extend_call, op);
    struct pawli_part *part = extend->part;
    int lost = atomic_load(&part->lease->lost);

    if (lost != 0)
        return lost;
    if (pawli_list_empty(&part->lease_link))
        return PAWL_ENOTHELD;
    extend->renewal = prepare_renewal(part, extend->renewal.lease_ms);
    extend->renewal.done = on_extended;
    return op->client->backend->extend(op->client->store, &extend->renewal);
}

static void extend_cleanup(struct pawli_operation *op)
{
    pawli_part_unref(PAWLI_CONTAINER(op, struct extend_call, op)->part);
}

struct pawli_operation *pawli_part_extend_op(struct pawli_part *part, int64_t lease_ms)
{
    struct extend_call *extend =
        pawli_operation_new(part->client, sizeof *extend, start_extend, extend_cleanup);

    if (extend == NULL)
        return NULL;
    extend->part = pawli_part_ref(part);
    extend->renewal.lease_ms = lease_ms;
    return &extend->op;
}

/* ---- Checks from any thread ---- */

static void wake_loop(struct pawli_lease *lease)
{
    if (!atomic_exchange(&lease->wake_posted, true))
        pawli_client_post(lease->client, &pawli_lease_ref(lease)->wake);
}

static int record_expiry(struct pawli_lease *lease)
{
    int reason = LOAD_RELAXED(lease->failing) ? PAWL_ELOST_UNREACHABLE : PAWL_ELOST_EXPIRED;

    reason = record_loss(lease, LOAD_RELAXED(lease->expiring) ? PAWL_ELOST_MAX_HOLD : reason);
    wake_loop(lease);
    return reason;
}

static bool will_renew(const struct pawli_lease *lease)
{
    return !LOAD_RELAXED(lease->expiring) && LOAD_RELAXED(lease->auto_renew);
}

/* Returns the time until the lease counts as lost. Of that time, @ret_frozen_ns may have passed in
 * a freeze, and must not be trusted until the next renewal. */
static int64_t remaining_ns(const struct pawli_lease *lease, int64_t *ret_frozen_ns)
{
    int64_t now_ns = pawli_boot_ns();
    int64_t left_ns, after_freeze_ns;

    *ret_frozen_ns = frozen_ns(lease, now_ns);
    left_ns = atomic_load_explicit(&lease->valid_until_ns, memory_order_acquire) - now_ns;
    if (will_renew(lease))
        return left_ns;
    /* This lease will not be renewed, so no renewal can show whether it has survived a freeze of
     * the virtual machine. Count the frozen time as elapsed. The same freeze may also have looked
     * like a jump of the store's clock, and shortened valid_until_ns. Start from the deadline
     * without such jumps, so that the time is not subtracted twice. */
    after_freeze_ns = LOAD_RELAXED(lease->unstepped_until_ns) - now_ns - *ret_frozen_ns;
    *ret_frozen_ns = 0;
    return after_freeze_ns < left_ns ? after_freeze_ns : left_ns;
}

int64_t pawli_lease_remaining_ns(const struct pawli_lease *lease)
{
    int64_t freeze_ns;
    int64_t left_ns = remaining_ns(lease, &freeze_ns);

    return left_ns - freeze_ns;
}

int pawli_lease_check(struct pawli_lease *lease)
{
    int lost = pawli_lease_loss(lease);
    const char *doubt;
    int64_t left_ns, freeze_ns;

    if (lost != 0)
        return lost;
    left_ns = remaining_ns(lease, &freeze_ns);
    if (left_ns <= 0)
        return record_expiry(lease);
    doubt = will_renew(lease) ? atomic_load(&lease->doubt) : NULL;
    /* A corrected wall clock looks like a freeze. If the lease has outlasted that time, the lock is
     * held in either case. Otherwise only the store can tell. */
    if (freeze_ns >= left_ns)
        doubt = FROZEN;
    if (doubt != NULL) {
        wake_loop(lease);
        return pawli_fail_text(PAWL_EUNCONFIRMED, doubt);
    }
    if (is_long_freeze(freeze_ns, left_ns) && !LOAD_RELAXED(lease->failing))
        wake_loop(lease);
    return LOAD_RELAXED(lease->expiring) ? PAWL_EXPIRING : 0;
}
