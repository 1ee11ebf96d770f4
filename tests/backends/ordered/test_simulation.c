/* Simulates the ordered recipe, with the test in the role of the engine.
 *
 * PAWL_SIM_SEEDS=N runs N seeds of each random test, from PAWL_SIM_FIRST_SEED. */
#include <limits.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "backend/ordered/record.h"
#include "core/result.h"
#include "core/wait_policy.h"
#include "engine/admission.h"
#include "engine/context.h"
#include "lib/seeds.h"
#include "world.h"

#define LEASE_MS 6000
#define POLL_NS (5000 * MS)
#define WAKE_UP_NS (600 * MS) /* far less than the poll interval */

/* One acquire, and the work under it. */
struct job {
    struct pawli_list link; /* in `jobs` until it is finished, if it is for the world's lock */
    struct client *client;
    char owner[PAWLI_ID_LEN + 1];
    bool shares_owner;
    int64_t work_ns;
    bool extends;                    /* its first renewal is an extend, soon after the grant */
    void (*detach)(struct job *job); /* optional: ends its work in place of a release */
    void (*after_release)(struct job *job);

    enum { ACQUIRING, HOLDING, ENDED } state;
    int result;
    bool has_detail;
    int64_t queued_ns;   /* when it was reported as waiting, or 0 */
    int64_t at_front_ns; /* since when its entry holds the lock in the store, or 0 */
    uint64_t token;
    bool was_renewed;
    int64_t valid_until_ns; /* on the server's clock */
    struct pawli_grant grant;
    int64_t min_hold_end_ns; /* on the server's clock */
    bool is_by_text;         /* it only releases the hold that another job has detached */
    bool was_deleted;        /* the store lacked its hold before the release */
    bool release_has_failed;
    /* What the store has shown at some step of the job's life. */
    bool saw_competitor, saw_revoke, saw_min_hold;
    int release_result;
    struct pawli_timer work_timer, renewal_timer;
    struct pawli_renewal renewal;
    struct pawli_admission admission; /* used only by job_arrive() */
    struct pawli_hold hold;           /* last: the recipe's part follows */
};

static struct pawli_list jobs;
static struct pawl_client engines[CLIENTS_MAX]; /* only what admission control needs */
static struct {
    int n_unfinished, n_grants, n_losses, n_overloaded, n_renewals, n_errors;
    int last_result;
    int64_t relies_on_poll_until_ns[CLIENTS_MAX];
    uint64_t last_token, last_exclusive_token;
    bool may_leave_entries; /* until their leases end */
} run;

static struct job *job_of(struct pawli_hold *hold)
{
    return PAWLI_CONTAINER(hold, struct job, hold);
}

static struct pawl_client *engine_of(const struct job *job)
{
    return &engines[job->client - world.clients];
}

static bool is_deferred(const struct job *job)
{
    return job->admission.state == PAWLI_ADMISSION_DEFERRED;
}

static int64_t between(int64_t low, int64_t high)
{
    return sim_between(&world.rng, low, high);
}

static bool one_in(int n)
{
    return sim_below(&world.rng, n) == 0;
}

/* ---- Checks ---- */

/* Like the engine, this counts the time for which the machine was frozen since sent_ns. */
static int64_t deadline_ns(const struct job *job, int64_t sent_ns, int64_t ttl_ms)
{
    int64_t frozen_ns = pawli_freeze_since_ns(&world.freeze, sent_ns, job->hold.lease_ms);

    return sent_ns + (world.frozen_ns - frozen_ns) + ttl_ms * MS;
}

static int64_t server_ns(void)
{
    return world.now_ns + world.frozen_ns;
}

static bool believes_it_holds(const struct job *job)
{
    return job->state == HOLDING && server_ns() < job->valid_until_ns;
}

static bool is_undisturbed(const struct job *job)
{
    return world.settings.loss_ppm == 0 && !job->client->was_cut && !job->client->was_skipped;
}

/* Whether the store has the job's hold in an entry that no other entry blocks. */
static bool is_at_front(const struct job *job)
{
    const struct pawli_entry *first = world.queue;

    for (size_t i = 0; i < world.queue_len; i++) {
        const struct pawli_entry *entry = &world.queue[i];

        if (i > 0 && (first->mode == PAWL_MODE_EXCLUSIVE || entry->mode != first->mode ||
                      i == (size_t)first->limit))
            return false;
        if (pawli_record_has_hold(&world.records[i], job->hold.id))
            return !world.records[i].revoked || job->state == HOLDING;
    }
    return false;
}

static bool is_listed(const struct pawli_hold *hold)
{
    for (size_t i = 0; i < world.queue_len; i++)
        if (pawli_record_has_hold(&world.records[i], hold->id))
            return true;
    return false;
}

/* Returns the entry that got the lock with @token and fills in its record, or returns NULL. */
static const struct pawli_entry *find_entry(uint64_t token, struct pawli_record *ret_record)
{
    for (size_t i = 0; i < world.queue_len; i++)
        if ((uint64_t)world.queue[i].created == token && world.records[i].holds != NULL) {
            *ret_record = world.records[i];
            return &world.queue[i];
        }
    return NULL;
}

/* Records the facts that a later result can claim. They may no longer hold when it arrives. */
static void observe_store(struct job *job)
{
    struct pawli_record record;
    const struct pawli_entry *entry = find_entry(job->token, &record);

    if (!job->saw_competitor)
        job->saw_competitor = world.queue_len > 0 && !is_at_front(job);
    if (entry == NULL)
        return;
    job->saw_revoke |= record.revoked;
    job->saw_min_hold |=
        record.n_holds == 0 && server_ns() + (entry->remaining_ms + 1) * MS >= job->min_hold_end_ns;
}

/* An owner's clients write the same entry, and each grant to one of them makes the others read it
 * again. That is progress, so the time limit of a wake-up counts from the last such conflict. */
static bool has_just_lost_a_race(const struct job *job)
{
    return job->shares_owner && world.now_ns - job->client->conflict_ns < WAKE_UP_NS;
}

static int64_t *relies_on_poll_until_ns(const struct job *job)
{
    return &run.relies_on_poll_until_ns[job->client - world.clients];
}

static void check_step(void)
{
    FOR_EACH (struct job, job, &jobs, link) {
        observe_store(job);
        if (is_deferred(job)) {
            CHECK(pawli_admission_makes_progress(&job->admission), "a local queue makes progress");
            CHECK(world.now_ns <= job->hold.deadline_ns, "a deferred waiter times out on time");
            continue;
        }
        if (believes_it_holds(job))
            CHECK(is_at_front(job), "a holder is notified before the store drops its lock");
        if (job->state != ACQUIRING || !is_undisturbed(job) || !is_at_front(job))
            job->at_front_ns = 0;
        else if (job->at_front_ns == 0)
            job->at_front_ns = world.now_ns;
        else if (!has_just_lost_a_race(job) && world.now_ns > *relies_on_poll_until_ns(job))
            CHECK(world.now_ns - job->at_front_ns < WAKE_UP_NS, "a waiter is woken promptly");
    }
}

static bool is_observed(const struct job *job)
{
    return world.check == check_step && job->hold.name == world.name;
}

static void check_loss(const struct job *job, int reason)
{
    if (job->state != HOLDING || !is_observed(job))
        return;
    if (reason == PAWL_ELOST_REVOKED)
        CHECK(job->saw_revoke || !is_at_front(job), "only a revoked lock is reported as revoked");
    else
        CHECK(!is_at_front(job), "a lock that is reported as lost is gone");
}

static void check_release(const struct job *job, int result, int hold_count)
{
    struct pawli_record record;
    bool has_holds = find_entry(job->token, &record) != NULL && record.n_holds > 0;

    CHECK(!is_listed(&job->hold), "a confirmed release has taken effect");
    if (result == PAWL_ENOTHELD) {
        CHECK(job->was_deleted || job->release_has_failed || server_ns() >= job->valid_until_ns,
              "the first release of a held lock finds its hold");
        return;
    }
    CHECK(result == (hold_count > 0 ? PAWL_STILL_HELD : 0), "a release agrees with its count");
    CHECK(result != 0 || !has_holds, "an owner has no hold after its last release");
    if (result == 0 && server_ns() < job->min_hold_end_ns && is_observed(job)) {
        CHECK(job->saw_min_hold || job->saw_revoke, "a confirmed minimum hold was stored");
        world.n_occurred[DID_MIN_HOLD]++;
    }
}

