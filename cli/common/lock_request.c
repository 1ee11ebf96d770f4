/* Validates lock options, waits for a lock and explains a long wait. */
#include "common/lock_request.h"

#include <stdbool.h>
#include <stdint.h>
#include <string.h>
#include <unistd.h>

#include <pawl.h>
#include <pawl_admin.h>

#include "common/lingering.h"
#include "common/lock_info.h"
#include "common/options.h"
#include "common/turn.h"
#include "output/format.h"
#include "output/message.h"
#include "sys/clock.h"

#define DEFAULT_LEASE_MS 30000
#define REPORT_AFTER_MS 2000
#define RECHECK_INTERVAL_MS 200
#define TURN_INTERVAL_MS 20
/* The retry delay is the clock's nanoseconds modulo this number. It is a prime, so that even a
 * clock with coarse steps gives all delays. */
#define RETRY_JITTER_MS 1999
/* For how long a holder on a minority of the Redlock nodes may be a share of a split vote. A host
 * withdraws its share after one round trip, which the reply timeout of 5 s limits. Without a
 * minimum hold, a job that ends looks like a withdrawn share and would run again, so the limit is
 * shorter. */
#define VOTE_AGE_MAX_MS 5000
#define VOTE_AGE_WITHOUT_MIN_HOLD_MAX_MS 1000
/* How many bytes of the lock name go into the name of the test lock in probe_store(). This leaves
 * room for the longest client prefix and an owner id. */
#define PROBE_PREFIX_MAX 200
/* How long a request with needs_competitor keeps retrying. This is enough for a failover followed
 * by the default recovery period. */
#define NOT_READY_MAX_MS 120000

void lock_args_init(struct lock_args *args)
{
    *args = (struct lock_args){ .options = { PAWL_SIZE } };
    args->options.lease_ms = NOT_GIVEN;
    args->options.wait_ms = NOT_GIVEN;
    args->options.max_hold_ms = INT64_C(24) * 3600 * 1000;
    args->options.grace_ms = 5000;
}

void lock_args_finish(struct lock_args *args)
{
    struct pawl_lock_options *lock = &args->options;

    args->display_name = format_name(args->name, strlen(args->name));
    if (args->shared && args->limit != 0)
        exit_usage(_("--shared and --limit cannot be combined"));
    if (args->shared)
        lock->mode = PAWL_MODE_SHARED;
    if (args->limit != 0)
        lock->mode = PAWL_MODE_SEMAPHORE;
    lock->limit = (int)args->limit;
    /* With --min-hold, do not wait by default. That option makes a job run on only one of several
     * hosts, and a host that waited until the lock is free would run the job a second time. */
    if (lock->wait_ms == NOT_GIVEN)
        lock->wait_ms = lock->min_hold_ms > 0 ? 0 : PAWL_FOREVER;
    /* A --max-hold below the default lease also shortens the lease, which must not exceed the
     * maximum hold time. */
    if (lock->lease_ms == NOT_GIVEN) {
        lock->lease_ms = DEFAULT_LEASE_MS;
        if (lock->max_hold_ms >= PAWL_LEASE_MIN_MS && lock->max_hold_ms < DEFAULT_LEASE_MS)
            lock->lease_ms = lock->max_hold_ms;
    }
    if (lock->lease_ms < PAWL_LEASE_MIN_MS || lock->lease_ms > PAWL_LEASE_MAX_MS)
        exit_usage(_("--lease must be from 100ms to 1h, not %s"), format_duration(lock->lease_ms));
    if (lock->max_hold_ms != PAWL_UNLIMITED &&
        (lock->max_hold_ms < lock->lease_ms || lock->max_hold_ms > PAWL_MAX_HOLD_MAX_MS))
        exit_usage(_("--max-hold must be from the lease to 30d, or 'none', not %s"),
                   format_duration(lock->max_hold_ms));
    if (lock->wait_ms != PAWL_FOREVER && lock->wait_ms > PAWL_WAIT_MAX_MS)
        exit_usage(_("--wait must be from 0 to 7d, or 'forever', not %s"),
                   format_duration(lock->wait_ms));
    if (lock->min_hold_ms > PAWL_MAX_HOLD_MAX_MS)
        exit_usage(_("--min-hold must be from 0 to 30d, not %s"),
                   format_duration(lock->min_hold_ms));
    if (lock->grace_ms > 60000)
        exit_usage(_("--grace must be from 0 to 60s, not %s"), format_duration(lock->grace_ms));
}

