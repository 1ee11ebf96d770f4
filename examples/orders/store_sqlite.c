/* store_sqlite.c: the orders database in an SQLite file shared by all instances of a host.
 *
 * The lock keeps duplicates away; this file is the backstop that holds when the lock does not:
 *   order_id is a primary key                     no order twice
 *   UPDATE stock ... WHERE qty >= n               no piece sold twice, whatever was read before
 *   pawl's CLAIM first, CHECK last                a holder that was paused past its lease and
 *                                                 wakes up after its successor writes nothing
 * Runs on the store's worker thread only. */
#include "sqlite_file.h"

#include <pawl.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "clock.h"

enum statement {
    SQL_BEGIN,
    SQL_COMMIT,
    SQL_ROLLBACK,
    SQL_CLAIM,
    SQL_CHECK,
    SQL_GET_ORDER,
    SQL_GET_STOCK,
    SQL_DEDUCT,
    SQL_INSERT,
    SQL_SET_STOCK,
    SQL_TOUCH,
    SQL_UNSAFE_ORDER,
    SQL_UNSAFE_INSERT,
    SQL_UNSAFE_STOCK,
    N_STATEMENTS
};

/* CLAIM and CHECK come from pawl. */
static const char *const statement_texts[N_STATEMENTS] = {
    [SQL_BEGIN] = "BEGIN IMMEDIATE",
    [SQL_COMMIT] = "COMMIT",
    [SQL_ROLLBACK] = "ROLLBACK",
    [SQL_GET_ORDER] = "SELECT user_id, sku, quantity, token, instance, created_us"
                      " FROM orders WHERE order_id = ?1",
    [SQL_GET_STOCK] = "SELECT qty FROM stock WHERE sku = ?1",
    [SQL_DEDUCT] = "UPDATE stock SET qty = qty - ?2 WHERE sku = ?1 AND qty >= ?2",
    [SQL_INSERT] = "INSERT INTO orders (order_id, user_id, sku, quantity, token, instance,"
                   " created_us) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
    [SQL_SET_STOCK] = "INSERT INTO stock (sku, qty) VALUES (?1, ?2)"
                      " ON CONFLICT (sku) DO UPDATE SET qty = excluded.qty",
    [SQL_TOUCH] = "PRAGMA user_version = 1",
    [SQL_UNSAFE_ORDER] = "SELECT user_id, sku, quantity, token, instance, created_us"
                         " FROM unsafe_orders WHERE order_id = ?1 LIMIT 1",
    [SQL_UNSAFE_INSERT] = "INSERT INTO unsafe_orders (order_id, user_id, sku, quantity, token,"
                          " instance, created_us) VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7)",
    [SQL_UNSAFE_STOCK] = "UPDATE stock SET qty = ?2 WHERE sku = ?1",
};

struct store_conn {
    struct sqlite_file file;
    sqlite3_stmt *statements[N_STATEMENTS];
};

static int down(struct store_conn *conn, const char *doing, char *why)
{
    return sqlite_file_down(&conn->file, doing, why);
}

/* Run a statement that returns no rows. Returns the number of rows changed, or -1. */
static int run(struct store_conn *conn, enum statement which)
{
    sqlite3_stmt *s = conn->statements[which];
    int rc = sqlite3_step(s);

    sqlite3_reset(s);
    sqlite3_clear_bindings(s);
    if (rc != SQLITE_DONE)
        return -1;
    conn->file.written_us = clock_run_us();
    return sqlite3_changes(conn->file.db);
}

static int run_fence(struct store_conn *conn, enum statement which, const struct store_claim *claim)
{
    sqlite3_stmt *s = conn->statements[which];

    sqlite3_bind_text(s, 1, claim->resource, -1, SQLITE_STATIC);
    sqlite3_bind_int64(s, 2, claim->token);
    sqlite3_bind_text(s, 3, claim->owner, -1, SQLITE_STATIC);
    return run(conn, which);
}

