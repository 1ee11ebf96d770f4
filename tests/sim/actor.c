/* The workload. Each actor is an application that makes random calls to the public API. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "check.h"
#include "check_results.h"
#include "engine/handle.h"
#include "sim.h"

#define CALLS_MAX 16
#define HANDLES_MAX 3

enum actor_state { IDLE, ACQUIRING, HOLDING, RELEASING };

/* A pending call. */
struct call {
    struct sim_actor *actor;
    unsigned generation;
    bool used;
    bool canceled;
    struct sim_observer observer;
    int64_t started_boot_ns;
    int64_t wait_ms;
    bool no_renew;
    bool may_upgrade; /* exclusive, by an owner that may be a reader */
    int64_t min_hold_ms;
    bool hold_may_stay;
    bool blocks;
    int state;                  /* of a release: what pawl_lock_check() returned before it */
    struct pawl_lock *extended; /* of an extend; NULL once the actor has dropped that handle */
    uint64_t id;
};

struct sim_actor {
    struct sim_client *client;
    int number;
    struct sim_rng rng;
    enum actor_state state;
    unsigned step;                         /* events with another number are stale */
    struct sim_handle handle[HANDLES_MAX]; /* all for the same lock and owner */
    int n_handles;
    int64_t until_ns;
    struct pawl_owner *owner;
    struct sim_handle early; /* events delivered before the acquire completed */
    struct call *acquire;    /* the pending acquire */
    struct call call[CALLS_MAX];
};

static void act(struct sim_world *w, void *arg, int64_t number);

const char *sim_lock_name(int lock)
{
    static const char *const names[SIM_LOCKS_MAX] = { "stock", "a}b{c", "{}x" };

    return names[lock];
}

struct sim_actor *sim_actor_new(struct sim_client *client, int number)
{
    struct sim_actor *actor = calloc(1, sizeof *actor);
    int per_client = client->w->plan.crowd_wait_ms != 0 ? SIM_ACTORS_MAX : SIM_FEW_ACTORS;

    if (actor == NULL)
        abort();
    actor->client = client;
    actor->number = number;
    sim_rng_init(&actor->rng, client->w->plan.seed,
                 100 + (uint64_t)(client->number * per_client + number));
    return actor;
}

static void act_at(struct sim_actor *actor, int64_t at_ns)
{
    sim_at(actor->client->w, at_ns, act, actor, ++actor->step);
}

static void next(struct sim_actor *actor, int64_t in_ns)
{
    const struct sim_world *w = actor->client->w;
    int64_t tick_ns = w->plan.lockstep ? w->plan.lease_ms * SIM_MS / 2 : 1;

    act_at(actor, (w->now_ns + in_ns + tick_ns - 1) / tick_ns * tick_ns);
}

static int64_t random_ns(struct sim_actor *actor, int64_t max_ns)
{
    return sim_between(&actor->rng, 10 * SIM_US, max_ns);
}

static int64_t lease_ns(const struct sim_actor *actor)
{
    return actor->client->w->plan.lease_ms * SIM_MS;
}

void sim_actor_start(struct sim_actor *actor)
{
    int64_t login_ns = actor->client->w->fault_free ? 300 * SIM_MS : 0;

    actor->state = IDLE;
    next(actor, login_ns + random_ns(actor, lease_ns(actor)));
}

bool sim_actor_idle(const struct sim_actor *actor)
{
    for (int i = 0; i < CALLS_MAX; i++)
        if (actor->call[i].used)
            return false;
    return actor->state == IDLE && actor->n_handles == 0;
}

void sim_actor_print(const struct sim_actor *actor)
{
    int n = 0;

    for (int i = 0; i < CALLS_MAX; i++)
        n += actor->call[i].used;
    printf("  client %d actor %d: state %d, %d handles, %d calls, until %.6f\n",
           actor->client->number, actor->number, (int)actor->state, actor->n_handles, n,
           (double)actor->until_ns / 1e9);
}

