/* Connects to the PostgreSQL primary and runs queries on it (see connection.h).
 *
 * libpq resolves host names with blocking calls, and its non-blocking interface has no timeout.
 * pawl's dialer therefore resolves each host and divides the connect timeout among the hosts, and
 * libpq gets one numeric address at a time. */
#include "backend/postgresql/connection.h"

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "backend/backend.h"
#include "backend/credentials.h"
#include "backend/postgresql/address.h"
#include "backend/postgresql/errors.h"
#include "backend/postgresql/keywords.h"
#include "backend/postgresql/libpq_tls.h"
#include "backend/postgresql/sql.h"
#include "backend/postgresql/stalled.h"
#include "backend/url.h"
#include "core/backoff.h"
#include "core/result.h"
#include "net/dialer.h"
#include "net/endpoint.h"
#include "net/guard.h"
#include "net/hosts.h"
#include "net/loop.h"
#include "net/probe.h"
#include "platform/libc.h"
#include "platform/platform.h"
#include "platform/trust_store.h"
#include "util/list.h"
#include "util/printable.h"
#include "util/random.h"
#include "util/timers.h"

#define OLDEST_VERSION 120000
#define OWN_KEYWORDS_MAX 16
#define NO_OPENSSL "OpenSSL has been shut down"
#define POOLER_ADVICE "; behind a pooler, give pawl a direct address or its own pool"
#define PROCESSES_HANG                                                                             \
    "no reply from the server processes of this client's earlier connections" POOLER_ADVICE
#define LIBPQ_WITH_SYSTEM_ROOTS 160000
/* A login may take the connect timeout plus this many command timeouts. That is more than its round
 * trips need, and less than the engine lets an acquire wait, which can then use the next host. */
#define LOGIN_TIMEOUTS_MAX 8

static struct pawli_dialer *current_dialer(struct pawli_pg_connection *c)
{
    return &pawli_hosts_current(&c->hosts)->dialer;
}

const char *pawli_pg_column(const PGresult *rows, const char *name)
{
    int column = PQfnumber(rows, name);

    return column >= 0 && PQntuples(rows) > 0 ? PQgetvalue(rows, 0, column) : "";
}

/* ---- Failures ---- */

static void close_socket(struct pawli_pg_connection *c)
{
    c->state = PAWLI_PG_DOWN;
    pawli_loop_unwatch(&c->watch);
    pawli_loop_timer_clear(c->env->loop, &c->timer);
    pawli_probe_stop(&c->probe);
    PQclear(c->rows);
    c->rows = NULL;
    PQclear(c->check);
    c->check = NULL;
    pawli_pg_finish(c->conn);
    c->conn = NULL;
    c->has_replied = false;
    c->was_resumed = false;
    c->process[0] = '\0';
}

static void disconnect(struct pawli_pg_connection *c, int error, const char *reason)
{
    struct pawli_dialer *dialer = current_dialer(c);
    enum pawli_pg_state state = c->state;
    char detail[256];

    /* After a failover, the client goes back to an old primary only if the new one stays
     * unreachable until fallback_ns (see accept_timeline()). If the new primary has replied, even
     * with an error such as "too many connections", it may still serve other clients, and using the
     * old one could grant their locks again. Cancel that countdown, unless the reply shows that the
     * host is no longer the primary. */
    if (c->has_replied && c->hosts.current == c->primary.host && error != PAWL_ENOTPRIMARY)
        c->primary.fallback_ns = 0;
    close_socket(c);
    if (state < PAWLI_PG_IDLE) {
        bool is_unknown = pawl_result_class(error) == PAWL_CLASS_INDETERMINATE;

        pawli_dialer_reject(dialer, is_unknown ? PAWL_ECONNECT : error, reason);
        return;
    }
    if (state == PAWLI_PG_IDLE && !c->events->is_needed(c)) {
        c->state = PAWLI_PG_DORMANT;
        c->env->log(c->env->arg, PAWL_LOG_INFO,
                    "PostgreSQL has closed the idle connection; the next request opens a new one");
        return;
    }
    (void)snprintf(detail, sizeof detail, "PostgreSQL %.60s port %u: %.160s",
                   pawli_dialer_host(dialer), (unsigned)dialer->endpoint.port, reason);
    /* Try the same host first. Another host may also accept writes, and moving there while the
     * other clients stay here would allow two holders of one lock. */
    pawli_hosts_lost(&c->hosts, detail, false);
    if (state == PAWLI_PG_BUSY)
        c->events->reply(c, error, NULL, detail);
}

