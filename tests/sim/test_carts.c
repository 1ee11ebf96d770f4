/* Multi-key locks in the simulator. Every run checks mutual exclusion, the statistics, that every
 * call ends, and the invariants of the engine and the store. PAWL_SIM_SEEDS=N runs N seeds. */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "check.h"
#include "engine/handle.h"
#include "lib/seeds.h"
#include "sim.h"

enum { N_CLIENTS = 3, BUYERS_MAX = 150, ALL_LOCKS = (1 << SIM_LOCKS_MAX) - 1 };

#define WORK_NS (20 * SIM_MS)
#define CHECK(condition, rule) ((condition) ? (void)0 : sim_fail(sim, "%s", rule))

/* Locks its cart, works, releases, and begins again until the shop closes. */
struct buyer {
    struct sim_client *client;
    unsigned cart; /* one bit for each lock */
    struct pawl_lock_options options;
    int64_t work_ns;
    bool cancels;
    uint64_t id;
    struct pawl_lock *lock;
    int n_served, n_busy, n_failed;
};

static struct {
    struct sim_rng rng;
    struct buyer buyers[BUYERS_MAX];
    int n_buyers, n_active;
    bool is_closed;
    int64_t last_grant_ns, longest_gap_ns, last_busy_ns;
} shop;

static void buy(struct sim_world *w, void *arg, int64_t number);

static void finish_work(struct sim_world *w, void *arg, int64_t number)
{
    struct buyer *buyer = arg;

    sim_client_enter(buyer->client);
    CHECK(pawl_lock_check(buyer->lock) == PAWL_OK, "a holder keeps its lock");
    pawl_lock_free(buyer->lock);
    buyer->lock = NULL;
    sim_client_leave(buyer->client);
    sim_at(w, w->now_ns + sim_below(&shop.rng, SIM_MS), buy, buyer, number);
}

static void check_grant(const struct buyer *buyer, const struct pawl_lock *lock)
{
    for (const struct buyer *other = shop.buyers; other < shop.buyers + shop.n_buyers; other++)
        if (other->lock != NULL && (other->cart & buyer->cart) != 0)
            CHECK(strcmp(pawl_lock_owner(other->lock), pawl_lock_owner(lock)) == 0,
                  "a name has one owner");
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        if (buyer->cart >> i & 1)
            CHECK(pawl_lock_name_token(lock, sim_lock_name(i)) == sim_check_token(sim, i),
                  "the store has granted every name");
}

