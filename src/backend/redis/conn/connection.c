/* Dialing, handshake, socket I/O and timeouts of one RESP connection. See connection.h. */
#include "backend/redis/conn/connection.h"

#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include <hiredis/hiredis.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/redis/conn/errors.h"
#include "backend/redis/conn/resp.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/loop.h"
#include "net/probe.h"
#include "net/stream.h"
#include "net/tls.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/buf.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/timers.h"

#define READ_SIZE 16384
#define PING "*1\r\n$4\r\nPING\r\n"
#define SILENT_CLOSES_BEFORE_PING 2
#define TLS_ALERT 0x15 /* first byte of a TLS alert record */

void pawli_conn_config_init(struct pawli_conn_config *config)
{
    const struct pawl_client_options *opts = config->opts;

    config->tls = pawli_tls_config_of(opts, &config->tls_cache);
    if (config->use_tls)
        pawli_tls_preload(&config->tls);
}

void pawli_conn_config_destroy(struct pawli_conn_config *config)
{
    pawli_tls_cache_clear(&config->tls_cache);
}

/* ---- Messages ---- */

void pawli_conn_log(const struct pawli_conn *conn, enum pawl_log_level level, const char *format,
                    ...)
{
    const struct pawli_conn_config *config = conn->config;
    char line[PAWLI_REDIS_DETAIL + 128];
    size_t len;
    va_list args;

    if (config->log == NULL || (int)level > config->opts->log_level)
        return;
    len = (size_t)snprintf(line, sizeof line,
                           "%s: ", config->log_label != NULL ? config->log_label : "redis");
    va_start(args, format);
    (void)vsnprintf(line + len, sizeof line - len, format, args);
    va_end(args);
    config->log(config->log_arg, level, line);
}

int pawli_conn_error(struct pawli_conn *conn, int code, const char *format, ...)
{
    va_list args;

    va_start(args, format);
    (void)vsnprintf(conn->reason, sizeof conn->reason, format, args);
    va_end(args);
    return code;
}

int pawli_conn_rejected(struct pawli_conn *conn, const char *command, const redisReply *reply)
{
    char text[PAWLI_PRINTABLE_LEN];

    return pawli_conn_error(
        conn, pawli_redis_caught_error(reply->str), "%s: the server replied %s%s", command,
        pawli_printable(reply->str, reply->len, text), pawli_redis_error_hint(reply->str));
}

const char *pawli_conn_detail(const struct pawli_conn *conn)
{
    return conn->status == PAWLI_CONNECTING ? conn->dialer.detail : conn->detail;
}

struct pawli_outage pawli_conn_outage(const struct pawli_conn *conn)
{
    return (struct pawli_outage){ .error = conn->attempt_failed ? conn->status : 0,
                                  .since_ns = conn->unusable_ns,
                                  .detail = conn->detail };
}

/* Suggests TLS only to a client that has never connected without it. */
static const char *tls_hint(const struct pawli_conn *conn)
{
    if (conn->received_data || conn->config->has_connected || conn->config->use_tls ||
        pawli_endpoint_is_unix(&conn->dialer.endpoint))
        return "";
    return " (if the port expects TLS, use rediss:// or ssl=true)";
}

/* Records a message for a failed read or write, with a hint at its likely cause. Returns the error
 * code to report. */
static int stream_error(struct pawli_conn *conn, int code)
{
    /* A peer that replies to PING but then closes the connection during the handshake is a proxy
     * that lacks our commands. Only an orderly close shows that: a reset may be a network fault. */
    if (conn->proxy_test == PAWLI_PING_ANSWERED && conn->stream.eof)
        return pawli_conn_error(
            conn, PAWL_ENOTSUP,
            "the server accepts PING but disconnects at other commands; "
            "proxies such as twemproxy are not supported: connect to Redis directly");
    if (conn->received_data || code != PAWL_ECONNECT)
        return pawli_conn_error(conn, code, "%s", conn->stream.reason);
    /* With TLS 1.3, a server rejects a missing client certificate only after the TLS handshake, and
     * a TCP reset can discard its alert. So name the certificate as a possible cause. */
    if (conn->config->use_tls)
        return pawli_conn_error(conn, PAWL_ETLS,
                                "%s right after the TLS handshake (the server may need a client "
                                "certificate in cert_file, or be down behind a proxy)",
                                conn->stream.reason);
    conn->n_silent_closes++;
    return pawli_conn_error(conn, code,
                            "%s; a proxy does this if the server behind it is down, "
                            "and twemproxy is not supported%s",
                            conn->stream.reason, tls_hint(conn));
}