/* Disconnects after libpq has reported an error. A running query gets PAWL_EINDETERMINATE, because
 * the server may have executed it. */
static void connection_failed(struct pawli_pg_connection *c)
{
    char reason[PAWLI_PG_REASON_SIZE];
    int error = pawli_pg_connection_error(c->conn, c->address.hidden_names, reason);

    /* Only an error message from the server shows that it was reached. A proxy whose server is down
     * just closes the connection. */
    c->has_replied = pawli_pg_is_server_error(c->conn);
    pawli_hosts_current(&c->hosts)->was_reached |= c->has_replied;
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

/* Sends a query and starts its timeout. Without parameters, `sql` may have several statements.
 * Named prepared statements are not used, because a pooler may give each transaction to a different
 * server process. */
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

static void time_out_now(void *arg)
{
    struct pawli_pg_connection *c = arg;

    pawli_loop_timer_set(c->env->loop, &c->timer, 0);
}

void pawli_pg_connection_send(struct pawli_pg_connection *c, const char *sql, int n_params,
                              const char *const *params)
{
    /* An SSLRequest, to which a server or a pooler replies before any login. */
    static const struct pawli_probe_protocol greeting = { "\0\0\0\x08\x04\xd2\x16\x2f", 8, NULL,
                                                          time_out_now };
    int64_t timeout_ms = c->env->options->command_timeout_ms;
    int64_t limit_ms = pawli_silence_limit_ms(c->env);

    if (sql == pawli_pg_schema_sql)
        timeout_ms = MAX(timeout_ms, c->env->options->connect_timeout_ms);
    else if (limit_ms < timeout_ms && c->probe == NULL)
        c->probe = pawli_probe_schedule(current_dialer(c), pawli_after_ns(limit_ms), &greeting, c);
    send_query(c, PAWLI_PG_BUSY, timeout_ms, sql, n_params, params);
}

bool pawli_pg_connection_is_aborted(const struct pawli_pg_connection *c)
{
    return PQtransactionStatus(c->conn) == PQTRANS_INERROR;
}

/* ---- After the login ---- */

/* Sends one of the queries that follow the login. `param` is its only parameter, or NULL. */
static void send_login_query(struct pawli_pg_connection *c, enum pawli_pg_state state,
                             const char *sql, const char *param)
{
    send_query(c, state, pawli_dialer_reply_timeout_ms(current_dialer(c)), sql,
               param != NULL ? 1 : 0, &param);
}

static void send_cleanup(struct pawli_pg_connection *c)
{
    char processes[PAWLI_HOSTS_MAX * PAWLI_PG_STALLED_MAX * PAWLI_PG_PROCESS_SIZE];

    pawli_pg_stalled_format(&c->stalled, processes, sizeof processes);
    pawli_dialer_progress(current_dialer(c), "waiting for the reply to the first query", "");
    send_login_query(c, PAWLI_PG_CLEANING, pawli_pg_processes_sql, processes);
}

/* Handles the result of processes.sql, and disconnects if too many of this client's earlier server
 * processes still hang. If the server has refused that query, the columns are empty and the login
 * continues. */
static void on_cleaned(struct pawli_pg_connection *c, const PGresult *rows)
{
    const char *own = pawli_pg_column(rows, "own"), *alive = pawli_pg_column(rows, "alive");

    /* Remember the server process, to terminate it if it stalls. Behind a pooler the two pids
     * differ. The process then also serves other clients, and must never be terminated. */
    if (strtol(own, NULL, 10) == PQbackendPID(c->conn))
        (void)snprintf(c->process, sizeof c->process, "%s", own);
    if (PQntuples(rows) > 0 &&
        pawli_pg_stalled_close_exited(&c->stalled, &current_dialer(c)->address, alive) >=
            PAWLI_PG_STALLED_MAX)
        disconnect(c, PAWL_ECONNECT, PROCESSES_HANG);
    else
        send_login_query(c, PAWLI_PG_CHECKING, pawli_pg_connect_sql, NULL);
}

static void become_usable(struct pawli_pg_connection *c)
{
    c->state = PAWLI_PG_IDLE;
    pawli_hosts_accept(&c->hosts);
    c->events->state(c, 0, "");
}

/* Cancels pawl's writes that have been stuck on the server for 90 % of the command timeout (see
 * cancel.sql). A more recent commit may only be waiting for a slow standby, and its client still
 * expects the reply. */
static void cancel_stuck_writes(struct pawli_pg_connection *c)
{
    char age[32];

    (void)snprintf(age, sizeof age, "%s ms",
                   PAWLI_DECIMAL(c->env->options->command_timeout_ms * 9 / 10));
    send_login_query(c, PAWLI_PG_CANCELING, pawli_pg_cancel_sql, age);
}

int pawli_pg_check_access(const PGresult *rows, char *reason, size_t size)
{
    const char *refusal = pawli_pg_column(rows, "refusal");
    char escaped[PAWLI_ESCAPED_SIZE(256)];

    (void)pawli_escape(escaped, refusal, strnlen(refusal, 256));
    (void)snprintf(reason, size, "%.*s", (int)size - 1, escaped);
    return refusal[0] != '\0' ? PAWL_ENOPERM : 0;
}

static int64_t number_in(const PGresult *rows, const char *column)
{
    long long number = strtoll(pawli_pg_column(rows, column), NULL, 10);

    return MIN(MAX(number, 0), INT64_MAX / 2);
}

static void on_checked(struct pawli_pg_connection *c, const PGresult *rows)
{
    char reason[256];

    c->has_table = strcmp(pawli_pg_column(rows, "has_table"), "t") == 0;
    /* A pooler reports an invented process id at the login, which differs from the server's real
     * one. */
    c->has_pooler = number_in(rows, "pid") != PQbackendPID(c->conn);
    c->lacks_tls = c->prefers_tls && !PQsslInUse(c->conn);
    c->lacks_authentication = !PQconnectionUsedPassword(c->conn) && PQhost(c->conn)[0] != '/' &&
                              !pawli_pg_tls_has_client_certificate(c->conn);
    c->clock_offset_us = number_in(rows, "now_us") - pawli_boot_ns() / PAWLI_NS_PER_US;
    if (number_in(rows, "version") < OLDEST_VERSION)
        disconnect(c, PAWL_EVERSION, "pawl needs PostgreSQL 12 or later");
    else if (strcmp(pawli_pg_column(rows, "is_read_only"), "f") != 0)
        disconnect(c, PAWL_ENOTPRIMARY, "the server is a standby or read-only");
    else if (pawli_pg_check_access(rows, reason, sizeof reason) < 0)
        disconnect(c, PAWL_ENOPERM, reason);
    else
        cancel_stuck_writes(c);
}

/* Returns false if the server is an old primary: its timeline is older than one that this client
 * has used. Such a server does not know the new primary's locks, and could grant them again. But an
 * operator may have gone back to it, or to a backup, on purpose. It is therefore accepted once the
 * newer primary has been unreachable for fallback_ms. That is the recovery period, which no lease
 * exceeds, or 30 s if the period is turned off. */
static bool accept_timeline(struct pawli_pg_connection *c, const PGresult *rows)
{
    const char *system = pawli_pg_column(rows, "system_identifier");
    unsigned long timeline = strtoul(pawli_pg_column(rows, "timeline"), NULL, 16);

    if (strcmp(system, c->primary.system) == 0 && timeline < c->primary.timeline) {
        if (c->primary.fallback_ns == 0)
            c->primary.fallback_ns = pawli_after_ns(c->fallback_ms);
        if (c->primary.missed_ns < c->primary.fallback_ns)
            return false;
        c->env->log(
            c->env->arg, PAWL_LOG_WARN,
            "PostgreSQL's last primary stays unreachable; using one with an older timeline");
    }
    c->primary = (struct pawli_pg_primary){ .timeline = timeline, .host = c->hosts.current };
    (void)snprintf(c->primary.system, sizeof c->primary.system, "%s", system);
    return true;
}

static void on_timeline(struct pawli_pg_connection *c, const PGresult *rows)
{
    PGresult *check = c->check;

    c->check = NULL;
    if (PQntuples(rows) == 0 || accept_timeline(c, rows))
        on_checked(c, check);
    else
        disconnect(c, PAWL_ENOTPRIMARY,
                   "the server is an old primary: this client has used a newer timeline");
    PQclear(check);
}

/* ---- Receiving ---- */

static bool is_error(const PGresult *rows)
{
    return PQresultStatus(rows) != PGRES_TUPLES_OK && PQresultStatus(rows) != PGRES_COMMAND_OK;
}

/* Detects a commit that no synchronous standby has confirmed. If the wait for the standby is
 * canceled, the server keeps the commit, sends a warning and reports success. A failover could lose
 * that commit, so it must not grant a lock. The warning is recognized by its source function,
 * because its text may be translated. */
static void on_notice(void *arg, const PGresult *notice)
{
    struct pawli_pg_connection *c = arg;
    const char *function = PQresultErrorField(notice, PG_DIAG_SOURCE_FUNCTION);

    if (function != NULL && strcmp(function, "SyncRepWaitForLSN") == 0)
        c->is_unconfirmed = true;
}

/* Reports the result of a query from pawli_pg_connection_send(). Takes ownership of `rows`. */
static void finish_caller_query(struct pawli_pg_connection *c, int error, PGresult *rows,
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
    /* If the server is no longer the primary, disconnect to search for the new one. */
    if (error == PAWL_ENOTPRIMARY) {
        disconnect(c, error, reason);
        return;
    }
    c->state = PAWLI_PG_IDLE;
    pawli_backoff_reset(&c->hosts.backoff);
    /* The server has run a query, so earlier connections that still have no reply are probably
     * dead. Close those whose server process was never identified, because processes.sql cannot
     * check them. */
    if (error == 0)
        pawli_pg_stalled_close_unknown(&c->stalled);
    c->events->reply(c, error, rows, error < 0 ? reason : NULL);
}

static void finish_query(struct pawli_pg_connection *c)
{
    PGresult *rows = c->rows;
    char reason[PAWLI_PG_REASON_SIZE] = "";
    int error = is_error(rows) ? pawli_pg_result_error(rows, reason) : 0;

    c->rows = NULL;
    pawli_loop_timer_clear(c->env->loop, &c->timer);
    pawli_probe_stop(&c->probe);
    if (c->state == PAWLI_PG_BUSY) {
        finish_caller_query(c, error, rows, reason);
        return;
    }
    if (c->state == PAWLI_PG_CHECKING && strcmp(pawli_pg_column(rows, "is_read_only"), "f") == 0) {
        /* timeline.sql works only on a primary. on_timeline() uses and frees these rows. */
        c->check = rows;
        send_login_query(c, PAWLI_PG_COMPARING, pawli_pg_timeline_sql, NULL);
        return;
    }
    if (c->state == PAWLI_PG_CLEANING)
        on_cleaned(c, rows);
    else if (c->state == PAWLI_PG_COMPARING)
        on_timeline(c, rows);
    else if (c->state == PAWLI_PG_CANCELING)
        become_usable(c);
    else if (error < 0)
        disconnect(c, error, reason);
    else
        on_checked(c, rows);
    PQclear(rows);
}

/* Reads the available results into c->rows. Returns true once the server is ready for the next
 * query. Only then is it certain that a successful query has committed. */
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
        /* Stop on a broken connection or during COPY, where libpq would return the same result for
         * ever. */
        if (PQstatus(c->conn) == CONNECTION_BAD || PQresultStatus(c->rows) == PGRES_COPY_IN ||
            PQresultStatus(c->rows) == PGRES_COPY_OUT || PQresultStatus(c->rows) == PGRES_COPY_BOTH)
            return false;
    }
    return false;
}

