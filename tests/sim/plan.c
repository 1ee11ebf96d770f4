/*
 * Derives the workload and the fault schedule from a seed. The plan is made in advance, so that the
 * shrinker can remove parts without changing the rest.
 */
#include <stdio.h>
#include <string.h>

#include "platform/libc.h"
#include "sim.h"

static const char *const names[SIM_N_FAULTS] = {
    "pause",       "suspend",   "freeze",       "starve",         "kill",          "close",
    "client step", "partition", "cut",          "silent cut",     "slow",          "replay",
    "delay",       "duplicate", "server pause", "restart",        "restart empty", "script flush",
    "evict",       "delete",    "flushall",     "server forward", "server back",   "oom",
    "misconf",     "persist",   "foreign",      "failover",
};

const char *sim_fault_name(enum sim_fault_kind kind)
{
    return names[kind];
}

/* Relative frequency of each fault kind. */
static const int weight[SIM_N_FAULTS] = {
    [SIM_PAUSE] = 8,        [SIM_SUSPEND] = 3,    [SIM_FREEZE] = 4,        [SIM_STARVE] = 5,
    [SIM_KILL] = 5,         [SIM_CLOSE] = 3,      [SIM_CLIENT_STEP] = 3,   [SIM_PARTITION] = 7,
    [SIM_CUT] = 10,         [SIM_SILENT_CUT] = 5, [SIM_SLOW] = 4,          [SIM_REPLAY] = 8,
    [SIM_SERVER_PAUSE] = 8, [SIM_RESTART] = 4,    [SIM_RESTART_EMPTY] = 2, [SIM_SCRIPT_FLUSH] = 4,
    [SIM_EVICT] = 2,        [SIM_DELETE] = 2,     [SIM_FLUSHALL] = 1,      [SIM_SERVER_FORWARD] = 2,
    [SIM_SERVER_BACK] = 3,  [SIM_OOM] = 2,        [SIM_MISCONF] = 2,       [SIM_PERSIST] = 2,
    [SIM_FOREIGN] = 1,      [SIM_DELAY] = 16,     [SIM_DUPLICATE] = 8,
};

static enum sim_fault_kind pick(struct sim_rng *rng, uint64_t allowed)
{
    int total = 0;
    int64_t at;

    for (int i = 0; i < SIM_N_FAULTS; i++)
        total += (allowed >> i & 1) != 0 ? weight[i] : 0;
    at = sim_below(rng, total);
    for (int i = 0; i < SIM_N_FAULTS; i++) {
        at -= (allowed >> i & 1) != 0 ? weight[i] : 0;
        if (at < 0)
            return (enum sim_fault_kind)i;
    }
    return SIM_PAUSE;
}

static void fill(struct sim_plan *plan, struct sim_rng *rng, struct sim_fault *fault)
{
    int64_t lease_ns = plan->lease_ms * SIM_MS;

    fault->at_ns = sim_between(rng, 100 * SIM_MS, plan->run_ns);
    fault->client = (int)sim_below(rng, SIM_CLIENTS_MAX) % plan->n_clients;
    fault->lock = (int)sim_below(rng, plan->n_locks);
    fault->for_ns = sim_between(rng, 2 * SIM_MS, sim_chance(rng, 300000) ? 3 * lease_ns : lease_ns);
    switch (fault->kind) {
    case SIM_CUT:
    case SIM_SILENT_CUT:
        fault->amount = sim_below(rng, 700);
        break;
    case SIM_PARTITION:
        fault->amount = sim_between(rng, 1, 3);
        break;
    case SIM_SLOW:
        fault->amount = sim_between(rng, SIM_MS, lease_ns / 2);
        break;
    case SIM_CLIENT_STEP:
    case SIM_SERVER_FORWARD:
    case SIM_SERVER_BACK:
        fault->amount =
            sim_chance(rng, 200000) ? 3600 * SIM_SECOND : sim_between(rng, SIM_MS, 3 * lease_ns);
        break;
    default:
        fault->amount = sim_below(rng, 1000);
        break;
    }
    if (fault->for_ns > 4 * SIM_SECOND)
        fault->for_ns = 4 * SIM_SECOND;
}