static void check_grant(const struct job *job)
{
    bool exclusive = job->hold.mode == PAWL_MODE_EXCLUSIVE;
    uint64_t tokens[CLIENTS_MAX] = { job->token };
    int n_tokens = 1;

    CHECK(believes_it_holds(job), "a grant has time left");
    CHECK(is_at_front(job), "nobody overtakes an earlier entry");
    FOR_EACH (struct job, other, &jobs, link) {
        int i = 0;

        if (exclusive && other->state == ACQUIRING && other->queued_ns != 0 &&
            is_undisturbed(other) && !other->shares_owner && !job->shares_owner)
            CHECK(other->queued_ns >= job->hold.started_ns, "waiters are served in order");
        if (!believes_it_holds(other) || strcmp(other->owner, job->owner) == 0)
            continue;
        CHECK(!exclusive && other->hold.mode == job->hold.mode, "holders exclude each other");
        while (i < n_tokens && tokens[i] != other->token)
            i++;
        if (i == n_tokens && job->hold.limit > 0)
            tokens[n_tokens++] = other->token;
    }
    CHECK(job->hold.limit == 0 || n_tokens <= job->hold.limit, "a semaphore keeps its limit");
    CHECK(job->token + job->shares_owner > (exclusive ? run.last_token : run.last_exclusive_token),
          "tokens increase");
    if (job->token > run.last_token)
        run.last_token = job->token;
    if (exclusive)
        run.last_exclusive_token = job->token;
}

/* ---- The engine's part ---- */

static void release(struct job *job, int lost)
{
    if (job->state != HOLDING)
        return;
    job->state = ENDED;
    job->was_deleted = !is_listed(&job->hold);
    run.n_losses += lost != 0;
    pawli_ordered_release(&job->client->store.base, &job->hold, lost,
                          world.now_ns + (job->extends ? LEASE_MS : job->hold.lease_ms) * MS);
    if (job->after_release != NULL)
        job->after_release(job);
}

static void end_work(struct pawli_timer *timer)
{
    struct job *job = PAWLI_CONTAINER(timer, struct job, work_timer);

    if (is_deferred(job))
        job->admission.resume(&job->admission, PAWL_ECANCELED, NULL);
    else if (job->state == ACQUIRING)
        pawli_ordered_cancel(&job->client->store.base, &job->hold, PAWL_ECANCELED);
    else if (job->detach != NULL && believes_it_holds(job))
        job->detach(job);
    else
        release(job, believes_it_holds(job) ? 0 : PAWL_ELOST_EXPIRED);
}

static void renew(struct pawli_timer *timer)
{
    struct job *job = PAWLI_CONTAINER(timer, struct job, renewal_timer);

    if (!believes_it_holds(job)) {
        release(job, PAWL_ELOST_EXPIRED);
        return;
    }
    run.n_renewals++;
    if (job->extends && !job->was_renewed) {
        job->renewal.lease_ms = LEASE_MS;
        assert_int_equal(pawli_ordered_extend(&job->client->store.base, &job->renewal), 0);
        return;
    }
    job->renewal.is_extend = false;
    job->renewal.lease_ms = job->hold.lease_ms;
    assert_int_equal(pawli_ordered_renew(&job->client->store.base, &job->renewal), 0);
}

static void on_renewed(struct pawli_renewal *renewal, int result, int64_t sent_ns, int64_t ttl_ms,
                       const char *detail)
{
    struct job *job = job_of(renewal->hold);

    (void)detail;
    job->was_renewed |= result == 0;
    world.n_occurred[renewal->is_extend ? DID_EXTEND : DID_RENEW] += result == 0;
    if (result == 0 && renewal->is_extend)
        CHECK(ttl_ms >= LEASE_MS, "an extend gets its full lease");
    if (result == 0 && believes_it_holds(job) &&
        deadline_ns(job, sent_ns, ttl_ms) > job->valid_until_ns)
        job->valid_until_ns = deadline_ns(job, sent_ns, ttl_ms);
    if (pawl_is_lost(result)) {
        check_loss(job, result);
        release(job, result);
    }
    world_after(result == 0 ? ttl_ms * MS / 3 : 100 * MS, &job->renewal_timer, renew);
}

static void count_acquire(const struct pawli_hold *hold, int result,
                          const struct pawli_grant *grant)
{
    world.n_occurred[hold->try_once ? DID_BUSY_TRY : DID_TIME_OUT] += result == PAWL_EBUSY;
    world.n_occurred[DID_CANCEL] += result == PAWL_ECANCELED;
    if (result != 0)
        return;
    world.n_occurred[DID_EXCLUSIVE] += hold->mode == PAWL_MODE_EXCLUSIVE;
    world.n_occurred[DID_SHARED] += hold->mode == PAWL_MODE_SHARED;
    world.n_occurred[DID_SEMAPHORE] += hold->mode == PAWL_MODE_SEMAPHORE;
    world.n_occurred[DID_REENTRY] += grant->hold_count > 1;
    world.n_occurred[DID_FIXED_LEASE] += (hold->flags & PAWL_NO_RENEW) != 0;
}

static void on_acquired(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                        const char *detail)
{
    struct job *job = job_of(hold);
    int64_t cut_ns = job->client->cut_ns;

    CHECK(job->state == ACQUIRING, "an acquire has one result");
    if (pawli_is_error(result) && pawli_admission_timed_out_busy(&job->admission))
        result = PAWL_EBUSY;
    pawli_admission_leave(&job->admission, result, detail);
    run.n_errors += pawli_is_error(result);
    job->state = result == 0 ? HOLDING : ENDED;
    job->result = run.last_result = result;
    job->has_detail = detail != NULL;
    run.n_overloaded += result == PAWL_ENOTREADY && strstr(detail, "overloaded") != NULL;
    if (result == PAWL_EBUSY && !hold->try_once)
        CHECK(cut_ns == 0 || world.now_ns - cut_ns < 1000 * MS, "an outage is never busy");
    /* After lost messages, a waiter can time out behind an outdated copy of the queue. */
    if (result == PAWL_EBUSY && is_observed(job) && (hold->try_once || is_undisturbed(job)))
        CHECK(job->saw_competitor, "a lock that is reported as busy was not free");
    count_acquire(hold, result, grant);
    if (result != 0)
        return;
    run.n_grants++;
    job->token = grant->token;
    job->grant = *grant;
    if (grant->hold_count == 1) /* the minimum hold of a re-entry counts from an earlier grant */
        job->min_hold_end_ns = server_ns() + hold->min_hold_ms * MS;
    job->valid_until_ns = deadline_ns(job, grant->sent_ns, grant->ttl_ms);
    job->renewal = (struct pawli_renewal){ .hold = hold, .token = job->token, .done = on_renewed };
    if (hold->name == world.name)
        check_grant(job);
    world_after(job->work_ns, &job->work_timer, end_work);
    world_after(job->extends ? job->work_ns / 10 : grant->ttl_ms * MS / 3, &job->renewal_timer,
                renew);
}

static void on_waiting(struct pawli_hold *hold)
{
    int64_t cut_ns = job_of(hold)->client->cut_ns;

    /* Admission control takes the first report of a hold as a sign that the store is replying. */
    if (job_of(hold)->queued_ns == 0)
        CHECK(cut_ns == 0 || world.now_ns - cut_ns <= PAWLI_STALLED_NS,
              "only a recent reply makes a waiter wait");
    pawli_admission_set_blocked(&job_of(hold)->admission);
    if (job_of(hold)->queued_ns == 0 && !hold->try_once)
        job_of(hold)->queued_ns = world.now_ns;
}

static void on_lost(struct pawli_hold *hold, int reason)
{
    check_loss(job_of(hold), reason);
    release(job_of(hold), reason);
}

static void on_release_failed(struct pawli_hold *hold, int error, const char *detail)
{
    struct job *job = job_of(hold);

    (void)detail;
    CHECK(pawli_is_error(error) && !is_undisturbed(job), "a release fails only after a fault");
    job->release_has_failed = true;
}

static void on_released(struct pawli_hold *hold, int result, int hold_count)
{
    struct job *job = job_of(hold);

    job->release_result = result;
    check_release(job, result, hold_count);
    world.n_occurred[job->is_by_text ? DID_RELEASE_BY_TEXT : DID_RELEASE] += result == 0;
}

/* When a writer gives up, its owner's entry becomes shared, and may then join the readers. A client
 * does not watch its own entries. So if that owner has a reader in another client, that reader and
 * the client's waiters behind it notice the change only when they poll. */
static void expect_downgrade(const struct job *writer)
{
    FOR_EACH (struct job, job, &jobs, link) {
        if (job->client != writer->client && job->hold.mode == PAWL_MODE_SHARED &&
            strcmp(job->owner, writer->owner) == 0)
            *relies_on_poll_until_ns(job) = world.now_ns + POLL_NS + WAKE_UP_NS;
    }
}

