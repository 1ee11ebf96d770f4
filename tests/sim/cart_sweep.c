/* Compares multi-key locks with nested locks in sorted order, in virtual time. Carts arrive at four
 * clients at random, and wait for up to 5 s. See tests/README.md.
 *
 * usage: cart_sweep [PATTERN...]    runs the cells whose title matches a pattern, or all */
#include <fnmatch.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "platform/libc.h"
#include "sim.h"

#define N_OF(array) (sizeof(array) / sizeof *(array))

enum { N_CLIENTS = 4, CART_MAX = 5, WAIT_MS = 5000, N_PRODUCTS = 200, OTHER_CARTS_PER_S = 15 };
enum { NONE = -1, FIRST = 0, MIDDLE = N_PRODUCTS / 2, LAST = N_PRODUCTS - 1 };

/* Products are numbers, and their names sort in the same order. */
struct cart {
    struct sim_client *client;
    int products[CART_MAX];
    int size;
    bool is_other; /* in the shop: it has no product that is on sale */
    int64_t arrived_ns;
    struct pawl_lock *locks[CART_MAX];
    int n_locks;
};

struct shape {
    const char *title;
    int hot;    /* the product that is in every cart, or NONE */
    int size;   /* of a cart. 0 selects the shop of bench/shop.py. */
    int n_pool; /* the rest of a cart comes from so many products. In the shop, so many are hot. */
};

/* "last+1/3" is a hot name that sorts last, and one of three others. "2/4" is two of four names. */
static const struct shape shapes[] = {
    { "first+1/1", FIRST, 2, 1 }, { "first+1/3", FIRST, 2, 3 }, { "last+1/2", LAST, 2, 2 },
    { "last+1/3", LAST, 2, 3 },   { "last+1/10", LAST, 2, 10 }, { "middle+2/6", MIDDLE, 3, 6 },
    { "last+3/30", LAST, 4, 30 }, { "2/4", NONE, 2, 4 },        { "2/10", NONE, 2, 10 },
    { "3/6", NONE, 3, 6 },        { "4/20", NONE, 4, 20 },
};
static const struct shape shops[] = { { "shop-first", FIRST, 0, 1 },
                                      { "shop-last", LAST, 0, 1 },
                                      { "shop-two", MIDDLE, 0, 2 } };

struct timing {
    int work_ms, round_trip_ms;
};

static struct cell {
    struct shape shape;
    struct timing timing;
    double load; /* the arrivals for the busiest name, as a part of what a single lock can serve */
    bool is_nested;
    struct sim_rng rng;
    int64_t end_ns;
    int n_arrived[2], n_served[2]; /* by is_other */
} cell;

static struct fr_lua *lua;
static char **patterns;
static int n_passed, n_failed;

/* ---- One cart ---- */

static void request(struct cart *cart);

static void finish(struct sim_world *w, void *arg, int64_t number)
{
    struct cart *cart = arg;

    (void)w;
    (void)number;
    sim_client_enter(cart->client);
    while (cart->n_locks > 0)
        pawl_lock_free(cart->locks[--cart->n_locks]);
    sim_client_leave(cart->client);
    free(cart);
}

static void on_result(void *arg, int result, struct pawl_lock *lock)
{
    struct cart *cart = arg;

    if (result != PAWL_OK) {
        sim_at(sim, sim->now_ns, finish, cart, 0);
        return;
    }
    cart->locks[cart->n_locks++] = lock;
    if (cell.is_nested && cart->n_locks < cart->size) {
        request(cart);
        return;
    }
    cell.n_served[cart->is_other]++;
    sim_at(sim, sim->now_ns + cell.timing.work_ms * SIM_MS, finish, cart, 0);
}

