/* Which renewal ends PAWL_EUNCONFIRMED. The clocks of three Redlock nodes jump when two nodes have
 * run a renewal. The third node's reply reveals the jump, and the two older replies come later. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "quorum.h"
#include "sim.h"

#define N_NODES 3

enum direction { REQUESTS, REPLIES };

struct scenario {
    int64_t jump_ns;
    bool holder_checks; /* a check of an unconfirmed lock also requests a renewal */
    int result;
};

static const struct scenario *scenario;
static struct pawl_lock *lock;
static int64_t acquired_ns;

static void on_acquired(void *arg, int result, struct pawl_lock *granted)
{
    (void)arg;
    (void)result;
    lock = granted;
    acquired_ns = sim->now_ns;
}

static void run_until(int64_t held_ms)
{
    sim_run_until(sim, acquired_ns + held_ms * SIM_MS);
}

static void delay_until(int node, enum direction direction, int64_t held_ms)
{
    sim_node_at_port(SIM_FIRST_PORT + node)->blocked_until_ns[0][direction] =
        acquired_ns + held_ms * SIM_MS;
}

static void expect_at(int64_t held_ms, int expected)
{
    int rc;

    run_until(held_ms);
    sim_client_enter(&sim->client[0]);
    rc = pawl_lock_check(lock);
    sim_client_leave(&sim->client[0]);
    if (rc != expected)
        sim_fail(sim, "after %lld ms, the check says: %s", (long long)held_ms, pawl_strerror(rc));
}

static void drive(struct sim_world *w)
{
    struct sim_client *client = &w->client[0];

    sim_run_until(w, SIM_SECOND);
    sim_client_enter(client);
    (void)pawl_lock_acquire_async(client->pawl, sim_lock_name(0), NULL, on_acquired, NULL, NULL);
    sim_client_leave(client);
    sim_run_until(w, 2 * SIM_SECOND);

    /* The first renewal is sent after 9 to 10 s. */
    run_until(8900);
    delay_until(0, REQUESTS, 10400);
    delay_until(1, REPLIES, 10600);
    delay_until(2, REPLIES, 10600);
    expect_at(10300, PAWL_OK);
    for (int i = 0; i < N_NODES; i++)
        sim_node_at_port(SIM_FIRST_PORT + i)->clock.base_ns += scenario->jump_ns;

    run_until(10500);
    for (int i = 0; i < N_NODES; i++)
        delay_until(i, REQUESTS, 10800);
    for (int64_t held_ms = 10500; scenario->holder_checks && held_ms <= 10800; held_ms += 10)
        expect_at(held_ms, PAWL_EUNCONFIRMED);
    expect_at(10850, scenario->result);

    sim_client_enter(client);
    pawl_lock_free(lock);
    sim_client_leave(client);
}

static struct fr_lua *lua;

static void run(void **state)
{
    struct sim_plan plan = { .seed = 1,
                             .store = SIM_REDLOCK,
                             .n_nodes = N_NODES,
                             .n_clients = 1,
                             .n_locks = 1,
                             .lease_ms = 30000,
                             .latency_ns = SIM_MS,
                             .drive = drive };
    struct sim_result result;

    scenario = *state;
    sim_run(&plan, lua, false, &result);
    assert_string_equal(result.failure, "");
}

int main(void)
{
    struct scenario expired = { 60 * SIM_SECOND, true, PAWL_ELOST_TAKEN };
    struct scenario held = { 15 * SIM_SECOND, true, PAWL_OK };
    struct scenario unchecked = { 15 * SIM_SECOND, false, PAWL_OK };
    const struct CMUnitTest tests[] = {
        { "older_renewal_does_not_confirm_an_expired_lock", run, NULL, NULL, &expired },
        { "new_renewal_confirms_a_held_lock", run, NULL, NULL, &held },
        { "confirmation_needs_no_check_by_the_holder", run, NULL, NULL, &unchecked },
    };
    int n_failed;

    lua = fr_lua_new();
    n_failed = cmocka_run_group_tests(tests, NULL, NULL);
    fr_lua_free(lua);
    return n_failed;
}