static void on_finished(struct pawli_hold *hold)
{
    if (hold->mode == PAWL_MODE_EXCLUSIVE && job_of(hold)->token == 0)
        expect_downgrade(job_of(hold));
    CHECK(job_of(hold)->state == ENDED, "a hold is finished only after its result");
    pawli_list_remove(&job_of(hold)->link);
    /* A removal is given up after the hold's lease, but another hold may have set a longer one. */
    run.may_leave_entries |= job_of(hold)->shares_owner && job_of(hold)->client->was_cut &&
                             !world.settings.has_sessions && is_listed(hold);
    run.n_unfinished--;
}

static void random_id(char id[PAWLI_ID_LEN + 1])
{
    unsigned long long high = sim_u64(&world.rng), low = sim_u64(&world.rng);

    (void)snprintf(id, PAWLI_ID_LEN + 1, "%016llx%016llx", high, low);
}

/* Waits forever for the world's lock, with a new owner. A limit selects a semaphore. */
static struct job *job_new(int client, int limit, int64_t work_ns)
{
    static const struct pawli_hold_events events = { .waiting = on_waiting,
                                                     .acquired = on_acquired,
                                                     .lost = on_lost,
                                                     .release_failed = on_release_failed,
                                                     .released = on_released,
                                                     .finished = on_finished };
    struct job *job = world_alloc(sizeof *job + world.clients[client].store.base.hold_size);

    job->client = &world.clients[client];
    job->work_ns = work_ns;
    job->hold = (struct pawli_hold){ .events = &events,
                                     .name = world.name,
                                     .owner = job->owner,
                                     .mode = limit > 0 ? PAWL_MODE_SEMAPHORE : PAWL_MODE_EXCLUSIVE,
                                     .limit = limit,
                                     .lease_ms = LEASE_MS,
                                     .started_ns = world.now_ns,
                                     .deadline_ns = PAWLI_NEVER };
    random_id(job->owner);
    random_id(job->hold.id);
    pawli_list_init(&job->link);
    return job;
}

static struct job *job_start(struct job *job)
{
    if (job->hold.name == world.name)
        pawli_list_append(&jobs, &job->link);
    run.n_unfinished++;
    assert_int_equal(pawli_ordered_acquire(&job->client->store.base, &job->hold), 0);
    return job;
}

static void on_resumed(struct pawli_admission *waiter, int result, const char *detail)
{
    struct job *job = PAWLI_CONTAINER(waiter, struct job, admission);

    if (result != 0) {
        on_acquired(&job->hold, result, NULL, detail);
        on_finished(&job->hold);
        return;
    }
    assert_int_equal(pawli_admission_enter_store(engine_of(job), waiter), 0);
    assert_int_equal(pawli_ordered_acquire(&job->client->store.base, &job->hold), 0);
}

/* Like job_start(), but through admission control. */
static struct job *job_arrive(struct job *job)
{
    job->admission =
        (struct pawli_admission){ .hold = &job->hold, .may_reenter = true, .resume = on_resumed };
    pawli_list_append(&jobs, &job->link);
    run.n_unfinished++;
    world.n_occurred[DID_DEFER] += pawli_admission_is_full(engine_of(job), &job->hold);
    if (pawli_admission_is_full(engine_of(job), &job->hold))
        assert_int_equal(pawli_admission_defer(engine_of(job), &job->admission), 0);
    else
        on_resumed(&job->admission, 0, NULL);
    return job;
}

static void start(uint64_t seed, struct settings settings)
{
    static const struct pawli_backend backend = { .outage = pawli_ordered_outage,
                                                  .query = pawli_ordered_query };

    world_start(seed, settings);
    for (int i = 0; i < settings.n_clients; i++)
        engines[i] = (struct pawl_client){ .loop = world.loop,
                                           .backend = &backend,
                                           .store = &world.clients[i].store.base };
    world.check = check_step;
    pawli_list_init(&jobs);
    memset(&run, 0, sizeof run);
    run.may_leave_entries = settings.has_late_writes;
}

/* Ends all faults, and lets the jobs finish. */
static void stop(void)
{
    for (int i = 0; i < world.settings.n_clients; i++)
        client_heal(&world.clients[i]);
    for (int i = 0; i < 6000 && run.n_unfinished > 0; i++)
        world_run(100 * MS);
    CHECK(run.n_unfinished == 0, "every hold is finished in the end");
    for (size_t i = 0; i < world.queue_len && !run.may_leave_entries; i++) {
        struct pawli_record record;

        (void)pawli_record_parse(world.queue[i].value, &record);
        CHECK(record.min_hold_end_ms != 0 && record.n_holds == 0, "no entry is left behind");
    }
    world_run(4 * LEASE_MS * MS);
    CHECK(world.queue_len == 0, "the lock is free in the end");
    for (int i = 0; i < world.settings.n_clients; i++) {
        CHECK(engines[i].local_queues.n == 0, "no local queue is left behind");
        pawli_map_destroy(&engines[i].local_queues);
    }
    world_stop();
}

/* ---- Random runs ---- */

/* Leaves the hold to expire, or lets a random client release it by its text. */
static void detach(struct job *job)
{
    struct job *releaser;

    job->state = ENDED;
    run.may_leave_entries = true;
    world.n_occurred[DID_DETACH]++;
    pawli_ordered_detach(&job->client->store.base, &job->hold);
    if (world.settings.has_sessions || one_in(4))
        return;
    releaser = job_new((int)sim_below(&world.rng, world.settings.n_clients), 0, 0);
    memcpy(releaser->owner, job->owner, sizeof job->owner);
    memcpy(releaser->hold.id, job->hold.id, sizeof job->hold.id);
    releaser->hold.min_hold_ms = job->hold.min_hold_ms;
    releaser->state = ENDED;
    releaser->is_by_text = true;
    releaser->token = job->token;
    releaser->valid_until_ns = job->valid_until_ns;
    /* The releasing client counts from the last write before the grant. */
    if (job->min_hold_end_ns != 0)
        releaser->min_hold_end_ns = job->grant.sent_ns + (job->hold.min_hold_ms - 2) * MS;
    pawli_list_append(&jobs, &releaser->link);
    run.n_unfinished++;
    assert_int_equal(pawli_ordered_release_detached(&releaser->client->store.base, &releaser->hold),
                     0);
}

static void start_random_job(int limit, bool has_readers)
{
    int client = (int)sim_below(&world.rng, world.settings.n_clients);
    struct job *job = job_new(client, limit, between(1, one_in(12) ? 9000 : 100) * MS);
    bool has_leases = !world.settings.has_sessions;

    if (has_readers && !one_in(3))
        job->hold.mode = PAWL_MODE_SHARED;
    job->shares_owner = one_in(3);
    if (job->shares_owner)
        (void)snprintf(job->owner, sizeof job->owner, "%032d",
                       (int)between(0, 1) + (has_leases || one_in(8) ? 0 : 2 * client));
    job->hold.try_once = one_in(6);
    if (job->hold.try_once || !one_in(4))
        job->hold.deadline_ns = world.now_ns + between(1000, 8000) * MS;
    if (one_in(4))
        job->hold.lease_ms = LEASE_MS / 3;
    if (one_in(8))
        job->hold.flags = PAWL_NO_RENEW;
    if (has_leases && one_in(12))
        job->hold.min_hold_ms = one_in(3) ? 1500 : 500;
    job->extends = has_leases && one_in(8);
    if (world.seed % 11 < 3 && one_in(8)) /* the other runs check that no entry is left behind */
        job->detach = detach;
    if (one_in(8))
        world_after(between(1, 1000) * MS, &job->work_timer, end_work); /* cancels */
    job_start(job);
}

/* A caller in a crowd, all of which give up at the same age. */
static struct job *impatient_job(int limit, int64_t work_ns, int64_t wait_ns, bool is_canceled)
{
    struct job *job = job_new((int)sim_below(&world.rng, world.settings.n_clients), limit, work_ns);

    if (is_canceled)
        world_after(wait_ns, &job->work_timer, end_work);
    else
        job->hold.deadline_ns = world.now_ns + wait_ns;
    return job;
}

static void add_to_crowd(int limit, bool has_readers)
{
    for (int i = 0; i < 2 * world.settings.n_clients; i++) {
        struct job *job = impatient_job(limit, between(1, 100) * MS, 2000 * MS, one_in(4));

        if (has_readers && one_in(2))
            job->hold.mode = PAWL_MODE_SHARED;
        job_arrive(job);
    }
}

struct query_call {
    struct pawli_query query;
    uint64_t token; /* of the first holder when the call began, or 0 */
};

/* Returns false if the first holder at the start of the query is gone. */
static bool find_first_holder(struct pawli_query *query, struct pawli_record *ret_record)
{
    return find_entry(PAWLI_CONTAINER(query, struct query_call, query)->token, ret_record) != NULL;
}

static void on_revoked(struct pawli_query *query, int result, const char *detail)
{
    struct pawli_record record;

    (void)detail;
    world.n_occurred[DID_REVOKE] += result == 0;
    if (!pawli_is_error(result) && find_first_holder(query, &record))
        CHECK(result == 0 && record.revoked, "a confirmed revoke has taken effect");
}