static void request(struct cart *cart)
{
    int64_t left_ms = WAIT_MS - (sim->now_ns - cart->arrived_ns) / SIM_MS;
    struct pawl_lock_options options = { PAWL_SIZE, .wait_ms = MAX(left_ms, 1) };
    int n_names = cell.is_nested ? 1 : cart->size;
    char texts[CART_MAX][24];
    const char *names[CART_MAX];

    for (int i = 0; i < n_names; i++) {
        (void)snprintf(texts[i], sizeof *texts, "stock:%03d", cart->products[cart->n_locks + i]);
        names[i] = texts[i];
    }
    if (pawl_lock_acquire_many_async(cart->client->pawl, names, (size_t)n_names, &options,
                                     on_result, cart, NULL) != PAWL_OK)
        sim_fail(sim, "an acquire did not start");
}

/* Keeps the products sorted, and ignores a repeated one. */
static void add_product(struct cart *cart, int product)
{
    int place;

    for (int i = 0; i < cart->size; i++)
        if (cart->products[i] == product)
            return;
    for (place = cart->size++; place > 0 && cart->products[place - 1] > product; place--)
        cart->products[place] = cart->products[place - 1];
    cart->products[place] = product;
}

static int draw(int n)
{
    return (int)sim_below(&cell.rng, n);
}

static void fill_from_pool(struct cart *cart)
{
    if (cell.shape.hot != NONE)
        add_product(cart, cell.shape.hot);
    while (cart->size < cell.shape.size)
        add_product(cart, 1 + draw(cell.shape.n_pool) * N_PRODUCTS / cell.shape.n_pool);
}

/* Zipf's law: a product is chosen with a probability of one over its rank. */
static void fill_in_shop(struct cart *cart)
{
    if (!cart->is_other)
        add_product(cart, cell.shape.hot + draw(cell.shape.n_pool));
    for (int size = 1 + draw(CART_MAX); cart->size < size;) {
        int rank = 1 + draw(N_PRODUCTS), product = rank * 77 % N_PRODUCTS;
        bool is_hot = product >= cell.shape.hot && product < cell.shape.hot + cell.shape.n_pool;

        if (draw(rank) == 0 && !is_hot)
            add_product(cart, product);
    }
}

/* ---- One cell ---- */

static bool is_shop(void)
{
    return cell.shape.size == 0;
}

static double carts_per_s(void)
{
    double rate = cell.load * 1000 / (cell.timing.work_ms + cell.timing.round_trip_ms);

    if (is_shop())
        return rate * cell.shape.n_pool;
    return cell.shape.hot != NONE ? rate : rate * cell.shape.n_pool / cell.shape.size;
}

static void arrive(struct sim_world *w, void *arg, int64_t is_other)
{
    double gap_s = -log((1 + draw(1000000)) / 1e6) / (is_other ? OTHER_CARTS_PER_S : carts_per_s());
    struct cart *cart = malloc(sizeof *cart);

    if (cart == NULL)
        abort();
    *cart = (struct cart){ .client = &w->client[draw(N_CLIENTS)],
                           .is_other = is_other,
                           .arrived_ns = w->now_ns };
    if (is_shop())
        fill_in_shop(cart);
    else
        fill_from_pool(cart);
    cell.n_arrived[is_other]++;
    sim_client_enter(cart->client);
    request(cart);
    sim_client_leave(cart->client);
    if (w->now_ns < cell.end_ns)
        sim_at(w, w->now_ns + (int64_t)(gap_s * 1e9), arrive, arg, is_other);
}

/* A run must last for several wait timeouts, or the queues would absorb an overload. */
static void drive(struct sim_world *w)
{
    sim_rng_init(&cell.rng, w->plan.seed, 4);
    sim_run_until(w, w->now_ns + SIM_SECOND);
    cell.end_ns = w->now_ns + (cell.timing.work_ms < 40 ? 15 : 30) * SIM_SECOND;
    arrive(w, NULL, false);
    if (is_shop())
        arrive(w, NULL, true);
    sim_run_until(w, cell.end_ns + 15 * SIM_SECOND);
}

