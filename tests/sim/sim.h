/*
 * Shared simulator types. One thread simulates the clocks, the network and the server. Clients run
 * the real library on the platform in platform.c.
 */
#ifndef SIM_SIM_H
#define SIM_SIM_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl_admin.h>

#include "core/result.h"
#include "fake_redis.h"
#include "rng.h"
#include "platform/platform.h"
#include "util/list.h"

#define SIM_CLIENTS_MAX 6
#define SIM_FEW_ACTORS 3 /* the most per client, unless the plan has a crowd */
#define SIM_ACTORS_MAX (3 * PAWL_FIFO_WAITERS)
#define SIM_LOCKS_MAX 3
#define SIM_FAULTS_MAX 24
#define SIM_LONG_LEASE 8                  /* the longest lease, as a multiple of the plan's lease */
#define SIM_DELAY_MAX_NS (3 * SIM_SECOND) /* of a delayed or duplicated request */
#define SIM_MS INT64_C(1000000)
#define SIM_US INT64_C(1000)
#define SIM_SECOND INT64_C(1000000000)

struct sim_world;
struct sim_client;
struct sim_conn;
struct sim_actor;
struct sim_node;

/* ---- the plan derived from a seed ---- */

enum sim_fault_kind {
    SIM_PAUSE,       /* a client's process is stopped */
    SIM_SUSPEND,     /* its machine is suspended: BOOTTIME keeps running */
    SIM_FREEZE,      /* its virtual machine is frozen: BOOTTIME stops, REALTIME jumps */
    SIM_STARVE,      /* only its engine thread is stopped */
    SIM_KILL,        /* its process is killed; another is started */
    SIM_CLOSE,       /* it closes its client and opens another */
    SIM_CLIENT_STEP, /* its REALTIME is stepped */
    SIM_PARTITION,   /* traffic is blocked in one or both directions */
    SIM_CUT,         /* its connection breaks within the next bytes */
    SIM_SILENT_CUT,  /* like SIM_CUT, but the client sees no reset */
    SIM_SLOW,        /* latency rises */
    SIM_REPLAY,      /* an old request is delivered once more */
    SIM_DELAY,       /* for a while, requests are held back and can outlive their connection */
    SIM_DUPLICATE,   /* for a while, requests are executed a second time after a delay */
    SIM_SERVER_PAUSE,
    SIM_RESTART,       /* keeps the data */
    SIM_RESTART_EMPTY, /* loses the data */
    SIM_SCRIPT_FLUSH,
    SIM_EVICT,  /* a key vanishes */
    SIM_DELETE, /* an operator deletes a lock */
    SIM_FLUSHALL,
    SIM_SERVER_FORWARD, /* the server's clock is stepped */
    SIM_SERVER_BACK,
    SIM_OOM,
    SIM_MISCONF,
    SIM_PERSIST,  /* an operator removes a lock's TTL */
    SIM_FOREIGN,  /* another client overwrites a lock with a string */
    SIM_FAILOVER, /* replication stalls, then the replica is promoted */
    SIM_N_FAULTS
};

struct sim_fault {
    int64_t at_ns;
    enum sim_fault_kind kind;
    int client;
    int lock;
    int64_t for_ns;
    int64_t amount; /* by kind: ns of a step, bytes until a cut, directions */
};

enum sim_store { SIM_SINGLE, SIM_REDLOCK, SIM_CLUSTER, SIM_SENTINEL };

struct sim_plan {
    uint64_t seed;
    bool failover;           /* see failover.c */
    int64_t recovery_ms;     /* recovery_period */
    bool has_default_faults; /* see defaults.c */
    bool uses_defaults;      /* the clients set no recovery_period */
    int n_nodes;             /* of a Redlock or Cluster run (quorum.h); otherwise 0 */
    enum sim_store store;
    int n_clients;
    int n_actors; /* per client */
    int n_locks;
    int64_t run_ns;
    int64_t lease_ms;
    int64_t latency_ns;
    int64_t preempt; /* probability (ppm) of preemption at a clock read */
    int64_t late;    /* probability (ppm) that sent data survives a reset */
    int drift_ppm;
    bool checks; /* actors check all their handles at each step */
    /* The workload. Each is a probability in parts per million. */
    int64_t shared_ppm;     /* an actor uses an owner that all clients share */
    int64_t no_renew_ppm;   /* an acquire disables renewal */
    int64_t long_lease_ppm; /* an acquire or extend requests the longest lease */
    int64_t mutate_ppm;     /* a holder's step is a mutating call */
    int64_t reader_ppm;     /* an acquire is shared */
    int64_t semaphore_ppm;  /* an acquire requests a permit */
    int64_t min_hold_ppm;   /* an acquire has a minimum hold time */
    bool lockstep;          /* actors act at the same instants, so that requests form batches */
    bool stresses_calls;    /* faults are aimed at calls, and some extends and releases block */
    int64_t crowd_wait_ms;  /* if not 0, a lock is overloaded, and most callers wait this long */
    void (*drive)(struct sim_world *w); /* optional: runs a workload of its own first */
    int n_faults;
    struct sim_fault fault[SIM_FAULTS_MAX];
    uint32_t mask; /* faults disabled by the shrinker */
};