/* Most runs enable only a few fault kinds, which makes rare combinations frequent. */
static uint64_t kinds(struct sim_rng *rng)
{
    uint64_t allowed = 0;
    int64_t n = sim_between(rng, 1, 6);

    if (sim_chance(rng, 200000))
        return (UINT64_C(1) << SIM_N_FAULTS) - 1;
    while (n-- > 0)
        allowed |= UINT64_C(1) << pick(rng, (UINT64_C(1) << SIM_N_FAULTS) - 1);
    return allowed;
}

/* Each client has more callers for one lock than it puts into the store's queue. */
static void add_crowd(struct sim_plan *plan, struct sim_rng *rng)
{
    plan->n_clients = (int)sim_between(rng, 1, 3);
    plan->n_actors = (int)sim_between(rng, PAWL_FIFO_WAITERS + 4, SIM_ACTORS_MAX);
    plan->n_locks = 1;
    plan->shared_ppm /= 8;
    plan->crowd_wait_ms = plan->lease_ms * sim_between(rng, 1, 4);
}

/* Two of five seeds stress the calls. Their plans also get each kind of fault in turn, so that a
 * range of SIM_COVERAGE_SEEDS seeds does not depend on luck for the rare kinds. */
static void stress_calls(struct sim_plan *plan, struct sim_rng *rng)
{
    /* The modes replace the first two faults, whatever their kind. */
    enum { KEPT = 2 };
    uint64_t turn = plan->seed / 5 * 2 + plan->seed % 5;

    _Static_assert(SIM_COVERAGE_SEEDS / 5 * 2 >= SIM_FAILOVER, "each kind needs a turn");
    plan->stresses_calls = true;
    plan->min_hold_ppm = 500000;
    for (int i = MIN(plan->n_faults, KEPT); i <= KEPT; i++) {
        plan->fault[i].kind = (enum sim_fault_kind)(turn % SIM_FAILOVER);
        fill(plan, rng, &plan->fault[i]);
    }
    plan->n_faults = MAX(plan->n_faults, KEPT + 1);
}

