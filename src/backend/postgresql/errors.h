/* Translates the errors of libpq and of the PostgreSQL server into pawl's result codes. */
#ifndef PAWLI_BACKEND_POSTGRESQL_ERRORS_H
#define PAWLI_BACKEND_POSTGRESQL_ERRORS_H

#include <stdbool.h>
#include <stddef.h>

#include <libpq-fe.h>

#define PAWLI_PG_REASON_SIZE 208

/* Writes an error detail that has `cause` and says how the operator can fix it. Used when
 * schema.sql fails, or when the schema is still unusable after that script has run. */
void pawli_pg_explain_schema_error(int error, const char *cause, char *detail, size_t size);

/* Returns the pawl error for a failed login or a lost connection, and writes the first line of the
 * message in printable form, without `hidden_names`, an array that ends with NULL. The connection
 * must use PQERRORS_VERBOSE, because libpq shows the SQLSTATE of a failed login only in its
 * message. */
int pawli_pg_connection_error(const PGconn *conn, const char *const *hidden_names,
                              char ret_reason[PAWLI_PG_REASON_SIZE]);
/* Returns the pawl error for a failed query, and writes the first line of the message in printable
 * form. The error has PAWL_CLASS_INDETERMINATE unless it is certain that nothing was committed. */
int pawli_pg_result_error(const PGresult *result, char ret_reason[PAWLI_PG_REASON_SIZE]);
/* Returns whether the connection's last error came from the server, and not from libpq itself. */
bool pawli_pg_is_server_error(const PGconn *conn);

#endif
