/* When a Redis waiter must confirm a handoff of the full lease. Two waiters of one client follow a
 * holder, so that the release can vouch for the second. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "check.h"
#include "sim.h"

struct scenario {
    unsigned flags;
    int64_t frozen_ns; /* between the release and its reply */
    bool is_confirmed;
};

static const struct scenario *scenario;

static void store_lock(void *ret_lock, int result, struct pawl_lock *lock)
{
    (void)result;
    *(struct pawl_lock **)ret_lock = lock;
}

static void acquire(struct sim_client *client, unsigned flags, struct pawl_lock **ret_lock)
{
    struct pawl_lock_options options = { PAWL_SIZE, .flags = flags };

    sim_client_enter(client);
    (void)pawl_lock_acquire_async(client->pawl, sim_lock_name(0), &options, store_lock, ret_lock,
                                  NULL);
    sim_client_leave(client);
    sim_run_until(sim, sim->now_ns + 50 * SIM_MS);
}

/* Returns when the server has run the release. Its reply is then still on the way. */
static void release(struct sim_client *client, struct pawl_lock *lock)
{
    uint64_t token = sim_check_token(sim, 0);

    sim_client_enter(client);
    pawl_lock_free(lock);
    sim_client_leave(client);
    while (sim_check_token(sim, 0) == token && sim_step(sim))
        continue;
}

static void drive(struct sim_world *w)
{
    struct pawl_lock *first = NULL, *holder = NULL, *waiter = NULL;
    struct sim_client *client = &w->client[0];

    sim_run_until(w, SIM_SECOND);
    acquire(client, 0, &first);
    acquire(client, 0, &holder);
    release(client, first); /* loads the script */
    acquire(client, scenario->flags, &waiter);
    release(client, holder);
    client->real_minus_boot_ns += scenario->frozen_ns;
    w->server_paused_until_ns = w->now_ns + 50 * SIM_MS;
    sim_run_until(w, w->now_ns + 40 * SIM_MS);
    if ((waiter == NULL) != scenario->is_confirmed)
        sim_fail(w, "the waiter has %s lock while the server is paused",
                 waiter == NULL ? "no" : "the");
    sim_run_until(w, w->now_ns + 2 * SIM_SECOND);
    if (waiter == NULL)
        sim_fail(w, "the waiter has no lock");
    release(client, waiter);
}

static struct fr_lua *lua;

static void run(void **state)
{
    struct sim_plan plan = { .seed = 1,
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
    struct scenario usual = { .is_confirmed = false };
    struct scenario fixed = { .flags = PAWL_NO_RENEW, .is_confirmed = true };
    struct scenario frozen = { .frozen_ns = 60 * SIM_SECOND, .is_confirmed = true };
    const struct CMUnitTest tests[] = {
        { "usual_handoff_needs_no_request", run, NULL, NULL, &usual },
        { "lease_without_renewal_is_confirmed", run, NULL, NULL, &fixed },
        { "handoff_to_a_frozen_machine_is_confirmed", run, NULL, NULL, &frozen },
    };
    int n_failed;

    lua = fr_lua_new();
    n_failed = cmocka_run_group_tests(tests, NULL, NULL);
    fr_lua_free(lua);
    return n_failed;
}
