/* All SQL of the service. The same statements run on SQLite and PostgreSQL. */
#include "orders.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "pool.h"

/* Formats an integer parameter. The text is valid until the end of the enclosing block. */
#define INTEGER(value) format_integer((char[24]){ 0 }, (value))

static const char *format_integer(char text[24], int64_t value)
{
    (void)snprintf(text, 24, "%" PRId64, value);
    return text;
}

static enum outcome expect_row(int rows, enum outcome if_none)
{
    return rows < 0 ? DATABASE_UNAVAILABLE : rows == 0 ? if_none : SUCCESS;
}

static enum outcome select_stock(struct db_conn *conn, const char *sku, int64_t *ret_quantity)
{
    struct db_row row;
    int rows = db_run(conn, "SELECT qty FROM stock WHERE sku = $1", PARAMS(sku), &row);

    *ret_quantity = rows > 0 ? strtoll(row.column[0], NULL, 10) : 0;
    return expect_row(rows, SKU_NOT_FOUND);
}

static enum outcome select_order(struct db_conn *conn, const char *id, struct order *ret_order)
{
    struct db_row row;
    int rows = db_run(conn,
                      "SELECT user_id, sku, instance, quantity, token, created_us "
                      "FROM orders WHERE order_id = $1",
                      PARAMS(id), &row);

    if (rows <= 0)
        return rows < 0 ? DATABASE_UNAVAILABLE : ORDER_NOT_FOUND;
    (void)snprintf(ret_order->id, ID_SIZE, "%s", id);
    memcpy(ret_order->user_id, row.column[0], ID_SIZE);
    memcpy(ret_order->sku, row.column[1], ID_SIZE);
    memcpy(ret_order->instance, row.column[2], ID_SIZE);
    ret_order->quantity = strtoll(row.column[3], NULL, 10);
    ret_order->token = strtoll(row.column[4], NULL, 10);
    ret_order->created_us = strtoll(row.column[5], NULL, 10);
    return SUCCESS;
}

static enum outcome find_duplicate(struct db_conn *conn, struct order *order)
{
    struct order stored;
    enum outcome outcome = select_order(conn, order->id, &stored);

    if (outcome != SUCCESS)
        return outcome;
    if (strcmp(stored.user_id, order->user_id) != 0 || strcmp(stored.sku, order->sku) != 0 ||
        stored.quantity != order->quantity)
        return ORDER_CONFLICT;
    *order = stored;
    return DUPLICATE;
}

/* The claim fails if a newer holder has claimed this order. Its row stays locked until the commit,
 * so a single transaction needs no PAWL_SQL_CHECK. */
static enum outcome claim_order(struct db_conn *conn, struct order *order, struct pawl_lock *lock)
{
    char resource[sizeof "order:" + ID_SIZE];
    int rows;

    (void)snprintf(resource, sizeof resource, "order:%s", order->id);
    rows = db_run(conn, pawl_fence_sql(conn->driver->dialect, PAWL_SQL_CLAIM),
                  PARAMS(resource, INTEGER(order->token), pawl_lock_owner(lock)), NULL);
    /* After a move to another lock store, a valid holder can have a low token. It may read. */
    if (rows == 0 && pawl_lock_check(lock) == PAWL_OK && find_duplicate(conn, order) == DUPLICATE)
        return DUPLICATE;
    return expect_row(rows, STALE_TOKEN);
}

/* A database that stores the lock needs no claim: it checks the lock itself, and keeps it from
 * passing on until the commit. */
static enum outcome assert_held(struct db_conn *conn, const struct pawl_lock *lock)
{
    char sql[2 * PAWL_NAME_MAX + 256]; /* enough for one name */
    struct db_row row;
    int rows;

    if (pawl_lock_assert_sql(lock, sql, sizeof sql) < 0)
        return DATABASE_UNAVAILABLE;
    rows = db_run(conn, sql, NULL, &row);
    return rows == DB_LOCK_NOT_HELD ? STALE_TOKEN : expect_row(rows, DATABASE_UNAVAILABLE);
}

/* The body of the transaction, with the three guards that back up the lock. */
static enum outcome write_order(struct db_conn *conn, struct order *order, struct pawl_lock *lock)
{
    struct db_row row;
    int rows;

    /* 1. Fencing: the database rejects a holder that has lost the lock. */
    if (lock != NULL) {
        order->token = (int64_t)pawl_lock_token(lock);
        enum outcome outcome =
            conn->is_lock_store ? assert_held(conn, lock) : claim_order(conn, order, lock);
        if (outcome != SUCCESS)
            return outcome;
    }