/* Returns true if @text begins or ends with whitespace or a quote. Files with CRLF line ends and
 * docker --env-file often leave those around a value. */
static bool has_stray_characters(const char *text)
{
    static const char stray[] = " \t\r\n\"'";

    return text[0] != '\0' &&
           (strchr(stray, text[0]) != NULL || strchr(stray, text[strlen(text) - 1]) != NULL);
}

/* Warns if the lock name looks like a mistake, such as stray quotes or an unexpanded variable. A
 * wrong name causes no error: it is simply a different lock, which excludes nobody. */
static void warn_about_name(const char *prefix, const struct lock_args *args)
{
    const char *colon = strrchr(args->name, ':');

    if (has_stray_characters(args->name))
        print_notice(_("'%s%s': the surrounding whitespace or quotes are part of the lock name"),
                     prefix, args->display_name);
    else if ((colon != NULL && colon[1] == '\0') || strstr(args->name, ":$") != NULL)
        print_notice(_("'%s%s': the lock name may contain an empty or unexpanded variable"), prefix,
                     args->display_name);
}

int lock_request_open(struct lock_request *request)
{
    const char *owner = request->args->owner;
    int rc = owner != NULL ? pawl_owner_parse(owner, &request->owner)
                           : pawl_owner_new(request->args->label, &request->owner);

    request->waiter_flag = -1;
    if (rc == PAWL_EOWNER && owner != NULL) {
        print_error(_("invalid owner or handle: pass the whole text that pawl printed"));
        return EXIT_USAGE;
    }
    if (rc < 0)
        return print_failure("--label", rc);
    warn_about_name(common_options.client.prefix == NULL ? "" : common_options.client.prefix,
                    request->args);
    rc = client_open(&request->client);
    return rc < 0 ? print_failure(_("cannot open the store"), rc) : 0;
}

void lock_request_close(struct lock_request *request)
{
    pawl_client_close(request->client);
    pawl_owner_free(request->owner);
}

int64_t lock_request_remaining_ms(const struct lock_request *request)
{
    int64_t wait_ms = request->args->options.wait_ms;
    int64_t elapsed_ms = boot_ms() - request->started_ms;

    if (wait_ms == PAWL_FOREVER)
        return PAWL_FOREVER;
    return elapsed_ms < wait_ms ? wait_ms - elapsed_ms : 0;
}

/* A holder whose job has ended is no competitor, so a skip would hide that the job runs nowhere. */
static void check_for_leftovers(struct lock_request *request)
{
    struct pawl_lock_info *info = NULL;

    if (pawl_inspect(request->client, request->args->name, &info) == PAWL_OK)
        request->busy_reason = lingering_describe(request->client, request->args->name, info);
    request->has_leftovers = request->busy_reason != NULL;
    pawl_lock_info_free(info);
}

static void finish_request(void *arg, int result, struct pawl_lock *lock)
{
    struct lock_request *request = arg;

    request->state = REQUEST_IDLE;
    request->recheck_ms = 0;
    if (request->waiter_flag >= 0)
        close(request->waiter_flag);
    request->waiter_flag = -1;
    if (result == PAWL_EBUSY && request->busy_reason == NULL && !request->is_stuck)
        check_for_leftovers(request);
    if (lock != NULL && request->args->owner != NULL && pawl_lock_hold_count(lock) == 1)
        print_notice(_("%s: the given owner did not hold the lock; acquired it again"),
                     request->args->display_name);
    if (lock != NULL && pawl_lock_lease_ms(lock) < request->args->options.lease_ms)
        print_notice(_("%s: the store limits the lease to %lld ms"), request->args->display_name,
                     (long long)pawl_lock_lease_ms(lock));
    request->done(request->arg, result, lock);
}

