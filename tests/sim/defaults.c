/* Runs with the default settings, in which the server loses data and evicts keys. The defaults are
 * safe only while every holder can call in, so these runs have no fault that stops or delays one.
 */
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

#include "check.h"
#include "sim.h"

#define MARKER "pawl:r:{0}:default"
/* The first short wait is over by then. */
#define WARM_UP_NS (2 * SIM_SECOND)
/* Scripts notice within 200 ms that memory has run short. An earlier eviction is not covered. */
#define NOTICE_NS (210 * SIM_MS)

bool sim_defaults_cover(enum sim_fault_kind kind)
{
    switch (kind) {
    case SIM_KILL:
    case SIM_CLOSE:
    case SIM_CUT:
    case SIM_DUPLICATE:
    case SIM_RESTART:
    case SIM_RESTART_EMPTY:
    case SIM_SCRIPT_FLUSH:
    case SIM_EVICT:
    case SIM_FLUSHALL:
    case SIM_OOM:
    case SIM_FAILOVER:
        return true;
    default:
        return false;
    }
}

void sim_plan_add_defaults(struct sim_plan *plan, bool protect)
{
    static const enum sim_fault_kind losses[] = { SIM_EVICT, SIM_FAILOVER, SIM_FLUSHALL,
                                                  SIM_RESTART_EMPTY };

    plan->failover = plan->has_default_faults = true;
    plan->uses_defaults = protect;
    plan->preempt = 0;
    plan->run_ns += 2 * WARM_UP_NS;
    for (int i = 0; i < plan->n_faults; i++) {
        struct sim_fault *fault = &plan->fault[i];

        /* Every other seed only evicts, because a recovery period would outlast the run. */
        if (!sim_defaults_cover(fault->kind) || i == 0) {
            fault->kind =
                plan->seed % 2 == 0 ? SIM_EVICT : losses[(plan->seed / 2 + (uint64_t)i) % 4];
            fault->amount = (fault->amount % 1000 + 1000) % 1000;
        }
        fault->at_ns += WARM_UP_NS;
    }
}

/* A server that has only evicted keys must not stop all locks for a recovery period. */
static void check_no_recovery(struct sim_world *w, void *arg, int64_t number)
{
    struct fr_bytes key = fr_text(MARKER), field = fr_text("start");
    const struct fr_entry *marker = fr_peek(&w->server.db, &key);
    const struct fr_bytes *start = marker != NULL ? fr_hash_get(marker, &field) : NULL;

    (void)arg;
    (void)number;
    for (int i = 0; i < w->plan.n_faults; i++) {
        enum sim_fault_kind kind = w->plan.fault[i].kind;

        if (kind == SIM_RESTART || kind == SIM_RESTART_EMPTY || kind == SIM_FLUSHALL ||
            kind == SIM_FAILOVER)
            return;
    }
    if (start != NULL && !fr_is(start, "0"))
        sim_fail(w, "an eviction has started a recovery period");
}

/* One eviction in four also hits the recovery marker, as an allkeys policy can. */
static void evict(struct sim_world *w, void *arg, int64_t number)
{
    const struct sim_fault *fault = arg;

    (void)number;
    sim_log(w, "evicted", fault->lock, 0);
    w->loss_ns = w->evicted_ns[fault->lock] = w->now_ns;
    w->server.db.n_evicted++;
    sim_operator(w, "DEL", sim_lock_name(fault->lock), NULL);
    if (fault->amount % 4 == 0)
        sim_operator(w, "DEL", MARKER, NULL);
    sim_at(w, w->now_ns + WARM_UP_NS, check_no_recovery, NULL, 0);
}

bool sim_defaults_inject(struct sim_world *w, struct sim_fault *fault)
{
    if (fault->kind == SIM_FLUSHALL || fault->kind == SIM_RESTART_EMPTY)
        w->loss_ns = w->now_ns;
    if (fault->kind != SIM_EVICT)
        return false;
    w->server.db.is_nearly_full = true;
    sim_at(w, w->now_ns + NOTICE_NS + fault->for_ns, evict, fault, 0);
    return true;
}

bool sim_defaults_may_be_evicted(const struct sim_world *w, int lock, int64_t since_ns)
{
    int64_t longest_ns = SIM_LONG_LEASE * w->plan.lease_ms * SIM_MS;

    return w->evicted_ns[lock] != 0 && since_ns <= w->evicted_ns[lock] + longest_ns;
}

void sim_defaults_strip_replica(struct fr_db *replica)
{
    struct fr_bytes argv[] = { fr_text("HDEL"), fr_text(MARKER), fr_text("checked") };
    struct fr_out out = { 0 };
    struct fr_call call = { .db = replica, .argc = 3, .argv = argv, .out = &out };

    fr_find_command(&argv[0])->run(&call);
    free(out.data);
}
