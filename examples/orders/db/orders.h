/* Orders and stock in the database. The queries are thread-safe, and all of them can also return
 * DATABASE_UNAVAILABLE. */
#ifndef ORDERS_DB_ORDERS_H
#define ORDERS_DB_ORDERS_H

#include <pawl.h>

#include "settings.h"

/* Borrows @settings. Returns NULL if they are invalid, but not if the database is down. */
struct db_pool *db_open(const struct settings *settings);
void db_close(struct db_pool *db);

/* Inserts the order and deducts its stock in one transaction, fenced by @lock (optional). Returns
 * SUCCESS, STALE_TOKEN, OUT_OF_STOCK, SKU_UNKNOWN, OUTCOME_UNKNOWN, or as db_find_duplicate(). */
enum outcome db_create_order(struct db_pool *db, struct order *order, struct pawl_lock *lock);
/* Returns ORDER_NOT_FOUND, ORDER_CONFLICT, or DUPLICATE and replaces @order with the stored one. */
enum outcome db_find_duplicate(struct db_pool *db, struct order *order);
/* Returns SUCCESS or ORDER_NOT_FOUND. */
enum outcome db_get_order(struct db_pool *db, const char *id, struct order *ret_order);
/* Returns SUCCESS or SKU_NOT_FOUND. */
enum outcome db_get_stock(struct db_pool *db, const char *sku, int64_t *ret_quantity);
/* Returns SUCCESS if the database accepts writes. */
enum outcome db_probe(struct db_pool *db);

/* The two halves of --unsafe. They use a separate table that has no primary key. */
enum outcome db_unsafe_check(struct db_pool *db, const struct order *order, int64_t *ret_stock);
enum outcome db_unsafe_write(struct db_pool *db, const struct order *order, int64_t new_stock);

/* A sale of the demonstration mode. Sales have their own tables, without guards, and never touch
 * real orders or stock. */
struct sale {
    int64_t stock; /* at the start */
    int64_t sold;  /* the sum of its orders */
    int64_t left;  /* as the last buyer wrote it */
};

enum outcome db_sale_create(struct db_pool *db, const char *sku, int64_t stock);
/* Returns SUCCESS or SKU_NOT_FOUND. */
enum outcome db_sale_get(struct db_pool *db, const char *sku, struct sale *ret_sale);
/* Returns SUCCESS, DUPLICATE, OUT_OF_STOCK or SKU_UNKNOWN. */
enum outcome db_sale_check(struct db_pool *db, const struct order *order, int64_t *ret_left);
/* Stores the order and overwrites the stock. Returns SUCCESS or OUTCOME_UNKNOWN. */
enum outcome db_sale_write(struct db_pool *db, const struct order *order, int64_t left);

#endif
