/* libpq resolves names with blocking calls, and its non-blocking interface has no timeout. So the
 * dialer resolves each host and divides the time, and libpq gets one numeric address at a time. */
#include "backend/postgresql/connection.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>
#include <openssl/ssl.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/postgresql/address.h"
#include "backend/postgresql/errors.h"
#include "backend/postgresql/sql.h"
#include "backend/url.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/guard.h"
#include "net/loop.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/random.h"
#include "util/timers.h"

#define HOST_TIMEOUT_MIN_MS 1000
#define OLDEST_VERSION 120000
#define OWN_KEYWORDS_MAX 16
#define NO_OPENSSL "OpenSSL has been shut down"

static struct pawli_dialer *current_dialer(struct pawli_pg_connection *c)
{
    return &c->hosts[c->current].dialer;
}

const char *pawli_pg_column(const PGresult *rows, const char *name)
{
    int column = PQfnumber(rows, name);

    return column >= 0 && PQntuples(rows) > 0 ? PQgetvalue(rows, 0, column) : "";
}

/* ---- Failures ---- */

static void try_next_host(struct pawli_pg_connection *c, int64_t delay_ns)
{
    c->current = (c->current + 1) % c->address.n_endpoints;
    pawli_loop_timer_set(c->env->loop, &c->timer, pawli_boot_ns() + delay_ns);
}

/* A wrong password explains more than a standby, and a standby more than a refused connection. */
static int error_rank(int error)
{
    if (error == PAWL_ECONNECT || error == PAWL_ERESOLVE)
        return 0;
    return error == PAWL_ENOTPRIMARY ? 1 : 2;
}

/* The store counts as unusable only when every host has failed. */
static void host_failed(struct pawli_pg_connection *c)
{
    const struct pawli_dialer *worst = current_dialer(c);

    if (++c->n_failed < c->address.n_endpoints) {
        try_next_host(c, 0);
        return;
    }
    for (size_t i = 0; i < c->address.n_endpoints; i++)
        if (error_rank(c->hosts[i].dialer.error) > error_rank(worst->error))
            worst = &c->hosts[i].dialer;
    c->n_failed = 0;
    memcpy(c->detail, worst->detail, sizeof c->detail);
    try_next_host(
        c, pawli_dialer_timed_out(current_dialer(c)) ? 0 : pawli_backoff_next_ns(&c->backoff));
    c->events->state(c, worst->error, c->detail);
}

static void close_socket(struct pawli_pg_connection *c)
{
    c->state = PAWLI_PG_DOWN;
    pawli_loop_unwatch(&c->watch);
    pawli_loop_timer_clear(c->env->loop, &c->timer);
    PQclear(c->rows);
    c->rows = NULL;
    if (c->conn != NULL && pawli_openssl_enter()) { /* otherwise the process is exiting */
        PQfinish(c->conn);
        pawli_openssl_leave();
    }
    c->conn = NULL;
}

static void disconnect(struct pawli_pg_connection *c, int error, const char *reason)
{
    struct pawli_dialer *dialer = current_dialer(c);
    enum pawli_pg_state state = c->state;
    char detail[256];

    close_socket(c);
    if (state < PAWLI_PG_IDLE) {
        bool is_unknown = pawl_result_class(error) == PAWL_CLASS_INDETERMINATE;

        pawli_dialer_reject(dialer, is_unknown ? PAWL_ECONNECT : error, reason);
        return;
    }
    (void)snprintf(detail, sizeof detail, "PostgreSQL %.60s port %u: %.160s",
                   pawli_dialer_host(dialer), (unsigned)dialer->endpoint.port, reason);
    c->env->log(c->env->arg, PAWL_LOG_WARN, detail);
    try_next_host(c, pawli_backoff_next_ns(&c->backoff));
    if (state == PAWLI_PG_BUSY)
        c->events->reply(c, error, NULL, detail);
}

/* libpq has reported an error. A query that was sent may have been executed. */
static void connection_failed(struct pawli_pg_connection *c)
{
    char reason[PAWLI_PG_REASON_SIZE];
    int error = pawli_pg_connection_error(c->conn, reason);

    if (error == PAWL_EAUTH)
        pawli_credentials_rejected(c->env->credentials);
    disconnect(c, c->state == PAWLI_PG_BUSY ? PAWL_EINDETERMINATE : error, reason);
}