static bool is_transient(int result)
{
    enum pawl_class class = pawl_result_class(result);

    return (class == PAWL_CLASS_UNAVAILABLE && result != PAWL_EVERSION) ||
           class == PAWL_CLASS_RETRYABLE || class == PAWL_CLASS_INDETERMINATE;
}

static bool never_expires(const struct pawl_lock_info *info)
{
    return info->kind != PAWL_KIND_PAWL && info_worst_holder(info)->remaining_ms < 0;
}

static const char *describe_foreign(const struct pawl_lock_info *info)
{
    if (!never_expires(info))
        return verdict_text(info, info->holders[0]);
    return format_text(
        _("the key is not a pawl lock and has no expiry, so it stays busy until it is deleted. It may be application data. If nothing uses it, run: %s"),
        hint_break(info, ""));
}

static bool may_retry(const struct lock_request *request)
{
    return request->needs_competitor && !request->canceled &&
           boot_ms() < request->started_ms + NOT_READY_MAX_MS;
}

/* Returns true if the lock's only holder is this request itself, as after a grant whose reply was
 * lost. With --owner that cannot be known, because other processes use the same owner. */
static bool is_own_grant(const struct lock_request *request, const struct pawl_lock_info *info)
{
    return request->args->owner == NULL && info->n_holders == 1 &&
           strcmp(info->holders[0]->owner, pawl_owner_text(request->owner)) == 0;
}

/* Retries an acquire that found the lock busy although no other holder can be found. That happens
 * if several hosts each got a minority of the Redlock nodes, or if the reply to a grant was lost.
 * If all hosts then gave up, the job would run nowhere. The delay is random, so that the hosts do
 * not collide again. */
static void retry_without_competitor(struct lock_request *request)
{
    int64_t jitter_ms = boot_ns() % RETRY_JITTER_MS;

    if (may_retry(request)) {
        request->state = REQUEST_NOT_READY;
        request->recheck_ms = boot_ms() + jitter_ms;
        return;
    }
    request->busy_reason = _("the store does not grant the lock, but shows no other holder");
    request->is_stuck = true;
    finish_request(request, PAWL_EBUSY, NULL);
}

static const char *min_hold_text(const char *name, const struct pawl_owner_info *holder)
{
    return format_text(
        _("acquired on %s %s ago; its minimum hold ends in %s. To repeat the job now, first run: %s"),
        holder->host, format_duration(holder->held_ms), format_duration(holder->remaining_ms),
        hint_command("break", name));
}

static void finish_busy(struct lock_request *request, int result, const struct pawl_lock_info *info)
{
    if (result == PAWL_OK && info->kind != PAWL_KIND_PAWL) {
        request->busy_reason = describe_foreign(info);
        request->is_stuck = never_expires(info);
    } else if (result == PAWL_OK && info->unconfirmed) {
        /* A skip could hide a job that nobody runs. Retrying could repeat one that has run. */
        request->busy_reason = unconfirmed_text(info);
        request->is_stuck = request->needs_competitor;
    } else if (result == PAWL_OK &&
               holder_verdict(info, info_worst_holder(info)) == VERDICT_MIN_HOLD) {
        request->busy_reason = min_hold_text(request->args->name, info->holders[0]);
    } else if (result == PAWL_OK && holder_verdict(info, info->holders[0]) == VERDICT_EVICTED) {
        request->busy_reason = verdict_text(info, info->holders[0]);
    } else if (result == PAWL_OK && !info_worst_holder(info)->in_transaction) {
        request->busy_reason = NULL; /* an ordinary holder needs no explanation */
    } else if (is_failure(result)) {
        if (request->busy_reason == NULL)
            request->busy_reason = format_text("%s", pawl_error_detail());
        /* The lock could not be inspected, so it is unknown whether another host is running the
         * job. Treat the lock as stuck, so that the job is not skipped silently. */
        request->is_stuck = true;
    }
    finish_request(request, PAWL_EBUSY, NULL);
}

