/* The submission of an order. */
#ifndef ORDERS_SUBMIT_H
#define ORDERS_SUBMIT_H

#include "app.h"

#define LOCK_PREFIX "order:"

struct submission {
    struct order order; /* replaced by the stored order if this is a duplicate */
    char lock_name[sizeof LOCK_PREFIX + ID_SIZE];
    const char *request_id;
    int socket; /* the client's connection */
    int work_ms;
    int64_t received_us; /* Unix time */

    /* Results. The numbers stay 0 if the request never entered the critical section. */
    int64_t enter_us, leave_us;
    uint64_t token;
    const char *detail; /* static text that explains a failure, or NULL */
};

/* Both block, and are thread-safe. */
enum outcome submit_order(struct app *app, struct submission *s);
enum outcome submit_order_without_lock(struct app *app, struct submission *s);

#endif