/* ---- Failures and reconnecting ---- */

static void set_status(struct pawli_conn *conn, int code, const char *detail)
{
    conn->status = code;
    (void)snprintf(conn->detail, sizeof conn->detail, "%s", detail);
}

/* Records when the outage began, unless that is already known. If a command is still waiting for
 * its reply, the outage counts from the time when that command was sent. */
static void mark_unusable(struct pawli_conn *conn)
{
    int64_t timeout_ns = conn->config->opts->command_timeout_ms * PAWLI_NS_PER_MS;

    if (conn->unusable_ns == 0)
        conn->unusable_ns = MIN(pawli_boot_ns(), conn->reply_deadline_ns - timeout_ns);
}

static void close_socket(struct pawli_conn *conn, bool reset)
{
    mark_unusable(conn);
    pawli_probe_stop(&conn->probe);
    pawli_loop_timer_clear(conn->config->loop, &conn->timer);
    pawli_loop_unwatch(&conn->watch);
    pawli_stream_close(&conn->stream, reset);
    pawli_buf_clear(&conn->out);
    conn->write_blocked = false;
    conn->reply_deadline_ns = PAWLI_NEVER;
}

static void schedule_dial(struct pawli_conn *conn, bool immediately)
{
    int64_t at_ns = pawli_boot_ns();

    if (immediately)
        pawli_backoff_reset(&conn->backoff);
    else
        at_ns += pawli_backoff_next_ns(&conn->backoff);
    conn->state = immediately ? PAWLI_CONN_DIALING : PAWLI_CONN_DOWN;
    pawli_loop_timer_set(conn->config->loop, &conn->timer, at_ns);
}

/* Closes the socket after an error whose text is in conn->reason, and arranges the next connection
 * attempt. */
static void fail_socket(struct pawli_conn *conn, int code)
{
    int64_t uptime_ns = pawli_boot_ns() - conn->ready_ns;
    bool idle = conn->reply_deadline_ns == PAWLI_NEVER;

    close_socket(conn, true);
    if (conn->state == PAWLI_CONN_HANDSHAKE) {
        conn->state = PAWLI_CONN_DIALING;
        pawli_dialer_reject(&conn->dialer, code, conn->reason);
        return;
    }
    set_status(conn, code, conn->reason);
    /* Reconnect at once only if the connection had lasted for a while. A server that drops every
     * new connection would otherwise cause a tight loop. */
    schedule_dial(conn, uptime_ns >= conn->backoff.max_ms * PAWLI_NS_PER_MS);
    /* Many servers routinely close idle connections, so warn only if a reply was outstanding. */
    pawli_conn_log(conn, idle ? PAWL_LOG_INFO : PAWL_LOG_WARN, "connection lost: %s", conn->detail);
    conn->on_state(conn, code);
}

static void fail_attempt(struct pawli_conn *conn, int code)
{
    set_status(conn, code, conn->dialer.detail);
    conn->attempt_failed = true;
    schedule_dial(conn, false);
    if (pawli_dialer_timed_out(&conn->dialer))
        pawli_loop_timer_set(conn->config->loop, &conn->timer, 0);
    pawli_conn_log(conn, conn->logged_error == code ? PAWL_LOG_DEBUG : PAWL_LOG_WARN,
                   "cannot connect: %s (%s)", conn->detail, pawl_strerror(code));
    conn->logged_error = code;
    conn->on_state(conn, code);
}