static struct cell run(struct cell settings, bool is_nested)
{
    struct sim_plan plan = { .seed = 1,
                             .n_clients = N_CLIENTS,
                             .n_locks = SIM_LOCKS_MAX,
                             .lease_ms = 30000,
                             .latency_ns = settings.timing.round_trip_ms * SIM_MS / 2,
                             .drive = drive };
    struct sim_result result;

    cell = settings;
    cell.is_nested = is_nested;
    sim_run(&plan, lua, false, &result);
    if (result.failure[0] != '\0') {
        printf("%s\n", result.failure);
        exit(1);
    }
    return cell;
}

static bool is_selected(const char *title)
{
    for (char **pattern = patterns; *pattern != NULL; pattern++)
        if (fnmatch(*pattern, title, 0) == 0)
            return true;
    return *patterns == NULL;
}

/* If the hot name sorts last, nested locks hold all other names while they queue for it. A
 * multi-key lock must not, and so needs one more round trip under the hot name. That costs most
 * where the name is overloaded and the round trip is long. */
static double least_ratio(const char *title)
{
    if (fnmatch("last+*/?0 work=20 rtt=50 load=1.5", title, 0) == 0)
        return 0.5;
    if (fnmatch("last+1/10 work=5 rtt=1 load=1.5", title, 0) == 0 ||
        fnmatch("shop-last work=40 rtt=10 load=[12]*", title, 0) == 0)
        return 0.7;
    return 0.8;
}

static void compare(struct shape shape, struct timing timing, double load)
{
    struct cell settings = { .shape = shape, .timing = timing, .load = load };
    char title[80];

    (void)snprintf(title, sizeof title, "%s work=%d rtt=%d load=%g", shape.title, timing.work_ms,
                   timing.round_trip_ms, load);
    if (!is_selected(title))
        return;

    struct cell multi = run(settings, false), nested = run(settings, true);
    double ratio = (double)multi.n_served[false] / nested.n_served[false];
    /* In this cell, the most popular ordinary product is itself near its capacity. */
    double least_share = fnmatch("shop-two work=40 rtt=10 load=2", title, 0) == 0 ? 0.985 : 0.99;
    bool has_passed =
        ratio >= least_ratio(title) && multi.n_served[true] >= least_share * multi.n_arrived[true];

    printf("%-36s %.2f of nested locks (%d of %d carts)", title, ratio, multi.n_served[false],
           multi.n_arrived[false]);
    if (is_shop())
        printf(", %d of %d other carts", multi.n_served[true], multi.n_arrived[true]);
    printf("%s\n", has_passed ? "" : "  FAILED");
    (void)fflush(stdout);
    n_passed += has_passed;
    n_failed += !has_passed;
}

int main(int argc, char **argv)
{
    static const struct timing timings[] = {
        { 50, 1 }, { 50, 10 }, { 20, 2 }, { 5, 1 }, { 20, 50 }
    };
    static const double loads[] = { 0.45, 0.75, 1.5 }, shop_loads[] = { 0.5, 2, 10 };

    (void)argc;
    patterns = argv + 1;
    lua = fr_lua_new();
    for (size_t s = 0; s < N_OF(shapes); s++)
        for (size_t t = 0; t < N_OF(timings); t++)
            for (size_t l = 0; l < N_OF(loads); l++)
                compare(shapes[s], timings[t], loads[l]);
    for (size_t s = 0; s < N_OF(shops); s++)
        for (size_t l = 0; l < N_OF(shop_loads); l++)
            for (int round_trip_ms = 1; round_trip_ms <= 10; round_trip_ms *= 10)
                compare(shops[s], (struct timing){ 40, round_trip_ms }, shop_loads[l]);
    fr_lua_free(lua);
    printf("%d cells passed, %d failed\n", n_passed, n_failed);
    return n_failed > 0 || n_passed == 0;
}