static void on_inspected(struct pawli_query *query, int result, const char *detail)
{
    struct pawli_record record;

    (void)detail;
    world.n_occurred[DID_INSPECT] += result == 0;
    if (!pawli_is_error(result) && find_first_holder(query, &record))
        CHECK(result == 0 && strcmp(query->info->holders[0]->owner, record.owner) == 0,
              "inspect shows the holder");
    pawl_lock_info_free(query->info);
}

static void start_query(struct client *client, enum pawli_query_kind kind,
                        void (*done)(struct pawli_query *query, int result, const char *detail))
{
    struct query_call *call = world_alloc(sizeof *call);

    call->query = (struct pawli_query){ .kind = kind, .name = world.name, .done = done };
    call->token = world.queue_len > 0 ? (uint64_t)world.queue[0].created : 0;
    assert_int_equal(pawli_ordered_query(&client->store.base, &call->query), 0);
}

static void revoke_holders(struct client *client)
{
    start_query(client, PAWLI_QUERY_REVOKE, on_revoked);
}

static void freeze(int64_t duration_ns)
{
    world_freeze(duration_ns);
    world_run(between(1, 300) * MS);
    client_heal(&world.clients[0]); /* its session may have expired */
}

/* An undisturbed run checks that waiters keep their places, so it has only partitions. */
static void inject_fault(bool may_disturb_all)
{
    struct client *client = &world.clients[sim_below(&world.rng, world.settings.n_clients)];

    FOR_EACH (struct job, job, &jobs, link) {
        if (job->state == HOLDING && one_in(2))
            client = job->client;
    }
    if (may_disturb_all && one_in(4))
        revoke_holders(client);
    else if (may_disturb_all && one_in(8))
        freeze(between(100, 2 * LEASE_MS) * MS);
    else if (client->cut_ns != 0)
        client_heal(client);
    else if (client != world.clients && one_in(2))
        client_cut(client);
}

/* Varies the `base` settings with the seed. */
static struct settings settings_for(struct settings base, uint64_t seed)
{
    base.n_clients = 2 + (int)(seed % 5);
    base.delay_max_ns = (seed % 7 < 3 ? 2 : 30) * MS;
    base.has_late_writes = !base.has_sessions && base.loss_ppm > 0 && seed % 2 == 1;
    base.shares_leases = !base.has_sessions && !base.skips_waiters && seed % 4 >= 2;
    base.anchor_depth = !base.has_sessions && !base.skips_waiters && seed % 5 != 0;
    base.has_no_watches = base.skips_waiters;
    base.notifies = base.skips_waiters && seed % 4 >= 2;
    return base;
}

#define DEFAULT_SEEDS 60

static void check_coverage(struct settings base, const int64_t n_occurred[N_OCCURRENCES])
{
    bool has_leases = !base.has_sessions, is_lossy = base.loss_ppm > 0;
    const struct {
        const char *name;
        bool is_supported;
    } expected[N_OCCURRENCES] = {
        [DID_EXCLUSIVE] = { "exclusive lock", true },
        [DID_SHARED] = { "shared lock", true },
        [DID_SEMAPHORE] = { "semaphore", true },
        [DID_REENTRY] = { "re-entry", true },
        [DID_FIXED_LEASE] = { "lock without renewal", true },
        [DID_BUSY_TRY] = { "try of a busy lock", true },
        [DID_TIME_OUT] = { "wait that timed out", true },
        [DID_CANCEL] = { "canceled wait", true },
        [DID_DEFER] = { "wait inside the client", true },
        [DID_RENEW] = { "renewal", true },
        [DID_RELEASE] = { "release", true },
        [DID_DETACH] = { "detach", true },
        [DID_INSPECT] = { "inspect", true },
        [DID_PARTITION] = { "partition", true },
        [DID_EXTEND] = { "extend", has_leases },
        [DID_MIN_HOLD] = { "release within a minimum hold time", has_leases },
        [DID_RELEASE_BY_TEXT] = { "release by text", has_leases },
        [DID_EXPIRE_SESSION] = { "expired session", !has_leases },
        [DID_REVOKE] = { "revoke", is_lossy },
        [DID_FREEZE] = { "freeze", is_lossy },
        [DID_LOSE_REQUEST] = { "lost request", is_lossy },
        [DID_LOSE_REPLY] = { "lost reply", is_lossy },
        [DID_WRITE_LATE] = { "late write", is_lossy && has_leases },
        [DID_OMIT_HOLDERS] = { "list without its first holders", has_leases },
    };

    for (int i = 0; i < N_OCCURRENCES; i++)
        if (expected[i].is_supported && n_occurred[i] == 0)
            fail_msg("never occurred: %s", expected[i].name);
}

static void run_seeds(struct settings base)
{
    const char *first = getenv("PAWL_SIM_FIRST_SEED");
    uint64_t seed = first != NULL ? strtoull(first, NULL, 10) : 0;
    uint64_t n_seeds = seed_count(DEFAULT_SEEDS);
    uint64_t end = seed + n_seeds;
    int n_grants = 0, n_losses = 0;
    int64_t n_reused_leases = 0, n_skipped_alive = 0, n_spared_dead = 0;
    int64_t n_occurred[N_OCCURRENCES] = { 0 };

    for (; seed < end; seed++) {
        start(seed, settings_for(base, seed));
        int limit = seed % 3 == 0 ? (int)between(1, 4) : 0;
        for (int i = 0; i < 80; i++) {
            start_random_job(limit, seed % 3 == 1);
            if (seed % 23 == 0)
                add_to_crowd(limit, seed % 3 == 1);
            if (one_in(8))
                inject_fault(base.loss_ppm > 0);
            if (one_in(16))
                start_query(world.clients, PAWLI_QUERY_INSPECT, on_inspected);
            if (!one_in(2))
                world_run(between(1, one_in(10) ? 4000 : 300) * MS);
        }
        stop();
        n_grants += run.n_grants;
        n_losses += run.n_losses;
        n_reused_leases += world.n_reused_leases;
        n_skipped_alive += world.n_skipped_alive;
        n_spared_dead += world.n_spared_dead;
        for (int i = 0; i < N_OCCURRENCES; i++)
            n_occurred[i] += world.n_occurred[i];
    }
    print_message("%d grants, %d losses\n", n_grants, n_losses);
    /* The remaining checks show that the seeds have reached the rare cases. A replay of a few seeds
     * need not reach them. */
    if (n_seeds < DEFAULT_SEEDS)
        return;
    check_coverage(base, n_occurred);
    assert_true(n_grants > 500 && n_losses > 0);
    assert_true(base.has_sessions || base.skips_waiters || n_reused_leases > 100);
    assert_true(base.lie_ppm == 0 || (n_skipped_alive > 0 && n_spared_dead > 0));
}

static void leases_with_partitions(void **state)
{
    (void)state;
    run_seeds((struct settings){ 0 });
}

static void leases_with_lost_and_late_messages(void **state)
{
    (void)state;
    run_seeds((struct settings){ .loss_ppm = 40000 });
}

static void sessions_with_partitions(void **state)
{
    (void)state;
    run_seeds((struct settings){ .has_sessions = true });
}

static void sessions_with_lost_messages(void **state)
{
    (void)state;
    run_seeds((struct settings){ .has_sessions = true, .loss_ppm = 40000 });
}

static void skipping_with_wrong_liveness_checks(void **state)
{
    (void)state;
    run_seeds((struct settings){ .skips_waiters = true, .lie_ppm = 300000 });
}

static void skipping_with_wrong_liveness_checks_and_lost_messages(void **state)
{
    (void)state;
    run_seeds((struct settings){ .skips_waiters = true, .lie_ppm = 300000, .loss_ppm = 40000 });
}

/* ---- Scenarios ---- */

static void crashed_waiter_does_not_block_free_permits(void **state)
{
    (void)state;
    for (int variant = 0; variant < 4; variant++) {
        int n_between = variant < 2 ? 0 : 40; /* then the last waiter is far from the front */

        start(0, (struct settings){ variant % 2, .n_clients = 3, .delay_max_ns = MS });
        for (int i = 0; i < 4 + n_between; i++) {
            job_start(job_new(0, 4, i < 4 ? 1000 * MS : MS));
            world_run(5 * MS);
        }
        job_start(job_new(1, 4, MS));
        world_run(100 * MS);
        client_cut(&world.clients[1]);
        struct job *last = job_start(job_new(2, 4, MS));
        world_run(1500 * MS);
        CHECK(last->token != 0, "free permits are granted at once");
        stop();
    }
}

/* An exclusive job that works for 3 s. With NULL, it has a new owner. */
static struct job *job_of_owner(int client, const struct job *same_owner)
{
    struct job *job = job_new(client, 0, 3000 * MS);