void pawli_conn_retarget(struct pawli_conn *conn, const struct pawli_endpoint *endpoint)
{
    bool was_ready = conn->state == PAWLI_CONN_READY;

    pawli_dialer_reset(&conn->dialer);
    conn->dialer.endpoint = *endpoint;
    close_socket(conn, true);
    schedule_dial(conn, true);
    if (was_ready) {
        set_status(conn, PAWL_ECONNECT, "switching to another server");
        conn->on_state(conn, PAWL_ECONNECT);
    }
}

void pawli_conn_set_down(struct pawli_conn *conn, int code, const char *detail)
{
    conn->state = PAWLI_CONN_DOWN;
    mark_unusable(conn);
    conn->attempt_failed = true;
    set_status(conn, code, detail);
    conn->on_state(conn, code);
}

/* ---- Handshake ---- */

int pawli_conn_encode_auth(struct pawli_conn *conn)
{
    const struct pawli_credentials *credentials = conn->config->credentials;
    const char *argv[3] = { "AUTH", credentials->username };
    size_t argc = credentials->username != NULL ? 3 : 2;

    conn->auth_version = credentials->version;
    argv[argc - 1] = credentials->password;
    return pawli_command_append(&conn->out, argc, argv);
}

static int check_auth(struct pawli_conn *conn, const redisReply *reply)
{
    redisReply truncated = *reply;

    if (reply->type != REDIS_REPLY_ERROR)
        return 0;
    pawli_credentials_rejected(conn->config->credentials);
    if (strstr(reply->str, "without any password configured") != NULL ||
        strstr(reply->str, "but no password is set") != NULL)
        return pawli_conn_error(
            conn, PAWL_EAUTH,
            "this server has no password; remove it from the address, or add serviceName=SERVICE if this is a Sentinel");
    if (pawli_redis_caught_error(reply->str) != PAWL_ESERVER)
        return pawli_conn_rejected(conn, "AUTH", reply);
    if (strstr(reply->str, "wrong number of arg") != NULL)
        return pawli_conn_error(
            conn, PAWL_EVERSION,
            "this server has no user names, which need Redis 6.0 or later; give only the password, as in redis://:PASSWORD@HOST");
    /* An unknown error reply may quote the arguments of AUTH. Cut it at the first quote or
     * separator, so that the password cannot reach a message or the log. */
    truncated.len = strcspn(reply->str, "'`\",:");
    (void)pawli_conn_rejected(conn, "AUTH", &truncated);
    return PAWL_EAUTH;
}

bool pawli_conn_needs_auth(const struct pawli_conn *conn)
{
    return conn->state == PAWLI_CONN_READY &&
           conn->auth_version != conn->config->credentials->version;
}

bool pawli_conn_reauthenticated(struct pawli_conn *conn, const redisReply *reply)
{
    if (check_auth(conn, reply) == 0)
        return true;
    pawli_conn_log(conn, PAWL_LOG_WARN, "the new password is not accepted yet: %s", conn->reason);
    return false;
}

static int encode_select(struct pawli_conn *conn)
{
    return pawli_command_append(&conn->out, 2,
                                (const char *[]){ "SELECT", PAWLI_DECIMAL(conn->config->db) });
}

static int check_select(struct pawli_conn *conn, const redisReply *reply)
{
    char what[32];

    (void)snprintf(what, sizeof what, "database %lld", (long long)conn->config->db);
    return reply->type == REDIS_REPLY_ERROR ? pawli_conn_rejected(conn, what, reply) : 0;
}

static int encode_setname(struct pawli_conn *conn)
{
    const char *name = conn->config->opts->name;
    char text[33];

    (void)snprintf(text, sizeof text, "%s", name != NULL ? name : pawli_program_name());
    for (char *c = text; *c != '\0'; c++)
        if (*c <= ' ' || *c > '~')
            *c = '_';
    return pawli_command_append(&conn->out, 3, (const char *[]){ "CLIENT", "SETNAME", text });
}

static int check_setname(struct pawli_conn *conn, const redisReply *reply)
{
    /* A refusal of CLIENT SETNAME is a sign of a proxy, such as Envoy. */
    conn->is_direct = reply->type != REDIS_REPLY_ERROR;
    if (reply->type == REDIS_REPLY_ERROR)
        pawli_conn_log(conn, PAWL_LOG_INFO, "CLIENT is refused: CLIENT LIST will not show a name");
    return 0;
}