static void copy_column(sqlite3_stmt *s, int column, char *ret_text, size_t size)
{
    const unsigned char *text = sqlite3_column_text(s, column);

    snprintf(ret_text, size, "%s", text == NULL ? "" : (const char *)text);
}

static int select_order(struct store_conn *conn, enum statement which, struct order *order,
                        char *why)
{
    sqlite3_stmt *s = conn->statements[which];
    int rc;

    sqlite3_bind_text(s, 1, order->order_id, -1, SQLITE_STATIC);
    rc = sqlite3_step(s);
    if (rc == SQLITE_ROW) {
        copy_column(s, 0, order->user_id, sizeof order->user_id);
        copy_column(s, 1, order->sku, sizeof order->sku);
        order->quantity = sqlite3_column_int(s, 2);
        order->token = sqlite3_column_int64(s, 3);
        copy_column(s, 4, order->instance, sizeof order->instance);
        order->created_us = sqlite3_column_int64(s, 5);
    }
    sqlite3_reset(s);
    if (rc == SQLITE_ROW)
        return STORE_OK;
    return rc == SQLITE_DONE ? STORE_NOT_FOUND : down(conn, "reading an order", why);
}

static int get_order(struct store_conn *conn, struct order *order, char *why)
{
    return select_order(conn, SQL_GET_ORDER, order, why);
}

static int get_stock(struct store_conn *conn, const char *sku, int64_t *ret_quantity, char *why)
{
    sqlite3_stmt *s = conn->statements[SQL_GET_STOCK];
    int rc;

    sqlite3_bind_text(s, 1, sku, -1, SQLITE_STATIC);
    rc = sqlite3_step(s);
    if (rc == SQLITE_ROW)
        *ret_quantity = sqlite3_column_int64(s, 0);
    sqlite3_reset(s);
    if (rc == SQLITE_ROW)
        return STORE_OK;
    return rc == SQLITE_DONE ? STORE_NOT_FOUND : down(conn, "reading the stock", why);
}

static int insert_order(struct store_conn *conn, enum statement which, const struct order *order)
{
    sqlite3_stmt *s = conn->statements[which];

    sqlite3_bind_text(s, 1, order->order_id, -1, SQLITE_STATIC);
    sqlite3_bind_text(s, 2, order->user_id, -1, SQLITE_STATIC);
    sqlite3_bind_text(s, 3, order->sku, -1, SQLITE_STATIC);
    sqlite3_bind_int(s, 4, order->quantity);
    sqlite3_bind_int64(s, 5, order->token);
    sqlite3_bind_text(s, 6, order->instance, -1, SQLITE_STATIC);
    sqlite3_bind_int64(s, 7, order->created_us);
    return run(conn, which);
}

static int is_same_order(const struct order *a, const struct order *b)
{
    return strcmp(a->user_id, b->user_id) == 0 && strcmp(a->sku, b->sku) == 0 &&
           a->quantity == b->quantity;
}

static int find(struct store_conn *conn, struct order *order, char *why)
{
    struct order found = *order;
    int rc = get_order(conn, &found, why);

    if (rc != STORE_OK)
        return rc;
    if (!is_same_order(order, &found))
        return STORE_CONFLICT;
    *order = found;
    return STORE_DUPLICATE;
}

static int deduct(struct store_conn *conn, const struct order *order, char *why)
{
    sqlite3_stmt *s = conn->statements[SQL_DEDUCT];
    int64_t quantity = 0;
    int rc;

    sqlite3_bind_text(s, 1, order->sku, -1, SQLITE_STATIC);
    sqlite3_bind_int(s, 2, order->quantity);
    rc = run(conn, SQL_DEDUCT);
    if (rc < 0)
        return down(conn, "deducting stock", why);
    if (rc == 1)
        return STORE_OK;
    rc = get_stock(conn, order->sku, &quantity, why);
    if (rc < 0)
        return rc;
    if (rc == STORE_NOT_FOUND) {
        snprintf(why, STORE_WHY_MAX, "there is no SKU %s", order->sku);
        return STORE_NO_SKU;
    }
    snprintf(why, STORE_WHY_MAX, "%d of %s asked for, %lld left", order->quantity, order->sku,
             (long long)quantity);
    return STORE_SOLD_OUT;
}