static void drop_handle(struct sim_actor *actor, int i, void (*dispose)(struct pawl_lock *))
{
    struct sim_handle *handle = &actor->handle[i];

    for (int k = 0; k < CALLS_MAX; k++)
        if (actor->call[k].extended == handle->lock)
            actor->call[k].extended = NULL;
    sim_check_forget(handle);
    dispose(handle->lock);
    if (i != --actor->n_handles) { /* move the last handle into the gap */
        struct sim_handle *last = &actor->handle[actor->n_handles];

        *handle = *last;
        handle->link.prev->next = &handle->link;
        handle->link.next->prev = &handle->link;
    }
}

static void drop_all(struct sim_actor *actor)
{
    while (actor->n_handles > 0)
        drop_handle(actor, actor->n_handles - 1, pawl_lock_free);
    pawl_owner_free(actor->owner);
    actor->owner = NULL;
}

static void end_call(struct call *call)
{
    if (call->used)
        sim_observer_stop(&call->observer);
    call->used = false;
}

void sim_actor_reset(struct sim_actor *actor)
{
    actor->step++;
    for (int i = 0; i < CALLS_MAX; i++) {
        if (actor->call[i].used && !actor->client->killed)
            sim_fail(actor->client->w, "I7: a call was still pending after its client closed");
        end_call(&actor->call[i]);
    }
    drop_all(actor);
    actor->acquire = NULL;
    actor->state = IDLE;
}

void sim_actor_free(struct sim_actor *actor)
{
    free(actor);
}

/* ---- calls ---- */

static void count_if(const struct sim_actor *actor, bool occurred, enum sim_workload workload)
{
    actor->client->w->coverage.workloads[workload] += occurred;
}

/* Returns true with the probability @ppm, but only in the runs that stress the calls. */
static bool stresses(struct sim_actor *actor, int64_t ppm)
{
    const struct sim_world *w = actor->client->w;

    return w->plan.stresses_calls && !w->fault_free && !w->healing && sim_chance(&actor->rng, ppm);
}

/* Starts to observe a call. Returns NULL if too many are pending. */
static struct call *new_call(struct sim_actor *actor, struct sim_observer observer)
{
    bool stores_min_hold = actor->client->w->now_ns < observer.hold.min_hold_end_ns;

    if (stresses(actor, stores_min_hold ? 300000 : 30000))
        sim_fault_aim(actor->client, observer.hold.lock);
    if (stresses(actor, stores_min_hold ? 500000 : 30000))
        sim_fault_break_links(actor->client);
    for (int i = 0; i < CALLS_MAX; i++) {
        struct call *call = &actor->call[i];

        if (call->used)
            continue;
        memset(call, 0, sizeof *call);
        call->used = true;
        call->actor = actor;
        call->generation = actor->client->generation;
        call->observer = observer;
        call->observer.client = actor->client;
        sim_observer_start(&call->observer);
        call->started_boot_ns = sim_boot_ns(actor->client);
        return call;
    }
    return NULL;
}

/* Marks @call complete. Returns false if the result should be ignored. */
static bool complete_call(struct call *call, const char *what, int result)
{
    struct sim_client *client = call->actor->client;

    if (!call->used) {
        sim_fail(client->w, "I7: %s completed twice", what);
        return false;
    }
    end_call(call);
    if (client->killed)
        return false;
    sim_log(client->w, what, client->number, result);
    if (pawl_result_class(result) == PAWL_CLASS_INDETERMINATE)
        client->w->n_unknown++;
    return true;
}

/* ---- acquire ---- */

static void record_early_event(struct sim_handle *early, struct pawl_lock *lock,
                               enum pawl_event event)
{
    if (early->lock != lock)
        memset(early, 0, sizeof *early);
    early->lock = lock;
    if (event == PAWL_EVENT_AT_RISK || event == PAWL_EVENT_RECOVERED)
        early->at_risk = event == PAWL_EVENT_AT_RISK;
    early->expiring_notified |= event == PAWL_EVENT_EXPIRING;
    early->loss_notified |= event == PAWL_EVENT_LOST;
}

static void on_event(void *arg, struct pawl_lock *lock, enum pawl_event event, int result)
{
    struct call *call = arg;
    struct sim_actor *actor = call->actor;
    bool early = true;

    if (actor->client->killed || call->generation != actor->client->generation)
        return;
    for (int i = 0; i < actor->n_handles; i++)
        if (actor->handle[i].lock == lock) {
            early = false;
            sim_log(actor->client->w, "event", actor->client->number, (int64_t)event);
            sim_check_event(actor->client->w, &actor->handle[i], event, result);
            if (event == PAWL_EVENT_LOST || event == PAWL_EVENT_EXPIRING)
                act_at(actor, actor->client->w->now_ns + random_ns(actor, 5 * SIM_MS));
        }
    if (early)
        record_early_event(&actor->early, lock, event);
}

