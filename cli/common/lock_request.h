/* What run, acquire and hold share: their lock options, and a wait that explains itself on stderr.
 * The caller's event loop dispatches the client and calls lock_request_tick(). */
#ifndef CLI_COMMON_LOCK_REQUEST_H
#define CLI_COMMON_LOCK_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "common/options.h"

#define NOT_GIVEN INT64_MIN /* for a duration in options */

struct lock_args {
    const char *name;
    const char *label; /* may be NULL */
    const char *owner; /* an owner or a handle; NULL creates a new owner */
    int64_t limit;     /* --limit, or 0 */
    bool shared;
    struct pawl_lock_options options;
    const char *display_name; /* the name, escaped for messages */
};

/* The rows of struct option_spec that fill in a struct lock_args. */
/* clang-format off */
#define LOCK_OPTIONS(args)                                                                       \
    { "wait", OPTION_DURATION, &(args).options.wait_ms, .endless = "forever", .letter = 'w' },   \
    { "lease", OPTION_DURATION, .variable = &(args).options.lease_ms },                          \
    { "max-hold", OPTION_DURATION, &(args).options.max_hold_ms, .endless = "none" },             \
    { "min-hold", OPTION_DURATION, .variable = &(args).options.min_hold_ms },                    \
    { "shared", OPTION_FLAG, &(args).shared, .letter = 's' },                                    \
    { "limit", OPTION_NUMBER, &(args).limit, .min = 1, .max = PAWL_LIMIT_MAX },                  \
    { "label", OPTION_STRING, .variable = &(args).label },                                       \
    { "owner", OPTION_STRING, .variable = &(args).owner }
/* clang-format on */

void lock_args_init(struct lock_args *args);
/* Fills in defaults and checks ranges. The name must be set. */
void lock_args_finish(struct lock_args *args);

enum lock_request_state {
    REQUEST_IDLE,
    REQUEST_CHECKING_OWNER,
    REQUEST_WAITING,
    REQUEST_NOT_READY,
    REQUEST_CONFIRMING,
    REQUEST_EXPLAINING /* the lock was busy, and an inspection is looking for its holder */
};

struct lock_request {
    /* Set by the caller. */
    const struct lock_args *args;
    const char *inherited_owner; /* owner of an enclosing pawl run, or NULL */
    /* Give up only for another holder. Without one, as in an outage or after a split vote,
     * keep trying after the wait timeout, for up to 2 minutes. */
    bool needs_competitor;
    void (*done)(void *arg, int result, struct pawl_lock *lock); /* takes ownership of @lock */
    void *arg;

    struct pawl_client *client;
    struct pawl_owner *owner;
    enum lock_request_state state;
    uint64_t request_id;
    struct pawl_lock *unconfirmed; /* in REQUEST_CONFIRMING */
    int64_t started_ms;
    int64_t recheck_ms;      /* when a step is retried; 0: never */
    const char *busy_reason; /* after PAWL_EBUSY; NULL for an ordinary holder */
    bool is_stuck;           /* after PAWL_EBUSY: the lock will not become free by itself */
    bool wait_reported;
    bool outage_reported;
    bool canceled;
    bool max_hold_reported;
};

/* Creates the owner and the client. Returns 0, or prints an error and returns an exit code. */
int lock_request_open(struct lock_request *request);
void lock_request_close(struct lock_request *request);

/* Starts an attempt, which calls done() once, possibly before this function returns. All attempts
 * share one wait timeout. */
void lock_request_start(struct lock_request *request);
/* Ends the current attempt early. done() may still receive a lock. */
void lock_request_cancel(struct lock_request *request);

/* Returns the poll() timeout after which lock_request_tick() is due. */
int lock_request_poll_timeout(const struct lock_request *request);
void lock_request_tick(struct lock_request *request);

/* Returns what is left of the wait timeout, or PAWL_FOREVER. */
int64_t lock_request_remaining_ms(const struct lock_request *request);

/* Warns once, when @lock has used two thirds of its maximum hold. Returns the milliseconds until
 * then, or -1 if no warning is left. */
int64_t warn_before_max_hold(struct lock_request *request, struct pawl_lock *lock);
/* Like result_text() for a lock that has ended. Explains the maximum hold if that was the cause. */
const char *loss_text(const struct pawl_lock *lock, int result);

#endif