    /* 2. Idempotency: the order id is the primary key. */
    rows = db_run(conn,
                  "INSERT INTO orders VALUES ($1, $2, $3, $4, $5, $6, $7) ON CONFLICT DO NOTHING",
                  PARAMS(order->id, order->user_id, order->sku, INTEGER(order->quantity),
                         INTEGER(order->token), order->instance, INTEGER(order->created_us)),
                  NULL);
    if (rows <= 0)
        return rows < 0 ? DATABASE_UNAVAILABLE : find_duplicate(conn, order);

    /* 3. No overselling: different orders hold different locks, so only this condition helps. */
    rows = db_run(conn, "UPDATE stock SET qty = qty - $1 WHERE sku = $2 AND qty >= $1",
                  PARAMS(INTEGER(order->quantity), order->sku), NULL);
    if (rows != 0)
        return rows < 0 ? DATABASE_UNAVAILABLE : SUCCESS;
    rows = db_run(conn, "SELECT 1 FROM stock WHERE sku = $1", PARAMS(order->sku), &row);
    return rows > 0 ? OUT_OF_STOCK : expect_row(rows, SKU_UNKNOWN);
}

enum outcome db_create_order(struct db_pool *db, struct order *order, struct pawl_lock *lock)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);

    if (conn == NULL || db_run(conn, conn->driver->begin, NULL, NULL) < 0)
        return DATABASE_UNAVAILABLE;
    enum outcome outcome = write_order(conn, order, lock);
    /* The lock can be lost while waiting for the database, before a successor has made its claim.
     */
    if (outcome == SUCCESS && lock != NULL && pawl_is_lost(pawl_lock_check(lock)))
        outcome = LOCK_LOST;
    if (outcome == SUCCESS) /* a commit that reports an error may still have happened */
        return db_run(conn, "COMMIT", NULL, NULL) < 0 ? OUTCOME_UNKNOWN : SUCCESS;
    if (!conn->failed)
        (void)db_run(conn, "ROLLBACK", NULL, NULL);
    return outcome;
}

enum outcome db_find_duplicate(struct db_pool *db, struct order *order)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    return find_duplicate(conn, order);
}

enum outcome db_get_order(struct db_pool *db, const char *id, struct order *ret_order)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    return select_order(conn, id, ret_order);
}

enum outcome db_get_stock(struct db_pool *db, const char *sku, int64_t *ret_quantity)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    return select_stock(conn, sku, ret_quantity);
}

enum outcome db_probe(struct db_pool *db)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    const char *sql =
        "INSERT INTO probes VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = probes.n + 1";

    return expect_row(db_run(conn, sql, NULL, NULL), DATABASE_UNAVAILABLE);
}

/* ---- The --unsafe demo ---- */

enum outcome db_unsafe_check(struct db_pool *db, const struct order *order, int64_t *ret_stock)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    struct db_row row;
    int rows = db_run(conn, "SELECT 1 FROM unsafe_orders WHERE order_id = $1 LIMIT 1",
                      PARAMS(order->id), &row);

    if (rows != 0)
        return rows < 0 ? DATABASE_UNAVAILABLE : DUPLICATE;
    enum outcome outcome = select_stock(conn, order->sku, ret_stock);
    return outcome == SUCCESS && *ret_stock < order->quantity ? OUT_OF_STOCK : outcome;
}

static int set_stock(struct db_conn *conn, const char *sku, int64_t quantity)
{
    return db_run(conn,
                  "INSERT INTO stock VALUES ($1, $2) ON CONFLICT (sku) DO UPDATE SET qty = $2",
                  PARAMS(sku, INTEGER(quantity)), NULL);
}

enum outcome db_unsafe_write(struct db_pool *db, const struct order *order, int64_t new_stock)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);

    if (set_stock(conn, order->sku, new_stock) < 0 ||
        db_run(conn, "INSERT INTO unsafe_orders VALUES ($1)", PARAMS(order->id), NULL) < 0)
        return DATABASE_UNAVAILABLE;
    return SUCCESS;
}

/* ---- The sales of --demo ---- */

enum outcome db_sale_create(struct db_pool *db, const char *sku, int64_t stock)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    int rows = db_run(conn, "INSERT INTO demo_sales VALUES ($1, $2, $2)",
                      PARAMS(sku, INTEGER(stock)), NULL);

    return expect_row(rows, DATABASE_UNAVAILABLE);
}

enum outcome db_sale_get(struct db_pool *db, const char *sku, struct sale *ret_sale)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    struct db_row row;
    int rows = db_run(conn,
                      "SELECT stock, (SELECT COALESCE(SUM(quantity), 0) FROM demo_orders "
                      "WHERE sku = $1), qty FROM demo_sales WHERE sku = $1",
                      PARAMS(sku), &row);

    if (rows > 0)
        *ret_sale = (struct sale){ .stock = strtoll(row.column[0], NULL, 10),
                                   .sold = strtoll(row.column[1], NULL, 10),
                                   .left = strtoll(row.column[2], NULL, 10) };
    return expect_row(rows, SKU_NOT_FOUND);
}

