/* Transactions in the simulator. Parallel tasks of each transaction add to counters under their
 * locks, and only the commit shows those updates to others. PAWL_SIM_SEEDS=N runs N seeds. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "check.h"
#include "engine/transaction.h"
#include "lib/seeds.h"
#include "sim.h"

enum { N_CLIENTS = 2, N_JOBS = 5, N_TASKS = 4, ALL_LOCKS = (1 << SIM_LOCKS_MAX) - 1 };

#define WORK_NS (5 * SIM_MS)
#define CHECK(condition, rule) ((condition) ? (void)0 : sim_fail(sim, "%s", rule))

struct task {
    struct job *job;
    unsigned names; /* one bit for each lock */
    uint64_t id;
    struct pawl_lock *lock;
    int read[SIM_LOCKS_MAX];
    int n_rounds;
};

/* Runs one transaction after another, until the database closes. */
struct job {
    struct sim_client *client;
    struct pawl_transaction *transaction;
    struct task tasks[N_TASKS];
    int n_running;
    int written[SIM_LOCKS_MAX], n_updates[SIM_LOCKS_MAX];
    uint64_t tokens[SIM_LOCKS_MAX];
    bool must_roll_back;
    int64_t call_ns;
};

static struct {
    struct sim_rng rng;
    struct job jobs[N_JOBS];
    int64_t wait_ms; /* PAWL_FOREVER makes each job lock the first name first: no deadlock then */
    bool cancels, deletes, is_closed;
    int n_active, n_commits, n_refusals, n_failures;
    int counters[SIM_LOCKS_MAX], n_updates[SIM_LOCKS_MAX];
} db;

static void begin(struct sim_world *w, void *arg, int64_t number);
static void acquire(struct sim_world *w, void *arg, int64_t names);

static void soon(sim_event_fn run, void *arg, int64_t number)
{
    sim_at(sim, sim->now_ns + sim_below(&db.rng, WORK_NS), run, arg, number);
}

static bool is_in_time(const struct job *job)
{
    return sim->now_ns - job->call_ns < (pawli_transaction_wait_ms(job->client->pawl) + 5) * SIM_MS;
}

static void on_ended(void *arg, int result)
{
    struct job *job = arg;

    CHECK(result == PAWL_OK && is_in_time(job), "an end is quick");
    pawl_transaction_free(job->transaction);
    soon(begin, job, 0);
}

static void end(struct sim_world *w, void *arg, int64_t commits)
{
    struct job *job = arg;

    for (int i = 0; i < SIM_LOCKS_MAX && commits; i++) {
        db.counters[i] = job->n_updates[i] > 0 ? job->written[i] : db.counters[i];
        db.n_updates[i] += job->n_updates[i];
        CHECK(db.deletes || db.counters[i] == db.n_updates[i], "no update is lost");
    }
    db.n_commits += (int)commits;
    job->call_ns = w->now_ns;
    sim_client_enter(job->client);
    CHECK(pawl_transaction_end_async(job->transaction, on_ended, job) == PAWL_OK, "an end starts");
    sim_client_leave(job->client);
}

static void on_confirmed(void *arg, int result)
{
    struct job *job = arg;

    CHECK(is_in_time(job), "a confirmation is quick");
    CHECK(result == PAWL_OK || db.deletes, "a healthy transaction commits");
    CHECK(result != PAWL_OK || !job->must_roll_back, "a deleted lock stops the commit");
    db.n_refusals += result != PAWL_OK;
    soon(end, job, result == PAWL_OK);
}

static void confirm(struct sim_world *w, void *arg, int64_t number)
{
    struct job *job = arg;

    (void)number;
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        job->must_roll_back |= job->tokens[i] != 0 && job->tokens[i] != sim_check_token(w, i);
    job->call_ns = w->now_ns;
    sim_client_enter(job->client);
    CHECK(pawl_transaction_confirm_async(job->transaction, on_confirmed, job) == PAWL_OK,
          "a confirmation starts");
    sim_client_leave(job->client);
}

