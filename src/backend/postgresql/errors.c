/* Maps errors to pawl's result codes. The SQLSTATE codes are listed in the PostgreSQL manual,
 * appendix "PostgreSQL Error Codes". */
#include "backend/postgresql/errors.h"

#include <ctype.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>

#include <libpq-fe.h>

#include <pawl.h>

#include "platform/libc.h"
#include "util/printable.h"

#define SQLSTATE_LEN 5
#define UNKNOWN_DATABASE "3D000"
/* The server truncates a name to 63 bytes, or to the last whole character in them. */
#define TRUNCATED_NAME_MIN 60

static void copy_first_line(const char *message, char ret_reason[PAWLI_PG_REASON_SIZE])
{
    char escaped[PAWLI_ESCAPED_SIZE(PAWLI_PG_REASON_SIZE)];

    (void)pawli_escape(escaped, message, MIN(strcspn(message, "\n"), PAWLI_PG_REASON_SIZE));
    (void)snprintf(ret_reason, PAWLI_PG_REASON_SIZE, "%.*s", PAWLI_PG_REASON_SIZE - 1, escaped);
}

/* Returns the length of the name at the start of `text`, or 0 if none of `names` is there. */
static size_t match_name(const char *text, const char *const *names)
{
    size_t longest = 0;

    for (; *names != NULL; names++) {
        size_t len = 0;

        while ((*names)[len] != '\0' && (*names)[len] == text[len])
            len++;
        if (len >= TRUNCATED_NAME_MIN ||
            ((*names)[len] == '\0' && !isalnum((unsigned char)text[len])))
            longest = MAX(longest, len);
    }
    return longest;
}

/* Like copy_first_line(), but replaces each of `names` by "***" where it is a whole word. */
static void copy_without_names(const char *message, const char *const *names,
                               char ret_reason[PAWLI_PG_REASON_SIZE])
{
    char text[PAWLI_PG_REASON_SIZE + sizeof "***"], *to = text;

    for (const char *at = message; *at != '\0' && to < text + PAWLI_PG_REASON_SIZE;) {
        size_t len = at == message || !isalnum((unsigned char)at[-1]) ? match_name(at, names) : 0;

        to = len > 0 ? stpcpy(to, "***") : mempcpy(to, at, 1);
        at += MAX(len, 1);
    }
    *to = '\0';
    copy_first_line(text, ret_reason);
}

/* Returns the position of the SQLSTATE in a libpq message, or NULL. An error from the server has
 * the form "SEVERITY:  SQLSTATE: TEXT" in every language. */
static const char *find_sqlstate(const char *message)
{
    for (const char *at = message; (at = strstr(at, ":  ")) != NULL;) {
        at += strlen(":  ");
        if (strspn(at, "0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZ") == SQLSTATE_LEN &&
            strncmp(at + SQLSTATE_LEN, ": ", 2) == 0)
            return at;
    }
    return NULL;
}

bool pawli_pg_is_server_error(const PGconn *conn)
{
    return find_sqlstate(PQerrorMessage(conn)) != NULL;
}

/* Returns whether the login failed because of a wrong database name or TLS setting, so that a retry
 * cannot help. The errors of libpq and PgBouncer have no specific SQLSTATE, so their text is
 * matched. */
static bool is_wrong_address(const char *sqlstate, const char *reason)
{
    static const char *const texts[] = { "no such database",          "server does not support SSL",
                                         "certificate verify failed", "does not match host name",
                                         "certificate file",          "private key file" };

    for (size_t i = 0; i < sizeof texts / sizeof texts[0]; i++)
        if (strstr(reason, texts[i]) != NULL)
            return true;
    return sqlstate != NULL && strncmp(sqlstate, UNKNOWN_DATABASE, SQLSTATE_LEN) == 0;
}