static bool may_be_vote(const struct lock_request *request, const struct pawl_lock_info *info)
{
    const struct pawl_owner_info *holder = info->holders[0];
    bool has_min_hold = request->args->options.min_hold_ms > 0;

    return info->unconfirmed && info->kind == PAWL_KIND_PAWL && holder->count > 0 &&
           holder->held_ms < (has_min_hold ? VOTE_AGE_MAX_MS : VOTE_AGE_WITHOUT_MIN_HOLD_MAX_MS);
}

/* Inspects the lock again soon. A share of a split vote then disappears or gets a majority, while a
 * running job grows too old for a vote. Another acquire would only split the next vote too. */
static void watch_vote(struct lock_request *request, const struct pawl_lock_info *info)
{
    if (!request->watches_vote)
        request->vote_since_ms -= info->holders[0]->held_ms;
    request->watches_vote = true;
    request->busy_reason = unconfirmed_text(info);
    request->recheck_ms = boot_ms() + RECHECK_INTERVAL_MS;
}

/* Returns true if the watched holder may have been a job that a retry would repeat. A job keeps its
 * lock for its minimum hold time, so only a holder that has disappeared sooner was a vote. */
static bool may_repeat_job(const struct lock_request *request, int result)
{
    int64_t min_hold_ms = request->args->options.min_hold_ms;
    int64_t retry_ms = boot_ms() + RETRY_JITTER_MS;

    return request->watches_vote &&
           (is_failure(result) ||
            (min_hold_ms > 0 && retry_ms >= request->vote_since_ms + min_hold_ms));
}

static void handle_inspection(struct lock_request *request, int result,
                              const struct pawl_lock_info *info)
{
    /* PAWL_ESERVER does not count as an outage. The server has rejected the inspection, as for a
     * denied command inside a script, and a retry would fail in the same way. */
    bool is_outage = is_transient(result) && result != PAWL_ESERVER;
    bool lacks_competitor = result == PAWL_ENOTLOCKED || is_outage ||
                            (result == PAWL_OK && is_own_grant(request, info));

    if (lacks_competitor && may_repeat_job(request, result)) {
        request->is_stuck = true;
        finish_request(request, PAWL_EBUSY, NULL);
    } else if (request->needs_competitor && lacks_competitor) {
        retry_without_competitor(request);
    } else if (result == PAWL_OK && may_be_vote(request, info) && may_retry(request)) {
        watch_vote(request, info);
    } else {
        finish_busy(request, result, info);
    }
}

static void on_busy_lock_inspected(void *arg, int result, struct pawl_lock_info *info)
{
    struct lock_request *request = arg;

    if (request->state == REQUEST_EXPLAINING)
        handle_inspection(request, result, info);
    pawl_lock_info_free(info);
}

static int inspect_busy_lock(struct lock_request *request)
{
    request->state = REQUEST_EXPLAINING;
    request->recheck_ms = 0;
    return pawl_inspect_async(request->client, request->args->name, on_busy_lock_inspected,
                              request);
}

/* Returns true if even an ordinary "busy" result must be verified by looking for the holder. If no
 * holder is found, the acquire is retried. With --min-hold the retry is safe, because a job that
 * has run leaves the lock taken. Without --min-hold, a short job may just have finished on another
 * host, and a retry would run it twice. So "busy" is then verified only after an outage, which can
 * leave unused grants behind. */
static bool doubts_competitor(const struct lock_request *request)
{
    return request->needs_competitor &&
           (request->args->options.min_hold_ms > 0 || request->outage_reported);
}

/* After PAWL_EBUSY, starts inspecting the lock if its holder is in doubt, or if the error has a
 * detail message. The library adds such a message only for an unusual cause, such as a Redlock vote
 * without a majority. Returns true if the inspection has started. */
static bool explain_busy(struct lock_request *request)
{
    bool has_detail = strcmp(pawl_error_detail(), PAWL_BUSY_DETAIL) != 0;

    request->busy_reason = has_detail ? format_text("%s", pawl_error_detail()) : NULL;
    if (!has_detail && !doubts_competitor(request))
        return false;
    request->watches_vote = false;
    request->vote_since_ms = boot_ms();
    return inspect_busy_lock(request) == 0;
}