/* Returns the handshake step at position @index, or NULL after the last one. AUTH, SELECT and
 * CLIENT SETNAME come first, as far as they are needed. For one of the owner's steps, also sets
 * conn->repetition. */
static const struct pawli_handshake_step *handshake_step(struct pawli_conn *conn, size_t index)
{
    static const struct pawli_handshake_step common[] = {
        { .encode = pawli_conn_encode_auth, .check = check_auth },
        { .encode = encode_select, .check = check_select },
        { .encode = encode_setname, .check = check_setname },
    };
    const bool needed[] = { conn->config->credentials->password != NULL,
                            conn->config->db != 0 && conn->follows == NULL, true };

    for (size_t i = 0; i < sizeof common / sizeof common[0]; i++) {
        if (!needed[i])
            continue;
        if (index == 0)
            return &common[i];
        index--;
    }
    for (size_t i = 0; i < conn->n_steps; index -= conn->steps[i++].repeats + 1) {
        conn->repetition = index;
        if (index <= conn->steps[i].repeats)
            return &conn->steps[i];
    }
    return NULL;
}

static int write_socket(struct pawli_conn *conn)
{
    ptrdiff_t n = 1;
    int rc;

    while (n > 0 && pawli_buf_len(&conn->out) > 0) {
        n = pawli_stream_write(&conn->stream, pawli_buf_data(&conn->out),
                               pawli_buf_len(&conn->out));
        if (n < 0)
            return stream_error(conn, (int)n);
        pawli_buf_consume(&conn->out, (size_t)n);
        conn->n_written += (uint64_t)n;
    }
    conn->write_blocked = n == 0;
    if (!conn->write_blocked)
        pawli_buf_clear(&conn->out);
    rc = pawli_loop_watch(conn->config->loop, &conn->watch, conn->stream.fd,
                          PAWLI_IN | (conn->write_blocked ? conn->stream.want : 0u));
    return rc < 0 ? pawli_conn_error(conn, rc, "cannot poll the socket") : 0;
}

static bool awaits_earlier_replies(const struct pawli_conn *conn,
                                   const struct pawli_handshake_step *step)
{
    return step->is_needed != NULL && conn->repetition == 0;
}

/* Sends the handshake commands from conn->step on. Stops before a conditional step, which has to
 * wait for the earlier replies. */
static int send_handshake(struct pawli_conn *conn)
{
    const struct pawli_handshake_step *step;
    int rc = 0;

    for (size_t i = conn->step; rc == 0 && (step = handshake_step(conn, i)) != NULL; i++) {
        size_t argc = 0;

        if (i > conn->step && awaits_earlier_replies(conn, step))
            break;
        while (argc < sizeof step->command / sizeof *step->command && step->command[argc] != NULL)
            argc++;
        rc = argc > 0 ? pawli_command_append(&conn->out, argc, step->command) : step->encode(conn);
    }
    return rc < 0 ? pawli_conn_error(conn, rc, "no memory for the handshake") : write_socket(conn);
}

static int on_ping_reply(struct pawli_conn *conn, const redisReply *reply)
{
    bool alive = reply->type != REDIS_REPLY_ERROR ||
                 pawli_redis_error_kind(reply->str) == PAWLI_ERROR_NOAUTH;

    conn->proxy_test = alive ? PAWLI_PING_ANSWERED : PAWLI_PING_NONE;
    return send_handshake(conn);
}

