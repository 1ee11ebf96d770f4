/* The code that pawl run, acquire and hold share: their lock options, and an asynchronous acquire
 * that explains a long wait on stderr. The caller's event loop must call pawl_client_dispatch() and
 * lock_request_tick(). */
#ifndef CLI_COMMON_LOCK_REQUEST_H
#define CLI_COMMON_LOCK_REQUEST_H

#include <stdbool.h>
#include <stdint.h>

#include <pawl.h>

#include "common/options.h"
#include "common/turn.h"

#define NOT_GIVEN INT64_MIN /* value of a duration option that the command line has not set */

struct lock_args {
    const char *name;
    const char *label; /* the value of --label, or NULL */
    /* The value of --owner: an owner, or a handle from pawl acquire. With NULL, a new owner is
     * created. */
    const char *owner;
    int64_t limit; /* the number of permits of a semaphore (--limit), or 0 */
    bool shared;
    struct pawl_lock_options options;
    const char *display_name; /* the name, escaped for messages */
};

/* The entries of an option_spec array for the lock options. They store their values in @args, a
 * struct lock_args. */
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
/* Fills in the defaults of the lock options, and exits with a usage error if a value is out of
 * range. args->name must already be set. */
void lock_args_finish(struct lock_args *args);

enum lock_request_state {
    REQUEST_IDLE,
    /* Checking whether the enclosing pawl run still holds the lock, so that it can be
     * re-entered. */
    REQUEST_CHECKING_OWNER,
    REQUEST_WAITING_FOR_TURN, /* another nested run has re-entered the lock */
    REQUEST_WAITING,
    /* The acquire has failed although no other holder is known, and is retried at recheck_ms. */
    REQUEST_NOT_READY,
    REQUEST_CONFIRMING,
    REQUEST_EXPLAINING /* the lock was busy, and is being inspected to find out who holds it */
};

struct lock_request {
    /* The caller sets this group of members before lock_request_open(). */
    const struct lock_args *args;
    /* If this command runs inside a pawl run of the same lock, the owner with which it can re-enter
     * that lock. Otherwise NULL. */
    const char *inherited_owner;
    struct turn *turn; /* what the command needs before it may use inherited_owner */
    /* Give up only if a competitor, meaning another owner, really holds the lock. If the acquire
     * fails without one, as in an outage or when no client wins a Redlock majority, keep trying
     * despite the wait timeout, for up to 2 minutes in total. Otherwise a scheduled job could be
     * skipped on all hosts. */
    bool needs_competitor;
    /* Receives the result of the acquire, and must free @lock. */
    void (*done)(void *arg, int result, struct pawl_lock *lock);
    void *arg;

    struct pawl_client *client;
    struct pawl_owner *owner;
    enum lock_request_state state;
    uint64_t request_id;
    int waiter_flag; /* from waiter_flag_raise() while the request may wait, or else -1 */
    bool reenters;   /* `owner` is that of the enclosing run */
    /* A granted lock that must not be used until the store has confirmed it. Valid in
     * REQUEST_CONFIRMING. */
    struct pawl_lock *unconfirmed;
    int64_t started_ms;
    /* When lock_request_tick() retries the current step; 0 if no retry is due. */
    int64_t recheck_ms;
    /* In REQUEST_EXPLAINING: a minority of the Redlock nodes has shown a holder that may be a share
     * of a split vote. */
    bool watches_vote;
    /* The start of the first inspection, minus the age of the watched holder. */
    int64_t vote_since_ms;
    /* After PAWL_EBUSY, a message about what is in the way. NULL if that is just an ordinary
     * holder. */
    const char *busy_reason;
    /* After PAWL_EBUSY: no ordinary holder was found, and nobody is known to have started the job.
     * The command then fails, even with --on-busy skip. */
    bool is_stuck;
    bool has_leftovers; /* after PAWL_EBUSY: the holders' jobs have ended; see lingering.h */
    bool wait_reported;
    bool turn_reported;
    bool outage_reported;
    bool canceled;
    bool max_hold_reported;
};

/* Creates the owner and the client. Returns 0, or prints an error and returns an exit code. */
int lock_request_open(struct lock_request *request);
void lock_request_close(struct lock_request *request);

/* Starts acquiring the lock. done() is called exactly once, possibly before this function returns.
 * If the request is started again later, it gets only what is left of the wait timeout. */
void lock_request_start(struct lock_request *request);
/* Cancels the running acquire. done() is still called, and receives the lock if it was granted
 * first. */
void lock_request_cancel(struct lock_request *request);

/* Returns the poll() timeout after which lock_request_tick() is due. */
int lock_request_poll_timeout(const struct lock_request *request);
void lock_request_tick(struct lock_request *request);

/* Returns what is left of the wait timeout, or PAWL_FOREVER. */
int64_t lock_request_remaining_ms(const struct lock_request *request);

/* Warns once, when @lock has used two thirds of its maximum hold. Returns the milliseconds until
 * then, or -1 if no warning is left. */
int64_t warn_before_max_hold(struct lock_request *request, struct pawl_lock *lock);
/* Returns a message that explains why @lock has ended. It is result_text(@result) with the reason
 * why renewals have failed, or advice on --max-hold if the maximum hold time was the cause. */
const char *loss_text(struct pawl_lock *lock, int result);

#endif
