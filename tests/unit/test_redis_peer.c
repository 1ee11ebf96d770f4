/* A node against a scripted peer: split replies, stalls, partial writes and other protocols. */
#include <arpa/inet.h>
#include <errno.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "redis_fixture.h"

#include "lib/files.h"

#define NAME_AND_TIME "+OK\r\n*2\r\n$10\r\n1764428521\r\n$6\r\n123456\r\n"
#define PRIMARY "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n*2\r\n$4\r\nrole\r\n$6\r\nmaster\r\n"
#define READONLY "READONLY You can't write against a read only replica."

#define SHARDS_4 "$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n$1\r\na\r\n"
#define SHARDS SHARDS_4 SHARDS_4 SHARDS_4 SHARDS_4

/* Replies to SETNAME, TIME, ROLE, HELLO, INFO, INFO and the probes. */
static const char handshake[] = NAME_AND_TIME PRIMARY "$20\r\nredis_version:7.0.15\r\n"
                                                      "$27\r\nmaxmemory_policy:noeviction\r\n"
                                                      "*2\r\n:0\r\n:1764428521123456\r\n" SHARDS;
static const char granted[] = "*6\r\n:0\r\n:1764428521123999\r\n:1764428521123999\r\n:1\r\n"
                              ":30000\r\n:0\r\n";
static const char busy[] = "*5\r\n:-100\r\n:1764428521200000\r\n:500\r\n:7\r\n:0\r\n";

static struct {
    int listener;
    int fd;
    size_t n_read;
    char last[256 * 1024]; /* what was read since the last reply */
} peer = { .listener = -1, .fd = -1 };

static void hang_up(void)
{
    if (peer.fd >= 0)
        close(peer.fd);
    peer.fd = -1;
    peer.n_read = 0;
}