/* The claim was refused. Most often since a newer holder was here. But the lock may well be held,
 * by a store that has lost its data while its clock is behind: its tokens are lower than they were,
 * and to repeat an order would be refused until the clock has caught up. So whoever holds the lock
 * may read without a claim: an order that is made stays as it is. */
static int is_stale(const struct store_claim *claim)
{
    return claim->still_mine == NULL || !claim->still_mine(claim->arg);
}

/* What happens between BEGIN and COMMIT: claim, read, write, still mine? */
static int submit_inside(struct store_conn *conn, const struct store_claim *claim,
                         struct order *order, char *why)
{
    int claimed = claim->owner == NULL ? 1 : run_fence(conn, SQL_CLAIM, claim);
    int rc;

    if (claimed < 0)
        return down(conn, "claiming", why);
    if (claimed == 0 && is_stale(claim))
        return STORE_STALE;
    rc = find(conn, order, why);
    if (rc != STORE_NOT_FOUND)
        return rc;
    if (claimed == 0)
        return STORE_STALE;
    rc = deduct(conn, order, why);
    if (rc != STORE_OK)
        return rc;
    if (insert_order(conn, SQL_INSERT, order) != 1)
        return down(conn, "writing an order", why);
    if (claim->still_mine != NULL && !claim->still_mine(claim->arg))
        return STORE_LOST;
    if (claim->owner != NULL) {
        rc = run_fence(conn, SQL_CHECK, claim);
        if (rc <= 0)
            return rc == 0 ? STORE_STALE : down(conn, "checking the claim", why);
    }
    return STORE_OK;
}

/* The log's last page was written, but not for certain, or nobody was told of it: whoever opens the
 * database next may find the order, and whoever writes next may write over it. */
static int may_stand(struct store_conn *conn)
{
    int code = sqlite3_extended_errcode(conn->file.db);

    return conn->file.broken && code != SQLITE_IOERR_WRITE && code != SQLITE_READONLY;
}

static int try_submit(struct store_conn *conn, const struct store_claim *claim, struct order *order,
                      char *why)
{
    int rc;

    if (run(conn, SQL_BEGIN) < 0)
        return down(conn, "beginning a transaction", why);
    rc = submit_inside(conn, claim, order, why);
    /* A duplicate commits its claim: an older holder is shut out from now on. */
    if (rc == STORE_OK || rc == STORE_DUPLICATE) {
        if (run(conn, SQL_COMMIT) >= 0)
            return rc;
        down(conn, "committing", why);
        rc = may_stand(conn) ? STORE_EINDETERMINATE : STORE_EDOWN;
    }
    if (!sqlite3_get_autocommit(conn->file.db) && run(conn, SQL_ROLLBACK) < 0)
        conn->file.broken = 1;
    return rc;
}

/* What is full, locked or read-only can still be read. Who repeats an order since its answer was
 * lost must not be told that there is none, or the customer orders anew. */
static int submit(struct store_conn *conn, const struct store_claim *claim, struct order *order,
                  char *why)
{
    int rc = try_submit(conn, claim, order, why);
    char unread[STORE_WHY_MAX];
    int found;

    if (rc != STORE_EDOWN || !sqlite3_get_autocommit(conn->file.db))
        return rc;
    found = find(conn, order, unread);
    return found == STORE_DUPLICATE || found == STORE_CONFLICT ? found : rc;
}

/* Writes a page as every order does: a disk that is full answers all questions. */
static int ping(struct store_conn *conn, char *why)
{
    return run(conn, SQL_TOUCH) < 0 ? down(conn, "trying to write", why) : STORE_OK;
}

