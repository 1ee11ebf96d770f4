/* A node on a loop of its own, driven by the test, and requests to send through it. */
#ifndef PAWL_TESTS_UNIT_REDIS_FIXTURE_H
#define PAWL_TESTS_UNIT_REDIS_FIXTURE_H

#include "unit.h"

#include "backend/redis/topology/topology.h"
#include "core/options.h"

#define OWNER "00112233445566778899aabbccddeeff:u1"
#define HOLDER_INFO "host 12 345 abcdef01"
#define ID1 "11111111111111111111111111111111"
#define ID2 "22222222222222222222222222222222"
#define ID3 "33333333333333333333333333333333"

struct call {
    struct pawli_request req;
    bool done;
    char detail[256];
};

static struct {
    struct pawli_loop *loop;
    struct pawl_client_options opts; /* may be changed until open_node() */
    struct pawli_credentials credentials;
    struct pawli_store_env env;
    struct pawli_url url;
    struct pawli_topology *topology;
    struct pawli_node *node;
    struct pawli_key *key; /* of all requests */
    struct call call;      /* for tests that have one request at a time */

    /* What the node has reported. */
    int state; /* 1: none yet */
    int n_states;
    int64_t jump_ms;
    bool subscriber_up;
    uint64_t granted_token;
    char log[16384];
} fx;

/* ---- The node ---- */

static inline void on_state(void *arg, int code, const char *detail)
{
    (void)arg, (void)detail;
    fx.state = code;
    fx.n_states++;
}

static inline void on_clock_jump(void *arg, int64_t by_ms)
{
    (void)arg;
    fx.jump_ms = by_ms;
}

static inline void on_subscriber(void *arg, bool up)
{
    (void)arg;
    fx.subscriber_up = up;
}

static inline void on_notified(void *arg, const struct pawli_notification *notification)
{
    (void)arg;
    fx.granted_token = notification->token;
}

static inline void on_log(void *arg, enum pawl_log_level level, const char *line)
{
    size_t len = strlen(fx.log);

    (void)arg, (void)level;
    (void)snprintf(fx.log + len, sizeof fx.log - len, "%s\n", line);
}

static inline void on_flush(void *node)
{
    pawli_node_flush(node);
}

static inline void use_key(const char *prefix, const char *name)
{

    if (fx.key != NULL)
        free(fx.key);
    assert_int_equal(pawli_key_new(prefix, name, strlen(name), &fx.key), 0);
}

static inline int fixture_setup(void **state)
{
    static unsigned n_keys;
    char name[32];

    (void)state;
    memset(&fx, 0, sizeof fx);
    assert_int_equal(pawli_client_options_resolve(&fx.opts), 0);
    fx.opts.log_level = PAWL_LOG_DEBUG;
    fx.state = 1;
    (void)snprintf(name, sizeof name, "lock-%u", n_keys++);
    use_key(NULL, name);
    return pawli_loop_new(&fx.loop);
}

__attribute__((format(printf, 1, 2))) static inline void open_node(const char *url_format, ...)
{
    static const struct pawli_node_events events = { .state = on_state,
                                                     .clock_jump = on_clock_jump,
                                                     .failover = on_clock_jump,
                                                     .subscriber = on_subscriber,
                                                     .notified = on_notified };
    char url[256];
    va_list args;

    va_start(args, url_format);
    (void)vsnprintf(url, sizeof url, url_format, args);
    va_end(args);
    assert_int_equal(pawli_url_parse(&fx.url, url), 0);
    assert_int_equal(pawli_url_apply_options(&fx.url, &fx.opts), 0);
    assert_int_equal(pawli_credentials_init(&fx.credentials, &fx.opts), 0);
    fx.env = (struct pawli_store_env){
        .loop = fx.loop, .options = &fx.opts, .credentials = &fx.credentials, .log = on_log
    };
    if (pawli_cluster_open(&fx.url, &fx.env, &events, &fx.topology) != 0)
        fail_msg("open: %s", pawl_error_detail());
    fx.node = fx.topology->ops->primary(fx.topology, 0);
    pawli_loop_on_flush(fx.loop, on_flush, fx.node);
    fx.topology->ops->start(fx.topology);
}