static void check_time(const struct call *call, int result)
{
    struct sim_client *client = call->actor->client;
    int64_t took_ns = sim_boot_ns(client) - call->started_boot_ns;
    /* A try has twice the connect timeout to find a server, and then the command timeout. */
    /* With the default settings, it also sits out one short wait. */
    const int64_t try_ns = (client->w->plan.uses_defaults ? 4600 : 3100) * SIM_MS;
    int64_t limit_ns = call->wait_ms * SIM_MS;

    if (result == PAWL_EBUSY && call->wait_ms != 0 && took_ns < limit_ns - SIM_MS)
        sim_fail(client->w, "I7: busy after %lld ms of %lld", (long long)(took_ns / SIM_MS),
                 (long long)call->wait_ms);
    /* Every acquire gets the attempt of a try. Without faults, a busy lock needs only a few round
     * trips of it: to connect, to load the script, and on Redlock to repeat a split vote. */
    if (limit_ns < try_ns && client->w->fault_free && result == PAWL_EBUSY && call->wait_ms != 0)
        limit_ns += 40 * client->w->plan.latency_ns + 300 * SIM_MS;
    else if (limit_ns < try_ns)
        limit_ns = try_ns;
    /* After its grant, an acquire stores its minimum hold time with one more request. */
    if (call->min_hold_ms > 0 && result != PAWL_EBUSY)
        limit_ns += try_ns;
    if (call->wait_ms != PAWL_FOREVER && client->disturbed_ns < call->observer.started_ns &&
        took_ns > limit_ns + 10 * SIM_MS)
        sim_fail(client->w, "I7: an acquire with a timeout of %lld ms took %lld ms",
                 (long long)call->wait_ms, (long long)(took_ns / SIM_MS));
}

static void check_result(const struct call *call, int result)
{
    struct sim_world *w = call->actor->client->w;
    const struct sim_hold *hold = &call->observer.hold;
    bool busy = result == PAWL_EBUSY;

    if (result == PAWL_ECLOSED)
        return;
    check_time(call, result);
    if ((result == PAWL_EUPGRADE && call->may_upgrade) ||
        (result == PAWL_EMODE && w->plan.semaphore_ppm > 0))
        return;
    if (result == PAWL_ECANCELED && !call->canceled)
        sim_fail(w, "I7: acquire returned %s", pawl_result_name(result));
    /* Skip shared owners: a handoff to another waiter of the same owner also counts as busy. */
    if (busy && strstr(hold->owner, ":actor") != NULL &&
        !sim_check_was_busy(w, hold->lock, hold->owner, call->observer.started_ns))
        sim_fail(w, "I7: acquire returned %s, but the lock was free", pawl_result_name(result));
    if (result != 0 && !pawli_is_error(result) && !busy && result != PAWL_ECANCELED)
        sim_fail(w, "I7: acquire returned %s", pawl_result_name(result));
    if (pawl_result_class(result) == PAWL_CLASS_USAGE)
        sim_fail(w, "I7: acquire returned %s", pawl_result_name(result));
    /* The store granted a re-entry that the client could not use, and the wait ended first. */
    if (result == PAWL_EINDETERMINATE &&
        sim_check_reentered_too_late(w, hold->lock, hold->owner, call->observer.started_ns))
        return;
    if (pawli_is_error(result) && w->fault_free)
        sim_fail(w, "I7: acquire returned %s without a fault", pawl_result_name(result));
    if (result == 0 && call->canceled)
        sim_fail(w, "I7: granted after its cancel was accepted");
}

