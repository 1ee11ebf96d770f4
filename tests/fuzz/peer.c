/*
 * Fuzzes the Redis backend with arbitrary server replies, disconnects and stalls. Each request must
 * complete exactly once, never inside submit, and nothing may leak. Input: a sequence of opcodes
 * with arguments.
 */
#include <pawl_admin.h>

#include "backend/redis/topology/topology.h"
#include "backend/redis/lock/acquire_fsm.h"
#include "backend/scheme.h"
#include "core/options.h"
#include "fuzz.h"
#include "peer_world.h"
#include "util/printable.h"

#define REQUESTS_MAX 24
#define ID "115f33757fd23752866bd023f0fc7db9"
#define NOW "1795968769000000"

/* Valid replies, so that the fuzzer does not have to discover them. */
static const char *const canned[] = {
    "+OK\r\n",
    "*2\r\n$10\r\n1795968769\r\n$1\r\n0\r\n",
    "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n",
    "$21\r\nredis_version:7.0.15\n\r\n",
    "$28\r\nmaxmemory_policy:noeviction\n\r\n",
    "*2\r\n:0\r\n:" NOW "\r\n",
    "*6\r\n:0\r\n:" NOW "\r\n:" NOW "\r\n:1\r\n:30000\r\n:0\r\n",
    "*6\r\n:1\r\n:" NOW "\r\n:20000\r\n:7\r\n:0\r\n$0\r\n\r\n",
    "*6\r\n:100\r\n:" NOW "\r\n:20000\r\n:7\r\n:1\r\n$0\r\n\r\n",
    "*3\r\n:0\r\n:" NOW "\r\n:0\r\n",
    "*4\r\n:0\r\n:" NOW "\r\n:0\r\n$49\r\n" ID " " NOW "\r\n",
    "*2\r\n:-33\r\n:" NOW "\r\n",
    "*6\r\n:0\r\n:" NOW "\r\n:20000\r\n:0\r\n$0\r\n\r\n:-1\r\n",
    "-NOSCRIPT No matching script.\r\n",
    "-LOADING Redis is loading the dataset in memory\r\n",
    "-READONLY You can't write against a read only replica.\r\n",
    "-NOPERM this user has no permissions\r\n",
    "-NOAUTH Authentication required.\r\n",
    "*3\r\n$9\r\nsubscribe\r\n$39\r\npawl:i:" ID "\r\n:1\r\n",
    "*3\r\n$7\r\nmessage\r\n$39\r\npawl:i:" ID "\r\n$49\r\n" ID " " NOW "\r\n",
    "*2\r\n$4\r\npong\r\n$0\r\n\r\n",
    /* a complete handshake */
    "+OK\r\n*2\r\n$10\r\n1795968769\r\n$1\r\n0\r\n*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n*0\r\n"
    "$21\r\nredis_version:7.0.15\n\r\n$28\r\nmaxmemory_policy:noeviction\n\r\n"
    "*2\r\n:0\r\n:" NOW "\r\n"
    ":0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n:0\r\n",
};
#define N_CANNED (sizeof canned / sizeof canned[0])

struct one {
    struct pawli_request req;
    struct pawli_renew_item renewal;
    struct pawli_heartbeat_item check;
    bool open; /* submitted and still pending */
};

static struct {
    struct pawli_loop *loop;
    struct pawli_topology *topology;
    struct pawli_node *node;
    struct pawli_key *key;
    struct one one[REQUESTS_MAX];
    size_t n;
    bool submitting;
} w;

/* Makes IDs predictable. Linked with --wrap in meson.build. */
int __wrap_pawli_random_id(char *ret_id);
int __wrap_pawli_random_id(char *ret_id)
{
    memcpy(ret_id, ID, sizeof ID);
    return 0;
}

/* ---- backend events ---- */

static void on_state(void *arg, int code, const char *detail)
{
    (void)arg;
    FUZZ_CHECK(code <= 0 && (code == 0 || detail[0] != '\0'));
}

static void on_jump(void *arg, int64_t by_ms)
{
    (void)arg;
    FUZZ_CHECK(by_ms != 0);
}

static void on_subscriber(void *arg, bool up)
{
    (void)arg;
    (void)up;
}

static void on_notified(void *arg, const struct pawli_notification *notification)
{
    (void)arg;
    FUZZ_CHECK(strlen(notification->hold_id) <= 32 && notification->token <= PAWLI_TOKEN_MAX);
}

static void on_log(void *arg, enum pawl_log_level level, const char *line)
{
    (void)arg;
    (void)level;
    while (*line != '\0') {
        uint32_t point = 0;
        size_t n = pawli_utf8_read(line, strlen(line), &point);

        FUZZ_CHECK(n > 0 && !pawli_utf8_is_control(point));
        line += n;
    }
}

static void on_flush(void *arg)
{
    (void)arg;
    pawli_node_flush(w.node);
}

/* ---- requests ---- */