/* ---- Sending ---- */

static void watch_socket(struct pawli_pg_connection *c, unsigned what)
{
    if (pawli_loop_watch(c->env->loop, &c->watch, (pawl_fd)PQsocket(c->conn), what) < 0)
        disconnect(c, PAWL_EINDETERMINATE, pawl_strerror(PAWL_ENOMEM));
}

static void flush_output(struct pawli_pg_connection *c)
{
    int rc = PQflush(c->conn);

    if (rc < 0)
        connection_failed(c);
    else
        watch_socket(c, rc > 0 ? PAWLI_IN | PAWLI_OUT : PAWLI_IN);
}

/* Without parameters, `sql` may have several statements. No statement is prepared by name, because
 * a pooler gives each transaction to any server process. */
static void send_query(struct pawli_pg_connection *c, enum pawli_pg_state state, int64_t timeout_ms,
                       const char *sql, int n_params, const char *const *params)
{
    int sent = n_params == 0
                   ? PQsendQuery(c->conn, sql)
                   : PQsendQueryParams(c->conn, sql, n_params, NULL, params, NULL, NULL, 0);

    c->state = state;
    c->is_unconfirmed = false;
    pawli_loop_timer_set(c->env->loop, &c->timer, pawli_after_ns(timeout_ms));
    if (sent)
        flush_output(c);
    else
        connection_failed(c);
}

void pawli_pg_connection_send(struct pawli_pg_connection *c, const char *sql, int n_params,
                              const char *const *params)
{
    send_query(c, PAWLI_PG_BUSY, c->env->options->command_timeout_ms, sql, n_params, params);
}

/* ---- After the login ---- */

static void send_check(struct pawli_pg_connection *c)
{
    const char *params[] = { PAWLI_DECIMAL(c->env->options->command_timeout_ms / 2) };

    pawli_dialer_progress(current_dialer(c), "waiting for the reply to the first query", "");
    send_query(c, PAWLI_PG_CHECKING, current_dialer(c)->timeout_ms, pawli_pg_connect_sql, 1,
               params);
}

static void become_usable(struct pawli_pg_connection *c)
{
    c->state = PAWLI_PG_IDLE;
    c->n_failed = 0;
    pawli_dialer_accept(current_dialer(c));
    c->events->state(c, 0, "");
}

/* Behind a pooler, LISTEN would stay with a server process that then serves other clients. */
static void start_listening(struct pawli_pg_connection *c)
{
    char sql[sizeof "LISTEN " + sizeof c->channel];

    (void)snprintf(sql, sizeof sql, "LISTEN %s", c->channel);
    if (c->has_pooler)
        become_usable(c);
    else
        send_query(c, PAWLI_PG_LISTENING, current_dialer(c)->timeout_ms, sql, 0, NULL);
}

static void refuse_role(struct pawli_pg_connection *c, const char *role)
{
    char escaped[PAWLI_ESCAPED_SIZE(64)], reason[256];

    (void)pawli_escape(escaped, role, strnlen(role, 64));
    (void)snprintf(reason, sizeof reason,
                   "permission denied; run: GRANT USAGE ON SCHEMA pawl TO %.64s; "
                   "GRANT EXECUTE ON ALL ROUTINES IN SCHEMA pawl TO %.64s",
                   escaped, escaped);
    disconnect(c, PAWL_ENOPERM, reason);
}

static int64_t number_in(const PGresult *rows, const char *column)
{
    long long number = strtoll(pawli_pg_column(rows, column), NULL, 10);

    return MIN(MAX(number, 0), INT64_MAX / 2);
}

static bool has_client_certificate(PGconn *conn)
{
    const SSL *ssl = PQsslStruct(conn, "OpenSSL");

    return ssl != NULL && SSL_get_certificate(ssl) != NULL;
}