static void count_grant(const struct sim_actor *actor, const struct sim_handle *handle)
{
    const struct pawli_part *part = handle->lock->parts[0];

    count_if(actor, part->hold.mode == PAWL_MODE_EXCLUSIVE, SIM_DID_EXCLUSIVE);
    count_if(actor, part->hold.mode == PAWL_MODE_SHARED, SIM_DID_SHARED);
    count_if(actor, part->hold.mode == PAWL_MODE_SEMAPHORE, SIM_DID_SEMAPHORE);
    count_if(actor, handle->no_renew, SIM_DID_FIXED_LEASE);
    count_if(actor, strstr(part->owner.text, ":actor") == NULL, SIM_DID_SHARED_OWNER);
    count_if(actor, part->reentered,
             sim_is_nested(handle) ? SIM_DID_LOCAL_REENTRY : SIM_DID_STORED_REENTRY);
    count_if(actor, actor->client->w->plan.n_actors > PAWL_FIFO_WAITERS, SIM_DID_CROWD);
}

static struct sim_handle *take_handle(struct sim_actor *actor, const struct call *call,
                                      struct pawl_lock *lock)
{
    struct sim_world *w = actor->client->w;
    struct sim_handle *handle = &actor->handle[actor->n_handles++];
    int64_t left_ms;

    memset(handle, 0, sizeof *handle);
    pawli_list_init(&handle->link);
    handle->client = actor->client;
    handle->lock = lock;
    handle->lock_number = call->observer.hold.lock;
    handle->token = pawl_lock_token(lock);
    left_ms = pawl_lock_max_hold_remaining_ms(lock);
    handle->max_hold_end_ns =
        left_ms == PAWL_UNLIMITED ? PAWLI_NEVER : sim_boot_ns(actor->client) + left_ms * SIM_MS;
    handle->min_hold_ms = call->min_hold_ms;
    handle->no_renew = call->no_renew;
    handle->shared = strstr(call->observer.hold.owner, ":actor") == NULL || actor->n_handles > 1;
    if (actor->n_handles > 1)
        actor->handle[0].shared = true;
    if (actor->early.lock == lock) {
        handle->at_risk = actor->early.at_risk;
        handle->expiring_notified = actor->early.expiring_notified;
        handle->loss_notified = actor->early.loss_notified;
    }
    actor->early.lock = NULL;
    sim_check_granted(w, handle, call->observer.started_ns);
    count_grant(actor, handle);
    return handle;
}

static void acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct call *call = arg;
    struct sim_actor *actor = call->actor;
    int64_t work_ns = sim_chance(&actor->rng, 200000) ? 6 * lease_ns(actor) : lease_ns(actor);

    if (!complete_call(call, "acquired", result)) {
        pawl_lock_free(lock);
        return;
    }
    check_result(call, result);
    actor->acquire = NULL;
    sim_judge_acquire(&call->observer, result == 0 ? take_handle(actor, call, lock) : NULL, result);
    count_if(actor, result == PAWL_EBUSY, call->wait_ms == 0 ? SIM_DID_BUSY_TRY : SIM_DID_TIME_OUT);
    count_if(actor, result == PAWL_ECANCELED, SIM_DID_CANCEL);
    if (result == PAWL_ECLOSED)
        return;
    if (actor->n_handles == 0) {
        actor->state = IDLE;
        drop_all(actor);
        next(actor, random_ns(actor, lease_ns(actor)));
        return;
    }
    if (actor->state == ACQUIRING && actor->n_handles == 1)
        actor->until_ns = actor->client->w->now_ns + random_ns(actor, work_ns);
    actor->state = HOLDING;
    /* Release at once, as for a start record. A Redlock is then often on a bare majority. */
    if (result == 0 && call->min_hold_ms > 0 && stresses(actor, 600000)) {
        actor->until_ns = actor->client->w->now_ns;
        next(actor, SIM_US);
        return;
    }
    next(actor, random_ns(actor, lease_ns(actor) / 4));
}

static int64_t choose_wait(struct sim_actor *actor)
{
    int64_t crowd_wait_ms = actor->client->w->plan.crowd_wait_ms;

    if (crowd_wait_ms != 0 && sim_chance(&actor->rng, 900000))
        return crowd_wait_ms;
    switch (sim_below(&actor->rng, 5)) {
    case 0:
        return 0;
    case 1:
        return PAWL_FOREVER;
    default:
        return 1 + sim_below(&actor->rng, 5 * actor->client->w->plan.lease_ms);
    }
}

