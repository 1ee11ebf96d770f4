/* Loads libpq on first use, and forwards libpawl.so's calls to it. See platform/libpq.h.
 *
 * The functions have libpq's own names, so the backend is the same with a linked libpq. libpawl.sym
 * keeps them from being exported. */
#include <dlfcn.h>
#include <stdio.h>
#include <string.h>

#include <libpq-fe.h>

#include "platform/libpq.h"
#include "platform/platform.h"
#include "platform/trust_store.h"

/* clang-format off */
/* X(RESULT, NAME, PARAMETERS, ARGUMENTS) for each function that returns a value. */
#define FUNCTIONS(X)                                                                               \
    X(int, PQbackendPID, (const PGconn *conn), (conn))                                             \
    X(PostgresPollingStatusType, PQconnectPoll, (PGconn *conn), (conn))                            \
    X(PGconn *, PQconnectStartParams,                                                              \
      (const char *const *keywords, const char *const *values, int expand_dbname),                 \
      (keywords, values, expand_dbname))                                                           \
    X(int, PQconnectionNeedsPassword, (const PGconn *conn), (conn))                                \
    X(int, PQconnectionUsedPassword, (const PGconn *conn), (conn))                                 \
    X(PQconninfoOption *, PQconninfoParse, (const char *conninfo, char **errmsg),                  \
      (conninfo, errmsg))                                                                          \
    X(int, PQconsumeInput, (PGconn *conn), (conn))                                                 \
    X(char *, PQerrorMessage, (const PGconn *conn), (conn))                                        \
    X(int, PQflush, (PGconn *conn), (conn))                                                        \
    X(int, PQfnumber, (const PGresult *res, const char *field_name), (res, field_name))            \
    X(PGresult *, PQgetResult, (PGconn *conn), (conn))                                             \
    X(char *, PQgetvalue, (const PGresult *res, int tup_num, int field_num),                       \
      (res, tup_num, field_num))                                                                   \
    X(char *, PQhost, (const PGconn *conn), (conn))                                                \
    X(int, PQisBusy, (PGconn *conn), (conn))                                                       \
    X(int, PQlibVersion, (void), ())                                                               \
    X(int, PQnfields, (const PGresult *res), (res))                                                \
    X(PGnotify *, PQnotifies, (PGconn *conn), (conn))                                              \
    X(int, PQntuples, (const PGresult *res), (res))                                                \
    X(char *, PQresultErrorField, (const PGresult *res, int fieldcode), (res, fieldcode))          \
    X(char *, PQresultErrorMessage, (const PGresult *res), (res))                                  \
    X(ExecStatusType, PQresultStatus, (const PGresult *res), (res))                                \
    X(int, PQsendQuery, (PGconn *conn, const char *query), (conn, query))                          \
    X(int, PQsendQueryParams,                                                                      \
      (PGconn *conn, const char *command, int nParams, const Oid *paramTypes,                      \
       const char *const *paramValues, const int *paramLengths, const int *paramFormats,           \
       int resultFormat),                                                                          \
      (conn, command, nParams, paramTypes, paramValues, paramLengths, paramFormats, resultFormat)) \
    X(PGVerbosity, PQsetErrorVerbosity, (PGconn *conn, PGVerbosity verbosity), (conn, verbosity))  \
    X(PQnoticeReceiver, PQsetNoticeReceiver, (PGconn *conn, PQnoticeReceiver proc, void *arg),     \
      (conn, proc, arg))                                                                           \
    X(int, PQsetnonblocking, (PGconn *conn, int arg), (conn, arg))                                 \
    X(int, PQsocket, (const PGconn *conn), (conn))                                                 \
    X(int, PQsslInUse, (PGconn *conn), (conn))                                                     \
    X(void *, PQsslStruct, (PGconn *conn, const char *struct_name), (conn, struct_name))           \
    X(ConnStatusType, PQstatus, (const PGconn *conn), (conn))                                      \
    X(PGTransactionStatusType, PQtransactionStatus, (const PGconn *conn), (conn))

/* The same for each function that returns nothing. */
#define PROCEDURES(X)                                                                              \
    X(void, PQclear, (PGresult *res), (res))                                                       \
    X(void, PQconninfoFree, (PQconninfoOption *connOptions), (connOptions))                        \
    X(void, PQfinish, (PGconn *conn), (conn))                                                      \
    X(void, PQfreemem, (void *ptr), (ptr))

/* NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and parameter lists */
#define DEFINE_FUNCTION(result, name, parameters, arguments)                                       \
    static result (*real_##name) parameters;                                                       \
    result name parameters { return real_##name arguments; }
#define DEFINE_PROCEDURE(result, name, parameters, arguments)                                      \
    static result (*real_##name) parameters;                                                       \
    result name parameters { real_##name arguments; }
#define DESCRIBE(result, name, parameters, arguments) { #name, (void *)&real_##name },
/* NOLINTEND(bugprone-macro-parentheses) */

FUNCTIONS(DEFINE_FUNCTION)
PROCEDURES(DEFINE_PROCEDURE)

static const struct {
    const char *name;
    void *pointer;
} symbols[] = { FUNCTIONS(DESCRIBE) PROCEDURES(DESCRIBE) };
/* clang-format on */

static char error[256];

static void load(void)
{
    void *library = dlopen("libpq.so.5", RTLD_LAZY | RTLD_LOCAL);
    void *address = library;

    for (size_t i = 0; address != NULL && i < sizeof symbols / sizeof symbols[0]; i++) {
        address = dlsym(library, symbols[i].name);
        memcpy(symbols[i].pointer, (const void *)&address, sizeof address);
    }
    if (address == NULL)
        (void)snprintf(error, sizeof error, "%s", dlerror());
}

struct pawli_libpq pawli_libpq_load(void)
{
    static struct pawli_once once = PAWLI_ONCE_INIT;

    pawli_once(&once, load);
    return (struct pawli_libpq){ .error = error[0] != '\0' ? error : NULL,
                                 .inside = (pawli_function)real_PQsslStruct };
}