void sim_plan_make(struct sim_plan *plan, uint64_t seed)
{
    static const int64_t leases[] = { 100, 150, 200, 300, 500, 1000, 2000, 3000 };
    static const int64_t latencies[] = { 50, 200, 1000, 5000, 20000 };
    struct sim_rng rng;
    uint64_t allowed;

    memset(plan, 0, sizeof *plan);
    sim_rng_init(&rng, seed, 0);
    plan->seed = seed;
    plan->n_clients = (int)sim_between(&rng, 1, SIM_CLIENTS_MAX);
    plan->n_actors = (int)sim_between(&rng, 1, SIM_FEW_ACTORS);
    plan->n_locks = (int)sim_between(&rng, 1, SIM_LOCKS_MAX);
    plan->lease_ms = leases[sim_below(&rng, 8)];
    plan->run_ns = plan->lease_ms * SIM_MS * sim_between(&rng, 5, 30);
    if (plan->run_ns > 30 * SIM_SECOND)
        plan->run_ns = 30 * SIM_SECOND;
    plan->latency_ns = latencies[sim_below(&rng, plan->lease_ms < 300 ? 4 : 5)] * SIM_US;
    plan->preempt = sim_chance(&rng, 300000) ? 500 : 0;
    plan->late = sim_chance(&rng, 500000) ? 300000 : 0;
    plan->drift_ppm = (int)sim_below(&rng, 3) * 250;
    plan->checks = sim_chance(&rng, 500000);
    /* Vary the workload by seed: with fixed rates, a combination of rare calls never occurs. */
    plan->shared_ppm = sim_chance(&rng, 400000) ? 800000 : 200000;
    plan->no_renew_ppm = sim_chance(&rng, 300000) ? 900000 : 150000;
    plan->long_lease_ppm = sim_chance(&rng, 500000) ? 300000 : 0;
    plan->mutate_ppm = sim_chance(&rng, 500000) ? 800000 : 200000;
    if (seed % 47 == 0)
        add_crowd(plan, &rng);
    allowed = kinds(&rng);
    if (sim_chance(&rng, 900000))
        plan->n_faults = (int)sim_between(&rng, 1, SIM_FAULTS_MAX);
    for (int i = 0; i < plan->n_faults; i++) {
        plan->fault[i].kind = pick(&rng, allowed);
        fill(plan, &rng, &plan->fault[i]);
    }
    if (sim_chance(&rng, 450000)) { /* the other runs use only exclusive locks */
        plan->reader_ppm = 600000;
        plan->semaphore_ppm = sim_chance(&rng, 400000) ? 900000 : 0;
        plan->min_hold_ppm = sim_chance(&rng, 500000) ? 300000 : 0;
        plan->lockstep = sim_chance(&rng, 300000);
    }
    if (seed % 5 < 2)
        stress_calls(plan, &rng);
    if (plan->n_faults == 0) { /* keep fault-free runs fast enough that no lease expires */
        plan->preempt = 0;
        if (plan->latency_ns > plan->lease_ms * SIM_MS / 200)
            plan->latency_ns = plan->lease_ms * SIM_MS / 200;
    }
}

void sim_plan_add_failovers(struct sim_plan *plan, bool protect)
{
    plan->failover = true;
    plan->lockstep = false;
    plan->long_lease_ppm = 0;
    plan->recovery_ms = protect ? 2 * plan->lease_ms : 0; /* the longest lease that remains */
    for (int i = 0; i < plan->n_faults; i++) {
        struct sim_fault *fault = &plan->fault[i];
        enum sim_fault_kind kind = fault->kind;

        if (i % 6 == 0 || kind == SIM_EVICT || kind == SIM_DELETE || kind == SIM_FOREIGN ||
            kind == SIM_SERVER_FORWARD || kind == SIM_SERVER_BACK) {
            fault->kind = SIM_FAILOVER;
            fault->amount %= 1000;
        }
    }
}

void sim_plan_print(const struct sim_plan *plan)
{
    printf("seed %llu: %d clients with %d actors each, %d locks, lease %lld ms, latency %lld us, "
           "drift %d ppm, %lld ms, preempt %lld, late %lld\n",
           (unsigned long long)plan->seed, plan->n_clients, plan->n_actors, plan->n_locks,
           (long long)plan->lease_ms, (long long)(plan->latency_ns / 1000), plan->drift_ppm,
           (long long)(plan->run_ns / SIM_MS), (long long)plan->preempt, (long long)plan->late);
    printf("  per million: shared owner %lld, no renewal %lld, long lease %lld, mutation %lld\n",
           (long long)plan->shared_ppm, (long long)plan->no_renew_ppm,
           (long long)plan->long_lease_ppm, (long long)plan->mutate_ppm);
    printf("  per million: reader %lld, semaphore %lld, minimum hold %lld\n",
           (long long)plan->reader_ppm, (long long)plan->semaphore_ppm,
           (long long)plan->min_hold_ppm);
    for (int i = 0; i < plan->n_faults; i++) {
        const struct sim_fault *f = &plan->fault[i];

        if ((plan->mask >> i & 1) == 0)
            printf("  fault %2d at %9.3f ms: %s, client %d, lock %d, for %.3f ms, amount %lld\n", i,
                   (double)f->at_ns / 1e6, names[f->kind], f->client, f->lock,
                   (double)f->for_ns / 1e6, (long long)f->amount);
    }
}
