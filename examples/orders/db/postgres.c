/* The PostgreSQL driver. With it, instances can run on different hosts. */
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <libpq-fe.h>

#include "driver.h"
#include "support/log.h"

#define USER_CHARACTERS "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789_.-$%"

struct postgres {
    PGconn *conn;
    int reply_timeout_ms;
};

/* libpq's errors quote a malformed URL. An unescaped '@' or '/' in the password would also put part
 * of it into the host name. Both are rejected here, so that errors are safe to log. */
static bool postgres_accepts(const char *url)
{
    if (strncmp(url, "postgresql://", 13) != 0 && strncmp(url, "postgres://", 11) != 0)
        return false;
    const char *at = strrchr(url, '@');
    PQconninfoOption *parsed = PQconninfoParse(url, NULL);
    bool valid = parsed != NULL && (at == NULL || at == strpbrk(strchr(url, ':') + 3, "@/?"));
    const char *host = at == NULL ? url : at;
    const char *user = strchr(url, ':') + 3;

    /* Errors quote the user, which has the password in "//user;password@host". */
    valid = valid && (at == NULL || memchr(user, ':', (size_t)(at - user)) != NULL ||
                      user + strspn(user, USER_CHARACTERS) == at);
    /* Errors also quote the port and the database: "//user:password" and "/name;password=...". */
    valid = valid && host[strcspn(host, "?=")] != '=';
    for (const PQconninfoOption *option = parsed; valid && option->keyword != NULL; option++)
        if (strcmp(option->keyword, "port") == 0 && option->val != NULL)
            valid = option->val[strspn(option->val, "0123456789,")] == '\0';
    PQconninfoFree(parsed);
    return valid;
}

static int log_failure(const struct postgres *pg)
{
    const char *message = PQerrorMessage(pg->conn);

    if (message[0] == '\0')
        message = "timed out waiting for the server";
    log_line(LOG_ERROR, "postgres: %.*s", (int)strcspn(message, "\n"), message);
    return -1;
}

static bool is_readable(const struct postgres *pg, int timeout_ms)
{
    return poll(&(struct pollfd){ PQsocket(pg->conn), POLLIN, 0 }, 1, timeout_ms) > 0;
}

static int read_result(PGresult *result, struct db_row *ret_row)
{
    const char *state = PQresultErrorField(result, PG_DIAG_SQLSTATE);

    if (state != NULL && strcmp(state, "PW001") == 0)
        return DB_LOCK_NOT_HELD;
    if (PQresultStatus(result) != PGRES_COMMAND_OK && PQresultStatus(result) != PGRES_TUPLES_OK)
        return -1;
    if (ret_row != NULL && PQntuples(result) > 0)
        for (int i = 0; i < PQnfields(result); i++)
            (void)snprintf(ret_row->column[i], ID_SIZE, "%s", PQgetvalue(result, 0, i));
    return (int)strtol(PQcmdTuples(result), NULL, 10);
}

/* PQexecParams() would wait forever for a server that has stopped responding. */
static int postgres_run(void *handle, const char *sql, const char *const *params, int n_params,
                        struct db_row *ret_row)
{
    struct postgres *pg = handle;
    int rows = -1;

    if (n_params == 0 ? !PQsendQuery(pg->conn, sql)
                      : !PQsendQueryParams(pg->conn, sql, n_params, NULL, params, NULL, NULL, 0))
        return log_failure(pg);
    for (;;) {
        while (PQisBusy(pg->conn))
            if (!is_readable(pg, pg->reply_timeout_ms) || !PQconsumeInput(pg->conn))
                return log_failure(pg);
        PGresult *result = PQgetResult(pg->conn);
        if (result == NULL)
            return rows;
        rows = read_result(result, ret_row);
        PQclear(result);
        if (rows == -1)
            return log_failure(pg);
    }
}

static void postgres_close(void *handle)
{
    struct postgres *pg = handle;

    PQfinish(pg->conn);
    free(pg);
}

static void *postgres_connect(const struct settings *settings, bool create)
{
    /* The URL comes last, so its parameters override the others. */
    const char *keys[] = { "connect_timeout", "client_encoding", "application_name", "dbname",
                           NULL };
    const char *values[] = { "2", "UTF8", settings->instance, settings->db, NULL };
    /* The second timeout frees the rows of an instance that is paused inside a transaction. */
    const char *configure = "SELECT set_config('statement_timeout', $1, false), "
                            "set_config('idle_in_transaction_session_timeout', $1, false), "
                            "set_config('client_min_messages', 'error', false)";
    struct postgres *pg = malloc(sizeof *pg);
    char timeout_ms[16];

    (void)create;
    if (pg == NULL)
        return NULL;
    *pg = (struct postgres){ PQconnectdbParams(keys, values, 1), settings->db_busy_ms + 1000 };
    (void)snprintf(timeout_ms, sizeof timeout_ms, "%d", settings->db_busy_ms);
    if (PQstatus(pg->conn) != CONNECTION_OK)
        (void)log_failure(pg);
    else if (postgres_run(pg, configure, (const char *[]){ timeout_ms }, 1, NULL) >= 0)
        return pg;
    postgres_close(pg);
    return NULL;
}

/* An idle connection becomes readable when the server closes it. */
static bool postgres_is_reusable(void *handle)
{
    return !is_readable(handle, 0);
}

const struct db_driver db_postgres = {
    .dialect = PAWL_SQL_POSTGRESQL,
    .begin = "BEGIN ISOLATION LEVEL READ COMMITTED",
    .lock_schema = "SELECT pg_advisory_xact_lock(hashtext('pawl-orders'))",
    .table_options = "",
    .accepts = postgres_accepts,
    .connect = postgres_connect,
    .is_reusable = postgres_is_reusable,
    .run = postgres_run,
    .close = postgres_close,
};