static inline void close_node(void)
{
    pawli_loop_on_flush(fx.loop, NULL, NULL);
    if (fx.node != NULL)
        fx.topology->ops->close(fx.topology);
    fx.node = NULL;
    pawli_credentials_destroy(&fx.credentials);
}

static inline int fixture_teardown(void **state)
{
    (void)state;
    close_node();
    free(fx.key);
    pawli_url_destroy(&fx.url);
    pawli_loop_free(fx.loop);
    return 0;
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, fixture_setup, fixture_teardown)

/* Starts again with a new node, options and key, as for the next row of a table. */
static inline void fixture_reset(void)
{
    (void)fixture_teardown(NULL);
    assert_int_equal(fixture_setup(NULL), 0);
}

/* One short iteration of the loop. */
static inline void iterate_loop(void)
{
    pawli_loop_run(fx.loop, pawli_boot_ns() + 2 * MS);
}

/* Runs the loop until @condition is true; fails after 10 s. */
#define UNTIL(condition)                                                                           \
    do {                                                                                           \
        int64_t limit_ns_ = pawli_boot_ns() + 10000 * MS;                                          \
        for (; !(condition); iterate_loop())                                                       \
            if (pawli_boot_ns() > limit_ns_)                                                       \
                fail_msg("never: %s; log:\n%s", #condition, fx.log);                               \
    } while (0)

static inline void assert_contains(const char *text, const char *part)
{
    if (*part != '\0' && strstr(text, part) == NULL)
        fail_msg("no '%s' in: %s", part, text);
}

/* Waits for the end of the first connection attempt, and checks its result and explanation. */
static inline void expect_state(int state, const char *detail)
{
    UNTIL(fx.n_states > 0);
    if (fx.state != state)
        fail_msg("%s instead of %s; log:\n%s", pawl_result_name(fx.state), pawl_result_name(state),
                 fx.log);
    assert_contains(pawli_node_detail(fx.node), detail);
}

/* ---- Requests ---- */

static inline void on_done(struct pawli_request *req)
{
    struct call *call = PAWLI_CONTAINER(req, struct call, req);

    assert_false(call->done);
    call->done = true;
    if (req->reply.detail != NULL)
        (void)snprintf(call->detail, sizeof call->detail, "%s", req->reply.detail);
}

/* Makes a request with usual arguments, which the test may change before it submits it. */
static inline struct pawli_request *prepare(struct call *call, enum pawli_op op,
                                            const char *hold_id)
{
    *call = (struct call){ .req = { .op = op,
                                    .key = fx.key,
                                    .hold = { .owner = OWNER,
                                              .id = hold_id,
                                              .holder_info = HOLDER_INFO,
                                              .lease_ms = 30000,
                                              .max_lifetime_ms = 180000 },
                                    .done = on_done } };
    return &call->req;
}

static inline void prepare_command(size_t argc, const char *const *argv)
{
    struct pawli_request *req = prepare(&fx.call, PAWLI_OP_COMMAND, NULL);

    req->key = NULL;
    req->command.argc = argc;
    req->command.argv = argv;
}

static inline void submit(struct call *call, enum pawli_op op, const char *hold_id)
{
    pawli_node_submit(fx.node, prepare(call, op, hold_id));
}

static inline int await_result(const struct call *call)
{
    UNTIL(call->done);
    return call->req.reply.code;
}

/* Submits fx.call as it is, and returns its result. */
static inline int run_prepared(void)
{
    fx.call.done = false;
    pawli_node_submit(fx.node, &fx.call.req);
    assert_false(fx.call.done);
    return await_result(&fx.call);
}

static inline int run(enum pawli_op op, const char *hold_id)
{
    (void)prepare(&fx.call, op, hold_id);
    return run_prepared();
}

#endif
