/* Both sides of the comparison run read_work_write(), and the database guards neither of them.
 * So the lock alone makes the difference. For a handler to copy, see submit.c. */
#include "demo.h"

#include <stdint.h>
#include <stdio.h>

#include <pawl.h>

#include "acquire.h"
#include "db/orders.h"

/* Correct only while no other request changes the stock between the read and the write. */
static enum outcome read_work_write(struct app *app, struct submission *s, struct pawl_lock *lock)
{
    const char *owner = lock == NULL ? s->request_id : pawl_lock_owner(lock);
    int64_t left = 0;

    log_enter(s, owner, lock == NULL ? 0 : pawl_lock_token(lock));
    enum outcome outcome = db_sale_check(app->db, &s->order, &left);
    if (outcome == SUCCESS)
        outcome = do_work(s, lock);
    if (outcome == SUCCESS)
        outcome = db_sale_write(app->db, &s->order, left - s->order.quantity);
    log_leave(s, owner, outcome);
    return outcome;
}

enum outcome demo_buy(struct app *app, struct submission *s, enum demo_lock kind)
{
    bool per_order = kind == DEMO_LOCK_ORDER;

    if (kind == DEMO_LOCK_NONE)
        return read_work_write(app, s, NULL);

    __attribute__((cleanup(free_owner))) struct pawl_owner *owner = new_owner(s);
    if (owner == NULL)
        return OVERLOADED;

    /* The prefix keeps a demonstration from blocking a real order with the same id. */
    (void)snprintf(s->lock_name, sizeof s->lock_name, "demo:%s:%s", per_order ? "order" : "stock",
                   per_order ? s->order.id : s->order.sku);
    PAWL_SCOPED struct pawl_lock *lock = NULL;
    int rc = acquire_while_connected(app, s->socket, s->lock_name, owner, &lock);
    if (rc == PAWL_EBUSY)
        return per_order ? ORDER_IN_PROGRESS : SALE_BUSY;
    return rc == PAWL_OK ? read_work_write(app, s, lock) : acquire_failure(app, rc, &s->lock_error);
}