/* Reads from the socket, and delivers notifications and results. Returns true if the running query
 * has ended or the connection has failed. */
static bool receive(struct pawli_pg_connection *c)
{
    bool has_read = pawli_pg_read_input(c->conn);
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

static int64_t login_reply_deadline_ns(struct pawli_pg_connection *c)
{
    int64_t reply_ns = pawli_after_ns(pawli_dialer_reply_timeout_ms(current_dialer(c)));

    return MIN(reply_ns, c->login_deadline_ns);
}

static void continue_login(struct pawli_pg_connection *c)
{
    PostgresPollingStatusType status;

    if (!pawli_openssl_enter()) {
        disconnect(c, PAWL_ETLS, NO_OPENSSL);
        return;
    }
    /* PQconnectPoll() may replace the socket, for example to try again without TLS. */
    pawli_loop_unwatch(&c->watch);
    status = PQconnectPoll(c->conn);
    pawli_openssl_leave();

    /* After the authentication, only one reply remains, although it has several messages. */
    if (PQstatus(c->conn) == CONNECTION_AUTH_OK)
        c->login_deadline_ns = login_reply_deadline_ns(c);
    if (status == PGRES_POLLING_READING || status == PGRES_POLLING_WRITING)
        watch_socket(c, status == PGRES_POLLING_READING ? PAWLI_IN : PAWLI_OUT);
    else if (status == PGRES_POLLING_OK && PQsetnonblocking(c->conn, 1) == 0)
        send_cleanup(c);
    else
        connection_failed(c);
}

/* Starts a non-blocking libpq connection to the current host. Returns NULL if out of memory. */
static PGconn *start_libpq(struct pawli_pg_connection *c)
{
    const struct pawli_dialer *dialer = current_dialer(c);
    const struct pawli_credentials *credentials = c->env->credentials;
    char ip[64] = "";
    /* pawl's own settings. libpq skips a value that is NULL or empty. The user's settings are
     * appended after these, and a later keyword overrides an earlier one. */
    const char *const own[][2] = {
        /* libpq connects to hostaddr, and uses the host name only for TLS and the password file. */
        { "host", c->address.names[c->hosts.current] },
        { "hostaddr", ip },
        { "port", PAWLI_DECIMAL(dialer->endpoint.port) },
        { "user",
          credentials->username != NULL ? credentials->username : c->env->options->username },
        { "password", credentials->password },
        /* connect.sql checks that the server is a primary, which also works behind a pooler. */
        { "target_session_attrs", "any" },
        { "client_encoding", "UTF8" },
        { "fallback_application_name", "pawl" },
        { "keepalives_idle", PAWLI_DECIMAL(PAWLI_KEEPALIVE_IDLE_S) },
        { "keepalives_interval", PAWLI_DECIMAL(PAWLI_KEEPALIVE_INTERVAL_S) },
        { "keepalives_count", PAWLI_DECIMAL(PAWLI_KEEPALIVE_PROBES) },
        /* libpq gives up TLS if it is denied access to its default client certificate in HOME. That
         * is common after a supervisor has changed the user but not HOME. In that case, name a file
         * that does not exist. */
        { "sslcert", pawli_home_denies(".postgresql/postgresql.crt") ? PAWLI_PG_NO_FILE : NULL },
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
    for (; keywords[n] != NULL && PQlibVersion() < LIBPQ_WITH_SYSTEM_ROOTS; n++)
        if (strcmp(keywords[n], "sslrootcert") == 0 && strcmp(values[n], "system") == 0)
            values[n] = pawli_trust_store_file();
    return PQconnectStartParams(keywords, values, 0);
}

static void start_login(struct pawli_pg_connection *c)
{
    const struct pawl_client_options *opts = c->env->options;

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
    c->login_deadline_ns =
        pawli_after_ns(opts->connect_timeout_ms + LOGIN_TIMEOUTS_MAX * opts->command_timeout_ms);
    (void)PQsetErrorVerbosity(c->conn, PQERRORS_VERBOSE);
    /* libpq's default receiver would print the server's notices to stderr. */
    (void)PQsetNoticeReceiver(c->conn, on_notice, c);
    pawli_dialer_progress(current_dialer(c), "still connecting", "");
    pawli_loop_timer_set(c->env->loop, &c->timer, current_dialer(c)->step_deadline_ns);
    if (PQstatus(c->conn) == CONNECTION_BAD)
        connection_failed(c);
    else
        watch_socket(c, PAWLI_OUT);
}

/* ---- Stalls ---- */

static bool resume(void *arg, const struct pawli_pg_stalled *stalled);

/* Moves the connection to the list of stalled connections if a server process still owes a reply on
 * it. The socket then stays open; stalled.h explains why. */
static void keep_as_stalled(struct pawli_pg_connection *c)
{
    struct pawli_pg_stalled stalled = { .conn = c->conn,
                                        .host = c->hosts.current,
                                        .address = current_dialer(c)->address,
                                        .resume = c->state == PAWLI_PG_BUSY || c->was_resumed
                                                      ? resume
                                                      : NULL,
                                        .arg = c };

    if (!c->has_replied || (c->watch.what & PAWLI_IN) == 0)
        return;
    memcpy(stalled.process, c->process, sizeof stalled.process);
    pawli_loop_unwatch(&c->watch);
    c->conn = NULL;
    pawli_pg_stalled_add(&c->stalled, c->env->loop, &stalled);
}

/* Called when a stalled connection finally replies. If its replacement is not ready yet, puts the
 * stalled connection back into use, checks it like a new one, and returns true. */
static bool resume(void *arg, const struct pawli_pg_stalled *stalled)
{
    struct pawli_pg_connection *c = arg;
    bool has_logged_in = c->state > PAWLI_PG_LOGGING_IN;

    /* Keep the replacement if it is ready, or if it has logged in to the same host. In the second
     * case it already has a connection slot, and is terminating the stalled server process. */
    if (c->state >= PAWLI_PG_IDLE || c->state == PAWLI_PG_DORMANT || c->was_resumed ||
        (has_logged_in && c->hosts.current == stalled->host))
        return false;
    keep_as_stalled(c);
    close_socket(c);
    pawli_hosts_return_to(&c->hosts, stalled->host, &stalled->address);
    c->conn = stalled->conn;
    memcpy(c->process, stalled->process, sizeof c->process);
    c->has_replied = true;
    c->was_resumed = true;
    (void)PQsetNoticeReceiver(c->conn, on_notice, c);
    send_cleanup(c);
    return true;
}

/* ---- Events ---- */

static void on_dialed(struct pawli_hosts *hosts)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(hosts, struct pawli_pg_connection, hosts);

    if (pawli_pg_stalled_allow_login(&c->stalled, &current_dialer(c)->address))
        start_login(c);
    else
        disconnect(c, PAWL_ECONNECT, PROCESSES_HANG);
}

static void on_all_failed(struct pawli_hosts *hosts, int error, const char *detail)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(hosts, struct pawli_pg_connection, hosts);

    c->primary.missed_ns = pawli_boot_ns();
    c->events->state(c, error, detail);
}

