/* See nodes.h. */
#include "nodes.h"

#include <unistd.h>

#include "backend/redlock/quorum.h"
#include "core/options.h"
#include "lib/timing.h"
#include "platform/libc.h"
#include "unit/unit.h"

#define PENDING_MAX 16

struct client client;

static struct server *servers[NODES_MAX];
static struct queue {
    struct pawli_request *requests[PENDING_MAX];
    size_t n;
} queues[NODES_MAX];
static struct lock locks[32];
static size_t n_locks;
static struct pawli_quorum *quorum;
static struct pawli_store_env env;
static int64_t clock_ns = 1000 * MS;

/* ---- Wrappers ---- */

__typeof__(pawli_boot_ns) __wrap_pawli_boot_ns, __wrap_pawli_real_ns;
__typeof__(pawli_node_submit) __wrap_pawli_node_submit, __real_pawli_node_submit;
__typeof__(pawli_request_withdraw) __wrap_pawli_request_withdraw, __real_pawli_request_withdraw;

int64_t __wrap_pawli_boot_ns(void)
{
    return clock_ns;
}

int64_t __wrap_pawli_real_ns(void)
{
    return clock_ns + client.frozen_ns;
}

static struct pawli_node *node_at(size_t index)
{
    return pawli_voter_node(&quorum->voters[index]);
}

static size_t index_of(char node)
{
    return (size_t)(node - 'a');
}

/* Returns NULL for a request that is sent at once. */
static const char *request_name(const struct pawli_request *req)
{
    static const char *const actions[] = {
        [PAWLI_VOTE_ACQUIRE] = "acquire", [PAWLI_VOTE_YIELD] = "yield",
        [PAWLI_VOTE_CONTEND] = "contend", [PAWLI_VOTE_RENEW] = "renew",
        [PAWLI_VOTE_RESTORE] = "restore", [PAWLI_VOTE_REPLACE] = "replace",
    };

    if (req->op == PAWLI_OP_VOTE)
        return actions[req->vote.action];
    if (req->op == PAWLI_OP_RENEW && client.delays_gate)
        return "gate";
    if (req->op == PAWLI_OP_RELEASE && req->skip_recovery)
        return req->release.tombstone ? "tombstone" : "release";
    return req->op == PAWLI_OP_INSPECT || req->op == PAWLI_OP_FORCE ? "query" : NULL;
}

static void push(struct queue *queue, struct pawli_request *req)
{
    assert_true(queue->n < PENDING_MAX);
    queue->requests[queue->n++] = req;
}

static struct pawli_request *pop(struct queue *queue)
{
    struct pawli_request *req = queue->requests[0];

    assert_true(queue->n > 0);
    memmove(queue->requests, queue->requests + 1, --queue->n * sizeof req);
    return req;
}

void __wrap_pawli_node_submit(struct pawli_node *node, struct pawli_request *req)
{
    size_t index = 0;

    if (request_name(req) == NULL) {
        client.n_sent[req->op]++;
        __real_pawli_node_submit(node, req);
        return;
    }
    while (node_at(index) != node)
        index++;
    push(&queues[index], req);
}

bool __wrap_pawli_request_withdraw(struct pawli_request *req)
{
    for (size_t i = 0; i < NODES_MAX && client.can_withdraw; i++)
        if (queues[i].n > 0 && queues[i].requests[0] == req)
            return pop(&queues[i]) != NULL;
    return __real_pawli_request_withdraw(req);
}

/* ---- The loop ---- */

static bool awaits_server(void)
{
    for (size_t i = 0; i < quorum->n_voters; i++) {
        struct pawli_node *node = node_at(i);

        if (quorum->voters[i].store->n_requests != queues[i].n)
            return true;
        if (pawli_node_is_up(node)
                ? servers[i]->pid == 0 || node->subscription == PAWLI_SUBSCRIPTION_PENDING
                : pawli_node_conn(node)->state != PAWLI_CONN_DOWN && i != index_of(client.paused))
            return true;
    }
    return false;
}

/* Runs the loop until only the test can cause another event. */
static void run_loop(void)
{
    int64_t until_ms = now_ms() + 60000;

    for (;;) {
        clock_ns++; /* a timer that another timer has set does not fire at the same time */
        pawli_loop_run(env.loop, 0);
        if (!awaits_server() && pawli_loop_next_timer_ns(env.loop) > clock_ns + 1)
            return;
        assert_true(now_ms() < until_ms);
        (void)usleep(50);
    }
}