int pawli_pg_connection_error(const PGconn *conn, const char *const *hidden_names,
                              char ret_reason[PAWLI_PG_REASON_SIZE])
{
    char reason[PAWLI_PG_REASON_SIZE];
    const char *message = PQerrorMessage(conn);
    const char *sqlstate = find_sqlstate(message);
    /* libpq's message has the form "connection to server at ADDRESS failed: CAUSE". */
    const char *cause = strstr(message, "failed: ");

    /* After TLS has failed, libpq may try clear text. If pg_hba.conf refuses that second attempt
     * (28000), report the TLS error in the first line, because that is the one to fix. */
    if (sqlstate != NULL && sqlstate > message + strcspn(message, "\n") &&
        strncmp(sqlstate, "28000", SQLSTATE_LEN) == 0)
        sqlstate = NULL;
    if (sqlstate != NULL)
        message = sqlstate + SQLSTATE_LEN + strlen(": ");
    else if (cause != NULL)
        message = cause + strlen("failed: ");
    copy_first_line(message, reason);
    copy_without_names(message, hidden_names, ret_reason);

    /* Match the text as well as SQLSTATE class 28, because PgBouncer reports a wrong password with
     * the code of a protocol violation. */
    if (PQconnectionNeedsPassword(conn) || strstr(reason, "authentication failed") != NULL ||
        (sqlstate != NULL && strncmp(sqlstate, "28", 2) == 0))
        return PAWL_EAUTH;
    if (is_wrong_address(sqlstate, reason))
        return PAWL_EADDRESS;
    if (sqlstate != NULL)
        return strncmp(sqlstate, "42501", SQLSTATE_LEN) == 0 ? PAWL_ENOPERM : PAWL_ECONNECT;
    if (strstr(reason, "SSL") != NULL || strstr(reason, "certificate") != NULL)
        return PAWL_ETLS;
    return PAWL_ECONNECT;
}

void pawli_pg_explain_schema_error(int error, const char *cause, char *detail, size_t size)
{
    if (error == PAWL_ENOPERM && strstr(cause, "run: ") == NULL)
        (void)snprintf(
            detail, size,
            "cannot create or repair the schema pawl (%.80s); run `pawl init` or the script postgresql.sql as a user who may",
            cause);
    else if (error == PAWL_EVERSION && strstr(cause, "later release") == NULL)
        (void)snprintf(
            detail, size,
            "cannot repair the schema pawl (%.100s); stop all holders, run DROP SCHEMA pawl CASCADE, and then `pawl init`",
            cause);
    else
        (void)snprintf(detail, size, "%s", cause != NULL ? cause : "");
}

int pawli_pg_result_error(const PGresult *result, char ret_reason[PAWLI_PG_REASON_SIZE])
{
    /* The errors that prove that nothing was committed. pawl.run_v1 commits before it replies, so
     * other errors, such as a cancellation or a lack of memory, can come after the commit. */
    static const struct {
        const char *sqlstate;
        int error;
    } refusals[] = {
        { "0A000", PAWL_ENOTPRIMARY }, /* a standby cannot read an unlogged table */
        { "2200H", PAWL_EVERSION },    /* sequence_generator_limit_exceeded */
        { "22003", PAWL_EVERSION },    /* numeric_value_out_of_range, from setval() */
        { "25006", PAWL_ENOTPRIMARY }, /* read_only_sql_transaction */
        { "3F000", PAWL_EVERSION },    /* invalid_schema_name */
        { "42501", PAWL_ENOPERM },     /* insufficient_privilege */
        { "42", PAWL_EVERSION },       /* an object of the schema is missing or different */
        { "53100", PAWL_ENOSPACE },    /* disk_full */
        { "55P03", PAWL_ENOTREADY },   /* lock_not_available */
        { "PW002", PAWL_EVERSION },    /* the schema belongs to a later release of pawl */
        { "PW003", PAWL_ENOPERM },     /* the server hides its timeline, and with it a failover */
    };
    const char *sqlstate = PQresultErrorField(result, PG_DIAG_SQLSTATE);
    const char *message = PQresultErrorField(result, PG_DIAG_MESSAGE_PRIMARY);

    copy_first_line(message != NULL ? message : PQresultErrorMessage(result), ret_reason);
    for (size_t i = 0; sqlstate != NULL && i < sizeof refusals / sizeof refusals[0]; i++)
        if (strncmp(sqlstate, refusals[i].sqlstate, strlen(refusals[i].sqlstate)) == 0)
            return refusals[i].error;
    return PAWL_EPARTIAL;
}