    if (same_owner != NULL)
        memcpy(job->owner, same_owner->owner, sizeof job->owner);
    job->shares_owner = same_owner != NULL;
    return job;
}

/* Starts such a job, and lets it reach the store. */
static struct job *enqueue(int client, const struct job *same_owner)
{
    struct job *job = job_of_owner(client, same_owner);

    job_start(job);
    world_run(20 * MS);
    return job;
}

static void start_skipping(int n_clients)
{
    start(0, (struct settings){ .n_clients = n_clients,
                                .delay_max_ns = MS,
                                .has_no_watches = true,
                                .skips_waiters = true });
}

static void waiter_behind_a_skipped_one_gets_the_lock_at_once(void **state)
{
    (void)state;
    start_skipping(3);
    struct job *holder = enqueue(0, NULL);
    (void)enqueue(1, NULL);
    struct job *next = enqueue(2, NULL);
    client_cut(&world.clients[1]);
    release(holder, 0);
    world_run(200 * MS);
    assert_true(next->state == HOLDING);
    stop();
}

/* The client's cached queue still has the skipped waiter, right behind the permit that it frees. */
static void waiter_that_was_skipped_by_mistake_queues_again(void **state)
{
    struct job *queued[5];

    (void)state;
    start_skipping(2);
    for (int i = 0; i < 5; i++) {
        queued[i] = job_start(job_new(i == 1 || i == 2, 2, 3000 * MS));
        world_run(10 * MS);
    }
    struct job *skipped = queued[2];
    world.settings.lie_ppm = 1000000;
    release(queued[0], 0);
    while (!skipped->client->was_skipped)
        world_run(1);
    world.settings.lie_ppm = 0;
    release(queued[1], 0);
    stop();
    assert_int_equal(run.n_grants, 5);
}

/* With leases, an owner's entries all have the same key. */
static void late_event_does_not_hide_the_owners_next_entry(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.clients[1].event_delay_ns = 400 * MS;
    struct job *first = enqueue(0, NULL);
    struct job *canceled = enqueue(1, NULL);
    release(first, 0);
    world_run(20 * MS);
    struct job *second = enqueue(0, first);
    struct job *waiter = enqueue(1, NULL);
    end_work(&canceled->work_timer);
    world_run(1000 * MS);
    assert_true(second->state == HOLDING && waiter->state == ACQUIRING);
    stop();
}

static void short_wait_gets_a_permit_whose_release_its_client_has_not_seen(void **state)
{
    (void)state;
    for (int variant = 0; variant < 3; variant++) {
        start(0, (struct settings){ .has_sessions = variant == 1,
                                    .has_no_watches = variant == 2,
                                    .n_clients = 2,
                                    .delay_max_ns = MS });
        world.clients[1].event_delay_ns = 400 * MS;
        struct job *holders[] = { job_start(job_new(0, 2, 3000 * MS)),
                                  job_start(job_new(0, 2, 3000 * MS)) };
        world_run(20 * MS);
        struct job *waiter = job_start(job_new(1, 2, 3000 * MS));
        world_run(20 * MS);
        release(holders[0], 0);
        release(holders[1], 0);
        world_run(5 * MS);
        assert_true(world.queue_len == 1 && waiter->state == ACQUIRING);

        struct job *hasty = job_new(1, 2, 3000 * MS);
        hasty->hold.deadline_ns = world.now_ns + MS;
        hasty->hold.attempt_until_ns = world.now_ns + 1000 * MS;
        job_start(hasty);
        world_run(500 * MS);
        assert_true(hasty->state == HOLDING);
        stop();
    }
}

static void acquires_of_one_loop_iteration_keep_their_order(void **state)
{
    enum { N_CALLERS = 8 };
    struct job *callers[N_CALLERS];

    (void)state;
    start(0, (struct settings){ .has_sessions = true, .n_clients = 1, .delay_max_ns = MS });
    for (int i = 0; i < N_CALLERS; i++)
        callers[i] = job_start(job_new(0, 0, 3000 * MS));
    for (int i = 0; i < N_CALLERS; i++) {
        world_run(20 * MS);
        assert_true(callers[i]->state == HOLDING);
        release(callers[i], 0);
    }
    stop();
}

/* The reply to the list still shows the canceled waiter, after the watch has reported it gone. */
static void list_does_not_bring_back_an_entry_that_was_deleted_meanwhile(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    struct job *holder = enqueue(0, NULL);
    struct job *first = enqueue(1, NULL);
    struct job *canceled = enqueue(0, NULL);
    struct job *second = enqueue(1, NULL);
    world_run(1200 * MS); /* the cached queue gets too old, so the handoff needs a list */
    world.clients[1].reply_delay_ns = 100 * MS;
    release(holder, 0);
    world_run(20 * MS);
    end_work(&canceled->work_timer);
    world.clients[1].reply_delay_ns = 0;
    world_run(200 * MS);
    assert_true(first->state == HOLDING);
    release(first, 0);
    world_run(100 * MS);
    assert_true(second->state == HOLDING);
    stop();
}

/* The session is long, so that the handoff needs no renewal, which would also find the deletion. */
static void waiter_whose_entry_was_deleted_queues_again(void **state)
{
    (void)state;
    start(0, (struct settings){
                 .has_sessions = true, .session_ms = 30000, .n_clients = 2, .delay_max_ns = MS });
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = job_of_owner(1, NULL);
    waiter->hold.lease_ms = 30000;
    job_start(waiter);
    world_run(1200 * MS);
    world_delete(&world.queue[1]);
    release(holder, 0);
    world_run(100 * MS);
    assert_true(waiter->state == HOLDING);
    stop();
}

static void renewal_after_a_loss_does_not_use_the_owners_next_entry(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.check = NULL; /* the deletion takes the lock without notice */
    struct job *old = enqueue(0, NULL);
    world_delete(&world.queue[0]);
    (void)enqueue(1, old);
    world_run(2500 * MS);
    assert_true(old->state == ENDED && !old->was_renewed);
    stop();
}

static void handoff_after_a_long_wait_has_the_full_lease(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = job_start(job_new(1, 0, 20000 * MS));
    world_run(1500 * MS);
    release(holder, 0);
    while (waiter->state == ACQUIRING)
        world_run(1);
    assert_true(waiter->valid_until_ns - world.now_ns > (LEASE_MS - 100) * MS);
    client_cut(waiter->client);
    world_run(2 * LEASE_MS * MS);
    assert_true(waiter->token != 0 && !waiter->was_renewed);
    stop();
}

static void do_nothing(struct pawli_timer *timer)
{
    (void)timer;
}

/* world_run() would go on until the next timer. */
static void run_until(int64_t end_ns)
{
    static struct pawli_timer timer;

    world_after(end_ns - world.now_ns, &timer, do_nothing);
    while (pawli_timer_is_set(&timer))
        world_run(1);
}

static void wait_timeout_does_not_interrupt_the_write_after_a_handoff(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = job_new(1, 0, 20000 * MS);
    waiter->hold.deadline_ns = world.now_ns + 800 * MS;
    waiter->hold.attempt_until_ns = world.now_ns + 5000 * MS;
    job_start(waiter);
    run_until(waiter->hold.deadline_ns - 150 * MS);
    world.settings.service_ns = 100 * MS;
    release(holder, 0);
    while (waiter->state == ACQUIRING)
        world_run(1);
    assert_true(waiter->state == HOLDING && world.now_ns > waiter->hold.deadline_ns);
    stop();
}

static void waiters_that_time_out_together_share_a_recent_reply(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    (void)enqueue(0, NULL);
    int64_t deadline_ns = world.now_ns + 700 * MS;
    for (int i = 0; i < 8; i++) {
        struct job *waiter = job_new(1, 0, 20000 * MS);

        waiter->hold.deadline_ns = deadline_ns;
        job_start(waiter);
    }
    run_until(deadline_ns - 600 * MS);
    int64_t replied_ns = world.clients[1].store.replied_ns;
    run_until(deadline_ns - 300 * MS);
    assert_int_equal(world.clients[1].store.replied_ns, replied_ns);
    run_until(deadline_ns - MS); /* by now that reply is too old */
    assert_true(world.clients[1].store.replied_ns > replied_ns);
    stop();
}

static void lone_waiter_checks_the_store_despite_a_recent_reply(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    (void)enqueue(0, NULL);
    int64_t deadline_ns = world.now_ns + 700 * MS;
    struct job *waiter = job_new(1, 0, 20000 * MS);

    waiter->hold.deadline_ns = deadline_ns;
    job_start(waiter);
    run_until(deadline_ns - 600 * MS);
    int64_t replied_ns = world.clients[1].store.replied_ns;
    run_until(deadline_ns - 300 * MS);
    assert_true(world.clients[1].store.replied_ns > replied_ns);
    stop();
}

