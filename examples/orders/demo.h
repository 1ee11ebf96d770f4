/* The purchases of the demonstration mode, which compare one handler with and without a lock. */
#ifndef ORDERS_DEMO_H
#define ORDERS_DEMO_H

#include "app.h"
#include "outcome.h"
#include "submit.h"

enum demo_lock {
    DEMO_LOCK_NONE,
    DEMO_LOCK_ORDER, /* excludes other submissions of the same order */
    DEMO_LOCK_STOCK, /* excludes all other buyers in the sale */
    N_DEMO_LOCKS
};

/* Buys from the sale that the order's SKU names. Blocks, and is thread-safe. */
enum outcome demo_buy(struct app *app, struct submission *s, enum demo_lock kind);

#endif