static int64_t choose_lease_ms(struct sim_actor *actor)
{
    const struct sim_plan *plan = &actor->client->w->plan;
    int64_t lease_ms = plan->lease_ms * sim_between(&actor->rng, 1, 4) / 2;

    if (sim_chance(&actor->rng, plan->long_lease_ppm))
        return plan->lease_ms * SIM_LONG_LEASE;
    if (plan->lockstep) /* only acquires with the same lease share a batch */
        return 2 * plan->lease_ms;
    return lease_ms < PAWL_LEASE_MIN_MS ? PAWL_LEASE_MIN_MS : lease_ms;
}

static struct sim_handle *choose_handle(struct sim_actor *actor)
{
    return &actor->handle[sim_below(&actor->rng, actor->n_handles)];
}

static void choose_owner(struct sim_actor *actor)
{
    static const char *const shared[] = { "0123456789abcdef0123456789abcdef:shared",
                                          "fedcba9876543210fedcba9876543210" };
    int rc;

    if (sim_chance(&actor->rng, actor->client->w->plan.shared_ppm))
        rc = pawl_owner_parse(shared[sim_below(&actor->rng, 2)], &actor->owner);
    else
        rc = pawl_owner_new("actor", &actor->owner);
    if (rc < 0)
        sim_fail(actor->client->w, "cannot create an owner: %s", pawl_result_name(rc));
}

static void choose_mode(struct sim_actor *actor, struct pawl_lock_options *opts)
{
    const struct sim_plan *plan = &actor->client->w->plan;

    if (sim_chance(&actor->rng, plan->semaphore_ppm)) {
        opts->mode = PAWL_MODE_SEMAPHORE;
        opts->limit = sim_chance(&actor->rng, 900000) ? 2 : (int)sim_between(&actor->rng, 1, 3);
    } else if (sim_chance(&actor->rng, plan->reader_ppm)) {
        opts->mode = PAWL_MODE_SHARED;
    }
}

static struct pawl_lock_options choose_options(struct sim_actor *actor, struct call *call)
{
    struct sim_world *w = actor->client->w;
    struct pawl_lock_options opts = { PAWL_SIZE };

    opts.owner = actor->owner;
    opts.lease_ms = choose_lease_ms(actor);
    call->wait_ms = choose_wait(actor);
    call->observer.waits = call->wait_ms != 0;
    opts.wait_ms = call->wait_ms == 0 ? PAWL_NO_WAIT : call->wait_ms;
    opts.max_hold_ms = opts.lease_ms * (sim_chance(&actor->rng, 200000) ? 1 : 20);
    if (sim_chance(&actor->rng, 100000))
        opts.max_hold_ms = PAWL_UNLIMITED;
    opts.grace_ms = sim_below(&actor->rng, 500);
    if (opts.grace_ms == 0)
        opts.grace_ms = PAWL_NO_GRACE;
    opts.flags =
        sim_chance(&actor->rng, w->plan.no_renew_ppm) && !w->fault_free ? PAWL_NO_RENEW : 0;
    if (sim_chance(&actor->rng, 700000)) {
        opts.on_event = on_event;
        opts.on_event_arg = call;
    }
    if (w->plan.reader_ppm > 0) {
        choose_mode(actor, &opts);
        call->may_upgrade = opts.mode == PAWL_MODE_EXCLUSIVE;
    }
    if (w->plan.min_hold_ppm > 0 && sim_chance(&actor->rng, w->plan.min_hold_ppm))
        opts.min_hold_ms = sim_between(&actor->rng, 1, 3 * w->plan.lease_ms);
    call->min_hold_ms = opts.min_hold_ms;
    call->no_renew = (opts.flags & PAWL_NO_RENEW) != 0;
    return opts;
}

static void start_acquire(struct sim_actor *actor, int lock)
{
    struct sim_world *w = actor->client->w;
    struct pawl_lock_options opts;
    const char *name = sim_lock_name(lock);
    struct sim_hold hold = { .lock = lock };
    struct call *call;
    int rc;

    (void)snprintf(hold.owner, sizeof hold.owner, "%s", pawl_owner_text(actor->owner));
    call = new_call(actor, (struct sim_observer){ .hold = hold });
    if (call == NULL)
        return;
    opts = choose_options(actor, call);
    rc = pawl_lock_acquire_async(actor->client->pawl, name, &opts, acquired, call, &call->id);
    if (rc < 0)
        sim_fail(w, "acquire was refused: %s (%s)", pawl_result_name(rc), pawl_error_detail());
    actor->acquire = call;
}