static void on_checked(struct pawli_pg_connection *c, const PGresult *rows)
{
    const char *may_run = pawli_pg_column(rows, "may_run");

    /* A pooler invents the process id that it reports at the login. */
    c->has_pooler = number_in(rows, "pid") != PQbackendPID(c->conn);
    c->lacks_tls = c->prefers_tls && !PQsslInUse(c->conn);
    c->is_trusted = !PQconnectionUsedPassword(c->conn) && PQhost(c->conn)[0] != '/' &&
                    !has_client_certificate(c->conn);
    c->clock_offset_us = number_in(rows, "now_us") - pawli_boot_ns() / PAWLI_NS_PER_US;
    if (number_in(rows, "version") < OLDEST_VERSION)
        disconnect(c, PAWL_EVERSION, "pawl needs PostgreSQL 12 or later");
    else if (strcmp(pawli_pg_column(rows, "is_read_only"), "f") != 0)
        disconnect(c, PAWL_ENOTPRIMARY, "the server is a standby or read-only");
    else if (strcmp(may_run, "t") == 0)
        start_listening(c);
    else if (strcmp(may_run, "f") == 0)
        refuse_role(c, pawli_pg_column(rows, "role"));
    else
        send_query(c, PAWLI_PG_INSTALLING, c->env->options->connect_timeout_ms, pawli_pg_schema_sql,
                   0, NULL);
}

static void install_failed(struct pawli_pg_connection *c, int error, const char *cause)
{
    char reason[256];

    (void)snprintf(reason, sizeof reason,
                   "cannot create the schema pawl (%.80s); run `pawl init` or the script "
                   "postgresql.sql as a user who may",
                   cause);
    disconnect(c, error, error == PAWL_ENOPERM ? reason : cause);
}

/* ---- Receiving ---- */

static bool is_error(const PGresult *rows)
{
    return PQresultStatus(rows) != PGRES_TUPLES_OK && PQresultStatus(rows) != PGRES_COMMAND_OK;
}

/* If the wait for a synchronous standby is canceled, the server keeps the commit, sends a warning
 * and reports success. A failover could lose that commit, so it must not grant a lock. The name of
 * the server's function is the only part of the warning that is not translated. */
static void on_notice(void *arg, const PGresult *notice)
{
    struct pawli_pg_connection *c = arg;
    const char *function = PQresultErrorField(notice, PG_DIAG_SOURCE_FUNCTION);

    if (function != NULL && strcmp(function, "SyncRepWaitForLSN") == 0)
        c->is_unconfirmed = true;
}

/* Takes ownership of rows. */
static void finish_owner_query(struct pawli_pg_connection *c, int error, PGresult *rows,
                               const char *reason)
{
    if (error == 0 && c->is_unconfirmed) {
        error = PAWL_EINDETERMINATE;
        reason = "no synchronous standby has confirmed the commit";
    }
    if (error < 0) {
        PQclear(rows);
        rows = NULL;
    }
    /* The server has been demoted, or the schema is gone. The next connection deals with both. */
    if (error == PAWL_ENOTPRIMARY || error == PAWL_EVERSION) {
        disconnect(c, error, reason);
        return;
    }
    c->state = PAWLI_PG_IDLE;
    pawli_backoff_reset(&c->backoff);
    c->events->reply(c, error, rows, error < 0 ? reason : NULL);
}

static void finish_query(struct pawli_pg_connection *c)
{
    PGresult *rows = c->rows;
    char reason[PAWLI_PG_REASON_SIZE] = "";
    int error = is_error(rows) ? pawli_pg_result_error(rows, reason) : 0;

    c->rows = NULL;
    pawli_loop_timer_clear(c->env->loop, &c->timer);
    if (c->state == PAWLI_PG_BUSY) {
        finish_owner_query(c, error, rows, reason);
        return;
    }
    if (error < 0 && c->state == PAWLI_PG_INSTALLING)
        install_failed(c, error, reason);
    else if (error < 0)
        disconnect(c, error, reason);
    else if (c->state == PAWLI_PG_CHECKING)
        on_checked(c, rows);
    else if (c->state == PAWLI_PG_INSTALLING)
        start_listening(c);
    else
        become_usable(c);
    PQclear(rows);
}

/* libpq may read only a part of a TLS record. The rest is then inside OpenSSL, and the socket does
 * not become readable again. */
static bool read_input(PGconn *conn)
{
    const SSL *ssl;

    do {
        if (!PQconsumeInput(conn))
            return false;
        ssl = PQsslStruct(conn, "OpenSSL");
    } while (ssl != NULL && SSL_pending(ssl) > 0);
    return true;
}

