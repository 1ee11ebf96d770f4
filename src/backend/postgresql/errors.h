/* Translates the errors of libpq and of the server. */
#ifndef PAWLI_BACKEND_POSTGRESQL_ERRORS_H
#define PAWLI_BACKEND_POSTGRESQL_ERRORS_H

#include <stdbool.h>
#include <stddef.h>

#include <libpq-fe.h>

#define PAWLI_PG_REASON_SIZE 208

/* Adds the fix to an error of schema.sql, or to one that the script has not cured. */
void pawli_pg_explain_schema_error(int error, const char *cause, char *detail, size_t size);

/* Both return a pawl error, and write the first line of the message in printable form. */

/* For a failed login or a lost connection. The connection must use PQERRORS_VERBOSE, because libpq
 * shows the SQLSTATE of a failed login only in its message. */
int pawli_pg_connection_error(const PGconn *conn, char ret_reason[PAWLI_PG_REASON_SIZE]);
/* For a failed query. The class is PAWL_CLASS_INDETERMINATE unless nothing was committed. */
int pawli_pg_result_error(const PGresult *result, char ret_reason[PAWLI_PG_REASON_SIZE]);
/* Whether the error of the connection is a message from the server. */
bool pawli_pg_is_server_error(const PGconn *conn);

#endif