void sim_plan_make(struct sim_plan *plan, uint64_t seed);
/* Replaces the faults that recovery_period does not cover by failovers. */
void sim_plan_add_failovers(struct sim_plan *plan, bool protect);
/* Replaces the faults that the default settings do not cover by data losses and evictions. Unless
 * @protect is set, the clients have recovery_period=0. */
void sim_plan_add_defaults(struct sim_plan *plan, bool protect);
bool sim_defaults_cover(enum sim_fault_kind kind);
/* Returns true if it has injected @fault, which must outlive the run. */
bool sim_defaults_inject(struct sim_world *w, struct sim_fault *fault);
/* Returns whether @lock was evicted so recently that its lease may have run at @since_ns. */
bool sim_defaults_may_be_evicted(const struct sim_world *w, int lock, int64_t since_ns);
/* Removes from a copy of the data what the scripts do not replicate. */
void sim_defaults_strip_replica(struct fr_db *replica);
void sim_plan_print(const struct sim_plan *plan);
const char *sim_fault_name(enum sim_fault_kind kind);

/* ---- coverage ---- */

/* A call counts only if it had the intended result. coverage.c describes each value. */
enum sim_workload {
    SIM_DID_EXCLUSIVE,
    SIM_DID_SHARED,
    SIM_DID_SEMAPHORE,
    SIM_DID_FIXED_LEASE,
    SIM_DID_SHARED_OWNER,
    SIM_DID_LOCAL_REENTRY,
    SIM_DID_STORED_REENTRY,
    SIM_DID_BUSY_TRY,
    SIM_DID_TIME_OUT,
    SIM_DID_CANCEL,
    SIM_DID_CROWD,
    SIM_DID_CLAIM,
    SIM_DID_EXTEND,
    SIM_DID_BLOCKING_EXTEND,
    SIM_DID_RELEASE,
    SIM_DID_BLOCKING_RELEASE,
    SIM_DID_MIN_HOLD,
    SIM_DID_FREE,
    SIM_DID_DETACH,
    SIM_DID_DETACH_WITH_TEXT,
    SIM_DID_RELEASE_BY_TEXT,
    SIM_DID_REVOKE,
    SIM_DID_FORCE_NOW,
    SIM_DID_INSPECT,
    SIM_DID_AIM,
    SIM_N_WORKLOADS
};

/* The plans of this many consecutive seeds contain every kind of fault. */
#define SIM_COVERAGE_SEEDS 70

/* How often each workload and fault has occurred. */
struct sim_coverage {
    uint64_t workloads[SIM_N_WORKLOADS];
    uint64_t faults[SIM_N_FAULTS];
};

void sim_coverage_add(struct sim_coverage *sum, const struct sim_coverage *run);
/* Prints a line for all that the mode supports but @sum lacks. Returns the number of lines. */
unsigned sim_coverage_report_gaps(const struct sim_coverage *sum, enum sim_store store,
                                  bool failover, bool has_default_faults);

/* ---- the world ---- */

typedef void (*sim_event_fn)(struct sim_world *w, void *arg, int64_t number);

struct sim_event {
    int64_t at_ns;
    uint64_t seq;
    sim_event_fn run;
    void *arg;
    int64_t number;
};

/* A clock that runs at its own rate. */
struct sim_clock {
    int64_t true_ns; /* reference point in true time */
    int64_t base_ns; /* the clock's reading at true_ns */
    int64_t ppm;
    bool stopped;
};