static int on_handshake_reply(struct pawli_conn *conn, const redisReply *reply)
{
    const struct pawli_handshake_step *next;
    int rc;

    if (conn->proxy_test == PAWLI_PING_SENT)
        return on_ping_reply(conn, reply);
    /* Restart the timeout with each reply. A busy server or a proxy can be slow for every command
     * of the handshake, and might never finish all of them within one timeout. */
    pawli_loop_timer_set(conn->config->loop, &conn->timer,
                         pawli_after_ns(pawli_dialer_reply_timeout_ms(&conn->dialer)));
    conn->proxy_test = PAWLI_PING_NONE;
    conn->n_silent_closes = 0;
    /* NOAUTH, DENIED and "max number of clients" mean that the server rejects the whole connection.
     * So they fail the handshake even in reply to a step that ignores errors. */
    if (reply->type == REDIS_REPLY_ERROR) {
        if (pawli_redis_error_kind(reply->str) == PAWLI_ERROR_NOAUTH)
            return pawli_conn_rejected(conn, "no password was given", reply);
        if (strncmp(reply->str, "DENIED", 6) == 0 ||
            strncmp(reply->str, "ERR max number of clients", 25) == 0)
            return pawli_conn_rejected(conn, "handshake", reply);
    }
    rc = handshake_step(conn, conn->step++)->check(conn, reply);
    next = handshake_step(conn, conn->step);
    if (rc < 0 || (next != NULL && !awaits_earlier_replies(conn, next)))
        return rc;
    while (next != NULL && !next->is_needed(conn)) {
        conn->step += next->repeats + 1;
        next = handshake_step(conn, conn->step);
    }
    if (next != NULL)
        return send_handshake(conn);
    pawli_dialer_accept(&conn->dialer);
    pawli_loop_timer_clear(conn->config->loop, &conn->timer);
    conn->state = PAWLI_CONN_READY;
    conn->ready_ns = pawli_boot_ns();
    conn->unusable_ns = 0;
    conn->attempt_failed = false;
    conn->logged_error = 0;
    set_status(conn, 0, "");
    pawli_conn_log(conn, PAWL_LOG_DEBUG, "ready");
    conn->on_state(conn, 0);
    return 0;
}

/* ---- I/O ---- */

static bool is_open(const struct pawli_conn *conn)
{
    return conn->state == PAWLI_CONN_READY || conn->state == PAWLI_CONN_HANDSHAKE;
}

/* Checks that the first bytes from the server look like RESP, to give a clear message if the
 * address has the wrong port. */
static int check_first_bytes(struct pawli_conn *conn, const char *data, size_t len)
{
    char text[PAWLI_PRINTABLE_LEN];

    conn->received_data = true;
    if (data[0] != '\0' && strchr("+-:$*", data[0]) != NULL)
        return 0;
    if (data[0] == TLS_ALERT && !conn->config->use_tls)
        return pawli_conn_error(conn, PAWL_EADDRESS,
                                "the port expects TLS; use rediss:// or ssl=true");
    return pawli_conn_error(conn, PAWL_EPROTOCOL, "this is not a Redis server; it sent %s",
                            pawli_printable(data, len < 24 ? len : 24, text));
}

static int dispatch_replies(struct pawli_conn *conn, const char *data, size_t len)
{
    int rc = pawli_replies_feed(&conn->replies, data, len);
    redisReply *reply;

    while (rc == 0 && (rc = pawli_replies_next(&conn->replies, &reply)) == 0) {
        if (reply == NULL)
            return 0;
        if (conn->state != PAWLI_CONN_READY)
            rc = on_handshake_reply(conn, reply);
        else if (conn->on_reply != NULL)
            rc = conn->on_reply(conn, reply);
        else
            rc = pawli_conn_error(conn, PAWL_EPROTOCOL, "received a reply without a request");
        freeReplyObject(reply);
        if (rc < 0 || !is_open(conn))
            return rc;
    }
    return pawli_conn_error(conn, rc,
                            rc == PAWL_ENOMEM
                                ? "no memory for a reply"
                                : "a reply is too large or violates the Redis protocol");
}

static int read_socket(struct pawli_conn *conn)
{
    char data[READ_SIZE];
    ptrdiff_t n;
    int rc;

    /* With TLS, keep reading until no data is left. poll() would report bytes that remain in the
     * socket, but it cannot see those that OpenSSL has already buffered. */
    do {
        n = pawli_stream_read(&conn->stream, data, sizeof data);
        if (n <= 0)
            return n == 0 ? 0 : stream_error(conn, (int)n);
        rc = conn->received_data ? 0 : check_first_bytes(conn, data, (size_t)n);
        if (rc == 0)
            rc = dispatch_replies(conn, data, (size_t)n);
    } while (rc == 0 && is_open(conn) && (n == READ_SIZE || conn->config->use_tls));
    return rc;
}

