/* The submission of an order. */
#ifndef ORDERS_SUBMIT_H
#define ORDERS_SUBMIT_H

#include "app.h"

#define LOCK_PREFIX "order:"

struct submission {
    struct order order;          /* replaced by the stored order if this is a duplicate */
    char lock_name[2 * ID_SIZE]; /* a prefix and an id */
    const char *request_id;
    int socket; /* the client's connection */
    int work_ms;
    int64_t received_us; /* Unix time */

    /* Results. The numbers stay 0 if the request never entered the critical section. */
    int64_t enter_us, leave_us;
    uint64_t token;
    int lock_error; /* why the acquire failed, unless the lock was busy; otherwise 0 */
};

/* Both block, and are thread-safe. */
enum outcome submit_order(struct app *app, struct submission *s);
enum outcome submit_order_without_lock(struct app *app, struct submission *s);

/* The steps that demo.c shares with them. */

/* Returns an owner for this request, or NULL if memory runs out. */
struct pawl_owner *new_owner(const struct submission *s);
void free_owner(struct pawl_owner **owner);
/* Stands in for slow work such as a payment. Stops as soon as @lock (optional) is lost. */
enum outcome do_work(const struct submission *s, struct pawl_lock *lock);
/* Record the start and the end of the critical section, in @s and in the log. */
void log_enter(struct submission *s, const char *owner, uint64_t token);
void log_leave(struct submission *s, const char *owner, enum outcome outcome);

#endif