/* Returns true once the server is ready for the next query, and so has committed this one. */
static bool collect_results(struct pawli_pg_connection *c)
{
    while (!PQisBusy(c->conn)) {
        PGresult *next = PQgetResult(c->conn);

        if (next == NULL)
            return true;
        if (c->rows != NULL && is_error(c->rows)) {
            PQclear(next);
        } else {
            PQclear(c->rows);
            c->rows = next;
        }
        if (PQstatus(c->conn) == CONNECTION_BAD || PQresultStatus(c->rows) == PGRES_COPY_IN ||
            PQresultStatus(c->rows) == PGRES_COPY_OUT || PQresultStatus(c->rows) == PGRES_COPY_BOTH)
            return false; /* libpq would return the same result for ever */
    }
    return false;
}

/* Returns false if the running query is still waiting for its reply. */
static bool receive(struct pawli_pg_connection *c)
{
    bool has_read = read_input(c->conn);
    bool is_complete = has_read && c->state != PAWLI_PG_IDLE && collect_results(c);
    PGnotify *notification;

    if (!has_read || PQstatus(c->conn) == CONNECTION_BAD) {
        connection_failed(c);
        return true;
    }
    while ((notification = PQnotifies(c->conn)) != NULL) {
        c->events->notification(c, notification->extra);
        PQfreemem(notification);
    }
    if (is_complete)
        finish_query(c);
    return is_complete;
}

/* ---- Logging in ---- */

static void continue_login(struct pawli_pg_connection *c)
{
    PostgresPollingStatusType status;

    if (!pawli_openssl_enter()) {
        disconnect(c, PAWL_ETLS, NO_OPENSSL);
        return;
    }
    pawli_loop_unwatch(&c->watch); /* libpq opens another socket to try again without TLS */
    status = PQconnectPoll(c->conn);
    pawli_openssl_leave();

    if (status == PGRES_POLLING_READING || status == PGRES_POLLING_WRITING)
        watch_socket(c, status == PGRES_POLLING_READING ? PAWLI_IN : PAWLI_OUT);
    else if (status == PGRES_POLLING_OK && PQsetnonblocking(c->conn, 1) == 0)
        send_check(c);
    else
        connection_failed(c);
}

/* Returns NULL if out of memory. */
static PGconn *start_libpq(struct pawli_pg_connection *c)
{
    const struct pawli_dialer *dialer = current_dialer(c);
    const struct pawli_credentials *credentials = c->env->credentials;
    char ip[64] = "";
    /* libpq skips a value that is NULL or empty. A later keyword overrides an earlier one. */
    const char *const own[][2] = {
        { "host", c->address.names[c->current] }, /* for TLS and the password file */
        { "hostaddr", ip },
        { "port", PAWLI_DECIMAL(dialer->endpoint.port) },
        { "user",
          credentials->username != NULL ? credentials->username : c->env->options->username },
        { "password", credentials->password },
        { "target_session_attrs", "any" }, /* connect.sql checks that, also behind a pooler */
        { "client_encoding", "UTF8" },
        { "fallback_application_name", "pawl" },
        { "keepalives_idle", PAWLI_DECIMAL(PAWLI_KEEPALIVE_IDLE_S) },
        { "keepalives_interval", PAWLI_DECIMAL(PAWLI_KEEPALIVE_INTERVAL_S) },
        { "keepalives_count", PAWLI_DECIMAL(PAWLI_KEEPALIVE_PROBES) },
    };
    const char *keywords[OWN_KEYWORDS_MAX + PAWLI_PG_KEYWORDS_MAX] = { NULL };
    const char *values[OWN_KEYWORDS_MAX + PAWLI_PG_KEYWORDS_MAX] = { NULL };
    size_t n = 0;

    if (!pawli_endpoint_is_unix(&dialer->endpoint))
        (void)pawli_address_host(&dialer->address, ip, sizeof ip);
    for (; n < sizeof own / sizeof own[0]; n++) {
        keywords[n] = own[n][0];
        values[n] = own[n][1];
    }
    memcpy(keywords + n, c->address.keywords, c->address.n_keywords * sizeof *keywords);
    memcpy(values + n, c->address.values, c->address.n_keywords * sizeof *values);
    return PQconnectStartParams(keywords, values, 0);
}