static void continue_task(struct task *task)
{
    struct job *job = task->job;

    /* The first round of the first task has run alone. */
    if (task == job->tasks && task->n_rounds == 0)
        for (; job->n_running < N_TASKS; job->n_running++)
            soon(acquire, &job->tasks[job->n_running], sim_between(&db.rng, 1, ALL_LOCKS));
    if (++task->n_rounds < 3)
        soon(acquire, task, sim_between(&db.rng, 1, ALL_LOCKS));
    else if (--job->n_running == 0)
        soon(confirm, job, 0);
}

static void finish_work(struct sim_world *w, void *arg, int64_t number)
{
    struct task *task = arg;
    struct job *job = task->job;

    (void)w;
    (void)number;
    for (int i = 0; i < SIM_LOCKS_MAX; i++) {
        if (task->names >> i & 1) {
            job->written[i] = task->read[i] + 1;
            job->n_updates[i]++;
        }
    }
    sim_client_enter(job->client);
    CHECK(pawl_transaction_keep(job->transaction, task->lock, 0) >= 0, "an open transaction keeps");
    pawl_lock_free(task->lock);
    task->lock = NULL;
    sim_client_leave(job->client);
    continue_task(task);
}

static void check_grant(const struct task *task, const struct pawl_lock *lock)
{
    struct job *job = task->job;

    for (int i = 0; i < SIM_LOCKS_MAX; i++) {
        uint64_t token = pawl_lock_name_token(lock, sim_lock_name(i));

        if (token == 0)
            continue;
        for (const struct task *other = job->tasks; other < job->tasks + N_TASKS; other++)
            CHECK(other->lock == NULL ||
                      pawl_lock_name_token(other->lock, sim_lock_name(i)) != token,
                  "a kept name goes to one handle at a time");
        CHECK(db.deletes || job->tokens[i] == 0 || job->tokens[i] == token,
              "a transaction holds a name without a gap");
        job->tokens[i] = job->tokens[i] == 0 ? token : job->tokens[i];
    }
}

static void on_acquired(void *arg, int result, struct pawl_lock *lock)
{
    struct task *task = arg;
    const struct job *job = task->job;

    if (result != PAWL_OK) {
        CHECK(db.wait_ms != PAWL_FOREVER, "a transaction never waits for itself");
        CHECK(db.deletes || result == PAWL_EBUSY || result == PAWL_ECANCELED,
              "a healthy store causes no error");
        db.n_failures++;
        continue_task(task);
        return;
    }
    check_grant(task, lock);
    task->lock = lock;
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        task->read[i] = job->n_updates[i] > 0 ? job->written[i] : db.counters[i];
    soon(finish_work, task, 0);
}

static void cancel(struct sim_world *w, void *arg, int64_t id)
{
    struct sim_client *client = arg;

    (void)w;
    sim_client_enter(client);
    (void)pawl_cancel(client->pawl, (uint64_t)id);
    sim_client_leave(client);
    sim_client_app_soon(client, SIM_US);
}

static void acquire(struct sim_world *w, void *arg, int64_t names)
{
    struct task *task = arg;
    struct job *job = task->job;
    const char *texts[SIM_LOCKS_MAX];
    size_t n_texts = 0;
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = db.wait_ms,
                                         .transactions = &job->transaction, .n_transactions = 1 };

    (void)w;
    task->names = (unsigned)names;
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        if (names >> i & 1)
            texts[n_texts++] = sim_lock_name(i);
    sim_client_enter(job->client);
    CHECK(pawl_lock_acquire_many_async(job->client->pawl, texts, n_texts, &options, on_acquired,
                                       task, &task->id) == PAWL_OK,
          "an acquire starts");
    sim_client_leave(job->client);
    if (db.cancels && sim_chance(&db.rng, 300000))
        soon(cancel, job->client, (int64_t)task->id);
}

static void begin(struct sim_world *w, void *arg, int64_t number)
{
    struct job *job = arg;

    (void)number;
    if (db.is_closed) {
        db.n_active--;
        return;
    }
    *job = (struct job){ .client = job->client, .n_running = 1 };
    for (int i = 0; i < N_TASKS; i++)
        job->tasks[i].job = job;
    sim_client_enter(job->client);
    CHECK(pawl_transaction_new(job->client->pawl, &job->transaction) == PAWL_OK, "it begins");
    sim_client_leave(job->client);
    acquire(w, job->tasks, db.wait_ms == PAWL_FOREVER ? 1 : sim_between(&db.rng, 1, ALL_LOCKS));
}