static void on_socket_ready(struct pawli_watch *watch, unsigned what)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(watch, struct pawli_pg_connection, watch);

    (void)what;
    /* A silent host gets only its share of the connect timeout. A host that has replied may only be
     * slow, and a login takes up to six round trips, so each round trip then gets its own
     * timeout. The login's deadline ends a login in which the server never stops sending. */
    c->has_replied |= watch->what == PAWLI_IN;
    if (c->state == PAWLI_PG_LOGGING_IN && (c->has_replied || current_dialer(c)->is_slow)) {
        pawli_loop_timer_set(c->env->loop, &c->timer, login_reply_deadline_ns(c));
    }
    if (c->state < PAWLI_PG_IDLE && c->has_replied && !c->was_resumed)
        c->env->login_progress(c->env->arg, c->hosts.round_began_ns);
    if (c->state == PAWLI_PG_LOGGING_IN)
        continue_login(c);
    else if (!receive(c))
        flush_output(c);
}

static const char *timeout_reason(const struct pawli_pg_connection *c)
{
    if (c->state == PAWLI_PG_LOGGING_IN && c->has_replied &&
        pawli_boot_ns() >= c->login_deadline_ns)
        return "the server replies, but does not complete the login";
    if (c->has_pooler && c->state != PAWLI_PG_LOGGING_IN)
        return PAWLI_PG_POOLER_TIMEOUT;
    /* The first queries after a login may hang in a pooler that has no free server connection. The
     * client cannot have detected the pooler yet, so the message mentions that possibility. */
    if (c->state == PAWLI_PG_CLEANING || c->state == PAWLI_PG_CHECKING)
        return PAWLI_NO_REPLY POOLER_ADVICE;
    return PAWLI_NO_REPLY;
}