static void minimum_hold_is_confirmed_after_a_lost_reply_only_if_it_is_stored(void **state)
{
    (void)state;
    for (int is_deleted = 0; is_deleted < 2; is_deleted++) {
        start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
        struct job *job = enqueue(0, NULL);
        job->hold.min_hold_ms = 10000;
        job->client->reply_delay_ns = 300 * MS;
        release(job, 0);
        world_run(100 * MS);
        client_cut(job->client);
        if (is_deleted)
            world_delete(&world.queue[0]);
        world_run(300 * MS);
        client_heal(job->client);
        world_run(2000 * MS);
        assert_true(job->release_has_failed && run.n_unfinished == 0);
        assert_int_equal(job->release_result, is_deleted ? PAWL_ENOTHELD : 0);
        stop();
    }
}

/* The engine releases a grant without its minimum hold time if the application never got it. */
static void release_without_a_minimum_hold_takes_back_only_its_own(void **state)
{
    (void)state;
    for (int64_t outer_ms = 0; outer_ms <= 2 * LEASE_MS; outer_ms += 2 * LEASE_MS) {
        start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
        struct job *outer = enqueue(0, NULL);
        struct job *unused = enqueue(0, outer);
        outer->hold.min_hold_ms = outer_ms;
        unused->hold.min_hold_ms = 100 * LEASE_MS;
        world_run((LEASE_MS / 3 + 500) * MS); /* one renewal */
        assert_true(world.queue[0].remaining_ms > 99 * LEASE_MS);
        release(outer, 0);
        unused->hold.min_hold_ms = 0;
        release(unused, 0);
        world_run(LEASE_MS * MS);
        assert_int_equal(world.queue_len, outer_ms > 0);
        world_run(LEASE_MS * MS);
        assert_int_equal(world.queue_len, 0);
        stop();
    }
}

static void wait_that_times_out_during_the_owners_minimum_hold_is_finished(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
    struct job *first = job_new(0, 0, MS);
    first->hold.min_hold_ms = 3000;
    job_start(first);
    world_run(100 * MS);
    struct job *second = job_of_owner(0, first);
    second->hold.deadline_ns = world.now_ns + 1000 * MS;
    job_start(second);
    world_run(1100 * MS);
    assert_int_equal(second->result, PAWL_EBUSY);
    assert_int_equal(run.n_unfinished, 0);
    stop();
}

/* The waiter's entry expires during the freeze, and the event that wakes it arrives afterwards. */
/* The client is paused just after its second waiter has queued, and may be cut off meanwhile. */
static void new_waiter_is_told_to_wait_only_after_a_recent_reply(void **state)
{
    (void)state;
    for (int is_cut = 0; is_cut < 2; is_cut++) {
        start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
        (void)enqueue(0, NULL);
        struct client *client = enqueue(1, NULL)->client;
        struct job *waiter = job_start(job_new(1, 0, MS));
        while (client->store.n_waiters < 2)
            world_run(1);
        if (is_cut)
            client_cut(client);
        world.now_ns += 2 * PAWLI_STALLED_NS;
        world_run(20 * MS);
        assert_int_equal(waiter->queued_ns == 0, is_cut);
        stop();
    }
}

static void frozen_waiter_is_not_granted_an_expired_entry(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.clients[1].event_delay_ns = 100 * MS;
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = enqueue(1, NULL);
    uint64_t expired_token = (uint64_t)world.queue[1].created;
    release(holder, 0);
    world_run(20 * MS);
    world_freeze(2 * LEASE_MS * MS);
    world_run(500 * MS);
    assert_true(waiter->state == HOLDING && waiter->token > expired_token);
    stop();
}

static void writes_that_prove_no_lease_are_repeated_slowly(void **state)
{
    (void)state;
    start(0, (struct settings){ .has_sessions = true, .n_clients = 1, .delay_max_ns = MS });
    world.check = NULL; /* the job is at the front, but cannot be granted */
    world.clients[0].gets_no_ttl = true;
    struct job *job = enqueue(0, NULL);
    world_run(1000 * MS);
    assert_true(job->state == ACQUIRING);
    assert_in_range(world.n_requests, 2, 100);
    world.clients[0].gets_no_ttl = false;
    world_run(1000 * MS);
    assert_true(job->state == HOLDING);
    stop();
}

/* The reply to the first job's CREATE is older than the hold that the other client detaches. */
static void detached_hold_is_released_while_an_older_reply_is_on_its_way(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.check = NULL; /* these replies are too slow for a prompt grant */
    world.clients[0].reply_delay_ns = 300 * MS;
    struct job *first = enqueue(0, NULL);
    struct job *detached = enqueue(1, first);
    first->shares_owner = true;
    assert_true(first->state == ACQUIRING && detached->state == HOLDING);
    detached->state = ENDED;
    pawli_ordered_detach(&detached->client->store.base, &detached->hold);

    struct job *releaser = job_of_owner(0, first);
    releaser->state = ENDED;
    memcpy(releaser->hold.id, detached->hold.id, sizeof releaser->hold.id);
    run.n_unfinished++;
    assert_int_equal(pawli_ordered_release_detached(&releaser->client->store.base, &releaser->hold),
                     0);
    world_run(1500 * MS);
    assert_int_equal(releaser->release_result, PAWL_STILL_HELD);
    assert_false(is_listed(&detached->hold));
    stop();
}

/* The timeouts fall into every phase of the retries. */
static void wait_reports_the_error_of_a_store_that_serves_only_reads(void **state)
{
    (void)state;
    for (int64_t wait_ms = 1000; wait_ms < 3000; wait_ms += 20) {
        start(0, (struct settings){ .n_clients = 1, .delay_max_ns = 100 * MS });
        world.clients[0].write_error = PAWL_ENOSPACE;
        struct job *job = job_new(0, 0, MS);
        job->hold.deadline_ns = world.now_ns + wait_ms * MS;
        job_start(job);
        stop();
        assert_int_equal(run.last_result, PAWL_ENOSPACE);
    }
}

static void entry_revoked_before_its_grant_does_not_block_the_lock(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.clients[1].event_delay_ns = 100 * MS;
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = job_new(1, 0, 3000 * MS);
    waiter->hold.flags = PAWL_NO_RENEW; /* its write finds the revocation */
    job_start(waiter);
    world_run(20 * MS);
    release(holder, 0);
    world_run(20 * MS);
    revoke_holders(holder->client);
    world_run(300 * MS);
    assert_true(waiter->state == HOLDING);
    stop();
}

/* Behind the other waiter of its client, the re-entry gets its owner's entry without a list. */
static void reentry_from_another_client_inherits_the_maximum_hold(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    struct job *outer = job_new(0, 0, 3000 * MS);
    outer->hold.max_lifetime_ms = 10000;
    job_start(outer);
    world_run(2000 * MS);
    (void)enqueue(1, NULL);
    struct job *inner = job_of_owner(1, outer);
    inner->hold.max_lifetime_ms = 10000;
    job_start(inner);
    world_run(100 * MS);
    assert_true(inner->state == HOLDING);
    assert_in_range(inner->grant.hard_deadline_ms, 7500, 8000);
    stop();
}

static void deleted_shared_entry_does_not_refuse_its_owners_write_lock(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
    world.check = NULL; /* the deletion takes the lock without notice */
    struct job *reader = job_new(0, 0, 3000 * MS);
    reader->hold.mode = PAWL_MODE_SHARED;
    job_start(reader);
    world_run(20 * MS);
    world_delete(&world.queue[0]);
    struct job *writer = enqueue(0, reader);
    assert_true(writer->state == HOLDING && reader->state == ENDED);
    stop();
}

/* The owner's waiter keeps a copy of the closed entry, and has not polled it again yet. */
static void try_succeeds_as_soon_as_the_owners_minimum_hold_is_revoked(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
    struct job *first = job_new(0, 0, MS);
    first->hold.min_hold_ms = 3000;
    job_start(first);
    world_run(100 * MS);
    (void)enqueue(0, first);
    revoke_holders(first->client);
    world_run(20 * MS);
    struct job *try = job_of_owner(0, first);
    try->hold.try_once = true;
    job_start(try);
    world_run(20 * MS);
    assert_true(try->state == HOLDING);
    stop();
}

static void entry_that_ends_but_stays_queued_blocks_its_own_clients_waiter(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS, .has_no_watches = true });
    struct job *holder = enqueue(0, NULL);
    struct job *waiter = enqueue(0, NULL);
    world.checked_entry = world.queue[0].created;
    release(holder, 0);
    world_run(1000 * MS);
    assert_true(holder->release_result == 0 && waiter->state == ACQUIRING);

    struct job *try = job_new(0, 0, MS);
    try->hold.try_once = true;
    job_start(try);
    world_run(20 * MS);
    assert_true(try->result == PAWL_EBUSY && try->has_detail);

    world_delete(&world.queue[0]);
    world_run(200 * MS);
    assert_true(waiter->state == HOLDING);
    stop();
}

