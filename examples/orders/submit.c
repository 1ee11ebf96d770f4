/* Start here: how a request handler uses a distributed lock so that an order is created once. */
#include "submit.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "acquire.h"
#include "db/orders.h"
#include "support/log.h"

static enum outcome place_order(struct app *app, struct submission *s,
                                const struct pawl_owner *owner);

/* POST /api/order/submit. The returned outcome becomes the reply. */
enum outcome submit_order(struct app *app, struct submission *s)
{
    /* 1. Create an owner for this request. With a user id as the owner, a double click would
     *    re-enter the lock instead of waiting for it. */
    __attribute__((cleanup(free_owner))) struct pawl_owner *owner = new_owner(s);
    if (owner == NULL)
        return OVERLOADED;

    /* 2. Acquire "order:<id>". The watchdog renews the lease, and every return releases it. */
    PAWL_SCOPED struct pawl_lock *lock = NULL;
    int rc = acquire_while_connected(app, s->socket, s->lock_name, owner, &lock);
    if (rc == PAWL_EBUSY)
        return ORDER_IN_PROGRESS; /* 409 */
    if (rc != PAWL_OK)
        return acquire_failure(app, rc, &s->lock_error); /* 503: never continue without the lock */

    /* 3. The critical section: one request per order at a time, across all instances. */
    log_enter(s, pawl_owner_text(owner), pawl_lock_token(lock));
    enum outcome outcome = place_order(app, s, owner);
    log_leave(s, pawl_owner_text(owner), outcome);
    return outcome;
}

/* The business function takes the lock itself, so it does not depend on its callers for safety.
 * Here the owner already holds the lock, and re-enters it without waiting. */
static enum outcome place_order(struct app *app, struct submission *s,
                                const struct pawl_owner *owner)
{
    struct pawl_lock_options options = { PAWL_SIZE, .owner = owner };

    PAWL_SCOPED struct pawl_lock *lock = NULL;
    int rc = pawl_lock_acquire(app->pawl, s->lock_name, &options, &lock);
    if (rc != PAWL_OK)
        return rc == PAWL_EBUSY ? LOCK_LOST : acquire_failure(app, rc, &s->lock_error);

    enum outcome outcome = do_work(s, app->settings.ignore_loss ? NULL : lock);
    if (outcome != SUCCESS)
        return outcome;

    /* The process can be paused right here until its lease expires. The database therefore checks
     * the lock's fencing token, and rejects the write if a newer holder came first. */
    return db_create_order(app->db, &s->order, lock);
}

enum outcome do_work(const struct submission *s, struct pawl_lock *lock)
{
    if (s->work_ms > 0) {
        struct pollfd lost = { lock == NULL ? -1 : pawl_lock_fd(lock), POLLIN, 0 };
        (void)poll(&lost, 1, s->work_ms);
    }
    switch (lock == NULL ? PAWL_OK : pawl_lock_check(lock)) {
    case PAWL_OK:
    case PAWL_EUNCONFIRMED: /* the fencing token decides */
        return SUCCESS;
    case PAWL_EXPIRING:
    case PAWL_ELOST_MAX_HOLD:
        return MAX_HOLD_REACHED;
    default:
        return LOCK_LOST;
    }
}

/* An owner is random. Its label only tells operators who holds the lock. */
struct pawl_owner *new_owner(const struct submission *s)
{
    struct pawl_owner *owner = NULL;
    char label[2 * ID_SIZE];

    (void)snprintf(label, sizeof label, "%s/%s", s->order.user_id, s->request_id);
    if (pawl_owner_new(label, &owner) == PAWL_EOWNER) /* the user id does not fit in a label */
        (void)pawl_owner_new(s->request_id, &owner);
    return owner;
}

void free_owner(struct pawl_owner **owner)
{
    pawl_owner_free(*owner);
}

/* verify.sh draws its timeline from these two log lines. */
void log_enter(struct submission *s, const char *owner, uint64_t token)
{
    s->token = token;
    s->enter_us = s->order.created_us = unix_time_us();
    log_line(LOG_INFO,
             "enter order=%s user=%s owner=%s token=%" PRIu64 " request=%s waited_ms=%.3f",
             s->order.id, s->order.user_id, owner, token, s->request_id,
             (double)(s->enter_us - s->received_us) / 1000);
}

void log_leave(struct submission *s, const char *owner, enum outcome outcome)
{
    s->leave_us = unix_time_us();
    log_line(LOG_INFO, "leave order=%s user=%s owner=%s token=%" PRIu64 " held_ms=%.3f outcome=%s",
             s->order.id, s->order.user_id, owner, s->token,
             (double)(s->leave_us - s->enter_us) / 1000, outcomes[outcome].code);
}

/* For comparison. --no-lock leaves only the database's guards. --unsafe is the classic bug: check,
 * work, then write, while other requests do the same. */
enum outcome submit_order_without_lock(struct app *app, struct submission *s)
{
    bool unsafe = app->settings.unsafe;
    int64_t stock = 0;

    log_enter(s, s->request_id, 0);
    enum outcome outcome = unsafe ? db_unsafe_check(app->db, &s->order, &stock) : SUCCESS;
    if (outcome == SUCCESS) {
        (void)do_work(s, NULL);
        outcome = unsafe ? db_unsafe_write(app->db, &s->order, stock - s->order.quantity)
                         : db_create_order(app->db, &s->order, NULL);
    }
    log_leave(s, s->request_id, outcome);
    return outcome;
}