/* ---- other operations ---- */

/* A synchronous call runs the world from its own stack, so only one can be in progress. It delays
 * the client's completions, which a run without faults does not allow. */
static bool can_block(const struct sim_world *w)
{
    return !w->nested && !w->fault_free;
}

static void begin_blocking(struct call *call)
{
    call->blocks = true;
    call->actor->client->w->nested = true;
}

/* Passes the result of a synchronous call to the function that judges it. */
static void end_blocking(struct call *call, pawl_done_cb done, int result)
{
    struct sim_client *client = call->actor->client;
    struct sim_world *w = client->w;

    w->nested = false;
    done(call, result);
    if (client->killed)
        return;
    if (client->disturbed_ns < w->now_ns)
        client->disturbed_ns = w->now_ns;
    sim_client_app_soon(client, SIM_US);
    /* Another client's key needs PAWL_FORCE_FOREIGN. */
    if (pawl_result_class(result) == PAWL_CLASS_USAGE &&
        !(result == PAWL_EINVAL && sim_check_is_foreign(w, call->observer.hold.lock)))
        sim_fail(w, "I7: a blocking call returned %s", pawl_result_name(result));
}

static void released(void *arg, int result)
{
    struct call *call = arg;
    struct sim_world *w = call->actor->client->w;
    const struct sim_hold *hold = &call->observer.hold;

    if (!complete_call(call, "released", result) || result == PAWL_ECLOSED)
        return;
    sim_check_released(w, hold->lock, hold->id, hold->owner, hold->token, call->hold_may_stay,
                       result);
    sim_judge_release(&call->observer, call->state, result);
    count_if(call->actor, result == 0, call->blocks ? SIM_DID_BLOCKING_RELEASE : SIM_DID_RELEASE);
    count_if(call->actor, result == 0 && w->now_ns < hold->min_hold_end_ns, SIM_DID_MIN_HOLD);
}

static void extended(void *arg, int result)
{
    struct call *call = arg;
    struct sim_actor *actor = call->actor;
    struct sim_handle *handle = NULL;

    if (!complete_call(call, "extended", result))
        return;
    for (int i = 0; i < actor->n_handles; i++)
        if (actor->handle[i].lock == call->extended)
            handle = &actor->handle[i];
    sim_judge_extend(&call->observer, handle, result);
    count_if(actor, result == 0, call->blocks ? SIM_DID_BLOCKING_EXTEND : SIM_DID_EXTEND);
}

static void inspected(void *arg, int result, struct pawl_lock_info *info)
{
    struct call *call = arg;

    if (complete_call(call, "inspected", result)) {
        sim_judge_inspect(&call->observer, info, result);
        count_if(call->actor, result == 0, SIM_DID_INSPECT);
    }
    pawl_lock_info_free(info);
}

/* With text, leaves the release to any actor. If none does it, the hold expires. */
static bool detach_handle(struct sim_actor *actor, struct sim_handle *handle)
{
    struct sim_client *client = actor->client;
    struct sim_world *w = client->w;
    char text[PAWL_DETACHED_SIZE];
    bool has_text = sim_chance(&actor->rng, 700000);
    int64_t left_ns = sim_remaining_ms(handle) * SIM_MS;
    int64_t until_ns =
        left_ns > 0 ? sim_clock_when(&client->boot, sim_boot_ns(client) + left_ns) : 0;
    int rc = pawl_lock_detach(pawli_handle_ref(handle->lock), has_text ? text : NULL, sizeof text);

    if (has_text && !client->killed)
        sim_judge_detach(handle, rc);
    if (rc != 0) {
        pawli_handle_unref(handle->lock);
        return false;
    }
    sim_log(w, "detached", client->number, handle->lock_number);
    count_if(actor, true, has_text ? SIM_DID_DETACH_WITH_TEXT : SIM_DID_DETACH);
    sim_check_detached(w, handle, until_ns);
    if (has_text) {
        memcpy(w->detached, text, sizeof text);
        w->detached_hold = sim_hold_of(handle);
    }
    drop_handle(actor, (int)(handle - actor->handle), pawli_handle_unref);
    return true;
}