static void on_result(void *arg, int result, struct pawl_lock *lock)
{
    struct buyer *buyer = arg;

    if (result != PAWL_OK) {
        buyer->n_busy += result == PAWL_EBUSY;
        buyer->n_failed += result != PAWL_EBUSY && result != PAWL_ECANCELED;
        if (result == PAWL_EBUSY)
            shop.last_busy_ns = sim->now_ns;
        sim_at(sim, sim->now_ns + WORK_NS, buy, buyer, 0);
        return;
    }
    check_grant(buyer, lock);
    buyer->lock = lock;
    buyer->n_served++;
    if (sim->now_ns - shop.last_grant_ns > shop.longest_gap_ns)
        shop.longest_gap_ns = sim->now_ns - shop.last_grant_ns;
    shop.last_grant_ns = sim->now_ns;
    sim_at(sim, sim->now_ns + buyer->work_ns, finish_work, buyer, 0);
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

static void buy(struct sim_world *w, void *arg, int64_t number)
{
    struct buyer *buyer = arg;
    const char *names[SIM_LOCKS_MAX];
    size_t n_names = 0;

    (void)number;
    if (shop.is_closed) {
        shop.n_active--;
        return;
    }
    for (int i = 0, first = (int)sim_below(&shop.rng, SIM_LOCKS_MAX); i < SIM_LOCKS_MAX; i++)
        if (buyer->cart >> (first + i) % SIM_LOCKS_MAX & 1)
            names[n_names++] = sim_lock_name((first + i) % SIM_LOCKS_MAX);
    sim_client_enter(buyer->client);
    CHECK(pawl_lock_acquire_many_async(buyer->client->pawl, names, n_names, &buyer->options,
                                       on_result, buyer, &buyer->id) == PAWL_OK,
          "an acquire starts");
    sim_client_leave(buyer->client);
    if (buyer->cancels)
        sim_at(w, w->now_ns + sim_below(&shop.rng, 10 * WORK_NS), cancel, buyer->client,
               (int64_t)buyer->id);
}

/* The clients get buyers in turn. Returns the last one, which has not started yet. */
static struct buyer *add_buyers(int count, unsigned cart, int64_t wait_ms)
{
    struct buyer *buyer = NULL;

    for (int i = 0; i < count; i++) {
        buyer = &shop.buyers[shop.n_buyers++];
        *buyer = (struct buyer){ .client = &sim->client[shop.n_buyers % N_CLIENTS],
                                 .cart = cart,
                                 .options = { PAWL_SIZE, .wait_ms = wait_ms },
                                 .work_ns = WORK_NS };
        shop.n_active++;
        sim_at(sim, sim->now_ns + sim_below(&shop.rng, WORK_NS), buy, buyer, 0);
    }
    return buyer;
}

static void run_ms(int64_t duration_ms)
{
    sim_run_until(sim, sim->now_ns + duration_ms * SIM_MS);
}

static void check_statistics(struct sim_client *client)
{
    struct pawl_stats stats = { .size = sizeof stats };
    uint64_t n_names = 0, n_busy = 0;

    for (const struct buyer *buyer = shop.buyers; buyer < shop.buyers + shop.n_buyers; buyer++) {
        if (buyer->client != client)
            continue;
        if (buyer->cancels) /* a cancellation can overtake a result that was counted */
            return;
        n_names += (uint64_t)(buyer->n_served * __builtin_popcount(buyer->cart));
        n_busy += (uint64_t)buyer->n_busy;
    }
    (void)pawl_client_stats(client->pawl, &stats);
    CHECK(stats.acquires == n_names && stats.hold_ms.count <= n_names,
          "an abandoned attempt is no grant");
    CHECK(stats.busy == n_busy && stats.canceled == 0, "an abandoned attempt is no refusal");
}

static void close_shop(void)
{
    shop.is_closed = true;
    for (int i = 0; i < 60 && shop.n_active > 0; i++)
        run_ms(1000);
    CHECK(shop.n_active == 0, "every call ends");
    run_ms(1000);
    for (int i = 0; i < SIM_LOCKS_MAX; i++)
        CHECK(sim_check_token(sim, i) == 0, "no name stays locked, as for a minimum hold");
    for (int i = 0; i < N_CLIENTS; i++)
        check_statistics(&sim->client[i]);
}

/* Lets the clients connect. Six seeds in a row give all ordered pairs of two locks. */
static void open_shop(const struct sim_world *w, unsigned *ret_one, unsigned *ret_other)
{
    uint64_t seed = w->plan.seed;

    memset(&shop, 0, sizeof shop);
    sim_rng_init(&shop.rng, seed, 4);
    run_ms(1000);
    shop.last_grant_ns = w->now_ns;
    *ret_one = 1u << seed % 3;
    *ret_other = 1u << (seed + 1 + seed % 2) % 3;
}

/* Either few buyers, or so many that some wait inside their clients. */
static int some_buyers(void)
{
    return sim_chance(&shop.rng, 500000) ? 6 : N_CLIENTS * (PAWL_FIFO_WAITERS + 4);
}

/* ---- Workloads ---- */

static void overlapping_carts_neither_deadlock_nor_livelock(struct sim_world *w)
{
    unsigned one, other;

    open_shop(w, &one, &other);
    for (int n = some_buyers(); n > 0; n--) {
        add_buyers(1, one | other, PAWL_FOREVER);
        add_buyers(1, (unsigned)sim_between(&shop.rng, 1, ALL_LOCKS), PAWL_FOREVER);
    }
    run_ms(5000);
    close_shop();
    CHECK(shop.longest_gap_ns < SIM_SECOND, "some cart is served every second");
}

static void timeouts_and_cancellations_leave_nothing_behind(struct sim_world *w)
{
    unsigned one, other;

    open_shop(w, &one, &other);
    for (int n = some_buyers(); n > 0; n--) {
        add_buyers(1, (unsigned)sim_between(&shop.rng, 1, ALL_LOCKS),
                   sim_between(&shop.rng, 1, 400));
        add_buyers(1, one | other, 300)->cancels = n % N_CLIENTS == 0;
    }
    run_ms(1500);
    close_shop();
    for (int i = 0; i < shop.n_buyers; i++)
        CHECK(shop.buyers[i].n_failed == 0, "a healthy store causes no error");
}

static void crowd_of_carts_does_not_block_their_other_name(struct sim_world *w)
{
    unsigned hot, cold;

    open_shop(w, &hot, &cold);
    add_buyers(1, hot, PAWL_FOREVER)->work_ns = 5 * SIM_SECOND;
    run_ms(100);
    add_buyers(some_buyers(), hot | cold, PAWL_FOREVER);
    run_ms(2000);
    struct buyer *bystander = add_buyers(1, cold, 100);
    run_ms(2000);
    CHECK(bystander->n_served > 0 && bystander->n_busy == 0, "the other name is free");
    close_shop();
}

static void patient_cart_gets_two_names_that_are_never_free(struct sim_world *w)
{
    unsigned one, other;

    open_shop(w, &one, &other);
    add_buyers(some_buyers(), one, PAWL_FOREVER);
    add_buyers(some_buyers(), other, PAWL_FOREVER);
    run_ms(200);
    struct buyer *patient = add_buyers(1, ALL_LOCKS, PAWL_FOREVER);
    for (int i = 0; i < 30 && patient->n_served == 0; i++)
        run_ms(1000);
    CHECK(patient->n_served > 0, "the cart is served while the crowds go on");
    close_shop();
}

static void restart_keeps_a_name_that_the_owner_held_before(struct sim_world *w)
{
    struct pawl_owner *owner = NULL;
    unsigned held, busy;

    open_shop(w, &held, &busy);
    assert_int_equal(pawl_owner_parse("0123456789abcdef0123456789abcdef", &owner), PAWL_OK);
    struct buyer *outer = add_buyers(1, held, PAWL_FOREVER);
    outer->options.owner = owner;
    outer->work_ns = 3 * SIM_SECOND;
    run_ms(100);
    struct buyer *rival = add_buyers(1, held, PAWL_FOREVER);
    add_buyers(6, busy, PAWL_FOREVER);
    struct buyer *cart = add_buyers(1, ALL_LOCKS, PAWL_FOREVER);
    cart->options.owner = owner;
    cart->client = sim_chance(&shop.rng, 500000) ? outer->client : rival->client;
    run_ms(2500);
    CHECK(cart->n_served > 0 && rival->n_served == 0, "only the owner gets its name");
    close_shop();
    pawl_owner_free(owner);
}

static void outage_is_not_busy(struct sim_world *w)
{
    unsigned one, other;

    open_shop(w, &one, &other);
    add_buyers(2, one, 2000);
    add_buyers(2, other, 2000);
    struct buyer *cart = add_buyers(some_buyers(), ALL_LOCKS, 2000);
    run_ms(sim_between(&shop.rng, 100, 1000));
    int64_t paused_ns = w->now_ns;
    w->fault_free = false;
    w->server_paused_until_ns = paused_ns + 8 * SIM_SECOND;
    run_ms(7900);
    CHECK(cart->n_failed > 0 && shop.last_busy_ns < paused_ns + SIM_SECOND, "callers get errors");
    close_shop();
}

/* The store pauses at some point of the cart's turn. */
static void slow_reply_does_not_cost_a_cart_its_turn(struct sim_world *w)
{
    unsigned hot, cold;

    open_shop(w, &hot, &cold);
    add_buyers(1, hot, PAWL_FOREVER)->work_ns = 500 * SIM_MS;
    run_ms(100);
    struct buyer *cart = add_buyers(1, hot | cold, PAWL_FOREVER);
    run_ms(200);
    struct buyer *next = add_buyers(1, hot, PAWL_FOREVER);
    uint64_t token = sim_check_token(w, __builtin_ctz(hot));
    while (sim_check_token(w, __builtin_ctz(hot)) == token && sim_step(w))
        continue;
    sim_run_until(w, w->now_ns + sim_below(&shop.rng, 4 * w->plan.latency_ns));
    w->fault_free = false;
    w->server_paused_until_ns = w->now_ns + 500 * SIM_MS;
    while (next->n_served == 0 && sim_step(w))
        continue;
    CHECK(cart->n_served == 1, "the cart is served before the waiter behind it");
    close_shop();
}

/* The cart gets its first name, and reaches that name's maximum hold time while the store is
 * paused. */
static void events_of_an_abandoned_name_do_not_reach_the_holder(struct sim_world *w)
{
    struct pawl_stats stats = { .size = sizeof stats };
    unsigned one, other;

    open_shop(w, &one, &other);
    bool is_one_later =
        strcmp(sim_lock_name(__builtin_ctz(one)), sim_lock_name(__builtin_ctz(other))) > 0;
    add_buyers(1, is_one_later ? one : other, PAWL_FOREVER)->work_ns = 4 * SIM_SECOND;
    run_ms(100);
    struct buyer *cart = add_buyers(1, one | other, PAWL_FOREVER);
    cart->options.max_hold_ms = 300;
    while (stats.held == 0 && sim_step(w))
        (void)pawl_client_stats(cart->client->pawl, &stats);
    w->fault_free = false;
    w->server_paused_until_ns = w->now_ns + 500 * SIM_MS;
    run_ms(2000);
    w->fault_free = true; /* no more retransmissions */
    while (cart->lock == NULL && sim_step(w))
        continue;
    CHECK(cart->lock != NULL && !cart->lock->lost_notified && !cart->lock->expiring_notified,
          "the holder has had no event, and so can still be notified of a loss");
    close_shop();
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
        WORKLOAD(overlapping_carts_neither_deadlock_nor_livelock),
        WORKLOAD(timeouts_and_cancellations_leave_nothing_behind),
        WORKLOAD(crowd_of_carts_does_not_block_their_other_name),
        WORKLOAD(patient_cart_gets_two_names_that_are_never_free),
        WORKLOAD(restart_keeps_a_name_that_the_owner_held_before),
        WORKLOAD(outage_is_not_busy),
        WORKLOAD(events_of_an_abandoned_name_do_not_reach_the_holder),
        WORKLOAD(slow_reply_does_not_cost_a_cart_its_turn),
    };
    int n_failed;

    lua = fr_lua_new();
    n_failed = cmocka_run_group_tests(tests, NULL, NULL);
    fr_lua_free(lua);
    return n_failed;
}