static int set_stock(struct store_conn *conn, const char *sku, int64_t quantity, char *why)
{
    sqlite3_stmt *s = conn->statements[SQL_SET_STOCK];

    sqlite3_bind_text(s, 1, sku, -1, SQLITE_STATIC);
    sqlite3_bind_int64(s, 2, quantity);
    return run(conn, SQL_SET_STOCK) < 0 ? down(conn, "setting the stock", why) : STORE_OK;
}

static int unsafe_read(struct store_conn *conn, struct order *order, int64_t *ret_quantity,
                       char *why)
{
    int rc = get_stock(conn, order->sku, ret_quantity, why);

    if (rc != STORE_OK)
        return rc == STORE_NOT_FOUND ? STORE_NO_SKU : rc;
    return select_order(conn, SQL_UNSAFE_ORDER, order, why);
}

static int unsafe_write(struct store_conn *conn, const struct order *order, int64_t new_quantity,
                        char *why)
{
    sqlite3_stmt *s = conn->statements[SQL_UNSAFE_STOCK];

    sqlite3_bind_text(s, 1, order->sku, -1, SQLITE_STATIC);
    sqlite3_bind_int64(s, 2, new_quantity);
    if (run(conn, SQL_UNSAFE_STOCK) < 0 || insert_order(conn, SQL_UNSAFE_INSERT, order) < 0)
        return down(conn, "writing without a guard", why);
    return STORE_OK;
}

/* All at once, so that a file with tables of other columns, from another program or version, is
 * found here and not by an order. */
static int prepare_all(struct store_conn *conn, char *why)
{
    size_t i;

    for (i = 0; i < N_STATEMENTS; i++) {
        const char *text = statement_texts[i];

        if (i == SQL_CLAIM)
            text = pawl_fence_sql(PAWL_SQL_SQLITE, PAWL_SQL_CLAIM);
        else if (i == SQL_CHECK)
            text = pawl_fence_sql(PAWL_SQL_SQLITE, PAWL_SQL_CHECK);
        if (sqlite3_prepare_v3(conn->file.db, text, -1, SQLITE_PREPARE_PERSISTENT,
                               &conn->statements[i], NULL) != SQLITE_OK)
            return down(conn, "checking the tables", why);
    }
    return 0;
}

static void conn_close(struct store_conn *conn)
{
    size_t i;

    for (i = 0; i < N_STATEMENTS; i++)
        sqlite3_finalize(conn->statements[i]);
    sqlite_file_close(&conn->file);
    free(conn);
}

static int conn_open(const struct store_settings *settings, int create, int64_t asked_us,
                     struct store_conn **ret_conn, char *why)
{
    struct store_conn *conn = calloc(1, sizeof *conn);

    if (conn == NULL) {
        snprintf(why, STORE_WHY_MAX, "out of memory");
        return STORE_EDOWN;
    }
    if (sqlite_file_open(&conn->file, settings, create, asked_us, why) < 0 ||
        prepare_all(conn, why) < 0) {
        conn_close(conn);
        return STORE_EDOWN;
    }
    *ret_conn = conn;
    return 0;
}

static int alive(struct store_conn *conn, int64_t asked_us, char *why)
{
    return sqlite_file_alive(&conn->file, asked_us, why);
}

static int conn_is_broken(const struct store_conn *conn)
{
    return conn->file.broken;
}

const struct store_driver store_sqlite = {
    .scheme = "sqlite",
    .open = conn_open,
    .close = conn_close,
    .is_broken = conn_is_broken,
    .alive = alive,
    .ping = ping,
    .submit = submit,
    .find = find,
    .get_order = get_order,
    .get_stock = get_stock,
    .set_stock = set_stock,
    .unsafe_read = unsafe_read,
    .unsafe_write = unsafe_write,
};