static void on_acquire_result(void *arg, int result, struct pawl_lock *lock)
{
    struct lock_request *request = arg;
    int64_t now_ms = boot_ms();

    /* After a clock jump or a failover, it is unknown how long a new lock is valid until the store
     * has confirmed it. Wait for that before the job may start. */
    if (lock != NULL && !request->canceled && pawl_lock_check(lock) == PAWL_EUNCONFIRMED) {
        request->state = REQUEST_CONFIRMING;
        request->unconfirmed = lock;
        request->recheck_ms = now_ms + RECHECK_INTERVAL_MS;
        return;
    }
    if (result == PAWL_EBUSY && explain_busy(request))
        return;
    if (!is_transient(result) || !may_retry(request)) {
        finish_request(request, result, lock);
        return;
    }
    if (!request->outage_reported)
        print_notice(_("waiting for '%s': %s (%s); retrying"), request->args->display_name,
                     result_text(result), pawl_error_detail());
    request->outage_reported = request->wait_reported = true;
    request->state = REQUEST_NOT_READY;
    request->recheck_ms = now_ms + RECHECK_INTERVAL_MS;
}

/* Schedules another try for the turn, or reports the lock as busy if the wait timeout has ended.
 * A sibling does other work than this run, so it is no competitor, and no reason for a skip. */
static void wait_for_turn(struct lock_request *request)
{
    if (lock_request_remaining_ms(request) == 0 && !request->needs_competitor &&
        exit_code_mapped(EXIT_BUSY) != EXIT_OK) {
        request->busy_reason = _("another nested run holds the lock");
        finish_request(request, PAWL_EBUSY, NULL);
        return;
    }
    if (!request->turn_reported)
        print_notice(_("waiting for '%s': another nested run holds it; if both must run at once, "
                       "give them --owner \"$PAWL_OWNER\""),
                     request->args->display_name);
    request->turn_reported = true;
    request->state = REQUEST_WAITING_FOR_TURN;
    request->recheck_ms = boot_ms() + TURN_INTERVAL_MS;
}

/* Acquires the lock as the owner of the enclosing pawl run if that owner still holds it, and
 * otherwise as a new owner. Without this check, two processes that have outlived the enclosing run
 * would use the same owner, and would not exclude each other. */
static void on_owner_checked(void *arg, int result, struct pawl_lock_info *info)
{
    struct lock_request *request = arg;
    bool checking = request->state == REQUEST_CHECKING_OWNER;
    bool holds = checking && result == PAWL_OK && info_is_held_by(info, request->inherited_owner);

    pawl_lock_info_free(info);
    if (!checking)
        return;
    if (!holds) {
        turn_release(request->turn);
    } else if (!turn_try_acquire(request->turn)) {
        wait_for_turn(request);
        return;
    } else {
        pawl_owner_free(request->owner);
        request->owner = NULL;
        request->reenters = true;
        result = pawl_owner_parse(request->inherited_owner, &request->owner);
    }
    if (!is_failure(result)) {
        request->inherited_owner = NULL;
        lock_request_start(request);
    } else if (!holds && is_transient(result) && lock_request_remaining_ms(request) != 0) {
        request->recheck_ms = boot_ms() + RECHECK_INTERVAL_MS;
    } else {
        finish_request(request, result, NULL);
    }
}

void lock_request_start(struct lock_request *request)
{
    struct pawl_lock_options options = request->args->options;
    const char *name = request->args->name;
    int rc;

    if (request->started_ms == 0)
        request->started_ms = boot_ms();
    options.wait_ms = lock_request_remaining_ms(request);
    if (options.wait_ms == 0)
        options.wait_ms = PAWL_NO_WAIT;
    if (options.grace_ms == 0)
        options.grace_ms = PAWL_NO_GRACE;
    options.owner = request->owner;
    request->canceled = false;
    request->recheck_ms = 0;
    if (request->inherited_owner != NULL) {
        request->state = REQUEST_CHECKING_OWNER;
        rc = pawl_inspect_async(request->client, name, on_owner_checked, request);
    } else {
        if (request->waiter_flag < 0 && options.wait_ms != PAWL_NO_WAIT && !request->reenters &&
            request->args->owner == NULL)
            request->waiter_flag = waiter_flag_raise(name);
        request->state = REQUEST_WAITING;
        rc = pawl_lock_acquire_async(request->client, name, &options, on_acquire_result, request,
                                     &request->request_id);
    }
    if (rc < 0)
        finish_request(request, rc, NULL);
}