void pawli_conn_flush(struct pawli_conn *conn)
{
    int rc = 0;

    if (conn->state == PAWLI_CONN_READY && !conn->write_blocked && pawli_buf_len(&conn->out) > 0)
        rc = write_socket(conn);
    if (rc < 0)
        fail_socket(conn, rc);
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_conn *conn = PAWLI_CONTAINER(watch, struct pawli_conn, watch);
    int rc = read_socket(conn);

    (void)what;
    if (rc == 0 && conn->write_blocked)
        rc = write_socket(conn);
    if (rc < 0 && is_open(conn))
        fail_socket(conn, rc);
}

static int start_handshake(struct pawli_conn *conn)
{
    /* If the peer keeps closing the connection without a reply, send a single PING first, to find
     * the right error message. A proxy that only rejects our handshake commands replies to the
     * PING. A proxy whose server is down does not. */
    bool sends_ping = conn->ready_ns == 0 && conn->n_silent_closes >= SILENT_CLOSES_BEFORE_PING;
    int rc;

    conn->state = PAWLI_CONN_HANDSHAKE;
    conn->step = 0;
    conn->n_written = 0;
    conn->received_data = false;
    conn->proxy_test = sends_ping ? PAWLI_PING_SENT : PAWLI_PING_NONE;
    conn->handshake_sent_ns = pawli_boot_ns();
    pawli_loop_timer_set(conn->config->loop, &conn->timer, conn->dialer.step_deadline_ns);
    pawli_dialer_progress(&conn->dialer, "connected, but no reply yet", tls_hint(conn));
    if (pawli_credentials_missing(conn->config->credentials))
        return pawli_conn_error(conn, PAWL_ENOTREADY, PAWLI_NO_CREDENTIALS_YET);
    pawli_credentials_refresh(conn->config->credentials);
    pawli_replies_destroy(&conn->replies);
    if (pawli_replies_init(&conn->replies) < 0 ||
        (sends_ping && pawli_command_append(&conn->out, 1, (const char *[]){ "PING" }) < 0))
        return pawli_conn_error(conn, PAWL_ENOMEM, "no memory for the handshake");
    rc = sends_ping ? write_socket(conn) : send_handshake(conn);
    if (rc != PAWL_ECONNECT)
        return rc;
    /* The write has failed. A server that has reached maxclients sends an error and closes without
     * reading, so try to read that error: it says more than the failed write. */
    rc = read_socket(conn);
    return rc < 0 ? rc : PAWL_ECONNECT;
}

static void on_dialed(struct pawli_dialer *dialer, int code)
{
    struct pawli_conn *conn = PAWLI_CONTAINER(dialer, struct pawli_conn, dialer);

    if (code < 0) {
        fail_attempt(conn, code);
        return;
    }
    code = start_handshake(conn);
    if (code < 0 && is_open(conn))
        fail_socket(conn, code);
}

/* ---- Deadlines and lifetime ---- */

/* Sets the timer to the reply deadline. Nearly every reply moves that deadline later. To save work,
 * the timer is not moved each time: it fires too early, and is then set again. */
static void schedule_reply_timeout(struct pawli_conn *conn)
{
    if (conn->reply_deadline_ns != PAWLI_NEVER)
        pawli_loop_timer_set(conn->config->loop, &conn->timer, conn->reply_deadline_ns);
}

static void replace_dead_socket(void *arg)
{
    fail_socket(arg, pawli_conn_error(arg, PAWL_ECONNECT, PAWLI_NO_REPLY));
}