static void start_release(struct call *call, struct sim_handle *handle)
{
    struct sim_world *w = handle->client->w;
    const struct pawli_part *stored = handle->lock->parts[0]->stored;

    /* Another actor with the same owner may join the hold before the release starts. */
    call->hold_may_stay =
        stored->hold.count > 1 || stored->detached || strstr(stored->owner.text, ":actor") == NULL;
    call->state = sim_check_handle(w, handle);
    handle->released = true;
    if (can_block(w) && stresses(call->actor, 200000)) {
        begin_blocking(call);
        end_blocking(call, released, pawl_lock_release(handle->lock));
    } else if (pawl_lock_release_async(handle->lock, released, call) != 0) {
        sim_fail(w, "release was refused: %s", pawl_error_detail());
    }
    (void)sim_check_handle(w, handle);
}

static void release_one(struct sim_actor *actor)
{
    struct sim_handle *handle = choose_handle(actor);
    struct sim_world *w = actor->client->w;
    struct call *call = NULL;

    if (!w->fault_free && !w->healing && sim_chance(&actor->rng, w->plan.mutate_ppm / 10) &&
        detach_handle(actor, handle))
        return;
    sim_check_releasing(w, handle);
    if (sim_chance(&actor->rng, 600000))
        call = new_call(actor, (struct sim_observer){ .hold = sim_hold_of(handle) });
    if (call != NULL)
        start_release(call, handle);
    count_if(actor, call == NULL, SIM_DID_FREE);
    drop_handle(actor, (int)(handle - actor->handle), pawl_lock_free);
}

static void end_work(struct sim_actor *actor)
{
    release_one(actor);
    if (actor->n_handles > 0) {
        next(actor, random_ns(actor, lease_ns(actor) / 4));
        return;
    }
    drop_all(actor);
    actor->state = IDLE;
    next(actor, random_ns(actor, lease_ns(actor)));
}

static void try_extend(struct sim_actor *actor)
{
    int64_t lease_ms = choose_lease_ms(actor);
    const struct sim_handle *handle = choose_handle(actor);
    struct call *call =
        new_call(actor, (struct sim_observer){ .hold = sim_hold_of(handle), .lease_ms = lease_ms });
    int rc;

    if (call == NULL)
        return;
    call->extended = handle->lock;
    if (can_block(actor->client->w) && stresses(actor, 200000)) {
        begin_blocking(call);
        end_blocking(call, extended, pawl_lock_extend(handle->lock, lease_ms));
    } else if ((rc = pawl_lock_extend_async(handle->lock, lease_ms, extended, call)) != 0) {
        extended(call, rc);
    }
}

static void cancel_acquire(struct sim_actor *actor)
{
    struct call *call = actor->acquire;

    if (call == NULL || call->canceled)
        return;
    if (pawl_cancel(actor->client->pawl, call->id) == 0)
        call->canceled = true;
}

static void released_by_text(void *arg, int result)
{
    struct call *call = arg;

    if (!complete_call(call, "release_detached", result))
        return;
    sim_judge_release_by_text(&call->observer, result);
    count_if(call->actor, result == 0, SIM_DID_RELEASE_BY_TEXT);
}

static void release_detached(struct sim_actor *actor)
{
    struct sim_client *client = actor->client;
    struct sim_world *w = client->w;
    char text[PAWL_DETACHED_SIZE];
    struct call *call;

    if (w->detached[0] == '\0' || !can_block(w))
        return;
    call = new_call(actor, (struct sim_observer){ .hold = w->detached_hold });
    if (call == NULL)
        return;
    memcpy(text, w->detached, sizeof text);
    if (sim_chance(&actor->rng, 700000)) /* otherwise it is repeated, which must be harmless */
        w->detached[0] = '\0';
    sim_check_releasing_by_text(w, &w->detached_hold);
    begin_blocking(call);
    end_blocking(call, released_by_text, pawl_release_detached(client->pawl, NULL, text));
}