void advance_ms(int64_t ms)
{
    int64_t end_ns = clock_ns + ms * MS;

    for (run_loop(); clock_ns < end_ns; run_loop())
        clock_ns = MIN(pawli_loop_next_timer_ns(env.loop), end_ns);
}

/* ---- Pending requests ---- */

const char *pending(void)
{
    static char text[NODES_MAX * PENDING_MAX * sizeof " tombstone"];
    char *end = text;

    for (size_t i = 0; i < quorum->n_voters; i++) {
        end = stpcpy(end, i > 0 ? "|" : "");
        for (size_t j = 0; j < queues[i].n; j++)
            end = stpcpy(stpcpy(end, j > 0 ? " " : ""), request_name(queues[i].requests[j]));
    }
    return text;
}

struct pawli_request *oldest(char node)
{
    assert_true(queues[index_of(node)].n > 0);
    return queues[index_of(node)].requests[0];
}

void deliver(const char *nodes)
{
    for (; *nodes != '\0'; nodes++) {
        __real_pawli_node_submit(node_at(index_of(*nodes)), pop(&queues[index_of(*nodes)]));
        run_loop();
    }
}

void deliver_all(void)
{
    for (int round = 0; round < PENDING_MAX; round++)
        for (char node[] = "a"; index_of(*node) < NODES_MAX; ++*node)
            if (queues[index_of(*node)].n > 0)
                deliver(node);
    assert_int_equal(strlen(pending()), quorum->n_voters - 1);
}

void inject(const char *nodes, struct pawli_reply reply)
{
    for (; *nodes != '\0'; nodes++) {
        struct pawli_request *req = pop(&queues[index_of(*nodes)]);

        req->reply = reply;
        req->done(req);
        run_loop();
    }
}

void requeue(char node)
{
    push(&queues[index_of(node)], pop(&queues[index_of(node)]));
}

/* ---- Servers ---- */

struct server *server(char node)
{
    struct server **slot = &servers[index_of(node)];

    if (*slot == NULL)
        *slot = server_start(&(struct server_options){ .tcp = true });
    else if ((*slot)->pid == 0)
        server_relaunch(*slot);
    return *slot;
}

void run_on(const char *nodes, const char *command)
{
    for (; *nodes != '\0'; nodes++)
        server_do(server(*nodes), command);
}

void stop_nodes(const char *nodes)
{
    for (; *nodes != '\0'; nodes++)
        server_kill(server(*nodes));
    run_loop();
}

void start_nodes(const char *nodes)
{
    for (; *nodes != '\0'; nodes++)
        for ((void)server(*nodes); !pawli_node_is_up(node_at(index_of(*nodes)));)
            advance_ms(1);
}

/* ---- The engine's part ---- */

static struct lock *lock_of(const struct pawli_hold *hold)
{
    struct lock *lock = locks;

    while (lock->hold != hold)
        lock++;
    assert_false(lock->finished);
    return lock;
}

static void on_waiting(struct pawli_hold *hold)
{
    lock_of(hold)->waited = true;
}

static uint64_t owner_token(struct pawli_hold *hold)
{
    return lock_of(hold)->owner_token;
}

static void on_acquired(struct pawli_hold *hold, int result, const struct pawli_grant *grant,
                        const char *detail)
{
    struct lock *lock = lock_of(hold);

    (void)detail;
    assert_int_equal(lock->acquired, NO_RESULT);
    lock->acquired = result;
    lock->is_held = result == 0;
    if (result == 0)
        lock->grant = *grant;
}

static void on_release_failed(struct pawli_hold *hold, int error, const char *detail)
{
    (void)detail;
    lock_of(hold)->release_error = error;
}

static void on_released(struct pawli_hold *hold, int result, int hold_count)
{
    assert_int_equal(lock_of(hold)->released, NO_RESULT);
    lock_of(hold)->released = result;
    lock_of(hold)->n_left = hold_count;
}

static void on_finished(struct pawli_hold *hold)
{
    lock_of(hold)->finished = true;
}

struct lock *new_lock(const char *name, const char *owner, int64_t wait_ms)
{
    static const struct pawli_hold_events events = { .waiting = on_waiting,
                                                     .owner_token = owner_token,
                                                     .acquired = on_acquired,
                                                     .release_failed = on_release_failed,
                                                     .released = on_released,
                                                     .finished = on_finished };
    struct pawli_hold *hold = calloc(1, client.store->hold_size);