/* Replaces the previous peer. */
static void listen_at(void *address, socklen_t len)
{
    int small = 4096;

    hang_up();
    if (peer.listener >= 0)
        close(peer.listener);
    peer.listener = socket(((struct sockaddr *)address)->sa_family,
                           SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    (void)setsockopt(peer.listener, SOL_SOCKET, SO_RCVBUF, &small, sizeof small);
    assert_int_equal(bind(peer.listener, address, len), 0);
    assert_int_equal(listen(peer.listener, 8), 0);
    assert_int_equal(getsockname(peer.listener, address, &len), 0);
}

static bool accepted(void)
{
    peer.fd = accept4(peer.listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
    return peer.fd >= 0;
}

static bool received(const char *word)
{
    ssize_t n = recv(peer.fd, peer.last + peer.n_read, sizeof peer.last - 1 - peer.n_read, 0);

    if (n > 0)
        peer.n_read += (size_t)n;
    peer.last[peer.n_read] = '\0';
    for (size_t i = 0; i < peer.n_read; i++) /* some arguments contain NULs */
        if (peer.last[i] == '\0')
            peer.last[i] = ' ';
    return strstr(peer.last, word) != NULL;
}

/* Expects RST instead of FIN, which discards data that a paused server has not read. */
static bool is_reset(void)
{
    char byte;
    ssize_t n = recv(peer.fd, &byte, 1, 0);

    assert_int_not_equal(n, 0);
    return n < 0 && errno == ECONNRESET;
}

static void reply_part(const char *text, size_t len)
{
    peer.n_read = 0;
    assert_int_equal(send(peer.fd, text, len, MSG_NOSIGNAL), (ssize_t)len);
}

static void reply(const char *text)
{
    reply_part(text, strlen(text));
}

static void open_peer(void)
{
    struct sockaddr_in address = { .sin_family = AF_INET,
                                   .sin_addr.s_addr = htonl(INADDR_LOOPBACK) };

    listen_at(&address, sizeof address);
    open_node("redis://127.0.0.1:%d", ntohs(address.sin_port));
}

static void await_handshake(void)
{
    UNTIL(accepted());
    UNTIL(received("probe"));
}

static void complete_handshake(void)
{
    await_handshake();
    reply(handshake);
    UNTIL(fx.state == 0);
}

/* Connects a new node to a new peer. Its timeouts outlast the delays of a busy machine. */
static void open_ready(void)
{
    fixture_reset();
    fx.opts.command_timeout_ms = 8000;
    fx.opts.connect_timeout_ms = 8000;
    open_peer();
    complete_handshake();
}

/* Submits an acquire and waits until the peer has it. */
static void send_acquire(void)
{
    submit(&fx.call, PAWLI_OP_ACQUIRE, ID1);
    UNTIL(received(ID1) && received(HOLDER_INFO));
}

static int acquire_with_reply(const char *text)
{
    send_acquire();
    reply(text);
    return await_result(&fx.call);
}

/* ---- Replies ---- */

static void reply_may_be_split_anywhere(void **state)
{
    (void)state;
    open_ready();
    for (size_t cut = 1; cut < strlen(granted); cut++) {
        send_acquire();
        reply_part(granted, cut);
        iterate_loop();
        assert_false(fx.call.done);
        reply(granted + cut);
        assert_int_equal(await_result(&fx.call), 0);
        assert_int_equal(fx.call.req.reply.token, 1764428521123999);
        assert_int_equal(fx.call.req.server_us, 1764428521123999);
    }
}

static void truncated_reply_is_indeterminate(void **state)
{
    (void)state;
    for (size_t cut = 0; cut < strlen(granted); cut += 7) {
        open_ready();
        send_acquire();
        reply_part(granted, cut);
        hang_up();
        assert_int_equal(await_result(&fx.call), PAWL_EINDETERMINATE);
        assert_int_equal(fx.state, PAWL_ECONNECT);
    }
}

static void late_reply_is_never_read(void **state)
{
    int64_t sent_ns;

    (void)state;
    open_ready();
    fx.opts.command_timeout_ms = 200;
    sent_ns = pawli_boot_ns();
    send_acquire();
    assert_int_equal(await_result(&fx.call), PAWL_EINDETERMINATE);
    assert_in_range(pawli_boot_ns() - sent_ns, 190 * MS, 5000 * MS);
    fx.opts.command_timeout_ms = 8000;
    UNTIL(is_reset());
    (void)send(peer.fd, granted, strlen(granted), MSG_NOSIGNAL);
    hang_up();
    complete_handshake();
    assert_int_equal(acquire_with_reply(busy), PAWL_EBUSY);
}

static void malformed_reply_drops_the_connection(void **state)
{
    static const char *const replies[] = {
        "HTTP/1.1 400 Bad Request\r\n\r\n",
        "+OK\r\n",
        "$-1\r\n",
        ":0\r\n",
        "*0\r\n",
        "*1\r\n:0\r\n",
        "*2\r\n:0\r\n:1\r\n",
        "*6\r\n:0\r\n:1\r\n:0\r\n:1\r\n:1\r\n:0\r\n",                  /* token 0 */
        "*6\r\n:0\r\n:1\r\n:9007199254740992\r\n:1\r\n:1\r\n:0\r\n",   /* token 2^53 */
        "*6\r\n:0\r\n:1\r\n:7\r\n:0\r\n:1\r\n:0\r\n",                  /* count 0 */
        "*6\r\n:0\r\n:1\r\n:7\r\n:1\r\n:-5\r\n:0\r\n",                 /* remaining below 0 */
        "*6\r\n:0\r\n:1\r\n$1\r\n7\r\n:1\r\n:5\r\n:0\r\n",             /* text for a number */
        "*2\r\n:-77\r\n:1\r\n",                                        /* no such code */
        "*3\r\n:-35\r\n:1\r\n:1\r\n",                                  /* no text */
        "*5\r\n:-100\r\n:9223372036854775807\r\n:500\r\n:7\r\n:0\r\n", /* time 2^63 - 1 */
        "*1000000000\r\n",
        "*2147483647\r\n",
        "$2147483647\r\nxx",
        "*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n*1\r\n:1\r\n",
    };

    (void)state;
    for (size_t i = 0; i < N_OF(replies); i++) {
        open_ready();
        fx.opts.command_timeout_ms = 200; /* some replies are only incomplete */
        if (acquire_with_reply(replies[i]) != PAWL_EINDETERMINATE || fx.state == 0)
            fail_msg("%s gave %d", replies[i], fx.call.req.reply.code);
    }
}

static void oversized_reply_drops_the_connection(void **state)
{
    static char flood[65536];
    size_t sent = 0;

    (void)state;
    memset(flood, 'x', sizeof flood);
    open_ready();
    fx.opts.command_timeout_ms = 60000;
    send_acquire();
    reply("$500000000\r\n");
    while (!fx.call.done && sent < 200000000) {
        ssize_t n = send(peer.fd, flood, sizeof flood, MSG_NOSIGNAL);

        sent += n > 0 ? (size_t)n : 0;
        iterate_loop();
    }
    assert_true(fx.call.done);
    assert_int_equal(fx.state, PAWL_EPROTOCOL);
}

/* The reply to CLUSTER SLOTS if each slot is its own range, with a primary and five replicas. */
static void largest_slot_map_is_parsed(void **state)
{
#define NODE "*4\r\n$8\r\n10.0.0.1\r\n:6379\r\n$2\r\nid\r\n*2\r\n$8\r\nhostname\r\n$1\r\na\r\n"
    static const char header[] = "*16384\r\n";
    static const char range[] = "*8\r\n:1\r\n:1\r\n" NODE NODE NODE NODE NODE NODE;
    struct pawli_replies replies;
    redisReply *slots = NULL;

    (void)state;
    assert_int_equal(pawli_replies_init(&replies), 0);
    assert_int_equal(pawli_replies_feed(&replies, header, strlen(header)), 0);
    for (int i = 0; i < 16384; i++) {
        assert_int_equal(pawli_replies_feed(&replies, range, strlen(range)), 0);
        assert_int_equal(pawli_replies_next(&replies, &slots), 0);
    }
    assert_true(slots != NULL && slots->elements == 16384);
    freeReplyObject(slots);
    pawli_replies_destroy(&replies);
}

static void unsolicited_reply_drops_the_connection(void **state)
{
    (void)state;
    open_ready();
    reply("+OK\r\n");
    UNTIL(fx.state == PAWL_EPROTOCOL);
}

static void some_errors_are_retried_once(void **state)
{
    static const struct {
        const char *reply;
        const char *in_retry;
        int result;
    } cases[] = {
        { "-NOSCRIPT No matching script. Please use EVAL.\r\n", "$4\r\nEVAL\r\n", PAWL_ESERVER },
        /* The server's clock is an hour ahead, and so is the retry's deadline. */
        { "*2\r\n:-33\r\n:1764432121123456\r\n", " 17644321", PAWL_EDEADLINE },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        open_ready();
        send_acquire();
        assert_contains(peer.last, "EVALSHA");
        reply(cases[i].reply);
        UNTIL(received(HOLDER_INFO));
        assert_false(fx.call.done);
        assert_contains(peer.last, cases[i].in_retry);
        if (cases[i].result == PAWL_EDEADLINE)
            assert_in_range(fx.jump_ms, 3590000, 3601000);
        reply(cases[i].reply);
        assert_int_equal(await_result(&fx.call), cases[i].result);
    }
}

static void readonly_drops_the_connection(void **state)
{
    static const struct {
        const char *reply;
        int result;
    } cases[] = {
        { "-" READONLY "\r\n", PAWL_EREADONLY },
        { "*3\r\n:-35\r\n:1764428521123456\r\n$53\r\n" READONLY "\r\n", PAWL_EREADONLY },
        { "-" READONLY " script: 8f3e2a, on @user_script:1.\r\n", PAWL_EPARTIAL },
        { "-ERR Error running script (call to f_8f3e2a): @user_script:1: @user_script: 1: "
          "-" READONLY " \r\n",
          PAWL_EPARTIAL }, /* Redis 6.2 */
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        open_ready();
        assert_int_equal(acquire_with_reply(cases[i].reply), cases[i].result);
        UNTIL(fx.state == PAWL_EREADONLY);
        hang_up();
        await_handshake();
        assert_contains(peer.last, "ROLE");
    }
}

static void moved_fails_only_the_request(void **state)
{
    (void)state;
    open_ready();
    for (int i = 0; i < 4; i++) {
        assert_int_equal(acquire_with_reply("-MOVED 7629 127.0.0.3:7001\r\n"), PAWL_ENOTREADY);
        assert_int_equal(acquire_with_reply(granted), 0);
    }
    assert_int_equal(fx.state, 0);
}

/* ---- Requests ---- */

static void each_acquire_of_a_batch_gets_its_reply(void **state)
{
    static struct call calls[8];

    (void)state;
    open_ready();
    for (size_t i = 0; i < N_OF(calls); i++)
        submit(&calls[i], PAWLI_OP_ACQUIRE, ID1);
    UNTIL(received(ID1));
    reply("*8\r\n");
    for (size_t i = 0; i < N_OF(calls); i++)
        reply(i % 2 == 0 ? granted : busy);
    for (size_t i = 0; i < N_OF(calls); i++)
        assert_int_equal(await_result(&calls[i]), i % 2 == 0 ? 0 : PAWL_EBUSY);
}

static void one_grant_is_no_reply_to_a_batch(void **state)
{
    static struct call calls[2];

    (void)state;
    open_ready();
    submit(&calls[0], PAWLI_OP_ACQUIRE, ID1);
    submit(&calls[1], PAWLI_OP_ACQUIRE, ID2);
    UNTIL(received(ID2));
    reply(granted);
    assert_int_equal(await_result(&calls[0]), PAWL_EINDETERMINATE);
    assert_int_equal(await_result(&calls[1]), PAWL_EINDETERMINATE);
}

static void submit_in_mode(struct call *call, enum pawli_op op, const char *hold_id,
                           enum pawl_mode mode)
{
    prepare(call, op, hold_id)->hold.mode = mode;
    pawli_node_submit(fx.node, &call->req);
}

static bool is_sent(const struct call *call)
{
    return !call->req.call.withdrawable;
}

static void only_releases_of_one_lock_share_a_command(void **state)
{
    static struct call calls[4];
    struct pawli_key *other;

    (void)state;
    open_ready();
    assert_int_equal(pawli_key_new(NULL, "other", strlen("other"), &other), 0);
    for (size_t i = 0; i < N_OF(calls); i++) {
        struct pawli_request *req = prepare(&calls[i], PAWLI_OP_RELEASE, ID1);

        req->hold.mode = PAWL_MODE_SHARED;
        req->key = i < 2 ? fx.key : other;
        req->release.min_hold_ms = i == 3 ? 1000 : 0;
        pawli_node_submit(fx.node, req);
    }
    pawli_node_flush(fx.node);
    close_node();
    free(other);
    for (size_t i = 0; i < N_OF(calls); i++)
        assert_int_equal(calls[i].req.call.batch_size, i < 2 ? 2 : 1);
}

static void acquire_does_not_overtake_a_release_that_waits_for_its_batch(void **state)
{
    static struct call release, acquire;

    (void)state;
    open_ready();
    submit_in_mode(&release, PAWLI_OP_RELEASE, ID1, PAWL_MODE_SHARED);
    prepare(&acquire, PAWLI_OP_ACQUIRE, ID2)->acquire.alone = true;
    pawli_node_submit(fx.node, &acquire.req);
    pawli_node_flush(fx.node);
    assert_true(is_sent(&release) && is_sent(&acquire));
    assert_true(release.req.call.end_offset < acquire.req.call.end_offset);
}

static void late_reply_sets_the_window_to_its_safe_size(void **state)
{
    (void)state;
    open_ready();
    fx.opts.command_timeout_ms = 4500;
    for (size_t window = 64; window <= 512; window *= 8) {
        fx.node->pipeline.window = window;
        send_acquire();
        fx.call.req.call.sent_ns -= 1200 * MS;
        reply(granted);
        (void)await_result(&fx.call);
        assert_int_equal(fx.node->pipeline.window, 450);
    }
}

static void partly_written_request_was_not_executed(void **state)
{
    static char value[16 * 1024 * 1024];
    const char *argv[] = { "SET", "k", memset(value, 'x', sizeof value - 1) };

    (void)state;
    open_ready();
    fx.opts.command_timeout_ms = 200;
    prepare_command(N_OF(argv), argv);
    assert_int_equal(run_prepared(), PAWL_ECONNECT);
}

static struct call follower;

static void submit_follower(struct pawli_request *req)
{
    (void)req;
    submit(&follower, PAWLI_OP_RELEASE, ID2);
}

/* Submits a request after the fatal reply, but before the connection is closed. */
static void unwritten_request_was_not_executed(void **state)
{
    (void)state;
    open_ready();
    send_acquire();
    fx.call.req.done = submit_follower;
    reply("-" READONLY "\r\n");
    assert_int_equal(await_result(&follower), PAWL_ECONNECT);
}

static void a_waiting_request_can_be_withdrawn(void **state)
{
    static struct call withdrawn;

    (void)state;
    open_peer();
    submit(&withdrawn, PAWLI_OP_ACQUIRE, ID2);
    assert_true(pawli_request_withdraw(&withdrawn.req));
    complete_handshake();
    send_acquire();
    assert_null(strstr(peer.last, ID2));
    assert_false(pawli_request_withdraw(&fx.call.req));
    close_node(); /* completes the request in flight */
    assert_false(withdrawn.done);
    assert_true(fx.call.done);
    assert_int_equal(fx.call.req.reply.code, PAWL_EINDETERMINATE);
}

static void failed_unsent_request_can_be_withdrawn(void **state)
{
    (void)state;
    open_peer();
    submit(&fx.call, PAWLI_OP_ACQUIRE, ID2);
    UNTIL(fx.n_states > 0); /* the handshake timed out; the failure is not delivered yet */
    assert_true(pawli_request_withdraw(&fx.call.req));
    close_node();
    assert_false(fx.call.done);
}

/* ---- Connecting ---- */

static void handshake_replies_may_arrive_bytewise(void **state)
{
    (void)state;
    open_peer();
    await_handshake();
    assert_null(strstr(peer.last, "AUTH"));
    assert_contains(pawli_node_detail(fx.node), "connected, but no reply yet");
    for (const char *byte = handshake; *byte != '\0'; byte++) {
        assert_int_equal(fx.state, 1);
        reply_part(byte, 1);
        pawli_loop_run(fx.loop, 0);
    }
    UNTIL(fx.state == 0);
    assert_string_equal(pawli_node_detail(fx.node), "");
}

static void handshake_failures_are_explained(void **state)
{
    static const struct {
        const char *reply; /* NULL: hang up */
        int result;
        const char *detail;
        const char *password;
    } cases[] = {
        { "HTTP/1.1 400 Bad Request\r\n\r\n", PAWL_EPROTOCOL, "HTTP/1.1 400", NULL },
        { "\x15\x03\x01", PAWL_EADDRESS, "rediss://", NULL },
        { "", PAWL_ECONNECT, "command_timeout) (if the port expects TLS", NULL },
        { NULL, PAWL_ECONNECT, "behind it is down", NULL },
        { NULL, PAWL_ECONNECT, "rediss://", NULL },
        { "-ERR max number of clients reached\r\n", PAWL_ESERVER, "max number", NULL },
        { "-NOAUTH Authentication required.\r\n", PAWL_EAUTH, "password", NULL },
        { "-DENIED Redis is running in protected mode\r\n", PAWL_ENOPERM, "protected", NULL },
        { "+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n+OK\r\n", PAWL_EPROTOCOL, "EVAL", NULL },
        { "+OK\r\n-ERR\r\n-ERR\r\n-ERR\r\n+OK\r\n+OK\r\n-OOM\r\n" SHARDS, PAWL_ENOSPACE, "OOM",
          NULL }, /* no time */
        { "+OK\r\n-ERR\r\n-ERR\r\n-ERR\r\n$19\r\nredis_mode:sentinel\r\n", PAWL_EADDRESS,
          "a Sentinel", NULL },
        /* Valkey's label, after another one with the same ending. */
        { "+OK\r\n-ERR\r\n-ERR\r\n-ERR\r\n$34\r\nother_mode:x\r\nserver_mode:sentinel\r\n",
          PAWL_EADDRESS, "a Sentinel", NULL },
        { NAME_AND_TIME "*1\r\n$8\r\nsentinel\r\n", PAWL_EADDRESS, "Sentinel", NULL },
        { NAME_AND_TIME PRIMARY "$19\r\nredis_version:5.0.7\r\n", PAWL_EVERSION,
          "5.0.7\"; Sentinel and Cluster need Redis 6.0", NULL },
        { NAME_AND_TIME PRIMARY
          "$21\r\nredis_version:3.2.100\r\n+OK\r\n*4\r\n:-35\r\n:1700000000000000\r\n"
          "$59\r\nWrite commands not allowed after non deterministic commands\r\n$4\r\nHDEL\r\n",
          PAWL_EVERSION, "3.2.100\") does not let a script write after TIME", NULL },
        { "-ERR wrong number of arguments for 'auth' command\r\n", PAWL_EVERSION, "no user names",
          "S3cret" },
        /* If AUTH is renamed, the error quotes its arguments. */
        { "-ERR unknown command 'AUTH', with args beginning with: 'u' 'S3cret' \r\n", PAWL_EAUTH,
          "ERR", "S3cret" },
        { "-ERR unknown command `AUTH`, with args beginning with: `u`, `S3cret`, \r\n", PAWL_EAUTH,
          "ERR", "S3cret" },
        { "-ERR cannot do: AUTH u S3cret\r\n", PAWL_EAUTH, "ERR", "S3cret" },
    };

    (void)state;
    for (size_t i = 0; i < N_OF(cases); i++) {
        fixture_reset();
        fx.opts.connect_timeout_ms = strstr(cases[i].detail, "200 ms") != NULL ? 200 : 5000;
        fx.opts.username = cases[i].password != NULL ? "u" : NULL;
        fx.opts.password = cases[i].password;
        open_peer();
        fx.node->config->is_sentinel = strstr(cases[i].detail, "Sentinel and") != NULL;
        submit(&fx.call, PAWLI_OP_INSPECT, NULL);
        await_handshake();
        if (cases[i].reply == NULL)
            hang_up();
        else
            reply(cases[i].reply);
        assert_int_equal(await_result(&fx.call), cases[i].result);
        expect_state(cases[i].result, cases[i].detail);
        assert_null(strstr(pawli_node_detail(fx.node), "S3cret"));
    }
}

/* A server at maxclients sends an error and closes. On a Unix socket the first write then fails. */
static void maxclients_is_reported_after_a_failed_write(void **state)
{
    struct sockaddr_un address = { .sun_family = AF_UNIX };
    char folder[64];

    (void)state;
    make_folder(folder, sizeof folder);
    (void)snprintf(address.sun_path, sizeof address.sun_path, "%s/s", folder);
    listen_at(&address, sizeof address);
    open_node("redis+unix://%s", address.sun_path);
    while (!accepted())
        pawli_loop_run(fx.loop, 0);
    remove_folder(folder);
    assert_false(received("TIME")); /* precondition: nothing was written yet */
    reply("-ERR max number of clients reached\r\n");
    hang_up();
    expect_state(PAWL_ESERVER, "");
    assert_contains(fx.log, "max number of clients reached");
}

static void refused_connection_is_retried(void **state)
{
    (void)state;
    open_node("redis://127.0.0.1:1");
    UNTIL(fx.n_states > 1);
    expect_state(PAWL_ECONNECT, "refused");
}

static void a_name_that_does_not_resolve(void **state)
{
    (void)state;
    open_node("redis://no-such-host.invalid");
    expect_state(PAWL_ERESOLVE, "no-such-host.invalid");
}

static void a_node_may_close_while_a_name_is_looked_up(void **state)
{
    (void)state;
    for (int i = 0; i < 20; i++) {
        open_node("redis://localhost:1");
        if (i % 2 == 1)
            pawli_loop_run(fx.loop, 0);
        fixture_reset();
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(reply_may_be_split_anywhere),
        TEST(truncated_reply_is_indeterminate),
        TEST(late_reply_is_never_read),
        TEST(malformed_reply_drops_the_connection),
        TEST(oversized_reply_drops_the_connection),
        cmocka_unit_test(largest_slot_map_is_parsed),
        TEST(unsolicited_reply_drops_the_connection),
        TEST(some_errors_are_retried_once),
        TEST(readonly_drops_the_connection),
        TEST(moved_fails_only_the_request),
        TEST(each_acquire_of_a_batch_gets_its_reply),
        TEST(one_grant_is_no_reply_to_a_batch),
        TEST(only_releases_of_one_lock_share_a_command),
        TEST(acquire_does_not_overtake_a_release_that_waits_for_its_batch),
        TEST(late_reply_sets_the_window_to_its_safe_size),
        TEST(partly_written_request_was_not_executed),
        TEST(unwritten_request_was_not_executed),
        TEST(a_waiting_request_can_be_withdrawn),
        TEST(failed_unsent_request_can_be_withdrawn),
        TEST(handshake_replies_may_arrive_bytewise),
        TEST(handshake_failures_are_explained),
        TEST(maxclients_is_reported_after_a_failed_write),
        TEST(refused_connection_is_retried),
        TEST(a_name_that_does_not_resolve),
        TEST(a_node_may_close_while_a_name_is_looked_up),
    };

    return cmocka_run_group_tests(tests, NULL, NULL);
}