/* Gives the client a new shared lease. The lock must be free. */
static void start_shared_lease(int client)
{
    job_start(job_new(client, 0, MS));
    while (run.n_unfinished > 0)
        world_run(1);
}

/* Returns at the grant, while the shared leases still take entries. */
static struct job *acquire_now(struct job *job)
{
    job_start(job);
    while (job->state == ACQUIRING)
        world_run(1);
    assert_true(job->state == HOLDING);
    return job;
}

/* Lets every lease run out. check_step() fails if a lock ends before its holder's deadline. */
static void cut_all_and_stop(void)
{
    for (int i = 0; i < world.settings.n_clients; i++)
        client_cut(&world.clients[i]);
    world_run(2 * LEASE_MS * MS);
    stop();
}

static void shared_lease_promises_only_its_rest_and_takes_entries_briefly(void **state)
{
    (void)state;
    for (int64_t age_ms = 0; age_ms < LEASE_MS / 2; age_ms += 50) {
        start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS, .shares_leases = true });
        start_shared_lease(0);
        world_run(age_ms * MS);
        struct job *job = acquire_now(job_new(0, 0, 20000 * MS));
        assert_in_range(job->grant.ttl_ms, LEASE_MS - LEASE_MS / 30, LEASE_MS);
        assert_int_equal(world.n_reused_leases, age_ms < LEASE_MS / 30);
        cut_all_and_stop();
    }
}

static void reentry_does_not_move_a_lock_to_an_older_shared_lease(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS, .shares_leases = true });
    start_shared_lease(1);
    world_run(150 * MS);
    struct job *outer = acquire_now(job_new(0, 0, 20000 * MS));
    (void)acquire_now(job_of_owner(1, outer));
    assert_true(world.n_reused_leases > 0);
    cut_all_and_stop();
}

static void acquire_again_for_long(struct job *released)
{
    struct job *next = job_of_owner(0, released);

    next->work_ns = 20000 * MS;
    job_start(next);
}

/* The second client's copy is of an entry that the first has since replaced, on the same lease. */
static void reentry_does_not_shorten_the_next_entry_on_the_same_lease(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS, .shares_leases = true });
    struct job *first = job_new(0, 0, 10 * MS);
    first->after_release = acquire_again_for_long;
    struct job *inner = job_of_owner(1, acquire_now(first));
    inner->hold.lease_ms = LEASE_MS / 3;
    inner->client->reply_delay_ns = 40 * MS;
    (void)acquire_now(inner);
    assert_true(run.n_grants == 3 && inner->token > first->token && world.n_reused_leases > 0);
    cut_all_and_stop();
}

static void shared_lease_from_before_a_freeze_is_not_reused(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS, .shares_leases = true });
    start_shared_lease(0);
    world_freeze(LEASE_MS * MS / 2);
    (void)acquire_now(job_new(0, 0, 20000 * MS));
    cut_all_and_stop();
}

static struct job *new_sharer(int client, int limit, int64_t work_ns)
{
    struct job *job = job_new(client, limit, work_ns);

    if (limit == 0)
        job->hold.mode = PAWL_MODE_SHARED;
    return job;
}

static void list_of_many_holders_begins_near_its_end(void **state)
{
    (void)state;
    for (int limit = 0; limit <= 40; limit += 40) {
        start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS, .anchor_depth = 2 });
        for (int i = 0; i < 40; i++) {
            int64_t n_listed = world.n_listed_entries;

            (void)acquire_now(new_sharer(0, limit, 1000 * MS));
            if (i + 1 != limit) /* the list for the last permit is complete */
                assert_in_range(world.n_listed_entries - n_listed, 1, 5);
        }
        struct job *extra = job_start(new_sharer(0, limit, 1000 * MS));
        world_run(50 * MS);
        assert_true(extra->state == (limit == 0 ? HOLDING : ACQUIRING));
        stop();
    }
}

/* A store that was restored from a backup can have other entries at and before that revision. */
static void short_list_is_discarded_unless_it_begins_at_the_anchor(void **state)
{
    const struct pawli_anchor anchor = { .created = 7, .key = "a" };
    const struct pawli_entry firsts[] = {
        { .created = 7, .key = "a", .mode = PAWL_MODE_SHARED },
        { .created = 7, .key = "b", .mode = PAWL_MODE_SHARED },
        { .created = 8, .key = "a", .mode = PAWL_MODE_SHARED },
    };

    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS, .anchor_depth = 2 });
    for (size_t i = 0; i < 3; i++) {
        struct pawli_ordered_request reply = { .name = world.name,
                                               .list_from = 7,
                                               .entries = &firsts[i],
                                               .n_entries = 1,
                                               .n_omitted = 9 };

        assert_int_equal(pawli_anchor_accept_list(&world.clients->store, &anchor, &reply), i == 0);
    }
    stop();
}

static void queue_again(struct job *job)
{
    struct job *next;

    if (run.n_grants > 400)
        return;
    next = job_new((int)(job->client - world.clients), job->hold.limit, job->work_ns);
    next->hold.lease_ms = job->hold.lease_ms;
    next->after_release = queue_again;
    job_start(next);
}

static void check_cost_per_grant(bool has_sessions, int n_clients, int n_waiters, int limit)
{
    start(0, (struct settings){ has_sessions, .n_clients = n_clients, .delay_max_ns = MS / 4 });
    world.check = NULL;
    for (int i = 0; i < n_waiters; i++) {
        struct job *job = job_new(i % n_clients, limit, 2 * MS);

        job->after_release = queue_again;
        job_start(job);
    }
    while (run.n_unfinished > 0)
        world_run(10 * MS);
    print_message("%s, %d clients, %d waiters, limit %d: %.1f requests, %.1f events and %.0f "
                  "listed entries per grant\n",
                  has_sessions ? "sessions" : "leases", n_clients, n_waiters, limit,
                  (double)world.n_requests / run.n_grants, (double)world.n_events / run.n_grants,
                  (double)world.n_listed_entries / run.n_grants);
    CHECK(world.n_requests <= 6 * run.n_grants, "a grant takes at most six requests");
    CHECK(world.n_events <= 6 * run.n_grants, "a release wakes only a few clients");
    CHECK(n_clients > 4 || world.n_listed_entries <= 30 * run.n_grants, "waiters share a list");
    stop();
}

static void cost_of_a_grant_does_not_grow_with_the_queue(void **state)
{
    (void)state;
    for (int variant = 0; variant < 4; variant++)
        for (int n_waiters = 10; n_waiters <= 100; n_waiters *= 10)
            check_cost_per_grant(variant % 2, 4, n_waiters, variant < 2 ? 0 : 4);
    check_cost_per_grant(false, CLIENTS_MAX, CLIENTS_MAX, 0);
    check_cost_per_grant(true, CLIENTS_MAX, CLIENTS_MAX, 0);
}

static struct job *start_on_a_free_name(struct pawli_name **ret_name)
{
    struct job *job = job_new(0, 0, MS);

    assert_int_equal(pawli_name_new(NULL, job->owner, PAWLI_ID_LEN, ret_name), 0);
    job->hold.name = *ret_name;
    job->hold.deadline_ns = world.now_ns + 5000 * MS;
    return job_start(job);
}

/* The server can grant and release 250 locks per second, and is asked for 1,000. */
static void overload_loses_no_lock_and_ends_with_the_burst(void **state)
{
    enum { COUNT = 15000 };
    static struct pawli_name *names[COUNT + 1];

    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = 10 * MS, .service_ns = 2 * MS });
    struct job *holder = job_start(job_new(0, 0, 30000 * MS));
    for (int i = 0; i < COUNT; i++) {
        (void)start_on_a_free_name(&names[i]);
        for (int64_t next_ns = holder->hold.started_ns + (i + 1) * MS; world.now_ns < next_ns;)
            world_run(1);
    }
    world_run(1000 * MS); /* until then, a new acquire has the same chance as those of the burst */
    struct job *after = start_on_a_free_name(&names[COUNT]);
    world_run(1000 * MS);
    CHECK(after->token != 0, "grants resume within 2 s");
    CHECK(run.n_grants > COUNT / 5, "the server's capacity goes into grants");
    stop();
    CHECK(run.n_losses == 0, "no held lock is lost");
    CHECK(run.n_overloaded > COUNT / 2, "excess acquires get a retryable error");
    CHECK(world.n_requests < 2 * (COUNT - run.n_overloaded) + 100, "expired acquires are not sent");
    for (int i = 0; i <= COUNT; i++)
        pawli_name_unref(names[i]);
}

struct sale {
    int n_clients, limit, load;
    bool is_canceled;
};

