/* What differs between SQLite and PostgreSQL. Drivers log their own errors. */
#ifndef ORDERS_DB_DRIVER_H
#define ORDERS_DB_DRIVER_H

#include <pawl.h>

#include "settings.h"

#define DB_COLUMNS_MAX 6
#define DB_LOCK_NOT_HELD (-2) /* the error of pawl.assert_held() */

struct db_row {
    char column[DB_COLUMNS_MAX][ID_SIZE];
};

struct db_driver {
    enum pawl_sql_dialect dialect;
    bool single_writer;        /* more than one connection would not help */
    const char *begin;         /* starts a transaction that writes */
    const char *lock_schema;   /* serializes CREATE TABLE within that transaction, or NULL */
    const char *table_options; /* appended to CREATE TABLE */

    bool (*accepts)(const char *location);
    /* Returns a connection handle, or NULL. */
    void *(*connect)(const struct settings *settings, bool create);
    /* Tests whether an idle connection still works, without a round trip. */
    bool (*is_reusable)(void *handle);
    /* Runs one statement. Its parameters $1, $2... must first appear in that order. A SELECT needs
     * @ret_row, and may match one row at most. Without parameters, PostgreSQL accepts several
     * statements. Returns the rows read or changed, DB_LOCK_NOT_HELD or -1. */
    int (*run)(void *handle, const char *sql, const char *const *params, int n_params,
               struct db_row *ret_row);
    void (*close)(void *handle);
};

extern const struct db_driver db_sqlite, db_postgres;

#endif