int64_t sim_clock_at(const struct sim_clock *clock, int64_t true_ns);
/* Returns the first true time at which the clock reads @shown_ns. */
int64_t sim_clock_when(const struct sim_clock *clock, int64_t shown_ns);
void sim_clock_set(struct sim_clock *clock, int64_t true_ns, int64_t shown_ns);

struct sim_client {
    struct sim_world *w;
    int number;
    unsigned generation; /* incremented at each process start */
    struct pawl_client *pawl;
    struct sim_clock boot;
    int64_t real_minus_boot_ns;
    struct sim_rng rng;
    bool alive;
    bool closing;   /* inside pawl_client_close() */
    bool preempted; /* its code is on the stack, stopped at a clock read */
    int on_stack;   /* nesting depth of sim_client_enter() */
    bool killed;    /* runs only to free its memory, on a private clock */
    int64_t killed_ns;
    int64_t frozen_ns;  /* duration of the current freeze */
    int64_t stepped_ns; /* sum of all its freezes and clock steps so far */
    int64_t paused_until_ns;
    int64_t starved_until_ns;
    int64_t disturbed_ns; /* end of the most recent stall */
    uint64_t wakeup_seq;  /* wakeup events with another number are stale */
    int64_t wakeup_at_ns;
    bool app_pending;
    int64_t blocked_until_ns[2]; /* to and from the server */
    int64_t slow_ns;
    int64_t cut_in; /* bytes until the cut; -1: none */
    bool cut_silent;
    struct sim_actor *actor[SIM_ACTORS_MAX];
};

/* What a call applies to. Members that the call does not determine are empty or 0. */
struct sim_hold {
    int lock;
    char owner[PAWL_OWNER_TEXT_MAX + 1];
    char id[33];
    uint64_t token;
    int64_t min_hold_ms;
    int64_t min_hold_end_ns; /* in true time, as the holder's client counts it */
};

struct sim_world {
    struct sim_plan plan;
    int64_t now_ns;
    struct sim_event *heap;
    size_t n_events;
    size_t capacity;
    uint64_t seq;
    uint64_t n_steps;
    uint64_t hash; /* hash of the event log */
    bool verbose;
    bool nested;   /* a client that is preempted or waits runs the world from its stack */
    bool checking; /* a check reads a handle, and must not be preempted */
    bool healing;
    bool fault_free; /* the plan has no faults at all */
    struct sim_rng net_rng;
    struct sim_rng id_rng;
    struct sim_client client[SIM_CLIENTS_MAX];
    struct sim_client *current; /* the client whose code is executing */
    struct sim_conn *conns;
    char detached[PAWL_DETACHED_SIZE];      /* a hold that any actor may release; "": none */
    struct sim_hold detached_hold;          /* what that text stands for */
    struct sim_fault aimed[SIM_FAULTS_MAX]; /* copies of the plan's faults; see sim_fault_aim() */
    int n_aimed;
    int last_fd;
    int64_t delay_until_ns;     /* end of SIM_DELAY */
    int64_t duplicate_until_ns; /* end of SIM_DUPLICATE */

    /* the server */
    struct fr_server server;
    struct fr_db replica;
    struct sim_clock server_clock; /* REALTIME, ns since 1970 */
    int64_t server_paused_until_ns;
    bool server_down;
    bool server_scheduled;
    int64_t server_max_us; /* highest clock reading so far */
    bool data_lost;
    int64_t evicted_ns[SIM_LOCKS_MAX]; /* when each lock was last evicted, or 0 */
    int64_t loss_ns; /* when the server last lost or evicted data, in a failover run */
    uint64_t n_served;
    int serving; /* the node that is executing a command; 0 for the single server */

    struct sim_check *check;
    struct sim_coverage coverage;
    char failure[400]; /* the first violation, or "" */
    uint64_t n_grants;
    uint64_t n_checks;
    uint64_t n_handoffs;
    uint64_t n_orphans; /* handoffs to abandoned waiters */
    uint64_t n_lost;
    uint64_t n_unknown;
};

extern struct sim_world *sim; /* the current run, for the platform */

void sim_at(struct sim_world *w, int64_t at_ns, sim_event_fn run, void *arg, int64_t number);
/* Run the next event; false if none is left or something failed. */
bool sim_step(struct sim_world *w);
void sim_run_until(struct sim_world *w, int64_t until_ns);
/* Adds an entry to the log hash, and prints it in verbose mode. */
void sim_log(struct sim_world *w, const char *what, int64_t a, int64_t b);
/* Records the first invariant violation and ends the run. */
void sim_fail(struct sim_world *w, const char *format, ...) __attribute__((format(printf, 2, 3)));
static inline bool sim_failed(const struct sim_world *w)
{
    return w->failure[0] != '\0';
}