static void start_login(struct pawli_pg_connection *c)
{
    pawli_credentials_refresh(c->env->credentials);
    if (pawli_credentials_missing(c->env->credentials)) {
        disconnect(c, PAWL_ENOTREADY, PAWLI_NO_CREDENTIALS_YET);
        return;
    }
    c->conn = start_libpq(c);
    if (c->conn == NULL) {
        disconnect(c, PAWL_ENOMEM, pawl_strerror(PAWL_ENOMEM));
        return;
    }
    c->state = PAWLI_PG_LOGGING_IN;
    (void)PQsetErrorVerbosity(c->conn, PQERRORS_VERBOSE);
    (void)PQsetNoticeReceiver(c->conn, on_notice, c); /* the default prints to stderr */
    pawli_dialer_progress(current_dialer(c), "still connecting", "");
    pawli_loop_timer_set(c->env->loop, &c->timer, current_dialer(c)->step_deadline_ns);
    if (PQstatus(c->conn) == CONNECTION_BAD)
        connection_failed(c);
    else
        watch_socket(c, PAWLI_OUT);
}

/* ---- Events ---- */

static void on_dialed(struct pawli_dialer *dialer, int code)
{
    struct pawli_pg_connection *c =
        PAWLI_CONTAINER(dialer, struct pawli_pg_host, dialer)->connection;

    if (code == 0)
        start_login(c);
    else
        host_failed(c);
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(watch, struct pawli_pg_connection, watch);

    (void)what;
    if (c->state == PAWLI_PG_LOGGING_IN)
        continue_login(c);
    else if (!receive(c))
        flush_output(c);
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(timer, struct pawli_pg_connection, timer);

    /* If this process was paused, the deadline has passed although the reply may be waiting in the
     * socket. So read before giving up. */
    if (c->state == PAWLI_PG_DOWN)
        pawli_pg_connection_start(c);
    else if (c->state == PAWLI_PG_LOGGING_IN || !receive(c))
        disconnect(c, PAWL_EINDETERMINATE, "no reply within the timeout");
}

int pawli_pg_connection_open(struct pawli_pg_connection *c, struct pawli_url *url,
                             const struct pawli_store_env *env,
                             const struct pawli_pg_events *events)
{
    const struct pawl_client_options *opts = env->options;
    int64_t share_ms;
    int rc;

    *c = (struct pawli_pg_connection){
        .env = env, .events = events, .watch.ready = on_socket_ready, .timer.fire = on_timer
    };
    rc = pawli_pg_address_init(&c->address, url, opts);
    if (rc < 0)
        return rc;
    c->prefers_tls = url->tls && !pawli_url_is_local(url);
    if (pawli_random_id(stpcpy(c->channel, "pawl_")) < 0)
        return pawli_fail(PAWL_ESYSTEM, "no random numbers are available");
    pawli_openssl_init(); /* libpq also needs it for passwords */
    pawli_backoff_init_retry(&c->backoff, opts->command_timeout_ms, (uint64_t)pawli_boot_ns() | 1);
    share_ms = MAX(opts->connect_timeout_ms / (int64_t)c->address.n_endpoints, HOST_TIMEOUT_MIN_MS);
    for (size_t i = 0; i < c->address.n_endpoints; i++) {
        c->hosts[i].connection = c;
        c->hosts[i].dialer =
            (struct pawli_dialer){ .loop = env->loop,
                                   .endpoint = c->address.endpoints[i],
                                   .timeout_ms = MIN(share_ms, opts->connect_timeout_ms),
                                   .done = on_dialed };
    }
    return 0;
}

void pawli_pg_connection_start(struct pawli_pg_connection *c)
{
    pawli_dialer_start(current_dialer(c), NULL);
}

const char *pawli_pg_connection_progress(const struct pawli_pg_connection *c)
{
    return c->hosts[c->current].dialer.detail;
}

void pawli_pg_connection_close(struct pawli_pg_connection *c)
{
    close_socket(c);
    for (size_t i = 0; i < PAWLI_URL_ENDPOINTS_MAX && c->hosts[i].connection != NULL; i++)
        pawli_dialer_reset(&c->hosts[i].dialer);
    pawli_pg_address_destroy(&c->address);
}