enum outcome db_sale_check(struct db_pool *db, const struct order *order, int64_t *ret_left)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);
    struct db_row row;
    int rows = db_run(conn,
                      "SELECT qty, (SELECT COUNT(*) FROM demo_orders "
                      "WHERE sku = $1 AND order_id = $2) FROM demo_sales WHERE sku = $1",
                      PARAMS(order->sku, order->id), &row);

    if (rows <= 0)
        return expect_row(rows, SKU_UNKNOWN);
    if (strtoll(row.column[1], NULL, 10) > 0)
        return DUPLICATE;
    *ret_left = strtoll(row.column[0], NULL, 10);
    return *ret_left < order->quantity ? OUT_OF_STOCK : SUCCESS;
}

enum outcome db_sale_write(struct db_pool *db, const struct order *order, int64_t left)
{
    DB_SCOPED struct db_conn *conn = db_borrow(db);

    if (conn == NULL || db_run(conn, conn->driver->begin, NULL, NULL) < 0 ||
        db_run(conn, "UPDATE demo_sales SET qty = $1 WHERE sku = $2",
               PARAMS(INTEGER(left), order->sku), NULL) < 0 ||
        db_run(conn, "INSERT INTO demo_orders VALUES ($1, $2, $3)",
               PARAMS(order->sku, order->id, INTEGER(order->quantity)), NULL) < 0)
        return DATABASE_UNAVAILABLE;
    return db_run(conn, "COMMIT", NULL, NULL) < 0 ? OUTCOME_UNKNOWN : SUCCESS;
}

/* ---- Schema ---- */

static bool execute(struct db_conn *conn, const char *sql)
{
    return sql == NULL || db_run(conn, sql, NULL, NULL) >= 0;
}

static bool create_table(struct db_conn *conn, const char *definition)
{
    char sql[512];

    (void)snprintf(sql, sizeof sql, "%s %s", definition, conn->driver->table_options);
    return execute(conn, sql);
}

static bool create_sale_tables(struct db_conn *conn)
{
    return create_table(conn,
                        "CREATE TABLE IF NOT EXISTS demo_sales "
                        "(sku TEXT PRIMARY KEY, stock BIGINT NOT NULL, qty BIGINT NOT NULL)") &&
           execute(conn, "CREATE TABLE IF NOT EXISTS demo_orders "
                         "(sku TEXT NOT NULL, order_id TEXT NOT NULL, quantity BIGINT NOT NULL)") &&
           execute(conn, "CREATE INDEX IF NOT EXISTS demo_orders_sku ON demo_orders (sku)");
}

static bool create_schema(struct db_conn *conn, const struct settings *settings)
{
    bool ok =
        execute(conn, conn->driver->begin) && execute(conn, conn->driver->lock_schema) &&
        create_table(conn, pawl_fence_sql(conn->driver->dialect, PAWL_SQL_TABLE)) &&
        create_table(conn, "CREATE TABLE IF NOT EXISTS orders (order_id TEXT PRIMARY KEY, "
                           "user_id TEXT NOT NULL, sku TEXT NOT NULL, quantity BIGINT NOT NULL, "
                           "token BIGINT NOT NULL, instance TEXT NOT NULL, "
                           "created_us BIGINT NOT NULL)") &&
        create_table(conn, "CREATE TABLE IF NOT EXISTS stock "
                           "(sku TEXT PRIMARY KEY, qty BIGINT NOT NULL CHECK (qty >= 0))") &&
        create_table(conn, "CREATE TABLE IF NOT EXISTS probes (id INT PRIMARY KEY, n BIGINT)") &&
        execute(conn, "CREATE TABLE IF NOT EXISTS unsafe_orders (order_id TEXT)") &&
        (!settings->demo || create_sale_tables(conn)) &&
        execute(conn, "INSERT INTO stock VALUES ('default', 100) ON CONFLICT DO NOTHING");

    for (size_t i = 0; ok && i < settings->n_stock; i++)
        ok = set_stock(conn, settings->stock[i].sku, settings->stock[i].quantity) >= 0;
    return ok && execute(conn, "COMMIT");
}

struct db_pool *db_open(const struct settings *settings)
{
    struct db_pool *db = db_pool_new(settings, create_schema);

    if (db != NULL)
        (void)db_probe(db); /* a failure is logged, and each request tries again */
    return db;
}

void db_close(struct db_pool *db)
{
    db_pool_free(db);
}
