/* The service's settings. The table in settings.c describes each one. */
#ifndef ORDERS_SETTINGS_H
#define ORDERS_SETTINGS_H

#include "order.h"

#define EXIT_USAGE 2
#define STOCK_MAX 64

struct settings {
    char *config, *bind, *url, *password_file, *db, *db_sync, *instance, *log_level;
    int port, own_port, max_requests, max_connections, idle_ms, db_pool, db_busy_ms;
    int work_ms, lease_ms, wait_ms, max_hold_ms, grace_ms, expected_hold_ms;
    int demo, no_lock, unsafe, ignore_loss;
    struct stock_setting {
        char sku[ID_SIZE];
        int quantity;
    } stock[STOCK_MAX];
    size_t n_stock;
};

/* Reads the settings, and erases URLs from @argv to hide them from ps. Call it once. Exits after
 * --help, --version, --print-config or an error. The strings are never NULL and never freed. */
struct settings settings_load(int argc, char **argv);

/* Parses a decimal integer from @min to @max. */
bool parse_int(const char *text, int min, int max, int *ret_number);

#endif
