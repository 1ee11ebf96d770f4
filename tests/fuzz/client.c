/*
 * Fuzzes the fault schedule of the simulator (tests/sim), which checks the invariants. Input: 8
 * bytes of configuration, then 8 bytes per fault.
 */
#include "../sim/fake_lua.h"
#include "../sim/sim.h"
#include "fuzz.h"

/* Interpolates between @least and @most by @fraction / 65536. */
static int64_t between(unsigned fraction, int64_t least, int64_t most)
{
    return least + (most - least) / 65536 * fraction;
}

static void read_world(struct sim_plan *plan, struct fuzz_input *in)
{
    static const int64_t leases[] = { 100, 150, 200, 300, 500, 1000, 2000, 3000 };
    static const int64_t latencies[] = { 50, 200, 1000, 5000 };

    plan->seed = fuzz_below(in, 256);
    plan->n_clients = 1 + (int)fuzz_below(in, 3);
    plan->n_actors = 1 + (int)fuzz_below(in, 2);
    plan->n_locks = 1 + (int)fuzz_below(in, 2);
    plan->lease_ms = leases[fuzz_below(in, 8)];
    plan->latency_ns = latencies[fuzz_below(in, 4)] * SIM_US;
    plan->run_ns = plan->lease_ms * SIM_MS * (5 + fuzz_below(in, 8));
    plan->drift_ppm = (int)fuzz_below(in, 3) * 250;
    plan->late = plan->drift_ppm == 0 ? 300000 : 0;
    plan->checks = true;
}

/* Stays within the ranges of tests/sim/plan.c, which the checks assume. */
static void read_fault(const struct sim_plan *plan, struct sim_fault *fault, struct fuzz_input *in)
{
    int64_t lease_ns = plan->lease_ms * SIM_MS;
    unsigned where;
    unsigned amount;

    fault->kind = (enum sim_fault_kind)fuzz_below(in, SIM_N_FAULTS);
    where = fuzz_byte(in);
    fault->client = (int)(where & 15u) % plan->n_clients;
    fault->lock = (int)(where >> 4) % plan->n_locks;
    fault->at_ns = between(fuzz_below(in, 65536), 100 * SIM_MS, plan->run_ns);
    fault->for_ns = between(fuzz_below(in, 65536), 2 * SIM_MS, 2 * lease_ns);
    if (fault->for_ns > 4 * SIM_SECOND)
        fault->for_ns = 4 * SIM_SECOND;
    amount = fuzz_below(in, 65536);
    switch (fault->kind) {
    case SIM_CUT:
    case SIM_SILENT_CUT:
        fault->amount = amount % 700;
        break;
    case SIM_PARTITION:
        fault->amount = 1 + amount % 3;
        break;
    case SIM_SLOW:
        fault->amount = between(amount, SIM_MS, lease_ns / 2);
        break;
    case SIM_CLIENT_STEP:
    case SIM_SERVER_FORWARD:
    case SIM_SERVER_BACK:
        fault->amount = between(amount, SIM_MS, 3 * lease_ns);
        break;
    default:
        fault->amount = amount % 1000;
        break;
    }
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static struct fr_lua *lua;
    struct fuzz_input in = { data, len };
    struct sim_plan plan = { 0 };
    struct sim_result result;

    if (lua == NULL)
        lua = fr_lua_new();
    read_world(&plan, &in);
    while (in.left > 0 && plan.n_faults < SIM_FAULTS_MAX)
        read_fault(&plan, &plan.fault[plan.n_faults++], &in);
    /* A failover rolls the store back, so it needs a recovery period and the checks for that. */
    for (int i = 0; i < plan.n_faults && !plan.failover; i++)
        if (plan.fault[i].kind == SIM_FAILOVER)
            sim_plan_add_failovers(&plan, true);
    if (plan.n_faults == 0) { /* a fault-free run allows no loss, so use a fast network */
        plan.late = 0;
        plan.latency_ns = 50 * SIM_US;
    }
    sim_run(&plan, lua, false, &result);
    if (result.failure[0] != '\0') {
        sim_plan_print(&plan);
        (void)fprintf(stderr, "%s\n", result.failure);
        abort();
    }
    return 0;
}