    assert_true(hold != NULL && n_locks < N_OF(locks));
    *hold = (struct pawli_hold){ .events = &events,
                                 .owner = owner,
                                 .try_once = wait_ms == 0,
                                 .lease_ms = LEASE_MS,
                                 .started_ns = clock_ns,
                                 .deadline_ns = clock_ns + (wait_ms > 0 ? wait_ms : TRY_MS) * MS,
                                 .attempt_until_ns = clock_ns + TRY_MS * MS,
                                 .search_until_ns = clock_ns + 1,
                                 .count = 1 };
    assert_int_equal(pawli_name_new(NULL, name, strlen(name), &hold->name), 0);
    (void)snprintf(hold->id, sizeof hold->id, "%032zx", n_locks); /* seeds the backoff */
    locks[n_locks] = (struct lock){ .hold = hold, .acquired = NO_RESULT, .released = NO_RESULT };
    return &locks[n_locks++];
}

static void on_state(void *arg, int result, const char *detail)
{
    (void)arg;
    (void)detail;
    client.state = result;
}

static void on_revalidate(void *arg, const char *doubt, int64_t clock_step_ms)
{
    (void)arg;
    (void)doubt;
    assert_int_not_equal(clock_step_ms, 0);
    client.n_revalidations++;
}

static void on_log(void *arg, enum pawl_log_level level, const char *line)
{
    (void)arg;
    print_message("log level %d: %s\n", level, line);
}

static void on_flush(void *arg)
{
    pawli_redlock_backend.flush(arg);
}

void open_store(const char *nodes, int recovery_period_s)
{
    static struct pawl_client_options options;
    static struct pawli_credentials credentials = { .opts = &options };
    static struct pawli_freeze freeze;
    struct pawli_url url;
    char text[256], *end = stpcpy(text, "redlock://");

    run_on(nodes, "FLUSHALL");
    for (; *nodes != '\0'; nodes++)
        end += snprintf(end, sizeof "127.0.0.1:65535,", "127.0.0.1:%d,", server(*nodes)->port);
    (void)snprintf(end - 1, sizeof text - strlen(text), "?recovery_period=%ds", recovery_period_s);
    if (client.paused != '\0')
        server_pause(server(client.paused));
    assert_int_equal(pawli_client_options_copy(NULL, &options), 0);
    options.command_timeout_ms = 60000;
    assert_int_equal(pawli_client_options_resolve(&options), 0);
    freeze.n = 0;
    env = (struct pawli_store_env){ .options = &options,
                                    .credentials = &credentials,
                                    .holder_info = "host 1 2 3",
                                    .freeze = &freeze,
                                    .state = on_state,
                                    .revalidate = on_revalidate,
                                    .log = on_log };
    assert_int_equal(pawli_loop_new(&env.loop), 0);
    assert_int_equal(pawli_url_parse(&url, text), 0);
    assert_int_equal(pawli_redlock_backend.open(&url, &env, &client.store), 0);
    pawli_url_destroy(&url);
    quorum = pawli_quorum_of(client.store);
    client.state = NO_RESULT;
    pawli_loop_on_flush(env.loop, on_flush, client.store);
    pawli_redlock_backend.start(client.store);
    run_loop();
}

int close_store(void **state)
{
    (void)state;
    for (size_t i = 0; i < n_locks; i++)
        if (locks[i].is_held)
            pawli_redlock_detach(client.store, locks[i].hold);
    for (size_t i = 0; i < NODES_MAX; i++)
        while (queues[i].n > 0)
            __real_pawli_node_submit(node_at(i), pop(&queues[i]));
    pawli_redlock_backend.close(client.store);
    for (size_t i = 0; i < NODES_MAX; i++)
        assert_int_equal(queues[i].n, 0);
    assert_int_equal(pawli_loop_next_timer_ns(env.loop), PAWLI_NEVER);
    pawli_loop_free(env.loop);
    while (n_locks > 0) {
        assert_true(locks[--n_locks].finished);
        pawli_name_unref(locks[n_locks].hold->name);
        free(locks[n_locks].hold);
    }
    if (client.paused != '\0')
        server_resume(server(client.paused));
    client = (struct client){ 0 };
    return 0;
}