static void done(struct pawli_request *req)
{
    struct one *one = (struct one *)(void *)req;

    FUZZ_CHECK(one->open && !w.submitting);
    FUZZ_CHECK(req->reply.code >= -200 && req->reply.code <= PAWLI_QUEUED);
    one->open = false;
    pawl_lock_info_free(req->reply.info);
    req->reply.info = NULL;
}

static void submit(unsigned op)
{
    struct one *one = &w.one[w.n % REQUESTS_MAX];

    if (one->open)
        return;
    w.n++;
    memset(one, 0, sizeof *one);
    one->renewal = (struct pawli_renew_item){
        .key = w.key, .id = ID, .owner = "owner", .token = 1, .lease_ms = 30000
    };
    one->req = (struct pawli_request){
        .op = (enum pawli_op)op,
        .key = w.key,
        .hold = { .owner = "owner", .id = ID, .holder_info = "h 1 2 b", .lease_ms = 30000 },
        .subscriber = "pawl:i:x",
        .done = done,
    };
    one->check.hold = one->req.hold;
    if (op == PAWLI_OP_RENEW || op == PAWLI_OP_EXTEND) {
        one->req.renew.items = &one->renewal;
        one->req.renew.n = 1;
    } else if (op == PAWLI_OP_HEARTBEAT) {
        one->req.heartbeat.items = &one->check;
        one->req.heartbeat.n = 1;
    }
    one->open = true;
    w.submitting = true;
    pawli_node_submit(w.node, &one->req);
    w.submitting = false;
}

static void withdraw(unsigned i)
{
    struct one *one = &w.one[i % REQUESTS_MAX];

    if (one->open && pawli_request_withdraw(&one->req))
        one->open = false;
}

/* ---- steps ---- */

static void feed(struct peer_conn *conn, const void *data, size_t len)
{
    if (conn->fd == 0 || conn->broken || conn->n_in + len > sizeof conn->in)
        return;
    memcpy(conn->in + conn->n_in, data, len);
    conn->n_in += len;
}

static void step(struct fuzz_input *in)
{
    unsigned what = fuzz_byte(in);
    struct peer_conn *conn = &peer_conns[what >> 7];
    unsigned more;

    switch (what & 7u) {
    case 0:
        submit(fuzz_below(in, PAWLI_OPS));
        break;
    case 1:
    case 2:
        more = fuzz_below(in, N_CANNED);
        feed(conn, canned[more], strlen(canned[more]));
        break;
    case 3:
        more = fuzz_below(in, 64);
        more = more < in->left ? more : (unsigned)in->left;
        feed(conn, in->at, more);
        in->at += more;
        in->left -= more;
        break;
    case 4:
        conn->broken = fuzz_below(in, 2) == 0;
        conn->refuses = true;
        break;
    case 5:
        conn->takes = fuzz_byte(in) * 16;
        break;
    case 6:
        if ((what & 8u) != 0)
            withdraw(fuzz_byte(in));
        else
            (void)pawli_node_subscriber(w.node);
        break;
    default:
        peer_iterate_loop(w.loop, (int64_t)fuzz_below(in, 65536) * 100000);
        return;
    }
    if ((what & 64u) == 0)
        peer_iterate_loop(w.loop, 1000000);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t len)
{
    static const struct pawli_node_events events = { on_state,      on_jump,     on_jump,
                                                     on_subscriber, on_notified, NULL };
    struct pawl_client_options opts = { PAWL_SIZE };
    struct fuzz_input in = { data, len };
    struct pawli_url url = { .scheme = &pawli_redis_schemes[0],
                             .endpoints = { { .host = "/s" } },
                             .n_endpoints = 1 };
    struct pawli_credentials credentials = { .opts = &opts };
    struct pawli_store_env env = { .options = &opts, .credentials = &credentials, .log = on_log };

    memset(&w, 0, sizeof w);
    memset(peer_conns, 0, sizeof peer_conns);
    opts.log_level = PAWL_LOG_DEBUG;
    FUZZ_CHECK(pawli_client_options_resolve(&opts) == 0);
    FUZZ_CHECK(pawli_key_new(NULL, "k", 1, &w.key) == 0);
    FUZZ_CHECK(pawli_loop_new(&w.loop) == 0);
    env.loop = w.loop;
    FUZZ_CHECK(pawli_cluster_open(&url, &env, &events, &w.topology) == 0);
    w.node = w.topology->ops->primary(w.topology, 0);
    pawli_loop_on_flush(w.loop, on_flush, NULL);
    w.topology->ops->start(w.topology);
    while (in.left > 0)
        step(&in);
    pawli_loop_on_flush(w.loop, NULL, NULL);
    w.topology->ops->close(w.topology);
    for (int i = 0; i < REQUESTS_MAX; i++)
        FUZZ_CHECK(!w.one[i].open);
    FUZZ_CHECK(peer_conns[0].fd == 0 && peer_conns[1].fd == 0);
    pawli_loop_free(w.loop);
    free(w.key);
    return 0;
}