static void forced(void *arg, int result)
{
    struct call *call = arg;

    if (!complete_call(call, "forced", result))
        return;
    sim_judge_force_release(&call->observer, result);
    count_if(call->actor, result == 0,
             call->observer.frees_now ? SIM_DID_FORCE_NOW : SIM_DID_REVOKE);
}

/* Inspects or force-releases a random lock. */
static void admin_call(struct sim_actor *actor)
{
    struct sim_client *client = actor->client;
    struct sim_world *w = client->w;
    int lock = (int)sim_below(&actor->rng, w->plan.n_locks);
    const char *name = sim_lock_name(lock);
    uint64_t token = sim_chance(&actor->rng, 500000) ? sim_check_token(w, lock) : 0;
    unsigned flags = sim_chance(&actor->rng, 500000) && !w->plan.failover ? PAWL_FORCE_NOW : 0u;
    struct sim_observer observer = { .hold = { .lock = lock, .token = token },
                                     .frees_now = flags == PAWL_FORCE_NOW };
    struct call *call = new_call(actor, observer);

    if (call == NULL)
        return;
    if (!w->healing && sim_chance(&actor->rng, 300000) && can_block(w)) {
        begin_blocking(call);
        end_blocking(call, forced, pawl_force_release(client->pawl, name, token, flags));
    } else if (pawl_inspect_async(client->pawl, name, inspected, call) < 0) {
        sim_fail(w, "inspect failed: %s", pawl_error_detail());
    }
}

static void mutate(struct sim_actor *actor)
{
    int64_t percent = sim_below(&actor->rng, 100);

    if (percent < 10)
        sim_check_claim(actor->client->w, choose_handle(actor));
    else if (percent < 40 && actor->n_handles < HANDLES_MAX)
        start_acquire(actor, actor->handle[0].lock_number);
    else if (percent < 75 && actor->n_handles > 1)
        release_one(actor);
    else
        try_extend(actor);
}

static void hold(struct sim_actor *actor)
{
    struct sim_world *w = actor->client->w;
    int rc = 0;

    for (int i = 0; i < actor->n_handles; i++) {
        if (w->plan.checks || i == 0)
            rc = sim_check_handle(w, &actor->handle[i]);
        if (pawl_is_lost(rc))
            break;
    }
    if (actor->acquire != NULL) { /* a re-entry is pending */
        if (pawl_is_lost(rc) || w->now_ns >= actor->until_ns)
            cancel_acquire(actor);
        return;
    }
    if (pawl_is_lost(rc) || rc == PAWL_EXPIRING || w->now_ns >= actor->until_ns) {
        end_work(actor);
        return;
    }
    if (sim_chance(&actor->rng, w->plan.mutate_ppm))
        mutate(actor);
    next(actor, random_ns(actor, lease_ns(actor) / 3));
}

static void act(struct sim_world *w, void *arg, int64_t number)
{
    struct sim_actor *actor = arg;
    struct sim_client *client = actor->client;

    if ((unsigned)number != actor->step || client->pawl == NULL || !client->alive ||
        client->closing)
        return;
    if (sim_stopped(client)) {
        sim_at(w, client->paused_until_ns + sim_between(&actor->rng, 1000, SIM_MS), act, actor,
               number);
        return;
    }
    if (client->on_stack > 0) {
        sim_at(w, w->now_ns + 100 * SIM_US, act, actor, number);
        return;
    }
    sim_client_enter(client);
    switch (actor->state) {
    case IDLE:
        if (!w->healing)
            release_detached(actor);
        if (w->healing || client->killed)
            break;
        if (sim_chance(&actor->rng, 50000) || stresses(actor, 200000))
            admin_call(actor);
        choose_owner(actor);
        actor->state = ACQUIRING;
        start_acquire(actor, (int)sim_below(&actor->rng, w->plan.n_locks));
        if (actor->acquire == NULL) { /* too many calls are pending */
            drop_all(actor);
            actor->state = IDLE;
        }
        if (actor->state == IDLE || sim_chance(&actor->rng, 250000))
            next(actor, random_ns(actor, 2 * lease_ns(actor)));
        break;
    case ACQUIRING:
        cancel_acquire(actor);
        break;
    case HOLDING:
        hold(actor);
        break;
    case RELEASING:
        break;
    }
    sim_client_leave(client);
}