static void run_ms(int64_t duration_ms)
{
    sim_run_until(sim, sim->now_ns + duration_ms * SIM_MS);
}

static void open_database(struct sim_world *w, int64_t wait_ms)
{
    memset(&db, 0, sizeof db);
    sim_rng_init(&db.rng, w->plan.seed, 4);
    db.wait_ms = wait_ms;
    run_ms(1000);
    for (; db.n_active < N_JOBS; db.n_active++) {
        db.jobs[db.n_active].client = &w->client[db.n_active % N_CLIENTS];
        soon(begin, &db.jobs[db.n_active], 0);
    }
}

static void close_database(void)
{
    db.is_closed = true;
    for (int i = 0; i < 60 && db.n_active > 0; i++)
        run_ms(1000);
    CHECK(db.n_active == 0, "every call ends");
    CHECK(db.n_commits > 0, "transactions commit");
    run_ms(1000);
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        CHECK(sim_check_token(sim, i) == 0, "no name stays locked");
}

/* ---- Workloads ---- */

static void tasks_take_turns_and_lose_no_update(struct sim_world *w)
{
    open_database(w, PAWL_FOREVER);
    run_ms(1500);
    close_database();
}

static void timeouts_and_cancellations_leave_nothing_behind(struct sim_world *w)
{
    open_database(w, 40);
    db.cancels = true;
    run_ms(1500);
    close_database();
    CHECK(db.n_failures > 0, "acquires fail");
}

static void deleted_lock_stops_the_commit(struct sim_world *w)
{
    open_database(w, 100);
    db.deletes = true;
    for (int i = 0; i < 30; i++) {
        int lock = (int)sim_below(&db.rng, SIM_LOCKS_MAX);

        run_ms(sim_between(&db.rng, 1, 150));
        sim_check_void(w, lock);
        sim_operator(w, "DEL", sim_lock_name(lock), NULL);
    }
    run_ms(1000);
    close_database();
    CHECK(db.n_refusals > 0, "commits are refused");
}

static void stalled_store_delays_no_commit_for_long(struct sim_world *w)
{
    open_database(w, PAWL_FOREVER);
    w->fault_free = false;
    for (int i = 0; i < 12; i++) {
        run_ms(sim_between(&db.rng, 1, 300));
        w->server_paused_until_ns = w->now_ns + 1500 * SIM_MS;
        run_ms(1500);
    }
    close_database();
}

/* ---- Running ---- */

struct workload {
    void (*drive)(struct sim_world *w);
};

static struct fr_lua *lua;

static void run_seeds(void **state)
{
    static const int64_t latencies_us[] = { 50, 200, 500, 1000, 2000 };
    uint64_t n_seeds = seed_count(6);

    for (uint64_t seed = 1; seed <= n_seeds; seed++) {
        struct sim_plan plan = { .seed = seed,
                                 .n_clients = N_CLIENTS,
                                 .n_locks = SIM_LOCKS_MAX,
                                 .lease_ms = 30000,
                                 .latency_ns = latencies_us[seed % 5] * SIM_US,
                                 .drive = ((struct workload *)*state)->drive };
        struct sim_result result;

        sim_run(&plan, lua, false, &result);
        if (result.failure[0] != '\0')
            fail_msg("seed %llu: %s", (unsigned long long)seed, result.failure);
    }
}

#define WORKLOAD(drive)                                                                            \
    ((struct CMUnitTest){ #drive, run_seeds, NULL, NULL, &(struct workload){ drive } })

int main(void)
{
    const struct CMUnitTest tests[] = {
        WORKLOAD(tasks_take_turns_and_lose_no_update),
        WORKLOAD(timeouts_and_cancellations_leave_nothing_behind),
        WORKLOAD(deleted_lock_stops_the_commit),
        WORKLOAD(stalled_store_delays_no_commit_for_long),
    };
    int n_failed;

    lua = fr_lua_new();
    n_failed = cmocka_run_group_tests(tests, NULL, NULL);
    fr_lua_free(lua);
    return n_failed;
}
