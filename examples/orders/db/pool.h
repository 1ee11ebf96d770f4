/* A thread-safe connection pool that connects on demand and replaces broken connections. */
#ifndef ORDERS_DB_POOL_H
#define ORDERS_DB_POOL_H

#include "driver.h"

struct db_conn {
    const struct db_driver *driver;
    void *handle; /* NULL while disconnected */
    struct db_pool *pool;
    struct db_conn *next_idle;
    bool is_lock_store; /* the locks are in this database too */
    bool failed;        /* a statement failed since db_borrow() */
};

/* Prepares the database. The pool calls it on new connections until it has succeeded once. */
typedef bool db_setup_fn(struct db_conn *conn, const struct settings *settings);

/* Borrows @settings. Logs the reason and returns NULL if no driver accepts settings->db. */
struct db_pool *db_pool_new(const struct settings *settings, db_setup_fn *setup);
void db_pool_free(struct db_pool *pool);

/* Returns NULL if the database is unavailable. Assign the result to a DB_SCOPED variable. */
struct db_conn *db_borrow(struct db_pool *pool);
void db_return(struct db_conn **conn);
#define DB_SCOPED __attribute__((cleanup(db_return)))

/* See db_driver.run. @params is NULL or PARAMS(text, ...). Returns -1 if @conn is NULL. */
int db_run(struct db_conn *conn, const char *sql, const char *const *params,
           struct db_row *ret_row);
#define PARAMS(...) ((const char *const[]){ __VA_ARGS__, NULL })

#endif