struct sim_result {
    char failure[400];
    uint64_t hash;
    uint64_t n_steps;
    int64_t simulated_ns;
    uint64_t n_grants;
    uint64_t n_checks;
    uint64_t n_handoffs;
    uint64_t n_orphans; /* handoffs to abandoned waiters */
    uint64_t n_lost;
    uint64_t n_unknown;
    uint64_t n_served;
    struct sim_coverage coverage;
};

/* Run one plan to its end. @lua is shared between runs. */
void sim_run(const struct sim_plan *plan, struct fr_lua *lua, bool verbose,
             struct sim_result *ret_result);

/* ---- clients ---- */

int64_t sim_boot_ns(const struct sim_client *client);
int64_t sim_real_ns(const struct sim_client *client);
bool sim_stopped(const struct sim_client *client);
void sim_client_open(struct sim_client *client);
void sim_client_close(struct sim_client *client);
/* Simulates SIGKILL. */
void sim_client_kill(struct sim_client *client);
/* These bracket all client code. Cleanup after a kill waits until the stack has unwound. */
void sim_client_enter(struct sim_client *client);
void sim_client_leave(struct sim_client *client);
void sim_client_pause(struct sim_client *client, int64_t until_ns);
/* Schedules a dispatch if the client's descriptor is readable. */
void sim_client_app_soon(struct sim_client *client, int64_t in_ns);

/* Schedules a wakeup of the client's threads at @at_ns. */
void sim_threads_wake(struct sim_client *client, int64_t at_ns);
/* Runs the threads that can continue, and schedules the next wakeup. */
void sim_threads_run(struct sim_client *client);
/* Returns the PAWLI_IN and PAWLI_OUT readiness of a socket or wakeup. */
unsigned sim_fd_ready(const struct sim_client *client, int fd);

/* ---- network and server ---- */

#define SIM_FIRST_SOCKET 1000 /* lower descriptors are wakeups */

/* A random delay for a request, on the scale of the lease. */
int64_t sim_request_delay_ns(struct sim_world *w);
void sim_conns_free(struct sim_world *w);
/* Returns the PAWLI_IN and PAWLI_OUT readiness of @fd. */
unsigned sim_conn_ready(const struct sim_world *w, int fd);
/* Closes or resets all of the client's connections. */
void sim_client_disconnect(struct sim_client *client, bool reset);
void sim_server_wake(struct sim_world *w);
void sim_server_restart(struct sim_world *w, int64_t down_ns, bool keep_data);
int64_t sim_server_us(struct sim_world *w);
/* Run a command as an operator on the server. */
void sim_operator(struct sim_world *w, const char *command, const char *key, const char *more);
/* Sends the server's buffered output. */
void sim_conns_send(struct sim_world *w);
struct sim_conn *sim_conn_with_input(struct sim_world *w);
struct fr_conn *sim_conn_peer(struct sim_conn *conn);
/* Resets the connections of a Redlock node, or with NULL those of the single server. */
void sim_conns_break(struct sim_world *w, const struct sim_node *node);

/* ---- faults ---- */

void sim_faults_start(struct sim_world *w);
/* A call is too short for the plan's faults to hit it often. These functions disturb the call that
 * @client is about to make: the first repeats one of the plan's faults, the second breaks links. */
void sim_fault_aim(struct sim_client *client, int lock);
void sim_fault_break_links(struct sim_client *client);
void sim_failover(struct sim_world *w, const struct sim_fault *fault);
/* Replaces the keys of @to. */
void sim_copy_db(struct fr_db *to, const struct fr_db *from);
void sim_faults_heal(struct sim_world *w);

/* ---- actors ---- */

struct sim_actor *sim_actor_new(struct sim_client *client, int number);
void sim_actor_free(struct sim_actor *actor);
bool sim_actor_idle(const struct sim_actor *actor);
void sim_actor_start(struct sim_actor *actor);
/* Discards the actor's state after its client was killed or closed. */
void sim_actor_reset(struct sim_actor *actor);
void sim_actor_print(const struct sim_actor *actor);
const char *sim_lock_name(int lock);

#endif