static void update_probe(struct pawli_conn *conn, int64_t sent_ns)
{
    static const struct pawli_probe_protocol ping = { PING, sizeof PING - 1, NULL,
                                                      replace_dead_socket };
    int64_t limit_ms = pawli_silence_limit_ms(conn->config->env);
    bool has_replied = sent_ns != conn->oldest_sent_ns;

    conn->oldest_sent_ns = sent_ns;
    if (has_replied)
        pawli_probe_stop(&conn->probe);
    if (conn->probe != NULL || sent_ns == PAWLI_NEVER ||
        limit_ms == conn->config->env->options->command_timeout_ms)
        return;
    conn->probe = pawli_probe_schedule(
        &conn->dialer, (has_replied ? pawli_boot_ns() : sent_ns) + limit_ms * PAWLI_NS_PER_MS,
        &ping, conn);
}

void pawli_conn_expect_reply(struct pawli_conn *conn, int64_t sent_ns)
{
    int64_t timeout_ns = conn->config->opts->command_timeout_ms * PAWLI_NS_PER_MS;

    if (conn->may_probe && conn->config->env != NULL)
        update_probe(conn, sent_ns);
    conn->reply_deadline_ns = sent_ns == PAWLI_NEVER ? PAWLI_NEVER : sent_ns + timeout_ns;
    if (!pawli_timer_is_set(&conn->timer) || conn->reply_deadline_ns < conn->timer.at_ns)
        schedule_reply_timeout(conn);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_conn *conn = PAWLI_CONTAINER(timer, struct pawli_conn, timer);

    if (!is_open(conn))
        pawli_conn_start(conn);
    else if (conn->state == PAWLI_CONN_HANDSHAKE)
        fail_socket(conn, pawli_conn_error(conn, PAWL_ECONNECT,
                                           "connected, but " PAWLI_NO_REPLY "%s", tls_hint(conn)));
    else if (conn->reply_deadline_ns > pawli_boot_ns())
        schedule_reply_timeout(conn);
    else
        fail_socket(conn, pawli_conn_error(conn, PAWL_ECONNECT, PAWLI_NO_REPLY));
}

void pawli_conn_start(struct pawli_conn *conn)
{
    if (conn->follows != NULL && conn->follows->state != PAWLI_CONN_READY) {
        /* The connection that this one follows is down. Stay down until pawli_conn_retarget(). */
        conn->state = PAWLI_CONN_DOWN;
        return;
    }
    conn->state = PAWLI_CONN_DIALING;
    mark_unusable(conn);
    pawli_conn_log(conn, PAWL_LOG_DEBUG, "connecting");
    pawli_dialer_start(&conn->dialer, conn->follows != NULL ? &conn->follows->dialer : NULL);
}

void pawli_conn_init(struct pawli_conn *conn, struct pawli_conn_config *config,
                     const struct pawli_endpoint *endpoint)
{
    uint64_t seed = 0;

    if (pawli_random_bytes(&seed, sizeof seed) < 0 || seed == 0)
        seed = (uint64_t)(uintptr_t)conn;
    pawli_backoff_init_retry(&conn->backoff, config->opts->command_timeout_ms, seed);
    pawli_stream_init(&conn->stream);
    conn->config = config;
    conn->status = PAWLI_CONNECTING;
    conn->reply_deadline_ns = PAWLI_NEVER;
    conn->watch.ready = on_socket_ready;
    conn->timer.fire = on_timer;
    conn->dialer = (struct pawli_dialer){
        .loop = config->loop,
        .endpoint = *endpoint,
        .stream = &conn->stream,
        .tls = config->use_tls ? &config->tls : NULL,
        .timeout_ms = config->opts->connect_timeout_ms,
        .opts = config->opts,
        .has_connected = &config->has_connected,
        .tls_hint = " (if the port does not use TLS, use redis:// or ssl=false)",
        .done = on_dialed,
    };
}

void pawli_conn_destroy(struct pawli_conn *conn)
{
    pawli_dialer_reset(&conn->dialer);
    close_socket(conn, false);
    pawli_replies_destroy(&conn->replies);
    pawli_buf_destroy(&conn->out);
    conn->state = PAWLI_CONN_DOWN;
    set_status(conn, PAWL_ECLOSED, "the client is closed");
}
