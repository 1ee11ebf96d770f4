/* Checks that many runs together had every call, kind of lock and fault that their mode supports.
 * The tables repeat on purpose what the plans are meant to contain: if they were derived from the
 * plans, a workload that vanished from a plan would vanish from this check too. */
#include <stdio.h>

#include "sim.h"

enum mode { SINGLE = 1, FAILOVER = 2, REDLOCK = 4, REPLICATED = 8 /* Sentinel and Cluster */ };

#define ALL_BUT_SINGLE (FAILOVER | REDLOCK | REPLICATED)

static const struct {
    const char *name;
    unsigned absent_from;
} workloads[SIM_N_WORKLOADS] = {
    [SIM_DID_EXCLUSIVE] = { "exclusive lock", 0 },
    [SIM_DID_SHARED] = { "shared lock", REDLOCK },
    [SIM_DID_SEMAPHORE] = { "semaphore", REDLOCK },
    [SIM_DID_FIXED_LEASE] = { "lock without renewal", 0 },
    [SIM_DID_SHARED_OWNER] = { "owner that clients share", 0 },
    [SIM_DID_LOCAL_REENTRY] = { "re-entry inside the client", 0 },
    [SIM_DID_STORED_REENTRY] = { "re-entry in the store", 0 },
    [SIM_DID_BUSY_TRY] = { "try of a busy lock", 0 },
    [SIM_DID_TIME_OUT] = { "wait that timed out", 0 },
    [SIM_DID_CANCEL] = { "canceled wait", 0 },
    [SIM_DID_CROWD] = { "overloaded lock", 0 },
    [SIM_DID_CLAIM] = { "claim of the fenced resource", 0 },
    [SIM_DID_EXTEND] = { "asynchronous extend", 0 },
    [SIM_DID_BLOCKING_EXTEND] = { "blocking extend", 0 },
    [SIM_DID_RELEASE] = { "asynchronous release", 0 },
    [SIM_DID_BLOCKING_RELEASE] = { "blocking release", 0 },
    [SIM_DID_MIN_HOLD] = { "release within a minimum hold time", 0 },
    [SIM_DID_FREE] = { "release by freeing the handle", 0 },
    [SIM_DID_DETACH] = { "detach without text", 0 },
    [SIM_DID_DETACH_WITH_TEXT] = { "detach with text", 0 },
    [SIM_DID_RELEASE_BY_TEXT] = { "release by text", 0 },
    [SIM_DID_REVOKE] = { "revoke", 0 },
    [SIM_DID_FORCE_NOW] = { "immediate force-release", ALL_BUT_SINGLE },
    [SIM_DID_INSPECT] = { "inspect", 0 },
    [SIM_DID_AIM] = { "fault that was aimed at a call", 0 },
};

/* A fault that is not listed must occur in every mode. */
static const unsigned fault_absent_from[SIM_N_FAULTS] = {
    [SIM_REPLAY] = REDLOCK | REPLICATED,
    [SIM_DUPLICATE] = REDLOCK | REPLICATED,
    [SIM_RESTART] = REPLICATED,
    [SIM_EVICT] = ALL_BUT_SINGLE,
    [SIM_DELETE] = ALL_BUT_SINGLE,
    [SIM_FLUSHALL] = REDLOCK | REPLICATED,
    [SIM_SERVER_FORWARD] = ALL_BUT_SINGLE,
    [SIM_SERVER_BACK] = ALL_BUT_SINGLE,
    [SIM_MISCONF] = REDLOCK | REPLICATED,
    [SIM_PERSIST] = REDLOCK | REPLICATED,
    [SIM_FOREIGN] = ALL_BUT_SINGLE,
    [SIM_FAILOVER] = SINGLE | REDLOCK,
};

void sim_coverage_add(struct sim_coverage *sum, const struct sim_coverage *run)
{
    for (int i = 0; i < SIM_N_WORKLOADS; i++)
        sum->workloads[i] += run->workloads[i];
    for (int i = 0; i < SIM_N_FAULTS; i++)
        sum->faults[i] += run->faults[i];
}

static enum mode mode_of(enum sim_store store, bool failover)
{
    if (store == SIM_SINGLE)
        return failover ? FAILOVER : SINGLE;
    return store == SIM_REDLOCK ? REDLOCK : REPLICATED;
}

unsigned sim_coverage_report_gaps(const struct sim_coverage *sum, enum sim_store store,
                                  bool failover, bool has_default_faults)
{
    enum mode mode = mode_of(store, failover || has_default_faults);
    unsigned n_gaps = 0;

    for (int i = 0; i < SIM_N_WORKLOADS; i++) {
        if (sum->workloads[i] == 0 && (workloads[i].absent_from & mode) == 0) {
            printf("never occurred: %s\n", workloads[i].name);
            n_gaps++;
        }
    }
    for (enum sim_fault_kind kind = 0; kind < SIM_N_FAULTS; kind++) {
        bool is_expected =
            has_default_faults ? sim_defaults_cover(kind) : (fault_absent_from[kind] & mode) == 0;

        if (sum->faults[kind] == 0 && is_expected) {
            printf("never occurred: the fault '%s'\n", sim_fault_name(kind));
            n_gaps++;
        }
    }
    return n_gaps;
}