#define SALE_WORK_NS (10 * MS)
#define SALE_WAIT_NS (2500 * MS)
#define SALE_LEASE_MS 15000 /* six times the wait timeout, as with the defaults */

/* Returns the number of grants meanwhile. */
static int run_sale(const struct sale *sale, int64_t interval_ns, int64_t duration_ns)
{
    int n_grants = run.n_grants;

    for (int64_t end_ns = world.now_ns + duration_ns; world.now_ns < end_ns;) {
        struct job *job = impatient_job(sale->limit, SALE_WORK_NS, SALE_WAIT_NS, sale->is_canceled);

        job->hold.lease_ms = SALE_LEASE_MS;
        job_arrive(job);
        run_until(world.now_ns + between(1, 2 * interval_ns));
    }
    return run.n_grants - n_grants;
}

/* The time per grant, with four callers per client who never give up. */
static int64_t time_per_grant_ns(struct settings settings, int limit)
{
    start(0, settings);
    world.check = NULL;
    for (int i = 0; i < 4 * settings.n_clients; i++) {
        struct job *job = job_new(i % settings.n_clients, limit, SALE_WORK_NS);

        job->hold.lease_ms = SALE_LEASE_MS;
        job->after_release = queue_again;
        job_start(job);
    }
    world_run(SALE_WAIT_NS);
    int n_grants = run.n_grants;
    run.n_grants = INT_MAX / 2; /* ends queue_again() */
    stop();
    return SALE_WAIT_NS / n_grants;
}

static void check_sale(const struct sale *sale, bool has_sessions)
{
    struct settings settings = { has_sessions, .n_clients = sale->n_clients,
                                 .session_ms = SALE_LEASE_MS, .delay_max_ns = 8 * MS };
    int64_t grant_ns = time_per_grant_ns(settings, sale->limit);

    start(0, settings);
    world.check = NULL; /* too slow for so many jobs */
    (void)run_sale(sale, grant_ns / sale->load, 3 * SALE_WAIT_NS);
    struct job *patient = job_arrive(job_new(0, sale->limit, SALE_WORK_NS));
    int n_grants = run_sale(sale, grant_ns / sale->load, 3 * SALE_WAIT_NS);
    double share = (double)(n_grants * grant_ns) / (3 * SALE_WAIT_NS);

    print_message("%d clients, limit %d, load %d: %.2f of the capacity\n", sale->n_clients,
                  sale->limit, sale->load, share);
    CHECK(share >= 0.85, "an overloaded lock serves at its capacity");
    CHECK(patient->token != 0, "a patient waiter is served while impatient ones keep arriving");
    world_run(SALE_WAIT_NS + 100 * MS);
    CHECK(run.n_unfinished == 0, "the crowd is gone after one wait timeout");
    CHECK(run.n_errors == 0 && run.n_losses == 0, "callers that are not served get no error");
    stop();
}

static void overloaded_lock_keeps_serving(void **state)
{
    static const struct sale sales[] = {
        { .n_clients = 1, .load = 10 },
        { .n_clients = 4, .load = 2 },
        { .n_clients = 4, .load = 10, .is_canceled = true },
        { .n_clients = 4, .load = 10, .limit = 2 },
        { .n_clients = 20, .load = 2, .is_canceled = true },
        { .n_clients = 20, .load = 10 },
    };

    (void)state;
    for (size_t i = 0; i < sizeof sales / sizeof *sales; i++)
        check_sale(&sales[i], i % 2 == 1);
}

static void timeouts_that_are_errors_keep_the_stores_queue_short(void **state)
{
    int n_in_store = 0;

    (void)state;
    start(0, (struct settings){ .n_clients = 1, .delay_max_ns = MS });
    world.clients[0].write_error = PAWL_EPARTIAL;
    (void)run_sale(&(struct sale){ 0 }, 20 * MS, 3 * SALE_WAIT_NS);
    FOR_EACH (struct job, job, &jobs, link)
        n_in_store += job->state == ACQUIRING && !is_deferred(job);
    assert_int_equal(n_in_store, 1);
    world.clients[0].write_error = 0;
    stop();
}

static void crowd_on_a_slow_store_times_out_as_busy(void **state)
{
    (void)state;
    start(0, (struct settings){ .n_clients = 2, .delay_max_ns = MS });
    world.check = NULL; /* it expects prompt handoffs */
    job_start(job_new(1, 0, 30000 * MS));
    world_run(20 * MS);
    world.clients[0].reply_delay_ns = 2000 * MS;
    for (int i = 0; i < PAWL_FIFO_WAITERS; i++)
        job_arrive(job_new(0, 0, MS));
    for (int i = 0; i < 100; i++) {
        struct job *job = job_new(0, 0, MS);

        job->hold.deadline_ns = world.now_ns + 5000 * MS;
        job->hold.attempt_until_ns = world.now_ns + 8000 * MS; /* about the default */
        job_arrive(job);
        run_until(world.now_ns + 100 * MS);
    }
    world_run(6000 * MS);
    assert_int_equal(run.n_errors, 0);
    world.clients[0].reply_delay_ns = 0;
    stop();
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(leases_with_partitions),
        cmocka_unit_test(leases_with_lost_and_late_messages),
        cmocka_unit_test(sessions_with_partitions),
        cmocka_unit_test(sessions_with_lost_messages),
        cmocka_unit_test(skipping_with_wrong_liveness_checks),
        cmocka_unit_test(skipping_with_wrong_liveness_checks_and_lost_messages),
        cmocka_unit_test(crashed_waiter_does_not_block_free_permits),
        cmocka_unit_test(waiter_behind_a_skipped_one_gets_the_lock_at_once),
        cmocka_unit_test(waiter_that_was_skipped_by_mistake_queues_again),
        cmocka_unit_test(late_event_does_not_hide_the_owners_next_entry),
        cmocka_unit_test(short_wait_gets_a_permit_whose_release_its_client_has_not_seen),
        cmocka_unit_test(acquires_of_one_loop_iteration_keep_their_order),
        cmocka_unit_test(list_does_not_bring_back_an_entry_that_was_deleted_meanwhile),
        cmocka_unit_test(waiter_whose_entry_was_deleted_queues_again),
        cmocka_unit_test(renewal_after_a_loss_does_not_use_the_owners_next_entry),
        cmocka_unit_test(handoff_after_a_long_wait_has_the_full_lease),
        cmocka_unit_test(wait_timeout_does_not_interrupt_the_write_after_a_handoff),
        cmocka_unit_test(minimum_hold_is_confirmed_after_a_lost_reply_only_if_it_is_stored),
        cmocka_unit_test(release_without_a_minimum_hold_takes_back_only_its_own),
        cmocka_unit_test(wait_that_times_out_during_the_owners_minimum_hold_is_finished),
        cmocka_unit_test(new_waiter_is_told_to_wait_only_after_a_recent_reply),
        cmocka_unit_test(frozen_waiter_is_not_granted_an_expired_entry),
        cmocka_unit_test(writes_that_prove_no_lease_are_repeated_slowly),
        cmocka_unit_test(detached_hold_is_released_while_an_older_reply_is_on_its_way),
        cmocka_unit_test(wait_reports_the_error_of_a_store_that_serves_only_reads),
        cmocka_unit_test(entry_revoked_before_its_grant_does_not_block_the_lock),
        cmocka_unit_test(reentry_from_another_client_inherits_the_maximum_hold),
        cmocka_unit_test(deleted_shared_entry_does_not_refuse_its_owners_write_lock),
        cmocka_unit_test(try_succeeds_as_soon_as_the_owners_minimum_hold_is_revoked),
        cmocka_unit_test(entry_that_ends_but_stays_queued_blocks_its_own_clients_waiter),
        cmocka_unit_test(shared_lease_promises_only_its_rest_and_takes_entries_briefly),
        cmocka_unit_test(reentry_does_not_move_a_lock_to_an_older_shared_lease),
        cmocka_unit_test(reentry_does_not_shorten_the_next_entry_on_the_same_lease),
        cmocka_unit_test(shared_lease_from_before_a_freeze_is_not_reused),
        cmocka_unit_test(list_of_many_holders_begins_near_its_end),
        cmocka_unit_test(short_list_is_discarded_unless_it_begins_at_the_anchor),
        cmocka_unit_test(cost_of_a_grant_does_not_grow_with_the_queue),
        cmocka_unit_test(overload_loses_no_lock_and_ends_with_the_burst),
        cmocka_unit_test(overloaded_lock_keeps_serving),
        cmocka_unit_test(waiters_that_time_out_together_share_a_recent_reply),
        cmocka_unit_test(lone_waiter_checks_the_store_despite_a_recent_reply),
        cmocka_unit_test(timeouts_that_are_errors_keep_the_stores_queue_short),
        cmocka_unit_test(crowd_on_a_slow_store_times_out_as_busy),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