static void on_timer(struct pawli_timer *timer)
{
    struct pawli_pg_connection *c = PAWLI_CONTAINER(timer, struct pawli_pg_connection, timer);

    /* If this process was paused, the deadline has passed although the reply may be waiting in the
     * socket. So read before giving up. */
    if (c->state != PAWLI_PG_LOGGING_IN && receive(c))
        return;
    if (c->state == PAWLI_PG_BUSY)
        pawli_hosts_hurry(&c->hosts);
    keep_as_stalled(c);
    disconnect(c, PAWL_EINDETERMINATE, timeout_reason(c));
}

int pawli_pg_connection_open(struct pawli_pg_connection *c, struct pawli_url *url,
                             const struct pawli_store_env *env,
                             const struct pawli_pg_events *events, int64_t fallback_ms)
{
    const struct pawl_client_options *opts = env->options;
    int rc;

    *c = (struct pawli_pg_connection){
        .env = env, .events = events, .watch.ready = on_socket_ready, .timer.fire = on_timer
    };
    c->fallback_ms = fallback_ms;
    pawli_list_init(&c->stalled);
    rc = pawli_pg_address_init(&c->address, url, opts);
    if (rc == 0)
        rc = pawli_pg_keywords_complete(&c->address, url);
    if (rc < 0)
        return rc;
    c->prefers_tls = url->tls && !pawli_url_is_local(url);
    if (pawli_random_id(stpcpy(c->channel, "pawl_")) < 0)
        return pawli_fail(PAWL_ESYSTEM, "no random numbers are available");
    pawli_openssl_init(); /* even without TLS, libpq needs OpenSSL to hash passwords */
    pawli_pg_tls_init();
    c->hosts = (struct pawli_hosts){
        .dialed = on_dialed, .failed = on_all_failed, .log = env->log, .log_arg = env->arg
    };
    pawli_hosts_init(&c->hosts, &(struct pawli_dialer){ .loop = env->loop }, c->address.endpoints,
                     c->address.n_endpoints, opts);
    return 0;
}

void pawli_pg_connection_start(struct pawli_pg_connection *c)
{
    pawli_hosts_start(&c->hosts);
}

void pawli_pg_connection_wake(struct pawli_pg_connection *c)
{
    c->state = PAWLI_PG_DOWN;
    pawli_hosts_start_soon(&c->hosts);
}

const char *pawli_pg_connection_progress(const struct pawli_pg_connection *c)
{
    return c->hosts.all[c->hosts.current].dialer.detail;
}

void pawli_pg_connection_close(struct pawli_pg_connection *c)
{
    close_socket(c);
    pawli_pg_stalled_close_all(&c->stalled);
    pawli_hosts_stop(&c->hosts);
    pawli_pg_address_destroy(&c->address);
}