void lock_request_cancel(struct lock_request *request)
{
    request->canceled = true;
    if (request->state == REQUEST_WAITING)
        (void)pawl_cancel(request->client, request->request_id);
    else if (request->state != REQUEST_IDLE && request->state != REQUEST_CONFIRMING)
        finish_request(request, PAWL_ECANCELED, NULL);
}

static void report_holder(const struct lock_request *request, const struct pawl_lock_info *info)
{
    const char *name = request->args->display_name;
    const char *leftovers = lingering_describe(request->client, request->args->name, info);
    const struct pawl_owner_info *first = info->holders[0];
    bool nested = false;

    /* Leftovers and a key that never expires are reported even with --quiet, because a cron job
     * could otherwise wait forever unnoticed. The "owner" of a key that is not a pawl lock is never
     * printed, because it may be application data. */
    if (leftovers != NULL)
        print_error(_("waiting for '%s': %s"), name, leftovers);
    else if (never_expires(info))
        print_error(_("waiting for '%s': %s"), name, describe_foreign(info));
    else if (info->kind != PAWL_KIND_PAWL)
        print_notice(_("waiting for '%s': %s"), name, describe_foreign(info));
    else if (holder_verdict(info, first) == VERDICT_EVICTED)
        print_notice(_("waiting for '%s': %s"), name, verdict_text(info, first));
    else if (first->count == 0)
        print_notice(_("waiting for '%s': held by %s: %s"), name, first->owner,
                     verdict_text(info, first));
    else
        print_notice(_("waiting for '%s': held by %s, pid %lld on %s, for %s"), name, first->owner,
                     (long long)first->pid, first->host, format_duration(first->held_ms));
    for (size_t i = 0; i < info->holders_len; i++)
        nested |= info->holders[i]->count > 0 && owner_is_ancestor(info->holders[i], getppid());
    if (nested)
        print_notice(_("possible deadlock: the holder started this command; pass its "
                       "PAWL_OWNER with --owner (sudo removes PAWL_KEY and PAWL_OWNER)"));
}

/* Reports a store error that keeps the request waiting. It is printed even with --quiet, because a
 * cron job could otherwise wait forever unnoticed. */
static void report_store_error(const struct lock_request *request, int result)
{
    if (request->state != REQUEST_IDLE)
        print_error(request->args->options.wait_ms == PAWL_FOREVER
                        ? _("waiting for '%s': %s (%s); retrying, use --wait to set a timeout")
                        : _("waiting for '%s': %s (%s); retrying"),
                    request->args->display_name, result_text(result), pawl_error_detail());
}

/* Reports the result of probe_store()'s test lock. Even a success gets a message: on Redis Cluster,
 * the test lock can be on a healthy shard while the shard of the job's lock is failing. */
static void on_probed(void *arg, int result, struct pawl_lock *lock)
{
    const struct lock_request *request = arg;

    if (is_failure(result))
        report_store_error(request, result);
    else if (request->state == REQUEST_WAITING)
        print_error(_("waiting for '%s': the lock is free, but the store has not granted it yet"),
                    request->args->display_name);
    pawl_lock_free(lock);
}

/* Finds out why a free lock is not being granted. The store is probably rejecting writes, and an
 * acquire without waiting returns that error. It uses a separate test lock: if it briefly took the
 * job's lock, another host could find that busy and skip the job. The test lock's name begins like
 * the job's, so that the same permissions apply. */
static void probe_store(struct lock_request *request)
{
    const struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = PAWL_NO_WAIT };
    const char *name = format_text("%.*s:probe:%.32s", PROBE_PREFIX_MAX, request->args->name,
                                   pawl_owner_text(request->owner));

    (void)pawl_lock_acquire_async(request->client, name, &options, on_probed, request, NULL);
}

static void report_wait(void *arg, int result, struct pawl_lock_info *info)
{
    struct lock_request *request = arg;

    if (is_failure(result))
        report_store_error(request, result);
    else if (request->state == REQUEST_WAITING && result == PAWL_OK &&
             request->args->owner == NULL && info_is_held_by(info, pawl_owner_text(request->owner)))
        print_notice(_("waiting for '%s': granted, but not yet confirmed; replicas may be slow"),
                     request->args->display_name);
    else if (request->state == REQUEST_WAITING && result == PAWL_OK)
        report_holder(request, info);
    else if (request->state == REQUEST_WAITING && request->args->options.wait_ms != 0)
        probe_store(request); /* not needed with --wait 0, where the acquire returns the error */
    pawl_lock_info_free(info);
}

int lock_request_poll_timeout(const struct lock_request *request)
{
    int64_t now_ms = boot_ms();
    int64_t due_ms = request->wait_reported ? INT64_MAX : request->started_ms + REPORT_AFTER_MS;

    if (request->recheck_ms != 0 && request->recheck_ms < due_ms)
        due_ms = request->recheck_ms;
    if (request->state == REQUEST_IDLE || due_ms == INT64_MAX)
        return -1;
    return due_ms > now_ms ? (int)(due_ms - now_ms) : 0;
}

void lock_request_tick(struct lock_request *request)
{
    int64_t now_ms = boot_ms();

    if (request->state != REQUEST_IDLE && !request->wait_reported &&
        now_ms >= request->started_ms + REPORT_AFTER_MS) {
        request->wait_reported = true;
        (void)pawl_inspect_async(request->client, request->args->name, report_wait, request);
    }
    if (request->recheck_ms == 0 || now_ms < request->recheck_ms)
        return;
    if (request->state == REQUEST_CONFIRMING) {
        on_acquire_result(request, PAWL_OK, request->unconfirmed);
    } else if (request->state == REQUEST_EXPLAINING) {
        int rc = inspect_busy_lock(request);

        if (rc < 0)
            finish_request(request, rc, NULL);
    } else if (request->state == REQUEST_WAITING_FOR_TURN) {
        /* Check the owner again, because the enclosing run may have ended during the wait. */
        if (turn_try_acquire(request->turn))
            lock_request_start(request);
        else
            wait_for_turn(request);
    } else if (request->state == REQUEST_NOT_READY || lock_request_remaining_ms(request) != 0) {
        lock_request_start(request);
    } else {
        int rc = pawl_client_ready(request->client, 0);

        finish_request(request, rc < 0 ? rc : PAWL_EINDETERMINATE, NULL);
    }
}

int64_t warn_before_max_hold(struct lock_request *request, struct pawl_lock *lock)
{
    int64_t limit_ms = pawl_lock_max_hold_ms(lock);
    int64_t due_in_ms = pawl_lock_max_hold_remaining_ms(lock) - limit_ms / 3;

    if (request->max_hold_reported || limit_ms == PAWL_UNLIMITED ||
        (request->args->options.flags & PAWL_NO_RENEW) != 0)
        return -1;
    if (due_in_ms > 0)
        return due_in_ms;
    request->max_hold_reported = true;
    print_notice(
        _("%s: two thirds of the maximum hold of %s have passed; for longer work, raise --max-hold"),
        request->args->display_name, format_duration(limit_ms));
    return -1;
}

const char *loss_text(struct pawl_lock *lock, int result)
{
    if ((result == PAWL_ELOST_UNREACHABLE || result == PAWL_ELOST_EXPIRED) &&
        pawl_lock_renewal_error(lock) < 0)
        return format_text("%s (%s)", result_text(result), pawl_error_detail());
    if (exit_code_for(result) != EXIT_MAX_HOLD)
        return result_text(result);
    return format_text(_("the maximum hold of %s is reached; for longer work, raise --max-hold"),
                       format_duration(pawl_lock_max_hold_ms(lock)));
}
